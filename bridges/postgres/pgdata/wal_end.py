"""Find the end of the WAL on disk. PostgreSQL replays all of it before requesting more.

Until it first streams, a standby reports only its replayed LSN, and a stopped server
reports nothing. pg_waldump verifies every record but reads at most a few gigabytes per
second, so it is run only on the last segments. That is sufficient because a segment is
flushed before the next one is started (XLogWrite() and XLogWalRcvWrite() in
PostgreSQL), so only the last one can have holes after a power failure. If pg_waldump is
not installed, the last segment is parsed in Python.
"""

import contextlib
import logging
import os
import re
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import MissingBinary, OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.timeline_history import history_name, parse_history
from regnal.bridges.postgres.pgdata.wal import (
    SEGMENT,
    parse_lsn,
    read_first_page,
    segment_name,
    segments_by_timeline,
    wal_directory,
    waldump_range,
)
from regnal.bridges.postgres.pgdata.wal_records import (
    find_scan_start,
    read_complete_records,
)
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.replication.lost_commits import reports_no_valid_record
from regnal.messages.base import LSN, Bytes, Seconds, Timeline
from regnal.messages.frozen import frozen
from regnal.messages.postgres import ControlData
from regnal.messages.reasons import because

WALDUMP_TIMEOUT: Seconds = 60.0
"""Timeout for pg_waldump, which usually reads two segments in a tenth of a second."""

LAST_RECORD = re.compile(r"error in WAL record at ([0-9A-F]{1,8}/[0-9A-F]{1,8}): ")

logger = logging.getLogger(__name__)


@frozen
class WalEnd:
    """The end position of the last complete WAL record on disk."""

    timeline: Timeline
    lsn: LSN


@frozen
class _SegmentRange:
    """A contiguous range of segments on one timeline."""

    timeline: Timeline
    first: LSN
    end: LSN
    """End LSN of the last segment. `first` is the start LSN of the first one."""


def find_wal_end(options: PostgresOptions, cancel: CancelToken) -> WalEnd | None:
    """Return the end of the WAL on disk, or None if it cannot currently be determined,
    which is logged. Raises Cancelled.
    """
    control = read_control_data(options)
    if control is None:
        return None
    try:
        require_wal_directory(options.data_dir)
        return _find_end(options, control, cancel)
    except (OperationError, OSError) as error:
        logger.info("Could not find the end of the WAL on disk: %s", error)
        return None


def require_wal_directory(data_dir: Path) -> None:
    """Raise OperationError if pg_wal cannot be listed, as when its volume is not mounted."""
    wal = wal_directory(data_dir)
    try:
        next(wal.iterdir(), None)
    except OSError as error:
        raise _unreadable(wal, error.strerror or str(error)) from error


def _unreadable(wal: Path, error: str) -> OperationError:
    return OperationError(
        because("WAL_UNREADABLE", directory=os.path.realpath(wal), error=error)
    )


def _find_end(
    options: PostgresOptions, control: ControlData, cancel: CancelToken
) -> WalEnd | None:
    """Raises OperationError and OSError. WAL that cannot be read may hold confirmed commits, so
    the end of the rest is no substitute.
    """
    wal, since = wal_directory(options.data_dir), control.checkpoint_lsn
    size = _file_size(wal)
    ranges = _find_segment_ranges(wal, control.timeline, since, size) if size else ()
    if size is None or not ranges:
        if not path_exists(options.data_dir / "backup_label"):
            raise _unreadable(wal, "the file with the last checkpoint is missing")
        # A clone that has no WAL yet is at the position of its checkpoint.
        return WalEnd(control.timeline, since)
    for segment_range in reversed(ranges):
        end = _find_end_in_range(options, segment_range, since, size, cancel)
        if end is not None:
            return WalEnd(segment_range.timeline, end)
    logger.info("The end of the WAL on disk is not known yet.")
    return None


def _file_size(wal: Path) -> Bytes | None:
    """Return the WAL segment size, or None if there are no segments."""
    for file in sorted(wal.glob("*"), reverse=True):
        if SEGMENT.fullmatch(file.name) is None:
            continue
        with contextlib.suppress(OSError):  # a running server has just removed it
            return file.stat().st_size or None
    return None


