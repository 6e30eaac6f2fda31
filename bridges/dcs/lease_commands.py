"""Execute commands on the leader key, and build their outcomes.

The lease is counted from before the request was sent, on a clock that keeps running
during suspend. It therefore expires locally no later than in the DCS.
"""

from typing import assert_never

from regnal.bridges.dcs.interface import (
    DCS,
    EXPIRED_IN_QUEUE,
    DCSUnavailable,
    LeaseResult,
    TakeoverDCS,
)
from regnal.bridges.interface import Clock
from regnal.messages.base import LSN, MemberName, Seconds
from regnal.messages.cluster import ClusterView, LeaderStatus
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseAction,
    LeaseCommand,
    LeaseOutcome,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
    WithdrawHandOver,
)


def perform_lease_command(
    dcs: DCS, command: LeaseCommand, view: ClusterView | None, clock: Clock
) -> LeaseOutcome:
    """Execute a lease command and return its outcome.

    `view` is the latest DCS snapshot. The slots in its status are preserved when
    `status` is written.
    """
    action = action_of(command)
    last_status = view.status if view else None
    if clock() >= command.deadline:
        return LeaseUnconfirmed(action=action, error=EXPIRED_IN_QUEUE)
    try:
        match command:
            case AcquireLeader(member=member, ttl=ttl, deadline=deadline):
                operation = (
                    dcs.renew_leader if command.only_if_ours else dcs.acquire_leader
                )
                result = operation(member, ttl, deadline)
                return _lease_outcome(command, result, ttl, clock)
            case TakeOverLeader(member=member, leader=leader, ttl=ttl):
                if not isinstance(dcs, TakeoverDCS):
                    return LeaseRefused(action=action, holder=leader)
                result = dcs.take_over_leader(
                    member,
                    leader,
                    command.sync_revision,
                    ttl,
                    command.deadline,
                    command.term,
                )
                return _lease_outcome(command, result, ttl, clock)
            case RenewLeader(member=member, ttl=ttl, deadline=deadline):
                result = dcs.renew_leader(member, ttl, deadline)
                return _lease_outcome(command, result, ttl, clock)
            case ReleaseLeader(member=member, last_lsn=lsn, deadline=deadline):
                left_by = member if command.may_return else None
                status = (
                    None
                    if lsn is None
                    else status_at(lsn, last_status, left_by, command.switch_lsn)
                )
                dcs.release_leader(member, status, deadline)
                return LeaderReleased(member=member)
            case HandOverLeader(member=member, to=to, ttl=ttl, deadline=deadline):
                status = status_at(
                    command.last_lsn, last_status, member, command.switch_lsn
                )
                result = dcs.hand_over_leader(member, to, status, ttl, deadline)
                if result.granted:
                    return LeaderHandedOver(to=to)
                return LeaseRefused(action=action, holder=result.holder)
            case WithdrawHandOver(member=member, to=to, deadline=deadline):
                result = dcs.withdraw_hand_over(member, to, deadline)
                if result.granted:
                    return LeaderReleased(member=member)
                return LeaseRefused(action=action, holder=result.holder)
            case _:
                assert_never(command)
    except DCSUnavailable as error:
        return LeaseUnconfirmed(
            action=action, error=str(error), is_denied=error.is_denied
        )


def action_of(command: LeaseCommand) -> LeaseAction:
    match command:
        case AcquireLeader():
            return "acquire"
        case RenewLeader():
            return "renew"
        case ReleaseLeader():
            return "release"
        case HandOverLeader():
            return "hand_over"
        case WithdrawHandOver():
            return "withdraw"
        case TakeOverLeader():
            return "take_over"
        case _:
            assert_never(command)


def status_at(
    lsn: LSN,
    last_status: LeaderStatus | None,
    left_by: MemberName | None = None,
    switch_lsn: LSN | None = None,
) -> LeaderStatus:
    """Return the last known value of the `status` key with a new LSN. `left_by` names
    the leader if it shut down cleanly at that LSN.
    """
    last_status = last_status or LeaderStatus(optime=0)
    return last_status.model_copy(
        update={"optime": lsn, "left_by": left_by, "switch_lsn": switch_lsn}
    )


def _lease_outcome(
    command: AcquireLeader | RenewLeader | TakeOverLeader,
    result: LeaseResult,
    ttl: Seconds,
    clock: Clock,
) -> LeaseOutcome:
    action = action_of(command)
    if not result.granted:
        return LeaseRefused(action=action, holder=result.holder)
    if result.shortened_to is not None:
        ttl = result.shortened_to
    valid_until = result.asked_at + ttl
    if clock() >= valid_until:
        return LeaseUnconfirmed(
            action=action, error="the response arrived after the lease had expired"
        )
    outcome_type = LeaderRenewed if isinstance(command, RenewLeader) else LeaderAcquired
    return outcome_type(member=command.member, valid_until=valid_until, ttl=ttl)
