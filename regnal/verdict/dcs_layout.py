"""Judge the DCS servers, and what else a failover needs that would fail with the leader's host.

The members' keys say which servers work (`bridges/contacts`). A server is on a member's host if that
member says so, or if it has that member's address as it is written.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from urllib.parse import urlsplit

from regnal.actors.shared.stale_status import is_stale
from regnal.bridges.schema.addresses import is_loopback
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.contacts import DCSServer, DCSServers
from regnal.verdict.model import CLUSTER, Finding, Severity

DCS_MAJORITY = "DCS_MAJORITY"
LOCALHOST = "localhost"

_REPAIR = "start it; if it is gone for good, remove it from the DCS and add another"


def find_reporter(view: ClusterView) -> MemberView | None:
    """Return the member whose report of the DCS servers applies, or None if there is no report.

    Unless the leader reports, the worst report applies, because the key of a lost member remains.
    """
    leader = view.leader_member
    if leader is not None and leader.dcs_servers is not None:
        return leader
    return max(
        (one for one in view.members if one.dcs_servers and not is_stale(view, one)),
        key=lambda one: len(one.dcs_servers.down) if one.dcs_servers else 0,
        default=None,
    )


def reported_servers(view: ClusterView) -> DCSServers | None:
    reporter = find_reporter(view)
    return reporter.dcs_servers if reporter else None


def members_with(server: DCSServer, view: ClusterView) -> set[MemberName]:
    """Return the members on the host of one of the `reported_servers`."""
    hosts = {_normalize(server.host)} if server.host else set()
    if server.is_local and (reporter := find_reporter(view)) is not None:
        hosts = _hosts_of(reporter)
    return {one.name for one in view.members if hosts & _hosts_of(one)}


def server_findings(view: ClusterView) -> Iterator[Finding]:
    dcs = reported_servers(view)
    if dcs is not None:
        for one in dcs.down:
            text = f"the {dcs.product} server {one.name} does not work"
            yield Finding("DCS_SERVER_DOWN", "warning", "DCS", text, _REPAIR)
    elif view.leader is not None:
        yield Finding(
            "DCS_SERVERS_UNKNOWN",
            "note",
            "DCS",
            "no member knows whether all of its servers work",
            "monitor them separately; docs/verdict.md lists what each DCS reports",
        )


def find_host_problem(view: ClusterView, successor: MemberName) -> Finding | None:
    """Return why no failover would follow the loss of the leader's host. A note is only a
    doubt.
    """
    dcs = reported_servers(view)
    hosts = {one.name: _hosts_of(one) for one in view.members}
    if not hosts.get(view.leader_name or "", set()) & hosts[successor]:
        return _find_majority_problem(view, dcs, None) if dcs else None
    # Containers can share an address, and a trial cluster is meant to share its host. Each
    # member is then taken to have a server of its own.
    if dcs and len(dcs.servers) > 1 and (found := _find_majority_problem(view, dcs, 1)):
        return found
    return Finding(
        "SHARED_HOST",
        "note",
        CLUSTER,
        f"{successor} has the same host address as the leader",
        "run each member on a host of its own",
    )


def _find_majority_problem(
    view: ClusterView, dcs: DCSServers, at_most: int | None
) -> Finding | None:
    """`at_most` limits the number of servers that are lost with the leader."""
    working = [one for one in dcs.servers if one.works]
    lost = [one for one in working if view.leader_name in members_with(one, view)]
    if not dcs.keeps_majority(len(lost[:at_most])):
        text = f"{dcs.product} would lose its majority with the leader's host"
        return _majority("warning", text)
    if not dcs.keeps_majority(1) and any(one.host is None for one in working):
        text = f"{dcs.product} has no spare server, and one may be on the leader's host"
        return _majority("note", text)
    return None


def _majority(severity: Severity, text: str) -> Finding:
    remedy = "keep three DCS servers working, on separate hosts"
    return Finding(DCS_MAJORITY, severity, CLUSTER, text, remedy)


def _hosts_of(member: MemberView) -> set[str]:
    """A loopback address beside another one does not show where the member is."""
    hosts = set(filter(None, map(_host_in, (member.api_url, member.conn_url))))
    return hosts - {LOCALHOST} or hosts


@lru_cache(maxsize=4096)
def _host_in(url: str | None) -> str | None:
    """This is cached, because a verdict needs each member's host for each DCS server."""
    with suppress(ValueError):
        if host := urlsplit(url or "").hostname:
            return _normalize(host)
    return None


def _normalize(host: str) -> str:
    return LOCALHOST if is_loopback(host) else host.lower()
