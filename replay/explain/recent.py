"""Find the latest incident without reading all of a large journal."""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import islice
from math import inf
from pathlib import Path
from typing import NamedTuple

from regnal.journal.hlc import format_wall_time
from regnal.journal.paths import Segment, list_segments
from regnal.journal.segment_input import segment_start_time
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.wall_clock import format_clock, parse_wall_time
from regnal.replay.explain.investigation import AFTERMATH_PERIOD, Investigation
from regnal.replay.explain.journal_index import IndexedEvent, JournalIndex, read_index
from regnal.replay.explain.report import Trouble

SMALL_JOURNAL = 10_000
"""Number of records before the last segments up to which the journals are always read completely."""

EARLIER_OUTAGES = 2
"""Number of complete outages that suffice as the context of an outage. In a rapid series of
incidents, that is much less than `AFTERMATH_PERIOD`.
"""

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
    if sum(each[-1].first - each[0].first for each in journals if each) > SMALL_JOURNAL:
        outage_at = -inf
        for period, changed_at in _choose_periods(directories, max(journals, key=len)):
            if period.until < outage_at:
                continue  # It could only show an older incident.
            found = analyze(_format(period.since), _format(period.until))
            if _is_conclusive(found, period, changed_at):
                note = Trouble(code="RECENT_RECORDS_ONLY", text=period.describe_rest())
                found.problems += (note,)
                return found
            outages = (one for one in found.incidents if one.severity == "outage")
            outage_at = max([outage_at, *(one.started for one in outages)])
    return analyze(None, None)


def _format(at: Timestamp) -> str | None:
    return None if at == inf else format_wall_time(round(at * 1_000_000))


def _choose_periods(
    directories: Collection[Path], segments: Sequence[Segment]
) -> Iterator[tuple[Period, Timestamp]]:
    """Yield the last segment, the periods that the index names, and then ever more segments. The
    last segment is not tried alone if the first of those periods extends to the end.

    Each comes with the time of the last change of leader that it may not show.
    """
    last = Period(parse_wall_time(segment_start_time(segments[-1]) or "") + 0.001)
    index = read_index(directories)
    indexed = (
        list(islice(_list_indexed(index, last), MAX_INDEXED_PERIODS)) if index else []
    )
    if not indexed or indexed[0].until != inf:
        yield last, -inf
    if index is not None:
        yield from ((period, index.leader_changed_at) for period in indexed)
    yield from ((tail, -inf) for tail in _list_tails(segments))


def _list_tails(segments: Sequence[Segment]) -> Iterator[Period]:
    """Yield ever longer periods, each from just after the start of a segment to the end."""
    count = GROWTH
    while count * GROWTH <= len(segments):
        if start := segment_start_time(segments[-count]):
            yield Period(parse_wall_time(start) + 0.001)
        count *= GROWTH


def _list_indexed(index: JournalIndex, last: Period) -> Iterator[Period]:
    """Yield the surroundings of each unplanned incident and each start of a daemon, newest
    first. A start may follow an outage that no daemon survived to record.
    """
    periods: list[Period] = []
    has_outage = False
    for event in sorted(index.events, key=lambda one: one.ended, reverse=True):
        period = Period(_find_start(index, event), event.ended + AFTERMATH_PERIOD)
        if periods and period.until >= periods[-1].since:
            later = periods[-1] if has_outage else periods.pop()
            period = Period(min(period.since, later.since), later.until)
        periods.append(period)
        has_outage = event.is_outage
    for period in periods:
        yield period if period.until < last.since else Period(period.since)


def _find_start(index: JournalIndex, event: IndexedEvent) -> Timestamp:
    """Return the time from which to read for the context of the event."""
    # The first interruption is only read in part.
    position = bisect_left(index.interruptions, event.began) - EARLIER_OUTAGES - 1
    earlier = (
        index.interruptions[position] if event.is_outage and position >= 0 else -inf
    )
    return max(event.began - 2 * AFTERMATH_PERIOD, earlier)


def _has_context(
    found: Investigation, incident: DetectedIncident, since: Timestamp
) -> bool:
    """Return True if the records from `since` on show what led to the incident."""
    if incident.started >= since + AFTERMATH_PERIOD:
        return True
    earlier = [
        one
        for one in found.incidents
        if one.outage is not None
        and since < one.started
        and one.ended <= incident.started
    ]
    return incident.severity == "outage" and len(earlier) >= EARLIER_OUTAGES


def _is_conclusive(found: Investigation, period: Period, changed_at: Timestamp) -> bool:
    """Return True if the period has the latest serious incident, with its cause and its end."""
    serious = found.find_serious()
    if not serious or not _has_context(found, serious[-1], period.since):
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
