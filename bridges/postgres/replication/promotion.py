"""Promote a standby over an open connection, and detect completion within milliseconds.

A startup process that has just lost its WAL receiver can miss the request: it resets
the latch and sleeps for up to `wal_retrieve_retry_interval` (5 s) without checking
(observed on version 15). It is therefore woken repeatedly, which is cheap.
"""

import logging
import signal
import time
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    mark_promoted,
    rewrite_configuration,
    wake_startup_process,
)
from regnal.bridges.postgres.lifecycle.start_stop import IMMEDIATE_STOP, start, stop
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.timeline_history import (
    extend_history,
    history_name,
    read_history,
)
from regnal.bridges.postgres.pgdata.wal import parse_lsn, wal_directory
from regnal.bridges.postgres.process.run import find_binary, run_program
from regnal.bridges.postgres.replication.replay_blockers import (
    ReplayMonitor,
    RestartRequired,
)
from regnal.bridges.postgres.replication.synchronous import require_waiting_commits
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.login_errors import is_starting
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.postgres import (
    PostgresPromoted,
    PromotePostgres,
    StartPostgres,
)
from regnal.messages.reasons import because

POLL_INTERVAL: Seconds = 0.002
SLOW_POLL_INTERVAL: Seconds = 0.02
"""Polling interval once replay has taken longer than a second."""

MIN_WAKE_INTERVAL: Seconds = 0.03
"""Delay before the first wakeup. Most promotions finish sooner."""

MAX_WAKE_INTERVAL: Seconds = 0.5

MIN_STALL_TIMEOUT: Seconds = 15.0
"""Minimum timeout for replay that makes no progress without a known cause. The disk may
simply be busy.
"""

QUERY_TIMEOUT: Seconds = 5.0

MAX_RECONNECTS = 5
"""Number of reconnections allowed if the server closes all sessions, as it does after a
backend crash.
"""

START_AS_STANDBY = StartPostgres(role="standby", upstream=None, timeout=86400.0)
"""Command for a restart during promotion. The timeout is effectively unlimited, because
the server must first replay its WAL again. Only a request with a higher priority
cancels it.
"""

logger = logging.getLogger(__name__)


def promote(operation: OperationContext, command: PromotePostgres) -> PostgresPromoted:
    """Promote the standby. If the server is already a primary, report success.

    This takes as long as the remaining WAL replay (WAIT-02). Promotion is requested
    only afterward, so until then the server serves reads and can remain a standby.

    Raises OperationError. Unless the reason is REPLAY_HELD_UP, the promotion may still
    complete later.
    """
    failures = 0
    while True:
        try:
            restart_reason = _try_promotion(operation, command)
            if restart_reason is None:
                return _build_outcome(operation)
            logger.warning(
                "Restarting PostgreSQL during its promotion: %s.", restart_reason
            )
            operation.server.archive_hangs |= restart_reason.archive_hangs
            stop(operation, IMMEDIATE_STOP)
            start(operation, START_AS_STANDBY)
        except (SessionFailed, StatementFailed) as error:
            failures += 1
            if failures > MAX_RECONNECTS or not _wait_for_reconnect(operation):
                reason = because("CONNECTION_FAILED", error=str(error))
                raise OperationError(reason) from error


def _build_outcome(operation: OperationContext) -> PostgresPromoted:
    timeline, lsn = _query_position(operation)
    return PostgresPromoted(
        timeline=timeline, lsn=lsn, history=read_history(operation.options, timeline)
    )


def _try_promotion(
    operation: OperationContext, command: PromotePostgres
) -> RestartRequired | None:
    """Promote the running server. Return None on success, or the reason why it must be
    restarted first.
    """
    session = operation.sessions.get(operation.cancel)
    replay = ReplayMonitor(operation, session)
    stall_timeout = max(command.timeout, MIN_STALL_TIMEOUT)
    try:
        is_standby = _wait_for_replay(operation, replay, stall_timeout)
        if is_standby:
            require_waiting_commits(operation, session)
        with operation.server.config_lock:
            if is_standby:
                if command.above:
                    _skip_timelines(session, operation, command.above)
                operation.server.expect_receiver_exit(stall_timeout)
                _request_promotion(session, operation, command)
                _wait_for_promotion(session, operation, replay, stall_timeout)
            mark_promoted(operation.server)
    except RestartRequired as restart_reason:
        return restart_reason
    return None


def _wait_for_reconnect(operation: OperationContext) -> bool:
    """Wait for the server to accept a new session, and return False if it does not.
    After a backend crash, it restarts by itself and replays its WAL again.
    """
    started_at = time.monotonic()
    while (postmaster := operation.server.postmaster()) is not None:
        try:
            operation.sessions.get(operation.cancel)
        except SessionFailed as error:
            will_accept = is_starting(error.sqlstate, postmaster.data_dir)
            if not will_accept and time.monotonic() > started_at + QUERY_TIMEOUT:
                return False
            operation.cancel.wait(SLOW_POLL_INTERVAL, postmaster.descriptor)
        else:
            return True
    return False


