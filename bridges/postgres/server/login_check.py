"""Check periodically that a new session can log in to the local server.

Open sessions keep working after a password has changed, a library has been removed or the
shared memory files have been deleted. Only a login reveals such a fault. The check also
replaces the shared session if that was closed. A primary is checked every second, unless it
logs each connection or has hardly any left.

Every `CHECK_INTERVAL`, the new session also asks whether the configuration files could be reloaded.
That query marks changed parameters as pending in its session, so the monitor cannot run it.

Open sessions also keep working during a smart shutdown, which postmaster.pid reveals.
"""

import logging
import os
import re
import time
from contextlib import closing, suppress

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.config_paths import assigned_values, main_file
from regnal.bridges.postgres.process.pid_file import ServerPhase, read_pid_file
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    Row,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.hang_evidence import has_waiting_login
from regnal.bridges.postgres.server.login_errors import (
    CANNOT_CONNECT_NOW,
    server_message,
)
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.service_record import LOCKED, ServiceRecord
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.bridges.postgres.server.startup_probe import NO_BACKEND, read_first_response
from regnal.bridges.service.tracker import (
    FULL,
    PROBE_INTERVAL,
    SERVING,
    UNANSWERED,
    Finding,
)
from regnal.messages.availability import LoginChecked, ReloadChecked
from regnal.messages.base import Instant, Seconds
from regnal.messages.reasons import because

TICK: Seconds = 2.0
"""Interval between the checks, before `pace` shortens it and `PROBE_INTERVAL` limits it."""

CHECK_INTERVAL: Seconds = 10.0
LOGIN_TIMEOUT: Seconds = 20.0
"""Timeout for one login. A heavily loaded server can take ten seconds."""

INSUFFICIENT_RESOURCES = "53"
"""SQLSTATE class of a server that lacks connections, memory, files or space."""

TOO_MANY_CONNECTIONS = "53300"

FILE_ERRORS = ("42501", "58", "3D000", "XX")
"""SQLSTATEs and classes of a login that cannot open a file: no permission, an I/O error or a
missing file, a missing database directory, and any other errno.
"""

SERVER_WIDE_FILE = re.compile(r"/PostgreSQL\.\d+|\bglobal/\w+")
"""Name of a shared memory segment or a shared catalog file. Every session needs these,
whatever its user and database, and the names do not depend on `lc_messages`.
"""

SESSION_LIBRARIES = ("session_preload_libraries", "local_preload_libraries")

RELOAD_ERROR_QUERY = """
WITH entry AS (SELECT * FROM pg_catalog.pg_file_settings)
SELECT concat_ws(', ', sourcefile, 'line ' || sourceline) || ': ' || error FROM entry
 WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM entry WHERE applied) ORDER BY seqno LIMIT 1"""
"""Query for an error with which no setting is applied. An invalid value affects only itself."""

SAME_LOCALE_QUERY = """
SELECT count(DISTINCT (datcollate, datctype)) = 1 FROM pg_catalog.pg_database WHERE datallowconn"""

QUERY_TIMEOUT: Seconds = 2.0

logger = logging.getLogger(__name__)


