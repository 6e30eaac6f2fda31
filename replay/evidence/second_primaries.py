"""Find the periods in which a member ran a primary while another held the leader key."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf

from regnal.messages.base import MemberName
from regnal.messages.incidents import IncidentOpened
from regnal.messages.lease import LeaderAcquired
from regnal.replay.evidence.evidence import Evidence, StateSpan, Timestamp
from regnal.replay.evidence.minor_incident import (
    MinorIncident,
    find_last_record,
    get_span_end,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.write_intervals import find_first_state, has_adopted_primary


def find_second_primaries(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the second primaries of a pause, and those that another program promoted or started."""
    known = dict.fromkeys(
        _find_outside_promotions(evidence, terms),
        "after a promotion outside the daemon's control",
    ) | dict.fromkeys(
        _find_outside_starts(evidence, terms),
        "after another program had started it while the daemon was down",
    )
    for span, how in known.items():
        yield _build(evidence, terms, span, how)
    for opened in evidence.between(evidence.start, evidence.end, IncidentOpened):
        member, at = opened.member, opened.timestamp
        if opened.content.what != "second_primary":
            continue
        # A slow daemon can open the incident after it has stopped that server.
        spans = [*evidence.overlapping(member, "postgres", "primary", -inf, at)]
        if spans and spans[-1] not in known:
            span = spans[-1]
            since = at if get_span_end(evidence, span) > at else span.since
            is_paused = evidence.state(member, "paused", since) == "paused"
            how = "while the cluster was paused" if is_paused else ""
            if _has_other_leader(evidence, terms, member, since):
                span = span._replace(since=since, record=opened.record)
                yield _build(evidence, terms, span, how)


def _find_outside_promotions(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[StateSpan]:
    """Yield the states in which a standby had become a primary without the lease.
    During a pause, that is the way to fail over manually.
    """
    for member, history in evidence.histories.items():
        spans = () if history.is_observed else evidence.spans_of(member, "postgres")
        for before, span in pairwise(spans):
            at = span.since
            if (
                (before.state, span.state) == ("standby", "primary")
                and evidence.state(member, "paused", at) != "paused"
                and evidence.state(member, "lease", at) != "held"
                and not evidence.first(before.since, at, LeaderAcquired, member=member)
                and _has_other_leader(evidence, terms, member, at)
            ):
                yield span


def _find_outside_starts(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[StateSpan]:
    """Yield the states in which a restarted daemon found a primary that it had not left."""
    for member, runs in evidence.runs.items():
        for run in () if evidence.histories[member].is_observed else runs:
            span = find_first_state(evidence, run)
            if (
                span is not None
                and span.state == "primary"
                and not has_adopted_primary(evidence, run)
                and _has_other_leader(evidence, terms, member, span.since)
            ):
                yield span


def _has_other_leader(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    member: MemberName,
    at: Timestamp,
) -> bool:
    return any(
        term.is_held_by(term.holder, at)
        and not evidence.is_same_server(term.holder, member)
        for term in terms
    )


def _build(
    evidence: Evidence, terms: Sequence[LeadershipTerm], span: StateSpan, how: str
) -> MinorIncident:
    member, at = span.member, span.since
    led = (one.started for one in terms if one.holder == member and one.started > at)
    ended = min((get_span_end(evidence, span), *led))
    seconds = min(ended, find_last_record(evidence, member, at)) - at
    length = f"at least {seconds:.1f} s" if seconds >= 0.1 else "an unknown time"
    return MinorIncident(
        kind="second_primary",
        severity="degraded",
        started=at,
        ended=ended,
        member=member,
        members=(member,),
        name=f"second-{member}-{span.record}",
        text=f"PostgreSQL on {member} ran as a primary without the leader key for {length} {how}".rstrip(),
    )
