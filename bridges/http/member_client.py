"""Send a single HTTP request to another member.

Each request uses a new connection, because an old connection to a failing member says
nothing about its current state.
"""

import asyncio
import logging
import ssl
from dataclasses import dataclass, field
from urllib.parse import SplitResult, urlsplit

import httptools

from regnal.bridges.dns import cached_addresses, start_lookup
from regnal.bridges.http.certificate_files import hash_files, member_context
from regnal.bridges.http.hlc_header import STAMP_HEADER
from regnal.bridges.http.options import ClientOptions, UnusableOptions
from regnal.messages.base import Seconds

logger = logging.getLogger(__name__)

MAX_RESPONSE_SIZE = 1 << 20
"""Maximum response size in bytes. A status document takes 1 to 2 kB."""

CACHED_LOOKUP_TIMEOUT: Seconds = 0.25
"""Time to wait for DNS if a name has been resolved before."""

MAX_STAMP_LENGTH = 200
"""Maximum length of an accepted hybrid clock timestamp. A valid one is about a third as
long.
"""


class MemberRequestFailed(Exception):
    """The connection failed or timed out, or the response was not HTTP. The message
    gives the cause.
    """


@dataclass(slots=True)
class MemberResponse:
    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    """Response headers, keyed by lowercase name."""

    body: bytes = b""

    @property
    def stamp(self) -> str | None:
        """The member's hybrid clock timestamp, or None if the response has none."""
        stamp = self.headers.get(STAMP_HEADER.lower())
        return stamp[:MAX_STAMP_LENGTH] if stamp else None


class MemberClient:
    """An HTTP client that opens one connection per request."""

    def __init__(self, options: ClientOptions, *, must_load: bool = True) -> None:
        """Raise UnusableOptions if the certificate cannot be loaded. If `must_load` is
        False, HTTPS requests fail instead until it can.
        """
        self._options = options
        self._files_digest = _digest(options)
        self._context: ssl.SSLContext | None = None
        try:
            self._context = client_context(options)
        except UnusableOptions:
            if must_load:
                raise
        self._authorization = ""
        if options.credentials is not None:
            value = options.credentials.authorization()
            self._authorization = f"Authorization: {value}\r\n"

    @property
    def has_loaded(self) -> bool:
        """Return True if the TLS options have been loaded."""
        return self._context is not None

    async def call(
        self,
        method: str,
        url: str,
        timeout: Seconds,
        body: bytes | None = None,
        stamp: str | None = None,
    ) -> MemberResponse:
        """Send a request, with `stamp` as the local hybrid clock timestamp. Raise
        MemberRequestFailed on failure.
        """
        try:
            async with asyncio.timeout(timeout):
                try:
                    return await self._call(method, url, body, stamp)
                except ssl.SSLError, ConnectionResetError, EOFError:
                    if not await asyncio.to_thread(self._reload_certificate):
                        raise
                return await self._call(method, url, body, stamp)
        except TimeoutError as error:
            raise MemberRequestFailed(f"no response within {timeout:.1f} s") from error
        # RuntimeError means that no thread could be started.
        except (OSError, ssl.SSLError, ValueError, EOFError, RuntimeError) as error:
            raise MemberRequestFailed(str(error) or type(error).__name__) from error
        except httptools.HttpParserError as error:
            raise MemberRequestFailed(f"not HTTP: {error}") from error
        except httptools.HttpParserUpgrade as error:
            raise MemberRequestFailed(
                "the server requested a protocol upgrade"
            ) from error

    def _reload_certificate(self) -> bool:
        """Reload the certificates if their files have changed, and return True if
        so. This blocks on file I/O.
        """
        found = _digest(self._options)
        if found == self._files_digest:
            return False
        try:
            self._context = client_context(self._options)
        except UnusableOptions as error:
            logger.warning("Could not load the renewed certificate: %s.", error)
            return False
        self._files_digest = found
        return True

    async def _call(
        self, method: str, url: str, body: bytes | None, stamp: str | None
    ) -> MemberResponse:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"not the URL of a REST API: {url[:200]!r}")
        secure = parts.scheme == "https"
        if secure and self._context is None:
            # Without the certificate, the server would not be verified either.
            try:
                self._context = await asyncio.to_thread(client_context, self._options)
            except UnusableOptions as error:
                raise MemberRequestFailed(str(error)) from error
        reader, writer = await _connect(
            parts.hostname,
            parts.port or (443 if secure else 80),
            self._context if secure else None,
        )
        try:
            length = None if body is None else len(body)
            writer.write(self._head(method, parts, length, stamp) + (body or b""))
            return await _receive(reader, has_body=method != "HEAD")
        finally:
            # Nothing more is needed from the server, so skip the graceful shutdown.
            writer.transport.abort()

    def _head(
        self, method: str, url: SplitResult, length: int | None, stamp: str | None
    ) -> bytes:
        """Build the request line and headers. `length` is None if there is no body."""
        lines = [
            f"{method} {_target(url)} HTTP/1.1\r\n",
            f"Host: {url.netloc.rpartition('@')[2]}\r\n",
            "User-Agent: regnal\r\nConnection: close\r\n",
        ]
        if stamp is not None:
            lines.append(f"{STAMP_HEADER}: {stamp}\r\n")
        if method != "GET":
            lines.append(self._authorization)
        if length is not None:
            lines += [
                "Content-Type: application/json\r\n",
                f"Content-Length: {length}\r\n",
            ]
        return "".join([*lines, "\r\n"]).encode("latin-1", "replace")


