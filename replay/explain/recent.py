"""Find the latest incident without reading all of a large journal."""

from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from math import inf
from pathlib import Path
from typing import NamedTuple

from regnal.journal.hlc import format_wall_time
from regnal.journal.paths import Segment, list_segments
from regnal.journal.segment_input import segment_start_time
from regnal.messages.base import Bytes
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.wall_clock import format_clock, parse_wall_time
from regnal.replay.explain.investigation import AFTERMATH_PERIOD, Investigation
from regnal.replay.explain.journal_index import JournalIndex, read_index
from regnal.replay.explain.report import Trouble

SMALL_JOURNAL: Bytes = 4 << 20
"""Size on disk up to which the journals are always read completely."""

GROWTH = 3
"""Factor by which the number of segments grows between two attempts."""

MAX_INDEXED_PERIODS = 10
"""Number of periods from the index that are tried before the journals are read in order."""


class Period(NamedTuple):
    """The part of the journals that one attempt reads."""

    since: Timestamp
    until: Timestamp = inf

    def describe_rest(self) -> str:
        text = f"records before {format_clock(self.since, with_date=True)[:-4]}"
        if self.until == inf:
            return f"{text} UTC were not examined; --list reads them all"
        return (
            f"{text} and after {format_clock(self.until, with_date=True)[:-4]} UTC were not "
            "examined, because no member recorded an unplanned incident later; --list reads them "
            "all, and shows any later planned outage"
        )


Analyze = Callable[[str | None, str | None], Investigation]
"""A function that reads the journals between two times. None leaves that end open."""


def investigate_latest(
    directories: Collection[Path], analyze: Analyze
) -> Investigation:
    """Return an investigation of enough records to select and report `latest`.

    Any serious incident precedes a more recent planned change, so journals without one are read
    completely. Raises OSError.
    """
    journals = [list_segments(directory) for directory in directories]
    if (
        sum(one.path.stat().st_size for each in journals for one in each)
        > SMALL_JOURNAL
    ):
        for period, changed_at in _choose_periods(directories, max(journals, key=len)):
            found = analyze(_format(period.since), _format(period.until))
            if _is_conclusive(found, period, changed_at):
                note = Trouble(code="RECENT_RECORDS_ONLY", text=period.describe_rest())
                found.problems += (note,)
                return found
    return analyze(None, None)


def _format(at: Timestamp) -> str | None:
    return None if at == inf else format_wall_time(round(at * 1_000_000))


def _choose_periods(
    directories: Collection[Path], segments: Sequence[Segment]
) -> Iterator[tuple[Period, Timestamp]]:
    """Yield the last segment, the periods that the index names, and then ever more segments.

    Each comes with the time of the last change of leader that it may not show.
    """
    tails = _list_tails(segments)
    for last in islice(tails, 1):
        yield last, -inf
        if (index := read_index(directories)) is not None:
            for period in islice(_list_indexed(index, last), MAX_INDEXED_PERIODS):
                yield period, index.leader_changed_at
    yield from ((tail, -inf) for tail in tails)


def _list_tails(segments: Sequence[Segment]) -> Iterator[Period]:
    """Yield ever longer periods, each from just after the start of a segment to the end."""
    count = 1
    while count * GROWTH <= len(segments):
        if start := segment_start_time(segments[-count]):
            yield Period(parse_wall_time(start) + 0.001)
        count *= GROWTH


def _list_indexed(index: JournalIndex, last: Period) -> Iterator[Period]:
    """Yield the surroundings of each unplanned incident and each start of a daemon, newest
    first. A start may follow an outage that no daemon survived to record.
    """
    periods: list[Period] = []
    for began, ended in sorted(index.events, key=lambda one: one[1], reverse=True):
        period = Period(began - 2 * AFTERMATH_PERIOD, ended + AFTERMATH_PERIOD)
        if periods and period.until >= periods[-1].since:
            later = periods.pop()
            period = Period(min(period.since, later.since), later.until)
        periods.append(period)
    for period in periods:
        yield period if period.until < last.since else Period(period.since)


def _is_conclusive(found: Investigation, period: Period, changed_at: Timestamp) -> bool:
    """Return True if the period has the latest serious incident, with its cause and its end."""
    serious = found.find_serious()
    if not serious or serious[-1].started < period.since + AFTERMATH_PERIOD:
        return False
    incident = serious[-1]
    if period.until == inf:
        return True
    # What a former leader has lost shows only when it is back.
    runs = found.evidence.runs.get(incident.member)
    is_over = incident.ended < found.evidence.end and (
        not runs or runs[-1].last > incident.ended
    )
    return is_over and (incident.severity == "outage" or incident.started > changed_at)
