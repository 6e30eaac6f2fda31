"""Monitor the local PostgreSQL server through one read-only session.

The postmaster's exit is detected immediately through a pidfd. If the data directory is
not readable, it is detected at the next poll.
"""

import contextlib
import logging
import os
import select
import threading
from pathlib import Path

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.host.oom import OomKills
from regnal.bridges.host.pidfd import open_process
from regnal.bridges.interface import Clock, Emitter
from regnal.bridges.postgres.executor.status_change import has_status_changed
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import connect_parameters
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.pid_file import (
    describe_mismatch,
    read_pid_file,
)
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.server.backend_crashes import BackendCrashDetector
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.login_errors import CANNOT_CONNECT_NOW, is_starting
from regnal.bridges.postgres.server.monitor_query import (
    InvalidStatusResult,
    MonitorResult,
    parse_status_result,
    status_query,
)
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Command, Instant, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.observer import POLL_INTERVAL, ServerStopping
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresObserved,
    PostgresStatus,
    PostmasterExited,
    ReplicationEnded,
)

logger = logging.getLogger(__name__)

FAST_POLL_INTERVAL: Seconds = 0.1
"""Polling interval while the server's state is changing, so that the start and end of
an outage are measured precisely.
"""

MAX_FAST_POLL_DURATION: Seconds = 60.0
"""Maximum duration of fast polling, since a server may stay down or wait for its
upstream for days.
"""

QUERY_TIMEOUT: Seconds = 2.0
UNRESPONSIVE_AFTER: Seconds = 3.0
"""Time without a response that is tolerated from a busy server."""

RECOVERY_CONFIRMATION: Seconds = 0.3
"""Time for which a server must accept connections after a crash to count as recovered.
It may crash again immediately, as on a full disk.
"""

APPLICATION_NAME = "regnal observe"
READ_ONLY = "-c default_transaction_read_only=on -c datestyle=ISO"
# Unused. It was released, and matches only English.
STARTING_ERRORS = ("starting up", "in recovery mode")

STOPPING_ERROR = "shutting down"
"""The only evidence of a shutdown if postmaster.pid is not readable."""

NOT_LISTENING_ERRORS = ("refused", "No such file or directory")
ABSENT = PostgresStatus(process="absent", data_directory="valid")


