"""Decide whether a client's address belongs to a list of hosts, or to a cluster member."""

import asyncio
import contextlib
import ipaddress
from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

from regnal.bridges.dns import cached_addresses, is_unknown_name, start_lookup
from regnal.bridges.schema.addresses import parse_ip_address
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView


async def is_listed(address: str, entries: Iterable[str], timeout: Seconds) -> bool:
    """Return True if one of the addresses, networks and host names matches `address`.

    If DNS fails or does not respond within `timeout`, a name has its last known addresses.
    """
    caller = parse_ip_address(address)
    if caller is None:
        return False
    networks = {entry: parse_network(entry) for entry in entries}
    if any(caller in network for network in networks.values() if network is not None):
        return True
    lookups = {name: start_lookup(name) for name in networks if networks[name] is None}
    if lookups:
        await asyncio.wait(map(asyncio.wrap_future, lookups.values()), timeout=timeout)
    return any(
        caller in map(parse_ip_address, cached_addresses(name))
        for name, lookup in lookups.items()
        if not is_unknown_name(lookup)
    )


def api_urls(view: ClusterView | None, *, with_absent: bool) -> dict[MemberName, str]:
    """Return the URLs of the members' REST APIs.

    An absent member has no key, as while its daemon is stopped, and has not been retired.
    """
    if view is None:
        return {}
    urls = {one.name: one.api_url for one in view.members}
    if with_absent:
        roster = view.status.roster if view.status else ()
        listed = {one.name: one.api_url for one in view.failsafe or ()}
        urls = {one.name: one.api_url for one in roster} | listed | urls
    return {name: url for name, url in urls.items() if url}


def member_hosts(view: ClusterView | None, *, with_absent: bool) -> Iterator[str]:
    """Yield the hosts of the members' REST APIs and PostgreSQL servers."""
    servers = (one.conn_url or "" for one in view.members) if view else ()
    for url in (*api_urls(view, with_absent=with_absent).values(), *servers):
        with contextlib.suppress(ValueError):
            if host := urlsplit(url).hostname:
                yield host


def parse_network(
    entry: str,
) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    """Parse an address or network. Return None for anything else, such as a host name."""
    try:
        return ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return None
