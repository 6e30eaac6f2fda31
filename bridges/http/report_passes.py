"""Let a browser that has signed in to the console open reports.

The console keeps the password in the page, but a browser sends only cookies with a link. A pass
is a signed cookie that replaces the password for `GET /explain`, and for nothing else. Browsers
also send it to the other ports of the host, so it reveals nothing about the password, expires,
and is valid only from the address that received it.
"""

import hashlib
import hmac
import os
import time
from collections.abc import Callable

from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.request import HttpRequest

LIFETIME_SECONDS = 3600
"""Time for which a pass is valid. The console renews its pass while the page is visible."""


class ReportPasses:
    """The passes of one server. A restart or a new password invalidates them."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        self._key = os.urandom(32)

    def issue(self, options: RestOptions, request: HttpRequest) -> tuple[str, str]:
        """Return the header that gives a pass to the sender of an authorized request."""
        expires_at = str(int(self._clock()) + LIFETIME_SECONDS)
        cookie = self._sign(options, request, expires_at)
        secure = "" if options.tls is None else "; Secure"
        return "Set-Cookie", f"{cookie}; HttpOnly; SameSite=Strict{secure}"

    def admits(self, options: RestOptions, request: HttpRequest) -> bool:
        """Return True if this is a request for a report, with a valid pass."""
        if (request.method, request.target.partition("?")[0]) != ("GET", "/explain"):
            return False
        cookies = request.headers.get("cookie", "").split(";")
        return any(self._is_valid(options, request, one.strip()) for one in cookies)

    def _is_valid(
        self, options: RestOptions, request: HttpRequest, cookie: str
    ) -> bool:
        expires_at = cookie.partition("=")[2].partition(".")[0]
        expected = self._sign(options, request, expires_at)
        is_genuine = hmac.compare_digest(cookie.encode(), expected.encode())
        return is_genuine and self._clock() < int(expires_at)

    def _sign(self, options: RestOptions, request: HttpRequest, expires_at: str) -> str:
        """Return the cookie as `NAME=VALUE`. Members on one host share a browser's cookies, so
        the name depends on the port in the `Host` header.
        """
        origin = hashlib.sha256(request.headers.get("host", "").encode()).hexdigest()
        account = options.credentials.encode() if options.credentials else b""
        signed = repr((account, request.address, expires_at)).encode()
        signature = hmac.digest(self._key, signed, "sha256").hex()
        return f"regnal-reports-{origin[:8]}={expires_at}.{signature}"
