"""Execute write commands on keys other than the leader key, and build their outcomes."""

from typing import assert_never

from regnal.bridges.dcs.interface import (
    DCS,
    EXPIRED_IN_QUEUE,
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    SyncDraft,
)
from regnal.bridges.interface import Clock
from regnal.messages.cluster import (
    ClusterView,
    KeyName,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
)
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
    sync_request_id,
)

WriteCommand = (
    TouchMember
    | TakeInitialize
    | ConfirmInitialize
    | CancelInitialize
    | WriteConfig
    | WriteFailover
    | WriteSync
    | DeleteSync
    | WriteHistory
    | WriteStatus
    | WriteFailsafe
)
KeyOutcome = KeyWritten | KeyRefused | KeyUnconfirmed

FIRST_WITH_STATUS = (2, 1, 0)
"""First Patroni version that reads the `status` key. Older members read the leader's
LSN from `optime/leader`.
"""


def perform_write(
    dcs: DCS, command: WriteCommand, view: ClusterView | None, clock: Clock
) -> KeyOutcome:
    """Execute a write command and return its outcome. `view` is the latest DCS
    snapshot.
    """
    key, request = key_name_of(command), request_id_of(command)
    if clock() >= command.deadline:
        return KeyUnconfirmed(key=key, error=EXPIRED_IN_QUEUE, request=request)
    try:
        result = _write(dcs, command, view)
    except DCSUnavailable as error:
        return KeyUnconfirmed(
            key=key, error=str(error), request=request, is_denied=error.is_denied
        )
    if not result.written:
        return KeyRefused(key=key, request=request)
    return KeyWritten(
        key=key,
        revision=result.revision,
        request=request,
        is_cached=result.is_cached,
        warning=result.warning,
    )


def key_name_of(command: WriteCommand) -> KeyName:
    match command:
        case TouchMember():
            return "member"
        case TakeInitialize() | ConfirmInitialize() | CancelInitialize():
            return "initialize"
        case WriteConfig():
            return "config"
        case WriteFailover():
            return "failover"
        case WriteSync() | DeleteSync():
            return "sync"
        case WriteHistory():
            return "history"
        case WriteStatus():
            return "status"
        case WriteFailsafe():
            return "failsafe"
        case _:
            assert_never(command)


def request_id_of(command: WriteCommand) -> str | None:
    if isinstance(command, WriteConfig | WriteFailover | WriteSync):
        return command.request
    if isinstance(command, DeleteSync):
        return sync_request_id(command.if_revision)
    return None


def _write(dcs: DCS, command: WriteCommand, view: ClusterView | None) -> KeyResult:
    deadline = command.deadline
    match command:
        case TouchMember(member=member, document=document, ttl=ttl):
            return dcs.touch_member(member, document, ttl, deadline)
        case TakeInitialize(system_identifier=value):
            return dcs.take_initialize(value, deadline)
        case ConfirmInitialize(system_identifier=value):
            return dcs.confirm_initialize(value, deadline, command.replacing)
        case CancelInitialize():
            return dcs.cancel_initialize(deadline)
        case WriteConfig(document=document, if_revision=revision):
            return dcs.write_config(document, revision, deadline)
        case WriteFailover(if_revision=revision):
            draft = FailoverDraft(
                command.leader, command.candidate, command.scheduled_at
            )
            return dcs.write_failover(draft, revision, deadline)
        case WriteSync(leader=leader, standbys=standbys, if_revision=revision):
            sync = SyncDraft(
                leader,
                standbys,
                command.quorum,
                command.takeover_after,
                command.first_standbys,
                command.term,
            )
            return dcs.write_sync(sync, revision, deadline)
        case DeleteSync(if_revision=revision):
            return dcs.delete_sync(revision, deadline)
        case WriteHistory(lines=lines):
            return dcs.write_history(lines, deadline)
        case WriteStatus():
            return _write_status(dcs, command, view)
        case WriteFailsafe(members=members):
            return dcs.write_failsafe(members, deadline)
        case _:
            assert_never(command)


def _write_status(
    dcs: DCS, command: WriteStatus, view: ClusterView | None
) -> KeyResult:
    if view is not None and view.status == command.status:
        return KeyResult(True, is_cached=True)
    return dcs.write_status(command.status, _has_old_member(view), command.deadline)


def _has_old_member(view: ClusterView | None) -> bool:
    """Return True if any member is too old to read the `status` key."""
    members = view.members if view else ()
    return any(_parse_version(member.version) < FIRST_WITH_STATUS for member in members)


def _parse_version(version: str | None) -> tuple[int, ...]:
    parts = (version or "").split(".")[:3]
    return tuple(int(part) if part.isdecimal() else 0 for part in parts)
