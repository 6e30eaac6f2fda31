"""Pooled connections to members' REST APIs for the command-line tools.

Certificates are verified as the `ctl` section specifies, and requests are never
retried. The daemon uses `prober` instead.
"""

import ssl
from collections.abc import Mapping
from functools import cached_property

import urllib3

from regnal.bridges.error_text import describe_exception
from regnal.bridges.http.certificate_files import member_context
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.http_pool import create_pool
from regnal.messages.base import Seconds

CONNECT_TIMEOUT: Seconds = 5.0

X509_V_ERR_CERT_HAS_EXPIRED = 10

ACCESS_REMEDIES = {
    401: "give the credentials in ctl.authentication of a configuration file",
    403: "use a member's host or one in its restapi.allowlist, and ctl.certfile if it "
    "requires a client certificate",
}
"""Advice for the user, keyed by the HTTP status with which a member denies access.

It names no command-line option, because `regnal`, `regnalctl` and the Python API share it.
"""


class CertificateUnusable(Exception):
    """A certificate file named in the `ctl` section is missing or invalid."""


class NoMemberResponse(Exception):
    """The member sent no response, or an incomplete one. The message gives the cause."""


class ConnectionClosed(NoMemberResponse):
    """The member closed the connection, as a TLS server does after a plain request."""


class TlsNotSupported(NoMemberResponse):
    """The member answered a TLS handshake in plain text."""


class CertificateRejected(NoMemberResponse):
    """The member's certificate could not be verified."""


class CertificateExpired(CertificateRejected):
    """The member's certificate, or that of its issuer, has expired."""


class MemberPools:
    """A thread-safe pool of connections to members."""

    def __init__(self, options: ClientOptions, user_agent: str) -> None:
        self._options = options
        self._plain = create_pool(None, num_pools=16)
        self._headers = {"User-Agent": user_agent}
        if options.credentials is not None:
            self._headers["Authorization"] = options.credentials.authorization()

    def request(
        self,
        method: str,
        url: str,
        *,
        read_timeout: Seconds,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> urllib3.BaseHTTPResponse:
        """Send a request once and return the response with its body unread.

        Raise NoMemberResponse on failure, or CertificateUnusable if the local certificate files
        are invalid.
        """
        try:
            return self._pools(url).request(
                method,
                url,
                body=body,
                headers={**self._headers, **(headers or {})},
                redirect=False,
                preload_content=False,
                timeout=urllib3.Timeout(
                    connect=min(CONNECT_TIMEOUT, read_timeout), read=read_timeout
                ),
            )
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as error:
            raise _classify(error) from error

    def close(self) -> None:
        """Close the idle connections."""
        self._plain.clear()
        if "_encrypted" in vars(self):
            self._encrypted.clear()

    def _pools(self, url: str) -> urllib3.PoolManager:
        return self._encrypted if url.startswith("https:") else self._plain

    @cached_property
    def _encrypted(self) -> urllib3.PoolManager:
        # Create this pool lazily: loading the system's CAs takes longer than a whole
        # plain HTTP request.
        return create_pool(_tls_context(self._options), num_pools=16)


def read_some(response: urllib3.BaseHTTPResponse, size: int) -> bytes:
    """Read `size` bytes of the response body, or fewer at its end. Raise NoMemberResponse on
    failure.
    """
    try:
        return response.read(size)
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise NoMemberResponse(describe_error(error)) from error


def _classify(error: Exception) -> NoMemberResponse:
    match error.__context__:
        case ssl.SSLCertVerificationError(verify_code=code):
            if code == X509_V_ERR_CERT_HAS_EXPIRED:
                return CertificateExpired(
                    "its certificate, or that of the issuer, has expired"
                )
            return CertificateRejected(describe_error(error))
        case ssl.SSLError(reason="WRONG_VERSION_NUMBER"):
            return TlsNotSupported("it does not use TLS on this port")
        case ConnectionResetError():  # includes http.client.RemoteDisconnected
            return ConnectionClosed(describe_error(error))
        case _:
            return NoMemberResponse(describe_error(error))


def describe_error(error: Exception) -> str:
    """Return the root cause from a urllib3 error as a short message."""
    cause = error.__context__ or error.__cause__ or error
    if isinstance(cause, ssl.SSLCertVerificationError):
        reason = cause.strerror or cause
        return f"{reason}; check ctl.cacert and the member's certificate"
    if isinstance(cause, OSError) and cause.strerror:
        return cause.strerror
    return describe_exception(error)


def _tls_context(options: ClientOptions) -> ssl.SSLContext:
    """Return the TLS context. `insecure` disables all verification or, with a
    CA or a client certificate, only the host name check.
    """
    try:
        context = member_context(options)
    except OSError as error:  # includes ssl.SSLError
        raise CertificateUnusable(
            "The certificates of the ctl section cannot be used "
            f"(cacert, certfile, keyfile, keyfile_password): {error}"
        ) from error
    if options.insecure:
        context.check_hostname = False
        if not options.has_certificates:
            context.verify_mode = ssl.CERT_NONE
    return context
