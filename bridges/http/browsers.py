"""Recognize requests that a browser sends for a page of another site."""

from urllib.parse import urlsplit

from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.request import HttpRequest
from regnal.bridges.schema.addresses import parse_ip_address

_CORS = "access-control-allow-origin"


def is_cross_origin(options: RestOptions, request: HttpRequest) -> bool:
    """Return True for a request of another site's page, which could act with the user's
    address and credentials (CSRF). Clients other than browsers send no `Origin` header.
    """
    origin = request.headers.get("origin")
    if origin is None or request.headers.get("sec-fetch-site") == "same-origin":
        return False
    own_origin = request.headers.get("host", "").lower()
    return origin != _allowed_origin(options) and _netloc(origin) != own_origin


def is_from_browser(request: HttpRequest) -> bool:
    """Return True if a browser may have sent the request.

    A page can read from its own origin without an `Origin` header, but cannot remove
    `Accept-Language`.
    """
    headers = request.headers
    is_browser_agent = headers.get("user-agent", "").startswith("Mozilla/")
    return is_browser_agent or "origin" in headers or "accept-language" in headers


def has_foreign_host(options: RestOptions, request: HttpRequest) -> bool:
    """Return True if the `Host` header has a name that the configuration does not mention.

    A site can make its own name resolve to this server (DNS rebinding). The browser then
    treats the server as part of that site.
    """
    netloc = request.headers.get("host", "").lower()
    if netloc and netloc == _netloc(_allowed_origin(options)):
        return False
    try:
        host = urlsplit(f"//{netloc}").hostname or ""
    except ValueError:
        return True
    own_names = ("localhost", options.connect_host.lower(), options.listen_host.lower())
    return not host or (host not in own_names and parse_ip_address(host) is None)


def _allowed_origin(options: RestOptions) -> str:
    """Return the site that the extra headers name. `*` matches no origin, because it
    would let every site change the cluster.
    """
    headers = {name.lower(): one for name, one in options.extra_headers.items()}
    return headers.get(_CORS) or "*"


def _netloc(origin: str) -> str:
    return origin.partition("://")[2].lower()
