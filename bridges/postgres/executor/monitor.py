"""The monitor thread, which reports PostgreSQL's status over a dedicated connection.

It observes the server on request, when a relevant process exits, and when an operation
finishes. It also polls while the server is in a transitional state such as startup. It
waits only for PostgreSQL, and for at most `QUERY_TIMEOUT`.
"""

import contextlib
import json
import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.executor.primary_polls import PrimaryPolls
from regnal.bridges.postgres.executor.status_change import (
    PollSchedule,
    has_status_changed,
)
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.clone_mark import is_partial_clone
from regnal.bridges.postgres.pgdata.config_paths import refresh_hba_backup
from regnal.bridges.postgres.pgdata.control_data import read_control_data, read_fields
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    NEEDED_BY_STANDBY,
    find_values_below_primary,
)
from regnal.bridges.postgres.pgdata.divergence_marker import read_divergence_marker
from regnal.bridges.postgres.pgdata.rewind_marker import has_rewind_marker
from regnal.bridges.postgres.pgdata.timeline_history import read_history
from regnal.bridges.postgres.pgdata.wal import (
    lacks_space_for_segment,
    measure_room,
    wal_directory,
)
from regnal.bridges.postgres.pgdata.wal_end_scanner import WalEndScanner
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.replication.standby_timeline import StandbyTimeline
from regnal.bridges.postgres.server.archiving import find_overdue_wal_file
from regnal.bridges.postgres.server.backend_crashes import BackendCrashDetector
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.exit_watcher import ExitWatcher
from regnal.bridges.postgres.server.login_check import LOGIN_TIMEOUT
from regnal.bridges.postgres.server.login_errors import is_starting
from regnal.bridges.postgres.server.minor_update import MinorUpdateDetector
from regnal.bridges.postgres.server.monitor_query import (
    QUERY_TIMEOUT,
    InvalidStatusResult,
    MonitorResult,
    parse_status_result,
    status_query,
)
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.recovery_files import (
    differing_settings,
    read_recovery_conf,
)
from regnal.bridges.postgres.server.service_record import ServiceRecord
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.postgres.server.slow_login import SlowLogin
from regnal.bridges.postgres.upgrade.swap import identify_half_replaced_data
from regnal.messages.base import LSN, Command, Instant, Seconds, Timeline
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresObserved,
    PostgresStatus,
    ReplicationEnded,
)

APPLICATION_NAME = "Patroni heartbeat"
"""Patroni's name for the monitoring session, on which existing dashboards rely."""

SETTINGS = "-c lock_timeout=900ms"
"""A query that waits for a locked catalog must fail within `QUERY_TIMEOUT`. The session would
otherwise stay busy, and could not be replaced while the lock lasts.
"""

ROLES_BY_CONTROL_STATE = {"in production": "primary", "in archive recovery": "standby"}

logger = logging.getLogger(__name__)

Cause = Envelope[Command] | None


@frozen
class _Observe:
    cause: Cause = None


@frozen
class _ProcessExited:
    """Notification that a WAL receiver, a WAL sender or the monitor's own backend has
    exited.
    """

    pid: int


@frozen
class _Stop:
    pass


_Request = _Observe | _ProcessExited | _Stop


@dataclass(slots=True)
class _MonitorState:
    """State that the monitor keeps between observations of the same postmaster."""

    timeline: StandbyTimeline
    postmaster: PostmasterHandle | None = None
    session: PostgresSession | None = None
    login: SlowLogin | None = None
    receiver_pid: int | None = None
    watched: set[int] = field(default_factory=set)
    """PIDs of the processes whose exit triggers an observation."""


