"""One HTTP/1.x server connection, which serves its requests in order.

It bounds the memory and time that an untrusted client can hold, and knows nothing about
endpoints.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import aclosing, suppress
from typing import Any, Protocol

from regnal.bridges.http.request import SAFE_METHODS, HttpRequest
from regnal.bridges.http.request_parser import RequestParser
from regnal.bridges.http.responses import (
    AnyResponse,
    RenderedResponse,
    Response,
    ResponseFormat,
    StreamedResponse,
    text,
)
from regnal.bridges.schema.addresses import is_loopback
from regnal.messages.base import Bytes, Seconds

logger = logging.getLogger(__name__)

SMALL_REQUEST: Bytes = 16 << 10
"""Size up to which a request is buffered for any client and under any load, so that
health checks and the members' usual requests always get through.
"""

MAXIMUM_DISCARDED: Bytes = 16 << 20
"""Maximum amount of data that is read and discarded after a rejection. Most clients
read the response only after they have sent the whole request.
"""

MAXIMUM_WAITING = 100
"""Maximum number of pipelined requests waiting on one connection."""

OVERLOADED = text(503, "Too many large requests are arriving; try again later")

Screen = Callable[[HttpRequest], Coroutine[Any, Any, Response | None]]
"""A function that receives a large request without its body. It returns the response
that rejects the request, or None if the body is to be read. It must not raise.
"""


class Application(Protocol):
    """The request handler."""

    @property
    def format(self) -> ResponseFormat: ...

    def respond(
        self, request: HttpRequest
    ) -> AnyResponse | Coroutine[Any, Any, AnyResponse]:
        """Return the response, or a coroutine that produces it. Neither this method nor
        the coroutine may raise.
        """
        ...


class Registry(Protocol):
    """The tracker of all open connections."""

    @property
    def request_timeout(self) -> Seconds: ...

    def opened(self, connection: HttpConnection) -> None: ...

    def closed(self, connection: HttpConnection) -> None: ...

    def resized(self, connection: HttpConnection) -> None:
        """Take note of the connection's current `buffered_bytes`."""
        ...

    def now(self) -> float: ...


