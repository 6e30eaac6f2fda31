"""Serialize HTTP responses."""

import time
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

from regnal.messages.frozen import frozen

HTML = "text/html"
JSON = "application/json"
TEXT = "text/plain"

WARNING_HEADER = "Regnal-Warning"

PHRASES = {status.value: status.phrase for status in HTTPStatus}


@frozen
class Response:
    """A complete, unserialized HTTP response."""

    status: int
    body: bytes = b""
    content_type: str = HTML
    headers: tuple[tuple[str, str], ...] = ()
    """Headers in addition to those that every response has."""


def text(status: int, body: str, headers: tuple[tuple[str, str], ...] = ()) -> Response:
    """Return a response with a short text body."""
    return Response(status, body.encode(), HTML, headers)


class ResponseFormat:
    """A response serializer that adds the headers common to all responses."""

    def __init__(self, server: str, extra_headers: tuple[tuple[str, str], ...]) -> None:
        self._common = f"Server: {server}\r\n" + "".join(
            f"{name}: {value}\r\n" for name, value in extra_headers
        )

    def head(self, response: Response, length: int | None) -> bytes:
        """Return the status line and headers, without `Date`, `Connection` and the
        final empty line.

        If `length` is None, the body is delimited by closing the connection.
        """
        lines = [
            f"HTTP/1.1 {response.status} {PHRASES.get(response.status, 'Unknown')}\r\n",
            self._common,
            f"Content-Type: {response.content_type}\r\n",
            *(f"{name}: {value}\r\n" for name, value in response.headers),
        ]
        if length is not None:
            lines.append(f"Content-Length: {length}\r\n")
        return "".join(lines).encode("latin-1", "replace")

    def render(self, response: Response) -> RenderedResponse:
        head = self.head(response, len(response.body))
        return RenderedResponse(response.status, head, response.body)


@frozen
class RenderedResponse:
    """A serialized response that can be sent repeatedly."""

    status: int
    head: bytes
    body: bytes

    def to_bytes(self, *, keep_alive: bool, with_body: bool = True) -> bytes:
        """Return the bytes to send. `with_body` is false for a HEAD request."""
        header_end = b"\r\n" if keep_alive else b"Connection: close\r\n\r\n"
        body = self.body if with_body else b""
        return b"".join((self.head, date_header(), header_end, body))


def status_line(status: int) -> bytes:
    """Return a response that is only a status line, after which the connection is
    closed (REST-30).
    """
    return f"HTTP/1.0 {status} {PHRASES.get(status, 'Unknown')}\r\n\r\n".encode()


def date_header() -> bytes:
    return _date_header(int(time.time()))


@lru_cache(maxsize=1)
def _date_header(unix_time: int) -> bytes:
    return f"Date: {formatdate(unix_time, usegmt=True)}\r\n".encode()
