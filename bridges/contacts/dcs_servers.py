"""Ask the DCS which of its servers work, and recognize those on this host."""

from contextlib import suppress

from regnal.bridges.dcs.interface import DCSUnavailable, InspectableDCS
from regnal.bridges.dns import find_addresses
from regnal.bridges.own_addresses import is_this_host
from regnal.messages.base import Seconds
from regnal.messages.contacts import DCSServers

LOOKUP_TIMEOUT: Seconds = 1.0


def check_dcs_servers(dcs: InspectableDCS, timeout: Seconds) -> DCSServers | None:
    """Return the servers, or None if their state is unknown.

    If most of them seem to be down, either their advertised addresses are unusable from here, or
    the result cannot be published before it is obsolete.
    """
    try:
        found = dcs.check_servers(timeout)
    except DCSUnavailable:
        return None
    if found is None or not found.keeps_majority():
        return None
    servers = (
        one.model_copy(update={"is_local": one.is_local or _is_local(one.host)})
        for one in sorted(found.servers, key=lambda one: one.name)
    )
    return DCSServers(product=found.product, servers=tuple(servers))


def _is_local(host: str | None) -> bool:
    if host is not None:
        with suppress(OSError):
            find_addresses(host, LOOKUP_TIMEOUT)
            return is_this_host(host)
    return False
