"""Checks of the safety invariants in the model (docs/architecture.md, section 5)."""

from regnal.actors.election.state import Election
from regnal.messages.base import Command, Message
from regnal.messages.cluster import SyncState
from regnal.messages.lease import (
    HandOverLeader,
    LeaderAcquired,
    ReleaseLeader,
    TakeOverLeader,
)
from regnal.messages.postgres import (
    ClonePostgres,
    InitialiseDatabase,
    RemoveDataDirectory,
    StartPostgres,
    StopPostgres,
)
from regnal.replay.fakes.invariants import (
    find_acknowledged_rows_violation,
    find_creation_violation,
    find_fencing_violation,
    find_following_violation,
    find_guard_violation,
    find_lag_violation,
    find_lease_release_violation,
    find_lease_violation,
    find_promotion_violation,
    find_removal_violation,
    find_resume_violation,
    find_single_writer_violation,
    find_start_violation,
    find_sync_key_violation,
    find_takeover_violation,
    is_recovered,
)
from regnal.replay.fakes.postgres import get_awaited_standbys, is_acknowledged
from tests.model_checker.postgres import has_diverged
from tests.model_checker.state import ModelState
from tests.model_checker.transition import ModelContext, PendingTransition


def check_state_invariants(context: ModelContext, state: ModelState) -> str | None:
    """Check the invariants that apply to every state. Return the first violation, or
    None.
    """
    names, sync = context.names, context.is_synchronous
    primaries = [i for i, host in enumerate(state.hosts) if host.server.accepts_writes]
    unfenced = [index for index in primaries if state.hosts[index].is_unfenced]
    primaries = [index for index in primaries if index not in unfenced]
    if not context.fences_in_time:
        # Ignore a former leader that still runs but cannot acknowledge any commit.
        leaders = [i for i in primaries if names[i] == state.keys.holder]
        able = [index for index in primaries if _can_acknowledge(state, names, index)]
        primaries = able or leaders
    violation = find_single_writer_violation([names[index] for index in primaries])
    for index in primaries:
        name, host = names[index], state.hosts[index]
        has_time_left = host.lease_left > 0 or not state.founded
        violation = violation or find_lease_violation(name, has_time_left=has_time_left)
        if sync:
            lost = sorted(set(state.acknowledged) - host.server.rows)
            violation = violation or _check_sync_state(state, names, index)
            violation = violation or find_acknowledged_rows_violation(name, lost)
    for index in unfenced if sync else ():
        violation = violation or _check_sync_state(state, names, index)
    return violation


def _can_acknowledge(state: ModelState, names: tuple[str, ...], leader: int) -> bool:
    """Return True if a row written on member `leader` now would be acknowledged."""
    standbys = {
        name: True
        for name, host in zip(names, state.hosts, strict=True)
        if host.server.streaming and host.server.upstream == names[leader]
    }
    return is_acknowledged(state.hosts[leader].server, standbys)


def _check_sync_state(
    state: ModelState, names: tuple[str, ...], leader: int
) -> str | None:
    key = state.keys.sync
    if key is None or key.leader != names[leader] or _is_restored(state, key):
        return None
    server = state.hosts[leader].server
    value, awaited = server.synchronous_standby_names, get_awaited_standbys(server)
    acknowledged = set(state.acknowledged)

    def has_everything(name: str) -> bool:
        return acknowledged <= state.hosts[names.index(name)].server.rows

    return find_sync_key_violation(
        key, value, awaited.names, awaited.count, has_everything
    )


def verify_promotion(transition: PendingTransition, index: int) -> None:
    """Check that the member is eligible at the time PostgreSQL is asked to promote
    (invariant 3).
    """
    name, keys = transition.context.names[index], transition.keys
    running = [
        transition.context.names[other]
        for other, host in enumerate(transition.hosts)
        if host.was_paused and host.server.accepts_writes and other != index
        if transition.can_reach(index, other)
    ]
    is_restricted = transition.context.is_synchronous and not _is_restored(
        transition.state, keys.sync
    )
    violation = find_resume_violation(name, running) or find_promotion_violation(
        name,
        is_leader=_holds_lease(transition, index),
        sync=keys.sync if is_restricted else None,
    )
    if violation is None and keys.failover is None:
        violation = find_lag_violation(
            name,
            published=keys.status.optime if keys.status else 0,
            position=transition.hosts[index].server.lsn,
            limit=transition.settings_of(index).maximum_lag_on_failover,
        )
    _record_violation(transition, violation)


def verify_fencing(transition: PendingTransition, index: int) -> None:
    """Check, at the guard's deadline, that a working daemon has already begun to stop
    the primary (invariant 2).

    The guard is a backstop and must not replace the daemon.
    """
    host = transition.hosts[index]
    if host.daemon is None or host.frozen or not host.server.accepts_writes:
        return
    daemon = host.daemon.value
    behind = bool(daemon.mailbox) or any(due == 0 for _, due in daemon.timers)
    # A daemon that has just started has no lease, and may inherit an armed guard.
    is_leader = any(isinstance(s, Election) and s.has_lease for s in daemon.states)
    stopping = any(isinstance(o.command.value, StopPostgres) for o in host.operations)
    is_late = is_leader and not behind and not stopping
    name = transition.context.names[index]
    _record_violation(
        transition, find_fencing_violation(name, should_have_stopped=is_late)
    )


