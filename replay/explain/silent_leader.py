"""Warn that observers' journals end while the leader's daemon does not respond.

A host that is lost closes no connection, so nothing else shows its outage until its key expires.
"""

from collections.abc import Iterator, Sequence

from regnal.messages.observer import DaemonsAsked
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.explain.report import Trouble


def warn_of_silent_leader(
    evidence: Evidence, intervals: Sequence[WriteInterval]
) -> Iterator[Trouble]:
    """Yield a warning if the last polls of the current primary's daemon timed out, and no
    observer has recorded anything on its host since.
    """
    if not intervals or intervals[-1].end_evidence != "open":
        return
    leader = intervals[-1].member
    since: Timestamp | None = None
    for poll in evidence.between(intervals[-1].since, evidence.end, DaemonsAsked):
        for daemon in poll.content.daemons:
            if daemon.name == leader:
                since = (since or poll.timestamp) if daemon.port == "silent" else None
    if since is not None and not evidence.covers(leader, since):
        yield Trouble(
            code="NEWER_OUTAGE",
            text=f"the daemon of the leader {leader} has not responded since "
            f"{format_clock(since)}, and the journals end before its key expires: an outage "
            "may be in progress; check the leader",
        )
