"""Authorize protected REST requests by address, client certificate, browser origin and
basic authentication.

The checks run in this order (docs/api.md), and the first that fails determines the response.
"""

import asyncio
import base64
import binascii
import hmac
import logging
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from enum import Enum, auto
from typing import Protocol

from regnal.bridges.dns import start_lookup
from regnal.bridges.http.browsers import (
    has_foreign_host,
    is_cross_origin,
    is_from_browser,
)
from regnal.bridges.http.callers import (
    api_urls,
    is_listed,
    member_hosts,
    parse_network,
)
from regnal.bridges.http.member_inquiry import MemberInquiry
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.report_passes import ReportPasses
from regnal.bridges.http.request import HttpRequest
from regnal.bridges.http.responses import Response, text
from regnal.bridges.own_addresses import source_addresses
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView

logger = logging.getLogger(__name__)

LOOKUP_TIMEOUT: Seconds = 2.0
"""Time for which a request waits for DNS, or for the DCS to list the Citus groups."""

MEMBER_LOOKUP_TIMEOUT: Seconds = 0.25
"""The same for a request between members, whose sender waits for only 2 s."""

MAX_LOGGED_ADDRESSES = 20
"""Number of rejected addresses that get a log line, so that a scan cannot flood the log."""

AUTHENTICATE = (("WWW-Authenticate", 'Basic realm="Patroni"'),)

MEMBERS_ONLY = (
    "restapi has no password, client certificate or allowlist, so it accepts changes and "
    "requests for the journal only from the members' published addresses"
)
MEMBERS_ONLY_REMEDY = (
    "set restapi.authentication on every member, or list the client, 127.0.0.1 and the "
    "members in restapi.allowlist"
)


class CitusGroups(Protocol):
    """The groups of a Citus cluster. Both methods are fast."""

    def views(self) -> Iterable[ClusterView]:
        """Return the groups as they were last read."""
        ...

    def refresh(self) -> Future[None]:
        """Start to read the groups, unless that was done a moment ago."""
        ...


class Purpose(Enum):
    """The kinds of protected requests, which differ in the addresses that may send them."""

    ADMINISTRATION = auto()
    COORDINATION = auto()
    """A request between members. An allowlist need not name them."""

    AVAILABILITY = auto()
    """A request between members whose rejection would cause or extend an outage. Only an
    allowlist can reject its address, which a second network or address translation may
    have made unrecognizable.
    """


