"""Judge what the members report about each other's REST API."""

from collections.abc import Iterator

from regnal.actors.shared.stale_status import is_stale
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.contacts import ContactFailure, UnreachableMember
from regnal.verdict.model import Finding

_REMEDIES: dict[ContactFailure, str] = {
    "silent": "check its host, its daemon and the network; elections need its REST API",
    "address": "set its restapi.connect_address to an address that leads only to it, "
    "and reload; elections need its REST API",
    "certificate": "check its daemon, and the certificates in restapi and ctl on both sides; "
    "elections need its REST API",
    "password": "give all members the same restapi.authentication; failsafe mode and "
    "regnalctl need it",
}


def is_silent(view: ClusterView, member: MemberView) -> bool:
    """Return True if the member has probably been lost, although its key remains.

    A member that complains in turn has outlived the fault. Any complaint counts against a standby,
    but only that of every running Regnal member against the leader.
    """
    accusers = {
        name
        for name, report in _reports_on(view, member)
        if report.failure == "silent" and not member.cannot_query(name)
    }
    if member.name != view.leader_name:
        return bool(accusers)
    others = (m for m in view.members if m != member and m.runs_regnal and m.is_running)
    return bool(accusers) and all(one.name in accusers for one in others)


def contact_findings(view: ClusterView, member: MemberView) -> Iterator[Finding]:
    """Yield one finding for each kind of failure that other members report of this one."""
    for failure, remedy in _REMEDIES.items():
        reports = [(n, r) for n, r in _reports_on(view, member) if r.failure == failure]
        if reports:
            names, error = ", ".join(name for name, _ in reports), reports[0][1].error
            text = f"{names} could not use its REST API: {error}"
            yield Finding("MEMBER_UNREACHABLE", "warning", member.name, text, remedy)


def _reports_on(
    view: ClusterView, member: MemberView
) -> Iterator[tuple[MemberName, UnreachableMember]]:
    for other in view.members:
        for report in other.unreachable:
            if report.name == member.name and not is_stale(view, other):
                yield other.name, report
