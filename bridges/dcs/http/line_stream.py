"""Read a streaming HTTP response that consists of JSON values, usually one per line.

The reading thread must be interruptible at any time and must wake periodically. A
library that blocks in `recv` allows neither.
"""

import codecs
import json
import os
import re
import select
import socket
import ssl
from collections.abc import Iterable
from typing import Any
from urllib.parse import urlsplit

import httptools

from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.messages.base import Seconds

CHUNK = 1 << 16
"""Maximum number of bytes per read."""

LINE_LIMIT = 64 << 20
"""Maximum length of one value, in characters."""

DECODER = json.JSONDecoder()
VALUE_START = re.compile(r"\S")


class StreamEnded(Exception):
    """The stream was closed by the server or the network, or was interrupted, or the
    response is not a valid stream.
    """


def wait_for_any(streams: Iterable[LineStream], timeout: Seconds) -> None:
    """Wait until any stream is readable or has been woken, or the timeout expires."""
    poller = select.poll()
    for stream in streams:
        for source in stream.sources:
            poller.register(source, select.POLLIN)
    poller.poll(max(0.0, timeout) * 1000)


class LineStream:
    """A stream that one thread opens, reads and closes. Any thread may wake the reader."""

    def __init__(self) -> None:
        self._waker = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._is_ended = False
        self._connection: socket.socket | None = None
        self._parser = httptools.HttpResponseParser(self)
        self._utf8 = codecs.getincrementaldecoder("utf-8")("replace")
        self._pending = ""
        self._lines: list[Any] = []
        self.is_complete = False
        """True once the whole response has been received."""

        self.headers: dict[str, str] = {}
        """Response headers, keyed by lowercase name."""

        self.has_headers = False
        """True once the response headers have been received."""

    @property
    def sources(self) -> tuple[socket.socket | int, ...]:
        """The file descriptors that become readable when `read` has work to do."""
        assert self._connection is not None, "open it first"
        return (self._connection, self._waker)

    def open(
        self,
        context: ssl.SSLContext,
        url: str,
        request: dict[str, Any] | None,
        headers: dict[str, str],
        timeout: Seconds,
    ) -> None:
        """POST `request` as JSON, or send a GET if it is None. Raise OSError on
        failure.
        """
        parts = urlsplit(url)
        host = parts.hostname or ""
        secure = parts.scheme == "https"
        connection = connect_to_host(
            host, parts.port or (443 if secure else 80), timeout
        )
        self._connection = connection
        if secure:
            connection = context.wrap_socket(connection, server_hostname=host)
            self._connection = connection
        body = b"" if request is None else json.dumps(request).encode()
        method = "GET" if request is None else "POST"
        target = parts._replace(scheme="", netloc="").geturl()
        lines = [f"{method} {target} HTTP/1.1", f"Host: {parts.netloc}"]
        fields = headers | {"Content-Length": str(len(body))}
        lines += [f"{name}: {value}" for name, value in fields.items()]
        connection.sendall("\r\n".join((*lines, "", "")).encode() + body)
        connection.setblocking(False)

    def read(self, timeout: Seconds) -> list[Any]:
        """Wait for data until the timeout, and return the parsed lines received, if
        any.

        Raise StreamEnded if the stream has ended.
        """
        poller = select.poll()
        for source in self.sources:
            poller.register(source, select.POLLIN)
        connection = self._connection
        assert connection is not None
        ready = {each for each, _ in poller.poll(max(0.0, timeout) * 1000)}
        if self._waker in ready:
            os.eventfd_read(self._waker)
        if self._is_ended:
            self.wake_reader()  # so that later reads do not block
            raise StreamEnded("the stream was stopped")
        if connection.fileno() in ready:
            self._receive(connection)
        lines, self._lines = self._lines, []
        if self.is_complete and not lines:
            raise StreamEnded("the server ended the stream")
        return lines

    def interrupt(self) -> None:
        """Make the reader raise StreamEnded. Do not call this after `close`."""
        self._is_ended = True
        self.wake_reader()

    def wake_reader(self) -> None:
        """Make `read` return immediately. Do not call this after `close`."""
        os.eventfd_write(self._waker, 1)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        os.close(self._waker)

    def _receive(self, connection: socket.socket) -> None:
        while True:
            try:
                data = connection.recv(CHUNK)
            except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
                return
            except OSError as error:
                raise StreamEnded(str(error)) from error
            if not data:
                raise StreamEnded("the server closed the connection")
            try:
                self._parser.feed_data(data)
            except (httptools.HttpParserError, ValueError) as error:
                raise StreamEnded(f"malformed response: {error}") from error
            except httptools.HttpParserUpgrade as error:
                raise StreamEnded("the server requested a protocol upgrade") from error

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header. The HTTP parser calls this and the other `on_*` methods."""
        self.headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        self.has_headers = True

    def on_body(self, data: bytes) -> None:
        self._pending += self._utf8.decode(data)
        # etcd before 3.4 sends no newline after an event.
        if b"\n" in data or data.endswith((b"}", b"]")):
            self._parse_complete_values()
        if len(self._pending) > LINE_LIMIT:
            raise ValueError("a value is too long")

    def _parse_complete_values(self) -> None:
        text, end = self._pending, 0
        try:
            while found := VALUE_START.search(text, end):
                value, end = DECODER.raw_decode(text, found.start())
                self._lines.append(value)
        except json.JSONDecodeError as error:
            # No token spans lines, so more data can only resolve an error in the last.
            if "\n" in text[error.pos :]:
                raise
        self._pending = text[end:].lstrip()

    def on_message_complete(self) -> None:
        if self._pending.strip():
            self._lines.append(json.loads(self._pending))
            self._pending = ""
        self.is_complete = True
