"""Update the election state from PostgreSQL observations and the results of intents."""

from regnal.actors.election.state import Election
from regnal.actors.election.substates import (
    LastFailure,
    ReplicationState,
    Responsiveness,
    ShutdownState,
    SyncStandbyStop,
)
from regnal.messages.availability import ServerKilled, ServiceObserved
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
)
from regnal.messages.postgres import (
    DatabaseInitialised,
    PostgresObserved,
    PostgresPromoted,
    PostgresStatus,
    PostgresStopped,
    PostmasterExited,
    ReplicationEnded,
    ShutdownCheckpointed,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.service import ServiceChanged

RUNNING_PHASES = ("primary", "standby")
"""Phases in which PostgreSQL is running and no operation is in progress."""

NEEDS_ADMINISTRATOR = (
    "DIVERGED",
    "DIVERGED_WITH_ROWS",
    "REWIND_FAILED",
    "COPY_TARGET_FULL",
    "COPY_LACKS_LINKED_DATA",
    "DIRECTORY_OF_OTHER_CLUSTER",
    "NO_REPLICA_METHOD",
)
"""Failure reasons that persist until an administrator intervenes."""

MAX_RETRY_BACKOFF = 300.0
"""Maximum retry backoff in seconds. A new configuration or leader triggers a retry at
once.
"""

MAY_CLEAR_UP = ("REWIND_POSTPONED", "REBUILD_REFUSED", "DATA_PRECEDE_BOOTSTRAP")
"""Failure reasons whose cause may disappear by itself, such as a source that has no free
connection.
"""

MAX_SHORT_BACKOFF = 30.0
"""Maximum retry backoff in seconds for the reasons in `MAY_CLEAR_UP`."""

UNREADABLE_DATA_GRACE: Seconds = 1.5
"""Time for which a primary that cannot read its data directory keeps running.

One mistaken command can hit every host. Each member checks its own directory every second, so
the standbys know by then whether they have the same fault.
"""

MAX_COUNTED_FAILURES = 100
"""Limit on the exponent of the backoff, which would otherwise overflow a float."""


def update_from_postgres(
    before: Election, state: Election, message: Message, now: Instant
) -> Election:
    if before.postmaster.is_stale_exit(message):
        return state
    match message:
        case ServerKilled():
            return replace(state, service=_reset_hang_status(state.service))
        case ServiceObserved():
            return replace(state, service=_record_hang(state.service, message, now))
        case ServiceChanged():
            return _record_obstacle(state, message, now)
        case PostgresObserved(status=status):
            healthy = status.is_accepting and status.in_recovery is False
            streams = status.replication_state == "streaming"
            following = _update_standby_times(state.following, status, now)
            if streams and state.leader not in (None, state.foreign.streamed_under):
                foreign = replace(state.foreign, streamed_under=state.leader)
                state = replace(state, foreign=foreign)
            return replace(
                state,
                observed_at=now,
                was_recovering=state.was_recovering
                if status.process in ("absent", "unresponsive")
                else status.process == "starting" and state.phase == "primary",
                following=following,
                race=replace(
                    state.race,
                    suspicious_since=None if streams else state.race.suspicious_since,
                ),
                last_lsn=status.write_lsn if healthy else state.last_lsn,
                shutdown=_keep_last_senders(before, status),
            )
        case PostmasterExited(control=control, expected=expected):
            is_counted_crash = not expected and _counts_crashes(state)
            return replace(
                state,
                control=control,
                service=_reset_hang_status(state.service),
                policy=replace(
                    state.policy,
                    crashed_at=now if is_counted_crash else state.policy.crashed_at,
                ),
                reading=replace(
                    state.reading,
                    is_due=not expected,
                    answer_by=None,
                    is_answered=False,
                ),
            )
        case ReplicationEnded():
            if state.race.suspicious_since is not None:
                return state
            return replace(state, race=replace(state.race, suspicious_since=now))
        case PhaseChanged(phase=phase, previous=previous, control=control):
            stopped = phase in ("stopped", "absent")
            runs = phase in RUNNING_PHASES
            # The supervisor can find the server gone before the exit message arrives.
            exited_unexpectedly = stopped and previous in RUNNING_PHASES
            return replace(
                state,
                control=control,
                leaving=state.leaving if phase == "standby" else SyncStandbyStop(),
                following=replace(
                    state.following,
                    was_primary=state.following.was_primary or phase == "primary",
                ),
                stepping_down=state.stepping_down and not stopped,
                shutdown=_after_stop(state.shutdown, now)
                if stopped
                else state.shutdown,
                # A member that accepts no writes may acquire the lease again.
                lease=replace(
                    state.lease,
                    refused=state.lease.refused and not (stopped or phase == "standby"),
                ),
                reading=replace(
                    state.reading, is_due=state.reading.is_due or exited_unexpectedly
                ),
                service=replace(
                    state.service, replaced="no" if runs else state.service.replaced
                ),
                # An interrupted start can accept writes without reaching a running phase.
                shutdown_lsn=None
                if runs or phase == "starting"
                else state.shutdown_lsn,
                starting_since=None if runs else state.starting_since,
            )
        case ShutdownCheckpointed(control=control) | PostgresStopped(control=control):
            if isinstance(message, PostgresStopped):
                state = replace(state, service=_reset_hang_status(state.service))
            if control is None or control.state != "shut down":
                return state
            # The successor must wait for the end of the checkpoint record. If it
            # stopped at the start of the record, only this member would have it and
            # would diverge.
            end = control.checkpoint_end_lsn or control.checkpoint_lsn
            return replace(
                state, shutdown_lsn=end, shutdown_switch_lsn=control.switch_lsn
            )
        case DatabaseInitialised(system_identifier=identifier, bootstrap_end=end):
            return replace(
                state,
                creation=replace(
                    state.creation,
                    initialize="created",
                    new_identifier=identifier,
                    unrecorded_end=end,
                ),
            )
        case PostgresPromoted():
            return replace(
                state,
                following=replace(state.following, was_primary=True, upstream=None),
            )
        case _:
            return _apply_intent_result(state, message, now)


def _after_stop(shutdown: ShutdownState, now: Instant) -> ShutdownState:
    # A slow stop must not use up the time for passing on the lease.
    waits_since = now if shutdown.asked else shutdown.waits_since
    return replace(shutdown, waits_since=waits_since, stop_by=None)


def _update_standby_times(
    following: ReplicationState, status: PostgresStatus, now: Instant
) -> ReplicationState:
    """Update the times since which replay has been paused and streaming has been down."""
    paused, not_streaming_since = following.paused_since, following.without_stream_since
    return replace(
        following,
        paused_since=(paused or now) if status.replay_paused else None,
        without_stream_since=None
        if status.replication_state == "streaming"
        else (not_streaming_since or now),
    )


def _counts_crashes(state: Election) -> bool:
    settings = state.settings
    return settings is not None and settings.crash_loop_limit > 0 and not state.paused


def _apply_intent_result(state: Election, message: Message, now: Instant) -> Election:
    match message:
        case IntentFulfilled(intent=intent) if intent == state.busy:
            followed = intent in (
                "follow_leader",
                "clone_member",
                "reinitialize_member",
            )
            # Without an upstream, no divergence check took place.
            checked = followed and state.following.upstream is not None
            return replace(
                state,
                busy=None,
                failed=replace(state.failed, reason=None, intent=None, times=0),
                stepping_down=state.stepping_down and intent != "demote_postgres",
                following=replace(
                    state.following,
                    was_primary=False if checked else state.following.was_primary,
                    told_at=now if followed else state.following.told_at,
                ),
            )
        case IntentFailed(intent=intent, reason=reason) if intent == state.busy:
            return replace(
                state,
                busy=None,
                failed=_record_failure(state, intent, reason, now),
                # A refused reinitialization leaves the standby running.
                leaving=SyncStandbyStop()
                if intent == "reinitialize_member"
                else state.leaving,
                following=replace(state.following, upstream=None),
                stepping_down=False,
            )
        case IntentRefused(intent="reinitialize_member" as intent, reason=reason) if (
            reason == because("IN_PROGRESS", action=intent)
        ):
            return state  # the other of two requests is still being executed
        case IntentRefused(reason=reason) if reason.code in (
            "SYNC_STILL_LISTS_MEMBER",
            "REINITIALIZE_DISCARDED",
        ):
            return state  # the request never reached the supervisor
        case IntentRefused(intent=intent, reason=reason) if intent == state.busy:
            return replace(
                state,
                busy=None,
                failed=replace(state.failed, reason=reason, retry_at=now + 1.0),
                following=replace(state.following, upstream=None),
                stepping_down=False,
            )
        case _:
            return state


def _record_failure(
    state: Election, intent: str, reason: Reason, now: Instant
) -> LastFailure:
    """Record that a requested PostgreSQL operation failed. Failures that are likely to
    recur back off exponentially.
    """
    wait = state.settings.loop_wait / 2 if state.settings else 1.0
    may_clear_up = intent == "follow_leader" and reason.code in MAY_CLEAR_UP
    backs_off = may_clear_up or reason.code in NEEDS_ADMINISTRATOR
    times = min(state.failed.times + 1, MAX_COUNTED_FAILURES) if backs_off else 0
    limit = MAX_SHORT_BACKOFF if may_clear_up else MAX_RETRY_BACKOFF
    backoff = min(wait * 2 ** max(0, times - 1), max(wait, limit))
    return replace(
        state.failed, reason=reason, intent=intent, retry_at=now + backoff, times=times
    )


def _record_hang(
    service: Responsiveness, message: ServiceObserved, now: Instant
) -> Responsiveness:
    if service.replaced != "no":
        return service  # the report is about the server being killed
    return replace(
        service,
        silent_for=message.hung_for,
        misses=message.waits_for,
        heard_at=now,
    )


def _record_obstacle(state: Election, change: ServiceChanged, now: Instant) -> Election:
    """Note whether the primary is locked out of its data directory.

    A removed directory has the same effect on clients, so PostgreSQL is observed at once.
    """
    was_locked_out = state.service.replace_at is not None
    if was_locked_out == (change.obstacle == "data_directory"):
        return state
    at = None if was_locked_out else now + UNREADABLE_DATA_GRACE
    return replace(
        state,
        service=replace(state.service, replace_at=at),
        following=replace(state.following, look_due=True),
    )


def _reset_hang_status(service: Responsiveness) -> Responsiveness:
    """Reset the hang status after the server has exited, since it does not apply to the
    next one.

    Both the stop operation and the process monitor report the exit, in either order,
    and only after the child processes have been dealt with.
    """
    return Responsiveness(replaced="no" if service.replaced == "no" else "ended")


def _keep_last_senders(state: Election, status: PostgresStatus) -> ShutdownState:
    """Keep the last list of WAL senders, which a stopping or stopped server no longer
    reports.
    """
    before = state.postgres
    if not state.shutdown.asked or before is None or not before.is_accepting:
        return state.shutdown
    return replace(
        state.shutdown, senders=() if status.is_accepting else before.senders
    )