def verify_heartbeat_fencing(transition: PendingTransition, index: int) -> None:
    """Check that the daemon has begun to stop the primary by the time its standbys may
    take over (invariant 2).
    """
    host = transition.hosts[index]
    if host.heartbeats is not None and host.heartbeats.is_reported:
        verify_fencing(transition, index)


def verify_takeover(
    transition: PendingTransition, command: Command, response: Message
) -> None:
    """Check that enough standbys have stopped receiving WAL before an early takeover
    (invariant 4).

    Call this before the takeover is applied to the keys.
    """
    if not isinstance(command, TakeOverLeader) or not isinstance(
        response, LeaderAcquired
    ):
        return
    sync = transition.keys.sync
    promised = [
        name
        for name, host in zip(transition.context.names, transition.hosts, strict=True)
        if sync is not None and host.promised_revision == sync.revision
    ]
    _record_violation(
        transition, find_takeover_violation(command.member, sync, promised)
    )


def verify_replication_fence(transition: PendingTransition, index: int) -> None:
    """Check, when WAL arrives, that the standby has not promised to stop receiving
    (invariant 4).
    """
    if transition.hosts[index].promised_revision is not None:
        name = transition.context.names[index]
        transition.record_violation(
            f"invariant 4: {name} receives WAL though it has promised not to"
        )


def verify_guards(transition: PendingTransition) -> None:
    """Check, when time advances, that every member that accepts writes has an armed
    guard (invariant 2).
    """
    for name, host in zip(transition.context.names, transition.hosts, strict=True):
        if (
            transition.state.founded
            and host.server.accepts_writes
            and not host.is_unfenced
        ):
            _record_violation(
                transition,
                find_guard_violation(name, is_guarded=host.guard is not None),
            )


def verify_release(transition: PendingTransition, index: int, command: Command) -> None:
    """Check that the leader no longer accepts writes when the DCS releases or transfers
    its lease (invariant 1).
    """
    if not isinstance(command, ReleaseLeader | HandOverLeader):
        return
    if transition.settings_of(index).paused:
        return
    accepts_writes = transition.hosts[index].server.accepts_writes
    name = transition.context.names[index]
    _record_violation(
        transition, find_lease_release_violation(name, accepts_writes=accepts_writes)
    )


def verify_start(
    transition: PendingTransition, index: int, command: StartPostgres
) -> None:
    """Check that only the leader starts as a primary, and that a diverged server does
    not start as a standby (invariants 1 and 5).
    """
    name = transition.context.names[index]
    if transition.hosts[index].server.phase != "down":
        return
    if command.role == "primary":
        _record_violation(
            transition,
            find_start_violation(name, is_leader=_holds_lease(transition, index)),
        )
        return
    upstream = transition.index_of(command.upstream.host if command.upstream else None)
    if upstream is None:
        return
    server, source = transition.hosts[index].server, transition.hosts[upstream].server
    if source.accepts_writes:
        diverged = has_diverged(server, source)
        leader = transition.context.names[upstream]
        _record_violation(
            transition, find_following_violation(name, leader, has_diverged=diverged)
        )


def verify_data(transition: PendingTransition, index: int, command: Command) -> None:
    """Check that initdb creates no second cluster, and that the last copy of the data
    is not removed (invariant 7).
    """
    name, own = transition.context.names[index], transition.hosts[index].server
    others = [host.server for host in transition.hosts if host.server.exists]
    if isinstance(command, InitialiseDatabase):
        _record_violation(
            transition, find_creation_violation(name, others_have_data=bool(others))
        )
    elif isinstance(command, RemoveDataDirectory | ClonePostgres) and own.exists:
        timelines = (other.timeline for other in others if other is not own)
        _record_violation(
            transition, find_removal_violation(name, own.timeline, timelines)
        )


def _is_restored(state: ModelState, key: SyncState | None) -> bool:
    """Return True if `key` comes from a backup or a member's memory, and not from a leader."""
    if key is not None and is_recovered(key):
        return True
    backup = state.backup.value.sync if state.backup else None
    return state.has_lost_keys and key == backup


def _holds_lease(transition: PendingTransition, index: int) -> bool:
    """Return True if the leader key names the member, or would if the DCS had not lost it."""
    if transition.state.has_lost_keys:
        return transition.hosts[index].lease_left > 0
    return transition.keys.holder == transition.context.names[index]


def _record_violation(transition: PendingTransition, violation: str | None) -> None:
    if violation is not None:
        transition.record_violation(violation)
