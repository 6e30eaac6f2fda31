"""PostgreSQL sessions in which every wait has a timeout.

The driver runs in asynchronous mode, so every step, including connecting, ends at its
deadline or on cancellation even if the server is frozen. Each statement is its own
transaction, as replication connections require (REPL-26).
"""

import contextlib
import select
import time
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, TypeAlias

import psycopg2
from psycopg2 import extensions
from psycopg2.extras import ReplicationCursor

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.abandoned_backends import AbandonedBackends, Stage
from regnal.bridges.postgres.server.login_errors import (
    set_verbose_errors,
    split_sqlstate,
)
from regnal.bridges.postgres.server.resolver import with_addresses
from regnal.messages.base import Seconds

Row: TypeAlias = tuple[Any, ...]

CONNECT_TIMEOUT: Seconds = 5.0
"""Timeout for connecting to the local server, which normally takes milliseconds."""

_ABANDONED = AbandonedBackends()


class SessionFailed(Exception):
    """The server was unreachable, closed the connection, or did not respond in time.

    The outcome of the statement is unknown, and the session is no longer open.
    """

    def __init__(self, message: str, sqlstate: str | None = None) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate
        """The code with which the server refused a login, or None for any other failure."""


class SessionTimeout(SessionFailed):
    """The server did not respond before the timeout."""


class StatementFailed(Exception):
    """The server returned an error. The session remains usable."""

    def __init__(self, message: str, sqlstate: str | None) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate


def libpq_version() -> int:
    """Return the version of the driver's libpq, in the `server_version_num` format."""
    return int(extensions.libpq_version())


class PostgresSession:
    """One connection, which is closed permanently on its first connection failure."""

    def __init__(
        self, connection: extensions.connection, client: Hashable | None = None
    ) -> None:
        self._connection = connection
        self._client = client
        self._pending_cursor: extensions.cursor | None = None
        """Cursor of the statement sent by `send`. The driver needs it to stay alive
        until the statement finishes.
        """

        self._is_late = False
        self.survives_timeouts = False
        """If set, a timeout keeps the connection, and the session is open again once the late
        result has arrived. A server that is full or refuses logins would not replace it.
        """

    @property
    def server_version(self) -> int:
        """Return the server version number, such as 150018."""
        return int(self._connection.server_version)

    @property
    def backend_pid(self) -> int:
        """Return the PID of this session's backend."""
        return int(self._connection.info.backend_pid)

    def fileno(self) -> int:
        """Return the socket, which becomes readable when the server sends a message
        such as a termination notice.
        """
        return int(self._connection.fileno())

    @property
    def is_open(self) -> bool:
        """Return True if the session appears usable. This needs no round trip: it only
        checks whether the server has closed the socket.
        """
        if self.is_late or self._connection.closed:
            return False
        poll = select.poll()
        poll.register(self._connection.fileno(), select.POLLIN)
        if not poll.poll(0):
            return True
        try:
            self._connection.poll()  # a notice or a parameter change
        except psycopg2.Error:
            self.close()
        return not self._connection.closed

    @property
    def is_late(self) -> bool:
        """Return True while the result of a statement that timed out is outstanding. The result
        is discarded when it arrives.
        """
        if self._is_late:
            try:
                self._is_late = not self.has_finished()
            except SessionFailed, StatementFailed:
                self._is_late = False
        return self._is_late

    @property
    def is_busy(self) -> bool:
        """Return True if the result of a statement has not been read yet."""
        return not self._connection.closed and bool(self._connection.isexecuting())

    def query(
        self,
        statement: str,
        arguments: Sequence[Any] = (),
        *,
        timeout: Seconds,
        cancel: CancelToken | None = None,
    ) -> list[Row]:
        """Run one statement and return its rows, if any.

        Raises StatementFailed, SessionFailed and Cancelled. A timeout raises
        SessionFailed, and it is then unknown whether the statement was executed.
        """
        try:
            cursor = self._connection.cursor()
            cursor.execute(statement, arguments or None)
            _wait_until_done(self._connection, timeout, cancel)
            return list(cursor.fetchall()) if cursor.description else []
        except psycopg2.Error as error:
            if self._connection.closed or error.pgcode is None:
                self.close()
                raise SessionFailed(_first_line(error)) from error
            raise StatementFailed(_first_line(error), error.pgcode) from error
        except BaseException as error:
            # The result might still arrive, and must never be mistaken for the result
            # of a later statement.
            if self.survives_timeouts and isinstance(error, SessionTimeout):
                self._pending_cursor, self._is_late = cursor, True
            else:
                self.close()
            raise

    def send(self, statement: str) -> None:
        """Send a statement without waiting for it. Its rows are discarded.

        No other statement may be sent until `has_finished` returns True. Raises
        SessionFailed.
        """
        try:
            self._pending_cursor = self._connection.cursor()
            self._pending_cursor.execute(statement)
        except psycopg2.Error as error:
            self.close()
            raise SessionFailed(_first_line(error)) from error

    def has_finished(self) -> bool:
        """Return True if the statement sent by `send` has finished. Raises
        StatementFailed and SessionFailed.
        """
        try:
            return bool(self._connection.poll() == extensions.POLL_OK)
        except psycopg2.Error as error:
            if self._connection.closed or error.pgcode is None:
                self.close()
                raise SessionFailed(_first_line(error)) from error
            raise StatementFailed(_first_line(error), error.pgcode) from error

    def receive_wal(
        self,
        command: str,
        length: int,
        *,
        timeout: Seconds,
        cancel: CancelToken | None = None,
    ) -> bytes:
        """Run a START_REPLICATION command, return the first `length` bytes of WAL, and
        close the session.

        This requires a replication connection. Raises StatementFailed, SessionFailed
        and Cancelled.
        """
        deadline = time.monotonic() + timeout
        received = bytearray()
        try:
            # Before version 15, a standby rejects START_REPLICATION without this command.
            self.query("IDENTIFY_SYSTEM", timeout=timeout, cancel=cancel)
            cursor = self._connection.cursor(cursor_factory=ReplicationCursor)
            cursor.start_replication_expert(  # type: ignore[no-untyped-call]  # its stubs
                command, decode=False
            )
            _wait_until_done(self._connection, timeout, cancel)
            while len(received) < length:
                message = cursor.read_message()
                if message is None:
                    _wait_for_more(self._connection, deadline, cancel)
                else:
                    received += message.payload
        except psycopg2.Error as error:
            if error.pgcode is None:
                raise SessionFailed(_first_line(error)) from error
            raise StatementFailed(_first_line(error), error.pgcode) from error
        finally:
            self.close()
        return bytes(received[:length])

    def close(self) -> None:
        _discard(self._connection, self._client if self.is_busy else None, "statement")