class HttpConnection(asyncio.Protocol):
    """The server side of one client connection."""

    def __init__(
        self, application: Application, registry: Registry, screen: Screen | None
    ) -> None:
        self._application = application
        self._screen = screen
        self._registry = registry
        self._parser = RequestParser(self)
        self._transport: asyncio.Transport | None = None
        self._address = ""
        self._server_address = ""
        self._is_local = False
        self._has_certificate = False
        self._screening: asyncio.Task[None] | None = None
        self._is_admitted = False
        self._served_bytes = 0
        """The size of the request to which `_task` responds."""

        self._discarded_bytes: Bytes | None = None
        """Bytes received since the rejection was sent, or None before that."""

        self._waiting: deque[HttpRequest] = deque()
        self._rejection: Response | None = None
        """The error response for invalid input, which is sent after the responses to
        earlier valid requests.
        """

        self._task: asyncio.Task[None] | None = None
        self._ends_with_client = False
        self._drained: asyncio.Future[None] | None = None
        self._awaits_request = True
        """True before the first request, and while a request is incomplete."""

        self._request_timer: asyncio.TimerHandle | None = None
        self.active_at = 0.0
        """Time, by the registry's clock, at which the client last started a request or
        received a response. It is used to detect idle clients.
        """

    @property
    def is_busy(self) -> bool:
        """True while a response is being produced."""
        return self._task is not None

    @property
    def is_admitted(self) -> bool:
        """True if the request being received has passed the screen."""
        return self._is_admitted

    @property
    def buffered_bytes(self) -> Bytes:
        """The size of all requests that have no response yet."""
        waiting = sum(request.size for request in self._waiting)
        return self._parser.request.size + waiting + self._served_bytes

    def abort(self) -> None:
        self._waiting.clear()
        self._forget_request()
        if self._transport is not None:
            self._transport.abort()

    def shed(self) -> None:
        """Give up the buffered requests, to make room for those of other clients."""
        if self.is_busy or self._waiting:
            self.abort()
        else:
            self.reject(OVERLOADED)
            self._serve_waiting()

    # Event loop callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # uvloop's is no subclass
        peer = transport.get_extra_info("peername")
        self._address = str(peer[0]) if peer else ""
        own = transport.get_extra_info("sockname")
        self._server_address = str(own[0]) if own else ""
        # A local client that connects to another of the host's addresses gets it as its own.
        is_same = bool(peer and own and peer[0] == own[0])
        self._is_local = is_same or is_loopback(self._address)
        self._has_certificate = bool(transport.get_extra_info("peercert"))
        self.active_at = self._registry.now()
        self._registry.opened(self)
        self._restart_request_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            logger.debug("Lost the connection of %s: %s", self._address, exc)
        self._transport = None
        self._waiting.clear()
        self._forget_request()
        self._parser.close()
        self._restart_request_timer()
        self._registry.closed(self)
        self.resume_writing()
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def data_received(self, data: bytes) -> None:
        if self._discarded_bytes is not None:
            self._discarded_bytes += len(data)
            if self._discarded_bytes > MAXIMUM_DISCARDED:
                self.abort()
        if self._rejection is not None or self._transport is None:
            return
        if not self._parser.feed(data):
            self._pause_reading()
        if len(self._waiting) > MAXIMUM_WAITING:
            self.abort()
        self._serve_waiting()

    def eof_received(self) -> bool:
        # A client that half-closes the connection may still be waiting for its
        # response. For an endless response, however, this is the only sign that the
        # client has left.
        return self._task is not None and not self._ends_with_client

    def pause_writing(self) -> None:
        """Stop reading requests while the client is not reading the responses."""
        self._drained = asyncio.get_running_loop().create_future()
        self._pause_reading()

    def resume_writing(self) -> None:
        drained, self._drained = self._drained, None
        if drained is not None and not drained.done():
            drained.set_result(None)
        self._resume_reading()

    # The implementation of `RequestListener`.

    def on_request_begin(self) -> None:
        self.active_at = self._registry.now()
        self._awaits_request = True

    def on_head(self, request: HttpRequest, *, awaits_continue: bool) -> None:
        request.address = self._address
        request.server_address = self._server_address
        request.is_local = self._is_local
        request.has_certificate = self._has_certificate
        if awaits_continue:
            self._write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def on_request(self, request: HttpRequest) -> None:
        self._awaits_request = False
        self._waiting.append(request)
        self._forget_request()

    def reject(self, response: Response) -> None:
        """Stop reading after invalid input, and queue `response` as the final response."""
        self._parser.stop()
        self._forget_request()
        self._pause_reading()
        self._rejection = self._rejection or response

    # Receiving requests.

    def _forget_request(self) -> None:
        self._parser.forget_request()
        self._is_admitted = False
        if self._screening is not None:
            self._screening.cancel()
            self._screening = None
            self._resume_reading()

    def _screen_large_request(self) -> None:
        """Read no more of a large body until the screen has admitted its request."""
        parser = self._parser
        if parser.body_bytes <= SMALL_REQUEST or parser.request.method in SAFE_METHODS:
            return
        if (
            self._screen is not None
            and self._screening is None
            and not self._is_admitted
        ):
            self._pause_reading()
            loop = asyncio.get_running_loop()
            self._screening = loop.create_task(self._await_screen(self._screen))

    async def _await_screen(self, screen: Screen) -> None:
        rejection = await screen(self._parser.request)
        self._screening = None
        if rejection is None:
            self._is_admitted = True
            self._resume_reading()
        else:
            self.reject(rejection)
        self._serve_waiting()

    # Sending responses.

    def _serve_waiting(self) -> None:
        while self._waiting and self._task is None and self._is_open:
            request = self._waiting.popleft()
            found = self._application.respond(request)
            self._ends_with_client = request.ends_with_client
            if isinstance(found, RenderedResponse | Response | bytes):
                self._send(found, request.method, keep_alive=request.keep_alive)
                continue
            response = (
                _as_coroutine(found) if isinstance(found, StreamedResponse) else found
            )
            loop = asyncio.get_running_loop()
            self._served_bytes = request.size
            self._task = loop.create_task(self._serve_later(request, response))
        if self._rejection is not None and self._task is None and self._is_open:
            self._send_rejection(self._rejection)
        self._screen_large_request()
        self._restart_request_timer()
        self._registry.resized(self)

    def _send_rejection(self, rejection: Response) -> None:
        """Send the final response, and wait for the client to close the connection.
        Closing it with unread data would reset it, and the client could lose the response.
        """
        if self._discarded_bytes is not None or self._transport is None:
            return
        self._discarded_bytes = 0
        self._awaits_request = True
        rendered = self._application.format.render(rejection)
        with_body = self._parser.method != "HEAD"
        self._write(rendered.to_bytes(keep_alive=False, with_body=with_body))
        if self._is_open and self._transport.can_write_eof():
            with suppress(OSError):  # The client may have reset the connection.
                self._transport.write_eof()
        self._resume_reading()

    def _restart_request_timer(self) -> None:
        """Drop the client if it stays silent while the server waits for its request."""
        if self._request_timer is not None:
            self._request_timer.cancel()
            self._request_timer = None
        is_working = self.is_busy or self._screening is not None
        if self._awaits_request and self._is_open and not is_working:
            self._request_timer = asyncio.get_running_loop().call_later(
                self._registry.request_timeout, self.abort
            )

    async def _serve_later(
        self, request: HttpRequest, found: Coroutine[Any, Any, AnyResponse]
    ) -> None:
        response = await found
        if isinstance(response, StreamedResponse):
            await self._stream(response)
            return
        self._send(response, request.method, keep_alive=request.keep_alive)
        self._task, self._served_bytes = None, 0
        self.active_at = self._registry.now()
        self._serve_waiting()

    async def _stream(self, stream: StreamedResponse) -> None:
        self._ends_with_client = True
        head = self._application.format.head(stream.head, None)
        self._write(head + b"Connection: close\r\n\r\n")
        try:
            # Closing the generator frees the thread that produces the chunks.
            async with aclosing(stream.chunks) as chunks:
                async for chunk in chunks:
                    self._write(chunk)
                    if self._drained is not None:
                        await self._drained
                    if not self._is_open:
                        return
        finally:
            self._close()

    def _send(
        self,
        response: bytes | RenderedResponse | Response,
        method: str,
        *,
        keep_alive: bool,
    ) -> None:
        if isinstance(response, Response):
            response = self._application.format.render(response)
        if isinstance(response, RenderedResponse):
            with_body = method != "HEAD"
            self._write(response.to_bytes(keep_alive=keep_alive, with_body=with_body))
        else:
            keep_alive = False
            self._write(response)
        if not keep_alive:
            self._close()

    @property
    def _is_open(self) -> bool:
        return self._transport is not None and not self._transport.is_closing()

    def _write(self, data: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(data)

    def _close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def _pause_reading(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.pause_reading()

    def _resume_reading(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()


async def _as_coroutine(stream: StreamedResponse) -> AnyResponse:
    return stream
