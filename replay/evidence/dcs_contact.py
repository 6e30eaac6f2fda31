"""Determine whether the DCS responded to a member while it did not respond to another.

A daemon records that the DCS is unreachable only when a request has timed out. A standby
sends few requests, so it can notice an outage after the leader has demoted itself, or
miss a short outage. Its state `reachable` therefore does not show a response.
"""

from regnal.messages.base import MemberName
from regnal.messages.cluster import StoreUnreachable
from regnal.replay.evidence.evidence import (
    CATCH_UP_TIME,
    Evidence,
    StateSpan,
    Timestamp,
)
from regnal.replay.evidence.inferred_terms import DEFAULT_TTL


def find_onset(evidence: Evidence, span: StateSpan) -> Timestamp:
    """Return when the fault behind a recorded state began.

    A member reports an unreachable DCS only after a timeout, so that fault is dated from
    the last response.
    """
    noticed = evidence.first(
        span.since, span.since, StoreUnreachable, member=span.member
    )
    return span.since - (0.0 if noticed is None else noticed.content.unanswered_for)


def had_no_response_since(
    evidence: Evidence, member: MemberName, since: Timestamp
) -> bool:
    """Return True if the member reported later that the DCS had not responded to it
    since that time.
    """
    report = evidence.first(since, evidence.end, StoreUnreachable, member=member)
    return (
        report is not None and report.timestamp - report.content.unanswered_for <= since
    )


def had_response_during(
    evidence: Evidence, member: MemberName, failure: StateSpan
) -> bool:
    """Return True if the member's journal shows a response from the DCS during `failure`,
    a span in which another member could not reach the DCS.

    The member must have seen a key change, or have run for `ttl` without a failed
    request.
    """
    since, run = failure.since, evidence.run_at(failure.member, failure.since)
    if run is None:
        return False
    # The members do not notice at the same time that the DCS responds again.
    until = min(failure.until or run.last, run.last) - CATCH_UP_TIME
    history = evidence.histories[member]
    changes = (
        *(key.when for key in history.leader_keys),
        *(status.seen for status in history.statuses),
    )
    if any(since < evidence.clocks.to_timestamp(when) <= until for when in changes):
        return True
    noticed_by = since + (evidence.settings(member, since).get("ttl") or DEFAULT_TTL)
    return (
        noticed_by <= until
        and evidence.covers(member, noticed_by)
        and not evidence.is_blind(member, since, noticed_by)
        and not any(
            evidence.overlapping(member, "store", "unreachable", since, noticed_by)
        )
    )
