"""Warn that the journals end while the leader gives no sign of life.

A host that is lost closes no connection, so nothing else shows its outage until its key expires.
"""

from collections.abc import Iterator, Sequence

from regnal.messages.observer import DaemonsAsked
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.heartbeats import find_final_heartbeat
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.terms import find_terms
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.explain.report import Trouble


def warn_of_silent_leader(
    evidence: Evidence, intervals: Sequence[WriteInterval]
) -> Iterator[Trouble]:
    """Yield a warning if the current primary has fallen silent, and nothing has been recorded on
    its host since.
    """
    if not intervals or intervals[-1].end_evidence != "open":
        return
    leader = intervals[-1].member
    for since, what in _find_silences(evidence, intervals[-1]):
        if since is not None and not evidence.covers(leader, since + RELATED_WINDOW):
            yield Trouble(
                code="NEWER_OUTAGE",
                text=f"{what} since {format_clock(since)}, and the journals end before its key "
                "expires: an outage may be in progress; check the leader",
            )
            return


def _find_silences(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[tuple[Timestamp | None, str]]:
    """Yield when each kind of sign of life ended, or None if it has not, with a description."""
    leader = interval.member
    since: Timestamp | None = None
    for poll in evidence.between(interval.since, evidence.end, DaemonsAsked):
        for daemon in poll.content.daemons:
            if daemon.name == leader:
                since = (since or poll.timestamp) if daemon.port == "silent" else None
    yield since, f"the daemon of the leader {leader} has not responded"
    for term in find_terms(evidence)[-1:]:
        if term.holder == leader:
            what = f"a standby has had no heartbeat from the leader {leader}"
            yield find_final_heartbeat(evidence, term), what
    for run in evidence.runs.get(leader, ())[-1:]:
        status = evidence.last_status(leader, evidence.end)
        last = max(run.last, status.timestamp if status else run.last)
        cycle = evidence.settings(leader, last).get("loop_wait", MAX_QUIET_TIME)
        if evidence.end - last > cycle + RELATED_WINDOW:
            yield last, f"these journals show nothing of the leader {leader}"