def connect(
    parameters: Mapping[str, str],
    *,
    application_name: str,
    timeout: Seconds = CONNECT_TIMEOUT,
    cancel: CancelToken | None = None,
) -> PostgresSession:
    """Open a session. Raises Cancelled and SessionFailed, whose message never contains
    the password.

    While backends of earlier attempts with the same target and `application_name` are blocked,
    this waits for them to exit instead of adding another.
    """
    deadline = time.monotonic() + timeout
    client = _identify_client(parameters, application_name)
    if not _ABANDONED.wait_for_room(client, deadline, cancel):
        raise SessionTimeout("an earlier session is still blocked in the server")
    connection = None
    try:
        keywords = {
            **with_addresses(parameters, timeout),
            "application_name": application_name,
        }
        connection = psycopg2.connect(extensions.make_dsn(**keywords), async_=True)
        set_verbose_errors(connection, is_verbose=True)
        _wait_until_done(connection, deadline - time.monotonic(), cancel)
        set_verbose_errors(connection, is_verbose=False)
    except OSError as error:
        _discard(connection)
        raise SessionFailed(str(error)) from error
    except psycopg2.Error as error:
        _discard(connection)
        raise SessionFailed(*split_sqlstate(_first_line(error))) from error
    except BaseException:
        _discard(connection, client, "login")
        raise
    return PostgresSession(connection, client)


def _identify_client(
    parameters: Mapping[str, str], application_name: str
) -> Hashable | None:
    """Return the key under which abandoned backends are counted, or None for physical
    replication. That needs no database lock, and elections must not wait for it.
    """
    if parameters.get("replication") == "1":
        return None
    target = (parameters.get(name) for name in ("host", "port", "dbname", "user"))
    return (*target, application_name)


def _wait_until_done(
    connection: extensions.connection, timeout: Seconds, cancel: CancelToken | None
) -> None:
    """Poll the driver until its current asynchronous operation completes."""
    deadline = time.monotonic() + timeout
    while (state := connection.poll()) != extensions.POLL_OK:
        remaining = deadline - time.monotonic()
        if remaining <= 0:
            raise SessionTimeout(f"no response within {timeout:.1f} s")
        poll = select.poll()
        event = select.POLLIN if state == extensions.POLL_READ else select.POLLOUT
        poll.register(connection.fileno(), event)
        if cancel is not None:
            poll.register(cancel.fileno(), select.POLLIN)
        poll.poll(remaining * 1000)
        if cancel is not None:
            cancel.raise_if_cancelled()


def _wait_for_more(
    connection: extensions.connection, deadline: float, cancel: CancelToken | None
) -> None:
    """Wait until the server sends more data, which may be only part of a message."""
    remaining = deadline - time.monotonic()
    if remaining <= 0:
        raise SessionFailed("the server did not send the requested WAL in time")
    poll = select.poll()
    poll.register(connection.fileno(), select.POLLIN)
    if cancel is not None:
        poll.register(cancel.fileno(), select.POLLIN)
    poll.poll(remaining * 1000)
    if cancel is not None:
        cancel.raise_if_cancelled()


def _discard(
    connection: extensions.connection | None,
    client: Hashable | None = None,
    stage: Stage = "login",
) -> None:
    """Close a connection. If `client` is given, count its backend until it exits."""
    if connection is None:
        return
    with contextlib.suppress(psycopg2.Error):
        if client is not None and not connection.closed:
            _ABANDONED.add(client, stage, connection.fileno())
        connection.close()


def _first_line(error: psycopg2.Error) -> str:
    return str(error).strip().partition("\n")[0]
