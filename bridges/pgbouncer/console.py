"""Client for PgBouncer's administration console.

Every command has a timeout, because `PAUSE` waits for transactions and PgBouncer itself
can hang.
"""

import contextlib
import re
import select
import threading
import time
from collections.abc import Collection, Mapping

import psycopg2
from psycopg2 import extensions

from regnal.bridges.pgbouncer.include_file import WILDCARD
from regnal.messages.base import Seconds

COMMAND_TIMEOUT: Seconds = 2.0

MIN_PAUSE_WAIT: Seconds = 0.05
"""Wait for the response to `PAUSE`, after which the command is left to take effect."""

ALREADY_PAUSED = "already suspended/paused"
NOT_AN_ADMIN = "admin access needed"
"""The error in a session of one of the `stats_users`. Only a new login can get more rights."""

Row = Mapping[str, str | None]

HOST_LISTS_SINCE = (1, 17)
VERIFIED_HOST_LISTS_SINCE = (1, 25)


class ConsoleFailed(Exception):
    """The console was unreachable, rejected the command, or timed out. The message says
    which.
    """


class _CommandTimeout(ConsoleFailed):
    """The command timed out."""


class _CommandRejected(ConsoleFailed):
    """PgBouncer rejected the command, and the session is still usable."""


class Console:
    """A thread-safe console client. It reuses one session, because PgBouncer logs every
    login.

    The session is also kept after a rejected command. A `RELOAD` that fails can reset
    `admin_users`, and paused clients can then be resumed only through an existing session.
    """

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._lock = threading.Lock()
        self._session: extensions.connection | None = None

    def execute(self, *commands: str) -> None:
        """Run the commands in order. Raises ConsoleFailed."""
        for command in commands:
            self.show(command)

    def show(self, command: str) -> list[Row]:
        """Run a command and return its rows, with the columns by name. Raises
        ConsoleFailed.
        """
        with self._lock:
            until = time.monotonic() + COMMAND_TIMEOUT
            is_reused = self._session is not None
            try:
                return self._query(command, until)
            except _CommandTimeout, _CommandRejected:
                raise
            except ConsoleFailed:
                if not is_reused:
                    raise
                return self._query(command, until)  # PgBouncer may have restarted

    def pause(self, databases: Collection[str]) -> None:
        """Pause the databases, without waiting for their open transactions.

        `PAUSE` blocks until the transactions finish, so each uses its own session. The
        wildcard pauses all of PgBouncer, because its databases are created on demand,
        and `SHOW DATABASES` omits idle ones even if they are paused. Raises
        ConsoleFailed.
        """
        commands = [f"PAUSE {_quote(name)}" for name in databases]
        connect_deadline = time.monotonic() + COMMAND_TIMEOUT
        with contextlib.ExitStack() as sessions:
            pausing = []
            try:
                for command in ["PAUSE"] if WILDCARD in databases else commands:
                    session = _connect(self._dsn, connect_deadline)
                    sessions.callback(session.close)
                    # The driver needs the cursor until the response has been read.
                    pausing.append(session.cursor())
                    pausing[-1].execute(command)
                until = time.monotonic() + MIN_PAUSE_WAIT
                with contextlib.suppress(_CommandTimeout):  # the databases stay paused
                    for cursor in pausing:
                        _wait(cursor.connection, until)
            except psycopg2.Error as error:
                if ALREADY_PAUSED not in str(error):
                    raise _console_error(error) from error

    def pause_all(self) -> bool:
        """Pause all of PgBouncer without waiting. Return False if it was paused already.

        Raises ConsoleFailed.
        """
        until = time.monotonic() + COMMAND_TIMEOUT
        with contextlib.closing(_connect(self._dsn, until)) as session:
            try:
                cursor = session.cursor()
                cursor.execute("PAUSE")
                # PgBouncer has one thread, so it has read that command once it answers this one.
                self.execute("SHOW VERSION")
                session.poll()
            except psycopg2.Error as error:
                if ALREADY_PAUSED not in str(error):
                    raise _console_error(error) from error
                return False
        return True

    def resume(self, databases: Collection[str]) -> None:
        """Resume those of the databases that are paused. Raises ConsoleFailed."""
        if WILDCARD in databases:
            try:
                self.execute("RESUME")
            except ConsoleFailed as error:
                if "is not paused" not in str(error):
                    raise
        rows = self.show("SHOW DATABASES")
        paused = {row["name"] for row in rows if row["paused"] == "1"}
        self.execute(
            *(f"RESUME {_quote(name)}" for name in databases if name in paused)
        )

    def login_retry(self) -> str | None:
        """Return `server_login_retry`, or None if it is not listed. Raises ConsoleFailed."""
        return self._setting("server_login_retry")

    def supports_host_lists(self) -> bool:
        """Return True if a database can have several hosts. Raises ConsoleFailed.

        Before 1.25, PgBouncer compares a server's certificate with the whole list.
        """
        found = re.search(
            r"(\d+)\.(\d+)", self.show("SHOW VERSION")[0]["version"] or ""
        )
        version = (int(found[1]), int(found[2])) if found else HOST_LISTS_SINCE
        verifies_names = self._setting("server_tls_sslmode") == "verify-full"
        return version >= (
            VERIFIED_HOST_LISTS_SINCE if verifies_names else HOST_LISTS_SINCE
        )

    def _setting(self, name: str) -> str | None:
        return {row["key"]: row["value"] for row in self.show("SHOW CONFIG")}.get(name)

    def set_login_retry(self, value: str) -> None:
        """Set `server_login_retry` until the next reload. Raises ConsoleFailed."""
        self.execute(f"SET server_login_retry = '{value}'")

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None

    def _query(self, command: str, until: float) -> list[Row]:
        try:
            if self._session is None:
                self._session = _connect(self._dsn, until)
            return _perform(self._session, command, until)
        except _CommandRejected:
            raise
        except ConsoleFailed:
            self.close()
            raise


def _connect(dsn: str, until: float) -> extensions.connection:
    try:
        session = psycopg2.connect(dsn, async_=True)
        _wait(session, until)
    except psycopg2.Error as error:
        raise _console_error(error) from error
    return session


def _perform(session: extensions.connection, command: str, until: float) -> list[Row]:
    try:
        with session.cursor() as cursor:
            cursor.execute(command)
            _wait(session, until)
            if cursor.description is None:
                return []
            names = [column.name for column in cursor.description]
            return [
                {
                    name: None if value is None else str(value)
                    for name, value in zip(names, row, strict=True)
                }
                for row in cursor
            ]
    except psycopg2.Error as error:
        if error.pgcode and not session.closed and NOT_AN_ADMIN not in str(error):
            raise _CommandRejected(*_console_error(error).args) from error
        raise _console_error(error) from error


def _wait(session: extensions.connection, until: float) -> None:
    while (state := session.poll()) != extensions.POLL_OK:
        remaining = until - time.monotonic()
        poll = select.poll()
        event = select.POLLIN if state == extensions.POLL_READ else select.POLLOUT
        poll.register(session, event)
        if remaining <= 0 or not poll.poll(remaining * 1000):
            raise _CommandTimeout("the command timed out")


def _console_error(error: psycopg2.Error) -> ConsoleFailed:
    return ConsoleFailed(" ".join(str(error).split()) or "it closed the connection")


def _quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
