"""Check that the DCS keeps a majority while a member's host is down."""

import socket
from concurrent.futures import ThreadPoolExecutor

from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.addresses import member_address
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import connect_failure, dcs_ensemble

PROBE_TIMEOUT: Seconds = 2.0


def find_majority_problem(dcs: DCSOptions, member: MemberView) -> str | None:
    """Return why the DCS needs the member's host, or None if it is not known to."""
    servers, address = dcs_ensemble(dcs), member_address(member)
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


def _addresses_of(host: str) -> set[str]:
    try:
        return {host, *(str(found[4][0]) for found in socket.getaddrinfo(host, None))}
    except OSError, UnicodeError:
        return {host}
