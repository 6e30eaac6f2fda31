"""Find the minor incidents in which a running primary did not serve its clients."""

from collections.abc import Iterator, Sequence
from typing import Literal

from regnal.messages.base import Seconds
from regnal.messages.host import StallNoticed
from regnal.messages.incidents import IncidentOpened
from regnal.messages.service import ConfirmationChanged
from regnal.replay.evidence.decoding import StandbysWatched
from regnal.replay.evidence.evidence import Evidence, MemberEvent
from regnal.replay.evidence.minor_incident import (
    MERGE_WINDOW,
    MinorIncident,
    MinorIncidentKind,
    describe_length,
    format_names,
)
from regnal.replay.evidence.service_record import (
    Interruption,
    find_interruptions,
    has_record,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.write_intervals import find_write_intervals

MIN_DURATION: Seconds = 1.5
"""Shortest interruption that is an incident, so that two probes have seen it."""


def find_service_incidents(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    for interval in find_write_intervals(evidence, terms):
        for one in find_interruptions(evidence, interval):
            if one.until - one.since >= MIN_DURATION and _is_notable(evidence, one):
                yield _build_incident(one)
    yield from _find_unmeasured_waits(evidence)


def _is_notable(evidence: Evidence, one: Interruption) -> bool:
    """Return False for a new cluster's wait for its first standby, and for a lack of results
    that a stall of the daemon explains.
    """
    change = one.main.content
    if change.state == "unknown":
        since, until = one.earliest, one.until + MERGE_WINDOW
        return evidence.first(since, until, StallNoticed, member=one.member) is None
    if change.obstacle != "standbys" or change.standbys:
        return True
    return evidence.first(
        evidence.start, one.since, ConfirmationChanged
    ) is not None or any(
        any(evidence.overlapping(name, "replication", "streaming", 0.0, one.since))
        for name in evidence.members
    )


def _build_incident(one: Interruption) -> MinorIncident:
    member, change = one.member, one.main.content
    length = f"about {one.until - one.since:.1f} s"
    if not one.is_over:
        length = describe_length(one.shortest or one.until - one.since, is_over=False)
    elif not one.is_exact and one.periods[0].event.content.state != "refusing":
        length = f"between {one.shortest:.1f} and {one.until - one.earliest:.1f} s"
    kind: MinorIncidentKind = "unresponsive"
    severity: Literal["outage", "degraded"] = "outage" if one.shortest else "degraded"
    if change.obstacle == "standbys":
        kind, who = "commits_waited", "a synchronous standby"
        if change.standbys:
            severity = "degraded"
            who = f"{format_names(change.standbys)}, which did not confirm WAL"
        text = f"commits on {member} waited for {who}; the wait lasted {length}"
    elif change.obstacle == "hang":
        text = f"PostgreSQL on {member} served no new client for {length}"
    elif change.state == "stalled":
        kind = "logins_failed"
        text = f"PostgreSQL on {member} accepted no writes for {length}"
    elif change.state == "refusing":
        kind, who = "logins_failed", "every new client" if one.shortest else "clients"
        text = (
            f"PostgreSQL on {member} refused {who} for {length}; sessions that were "
            "already open may have continued"
        )
    else:
        text = (
            f"PostgreSQL on {member} answered no probe, so writes may have been "
            f"unavailable for {length}"
        )
    return MinorIncident(
        kind=kind,
        severity=severity,
        started=one.since,
        ended=one.until,
        member=member,
        members=(member, *change.standbys),
        name=f"{kind.partition('_')[0]}-{member}-{round(one.since)}",
        text=text,
        interruption=one,
    )


def _find_unmeasured_waits(evidence: Evidence) -> Iterator[MinorIncident]:
    """Yield the waits for standbys that a daemon without the record has noticed."""
    reported_at = 0.0
    events: Iterator[MemberEvent[IncidentOpened | StandbysWatched]] = evidence.between(
        evidence.start, evidence.end, IncidentOpened, StandbysWatched
    )
    for event in events:
        member, at, content = event.member, event.timestamp, event.content
        if isinstance(content, StandbysWatched):
            names = content.names
            is_quorum = evidence.settings(member, at).get("synchronous_mode") != "on"
            is_wait = len(names) > is_quorum
        else:
            names, is_wait = (), content.what == "commits_blocked"
        if not is_wait or has_record(evidence, member, at):
            continue
        if not names or at > reported_at + MERGE_WINDOW:
            who = format_names(names) or "a synchronous standby"
            yield MinorIncident(
                kind="commits_waited",
                severity="degraded" if names else "outage",
                started=at,
                ended=at,
                member=member,
                members=(member, *names),
                name=f"commits-{member}-{round(at)}",
                text=f"commits on {member} waited for {who}, for an unknown time",
            )
        reported_at = at
