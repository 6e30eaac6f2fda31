"""Divide a cluster's history into incidents, each with its own time window.

Every write outage (see `find_outages`) is an incident. Every other minor incident (see
`minor_incidents`) is a separate incident, unless it is part of an outage or of the
recovery from one.
"""

from collections.abc import Sequence
from typing import Literal

from regnal.actors.incidents.ids import operation_incident_id
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.minor_incident import MinorIncident, MinorIncidentKind
from regnal.replay.evidence.minor_incidents import find_minor_incidents
from regnal.replay.evidence.outages import (
    MAX_SWITCHOVER_OUTAGE,
    WriteOutage,
    find_outages,
)
from regnal.replay.evidence.restores import find_restore
from regnal.replay.evidence.service_record import Interruption
from regnal.replay.evidence.terms import find_terms

IncidentKind = Literal[
    "leader_changed",
    "primary_interrupted",
    "leaderless",
    "cluster_stopped",
    "stopped_for_restore",
    "cluster_restored",
    MinorIncidentKind,
]

IncidentSeverity = Literal["outage", "degraded", "notice"]
"""Severity of an incident.

- `outage`: clients could not write.
- `degraded`: the cluster was less safe than intended.
- `notice`: the event was requested or harmless.
"""


@frozen
class DetectedIncident:
    """A write outage or another notable event, with its time window."""

    name: str
    """Incident ID such as `reign-4711`, which is the same on every member and in every
    run.
    """

    kind: IncidentKind
    severity: IncidentSeverity
    started: Timestamp
    ended: Timestamp
    """Time at which the cluster had recovered, or the end of the journals."""

    member: MemberName
    """The affected member. For a leader change, this is the former leader."""

    successor: MemberName | None = None
    outage: WriteOutage | None = None
    """The write outage, or None if the primary stayed available."""

    minor_incidents: tuple[MinorIncident, ...] = ()
    """The minor incidents that fall within the incident's window."""

    concurrent: tuple[MinorIncident, ...] = ()
    """The faults that overlap the write outage, including those that are separate incidents."""


def find_incidents(evidence: Evidence) -> tuple[DetectedIncident, ...]:
    """Return all incidents in chronological order."""
    all_terms = find_terms(evidence)
    outages = [
        _from_outage(evidence, outage) for outage in find_outages(evidence, all_terms)
    ]
    outages = _truncate_overlaps(outages)
    rest: list[MinorIncident] = []
    minor_incidents = find_minor_incidents(evidence, all_terms)
    outages = [_add_concurrent(one, minor_incidents) for one in outages]
    for minor_incident in minor_incidents:
        owner = _find_owner(outages, minor_incident)
        if owner is None:
            rest.append(minor_incident)
        else:
            whole = outages[owner]
            outages[owner] = replace(
                whole, minor_incidents=(*whole.minor_incidents, minor_incident)
            )
    others = _group_minor_incidents(rest)
    return tuple(sorted([*outages, *others], key=lambda incident: incident.started))


CONCURRENT_KINDS = ("store_outage", "stall", "daemon_interrupted", "actor_failed")
"""The minor incidents that can lengthen an outage, and are never its effect."""


def _add_concurrent(
    incident: DetectedIncident, candidates: Sequence[MinorIncident]
) -> DetectedIncident:
    outage = incident.outage
    assert outage is not None
    since, until = outage.before.until, outage.ended or incident.ended
    found = (
        one
        for one in candidates
        if one.kind in CONCURRENT_KINDS and one.started <= until and one.ended >= since
    )
    return replace(incident, concurrent=tuple(found))


def _group_minor_incidents(found: Sequence[MinorIncident]) -> list[DetectedIncident]:
    """Return an incident for each minor incident, except that the loss of a standby leader
    includes the interruptions of its daemon and of replication.
    """
    rest, incidents = list(found), []
    for change in (one for one in found if one.kind == "standby_leader_changed"):
        effects = [
            one
            for one in rest
            if one.started <= change.ended
            and one.ended >= change.started
            and (
                one.kind == "replica_lost"
                or (one.kind == "daemon_interrupted" and one.member == change.member)
            )
        ]
        parts = (change, *effects)
        rest = [one for one in rest if one not in parts]
        incidents.append(
            replace(
                _from_minor_incident(change),
                started=min(one.started for one in parts),
                minor_incidents=parts,
            )
        )
    return [*incidents, *map(_from_minor_incident, rest)]


LEAD_TIME: Seconds = 1.0
"""A minor incident that starts at most this long before an outage belongs to that
outage.
"""


DAEMON_FAULT_KINDS = ("stall", "actor_failed")
"""The minor incidents that affect only the daemon of one member."""

