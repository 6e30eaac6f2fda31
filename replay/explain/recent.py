"""Find the latest incident without reading all of a large journal."""

from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from regnal.journal.hlc import format_wall_time
from regnal.journal.paths import list_segments
from regnal.journal.segment_input import segment_start_time
from regnal.messages.base import Bytes
from regnal.replay.evidence.wall_clock import format_clock, parse_wall_time
from regnal.replay.explain.investigation import AFTERMATH_PERIOD, Investigation
from regnal.replay.explain.report import Trouble

SMALL_JOURNAL: Bytes = 16 << 20
"""Size on disk up to which the journals are always read completely."""

GROWTH = 3
"""Factor by which the number of segments grows between two attempts."""


def investigate_latest(
    directories: Collection[Path], analyze: Callable[[str | None], Investigation]
) -> Investigation:
    """Return an investigation of enough recent records to select and report `latest`.

    `analyze` reads the journals from a time on, or completely. Any serious incident precedes
    a more recent planned change, so journals without one are read completely. Raises OSError.
    """
    for start in _choose_start_times(directories):
        found = analyze(format_wall_time(round(start * 1_000_000)))
        serious = found.find_serious()
        if serious and serious[-1].started >= start + AFTERMATH_PERIOD:
            since = format_clock(start, with_date=True)
            text = (
                f"records before {since} UTC were not examined; --list reads them all"
            )
            found.problems += (Trouble(code="RECENT_RECORDS_ONLY", text=text),)
            return found
    return analyze(None)


def _choose_start_times(directories: Collection[Path]) -> Iterator[float]:
    """Yield ever earlier times, each just after the start of a segment of the longest journal."""
    journals = [list_segments(directory) for directory in directories]
    if (
        sum(one.path.stat().st_size for each in journals for one in each)
        <= SMALL_JOURNAL
    ):
        return
    segments, count = max(journals, key=len), 1
    while count * GROWTH <= len(segments):
        if start := segment_start_time(segments[-count]):
            yield parse_wall_time(start) + 0.001
        count *= GROWTH
