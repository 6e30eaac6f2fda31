"""Create TLS client contexts with the trusted certificate authorities (CAs)."""

import ssl
from typing import Any


class _LazySystemTrust(ssl.SSLContext):
    """A TLS context that loads the system's CAs on the first connection that needs
    them.

    Loading them takes about 1 MiB and more time than the rest of a typical command, and
    most DCS servers and members are reached without TLS.
    """

    _is_loaded = False

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        self._load_certificates()
        return super().wrap_socket(*arguments, **options)

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        self._load_certificates()
        return super().wrap_bio(*arguments, **options)

    def _load_certificates(self) -> None:
        if not self._is_loaded and self.verify_mode != ssl.CERT_NONE:
            self.load_default_certs()
            self._is_loaded = True


def create_client_context(cafile: str | None = None) -> ssl.SSLContext:
    """Return a context that trusts the CAs in `cafile`, or the system's CAs if it is
    None. Raise OSError on failure.

    Strict X.509 checking is disabled. It rejects certificates that lack the identifiers
    required by RFC 5280, which `openssl x509 -req` omitted for years.
    """
    if cafile is None:
        context: ssl.SSLContext = _LazySystemTrust(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as by default
    else:
        context = ssl.create_default_context(cafile=cafile)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
