"""Find what else a failover needs that would fail with the leader's host.

Hosts are compared as they are written, without resolving names. The DCS servers are not
queried. One on the host of a lost member counts as lost, and any other as running.
"""

from collections.abc import Collection
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import urlsplit

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, KnownMember, MemberView
from regnal.verdict.model import CLUSTER, Finding, Observations, Severity

DCS_MAJORITY = "DCS_MAJORITY"
LOCALHOST = "localhost"

Member = MemberView | KnownMember


def members_on(host: str, view: ClusterView) -> set[MemberName]:
    return {one.name for one in view.members if _normalize(host) in _hosts_of(one)}


def find_host_problem(
    view: ClusterView,
    successor: MemberName,
    lost: Collection[Member],
    observed: Observations,
) -> Finding | None:
    """Return why no failover would follow the loss of the leader's host. A note is only a
    doubt. `lost` has the members that are absent or do not respond.
    """
    if observed.lacks_spare_voter:
        return _majority("warning", f"{observed.dcs.product} would lose its majority")
    hosts = {one.name: _hosts_of(one) for one in view.members}
    leader = hosts.get(view.leader_name or "", set())
    if leader & hosts[successor]:
        # Containers can share an address, and a trial cluster is meant to share its host.
        return Finding(
            "SHARED_HOST",
            "note",
            CLUSTER,
            f"{successor} has the same host address as the leader",
            "run each member on a host of its own",
        )
    return _find_majority_problem(view, leader, lost, observed)


def _find_majority_problem(
    view: ClusterView,
    leader: set[str],
    lost: Collection[Member],
    observed: Observations,
) -> Finding | None:
    dcs = observed.dcs
    others = {one.name: _hosts_of(one) for one in lost if one.name != view.leader_name}
    servers = [_normalize(one) for one in dcs.ensemble or dcs.hosts]
    if len(set(servers)) == 1 and not dcs.ensemble and _is_local(servers[0], view):
        # Each member probably has a server, a proxy or an agent.
        everyone = {*others, *(one.name for one in view.members)}
        if 2 * (len(others) + 1) < len(everyone):
            return _only_server_doubt(servers[0], leader, dcs.product)
        text = f"{dcs.product} would lose its majority if its servers are the members' hosts"
        return _majority("warning" if others else "note", text)
    down = {name: hosts for name, hosts in others.items() if hosts & set(servers)}
    failed = sum(one in leader.union(*down.values()) for one in servers)
    if not leader & set(servers) or 2 * failed < len(servers):
        return None
    text = f"{dcs.product} would lose its majority with the leader's host"
    if 2 * sum(one in leader for one in servers) < len(servers):
        text += (
            f", unless its server on the host of {', '.join(sorted(down))} still works"
        )
    # Two addresses may be an incomplete list.
    return _majority("warning" if dcs.ensemble else "note", text)


def _only_server_doubt(server: str, leader: set[str], product: str) -> Finding | None:
    if server not in leader:
        return None
    text = f"the only configured address of {product} is on the leader's host"
    return _majority("note", text)


def _majority(severity: Severity, text: str) -> Finding:
    remedy = "bring back any DCS server that is down, and run three of them on separate hosts"
    return Finding(DCS_MAJORITY, severity, CLUSTER, text, remedy)


def _is_local(host: str, view: ClusterView) -> bool:
    return host == LOCALHOST or bool(members_on(host, view))


def _hosts_of(member: Member) -> set[str]:
    urls = [member.api_url]
    if isinstance(member, MemberView):
        urls.append(member.conn_url)
    hosts = set()
    for url in urls:
        with suppress(ValueError):
            if host := urlsplit(url or "").hostname:
                hosts.add(_normalize(host))
    return hosts


def _normalize(host: str) -> str:
    with suppress(ValueError):
        if ip_address(host).is_loopback:
            return LOCALHOST
    return host.lower()
