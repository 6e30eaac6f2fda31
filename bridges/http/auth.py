"""Authorize protected REST requests by allowlist, client certificate, browser origin
and basic authentication.

The checks run in this order (docs/wire-contract.md, section 4.1), and the first that fails
determines the response.
"""

import asyncio
import base64
import binascii
import contextlib
import hmac
import ipaddress
import json
import socket
from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from regnal.bridges.http.http1 import HttpRequest
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.responses import Response, text
from regnal.messages.base import JsonText

RESOLVE_TIMEOUT = 2.0
"""Timeout in seconds for resolving a host name in the allowlist. A name that times out
allows no address.
"""

AUTHENTICATE = (("WWW-Authenticate", 'Basic realm="Patroni"'),)

_CORS = "access-control-allow-origin"

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


async def check_access(
    options: RestOptions,
    request: HttpRequest,
    cluster: JsonText,
    *,
    include_members: bool,
    other_members: Iterable[str] = (),
) -> Response | None:
    """Return the response that rejects the request, or None if the request is allowed.

    `cluster` is the body of GET /cluster, which provides the members' hosts. Their use
    is optional, because POST /failsafe is sent precisely when the member list is
    unavailable. `other_members` has the `api_url` of further members, in other Citus groups.
    """
    if not await _is_allowlisted(
        options, request, cluster, other_members, include_members=include_members
    ):
        return text(403, "Access is denied")
    tls = options.tls
    if tls and tls.verify_client != "none" and not request.has_certificate:
        return text(403, "client certificate required")
    if _is_cross_origin(options, request):
        return text(403, "this page may not ask for changes here")
    return _check_authentication(options, request)


def _is_cross_origin(options: RestOptions, request: HttpRequest) -> bool:
    """Return True for a cross-origin browser request, which could act with the user's
    credentials (CSRF).

    Clients other than browsers send no `Origin` header. Origins permitted by
    `Access-Control-Allow-Origin` in the configured extra headers are accepted.
    """
    origin = request.headers.get("origin")
    if origin is None or request.headers.get("sec-fetch-site") == "same-origin":
        return False
    headers = {**options.http_extra_headers, **options.https_extra_headers}
    allowed_origin = {k.lower(): v for k, v in headers.items()}.get(_CORS, "")
    if allowed_origin in ("*", origin):
        return False
    host = request.headers.get("host", "")
    return urlsplit(origin).netloc.lower() != host.lower()


def _check_authentication(
    options: RestOptions, request: HttpRequest
) -> Response | None:
    if options.credentials is None:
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


async def _is_allowlisted(
    options: RestOptions,
    request: HttpRequest,
    cluster: JsonText,
    other_members: Iterable[str],
    *,
    include_members: bool,
) -> bool:
    include_members = include_members and options.allowlist_include_members
    if not options.allowlist and not include_members:
        # If the allowlist consists only of the members, POST /failsafe is open to any
        # address.
        return True
    caller = parse_address(request.address)
    if caller is None:
        return False
    entries = [
        *options.allowlist,
        *(member_hosts(cluster, other_members) if include_members else ()),
    ]
    names: list[str] = []
    for entry in entries:
        network = parse_network(entry)
        if network is None:
            names.append(entry)
        elif caller in network:
            return True
    return caller in await resolve(names)


def parse_address(address: str) -> IPAddress | None:
    """Parse an IP address without its zone, or return None. IPv4-mapped addresses from
    a dual-stack listener become IPv4.
    """
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return None
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.ipv4_mapped is not None:
        return parsed.ipv4_mapped
    return parsed


def is_loopback(host: str) -> bool:
    address = parse_address(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def parse_network(
    entry: str,
) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    """Parse an address or network. Return None for anything else, such as a host name."""
    try:
        return ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return None


def member_hosts(cluster: JsonText, other_urls: Iterable[str] = ()) -> Iterable[str]:
    """Yield the host of each member's `api_url`."""
    members = json.loads(cluster).get("members", ())
    for url in (*(member.get("api_url") or "" for member in members), *other_urls):
        with contextlib.suppress(ValueError):
            host = urlsplit(url).hostname
            if host:
                yield host


async def resolve(names: Sequence[str]) -> frozenset[IPAddress]:
    """Return the addresses of all names that can be resolved in time."""
    if not names:
        return frozenset()
    results = await asyncio.gather(*(_resolve(name) for name in dict.fromkeys(names)))
    return frozenset().union(*results)


async def _resolve(name: str) -> frozenset[IPAddress]:
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(RESOLVE_TIMEOUT):
            found = await loop.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError, TimeoutError:
        return frozenset()
    addresses = (parse_address(str(entry[4][0])) for entry in found)
    return frozenset(address for address in addresses if address is not None)
