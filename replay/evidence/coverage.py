"""Determine what the available journals could have recorded.

The absence of a record shows that something did not happen only if a member that would
have recorded it was running, and its journal is available.
"""

from regnal.messages.base import MemberName
from regnal.replay.evidence.evidence import Evidence, Timestamp


def find_unrecorded_members(
    evidence: Evidence, at: Timestamp
) -> tuple[MemberName, ...]:
    """Return the members of the cluster at that time whose journals are missing."""
    return tuple(sorted(evidence.members_at(at) - {*evidence.members}))


def find_end_of_watch(evidence: Evidence) -> Timestamp:
    """Return the last time at which a recorded daemon could see the leader key."""
    spans = (one for name in evidence.runs for one in evidence.spans_of(name, "store"))
    ends = (evidence.recorded_until(one) for one in spans if one.state == "reachable")
    return max(ends, default=evidence.start)


def find_truncated_members(evidence: Evidence, at: Timestamp) -> set[MemberName]:
    """Return the members whose journals end before that time with a running daemon."""
    return {
        member
        for member, runs in evidence.runs.items()
        if runs and runs[-1].run.end != "stopped" and runs[-1].last < at
    }


def is_watched_to_the_end(evidence: Evidence, at: Timestamp) -> bool:
    """Return True if a recorded daemon is running and can see the leader key when its
    journal ends, which is not before `at`, and no journal continues long after that.
    """
    return any(
        runs[-1].run.end != "stopped"
        and runs[-1].last >= max(at, evidence.end - MAX_QUIET_TIME)
        and evidence.state(member, "store", runs[-1].last) == "reachable"
        for member, runs in evidence.runs.items()
        if runs
    )


MAX_QUIET_TIME = 10.0
"""Seconds for which a running daemon may write no record (one HA cycle)."""
