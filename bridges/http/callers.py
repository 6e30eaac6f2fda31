"""Decide whether a client's address belongs to a list of hosts, or to a cluster member."""

import asyncio
import contextlib
import ipaddress
from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

from regnal.bridges.dns import cached_addresses, is_unknown_name, start_lookup
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


async def is_listed(address: str, entries: Iterable[str], timeout: Seconds) -> bool:
    """Return True if one of the addresses, networks and host names matches `address`.

    If DNS fails or does not respond within `timeout`, a name has its last known addresses.
    """
    caller = parse_address(address)
    if caller is None:
        return False
    networks = {entry: parse_network(entry) for entry in entries}
    if any(caller in network for network in networks.values() if network is not None):
        return True
    lookups = {name: start_lookup(name) for name in networks if networks[name] is None}
    if lookups:
        await asyncio.wait(map(asyncio.wrap_future, lookups.values()), timeout=timeout)
    return any(
        caller in map(parse_address, cached_addresses(name))
        for name, lookup in lookups.items()
        if not is_unknown_name(lookup)
    )


def member_hosts(view: ClusterView | None, *, with_absent: bool) -> Iterator[str]:
    """Yield the hosts of the members' REST APIs and PostgreSQL servers.

    An absent member has no key, as while its daemon is stopped, and has not been retired.
    """
    if view is None:
        return
    urls = [url for one in view.members for url in (one.api_url, one.conn_url)]
    if with_absent:
        roster = view.status.roster if view.status else ()
        urls += [one.api_url for one in roster]
        urls += [one.api_url for one in view.failsafe or ()]
    for url in urls:
        with contextlib.suppress(ValueError):
            if host := urlsplit(url or "").hostname:
                yield host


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
