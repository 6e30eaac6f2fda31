"""Monitor the WAL replay that a promotion waits for, and remove what blocks it.

Replay is left alone while it makes progress. The following blockers are detected and
removed within a second or two:

- a query with a recovery conflict, which `max_standby_streaming_delay` allows to
  continue;
- a hung `restore_command` (restore_command_watch.py);
- a pause, either manual or caused by a parameter that is lower than on the former
  primary.
"""

import contextlib
import logging
import time
from typing import Any

from regnal.bridges.postgres.pgdata.control_data import read_fields
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    NEEDED_BY_STANDBY,
    find_values_below_primary,
)
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.server.connections import PostgresSession, StatementFailed
from regnal.bridges.postgres.server.monitor_query import WAL_WAIT_EVENTS
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.recovery_target import (
    HAS_RECOVERY_TARGET,
    RESUME_REPLAY,
)
from regnal.bridges.postgres.server.restore_command_watch import is_restore_command_hung
from regnal.messages.base import LSN, Seconds
from regnal.messages.blockers import BlockerKind, HoldUpEnded
from regnal.messages.frozen import frozen

CHECK_INTERVAL: Seconds = 0.25
QUERY_TIMEOUT: Seconds = 5.0

TERMINATION_INTERVAL: Seconds = 1.2
"""Minimum interval between terminating queries. The startup process rechecks a conflict
once per second.
"""

REREAD_THRESHOLD: Seconds = 1.0
"""Time without replay progress after which a busy startup process is assumed to be
rereading an incomplete record.
"""

APPLY_DELAY_EVENT = "RecoveryApplyDelay"
"""Wait event of the startup process during `recovery_min_apply_delay`. A promotion ends
this wait.
"""

REPLAY_STATE_QUERY = f"""
SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text, pg_last_wal_receive_lsn()::text,
 CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END, pid, wait_event,
 {HAS_RECOVERY_TARGET}
FROM (SELECT) AS one LEFT JOIN pg_stat_get_activity(NULL) ON backend_type = 'startup'"""  # noqa: S608 - no user input

TERMINATE_LOCK_HOLDERS = """
SELECT count(pg_terminate_backend(held.pid)) FROM pg_locks AS wanted JOIN pg_locks AS held
 ON held.granted AND held.pid <> wanted.pid AND held.locktype = wanted.locktype
 AND held.database IS NOT DISTINCT FROM wanted.database
 AND held.relation IS NOT DISTINCT FROM wanted.relation
 AND held.virtualxid IS NOT DISTINCT FROM wanted.virtualxid
 AND held.transactionid IS NOT DISTINCT FROM wanted.transactionid
 AND held.classid IS NOT DISTINCT FROM wanted.classid
 AND held.objid IS NOT DISTINCT FROM wanted.objid
WHERE NOT wanted.granted AND wanted.pid = %s AND held.pid <> pg_backend_pid()"""

TERMINATE_OLDEST_READERS = """
SELECT count(pg_terminate_backend(pid)) FROM (SELECT pid FROM pg_stat_get_activity(NULL)
 WHERE xact_start IS NOT NULL AND backend_type = 'client backend'
 AND pid <> pg_backend_pid() ORDER BY age(backend_xmin) DESC NULLS LAST, xact_start
 LIMIT %s) AS oldest"""

logger = logging.getLogger(__name__)


class RestartRequired(Exception):
    """Replay can continue only after a server restart."""

    def __init__(self, reason: str, *, archive_hangs: bool) -> None:
        super().__init__(reason)
        self.archive_hangs = archive_hangs


@frozen
class ReplayState:
    """A snapshot of replay progress."""

    in_recovery: bool
    replayed: LSN
    received: LSN
    """Received LSN, or 0 if the server has received nothing since it started and is
    replaying local WAL.
    """

    is_paused: bool
    startup: int | None
    """PID of the startup process, or None if it has exited or not yet started."""

    wait_event: str | None

    def is_complete(self, target: LSN) -> bool:
        """Return True if replay has reached the target LSN, has run out of WAL, or is
        in a delay that promotion ends. The target is 0 if the end of the WAL is
        unknown.
        """
        has_all = 0 < target <= self.replayed
        waits = self.wait_event in (*WAL_WAIT_EVENTS, APPLY_DELAY_EVENT)
        return not self.is_paused and (has_all or waits)