async def _connect(
    host: str, port: int, context: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the first address that accepts. If DNS fails, use the last known addresses."""
    lookup = start_lookup(host)
    if not lookup.done():
        timeout = CACHED_LOOKUP_TIMEOUT if cached_addresses(host) else None
        await asyncio.wait([asyncio.wrap_future(lookup)], timeout=timeout)
    problem = lookup.result() if lookup.done() else None
    for address in cached_addresses(host):
        try:
            return await asyncio.open_connection(
                address, port, ssl=context, server_hostname=host if context else None
            )
        except ssl.SSLError:
            raise
        except OSError as error:
            problem = error
    raise problem or OSError(f"{host} has no address")


def _digest(options: ClientOptions) -> str:
    return hash_files(options.certfile, options.keyfile, options.cacert)


class _ResponseCollector:
    """Collects the callbacks of the HTTP response parser."""

    def __init__(self) -> None:
        self.response = MemberResponse()
        self.chunks: list[bytes] = []
        self.complete = False

    def on_header(self, name: bytes, value: bytes) -> None:
        lower = name.decode("latin-1").lower()
        self.response.headers[lower] = value.decode("latin-1")

    def on_body(self, body: bytes) -> None:
        self.chunks.append(body)

    def on_message_complete(self) -> None:
        self.complete = True


async def _receive(reader: asyncio.StreamReader, *, has_body: bool) -> MemberResponse:
    collector = _ResponseCollector()
    parser = httptools.HttpResponseParser(collector)
    size = 0
    while not collector.complete:
        data = await reader.read(65536)
        if not data:
            break
        size += len(data)
        if size > MAX_RESPONSE_SIZE:
            raise ValueError(f"the response is larger than {MAX_RESPONSE_SIZE} bytes")
        parser.feed_data(data)
    if not size:
        raise EOFError("the connection was closed without a response")
    collector.response.status = parser.get_status_code()
    collector.response.body = b"".join(collector.chunks)
    if (
        has_body
        and "content-length" in collector.response.headers
        and not collector.complete
    ):
        raise EOFError("the response was cut off")
    return collector.response


def client_context(options: ClientOptions) -> ssl.SSLContext:
    """Build the TLS context for requests to other members. Raise UnusableOptions on
    failure.

    The server's certificate chain is verified if a CA or a client certificate is configured.
    As in Patroni, its host name is not, because members often publish addresses that their
    certificates lack.
    """
    try:
        context = member_context(options)
    except (OSError, ValueError) as error:
        raise UnusableOptions(
            "ctl.certfile, ctl.keyfile or ctl.cacert (by default, restapi.cafile) cannot be "
            f"used ({options.certfile}, {options.keyfile}, {options.cacert}): {error}"
        ) from error
    context.check_hostname = False
    if not options.has_certificates:
        context.verify_mode = ssl.CERT_NONE
    return context


def _target(url: SplitResult) -> str:
    path = url.path or "/"
    return f"{path}?{url.query}" if url.query else path


def endpoint_url(api_url: str, name: str) -> str:
    """Return the URL of endpoint `name` on the same server. Raise MemberRequestFailed if `api_url`
    is invalid.
    """
    try:
        parts = urlsplit(api_url)
    except ValueError as error:
        raise MemberRequestFailed(str(error)) from error
    return f"{parts.scheme}://{parts.netloc}/{name}"
