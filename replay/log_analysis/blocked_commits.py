"""Find the periods in which strict synchronous mode blocked the commits of a leader."""

from math import inf
from typing import NamedTuple

from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.outages import LogOutage
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent


class BlockedCommits(NamedTuple):
    """Consecutive HA cycles in which a leader found no synchronous standby."""

    lines: tuple[TimedLogEvent, ...]
    is_over: bool
    """True if a later cycle has no such line."""

    def follows(self, outage: LogOutage) -> bool:
        """Return True if the period began when the outage's successor became the leader."""
        first = self.lines[0]
        return (
            first.member == outage.successor
            and first.timestamp <= outage.until + MAX_CYCLE_GAP
            and self.lines[-1].until >= outage.until - SAME_SECOND
        )


SAME_SECOND = 1.0


def find_blocked_commits(log_timeline: LogTimeline) -> list[BlockedCommits]:
    """Return the periods in chronological order."""
    groups: list[list[TimedLogEvent]] = []
    for line in log_timeline.between(-inf, inf, "lacks_standby"):
        last = groups[-1][-1] if groups else None
        if (
            last
            and last.member == line.member
            and line.timestamp - last.until <= MAX_CYCLE_GAP
        ):
            groups[-1].append(line)
        else:
            groups.append([line])
    found = []
    for lines in groups:
        later = log_timeline.first(
            lines[-1].until + SAME_SECOND,
            inf,
            "leads",
            "follows",
            member=lines[-1].member,
        )
        found.append(BlockedCommits(tuple(lines), is_over=later is not None))
    return found