class AccessControl:
    """The access checks of one server. Only its thread may call the coroutines."""

    def __init__(
        self,
        options: RestOptions,
        view: Callable[[], ClusterView | None],
        inquiry: MemberInquiry | None = None,
    ) -> None:
        """`view` is a fast function that returns the last snapshot of the DCS. Without
        `inquiry`, only the addresses that the members publish identify them.
        """
        self._inquiry = inquiry
        self._view = view
        self._logged: set[str] = set()
        self._passes = ReportPasses()
        self.citus_groups: CitusGroups | None = None
        self.reconfigure(options)

    def reconfigure(self, options: RestOptions) -> None:
        """Use these options from now on. Any thread may call this."""
        self._options = options
        for entry in options.allowlist:
            if parse_network(entry) is None:
                start_lookup(entry)  # DNS may be down when the first request arrives.

    async def check(
        self, request: HttpRequest, purpose: Purpose = Purpose.ADMINISTRATION
    ) -> Response | None:
        """Return the response that rejects the request, or None if it is allowed."""
        options = self._options
        if not await self.allows_address(request, purpose):
            if not options.is_members_only:
                return text(403, "Access is denied")
            self._log_rejection(request.address)
            return text(
                403,
                f"Access is denied for {request.address}: {MEMBERS_ONLY}. "
                f"To allow it, {MEMBERS_ONLY_REMEDY}.",
            )
        rejection = _check_identity(options, request)
        lacks_password = rejection is not None and rejection.status == 401
        if lacks_password and self._passes.admits(options, request):
            return None
        return rejection

    def confirm(self, request: HttpRequest) -> Response:
        """Return the response to a `GET /access` that has passed `check`."""
        options = self._options
        headers = [("Cache-Control", "no-store")]
        if options.credentials is not None:
            headers.append(self._passes.issue(options, request))
        return text(200, "Access is granted", tuple(headers))

    async def allows(self, request: HttpRequest) -> bool:
        """Return True if the client could change the cluster, and log nothing."""
        is_identified = _check_identity(self._options, request) is None
        return is_identified and await self.allows_address(
            request, Purpose.ADMINISTRATION
        )

    async def allows_address(self, request: HttpRequest, purpose: Purpose) -> bool:
        options, address = self._options, request.address
        is_between_members = purpose is not Purpose.ADMINISTRATION
        timeout = MEMBER_LOOKUP_TIMEOUT if is_between_members else LOOKUP_TIMEOUT
        if options.is_members_only:
            if request.is_local:
                return True
        elif not options.allowlist and not options.allowlist_include_members:
            return True
        if purpose is Purpose.AVAILABILITY and not options.allowlist:
            return True
        with_absent = is_between_members or options.is_members_only
        if not with_absent and not options.allowlist_include_members:
            return await is_listed(address, options.allowlist, timeout)
        hosts = self._allowed_hosts(with_absent=with_absent)
        if await is_listed(address, hosts, timeout):
            return True
        if self.citus_groups is not None:
            # Only the coordinator's leader reads the groups regularly.
            refreshed = asyncio.wrap_future(self.citus_groups.refresh())
            await asyncio.wait([refreshed], timeout=timeout)
            added = self._allowed_hosts(with_absent=with_absent) - hosts
            if await is_listed(address, added, timeout):
                return True
        return is_between_members and await self._is_second_address(address)

    async def is_leading(self, name: MemberName) -> bool:
        """Return True if the member confirms, at its published address, that it leads. Without a
        snapshot of the DCS, no address is known, but this member cannot be elected either.
        """
        view = self._view()
        if view is None or self._inquiry is None:
            return True
        url = api_urls(view, with_absent=True).get(name)
        return url is not None and await self._inquiry.is_leading(name, url)

    def own_sources(self) -> list[str]:
        """Return the addresses from which this host connects to the members."""
        return source_addresses(
            host
            for view in self._views()
            for host in member_hosts(view, with_absent=True)
        )

    async def _is_second_address(self, address: str) -> bool:
        """Return True if a member says that it connects from this address. With address
        translation, another machine can have it here, so this never permits administration.
        """
        if self._inquiry is None:
            return False
        urls = [
            url
            for view in self._views()
            for url in api_urls(view, with_absent=True).values()
        ]
        await asyncio.wait([self._inquiry.refresh(urls)], timeout=MEMBER_LOOKUP_TIMEOUT)
        return await is_listed(address, self._inquiry.sources(urls), timeout=0.0)

    def _views(self) -> tuple[ClusterView | None, ...]:
        return self._view(), *(self.citus_groups.views() if self.citus_groups else ())

    def _allowed_hosts(self, *, with_absent: bool) -> set[str]:
        return set(self._options.allowlist).union(
            *(member_hosts(view, with_absent=with_absent) for view in self._views()),
        )

    def _log_rejection(self, address: str) -> None:
        if address not in self._logged and len(self._logged) < MAX_LOGGED_ADDRESSES:
            self._logged.add(address)
            logger.warning(
                "Rejected a request from %s: %s. To allow it, %s.",
                address,
                MEMBERS_ONLY,
                MEMBERS_ONLY_REMEDY,
            )


def _check_identity(options: RestOptions, request: HttpRequest) -> Response | None:
    if options.requires_certificate and not request.has_certificate:
        return text(403, "client certificate required")
    if is_cross_origin(options, request):
        return text(403, "this page may not ask for changes here")
    if options.credentials is None:
        # With TLS, a browser checks the name against the certificate.
        is_unchecked = options.tls is None and is_from_browser(request)
        if is_unchecked and has_foreign_host(options, request):
            return text(
                403,
                "A browser must use this member's IP address or the host of its "
                "restapi.connect_address, unless restapi.authentication is set",
            )
        return None
    # The console has its own dialog, and a challenge would open the browser's.
    is_console = request.headers.get("x-requested-with") == "regnal-console"
    challenge = () if is_console else AUTHENTICATE
    header = request.headers.get("authorization")
    if header is None:
        return text(401, "no auth header received", challenge)
    given = decode_basic(header)
    if given is None or not hmac.compare_digest(given, options.credentials.encode()):
        return text(401, "not authenticated", challenge)
    return None


def decode_basic(header: str) -> bytes | None:
    """Return the `user:password` of a basic Authorization header, or None for any other
    header.
    """
    scheme, _, token = header.partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(token.strip(), validate=True)
    except binascii.Error, ValueError:
        return None


def username_of(request: HttpRequest) -> str | None:
    """Return the user name that the request claims, for the journal. It is not
    verified.
    """
    given = decode_basic(request.headers.get("authorization", ""))
    if given is None:
        return None
    return given.partition(b":")[0].decode("utf-8", "replace")[:100] or None