class Monitor:
    def __init__(
        self, server: LocalServer, emitter: Emitter, watcher: ExitWatcher
    ) -> None:
        self._server = server
        self._emitter = emitter
        self._watcher = watcher
        self._inbox: queue.SimpleQueue[_Request] = queue.SimpleQueue()
        self._thread = threading.Thread(
            target=self._run, name="postgres-monitor", daemon=True
        )
        self._state = _MonitorState(StandbyTimeline(server))
        self._crashes = BackendCrashDetector()
        self._minor_update = MinorUpdateDetector()
        self._wal_scanner = WalEndScanner(server, self.request_observation)
        self._last = PostgresStatus(process="absent", data_directory="missing")
        self._observed_changes = 0
        """The value of `LocalServer.changes` when the latest observation began."""

        self.on_accepting: Callable[[], None] = lambda: None
        """Callback for when the monitor has opened a new session, which shows that the
        server accepts connections.
        """

        self.on_upstream_lost: Callable[[], None] = lambda: None
        """Callback for when a standby stops streaming."""

        self.on_status: Callable[[PostgresStatus], None] = lambda status: None
        """Callback for each new value of `last_status`."""

        self.record = ServiceRecord(emitter)
        self.polls = PrimaryPolls(server, self.record)

    def start(self) -> None:
        self._wal_scanner.start()
        self._thread.start()

    def stop(self) -> None:
        self._inbox.put(_Stop())
        self._thread.join()
        self._wal_scanner.stop()

    def request_observation(self, cause: Cause = None) -> None:
        """Request an observation. `cause` is None if no command triggered it."""
        self._inbox.put(_Observe(cause))

    def last_status(self) -> PostgresStatus:
        """Return the most recent observation. Any thread may call this."""
        return self._last

    def _run(self) -> None:
        interval: Seconds | None = None
        schedule = PollSchedule()
        while True:
            requests = self._next_requests(interval)
            if _Stop() in requests:
                break
            try:
                status = self._handle(requests)
            except Exception:  # the thread must survive any error
                logger.exception("Could not query the PostgreSQL status.")
                status = self._report_failure()
            interval = schedule.next_interval(status, time.monotonic())
        self._reset()

    def _next_requests(self, interval: Seconds | None) -> list[_Request]:
        """Return all queued requests, or none if `interval` elapses first."""
        poll_at = time.monotonic() + (math.inf if interval is None else interval)
        requests: list[_Request] = []
        while True:
            wait = min(poll_at, self._poll_primary()) - time.monotonic()
            with contextlib.suppress(queue.Empty):
                requests.append(
                    self._inbox.get(timeout=None if wait == math.inf else max(wait, 0))
                )
                while True:
                    requests.append(self._inbox.get_nowait())
            if requests or time.monotonic() >= poll_at:
                return requests

    def _poll_primary(self) -> Instant:
        """Run the polls that are due, and return when the next one is."""
        primary, session = self._state.postmaster, self._state.session
        is_ready = self._last.is_primary and self._last.process != "starting"
        if not (primary and session and is_ready):
            return math.inf
        return self.polls.run_due(primary, session)

    def _report_failure(self) -> PostgresStatus:
        """Report a server that could not be observed as unresponsive, which polls it again.
        The session is kept, because the server might refuse a new one.
        """
        if self._last.process != "accepting":
            return self._last
        status = self._last = self._last.model_copy(update={"process": "unresponsive"})
        with self._server.report_lock:
            if self._observed_changes == self._server.changes:
                self._emitter.emit(PostgresObserved(status=status))
        return status

    def _handle(self, requests: Sequence[_Request]) -> PostgresStatus:
        """Answer all requests with one observation. A crash ends many processes at once."""
        before = self._last
        causes = [one.cause for one in requests if isinstance(one, _Observe)]
        exits = [one for one in requests if isinstance(one, _ProcessExited)]
        if exits and self._is_stopping():
            exits = []  # expected during a stop; the postmaster's exit is reported
            if not causes:
                return before
        self._observed_changes = self._server.changes
        status = self.observe()
        for exited in exits:
            self._state.watched.discard(exited.pid)
            self._report_receiver_exit(exited, status)
        cause = next(filter(None, reversed(causes)), None)
        oom_killed = self._was_child_oom_killed(status)
        with self._server.report_lock:
            if self._observed_changes != self._server.changes:
                self.request_observation(cause)
                return before
            # Report the result of an unrequested poll only if the status has changed.
            if requests or has_status_changed(before, status):
                observed = PostgresObserved(status=status, oom_killed=oom_killed)
                self._emitter.emit(observed, cause)
        if status.is_standby and status.receiver is None:
            self._server.on_login_rejected()  # a rejected replication login shows only in the server log
        self._last = status
        self.on_status(status)
        self._update_record(before, status)
        return status

    def _update_record(self, before: PostgresStatus, status: PostgresStatus) -> None:
        postmaster = self._state.postmaster
        if postmaster is not None and status.process == "starting":
            self.record.note_recovery(postmaster)
        elif not status.is_accepting:
            self.record.note_time()
        elif has_status_changed(before, status):
            self.polls.request_sample()

    def _was_child_oom_killed(self, status: PostgresStatus) -> bool | None:
        kills = self._watcher.oom_kills
        if kills is None or status.process not in ("starting", "unresponsive"):
            return None
        return kills.was_child_killed(kills.count())

    def _is_stopping(self) -> bool:
        postmaster = self._state.postmaster
        return postmaster is not None and postmaster.stop_expected

    def observe(self) -> PostgresStatus:
        """Return the server's current status. Only the monitor thread may call this."""
        kills = self._watcher.oom_kills
        killed = kills.count() if kills is not None else None
        postmaster = self._server.postmaster()
        if postmaster != self._state.postmaster:
            # An old backend can still respond after its postmaster was killed with
            # SIGKILL (PG-20).
            self._reset()
            self._wal_scanner.invalidate()
            self._state.postmaster = postmaster
        if postmaster is None:
            return self._status_without_postmaster()
        if self._phase(postmaster) == "starting":
            return self._status_not_accepting("starting", postmaster)
        try:
            result = self._query_status()
        except SessionFailed as error:
            if not postmaster.is_running:
                return self._status_without_postmaster()
            logger.info("PostgreSQL is not responding.", extra={"error": str(error)})
            will_accept = is_starting(error.sqlstate, postmaster.data_dir)
            return self._status_not_accepting(
                "starting" if will_accept else "unresponsive", postmaster
            )
        if not postmaster.is_running:
            # The backend outlived the postmaster. WAL senders may already have exited,
            # which must not be reported as a loss of standbys.
            return self._status_without_postmaster()
        self._watch_processes(result)
        lasted = self._crashes.note_result(result, time.monotonic())
        if lasted is not None:
            oom_killed = kills.was_child_killed(kills.count()) if kills else None
            self._emitter.emit(
                BackendCrashSurvived(lasted=lasted, oom_killed=oom_killed)
            )
        if kills is not None and killed is not None:
            kills.set_baseline(killed)  # the server survived these OOM kills
        return self._complete(result, postmaster)

    def _query_status(self) -> MonitorResult:
        """Run the status query, connecting first if necessary. Raises SessionFailed."""
        previous = self._state.session
        session = self._open_session()
        try:
            try:
                result = self._query(session)
            except SessionTimeout:
                raise
            except StatementFailed, SessionFailed:
                # Neither shows that the server is down. Recovery can end in the middle of
                # the statement, and an administrator can terminate the session.
                session = self._open_session()
                result = self._query(session)
        except (StatementFailed, InvalidStatusResult) as error:
            raise SessionFailed(str(error)) from error
        if session is not previous:
            # This backend exits when the server restarts after another backend's crash,
            # which watching the postmaster does not reveal.
            self._watch(session.backend_pid)
            self.on_accepting()
        return result

    def _open_session(self) -> PostgresSession:
        """Return the monitor's session, replacing one that has ended or has not responded.
        Raises SessionFailed.
        """
        previous = self._state.session
        if previous is not None and previous.is_open:
            self._abandon_login()
            return previous
        # A short crash recovery can be over before the new connection is accepted.
        self._crashes.note_failure(time.monotonic())
        session = self._state.session = self._log_in()
        session.survives_timeouts = True
        if previous is not None:
            previous.close()
        return session

    def _log_in(self) -> PostgresSession:
        """Wait at most `QUERY_TIMEOUT` for a new session. After a timeout, a longer attempt
        continues between the calls. Raises SessionFailed.
        """
        login = self._state.login
        if login is not None:
            if not login.wait(QUERY_TIMEOUT):
                raise SessionTimeout("the login has not finished")
            self._state.login = None
            return login.take()
        try:
            return self._connect(QUERY_TIMEOUT)
        except SessionTimeout:
            login = SlowLogin(lambda: self._connect(LOGIN_TIMEOUT))
            self._state.login = login if login.start() else None
            raise

    def _connect(self, timeout: Seconds) -> PostgresSession:
        return self._server.connect(
            APPLICATION_NAME,
            statement_timeout=QUERY_TIMEOUT,
            timeout=timeout,
            settings=SETTINGS,
            may_write=False,
        )

    def _abandon_login(self) -> None:
        if self._state.login is not None:
            self._state.login.abandon()
            self._state.login = None

    def _query(self, session: PostgresSession) -> MonitorResult:
        version = session.server_version
        rows = session.query(
            status_query(version, uses_slots=self._server.options.use_slots),
            [sorted({*self._server.intent.arguments, *NEEDED_BY_STANDBY})],
            timeout=QUERY_TIMEOUT,
        )
        return parse_status_result(rows[0][0], version)

    def _complete(
        self, result: MonitorResult, postmaster: PostmasterHandle
    ) -> PostgresStatus:
        """Complete the query result with the information that SQL cannot provide."""
        refresh_hba_backup(self._server.options)
        status = result.status
        changes: dict[str, Any] = {
            "postmaster_pid": postmaster.pid,
            "data_directory": self._running_data_state(),
            "full_disk": self._full_disk(),
        }
        if any(slot.type == "logical" for slot in status.slots):
            wal = wal_directory(self._server.options.data_dir)
            changes["wal_disk"] = measure_room(wal, status.position)
        if result.is_archiver_idle and not status.unarchived:
            file = find_overdue_wal_file(self._server.options)
            changes["unarchived"] = file or ""
        if status.in_recovery:
            changes["has_diverged"] = self._has_diverged()
            changes["lacks_promotion_space"] = self._lacks_promotion_space()
            changes["timeline"] = self._state.timeline.resolve(result)
            changes |= self._wal_scanner.standby_fields(
                status, self._last, is_fully_replayed=result.has_replayed_all
            )
        else:
            changes["timeline_start"] = self._timeline_start(status.timeline)
        if status.replay_paused:
            needed = find_values_below_primary(
                result.settings, read_fields(self._server.options)
            )
            changes["replay_needs_restart"] = bool(needed) or result.has_recovery_target
        intent = self._server.intent
        pending = intent.differing_arguments(result.settings)
        pending |= self._minor_update.pending_change(
            self._server.options, status.server_version, time.monotonic()
        )
        if status.in_recovery:
            written = read_recovery_conf(self._server.options)
            pending |= differing_settings(self._server.recovery_conf, written)
            if status.server_version < 120000:
                archive = self._server.recovery_conf.get("restore_command")
                changes["has_archive"] = bool(archive)
        if pending or status.pending_restart:
            reported = json.loads(status.pending_restart_reason or "{}")
            # The files cannot override a command-line setting, even with a restart.
            others = {
                name: reported[name]
                for name in reported
                if name not in intent.arguments
            }
            reason = _without_secrets(others | pending)
            changes["pending_restart"] = bool(reason)
            changes["pending_restart_reason"] = (
                json.dumps(reason, sort_keys=True) if reason else None
            )
        return status.model_copy(update=changes)

    def _timeline_start(self, timeline: Timeline) -> LSN:
        """Return the LSN at which the timeline began, or 0 if it has no history file."""
        if self._last.timeline == timeline and self._last.timeline_start:
            return self._last.timeline_start
        history = read_history(self._server.options, timeline)
        return history[-1].lsn if history else 0

    def _running_data_state(self) -> data_directory.State:
        """Return the state of a running server's data directory. A server keeps running
        for a while after its data is removed (BOOT-33).
        """
        options = self._server.options
        state = data_directory.examine(options)
        if state == "invalid" and data_directory.is_removed_while_running(options):
            state = "empty"
        self._server.was_data_removed = state in ("missing", "empty")
        return state if self._server.was_data_removed else "valid"

    def _full_disk(self) -> str | None:
        options = self._server.options
        directories = [options.data_dir]
        with contextlib.suppress(PermissionError):  # the login check reports that
            directories += data_directory.linked_directories(options)
        usages = measure_free_space(directories)
        return next((usage.path for usage in usages if usage.is_full), None)

    def _lacks_promotion_space(self) -> bool:
        return lacks_space_for_segment(wal_directory(self._server.options.data_dir))

    def _status_without_postmaster(self) -> PostgresStatus:
        if not self._server.is_being_upgraded:
            status = self._status_on_disk()
            if not self._server.is_being_upgraded:
                return status
        if self._last.process == "absent":
            return self._last
        return PostgresStatus(
            process="absent",
            data_directory="valid",
            system_identifier=self._last.system_identifier,
            end_is_unknown=True,
        )

    def _status_on_disk(self) -> PostgresStatus:
        options = self._server.options
        state = data_directory.examine(options)
        if state == "invalid" and self._server.was_data_removed:
            state = "empty"  # files created after the removal are worthless
        is_half_rewound = state == "valid" and (
            has_rewind_marker(options) or is_partial_clone(options)
        )
        if is_half_rewound:
            state = "invalid"
        is_complete = state == "valid" and not self._server.is_being_created  # BOOT-18
        control = read_control_data(options) if is_complete else None
        if control != self._last.control:
            self._wal_scanner.invalidate()
        on_disk: dict[str, Any] = {"end_is_unknown": state == "valid"}
        if control is not None:
            on_disk = self._wal_scanner.unresponsive_fields(self._last)
        identifier = control.system_identifier if control else None
        if (
            state == "invalid"
        ):  # the identifier makes the election repeat the installation
            identifier = identify_half_replaced_data(options.data_dir)
        return PostgresStatus(
            process="absent",
            data_directory=state,
            is_half_rewound=is_half_rewound,
            has_diverged=self._has_diverged(),
            server_version=self._last.server_version,
            system_identifier=identifier,
            timeline=control.timeline if control else 0,
            control=control,
            full_disk=self._full_disk(),
            lacks_promotion_space=self._lacks_promotion_space(),
            **on_disk,
        )

    def _status_not_accepting(
        self, process: Any, postmaster: PostmasterHandle
    ) -> PostgresStatus:
        self._crashes.note_failure(time.monotonic())
        last = self._last
        if last.postmaster_pid != postmaster.pid:
            last = PostgresStatus(process="starting", data_directory="valid")
        return last.model_copy(
            update={
                "process": process,
                "data_directory": self._running_data_state(),
                "full_disk": self._full_disk(),
                "lacks_promotion_space": self._lacks_promotion_space(),
                "postmaster_pid": postmaster.pid,
                "control": None,
                "has_diverged": self._has_diverged(),
                **self._wal_scanner.unresponsive_fields(self._last),
                **(
                    self._control_fields(postmaster) if last.in_recovery is None else {}
                ),
            }
        )

    def _control_fields(self, postmaster: PostmasterHandle) -> dict[str, Any]:
        """Return what pg_control shows about a server that could never be queried.

        Without the role, a restarted daemon could not renew the lease of a healthy primary.
        Until the start has finished, the file may still describe the source of a backup.
        """
        is_started = self._phase(postmaster) == "ready"
        control = read_control_data(self._server.options) if is_started else None
        if control is None or control.state not in ROLES_BY_CONTROL_STATE:
            return {"role_on_disk": None}
        return {
            "role_on_disk": ROLES_BY_CONTROL_STATE[control.state],
            "system_identifier": control.system_identifier,
            # The checkpoint is on the previous timeline for a while after a promotion.
            "timeline": max(control.timeline, control.min_recovery_end_timeline),
        }

    def _has_diverged(self) -> bool:
        return read_divergence_marker(self._server.options) is not None

    def _phase(self, postmaster: PostmasterHandle) -> str | None:
        file = read_pid_file(postmaster.data_dir)
        return file.phase if file and file.pid == postmaster.pid else None

    def _watch_processes(self, result: MonitorResult) -> None:
        state = self._state
        pids = {sender.pid for sender in result.status.senders}
        if result.receiver_pid is not None:
            state.receiver_pid = result.receiver_pid
            pids.add(result.receiver_pid)
        for pid in pids - state.watched:
            self._watch(pid)

    def _watch(self, pid: int) -> None:
        self._state.watched.add(pid)
        self._watcher.watch_process(pid, lambda: self._inbox.put(_ProcessExited(pid)))

    def _report_receiver_exit(
        self, exited: _ProcessExited, status: PostgresStatus
    ) -> None:
        if exited.pid != self._state.receiver_pid:
            return  # not the current WAL receiver
        self._state.receiver_pid = None
        if status.is_standby and not self._server.is_receiver_exit_expected:
            self._emitter.emit(ReplicationEnded(received_lsn=status.received_lsn))
            self.on_upstream_lost()

    def _reset(self) -> None:
        self._abandon_login()
        if self._state.session is not None:
            self._state.session.close()
        self._state = _MonitorState(StandbyTimeline(self._server))


def _without_secrets(changes: Mapping[str, Any]) -> dict[str, Any]:
    """Mask the old and new values of parameters, which any client of the REST API can read."""
    return {
        name: {age: masked({name: value})[name] for age, value in change.items()}
        for name, change in changes.items()
    }