class LoginCheck(PeriodicCheck):
    def __init__(
        self, server: LocalServer, emitter: Emitter, record: ServiceRecord
    ) -> None:
        super().__init__(
            "postgres-login-check",
            logger,
            "Could not check whether PostgreSQL accepts logins.",
        )
        self._server = server
        self._emitter = emitter
        self._postmaster: PostmasterHandle | None = None
        self._record = record
        self._due_at = self._reload_due_at = 0.0
        self._failed_at: Instant | None = None
        """When the logins to `_postmaster` began to fail, or None if the last one worked."""

        self._stopping_at: Instant | None = None
        """When `_postmaster` was first found in a shutdown, or None if it is in none."""

        self._recorded: Finding | None = None
        """The last login's result, or None if the server was no primary."""

        self._reload_error: str | None = None
        self._reported: LoginChecked | None = None
        """The failure that was last reported, or None if logins are known to work."""

    def _tick(self) -> Seconds:
        return min(TICK * self._server.options.pace, PROBE_INTERVAL)

    def _check_if_due(self) -> None:
        postmaster = self._server.postmaster()
        if postmaster != self._postmaster:
            self._postmaster, self._due_at, self._reload_due_at = postmaster, 0.0, 0.0
            self._failed_at = self._stopping_at = self._reported = None
            self._report_reload_error(None)
        if postmaster is None:
            return
        self._check_for_shutdown(postmaster)
        if self._should_accept(postmaster) and self._is_due(postmaster):
            self._check(postmaster)

    def _is_due(self, postmaster: PostmasterHandle) -> bool:
        if time.monotonic() >= self._due_at:
            return True
        if self._record.is_primary and self._recorded is None:
            return True
        if self._recorded is FULL and not self._record.is_full:
            return True
        return self._failed_at is None and (
            self._server.shared_session.is_missing or _is_locked_out(postmaster)
        )

    def _check_for_shutdown(self, postmaster: PostmasterHandle) -> None:
        """Report a shutdown that the daemon did not request, if it outlasts a tick."""
        if self._phase(postmaster) != "stopping":
            self._stopping_at = None
        elif self._stopping_at is None:
            self._stopping_at = time.monotonic()
        else:
            checked = LoginChecked(
                postmaster_pid=postmaster.pid,
                error="the database system is shutting down",
                affects_every_client=True,
                is_shutting_down=True,
            )
            self._report(checked)
            self._record.note_shutdown(postmaster, self._stopping_at)

    def _check(self, postmaster: PostmasterHandle) -> None:
        started_at = time.monotonic()
        try:
            with self._record.logging_in():
                self._log_in(LOGIN_TIMEOUT * self._server.options.pace)
        except SessionFailed as failure:
            is_temporary = failure.sqlstate == CANNOT_CONNECT_NOW
            if not is_temporary and self._should_accept(postmaster):
                self._note_failure(postmaster, failure, started_at)
            return
        self._failed_at = None
        if self._reported is not None:
            self._report(LoginChecked(postmaster_pid=postmaster.pid, error=None))
        self._note(postmaster, SERVING, None)

    def _note_failure(
        self, postmaster: PostmasterHandle, failure: SessionFailed, started_at: Instant
    ) -> None:
        has_timed_out = isinstance(failure, SessionTimeout)
        if self._failed_at is None:
            self._failed_at, self._due_at = started_at, 0.0
            if not has_timed_out and not _is_locked_out(postmaster):
                return  # A single refusal can be transient, so the next tick repeats the check.
        error = server_message(str(failure))
        checked = LoginChecked(
            postmaster_pid=postmaster.pid,
            error=error,
            affects_every_client=_is_for_lockout(failure, postmaster)
            or affects_every_client(error, self._server.options)
            or self._lacks_the_only_locale(error),
            waits_for_lock=has_timed_out and has_waiting_login(postmaster.pid),
            lacks_server_error=failure.sqlstate is None,
        )
        self._report(checked)
        finding = _classify(checked, failure, postmaster)
        self._note(postmaster, finding, self._failed_at)

    def _note(
        self, postmaster: PostmasterHandle, finding: Finding, since: Instant | None
    ) -> None:
        """Record a result, and schedule the next login. The end of a refusal must be seen soon,
        but each rejection of the daemon's own account appears in the server log.
        """
        self._recorded = finding if self._record.is_primary else None
        is_frequent = self._record.is_primary and (
            self._record.is_login_harmless
            if finding is SERVING
            else finding is not FULL and finding.obstacle != "daemon_login"
        )
        pause = 0.0 if is_frequent else CHECK_INTERVAL * self._server.options.pace
        self._due_at = time.monotonic() + pause
        self._record.note_login(
            postmaster, finding, since=since, next_in=pause + PROBE_INTERVAL
        )

    def _log_in(self, timeout: Seconds) -> None:
        shared = self._server.shared_session
        if shared.is_missing:
            shared.give_back(shared.take_new(self._cancel, timeout))
            return
        # The daemon is not locked out, so a check must not overwrite a manual edit of pg_hba.conf.
        session = self._server.connect(
            APPLICATION_NAME,
            statement_timeout=timeout,
            timeout=timeout,
            cancel=self._cancel,
            may_repair=False,
        )
        with closing(session), suppress(SessionFailed, StatementFailed):
            if time.monotonic() >= self._reload_due_at:
                interval = CHECK_INTERVAL * self._server.options.pace
                self._reload_due_at = time.monotonic() + interval
                rows = self._query(session, RELOAD_ERROR_QUERY)
                self._report_reload_error(rows[0][0] if rows else None)

    def _lacks_the_only_locale(self, error: str) -> bool:
        """Return True if the error concerns the locale, and all databases have the same."""
        shared = self._server.shared_session
        session = shared.take_open() if "locale" in error.lower() else None
        if session is None:
            return False
        try:
            return bool(self._query(session, SAME_LOCALE_QUERY)[0][0])
        except SessionFailed, StatementFailed:
            return False
        finally:
            shared.give_back(session)

    def _query(self, session: PostgresSession, statement: str) -> list[Row]:
        return session.query(statement, timeout=QUERY_TIMEOUT, cancel=self._cancel)

    def _report_reload_error(self, error: str | None) -> None:
        if error != self._reload_error:
            self._emitter.emit(ReloadChecked(error=error))
        self._reload_error = error

    def _should_accept(self, postmaster: PostmasterHandle) -> bool:
        return self._phase(postmaster) == "ready"

    def _phase(self, postmaster: PostmasterHandle) -> ServerPhase | None:
        """Return the status in postmaster.pid, or None if the server is not meant to run."""
        if postmaster.stop_expected or self._server.is_being_created:
            return None
        if not postmaster.is_running:
            return None
        file = read_pid_file(postmaster.data_dir)
        if file is None:
            return "ready" if _is_locked_out(postmaster) else None
        return file.phase

    def _report(self, checked: LoginChecked) -> None:
        if checked != self._reported:
            self._emitter.emit(checked)
        self._reported = checked if checked.error is not None else None