def clean_up_after_promotion(operation: OperationContext) -> None:
    """Remove the standby settings from the files, after the promotion has been
    reported.

    Raises OperationError, SessionFailed, StatementFailed and Cancelled.
    """
    session = operation.session()
    rewrite_configuration(operation.server, session, operation.cancel)
    postmaster = operation.server.postmaster()
    if postmaster is not None:
        postmaster.send(signal.SIGHUP)


def _wait_for_replay(
    operation: OperationContext, replay: ReplayMonitor, stall_timeout: Seconds
) -> bool:
    """Wait until the standby has replayed the WAL that it had at the time of the call.
    Return False if the server is not in recovery.

    Raises RestartRequired and OperationError.
    """
    started_at = time.monotonic()
    target: LSN | None = None
    while True:
        state = replay.poll()
        if state is not None:
            target = state.received if target is None else target
            is_complete = state.is_complete(target) or replay.is_rereading_torn_record(
                state
            )
            if not state.in_recovery or is_complete:
                return state.in_recovery
        if replay.stalled_for >= stall_timeout:
            raise OperationError(because("REPLAY_HELD_UP", seconds=stall_timeout))
        operation.cancel.wait(_poll_interval(started_at))


def _wait_for_promotion(
    session: PostgresSession,
    operation: OperationContext,
    replay: ReplayMonitor,
    stall_timeout: Seconds,
) -> None:
    """Wait until recovery ends, waking the startup process repeatedly. Raises
    RestartRequired and OperationError.
    """
    started_at = time.monotonic()
    wake_interval = MIN_WAKE_INTERVAL
    wake_at = started_at + wake_interval
    while _is_in_recovery(session, operation):
        if time.monotonic() >= wake_at:
            replay.poll()
            wake_startup_process(session)
            wake_interval = min(wake_interval * 2, MAX_WAKE_INTERVAL)
            wake_at = time.monotonic() + wake_interval
        if replay.stalled_for >= stall_timeout:
            raise OperationError(because("PROMOTION_TIMEOUT", seconds=stall_timeout))
        operation.cancel.wait(_poll_interval(started_at))


def _is_in_recovery(session: PostgresSession, operation: OperationContext) -> bool:
    rows = session.query(
        "SELECT pg_is_in_recovery()", timeout=QUERY_TIMEOUT, cancel=operation.cancel
    )
    return bool(rows[0][0])


def _poll_interval(started_at: float) -> Seconds:
    return POLL_INTERVAL if time.monotonic() < started_at + 1.0 else SLOW_POLL_INTERVAL


def _skip_timelines(
    session: PostgresSession, operation: OperationContext, last: Timeline
) -> None:
    """Write the missing history files up to timeline `last`, without archiving them.

    PostgreSQL chooses the first timeline that has no history file. Without a `restore_command`,
    it would reuse timelines whose WAL is in the archive.
    """
    ((timeline, lsn),) = session.query(
        "SELECT greatest(timeline_id, min_recovery_end_timeline), pg_last_wal_replay_lsn()::text"
        " FROM pg_control_checkpoint(), pg_control_recovery()",
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    wal = wal_directory(operation.options.data_dir)
    try:
        own = wal / history_name(timeline)
        earlier = own.read_text(errors="surrogateescape") if timeline > 1 else ""
        reason = "used by an upgrade that was undone"
        text = extend_history(earlier, timeline, parse_lsn(lsn), reason)
        for skipped in range(timeline + 1, last + 1):
            if not path_exists(file := wal / history_name(skipped)):
                replace_file(file, text, wal.stat().st_mode & 0o640)
    except OSError as error:
        logger.warning("The new timeline may reuse the ID of another: %s", error)


def _request_promotion(
    session: PostgresSession, operation: OperationContext, command: PromotePostgres
) -> None:
    if session.server_version >= 120000:
        session.query(
            "SELECT pg_promote(wait => false)",
            timeout=QUERY_TIMEOUT,
            cancel=operation.cancel,
        )
        return
    options = operation.options
    argv: list[str | Path] = [
        find_binary(options, "pg_ctl"),
        "promote",
        "-D",
        options.data_dir,
        "--no-wait",
    ]
    result = run_program(argv, cancel=operation.cancel, timeout=command.timeout)
    if result.exit_status != 0:
        raise OperationError(
            because("PROGRAM_FAILED", program="pg_ctl", status=result.exit_status),
            result.output,
        )


def _query_position(operation: OperationContext) -> tuple[Timeline, LSN]:
    session = operation.sessions.get(operation.cancel)
    rows = session.query(
        "SELECT pg_walfile_name(l), l::text FROM pg_current_wal_lsn() AS l",
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    file, position = rows[0]
    return int(file[:8], 16), parse_lsn(position)