FAULT_KINDS = (*DAEMON_FAULT_KINDS, "store_outage", "second_primary")
"""The minor incidents for which a member opens an incident with its own ID."""


def _find_owner(
    outages: Sequence[DetectedIncident], minor_incident: MinorIncident
) -> int | None:
    if minor_incident.kind == "wraparound":
        return None  # A change of leader neither causes nor ends it.
    for index, outage in enumerate(outages):
        if minor_incident.interruption is not None:
            if _is_counted(minor_incident.interruption, outage):
                return index
            continue
        if _is_independent(minor_incident, outage):
            continue
        if outage.started - LEAD_TIME <= minor_incident.started <= outage.ended:
            return index
        # A daemon's last record can predate its exit, so its episode may seem to start
        # earlier.
        is_same_member = (
            outage.member in minor_incident.members
            and minor_incident.kind not in ("commits_waited", "logins_failed")
        )
        if (
            is_same_member
            and minor_incident.started <= outage.started <= minor_incident.ended
        ):
            return index
    return None


def _is_counted(interruption: Interruption, incident: DetectedIncident) -> bool:
    """Return True if the interruption is a part of the incident's outage."""
    assert incident.outage is not None
    parts = filter(None, (incident.outage.prelude, incident.outage.sequel))
    return any(one.until == interruption.until for one in parts)


def _is_independent(minor_incident: MinorIncident, incident: DetectedIncident) -> bool:
    """Return True for a fault that began after writes resumed, or in the daemon of a
    member that was neither the former leader nor the successor.

    The cause and the duration of the outage do not describe such a fault.
    """
    is_fault = minor_incident.kind in (*FAULT_KINDS, "logins_failed", "leader_key_lost")
    if not is_fault or incident.outage is None:
        return False
    resumed = incident.outage.ended
    if resumed is None:
        return False
    if minor_incident.started > resumed:
        return True
    return minor_incident.kind in DAEMON_FAULT_KINDS and not any(
        member in (incident.member, incident.successor)
        for member in minor_incident.members
    )


def _truncate_overlaps(found: Sequence[DetectedIncident]) -> list[DetectedIncident]:
    """Truncate each incident's recovery period at the start of the next incident."""
    truncated = []
    for index, incident in enumerate(found):
        following = found[index + 1].started if index + 1 < len(found) else None
        ended = incident.ended if following is None else min(incident.ended, following)
        truncated.append(replace(incident, ended=max(ended, incident.started)))
    return truncated


def _was_takeover_slow(evidence: Evidence, outage: WriteOutage) -> bool:
    """Return True if a member that ran throughout took longer than a switchover may."""
    after, since = outage.after, outage.before.until
    if after is None or after.member == outage.member or outage.upgrade is not None:
        return False
    run = evidence.run_at(after.member, since)
    is_paused = evidence.state(after.member, "paused", since) == "paused"
    is_ready = run is not None and run.last >= after.since and not is_paused
    return is_ready and after.since - since > MAX_SWITCHOVER_OUTAGE


def _from_outage(evidence: Evidence, outage: WriteOutage) -> DetectedIncident:
    term = outage.term
    if outage.is_starting:
        kind: IncidentKind = "primary_interrupted"
    elif outage.successor is None:
        is_stopped = outage.is_planned and not outage.unseen_successors
        kind = "cluster_stopped" if is_stopped else "leaderless"
    elif outage.successor == outage.member:
        kind = "primary_interrupted"
    else:
        kind = "leader_changed"
    # Without the member's journal there is no record number, so use the time instead.
    name = f"write-{outage.member}-{outage.first_record or round(outage.started)}"
    if term is not None and kind in ("leader_changed", "leaderless"):
        name = term.name
    if (restore := find_restore(evidence, outage)) is not None:
        name = operation_incident_id("cluster_restored", restore.began)
        if not restore.is_accepted:
            kind = "stopped_for_restore"
        elif outage.successor is not None:
            kind = "cluster_restored"
    return DetectedIncident(
        name=name,
        kind=kind,
        severity="notice"
        if outage.is_planned and not _was_takeover_slow(evidence, outage)
        else "outage",
        started=outage.started,
        ended=outage.recovered,
        member=outage.member,
        successor=outage.successor,
        outage=outage,
    )


def _from_minor_incident(minor_incident: MinorIncident) -> DetectedIncident:
    return DetectedIncident(
        name=minor_incident.name,
        kind=minor_incident.kind,
        severity=minor_incident.severity,
        started=minor_incident.started,
        ended=minor_incident.ended,
        member=minor_incident.member,
        minor_incidents=(minor_incident,),
    )
