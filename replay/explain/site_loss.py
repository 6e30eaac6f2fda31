"""Recognize that the leader was lost together with all other members at its site.

The loss of a site with one member cannot be distinguished from the loss of a host.
"""

import math

from regnal.messages.base import MemberName, Seconds
from regnal.messages.dcs_changes import MemberLeft
from regnal.messages.frozen import replace
from regnal.messages.takeover import TakeoverDue
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.inferred_terms import DEFAULT_TTL
from regnal.replay.evidence.minor_incident import format_names
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.explain.conclusions import CUT_OFF
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.missing_leader import find_api_probes
from regnal.replay.explain.outage_context import OutageContext

SITE_LOSS_EFFECTS = ("host_lost", "leader_not_heard", CUT_OFF, "unknown")
"""The causes as which a site's loss of power or isolation appears on the leader."""


def find_site_loss(context: OutageContext, root: CauseFinding) -> CauseFinding | None:
    """Return the loss of the leader's site if it explains `root`, or else None."""
    sites = _find_sites(context)
    site = sites.get(context.member)
    lost = sorted(name for name in sites if sites[name] == site)
    if root.code not in SITE_LOSS_EFFECTS or not 1 < len(lost) < len(sites):
        return None
    finding = CauseFinding("site_lost", {"site": site, "members": lost}, root.shown_by)
    names = f"{site}: {format_names(lost)}"
    rebooted = {
        name
        for name, last in context.reboots.items()
        if abs(last - context.writes_ended) <= _get_cycle(context)
    }
    if rebooted == set(lost):
        return replace(
            finding, detail=f"{names} went down within seconds, and rebooted"
        )
    signs = _find_absences(context, lost)
    if not signs or not _was_leader_silent(context, lost):
        return None
    return replace(
        finding,
        shown_by=(*root.shown_by, *signs),
        detail=f"{names} became unreachable",
        certainty="probable",
        alternatives=root.alternatives if root.code == "unknown" else (root.code,),
        missing=root.missing,
    )


def _get_cycle(context: OutageContext) -> Seconds:
    return context.settings.get("loop_wait", MAX_QUIET_TIME) + RELATED_WINDOW


def _find_sites(context: OutageContext) -> dict[MemberName, str]:
    """Return the sites of the members that had a key before the outage."""
    evidence, before = (
        context.evidence,
        min(context.outage.started, context.just_before),
    )
    seen = {
        evidence.clocks.to_timestamp(when): sites
        for history in evidence.histories.values()
        for when, sites in history.sites
    }
    return seen.get(max((at for at in seen if at <= before), default=math.inf), {})


def _was_leader_silent(context: OutageContext, lost: list[MemberName]) -> bool:
    """Return True if the other sites lost contact with the leader itself, not only its keys."""
    for probe, port in find_api_probes(context, context.writes_ended):
        if probe.member not in lost:
            return port == "silent"
    return context.final_heartbeat is not None


def _find_absences(
    context: OutageContext, lost: list[MemberName]
) -> tuple[MemberEvent[object], ...]:
    """Return the records in which another site missed all these members together, if any:
    their keys expired within one cycle, or none responded during a takeover or soon afterward.
    """
    evidence, since, cycle = context.evidence, context.just_before, _get_cycle(context)
    statuses = [
        one for name in lost if (one := evidence.last_status(name, since + cycle))
    ]
    if any(one.state != "running" for one in statuses):
        return ()
    left = {
        one.content.member: one
        for one in evidence.between(since, _get_last_expiry(context), MemberLeft)
        if one.content.member in lost and one.member not in lost
    }
    if len(left) == len(lost):
        times = [one.timestamp for one in left.values()]
        return tuple(left.values()) if max(times) - min(times) <= cycle else ()
    due = evidence.last(since, context.end, TakeoverDue)
    if due is None or {due.content.leader, *due.content.absent} != set(lost):
        return ()
    return (due,) if all(one.timestamp < due.timestamp for one in statuses) else ()


def _get_last_expiry(context: OutageContext) -> Timestamp:
    """Return the time by which the keys of a lost site have expired."""
    return (
        context.writes_ended
        + context.settings.get("ttl", DEFAULT_TTL)
        + _get_cycle(context)
    )


def is_effect(incident: DetectedIncident, context: OutageContext) -> bool:
    """Return True if the loss of the leader's site would explain this incident of a standby."""
    if incident.kind not in ("replica_lost", "daemon_interrupted", "store_outage"):
        return False
    since = context.outage.started - _get_cycle(context)
    if not since <= incident.started <= _get_last_expiry(context):
        return False
    sites = _find_sites(context)
    return incident.ended >= context.writes_ended and all(
        name in sites and sites[name] == sites.get(context.member)
        for name in incident.minor_incidents[0].members
    )
