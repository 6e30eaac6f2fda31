"""Check that the DCS keeps a majority while a member's host is down."""

import socket
from concurrent.futures import ThreadPoolExecutor

from regnal.bridges.schema.addresses import HostPort
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.contacts import DCSServer, DCSServers
from regnal.operations.addresses import member_address
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import connect_failure, dcs_ensemble
from regnal.verdict.dcs_layout import members_with, reported_servers

PROBE_TIMEOUT: Seconds = 2.0


def find_majority_problem(
    options: DCSOptions, view: ClusterView, member: MemberView
) -> str | None:
    """Return why the DCS needs the member's host while one of its servers is down, or None."""
    dcs = reported_servers(view) or _probe_configured_servers(options)
    # Servers that share an address, as in a test, are assumed to belong to different members.
    if dcs is None or not dcs.down or dcs.keeps_majority(1):
        return None
    # With the embedded Raft, the member's own daemon is one of the servers.
    if options.section != "raft" and not any(
        one.works and _may_share_host(one, view, member) for one in dcs.servers
    ):
        return None
    return (
        f"the DCS would lose its majority without {member.name}, because "
        f"{', '.join(one.name for one in dcs.down)} cannot be reached (--allow-outage accepts that)"
    )


def _probe_configured_servers(options: DCSOptions) -> DCSServers | None:
    """Replace the members' report, which Patroni and some DCS setups do not provide."""

    def probe(server: HostPort) -> DCSServer:
        works = not connect_failure(server, PROBE_TIMEOUT)
        return DCSServer(name=str(server), host=server.host, works=works)

    if not (servers := dcs_ensemble(options)):
        return None
    with ThreadPoolExecutor(len(servers)) as pool:
        return DCSServers(
            product=options.section, servers=tuple(pool.map(probe, servers))
        )


def _may_share_host(server: DCSServer, view: ClusterView, member: MemberView) -> bool:
    if server.host is None or member.name in members_with(server, view):
        return True
    address = member_address(member)
    return bool(address and _addresses_of(address[0]) & _addresses_of(server.host))


def _addresses_of(host: str) -> set[str]:
    try:
        return {host, *(str(found[4][0]) for found in socket.getaddrinfo(host, None))}
    except OSError, UnicodeError:
        return {host}
