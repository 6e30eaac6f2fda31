"""Serialize HTTP responses.

Many responses quote the request. A body is therefore plain text by default, and a browser may
neither guess its type nor run or load anything for it, unless the response has its own policy.
"""

import re
import time
from collections.abc import AsyncGenerator, Mapping
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

from regnal.messages.frozen import frozen

HTML = "text/html; charset=utf-8"
JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
METRICS = "text/plain"

INERT_POLICY = "default-src 'none'; frame-ancestors 'none'"

_UNSAFE_IN_HEADER = re.compile(r"[^\t\x20-\x7e\xa0-\xff]")

WARNING_HEADER = "Regnal-Warning"

PHRASES = {status.value: status.phrase for status in HTTPStatus}


@frozen
class Response:
    """A complete, unserialized HTTP response."""

    status: int
    body: bytes = b""
    content_type: str = TEXT
    headers: tuple[tuple[str, str], ...] = ()
    """Headers in addition to those that every response has."""

    policy: str = INERT_POLICY
    """The content security policy."""


def text(status: int, body: str, headers: tuple[tuple[str, str], ...] = ()) -> Response:
    """Return a response with a short text body."""
    return Response(status, body.encode(errors="backslashreplace"), TEXT, headers)


class ResponseFormat:
    """A response serializer that adds the headers common to all responses."""

    def __init__(self, server: str, extra_headers: Mapping[str, str]) -> None:
        headers = {"Server": server, "X-Content-Type-Options": "nosniff"}
        self._common = "".join(
            _header_line(*one)
            for one in dict.fromkeys((*headers.items(), *extra_headers.items()))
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
            f"Content-Security-Policy: {response.policy}\r\n",
            *(_header_line(name, value) for name, value in response.headers),
        ]
        if length is not None:
            lines.append(f"Content-Length: {length}\r\n")
        return "".join(lines).encode("latin-1")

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


def _header_line(name: str, value: str) -> str:
    """Return a header, with Python's escapes for the characters that it cannot carry."""
    line = _UNSAFE_IN_HEADER.sub(
        lambda found: found[0].encode("unicode_escape").decode(), f"{name}: {value}"
    )
    return f"{line}\r\n"


def date_header() -> bytes:
    return _date_header(int(time.time()))


@lru_cache(maxsize=1)
def _date_header(unix_time: int) -> bytes:
    return f"Date: {formatdate(unix_time, usegmt=True)}\r\n".encode()


@frozen
class StreamedResponse:
    """A streamed response whose body is delimited by closing the connection."""

    head: Response
    chunks: AsyncGenerator[bytes]


AnyResponse = bytes | RenderedResponse | Response | StreamedResponse
"""Any kind of response. Raw bytes are sent verbatim, and the connection is then closed."""