class ReplayMonitor:
    """Monitor for one server's replay during its promotion."""

    def __init__(self, operation: OperationContext, session: PostgresSession) -> None:
        self._operation = operation
        self._session = session
        self._replayed: LSN | None = None
        self._progressed_at = self._checked_at = time.monotonic()
        self._termination_count = 1
        """Number of sessions to terminate next. It doubles each time that replay stays
        blocked.
        """

        self._terminated_at = 0.0

    @property
    def stalled_for(self) -> Seconds:
        return time.monotonic() - self._progressed_at

    def is_rereading_torn_record(self, state: ReplayState) -> bool:
        """Return True if replay seems stuck on a long record whose end was lost with
        the former primary.

        The startup process rereads such a record after each request for more WAL, and
        by then the response has arrived, so it is never seen waiting (observed on
        version 15). It might instead be replaying a slow record. Requesting the
        promotion is then still correct, but can no longer be canceled.
        """
        if self.stalled_for < REREAD_THRESHOLD or state.startup is None:
            return False
        process = inspect_process(state.startup)
        return (
            process is not None
            and process.state in ("R", "D")
            and state.wait_event is None
            and not state.is_paused
        )

    def poll(self) -> ReplayState | None:
        """Return the replay state, and remove any blocker. Return None if recovery has
        just ended.

        Raises RestartRequired, SessionFailed and Cancelled.
        """
        now = time.monotonic()
        try:
            state = self._query_state()
        except StatementFailed:  # recovery ended in the middle of the statement
            return None
        if state.replayed != self._replayed:
            self._replayed, self._progressed_at = state.replayed, now
        elif state.startup is not None and now >= self._checked_at + CHECK_INTERVAL:
            self._checked_at = now
            with contextlib.suppress(StatementFailed):
                self._remove_blocker(state, state.startup)
        return state

    def _query_state(self) -> ReplayState:
        in_recovery, replayed, received, is_paused, startup, wait_event, has_target = (
            self._query(REPLAY_STATE_QUERY)
        )
        if in_recovery and has_target:
            raise RestartRequired("it has a recovery target", archive_hangs=False)
        return ReplayState(
            in_recovery=bool(in_recovery),
            replayed=parse_lsn(replayed or "0/0"),
            received=parse_lsn(received or "0/0"),
            is_paused=bool(is_paused),
            startup=startup,
            wait_event=wait_event,
        )

    def _remove_blocker(self, state: ReplayState, startup: int) -> None:
        if is_restore_command_hung(self._operation.options, startup):
            self._report_blocker("archive")
            raise RestartRequired("restore_command hangs", archive_hangs=True)
        if state.is_paused:
            self._report_blocker("pause")
            self._resume_replay()
            return
        process = inspect_process(startup)
        if process is not None and process.command_line.endswith("waiting"):
            self._terminate_blocking_sessions(startup)

    def _resume_replay(self) -> None:
        """Resume replay, or raise RestartRequired if it paused because a parameter is too
        low. Resuming such a pause would shut down the server (14 and later).
        """
        rows = self._session.query(
            "SELECT name, setting FROM pg_settings WHERE name = ANY(%s)",
            [sorted(NEEDED_BY_STANDBY)],
            timeout=QUERY_TIMEOUT,
            cancel=self._operation.cancel,
        )
        if find_values_below_primary(dict(rows), read_fields(self._operation.options)):
            raise RestartRequired("a parameter is too low", archive_hangs=False)
        self._session.query(
            RESUME_REPLAY, timeout=QUERY_TIMEOUT, cancel=self._operation.cancel
        )

    def _terminate_blocking_sessions(self, startup: int) -> None:
        """Terminate the sessions that hold locks which replay needs. If there are none,
        terminate those with the oldest snapshots, because PostgreSQL does not show
        which session conflicts.
        """
        now = time.monotonic()
        if now < self._terminated_at + TERMINATION_INTERVAL:
            return
        self._terminated_at = now
        (terminated,) = self._query(TERMINATE_LOCK_HOLDERS, startup)
        if not terminated:
            (terminated,) = self._query(
                TERMINATE_OLDEST_READERS, self._termination_count
            )
            self._termination_count *= 2
        if terminated:
            self._report_blocker("query")
            logger.warning(
                "Terminated %s sessions that blocked the promotion.", terminated
            )

    def _report_blocker(self, by: BlockerKind) -> None:
        self._operation.emit(
            HoldUpEnded(command="promote_postgres", by=by, waited=self.stalled_for)
        )

    def _query(self, statement: str, *parameters: object) -> tuple[Any, ...]:
        rows = self._session.query(
            statement,
            parameters,
            timeout=QUERY_TIMEOUT,
            cancel=self._operation.cancel,
        )
        return tuple(rows[0])
