"""Classify failed DCS requests, by the other logs or else by the errors themselves."""

import re
from collections.abc import Sequence

from regnal.messages.frozen import replace
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.explain.symptoms import DcsError, DcsFailure
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.logs.kinds import DCS_ERROR_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

ERROR_PATTERNS: tuple[tuple[str, DcsError, str], ...] = (
    (r"(?i)certificate", "certificate", "its errors mention a certificate"),
    (
        r"(?i)no (?:cluster |known )?leader|leader changed|LeaderElection|primary lessor",
        "no_leader",
        "the DCS reported that it had no leader",
    ),
    (
        r"etcdserver: (?:request timed out|too many)|Raft Internal Error",
        "overloaded",
        "the DCS reported that it could not process a request in time",
    ),
    (
        r"^(?!.*(?:127\.0\.0\.1|localhost)).*[Cc]onnection refused",
        "refused",
        "the DCS refused the connection",
    ),
)
"""Error texts that reveal more than a lack of response: pattern, meaning and detail."""


def classify_dcs_errors(
    log_timeline: LogTimeline, errors: Sequence[TimedLogEvent], until: Timestamp
) -> DcsFailure:
    """Return the symptom for one member's failed DCS requests, from the first of `errors` to
    `until`.
    """
    first = errors[0]
    for error in errors:
        if error.kind == "store_rejects":
            return DcsFailure(
                error="rejected",
                is_certain=False,
                detail=error.facts["why"],
                shown_by=(error,),
                missing=("the logs of the DCS: which request it rejected, and why",),
            )
    others = [
        event
        for event in log_timeline.between(
            first.timestamp - MAX_CYCLE_GAP, until + MAX_CYCLE_GAP
        )
        if event.member != first.member
    ]
    failed = [event for event in others if event.kind in DCS_ERROR_KINDS]
    lost = [event for event in others if event.kind == "no_store_leader"]
    healthy = [
        event
        for event in others
        if event.kind in ("follows", "leads")
        and event.timestamp <= first.timestamp
        and event.until >= until
        and all(event.member != one.member for one in failed)
    ]
    if lost and failed:
        return DcsFailure(scope="all", shown_by=(first, failed[0], lost[0]))
    if healthy and not failed and not lost:
        return DcsFailure(scope="member", shown_by=(first, healthy[0]))
    missing: tuple[str, ...] = ("the logs of the DCS: whether it had a leader",)
    if lost or (failed and not healthy):
        other = (*lost, *failed)[0]
        return DcsFailure(
            scope="all", is_certain=False, shown_by=(first, other), missing=missing
        )
    missing = ("the logs of the other members: whether they reached the DCS", *missing)
    failure = DcsFailure(is_certain=False, shown_by=(first,), missing=missing)
    for pattern, meaning, detail in ERROR_PATTERNS:
        for error in errors:
            if re.search(pattern, f"{error.text} {error.facts.get('how', '')}"):
                return replace(failure, error=meaning, detail=detail, shown_by=(error,))
    # A healthy etcd also logs slow requests, so only a slow disk counts.
    for event in others:
        if event.kind == "store_slow" and "disk" in event.facts:
            return replace(
                failure,
                error="overloaded",
                detail="etcd reported a slow disk",
                shown_by=(first, event),
            )
    return failure
