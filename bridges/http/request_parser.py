"""Parse the requests of one HTTP/1.x connection with `httptools`, and limit their size."""

import logging
from typing import Protocol

import httptools

from regnal.bridges.http.bodies import MAXIMUM_BYTES
from regnal.bridges.http.request import SAFE_METHODS, HttpRequest
from regnal.bridges.http.responses import Response, text
from regnal.messages.base import Bytes

logger = logging.getLogger(__name__)

MAXIMUM_HEAD: Bytes = 32 << 10
"""Maximum size of the request line and headers."""

MAXIMUM_HEADERS = 100
"""Maximum number of headers. Each occupies much more memory than its text."""

BODY_TOO_LARGE = text(413, f"The body is larger than {MAXIMUM_BYTES} bytes")
HEAD_TOO_LARGE = text(
    431,
    f"The request's headers are larger than {MAXIMUM_HEAD} bytes, "
    f"or there are more than {MAXIMUM_HEADERS}",
)


class RequestListener(Protocol):
    """The receiver of a parser's results."""

    def on_request_begin(self) -> None: ...

    def on_head(self, request: HttpRequest, *, awaits_continue: bool) -> None: ...

    def on_request(self, request: HttpRequest) -> None:
        """Take a complete request, and call `forget_request`."""
        ...

    def reject(self, response: Response) -> None:
        """Take the response to invalid input, and call `stop` and `forget_request`."""
        ...


class RequestParser:
    def __init__(self, listener: RequestListener) -> None:
        self.request = HttpRequest()
        """The request that is being received."""

        self.body_bytes = 0
        """The declared length of the body, or the received part of a chunked one."""

        self._listener = listener
        self._parser = httptools.HttpRequestParser(self)
        self._unparsed_bytes = 0
        """Bytes of this request outside its body. `httptools` buffers an unfinished
        header, which `HttpRequest.size` does not include yet.
        """

        self._header_count = 0
        self._body = bytearray()
        self._is_stopped = False

    @property
    def method(self) -> str:
        """The method of the latest request, even if it was rejected."""
        return self._parser.get_method().decode("latin-1")

    def feed(self, data: bytes) -> bool:
        """Parse the data. Return False if the client has switched to another protocol.
        Its request is served as if it had not asked for that.
        """
        is_http1 = True
        self._unparsed_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:
            is_http1 = False
        except httptools.HttpParserInvalidMethodError:
            self._listener.reject(text(501, "Unsupported method"))
        except httptools.HttpParserCallbackError:
            logger.exception("Could not parse a request.")
            self._listener.reject(text(500, "Internal error"))
        except httptools.HttpParserError as error:
            self._listener.reject(text(400, f"Bad request: {error}"))
        if self._unparsed_bytes > MAXIMUM_HEAD:
            self._listener.reject(HEAD_TOO_LARGE)
        return is_http1

    def forget_request(self) -> None:
        self.request = HttpRequest()
        self._body.clear()
        self._header_count = self.body_bytes = 0

    def stop(self) -> None:
        """Ignore the rest of the data, which `httptools` still reports."""
        self._is_stopped = True

    def close(self) -> None:
        """Break the reference cycles, because the cycle collector seldom runs."""
        del self._parser, self._listener

    # Callbacks of `httptools`.

    def on_message_begin(self) -> None:
        self._listener.on_request_begin()

    def on_url(self, url: bytes) -> None:
        if self._fits_in_head(len(url)):
            self.request.target += url.decode("latin-1")

    def on_header(self, name: bytes, value: bytes) -> None:
        if self.request.method:
            return  # A trailer must not replace a header that was screened.
        self._header_count += 1
        if self._fits_in_head(len(name) + len(value) + len(b": \r\n")):
            self.request.headers[name.decode("latin-1").lower()] = value.decode(
                "latin-1"
            )

    def on_headers_complete(self) -> None:
        if self._is_stopped:
            return
        request = self.request
        request.method = self.method
        # `httptools` has verified that the length is a number. `int` limits its digits.
        self.body_bytes = int(float(request.headers.get("content-length", 0)))
        if self.body_bytes > MAXIMUM_BYTES:
            self._listener.reject(BODY_TOO_LARGE)
            return
        waits = request.headers.get("expect", "").lower() == "100-continue"
        self._listener.on_head(
            request, awaits_continue=waits and self._parser.get_http_version() == "1.1"
        )

    def on_body(self, body: bytes) -> None:
        self._unparsed_bytes -= len(body)
        if self._is_stopped:
            return
        if "content-length" not in self.request.headers:
            self.body_bytes += len(body)
        if self.body_bytes > MAXIMUM_BYTES:
            self._listener.reject(BODY_TOO_LARGE)
        elif self.request.method not in SAFE_METHODS:
            self._body += body
            self.request.size += len(body)

    def on_message_complete(self) -> None:
        self._unparsed_bytes = 0
        if self._is_stopped:
            return
        parser, request = self._parser, self.request
        request.body = bytes(self._body)
        request.keep_alive = (
            parser.should_keep_alive()
            and parser.get_http_version() == "1.1"
            and not parser.should_upgrade()
        )
        self._listener.on_request(request)

    def _fits_in_head(self, size: Bytes) -> bool:
        """Count a part of the request's head, and return True if it is to be kept."""
        if self._is_stopped:
            return False
        self.request.size += size
        if self.request.size > MAXIMUM_HEAD or self._header_count > MAXIMUM_HEADERS:
            self._listener.reject(HEAD_TOO_LARGE)
        return not self._is_stopped
