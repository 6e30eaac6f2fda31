"""HTTP requests to the servers of a store: one request to one server at a time.

Choosing the server, and trying again, is the caller's.
"""

import contextlib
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
    InsecureRequestWarning,
    NewConnectionError,
)

from regnal.bridges.dcs.contract import StoreMisconfigured
from regnal.bridges.dcs.options import Section
from regnal.bridges.dcs.over_http.host_names import HostNames, dial
from regnal.bridges.renewed_context import RenewedContext, Source
from regnal.bridges.trust import trusting_context
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

CONNECTIONS_PER_SERVER = 10
"""Kept open, if so many were needed at a time; urllib3 warns of each one above."""

BODY_LIMIT = 64 << 20
"""Bytes of an answer; a cluster's keys are some kilobytes."""


class NotSent(Exception):
    """The server could not be reached: it has not seen the request."""


class NoAnswer(Exception):
    """The request may have arrived; no complete answer came."""


class WebAnswer(NamedTuple):
    status: int
    body: bytes
    headers: Mapping[str, str]


@frozen
class TlsFiles:
    cacert: str | None = None
    """None: the authorities that the system trusts."""

    cert: str | None = None
    key: str | None = None
    verify: bool = True
    """False: any certificate will do."""

    def source(self, section: str) -> Source:
        """Of a context that follows the files.  It raises StoreMisconfigured, which names
        the option."""
        files = (self.cacert, self.cert, self.key)
        return Source(lambda: self._read(section), files, StoreMisconfigured)

    def context(self, section: str) -> RenewedContext:
        """Raises StoreMisconfigured."""
        return RenewedContext(self.source(section))

    def _read(self, section: str) -> ssl.SSLContext:
        try:
            context = trusting_context(self.cacert)
        except OSError as error:
            raise StoreMisconfigured(
                f"{section}.cacert: {self.cacert!r}: {error}"
            ) from error
        if self.cert:
            try:
                context.load_cert_chain(self.cert, self.key)
            except OSError as error:
                raise StoreMisconfigured(
                    f"{section}.cert, {section}.key: {self.cert!r}: {error}"
                ) from error
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def tls_files(section: Section) -> TlsFiles:
    """`verify` is an option of some stores alone."""
    return TlsFiles(
        section.text("cacert"),
        section.text("cert"),
        section.text("key"),
        verify=section.flag("verify", default=True),
    )


def user_agent() -> str:
    version = "0"
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        version = importlib.metadata.version("regnal")
    return f"Regnal/{version} Python/{platform.python_version()} {platform.system()}"


class Web:
    """A pool of connections; safe from any thread."""

    def __init__(self, names: HostNames, context: ssl.SSLContext) -> None:
        self._agent = user_agent()
        if context.verify_mode == ssl.CERT_NONE:
            # Whoever wrote `verify: false` need not hear so at every connection.
            urllib3.disable_warnings(InsecureRequestWarning)
        self._pool = urllib3.PoolManager(
            maxsize=CONNECTIONS_PER_SERVER,
            retries=False,
            ssl_context=context,
        )
        self._pool.pool_classes_by_scheme = _pool_classes(names)

    def send(
        self,
        method: str,
        url: str,
        within: Seconds,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> WebAnswer:
        """Raises NotSent or NoAnswer."""
        try:
            response = self._pool.request(
                method,
                url,
                body=body,
                headers={"User-Agent": self._agent, **(headers or {})},
                timeout=urllib3.Timeout(total=within),
                redirect=False,
            )
        except (NewConnectionError, ConnectTimeoutError) as error:
            raise NotSent(_reason(error)) from error
        except (HTTPError, OSError) as error:
            raise NoAnswer(_reason(error)) from error
        if len(response.data) > BODY_LIMIT:
            raise NoAnswer(f"an answer of {len(response.data)} bytes")
        return WebAnswer(response.status, response.data, dict(response.headers))

    def close(self) -> None:
        self._pool.clear()


def _pool_classes(names: HostNames) -> dict[str, Any]:
    """urllib3's pools, with connections that take addresses from `names`."""

    class Plain(HTTPConnection):
        def _new_conn(self) -> Any:
            return _connect(names, self)

    class Encrypted(HTTPSConnection):
        def _new_conn(self) -> Any:
            return _connect(names, self)

    class PlainPool(urllib3.HTTPConnectionPool):
        ConnectionCls = Plain

    class EncryptedPool(urllib3.HTTPSConnectionPool):
        ConnectionCls = Encrypted

    return {"http": PlainPool, "https": EncryptedPool}


def _connect(names: HostNames, connection: HTTPConnection) -> Any:
    within = connection.timeout
    assert isinstance(within, int | float), "every request has a limit"
    try:
        return dial(names, connection.host, connection.port or 80, within)
    except TimeoutError as error:
        raise ConnectTimeoutError(connection, str(error) or "timed out") from error
    except OSError as error:
        raise NewConnectionError(connection, error.strerror or str(error)) from error


def _reason(error: Exception) -> str:
    """One line, without the objects that urllib3 puts first."""
    text = str(error.args[-1] if error.args else "") or type(error).__name__
    return text.rpartition("object at 0x")[2].partition(": ")[2] or text
