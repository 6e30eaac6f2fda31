"""Find out which of etcd's voting members work, with either API version."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import SplitResult, urlsplit

from regnal.bridges.dcs.http.retry import FailoverClient, strings_in
from regnal.bridges.schema.addresses import is_loopback
from regnal.messages.contacts import DCSServer, DCSServers

_ANY_ADDRESS = ("0.0.0.0", "::")  # noqa: S104 - compared, not bound


def check_etcd_servers(
    failover: FailoverClient, identify: Callable[[str], str | None]
) -> DCSServers | None:
    """Return the voters, or None while etcd has not listed them, which a proxy never does.

    `identify` returns the member ID of the server at a URL, or None unless that server follows a
    leader. The IDs are compared because a server can have several addresses, and can advertise
    one that leads elsewhere from here.
    """
    listed = failover.members
    voters = {
        str(one.get("ID", one.get("id"))): one
        for one in (listed if isinstance(listed, list) else ())
        if isinstance(one, dict) and not one.get("isLearner")
    }
    if not voters:
        return None
    working: dict[str | None, str] = {}
    for url in failover.endpoints.in_order():
        if voters.keys() - working.keys():
            working.setdefault(identify(url), url)
    servers = (_describe(key, one, working.get(key)) for key, one in voters.items())
    return DCSServers(product="etcd", servers=tuple(servers))


def _describe(key: str, member: dict[str, Any], reached_at: str | None) -> DCSServer:
    """Prefer an address that tells other hosts where the server is."""
    urls: list[SplitResult] = []
    advertised = strings_in(member.get("clientURLs")) + strings_in(
        member.get("peerURLs")
    )
    for url in (*advertised, reached_at or ""):
        with suppress(ValueError):
            if (parts := urlsplit(url)).hostname not in (None, *_ANY_ADDRESS):
                urls.append(parts)
    works = reached_at is not None
    if not urls:
        return DCSServer(name=key, host=None, works=works)
    best = min(urls, key=lambda one: is_loopback(one.hostname or ""))
    # A server that has only loopback addresses may be behind a forwarded port.
    host = None if is_loopback(best.hostname or "") else best.hostname
    return DCSServer(name=best.netloc, host=host, works=works)