def _is_locked_out(postmaster: PostmasterHandle) -> bool:
    """Return True if the server's user, which is the daemon's, cannot reach the databases."""
    return not all(
        os.access(postmaster.data_dir / one, os.X_OK) for one in ("global", "base")
    )


def _is_for_lockout(failure: SessionFailed, postmaster: PostmasterHandle) -> bool:
    """Return True if the server has refused a login because it cannot reach the databases.

    The daemon's own access proves nothing. The server works in its directory, and does not
    notice if a parent directory becomes unreadable.
    """
    return (failure.sqlstate or "").startswith(FILE_ERRORS) and _is_locked_out(
        postmaster
    )


def _cannot_fork(failure: SessionFailed, postmaster: PostmasterHandle) -> bool:
    """That refusal has no SQLSTATE, but it also answers a request that precedes the login."""
    file = read_pid_file(postmaster.data_dir) if failure.sqlstate is None else None
    return file is not None and read_first_response(file, QUERY_TIMEOUT) == NO_BACKEND


def _classify(
    checked: LoginChecked, failure: SessionFailed, postmaster: PostmasterHandle
) -> Finding:
    """Return what a failed login of the daemon shows about clients."""
    if _is_for_lockout(failure, postmaster):
        reason = because("DATA_DIRECTORY_UNUSABLE", error=checked.error)
        return Finding("refusing", "data_directory", reason)
    if checked.affects_every_client:
        return Finding("refusing", "server_files", checked.reason)
    if checked.waits_for_lock:
        return LOCKED
    if failure.sqlstate == TOO_MANY_CONNECTIONS:
        return FULL
    if isinstance(failure, SessionTimeout):
        return UNANSWERED
    lacks_resources = (failure.sqlstate or "").startswith(INSUFFICIENT_RESOURCES)
    if lacks_resources or _cannot_fork(failure, postmaster):
        reason = because("NO_RESOURCES_FOR_SESSION", error=checked.error)
        return Finding("refusing", "connection_limit", reason)
    return Finding("unknown", "daemon_login", checked.reason)


def affects_every_client(error: str, options: PostgresOptions) -> bool:
    """Return True if a login error proves that no client can log in.

    Most errors prove nothing, because they depend on the user, the database or the load.
    """
    if SERVER_WIDE_FILE.search(error):
        return True
    quoted = re.findall(r'["«»]\s*([^"«»\s]+)\s*["«»]', error)
    names = {_library_name(text) for text in quoted}
    return not names.isdisjoint(_session_libraries(options))


def _session_libraries(options: PostgresOptions) -> set[str]:
    """Return the libraries that the configuration files make every session load."""
    entries = (
        entry
        for file in (main_file(options), options.data_dir / "postgresql.auto.conf")
        for name in SESSION_LIBRARIES
        for value in assigned_values(file, name)
        for entry in value.split(",")
    )
    return {_library_name(entry.strip(' "')) for entry in entries} - {""}


def _library_name(path: str) -> str:
    return path.rpartition("/")[2].removesuffix(".so")
