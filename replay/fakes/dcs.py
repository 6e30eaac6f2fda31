"""Which commands a simulated DCS accepts, and how it responds.

`fakes.keys` defines the effect of a command on the keys. Values are parsed by the
code of the production bridges.
"""

from typing import Any

from regnal.bridges.dcs.key_commands import WriteCommand, key_name_of, request_id_of
from regnal.bridges.dcs.lease_commands import action_of
from regnal.bridges.dcs.member_values import parse_member
from regnal.messages.base import Instant, MemberName
from regnal.messages.cluster import FailoverRequest, KeyUnconfirmed
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    DeleteSync,
    TakeInitialize,
    TouchMember,
    WriteConfig,
    WriteFailover,
    WriteFailsafe,
    WriteHistory,
    WriteStatus,
    WriteSync,
)
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseCommand,
    LeaseOutcome,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
    WithdrawHandOver,
)
from regnal.replay.fakes.keys import ClusterKeys, FakeSession

DCSCommand = LeaseCommand | WriteCommand


def may_change_leader(
    keys: ClusterKeys, command: LeaseCommand, session: FakeSession
) -> bool:
    """Return True if the DCS accepts the lease command from this session of the
    requesting member.
    """
    holder, lock, member = keys.holder, keys.lock, command.member
    is_own = lock is not None and lock.is_bound_to(member, session)
    match command:
        case AcquireLeader(only_if_ours=only_if_ours):
            return holder == member or (holder is None and not only_if_ours)
        case RenewLeader():
            return holder == member
        case ReleaseLeader() | HandOverLeader():
            return holder == member and is_own
        case WithdrawHandOver(to=to):
            # After a lease transfer, the key is still bound to the old leader's
            # session.
            return holder == to and is_own
        case TakeOverLeader(leader=leader, sync_revision=revision):
            return holder == leader and keys.revision_of("sync") == revision


def build_lease_outcome(
    command: LeaseCommand,
    holder: MemberName | None,
    requested_at: Instant,
    *,
    is_done: bool,
) -> LeaseOutcome:
    """Return the response to a lease command. `holder` is the current leader, which is
    reported if the command is rejected.
    """
    if not is_done and not isinstance(command, ReleaseLeader):
        return LeaseRefused(action=action_of(command), holder=holder)
    match command:
        case (
            AcquireLeader(member=member, ttl=ttl)
            | TakeOverLeader(member=member, ttl=ttl)
        ):
            return LeaderAcquired(
                member=member, valid_until=requested_at + ttl, ttl=ttl
            )
        case RenewLeader(member=member, ttl=ttl):
            return LeaderRenewed(member=member, valid_until=requested_at + ttl, ttl=ttl)
        case HandOverLeader(to=to):
            return LeaderHandedOver(to=to)
        case ReleaseLeader(member=member) | WithdrawHandOver(member=member):
            # After a release, the member no longer holds the lease, whatever the key
            # contains.
            return LeaderReleased(member=member)


def may_write(keys: ClusterKeys, command: WriteCommand) -> bool:
    """Return True if the compare-and-swap precondition of the write holds."""
    found = keys.revision_of(key_name_of(command))
    match command:
        case TakeInitialize() | WriteConfig(if_revision="absent"):
            return found is None
        case ConfirmInitialize(system_identifier=value, replacing=replacing):
            return keys.initialize in (None, replacing, value)
        case WriteSync(if_revision=expected):
            return found == expected
        case (
            WriteConfig(if_revision=expected)
            | WriteFailover(if_revision=expected)
            | DeleteSync(if_revision=expected)
        ):
            return expected is None or found == expected
        case _:
            return True


def compute_written_value(command: WriteCommand, revision: int) -> Any:
    """Return the key's value after the write, as a reader sees it, or None if the write
    deletes the key.
    """
    match command:
        case TouchMember(member=name, document=document):
            return parse_member(name, document)
        case (
            TakeInitialize(system_identifier=identifier)
            | ConfirmInitialize(system_identifier=identifier)
        ):
            return identifier
        case WriteConfig(document=document):
            return document
        case WriteFailover(leader=leader, candidate=candidate, scheduled_at=at):
            if leader is None and candidate is None:
                return None
            return FailoverRequest(
                leader=leader, candidate=candidate, scheduled_at=at, revision=revision
            )
        case WriteSync():
            return command.as_written(revision)
        case WriteHistory(lines=lines):
            return lines
        case WriteStatus(status=status):
            return status
        case WriteFailsafe(members=members):
            return members
        case CancelInitialize() | DeleteSync():
            return None


def build_unconfirmed(command: DCSCommand) -> LeaseUnconfirmed | KeyUnconfirmed:
    """Return the outcome of a command that got no response and may or may not have been
    applied.
    """
    if isinstance(command, LeaseCommand):
        return LeaseUnconfirmed(action=action_of(command), error="no response")
    return KeyUnconfirmed(
        key=key_name_of(command), error="no response", request=request_id_of(command)
    )
