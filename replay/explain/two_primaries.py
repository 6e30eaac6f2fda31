"""Warn that two members accepted writes at the same time, or may have."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from regnal.messages.base import MemberName, Seconds
from regnal.messages.host import StallNoticed
from regnal.replay.evidence.decoding import is_synchronous
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.inferred_terms import find_late_wal
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.evidence.write_intervals import (
    SplitBrain,
    close_recorded_intervals,
    find_split_brains,
    get_stall_duration,
)
from regnal.replay.explain.report import Trouble

HANDOVER_OVERLAP: Seconds = RELATED_WINDOW
"""Time that a journal may take to show that a former leader has stopped."""


def warn_of_two_primaries(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    intervals: Sequence[WriteInterval],
    incidents: Sequence[DetectedIncident],
) -> list[Trouble]:
    closed = close_recorded_intervals(intervals, evidence)
    warnings = [
        _warn(
            f"{' and '.join(overlap.members)} {_describe_overlap(evidence, overlap)} from "
            f"{format_clock(overlap.since)} for {overlap.until - overlap.since:.2f} s"
            f"{_qualify_period(evidence, overlap.members)}: "
            f"{_advise_on_split_brain(evidence, terms, overlap)}",
            _find_incident_at(overlap.since, incidents),
        )
        for overlap in find_split_brains(closed)
    ]
    warnings += map(
        _warn, _describe_unfenced_primaries(evidence, terms, intervals, closed)
    )
    for before, after in pairwise(intervals):
        if reason := _find_sign_of_overlap(evidence, terms, before, after):
            has_rejoined = _has_rejoined(evidence, before.member, before.until)
            text = (
                f"{before.member} and {after.member} may both have accepted writes, because "
                f"{reason}: {describe_stray_writes(before.member, has_rejoined=has_rejoined)}"
            )
            warnings.append(_warn(text, _find_incident_at(after.since, incidents)))
    return warnings


def _describe_overlap(evidence: Evidence, overlap: SplitBrain) -> str:
    """Return what the two members did. In synchronous mode, a primary that has lost its
    standbys acknowledges no commit.
    """
    if is_synchronous(evidence.settings(evidence.members[0], overlap.since)):
        return "both ran as primaries, and may both have accepted writes,"
    return "both accepted writes"


def _advise_on_split_brain(
    evidence: Evidence, terms: Sequence[LeadershipTerm], overlap: SplitBrain
) -> str:
    """Return what becomes of the writes of the member that did not have the leader key."""
    holders = [one.holder for one in terms if one.started <= overlap.until]
    for member in overlap.members:
        if holders[-1:] != [member] and _has_rejoined(evidence, member, overlap.until):
            return describe_stray_writes(member, has_rejoined=True)
    return "compare their data for that period before a rewind discards the difference"


def _has_rejoined(evidence: Evidence, member: MemberName, since: Timestamp) -> bool:
    return any(
        status.role == "replica" and status.timestamp > since
        for status in evidence.published.get(member, ())
    )


def _warn(text: str, incident: str | None = None) -> Trouble:
    return Trouble(code="TWO_PRIMARIES", text=text, incident=incident)


def _find_incident_at(
    at: Timestamp, incidents: Sequence[DetectedIncident]
) -> str | None:
    """Return the ID of the incident in which a member became a primary at that time."""
    return next(
        (
            one.name
            for one in reversed(incidents)
            if one.kind in ("leader_changed", "second_primary")
            and one.started - RELATED_WINDOW <= at <= one.ended + RELATED_WINDOW
        ),
        None,
    )


def _qualify_period(evidence: Evidence, members: Sequence[MemberName]) -> str:
    """Return a caveat if an observer's polls date the period, or else an empty string."""
    histories = (evidence.histories.get(member) for member in members)
    if any(history is not None and history.is_observed for history in histories):
        return ", as polled, so probably from a little earlier"
    return ""


def describe_stray_writes(former: MemberName, *, has_rejoined: bool) -> str:
    """Return what becomes of the writes that a former leader accepted after a failover."""
    if has_rejoined:
        return (
            f"{former} has become a standby since, and such writes on it are lost if it "
            "was rewound or reinitialized"
        )
    return (
        f"such writes on {former} are lost when it follows the new leader; save them "
        "before it is rewound or reinitialized"
    )


def _describe_unfenced_primaries(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    intervals: Sequence[WriteInterval],
    closed: Sequence[WriteInterval],
) -> Iterator[str]:
    """Describe each former leader whose journal ends while it accepts writes.

    `closed` is the result of `close_recorded_intervals`.
    """
    if not terms:
        return
    leader = terms[-1]
    for one, known in zip(intervals, closed, strict=True):
        is_open = one.end_evidence == "open" and known is not one
        if (
            is_open
            and leader.holder != one.member
            # A slow watch can show the terms in another order.
            and evidence.state(one.member, "lease", known.until) != "held"
            and known.until > leader.started + HANDOVER_OVERLAP
        ):
            yield (
                f"{one.member} still ran as a primary at {format_clock(known.until)}, when "
                f"its journal ends, although {leader.holder} was the leader: stop "
                f"PostgreSQL on {one.member}"
            )


def _find_sign_of_overlap(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    before: WriteInterval,
    after: WriteInterval,
) -> str | None:
    """Return what suggests an overlap of two intervals of which one is only inferred, or None."""
    if before.member == after.member:
        return None
    until = format_clock(before.until)
    # A guard stops PostgreSQL before the key expires.
    is_guarded = evidence.runs_regnal(before.member) and all(
        evidence.settings(member, before.until).get("guard")
        for member in evidence.members
    )
    if (
        before.end_evidence == "last_sign"
        and not is_guarded
        and any(
            term.holder == before.member
            and find_late_wal(evidence, term) == before.until
            for term in terms
        )
    ):
        return (
            f"{before.member} still sent WAL after {until}, and no journal shows that its "
            "PostgreSQL stopped"
        )
    if (
        before.end_evidence in ("observed", "fenced")
        and before.until > after.since + HANDOVER_OVERLAP
        and not evidence.covers(after.member, after.since)
    ):
        return (
            f"{before.member} was a primary until {until}, and {after.member} had taken over "
            f"by {format_clock(after.since)}"
        )
    return _find_primary_after_stall(evidence, before, after)


def _find_primary_after_stall(
    evidence: Evidence, before: WriteInterval, after: WriteInterval
) -> str | None:
    """Return a reason if `before` ends at a stall of its observer, and PostgreSQL may have
    resumed with the observer after the failover. Otherwise return None.
    """
    member = before.member
    if before.end_evidence != "still" or not evidence.histories[member].is_observed:
        return None
    stall = evidence.first(after.since, evidence.end, StallNoticed, member=member)
    if stall is None or stall.timestamp - get_stall_duration(stall) > after.since:
        return None
    return (
        f"the observer on {member} did not run until {format_clock(stall.timestamp)}, after "
        f"{after.member} had taken over, and the primary may have resumed with it"
    )
