"""The REST API server, which runs in a dedicated thread with its own event loop.

uvicorn would be fast enough, but it does not expose client certificates, cannot send a
bare status line, and wakes up ten times per second.
"""

import asyncio
import logging
import resource
import socket
import ssl
from collections.abc import Callable, Coroutine
from typing import Any

from regnal.bridges.http.http1 import SMALL_REQUEST, Application, HttpConnection, Screen
from regnal.bridges.http.loops import LoopThread
from regnal.bridges.http.options import RestOptions, UnusableOptions
from regnal.bridges.http.sockets import (
    backlog_of,
    close_all,
    fingerprint,
    listen,
    server_context,
)
from regnal.messages.base import Bytes, Seconds

logger = logging.getLogger(__name__)

IDLE_TIMEOUT: Seconds = 60
"""Maximum time that a client may be idle between requests or take to send one, unless
`restapi.request_timeout` is longer.
"""

CERTIFICATE_CHECK_INTERVAL: Seconds = 60
"""Interval for checking the certificate files for changes, since they may be renewed
without a reload.
"""

MAXIMUM_CONNECTIONS = 1000
"""Maximum number of connections, which conserves file descriptors. At the limit, the
longest idle connection is dropped, or the longest busy one if none is idle, because the
new client may be a load balancer.
"""

MAXIMUM_BUFFERED: Bytes = 32 << 20
"""Maximum total size of the requests of all connections that hold more than
`SMALL_REQUEST`. At the limit, the oldest ones are rejected, so that clients that never
finish their requests cannot keep others out.
"""

DESCRIPTOR_DIVISOR = 2
"""Divisor of the file descriptor limit that gives the share available to clients. The
rest is reserved for PostgreSQL, the DCS and the journal.
"""