class ServerWatch:
    name: PartName = "postgres"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self, options: PostgresOptions, emitter: Emitter, clock: Clock
    ) -> None:
        self._options = options
        self._emitter = emitter
        self._clock = clock
        self._responded_at = clock()
        self._is_unresponsive = False
        self._is_stopping = False
        self._session: PostgresSession | None = None
        self._last = ABSENT
        self._crashes = BackendCrashDetector()
        self._accepting_pid: int | None = None
        """PID of the postmaster that last accepted connections."""

        self._recovered_at: Instant | None = None
        """Time at which the server resumed accepting connections after a crash, while
        that is not yet reported.
        """

        self._unsettled_since: Instant | None = None
        """Time since which the server has not been accepting connections or not
        streaming, or None if it is healthy.
        """

        self._postmaster: _Postmaster | None = None
        self._stop_reader, self._stop_writer = os.pipe2(os.O_CLOEXEC)
        self._thread = threading.Thread(
            target=self._run, name="server-watch", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        os.close(self._stop_writer)
        self._thread.join(QUERY_TIMEOUT + POLL_INTERVAL)

    def _run(self) -> None:
        is_first = True
        while True:
            try:
                self._poll(is_first=is_first)
            except Exception:  # top level of the thread
                logger.exception("Could not query PostgreSQL status; will retry.")
                self._close()
                if self._last.is_accepting:
                    self._last = self._as_unresponsive()
                    self._emitter.emit(PostgresObserved(status=self._last))
            is_first = False
            if self._wait():
                break
        self._close()

    def _wait(self) -> bool:
        """Wait for the next poll or the postmaster's exit. Return True if the thread
        must stop.
        """
        poll = select.poll()
        poll.register(self._stop_reader, select.POLLHUP)
        watched = self._postmaster
        if watched is not None:
            poll.register(watched.descriptor, select.POLLIN)
        if self._session is not None:
            poll.register(self._session.fileno(), select.POLLIN)
        ready = {
            descriptor for descriptor, _ in poll.poll(self._poll_interval() * 1000)
        }
        if watched is not None and watched.descriptor in ready:
            self._report_exit(watched)
        return self._stop_reader in ready

    def _poll_interval(self) -> Seconds:
        """Return the time until the next poll."""
        now, status = self._clock(), self._last
        settled = status.process == "accepting" and (
            not status.in_recovery or status.replication_state == "streaming"
        )
        self._unsettled_since = None if settled else self._unsettled_since or now
        since = self._unsettled_since
        is_fast = since is not None and now < since + MAX_FAST_POLL_DURATION
        return FAST_POLL_INTERVAL if is_fast else POLL_INTERVAL

    def _poll(self, *, is_first: bool) -> None:
        if self._postmaster is None:
            self._postmaster = _Postmaster.find(self._options.data_dir)
        before, status = self._last, self._query()
        if not is_first and not self._is_reportable(before, status):
            return
        if self._postmaster is not None:
            status = status.model_copy(update={"postmaster_pid": self._postmaster.pid})
        has_ended = before.replication_state == "streaming" != status.replication_state
        if (
            has_ended and status.is_accepting
        ):  # Otherwise the standby itself has stopped.
            self._emitter.emit(ReplicationEnded(received_lsn=status.received_lsn))
        if is_first or has_status_changed(before, status):
            self._emitter.emit(PostgresObserved(status=status))
        self._last = status
        self._report_responsiveness(status)

    def _is_reportable(self, before: PostgresStatus, status: PostgresStatus) -> bool:
        """Return False if the server has only just resumed accepting connections after
        a crash, so the status must not be reported yet.
        """
        if status.process != "accepting":
            self._recovered_at = None
            return True
        pid = self._postmaster.pid if self._postmaster is not None else None
        has_crashed = before.process != "accepting" and pid == self._accepting_pid
        now = self._clock()
        self._recovered_at = (self._recovered_at or now) if has_crashed else None
        if (
            self._recovered_at is not None
            and now < self._recovered_at + RECOVERY_CONFIRMATION
        ):
            return False
        self._accepting_pid = pid
        return True

    def _report_responsiveness(self, status: PostgresStatus) -> None:
        """Report a running server that has been unresponsive for too long, and its
        recovery.
        """
        now = self._clock()
        if status.process != "unresponsive" or self._is_stopping:
            self._responded_at = now
        silent_for = round(now - self._responded_at, 3)
        if silent_for > UNRESPONSIVE_AFTER:
            self._emitter.emit(
                ServiceObserved(silent_for=silent_for, waits_for="connection")
            )
        elif self._is_unresponsive:
            self._emitter.emit(ServiceObserved(silent_for=0.0, waits_for=None))
        self._is_unresponsive = silent_for > UNRESPONSIVE_AFTER

    def _query(self) -> PostgresStatus:
        if self._session is not None:
            # A lost session gives no reason, but the error of a new connection does.
            with contextlib.suppress(SessionFailed):
                return self._status_of_open_session(self._session)
            self._crashes.note_failure(self._clock())
            self._close()
        try:
            self._session = self._connect()
            return self._status(self._session)
        except (SessionFailed, InvalidStatusResult) as error:
            self._close()
            sqlstate = error.sqlstate if isinstance(error, SessionFailed) else None
            return self._status_from_error(str(error), sqlstate)

    def _status_of_open_session(self, session: PostgresSession) -> PostgresStatus:
        """Query the status, and end the session if a smart shutdown waits for it."""
        file = read_pid_file(self._options.data_dir) if self._postmaster else None
        status = self._status(session)
        if file is not None and file.phase == "stopping":
            self._report_stopping(is_smart=True)
            self._close()
        return status

    def _status(self, session: PostgresSession) -> PostgresStatus:
        """Query the server's status. Raise SessionFailed or InvalidStatusResult on failure."""
        version = session.server_version
        try:
            rows = session.query(status_query(version), [[]], timeout=QUERY_TIMEOUT)
        except StatementFailed as error:
            raise SessionFailed(str(error)) from error
        result = parse_status_result(rows[0][0], version)
        self._is_stopping = False
        self._report_backend_crash(result)
        # A standby reports only the timeline of its WAL receiver.
        timeline = result.status.timeline or result.receiver_timeline
        return result.status.model_copy(update={"timeline": timeline})

    def _report_backend_crash(self, result: MonitorResult) -> None:
        lasted = self._crashes.note_result(result, self._clock())
        oom_killed = None
        if self._postmaster is not None:
            kills = self._postmaster.kills
            counts = kills.count()
            oom_killed = kills.was_child_killed(counts)
            kills.set_baseline(counts)
        if lasted is not None:
            self._emitter.emit(
                BackendCrashSurvived(lasted=lasted, oom_killed=oom_killed)
            )

    def _connect(self) -> PostgresSession:
        limit = f"-c statement_timeout={QUERY_TIMEOUT * 1000:.0f}"
        parameters = connect_parameters(
            self._options,
            libpq_version=libpq_version(),
            settings=f"{READ_ONLY} {limit}",
        )
        return connect(
            parameters, application_name=APPLICATION_NAME, timeout=QUERY_TIMEOUT
        )

    def _status_from_error(self, error: str, sqlstate: str | None) -> PostgresStatus:
        if sqlstate == CANNOT_CONNECT_NOW:
            if STOPPING_ERROR not in error and (
                self._postmaster is None
                or is_starting(sqlstate, self._options.data_dir)
            ):
                return self._last.model_copy(update={"process": "starting"})
            self._report_stopping()
            return self._last
        if self._postmaster is None and any(
            text in error for text in NOT_LISTENING_ERRORS
        ):
            return ABSENT
        return self._as_unresponsive()

    def _as_unresponsive(self) -> PostgresStatus:
        return self._last.model_copy(update={"process": "unresponsive"})

    def _report_stopping(self, *, is_smart: bool = False) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            self._emitter.emit(ServerStopping(is_smart=is_smart))

    def _report_exit(self, exited: _Postmaster) -> None:
        counts = exited.kills.count()
        data_dir = self._options.data_dir
        self._postmaster = None
        self._close()
        self._emitter.emit(
            PostmasterExited(
                pid=exited.pid,
                exit_status=None,
                signal=None,
                expected=False,
                control=read_control_data(self._options),
                oom_killed=exited.kills.was_killed(counts, None),
                disks=tuple(measure_free_space((data_dir, wal_directory(data_dir)))),
            )
        )

    def _close(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None


class _Postmaster:
    """The monitored postmaster process."""

    def __init__(self, pid: int, descriptor: int) -> None:
        self.pid = pid
        self.descriptor = descriptor
        self.kills = OomKills(pid)

    def __del__(self) -> None:
        os.close(self.descriptor)

    @classmethod
    def find(cls, data_dir: Path) -> _Postmaster | None:
        """Return the postmaster of `data_dir`, or None if none is running or the
        directory is not readable.
        """
        file = read_pid_file(data_dir)
        process = inspect_process(file.pid) if file is not None else None
        if file is None or process is None or file.is_single_user:
            return None
        if describe_mismatch(process, file, data_dir) is not None:
            return None
        try:
            return cls(file.pid, open_process(file.pid))
        except ProcessLookupError:
            return None
