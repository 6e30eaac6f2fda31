"""Control which ZooKeeper server kazoo connects to, and how long it waits.

By default, kazoo waits for a hanging server for the whole session timeout and performs
blocking DNS lookups. Either could cost the leader its lease. This module supplies a
kazoo handler that connects to the next responsive server within a time limit.
"""

import contextlib
import random
import socket
from collections.abc import Iterable, Sequence
from itertools import product
from typing import Any

from kazoo.exceptions import ConnectionDropped
from kazoo.handlers.threading import SequentialThreadingHandler

from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.bridges.dcs.zookeeper.settings import ZooKeeperServer, ZooKeeperSettings
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

ROUND_FRACTION = 1 / 3
"""Fraction of the session timeout in which all servers are tried once. This leaves time
for another round and for the request itself.
"""

MIN_SERVER_TIMEOUT: Seconds = 1.0
"""Minimum timeout for one server, so that a server that is merely busy is not
abandoned.
"""

ACCEPT_TIME: Seconds = 0.15
"""Time in which a host in the same region accepts a connection, however busy its server is."""

HANDSHAKE_SIZE = 12
"""Length of the start of the server's handshake, which contains the message length, the
protocol version and the session timeout in milliseconds.
"""


class ServerList:
    """Thread-safe list of the currently known ZooKeeper servers."""

    def __init__(self, servers: Iterable[ZooKeeperServer]) -> None:
        self._servers = tuple(servers)

    @property
    def known(self) -> tuple[ZooKeeperServer, ...]:
        return self._servers

    @property
    def problem(self) -> str:
        """The reason why no server is available."""
        return "no server has responded yet"

    def configure(self, servers: Iterable[ZooKeeperServer]) -> None:
        """Replace the servers for subsequent connections."""
        self._servers = tuple(servers)

    def invalidate(self) -> None:
        """Record that no server responds, so they may have moved. Subclasses may
        refresh the list.
        """

    def close(self) -> None:
        """Stop any background discovery of servers."""


class TrackedSocket:
    """A socket wrapper that captures the session timeout granted by the server."""

    def __init__(self, connection: Any, opened_at: Instant) -> None:
        self._connection = connection
        self._handshake = b""
        self.opened_at = opened_at
        """A time just before the session was requested on this connection."""

        self.asked_at: list[Instant] = []
        """Send times of the recent requests that were answered on this connection."""

    @property
    def session_timeout(self) -> Seconds | None:
        """The session timeout that the server granted, or None before the handshake."""
        if len(self._handshake) < HANDSHAKE_SIZE:
            return None
        return int.from_bytes(self._handshake[8:HANDSHAKE_SIZE], "big") / 1000

    def recv(self, size: int) -> bytes:
        data: bytes = self._connection.recv(size)
        if len(self._handshake) < HANDSHAKE_SIZE:
            self._handshake += data
        return data

    def drop(self) -> None:
        """Shut down the socket, so that its reader sees the connection as closed."""
        with contextlib.suppress(OSError):  # it may already be closed
            self._connection.shutdown(socket.SHUT_RDWR)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)


class ConnectionHandler(SequentialThreadingHandler):  # type: ignore[misc]  # kazoo has no types
    def __init__(
        self,
        settings: ZooKeeperSettings,
        servers: ServerList,
        timeout: Seconds,
        clock: Clock,
    ) -> None:
        """`timeout` is the session timeout."""
        super().__init__()
        self._tls = settings.tls
        self._servers = servers
        self._timeout = timeout
        self._clock = clock
        # Start at a random server, so that the members do not all use the same one.
        self._server_index = random.randrange(1 << 16)  # noqa: S311
        self._is_disabled = False
        self._server: ZooKeeperServer | None = None
        self.accept_time = ACCEPT_TIME
        """Time in which the host of `wire` is expected to accept another connection."""

        self.wire: TrackedSocket | None = None
        """The socket of the most recent connection to a ZooKeeper server."""

        self.problem = servers.problem
        """The error to report if there is no working connection."""

    @property
    def session_timeout(self) -> Seconds:
        """The requested session timeout, or the last granted one if that is shorter."""
        granted = self.wire and self.wire.session_timeout
        return min(self._timeout, granted or self._timeout)

    @property
    def _server_timeout(self) -> Seconds:
        """The timeout for connecting to one server, and again for its response."""
        share = self.session_timeout * ROUND_FRACTION / (len(self._servers.known) + 1)
        return max(MIN_SERVER_TIMEOUT, share)

    def create_connection(self, *_: Any, **__: Any) -> TrackedSocket:
        """Connect to the next server that accepts. kazoo calls this, and its address
        argument is ignored.
        """
        servers = self._servers.known
        if not servers:
            self.problem = self._servers.problem
        # A lost host must not delay the others, so the first round is short.
        timeouts = (ACCEPT_TIME,) * (len(servers) > 1) + (self._server_timeout,)
        for timeout, _server in product(timeouts, servers):
            if self._is_disabled:
                break
            self._server_index += 1
            server = servers[self._server_index % len(servers)]
            try:
                return self._connect(server, timeout)
            except OSError as error:
                self.problem = f"{server}: {error.strerror or error}"
        self._servers.invalidate()
        raise ConnectionError(self.problem)

    def select(
        self,
        readers: Sequence[Any],
        writers: Sequence[Any],
        others: Sequence[Any],
        timeout: Seconds | None = None,
    ) -> Any:
        """Wait for sockets on behalf of kazoo.

        kazoo waits on a single socket only while connecting or reading a partial
        response. In those cases, the timeout is limited.
        """
        if timeout is not None and len(readers) + len(writers) == 1:
            timeout = min(timeout, self._server_timeout)
        try:
            return super().select(readers, writers, others, timeout)
        except (OSError, TypeError, ValueError) as error:
            # The socket was closed. Any other exception type would terminate kazoo's
            # thread.
            raise ConnectionDropped(str(error)) from error

    def disable(self) -> None:
        """Drop the connection and stop reconnecting, without closing the session."""
        self._is_disabled = True
        self.drop(self.wire)

    def drop(self, wire: TrackedSocket | None) -> None:
        """Shut down the socket `wire`, so that kazoo connects to the next server."""
        if wire is not None:
            wire.drop()

    def drop_if_host_is_lost(self, wire: TrackedSocket) -> None:
        """Turn to the next server if the host of `wire` accepts no connection. A lost host closes
        none, so each of a member's sessions would otherwise wait for its own timeout.
        """
        if (server := self._server) is None or len(self._servers.known) < 2:
            return
        try:
            connect_to_host(server.host, server.port, self.accept_time).close()
        except OSError:
            wire.drop()

    def _connect(self, server: ZooKeeperServer, timeout: Seconds) -> TrackedSocket:
        started_at = self._clock()
        connection: socket.socket = connect_to_host(server.host, server.port, timeout)
        self._server = server
        self.accept_time = ACCEPT_TIME + 2 * (self._clock() - started_at)
        connection.settimeout(self._server_timeout)
        if self._tls is not None:
            try:
                connection = self._tls.wrap_socket(
                    connection, server_hostname=server.host
                )
            except OSError:
                connection.close()
                raise
        self.problem = f"{server}: no response"
        self._timeout = self.session_timeout  # The new socket has no handshake yet.
        self.wire = TrackedSocket(connection, self._clock())
        return self.wire
