"""Check periodically that a new session can log in to the local server.

Open sessions keep working after a password has changed, a library has been removed or the
shared memory files have been deleted. Only a login reveals such a fault. The check also
replaces the shared session if that was closed.

Each new session also asks whether the configuration files could be reloaded. That query marks
changed parameters as pending in its session, so the monitor cannot run it.

Open sessions also keep working during a smart shutdown, which postmaster.pid reveals.
"""

import logging
import re
import time
from contextlib import closing, suppress

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.config_paths import assigned_values, main_file
from regnal.bridges.postgres.process.pid_file import ServerPhase, read_pid_file
from regnal.bridges.postgres.process.processes import children_of
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    Row,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.login_errors import (
    CANNOT_CONNECT_NOW,
    server_message,
)
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.messages.availability import LoginChecked, ReloadChecked
from regnal.messages.base import Seconds

TICK: Seconds = 2.0
CHECK_INTERVAL: Seconds = 10.0
LOGIN_TIMEOUT: Seconds = 20.0
"""Timeout for one login. A heavily loaded server can take ten seconds."""

SERVER_WIDE_FILE = re.compile(r"/PostgreSQL\.\d+|\bglobal/\w+")
"""Name of a shared memory segment or a shared catalog file. Every session needs these,
whatever its user and database, and the names do not depend on `lc_messages`.
"""

WAITING_LOGIN = re.compile(r"(\[local\]|\(\d+\)) (authentication|startup) waiting\s*$")
"""Process title of a backend that waits for a lock before its session has started."""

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
    def __init__(self, server: LocalServer, emitter: Emitter) -> None:
        super().__init__(
            "postgres-login-check",
            logger,
            "Could not check whether PostgreSQL accepts logins.",
        )
        self._server = server
        self._emitter = emitter
        self._postmaster: PostmasterHandle | None = None
        self._due_at = 0.0
        self._has_failed = False
        """True if the last login to `_postmaster` failed."""

        self._was_stopping = False
        """True if the last check found `_postmaster` in a shutdown."""

        self._reload_error: str | None = None
        self._reported: LoginChecked | None = None
        """The failure that was last reported, or None if logins are known to work."""

    def _tick(self) -> Seconds:
        return TICK * self._server.options.pace

    def _check_if_due(self) -> None:
        postmaster = self._server.postmaster()
        if postmaster != self._postmaster:
            self._postmaster, self._due_at = postmaster, 0.0
            self._has_failed, self._reported = False, None
            self._was_stopping = False
            self._report_reload_error(None)
        if postmaster is None:
            return
        self._check_for_shutdown(postmaster)
        if not self._should_accept(postmaster):
            return
        needs_session = self._server.shared_session.is_missing and not self._has_failed
        if needs_session or time.monotonic() >= self._due_at:
            self._check(postmaster)

    def _check_for_shutdown(self, postmaster: PostmasterHandle) -> None:
        """Report a shutdown that the daemon did not request, if it outlasts a tick."""
        is_stopping = self._phase(postmaster) == "stopping"
        if is_stopping and self._was_stopping:
            self._report(
                LoginChecked(
                    postmaster_pid=postmaster.pid,
                    error="the database system is shutting down",
                    affects_every_client=True,
                    is_shutting_down=True,
                )
            )
        self._was_stopping = is_stopping

    def _check(self, postmaster: PostmasterHandle) -> None:
        options = self._server.options
        has_failed_before, self._has_failed = self._has_failed, False
        try:
            self._log_in(LOGIN_TIMEOUT * options.pace)
        except SessionFailed as failure:
            error = server_message(str(failure))
            is_temporary = failure.sqlstate == CANNOT_CONNECT_NOW
            if is_temporary or not self._should_accept(postmaster):
                return
            self._has_failed = True
            has_timed_out = isinstance(failure, SessionTimeout)
            if not has_failed_before and not has_timed_out:
                return  # A single refusal can be transient, so the next tick repeats the check.
            self._report(
                LoginChecked(
                    postmaster_pid=postmaster.pid,
                    error=error,
                    affects_every_client=affects_every_client(error, options)
                    or self._lacks_the_only_locale(error),
                    waits_for_lock=has_timed_out and _has_waiting_login(postmaster),
                    lacks_server_error=failure.sqlstate is None,
                )
            )
        else:
            if self._reported is not None:
                self._report(LoginChecked(postmaster_pid=postmaster.pid, error=None))
        self._due_at = time.monotonic() + CHECK_INTERVAL * options.pace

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
        file = read_pid_file(postmaster.data_dir)
        return file.phase if file is not None and postmaster.is_running else None

    def _report(self, checked: LoginChecked) -> None:
        if checked != self._reported:
            self._emitter.emit(checked)
        self._reported = checked if checked.error is not None else None


def _has_waiting_login(postmaster: PostmasterHandle) -> bool:
    children = children_of(postmaster.pid)
    return any(WAITING_LOGIN.search(child.command_line) for child in children)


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
