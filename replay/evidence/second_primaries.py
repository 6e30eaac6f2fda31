"""Find the periods in which a member ran a primary while another held the leader key."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from regnal.messages.base import MemberName
from regnal.messages.incidents import IncidentOpened
from regnal.messages.lease import LeaderAcquired
from regnal.replay.evidence.evidence import Evidence, StateSpan, Timestamp
from regnal.replay.evidence.minor_incident import (
    MinorIncident,
    find_last_record,
    get_span_end,
)
from regnal.replay.evidence.outages import RELATED_WINDOW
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
        yield _build(evidence, terms, span.member, span.since, span.record, how)
    for opened in evidence.between(evidence.start, evidence.end, IncidentOpened):
        member, at = opened.member, opened.timestamp
        if opened.content.what != "second_primary":
            continue
        if _has_other_leader(evidence, terms, member, at) and not any(
            one.member == member
            and one.since - RELATED_WINDOW
            < at
            < get_span_end(evidence, one) + RELATED_WINDOW
            for one in known
        ):
            how = "while the cluster was paused"
            yield _build(evidence, terms, member, at, opened.record, how)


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
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    member: MemberName,
    at: Timestamp,
    record: int,
    circumstance: str,
) -> MinorIncident:
    spans = evidence.spans_of(member, "postgres")
    ends = [
        *(span.until for span in spans if span.state == "primary"),
        *(term.started for term in terms if term.holder == member),
    ]
    ended = min((end for end in ends if end and end > at), default=evidence.end)
    seconds = min(ended, find_last_record(evidence, member, at)) - at
    length = f"at least {seconds:.1f} s" if seconds >= 0.1 else "an unknown time"
    return MinorIncident(
        kind="second_primary",
        severity="degraded",
        started=at,
        ended=ended,
        member=member,
        members=(member,),
        name=f"second-{member}-{record}",
        text=f"PostgreSQL on {member} ran as a primary without the leader key for {length} {circumstance}",
    )
