"""Date the loss of a leader from the heartbeats of its guard, as its standbys recorded them.

They do not pass through the DCS, so they remain evidence while it is down.
"""

from regnal.messages.base import MemberName, Seconds
from regnal.messages.takeover import (
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    TakeoverDue,
)
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.terms import LeadershipTerm

PUBLISH_TOLERANCE: Seconds = 1.0
"""Time by which a leader's last status can be seen after its last heartbeat."""


def find_last_heartbeat(
    evidence: Evidence, member: MemberName, since: Timestamp, until: Timestamp
) -> Timestamp | None:
    """Return the last heartbeat after `since` that a silence followed, or None."""
    received = []
    for silent in evidence.between(since, until, LeaderFellSilent):
        run = evidence.run_at(silent.member, silent.timestamp)
        at = silent.content.last_beat_at
        if silent.content.leader == member and run is not None and at is not None:
            when = run.run.started._replace(at=at)
            received.append(evidence.clocks.to_timestamp(when))
    return max((timestamp for timestamp in received if timestamp > since), default=None)


def find_final_heartbeat(evidence: Evidence, term: LeadershipTerm) -> Timestamp | None:
    """Return the heartbeat after which the leader was taken over or gave no sign of life in its
    term. Return None if there is none.
    """
    until = evidence.end if term.ended is None else term.ended
    beat = find_last_heartbeat(evidence, term.holder, term.started, until)
    if beat is None or was_taken_over_in_silence(evidence, beat, until):
        return beat
    status = evidence.last_status(term.holder, until)
    has_published = (
        status is not None
        and status.timestamp > beat + PUBLISH_TOLERANCE
        and status.role != "uninitialized"
    )
    is_back = has_published or evidence.first(beat, until, LeaderHeardAgain)
    return None if is_back or _was_heard_to_its_end(evidence, beat, until) else beat


def _was_heard_to_its_end(
    evidence: Evidence, since: Timestamp, until: Timestamp
) -> bool:
    """Return True if a standby noticed no silence before the guard reported the primary's end."""
    return any(
        evidence.first(since, until, LeaderFellSilent, member=ended.member) is None
        for ended in evidence.between(since + PUBLISH_TOLERANCE, until, LeaderEnded)
    )


def was_taken_over_in_silence(
    evidence: Evidence, since: Timestamp, until: Timestamp
) -> bool:
    """Return True if missing heartbeats led to an early takeover in that period."""
    due = evidence.last(since, until, TakeoverDue)
    return due is not None and any(
        silence.content.revision == due.content.revision
        for silence in evidence.between(since, until, LeaderFellSilent)
    )
