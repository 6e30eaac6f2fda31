"""Send a single HTTP request to a single DCS server.

The caller is responsible for server selection and retries.
"""

import contextlib
import functools
import importlib.metadata
import platform
import ssl
from collections.abc import Mapping
from typing import Any, NamedTuple

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import (
    ConnectTimeoutError,
    HTTPError,
    NewConnectionError,
)

from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.error_text import describe_exception
from regnal.bridges.http_pool import create_pool
from regnal.bridges.tls_client import create_client_context
from regnal.bridges.tls_reload import ReloadingContext, TlsSource
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

CONNECTIONS_PER_SERVER = 10
"""Maximum number of idle connections kept open per server."""

BODY_LIMIT = 64 << 20
"""Maximum response size in bytes. A cluster's keys take only a few kilobytes."""


class RequestNotSent(Exception):
    """The connection failed, so the server did not receive the request."""


class NoHttpResponse(Exception):
    """No complete response arrived, but the server may have received the request."""


class HttpResponse(NamedTuple):
    status: int
    body: bytes
    headers: Mapping[str, str]


@frozen
class TlsFiles:
    cacert: str | None = None
    """The CA certificate file, or None to use the system's trusted CAs."""

    cert: str | None = None
    key: str | None = None
    verify: bool = True
    """If False, any server certificate is accepted."""

    def source(self, section: str) -> TlsSource:
        """Return the source for a TLS context that reloads these files. Unusable files
        cause a DCSMisconfigured error that names the option.
        """
        files = (self.cacert, self.cert, self.key)
        return TlsSource(lambda: self._read(section), files, DCSMisconfigured)

    def context(self, section: str) -> ReloadingContext:
        """Create a TLS context. Raise DCSMisconfigured if the files are unusable."""
        return ReloadingContext(self.source(section))

    def _read(self, section: str) -> ssl.SSLContext:
        try:
            context = create_client_context(self.cacert)
        except OSError as error:
            raise DCSMisconfigured(
                f"{section}.cacert: {self.cacert!r}: {error}"
            ) from error
        if self.cert:
            try:
                context.load_cert_chain(self.cert, self.key)
            except OSError as error:
                raise DCSMisconfigured(
                    f"{section}.cert, {section}.key: {self.cert!r}: {error}"
                ) from error
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def tls_files(section: DCSSection) -> TlsFiles:
    """Read the TLS options of a section. Only some backends have the `verify` option."""
    return TlsFiles(
        section.text("cacert"),
        section.text("cert"),
        section.text("key"),
        verify=section.flag("verify", default=True),
    )


@functools.cache
def user_agent() -> str:
    version = "0"
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        version = importlib.metadata.version("regnal")
    return f"Regnal/{version} Python/{platform.python_version()} {platform.system()}"


class HttpClient:
    """A thread-safe HTTP connection pool."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._agent = user_agent()
        self._pool = create_pool(context, maxsize=CONNECTIONS_PER_SERVER)
        self._pool.pool_classes_by_scheme = {
            "http": _PlainPool,
            "https": _EncryptedPool,
        }

    def send(
        self,
        method: str,
        url: str,
        timeout: Seconds,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send a request. Raise RequestNotSent or NoHttpResponse on failure or timeout."""
        try:
            response = self._pool.request(
                method,
                url,
                body=body,
                headers={"User-Agent": self._agent, **(headers or {})},
                timeout=urllib3.Timeout(total=timeout),
                redirect=False,
            )
        except (NewConnectionError, ConnectTimeoutError) as error:
            raise RequestNotSent(describe_exception(error)) from error
        except (HTTPError, OSError) as error:
            raise NoHttpResponse(describe_exception(error)) from error
        if len(response.data) > BODY_LIMIT:
            raise NoHttpResponse(
                f"the response is too large ({len(response.data)} bytes)"
            )
        return HttpResponse(response.status, response.data, dict(response.headers))

    def close(self) -> None:
        self._pool.clear()


class _PlainConnection(HTTPConnection):
    def _new_conn(self) -> Any:
        return _connect(self)


class _EncryptedConnection(HTTPSConnection):
    def _new_conn(self) -> Any:
        return _connect(self)


class _PlainPool(urllib3.HTTPConnectionPool):
    ConnectionCls = _PlainConnection


class _EncryptedPool(urllib3.HTTPSConnectionPool):
    ConnectionCls = _EncryptedConnection


def _connect(connection: HTTPConnection) -> Any:
    timeout = connection.timeout
    assert isinstance(timeout, int | float), "every request has a limit"
    try:
        return connect_to_host(connection.host, connection.port or 80, timeout)
    except TimeoutError as error:
        raise ConnectTimeoutError(connection, str(error) or "timed out") from error
    except OSError as error:
        raise NewConnectionError(connection, error.strerror or str(error)) from error
