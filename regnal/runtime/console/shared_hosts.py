"""Find what else a failover needs that would fail with the leader's host.

Hosts are compared as they are written, without resolving names. The DCS servers are not
queried, and the configuration can list only some of them, or proxies. The result is
therefore a doubt, and its absence is no proof that the DCS survives.
"""

from collections.abc import Sequence
from contextlib import suppress
from urllib.parse import urlsplit

from regnal.bridges.http.auth import is_loopback
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import dcs_endpoints, dcs_ensemble


def configured_dcs_hosts(options: DCSOptions) -> list[str]:
    """Return the host of each DCS server in the configuration."""
    try:
        return [one.host for one in dcs_endpoints(options)]
    except ValueError:
        return []  # the DCS client reports an invalid address


def ensemble_hosts(options: DCSOptions) -> list[str]:
    """Return the host of each DCS server, if the configuration seems to list all of them."""
    try:
        return [one.host for one in dcs_ensemble(options)]
    except ValueError:
        return []


def members_on(host: str, view: ClusterView) -> set[MemberName]:
    return {one.name for one in view.members if _normalize(host) in _hosts_of(one)}


def describe_doubt(
    view: ClusterView,
    successor: MemberName,
    responding: set[MemberName],
    dcs_hosts: Sequence[str],
) -> str | None:
    """Return why the takeover may fail, or None if the addresses show no reason."""
    hosts = {one.name: _hosts_of(one) for one in view.members}
    lost = hosts.get(view.leader_name or "", set())
    if lost & hosts[successor]:
        return f"{successor} has the same host address as the leader"
    remaining = {one for name in responding for one in hosts[name]} - lost
    servers = [_normalize(one) for one in dcs_hosts]
    if lost.intersection(servers):
        surviving = sum(one in remaining for one in servers)
        if 2 * surviving <= len(servers):
            return (
                "the leader's host has a configured DCS address, and the other members "
                "that respond do not have a majority of these addresses"
            )
    # With a local address, each member probably has a server, a proxy or an agent.
    has_majority = 2 * len(responding - {view.leader_name}) > len(hosts)
    if set(servers) == {"localhost"} and not has_majority:
        return (
            "the DCS address is local, so its servers may run on the members' hosts, "
            "and the other members that respond are no majority"
        )
    return None


def _hosts_of(member: MemberView) -> set[str]:
    hosts = set()
    for url in (member.api_url, member.conn_url):
        with suppress(ValueError):
            if host := urlsplit(url or "").hostname:
                hosts.add(_normalize(host))
    return hosts


def _normalize(host: str) -> str:
    return "localhost" if is_loopback(host) else host.lower()
