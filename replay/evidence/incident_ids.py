"""Match the incident IDs that members assigned at the time with the detected incidents.

Each ID belongs to at most one incident, which must be of the same kind and about the same
member. Closeness in time is not enough, because incidents can follow within seconds.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from regnal.actors.incidents.ids import term_incident_id
from regnal.messages.base import Seconds
from regnal.messages.incidents import IncidentOpened
from regnal.replay.evidence.evidence import Evidence, MemberEvent
from regnal.replay.evidence.incidents import FAULT_KINDS, DetectedIncident
from regnal.replay.evidence.minor_incident import MinorIncident
from regnal.replay.evidence.terms import LeadershipTerm

OPENING_DELAY: Seconds = 3.0
"""Time after the end of an incident within which a member may still open it."""


def match_recorded_ids(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    incidents: Sequence[DetectedIncident],
) -> dict[str, tuple[str, ...]]:
    """Return the IDs under which members opened each incident, by its name."""
    found: dict[str, set[str]] = defaultdict(set)
    matched: set[str] = set()
    for opened in evidence.between(evidence.start, evidence.end, IncidentOpened):
        name = opened.content.incident
        owner = None if name in matched else _find_owner(opened, terms, incidents)
        if owner is not None:
            matched.add(name)
            found[owner.name].add(name)
    return {name: tuple(sorted(ids)) for name, ids in found.items()}


def find_end_of_term(
    term: LeadershipTerm, incidents: Sequence[DetectedIncident]
) -> DetectedIncident | None:
    """Return the incident in which the term ended, or None if there is none."""
    ended = term.ended
    if ended is None:
        return None
    named = _last(
        one
        for one in incidents
        if term.name in (one.name, *(minor.name for minor in one.minor_incidents))
    )
    return named or _last(
        one
        for one in incidents
        if one.outage is not None
        and one.started - OPENING_DELAY <= ended <= one.ended
        and (one.member == term.holder or one.started <= term.started)
    )


def _find_owner(
    opened: MemberEvent[IncidentOpened],
    terms: Sequence[LeadershipTerm],
    incidents: Sequence[DetectedIncident],
) -> DetectedIncident | None:
    at, what = opened.timestamp, opened.content.what
    if what == "reign_ended":
        for term in terms:
            if opened.content.incident in [*map(term_incident_id, term.revisions)]:
                return find_end_of_term(term, incidents)
    kind = "commits_waited" if what == "commits_blocked" else what
    if kind in (*FAULT_KINDS, "commits_waited"):
        return _last(
            one
            for one in incidents
            for minor in (*one.minor_incidents, *_find_own_faults(one, opened))
            if minor.kind == kind
            and opened.member in minor.members
            and minor.started <= at <= minor.ended + OPENING_DELAY
        )
    # A daemon that was down learns of its fencing, or of the end of its term, only when
    # it starts again.
    may_be_late = what in ("fenced", "reign_ended")
    return _last(
        one
        for one in incidents
        if one.outage is not None
        and (what == "cluster_restored" or one.member == opened.content.member)
        and one.started <= at
        and (at <= one.ended + OPENING_DELAY or (may_be_late and _was_unseen(one)))
    )


def _find_own_faults(
    incident: DetectedIncident, opened: MemberEvent[IncidentOpened]
) -> tuple[MinorIncident, ...]:
    """Return the concurrent faults if the former leader opened the ID during this incident."""
    is_own = incident.member == opened.member and incident.started <= opened.timestamp
    return incident.concurrent if is_own else ()


def _was_unseen(incident: DetectedIncident) -> bool:
    """Return True if the member's daemon did not observe the start of the outage."""
    outage = incident.outage
    return outage is not None and outage.before.end_evidence != "observed"


def _last(incidents: Iterable[DetectedIncident]) -> DetectedIncident | None:
    return max(incidents, key=lambda one: one.started, default=None)
