"""Check that the DCS keeps a majority while a member's host is down."""

import socket
from concurrent.futures import ThreadPoolExecutor

from regnal.bridges.schema.addresses import HostPort, parse_address
from regnal.cli.ctl.member_rows import member_address
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import connect_failure, dcs_endpoints

PROBE_TIMEOUT: Seconds = 2.0

SMALLEST_ENSEMBLE = 3
"""A shorter list of servers can name proxies, or only some of the servers."""


def find_majority_problem(dcs: DCSOptions, member: MemberView) -> str | None:
    """Return why the DCS needs the member's host, or None if it is not known to."""
    servers, address = _find_ensemble(dcs), member_address(member)
    if address is None:
        return None
    host = _addresses_of(address[0])
    # With the embedded Raft, the member's own daemon is one of the servers.
    local = [
        one
        for one in servers
        if dcs.section == "raft" or host & _addresses_of(one.host)
    ]
    if not local:
        return None
    with ThreadPoolExecutor(len(servers)) as pool:
        failures = list(
            pool.map(lambda one: connect_failure(one, PROBE_TIMEOUT), servers)
        )
    down = [one for one, failure in zip(servers, failures, strict=True) if failure]
    # Servers that share an address, as in a test, are assumed to belong to different members.
    remaining = len(servers) - len(down) - 1
    if all(one in down for one in local) or 2 * remaining > len(servers):
        return None
    return (
        f"the DCS would lose its majority without {member.name}, because "
        f"{', '.join(map(str, down))} cannot be reached (--allow-outage accepts that)"
    )


def _find_ensemble(dcs: DCSOptions) -> list[HostPort]:
    """Return the DCS servers, or nothing if the configuration does not show all of them."""
    if dcs.section == "raft":
        names = {dcs.options.get("self_addr"), *dcs.options.get("partner_addrs", ())}
        servers = [parse_address(name, None) for name in sorted(filter(None, names))]
    else:
        servers = dcs_endpoints(dcs)
    return servers if len(servers) >= SMALLEST_ENSEMBLE else []


def _addresses_of(host: str) -> set[str]:
    try:
        return {host, *(str(found[4][0]) for found in socket.getaddrinfo(host, None))}
    except (OSError, UnicodeError):
        return {host}
