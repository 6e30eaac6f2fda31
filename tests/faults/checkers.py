"""Pure functions that find anomalies and outages in a history of operations.

`test_checkers.py` tests each of them with a faulty history.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from tests.faults.history import ClientOperation

WRITES = ("append", "write", "probe")

NOTICEABLE_GAP = 0.5
"""Seconds. Shorter gaps between commits also occur without a fault on a busy machine."""


def lost_rows(
    history: Iterable[ClientOperation], present: frozenset[int]
) -> tuple[int, ...]:
    """Return the rows that were acknowledged but are missing."""
    return tuple(
        one.number
        for one in history
        if one.kind == "append"
        and one.result == "acknowledged"
        and one.number not in present
    )


def phantom_rows(
    history: Iterable[ClientOperation], present: frozenset[int]
) -> tuple[int, ...]:
    """Return the rows that exist although their insert failed or was never sent."""
    results = {one.number: one.result for one in history if one.kind == "append"}
    return tuple(
        sorted(row for row in present if results.get(row, "failed") == "failed")
    )


@dataclass(frozen=True, slots=True)
class SplitBrain:
    """A server acknowledged a write after a server on a later timeline had done so."""

    old: str
    new: str
    since: float
    """Monotonic time of the new primary's first acknowledgment."""

    until: float
    """End of the last write on the old primary that started after `since`."""

    writes: int
    """Number of writes that the old primary acknowledged meanwhile, including local
    commits.
    """


def find_split_brains(history: Iterable[ClientOperation]) -> tuple[SplitBrain, ...]:
    """Find periods with two primaries.

    Every promotion starts a new timeline. There were two primaries if a write started
    after a write on a later timeline had finished, or if two servers wrote on the same
    timeline.
    """
    writes = [
        one
        for one in history
        if one.kind in WRITES and one.result == "acknowledged" and one.timeline
    ]
    first: dict[tuple[int, str], float] = {}
    for one in sorted(writes, key=lambda one: one.ended):
        first.setdefault((one.timeline or 0, one.server), one.ended)
    found: dict[tuple[str, str], SplitBrain] = {}
    for one in writes:
        for (timeline, server), since in first.items():
            is_later = timeline > (one.timeline or 0) or (
                timeline == one.timeline
                and since
                > first[timeline, one.server]  # the earlier writer is the old one
            )
            if not is_later or server == one.server or one.began <= since:
                continue
            known = found.get((one.server, server))
            found[one.server, server] = SplitBrain(
                old=one.server,
                new=server,
                since=min(since, known.since) if known else since,
                until=max(one.ended, known.until) if known else one.ended,
                writes=known.writes + 1 if known else 1,
            )
    return tuple(found.values())


@dataclass(frozen=True, slots=True)
class StaleRead:
    """A read returned a value older than one that was already acknowledged."""

    register: int
    read: int
    acknowledged: int
    server: str
    at: float


def stale_reads(history: Sequence[ClientOperation]) -> tuple[StaleRead, ...]:
    """Find violations of linearizability.

    Each register has one writer and its value only grows, so a read that starts after
    an acknowledgment must return at least that value.
    """
    ends: defaultdict[int, list[float]] = defaultdict(list)
    highest: defaultdict[int, list[int]] = defaultdict(list)
    for one in sorted(history, key=lambda one: one.ended):
        if one.kind == "write" and one.result == "acknowledged" and one.value:
            before = highest[one.number][-1] if highest[one.number] else 0
            ends[one.number].append(one.ended)
            highest[one.number].append(max(before, one.value))
    found = []
    for one in history:
        if one.kind != "read" or one.result != "acknowledged" or one.value is None:
            continue
        index = bisect_right(ends[one.number], one.began)
        if index and one.value < highest[one.number][index - 1]:
            known = highest[one.number][index - 1]
            found.append(StaleRead(one.number, one.value, known, one.server, one.began))
    return tuple(found)


@dataclass(frozen=True, slots=True)
class WriteGap:
    """An interval in which no insert was acknowledged."""

    since: float
    seconds: float


def longest_outage(
    history: Iterable[ClientOperation], since: float, until: float
) -> WriteGap:
    """Return the longest gap between acknowledgments that overlaps this interval.

    If no acknowledgment follows, the gap ends at `until`.
    """
    commits = (
        one.ended
        for one in history
        if one.kind == "append" and one.result == "acknowledged"
    )
    return max(_write_gaps(commits, since, until), key=lambda gap: gap.seconds)


def total_outage(
    commits: Iterable[float], since: float, until: float, pause: float = 0.0
) -> float:
    """Return the sum of the longest gap and all others of at least `NOTICEABLE_GAP`.

    `pause` is the time for which the client itself waits after each commit.
    """
    gaps = (max(gap.seconds - pause, 0) for gap in _write_gaps(commits, since, until))
    *others, longest = sorted(gaps)
    return longest + sum(gap for gap in others if gap >= NOTICEABLE_GAP)


def _write_gaps(commits: Iterable[float], since: float, until: float) -> list[WriteGap]:
    ends = sorted(commits)
    before = ends[: bisect_right(ends, since)][-1:] or [since]
    within = [end for end in ends if since < end <= until]
    after = ends[bisect_right(ends, until) :][:1] or [until]
    return [
        WriteGap(one, other - one) for one, other in pairwise(before + within + after)
    ]


@dataclass(frozen=True, slots=True)
class WritableInterval:
    """Wall-clock interval in which a server accepted writes, from its log or journal."""

    server: str
    since: float
    until: float | None
    """None if the end was not recorded."""


def overlaps(
    intervals: Iterable[WritableInterval], tolerance: float = 0.0
) -> tuple[tuple[WritableInterval, WritableInterval], ...]:
    """Return pairs of servers that were both writable for more than `tolerance`
    seconds.

    Intervals without an end are ignored.
    """
    ended = sorted(
        (one for one in intervals if one.until is not None), key=lambda one: one.since
    )
    return tuple(
        (one, other)
        for index, one in enumerate(ended)
        for other in ended[index + 1 :]
        if one.server != other.server
        and one.until is not None
        and other.since < one.until - tolerance
    )