def _find_segment_ranges(
    wal: Path, timeline: Timeline, since: LSN, size: Bytes
) -> tuple[_SegmentRange, ...]:
    """Return the segment ranges that PostgreSQL would replay from `since`, oldest
    first.

    Like XLogFileReadAnyTLI(), take each segment from the newest timeline that has it,
    and never return to an older timeline.
    """
    timeline_starts = _timelines_after(wal, timeline)
    ranges: list[_SegmentRange] = []
    start = since - since % size
    while True:
        found = next(
            (
                one
                for one, start_lsn in reversed(timeline_starts)
                if one >= timeline
                and start + size > start_lsn
                and _starts_at(wal / segment_name(one, start, size), start)
            ),
            None,
        )
        if found is None:
            return tuple(ranges)
        if ranges and found == timeline:
            ranges[-1] = _SegmentRange(found, ranges[-1].first, start + size)
        else:
            ranges.append(_SegmentRange(found, start, start + size))
        timeline, start = found, start + size


def _timelines_after(wal: Path, timeline: Timeline) -> list[tuple[Timeline, LSN]]:
    """Return `timeline` and its descendants according to the history files, each with
    its start LSN.

    A timeline without segments is ignored. Its history file may come from a foreign timeline
    in the archive, and would hide the timelines that it does not descend from.
    """
    present = segments_by_timeline(wal)
    known = [(timeline, 0)]
    newest = timeline + 1
    while True:
        try:
            text = (wal / history_name(newest)).read_text(errors="replace")
        except OSError:
            return known
        lines = parse_history(text)
        if newest in present and any(line.timeline == timeline for line in lines):
            successors = [line.timeline for line in lines[1:]] + [newest]
            timeline_starts = zip(successors, (line.lsn for line in lines), strict=True)
            known = [
                (timeline, 0),
                *(
                    (one, start_lsn)
                    for one, start_lsn in timeline_starts
                    if one > timeline
                ),
            ]
        newest += 1


def _starts_at(file: Path, start: LSN) -> bool:
    """Return True if the segment was written for the LSN `start`. A recycled segment
    still has its old page addresses. Raises OSError if the file exists but cannot be read.
    """
    page = read_first_page(file)
    if page is None:
        with contextlib.suppress(FileNotFoundError), file.open("rb") as opened:
            opened.read(1)
    return page is not None and page.start_lsn == start


def _find_end_in_range(
    options: PostgresOptions,
    segment_range: _SegmentRange,
    since: LSN,
    size: Bytes,
    cancel: CancelToken,
) -> LSN | None:
    """Return the end LSN of the last complete record in the range, or None if there is
    none.
    """
    earliest = max(since, segment_range.first)
    start = max(earliest, segment_range.end - 2 * size)
    while True:
        end = _scan_to_end(options, segment_range, start, size, cancel)
        if end is not None or start == earliest:
            return end
        # A record can span several segments, so start further back.
        start = max(earliest, start - 8 * (segment_range.end - start))


def _scan_to_end(
    options: PostgresOptions,
    segment_range: _SegmentRange,
    start: LSN,
    size: Bytes,
    cancel: CancelToken,
) -> LSN | None:
    wal = wal_directory(options.data_dir)
    try:
        result = run_program(
            [
                find_binary(options, "pg_waldump"),
                "--stats",
                *waldump_range(wal, segment_range.timeline, start, segment_range.end),
            ],
            cancel=cancel,
            timeout=WALDUMP_TIMEOUT,
            env={"LC_ALL": "C"},
        )
    except MissingBinary:
        return _read_without_pg_waldump(wal, segment_range, start, size, cancel)
    if result.exit_status == 0:
        return segment_range.end  # valid to the last byte, where another record starts
    last = LAST_RECORD.search(result.stderr)
    if last is None:
        if not reports_no_valid_record(result.stderr):
            raise _unreadable(wal, result.stderr.strip())
        return None
    record = next(
        read_complete_records(wal, segment_range.timeline, parse_lsn(last[1])), None
    )
    return None if record is None else record.end_lsn


def _read_without_pg_waldump(
    wal: Path,
    segment_range: _SegmentRange,
    start: LSN,
    size: Bytes,
    cancel: CancelToken,
) -> LSN | None:
    """Find the end by parsing the WAL in Python. Only the last segment is read, because
    16 MB take one or two seconds.
    """
    start = find_scan_start(
        wal, segment_range.timeline, segment_range.end - size, start
    )
    end = None
    for record in read_complete_records(wal, segment_range.timeline, start):
        cancel.raise_if_cancelled()
        end = min(record.end_lsn, segment_range.end)
        if end == segment_range.end:
            break
    return end