class HttpServer:
    """The server's listening sockets and its registry of connections."""

    def __init__(
        self,
        application: Application,
        options: RestOptions,
        screen: Screen | None = None,
    ) -> None:
        self._application = application
        self._screen = screen
        self._options = options
        self._thread = LoopThread("http")
        self._listeners: list[socket.socket] = []
        self._certificates = ""
        self._servers: list[asyncio.AbstractServer] = []
        self._connections: dict[HttpConnection, None] = {}
        self._buffered: dict[HttpConnection, Bytes] = {}
        self._sweeping = False
        self._maximum = MAXIMUM_CONNECTIONS

    @property
    def port(self) -> int:
        """The actual listening port, which is useful if port 0 was configured."""
        return int(self._listeners[0].getsockname()[1])

    def start(self) -> None:
        """Start listening. Raise UnusableOptions on failure."""
        open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if open_files != resource.RLIM_INFINITY:
            self._maximum = min(MAXIMUM_CONNECTIONS, open_files // DESCRIPTOR_DIVISOR)
        context = server_context(self._options.tls) if self._options.tls else None
        self._certificates = fingerprint(self._options.tls)
        self._listeners = listen(self._options)
        self._thread.start()
        self._thread.run(self._serve_on(self._listeners, context, self._options))
        self._thread.submit(self._reload_certificates())

    def stop(self) -> None:
        if self._thread.is_running:
            self._thread.run(self._shut_down())
            self._thread.stop()
        close_all(self._listeners)

    def reconfigure(self, options: RestOptions) -> None:
        """Apply new options without closing existing connections. Any thread may call
        this.

        Certificates are reloaded if their files have changed (REST-36). If the options
        are unusable, raise UnusableOptions and change nothing.
        """
        certificates = fingerprint(options.tls)
        moved = _listen_settings(options) != _listen_settings(self._options)
        if not moved and (options.tls, options.handshake_timeout, certificates) == (
            self._options.tls,
            self._options.handshake_timeout,
            self._certificates,
        ):
            self._options = options
            return
        context = server_context(options.tls) if options.tls else None
        listeners = listen(options) if moved else self._listeners
        former = self._servers
        self._thread.run(self._serve_on(listeners, context, options))
        self._thread.run(_close(former))
        if moved:
            close_all(self._listeners)
        self._listeners = listeners
        self._options = options
        self._certificates = certificates

    def call(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback in the server thread. Do nothing if the thread is not
        running.
        """
        self._thread.call(callback, *arguments)

    def submit(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Start a coroutine in the server thread, unless that is not running."""
        self._thread.submit(coroutine)

    # The implementation of `http1.Registry`.

    def now(self) -> float:
        return self._thread.loop.time()

    @property
    def request_timeout(self) -> Seconds:
        return self._options.request_timeout

    def opened(self, connection: HttpConnection) -> None:
        if len(self._connections) >= self._maximum:
            former = min(self._connections, key=lambda c: (c.is_busy, c.active_at))
            self.closed(former)  # now, since more may open before it closes
            former.abort()
        self._connections[connection] = None
        if not self._sweeping:
            self._sweeping = True
            self._thread.loop.call_later(IDLE_TIMEOUT / 4, self._sweep)

    def closed(self, connection: HttpConnection) -> None:
        self._connections.pop(connection, None)
        self._buffered.pop(connection, None)

    def resized(self, connection: HttpConnection) -> None:
        size = connection.buffered_bytes
        if size <= SMALL_REQUEST or connection not in self._connections:
            self._buffered.pop(connection, None)
            return
        self._buffered[connection] = size
        while sum(self._buffered.values()) > MAXIMUM_BUFFERED:
            oldest = min(
                self._buffered, key=lambda c: (c.is_busy or c.is_admitted, c.active_at)
            )
            del self._buffered[oldest]
            oldest.shed()

    def _sweep(self) -> None:
        """Drop idle connections. The timer runs only while there are connections, so an
        idle member does not wake up for it.
        """
        oldest = self._thread.loop.time() - max(IDLE_TIMEOUT, self.request_timeout)
        for connection in tuple(self._connections):
            if not connection.is_busy and connection.active_at < oldest:
                connection.abort()
        self._sweeping = bool(self._connections)
        if self._sweeping:
            self._thread.loop.call_later(IDLE_TIMEOUT / 4, self._sweep)

    async def _serve_on(
        self,
        listeners: list[socket.socket],
        context: ssl.SSLContext | None,
        options: RestOptions,
    ) -> None:
        # Each server gets a duplicate of the descriptor. The accept queue belongs to
        # the socket, so one server can replace another without refusing any client
        # (P-REST-16).
        timeout = options.handshake_timeout if context is not None else None
        self._servers = [
            await self._thread.loop.create_server(
                lambda: HttpConnection(self._application, self, self._screen),
                sock=listener.dup(),
                backlog=backlog_of(options),
                ssl=context,
                ssl_handshake_timeout=timeout,
            )
            for listener in listeners
        ]

    async def _reload_certificates(self) -> None:
        """Periodically reload changed certificates, even without a configuration reload
        (REST-36).
        """
        rejected = ""
        while True:
            await asyncio.sleep(CERTIFICATE_CHECK_INTERVAL)
            options = self._options
            if options.tls is None:
                continue
            found = await asyncio.to_thread(fingerprint, options.tls)
            if found in (self._certificates, rejected):
                continue
            try:
                context = await asyncio.to_thread(server_context, options.tls)
            except UnusableOptions as error:
                logger.warning("Could not load the renewed certificate: %s", error)
                rejected = found
                continue
            if options is self._options and self._servers:
                former = self._servers
                await self._serve_on(self._listeners, context, options)
                await _close(former)
                self._certificates = found

    async def _shut_down(self) -> None:
        await _close(self._servers)
        self._servers = []  # stops a certificate reload from starting new ones
        await asyncio.sleep(
            0
        )  # lets a connection that was just accepted register itself
        for connection in tuple(self._connections):
            connection.abort()


async def _close(servers: list[asyncio.AbstractServer]) -> None:
    for server in servers:
        server.close()


def _listen_settings(options: RestOptions) -> tuple[str, int, int]:
    return options.listen_host, options.listen_port, options.request_queue_size
