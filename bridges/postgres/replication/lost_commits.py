"""Count the commits that exist only in the local WAL, before a rewind discards them.

pg_waldump reads the local WAL from the point at which the upstream left the timeline.
Every commit record after that point is missing on the upstream. The commits are only
counted, not recovered, and the count has time and size limits so that it cannot delay
the rewind for long. If pg_waldump is not installed, a slower Python reader is used.
"""

import logging
import re
import time
from pathlib import Path

from regnal.bridges.postgres.errors import MissingBinary, OperationError
from regnal.bridges.postgres.pgdata.wal import (
    is_start_of_unwritten_segment,
    parse_lsn,
    segment_name,
    segments_by_timeline,
    wal_directory,
    waldump_range,
)
from regnal.bridges.postgres.pgdata.wal_records import (
    TRANSACTION_MANAGER,
    read_complete_records,
)
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Bytes, Seconds, Timeline
from regnal.messages.frozen import frozen

COUNT_TIMEOUT: Seconds = 5.0
"""Maximum time by which counting may delay a rewind."""

MISSING_FILE_TIMEOUT: Seconds = 8.0
"""Timeout that allows for pg_waldump's five seconds of retries on a missing file."""

MAX_SCAN_BYTES: Bytes = 1 << 30
"""Maximum amount of WAL to scan, which is about what pg_waldump reads in
`COUNT_TIMEOUT`.
"""

COMMIT = re.compile(
    # 9.4 and older write `bkp:` and `commit:`.
    r"^rmgr: Transaction .*? lsn: \S+, prev \S+, (?:bkp: \d+, )?"
    r"desc: commit(?:_prepared| prepared)?\b",
    re.IGNORECASE,
)
"""Pattern for a commit record in the output of pg_waldump or pg_xlogdump, since version
9.3.
"""

RECORD_POSITION = re.compile(
    r"^rmgr: \w+ .*?\(rec/tot\):\s*\d+/\s*(\d{1,10}), .*?"
    r" lsn: ([0-9A-F]{1,8}/[0-9A-F]{1,8}), prev",
)
"""Pattern for a record's total length and start LSN."""

RECORD_ERROR = re.compile(r"error in WAL record at ([0-9A-F]+/[0-9A-F]+): (.*)")
INVALID_LENGTH = re.compile(
    r"^invalid record length at ([0-9A-F]{1,8}/[0-9A-F]{1,8})\b"
)
NO_VALID_RECORD = re.compile(r"could not find a valid record after [0-9A-F]+/[0-9A-F]+")
"""pg_waldump's message if no record can be read between the start LSN and the end of
the WAL, since version 9.3.
"""

MISSING_FILE = re.compile(r'could not (?:find|open) file "([0-9A-F]{24})"')

logger = logging.getLogger(__name__)


@frozen
class LocalWalSummary:
    """A summary of the local WAL after a given LSN."""

    commits: int
    last: LSN | None
    """Approximate end LSN of the last transaction record, or None if there is none.
    Later WAL, such as checkpoints, contains no committed data.
    """

    end: LSN | None
    """End LSN of the WAL, or None if pg_waldump does not report it."""


def summarize_local_wal(
    operation: OperationContext, timeline: Timeline, since: LSN, timeout: Seconds
) -> LocalWalSummary | None:
    """Summarize the local WAL after `since`. Return None if there is too much or it
    cannot be read.

    Raises Cancelled.
    """
    options = operation.options
    wal = wal_directory(options.data_dir)
    commits = _CommitCounter()
    limit = since + MAX_SCAN_BYTES
    end = min(end_of_segments(wal, timeline, since) or limit, limit)
    try:
        result = run_program(
            [
                find_binary(options, "pg_waldump"),
                *("--rmgr", "Transaction"),
                *waldump_range(wal, timeline, since, end),
            ],
            cancel=operation.cancel,
            timeout=min(COUNT_TIMEOUT, timeout),
            env={"LC_ALL": "C"},
            on_output=commits.read,
        )
    except MissingBinary:
        time_limit = min(COUNT_TIMEOUT, timeout)
        return _read_without_pg_waldump(
            wal, timeline, since, time_limit, operation.cancel
        )
    except OperationError as error:
        logger.info("Could not count the commits that exist only locally: %s", error)
        return None
    if result.exit_status == 0 and end == limit:
        logger.info(
            "Could not count the commits that exist only locally: there are too many"
        )
        return None
    if result.exit_status == 0 or RECORD_ERROR.search(result.stderr):
        return LocalWalSummary(
            commits.count, commits.last, parse_wal_end(result.stderr)
        )
    logger.info(
        "Could not count the commits that exist only locally: pg_waldump reported: %s",
        result.stderr.strip(),
    )
    return None


def find_record_end_after(
    operation: OperationContext, timeline: Timeline, position: LSN, timeout: Seconds
) -> LSN | None:
    """Return the approximate end LSN of the first complete local record at or after the
    record boundary `position`.

    Return `position` if there is no such record, and None if that cannot be determined.
    An incomplete record does not count. One remains if a crashed primary never wrote
    the rest, or the standby did not receive it. Raises Cancelled.
    """
    options = operation.options
    wal = wal_directory(options.data_dir)
    files_end = end_of_segments(wal, timeline, position)
    if files_end is None and ends_before(wal, timeline, position):
        return position
    if is_start_of_unwritten_segment(wal, timeline, position):
        return position
    try:
        result = run_program(
            [
                find_binary(options, "pg_waldump"),
                *("--limit", "1"),
                *waldump_range(wal, timeline, position, files_end),
            ],
            cancel=operation.cancel,
            timeout=min(MISSING_FILE_TIMEOUT, timeout),
            env={"LC_ALL": "C"},
        )
    except MissingBinary:
        record = next(read_complete_records(wal, timeline, position), None)
        if record is not None:
            return record.end_lsn
        return position if files_end is not None else None
    except OperationError as error:
        logger.info("Could not find the end of the local WAL: %s", error)
        return None
    if result.stdout.strip():
        return max(parse_record_end(result.stdout) or 0, position + 1)
    # The rest of the record would be in a segment that never arrived, or the bytes do
    # not form a record.
    stderr = result.stderr
    if reports_no_valid_record(stderr) or ends_at_segment_boundary(
        wal, position, stderr
    ):
        return position
    logger.info(
        "Could not find the end of the local WAL: pg_waldump reported: %s",
        stderr.strip(),
    )
    return None


def _read_without_pg_waldump(
    wal: Path, timeline: Timeline, since: LSN, timeout: Seconds, cancel: CancelToken
) -> LocalWalSummary | None:
    deadline = time.monotonic() + timeout
    commits, last, end = 0, None, None
    for record in read_complete_records(wal, timeline, since):
        cancel.raise_if_cancelled()
        if record.end_lsn > since + MAX_SCAN_BYTES or time.monotonic() > deadline:
            logger.info(
                "Could not count the commits that exist only locally: there is too much WAL"
            )
            return None
        commits += record.is_commit
        last = record.end_lsn if record.manager == TRANSACTION_MANAGER else last
        end = record.end_lsn
    return None if end is None else LocalWalSummary(commits, last, end)


def ends_before(wal: Path, timeline: Timeline, position: LSN) -> bool:
    """Return True if the timeline has segments and all of them end at or before
    `position`.
    """
    files = timeline_segments(wal, timeline)
    size = files[-1].stat().st_size if files else 0
    return size > 0 and files[-1].name < segment_name(timeline, position, size)


def end_of_segments(wal: Path, timeline: Timeline, position: LSN) -> LSN | None:
    """Return the end LSN of the timeline's segments from `position` on. Return None if
    the segment at `position` is missing or there is a gap after it.
    """
    files = timeline_segments(wal, timeline)
    try:
        size = files[-1].stat().st_size if files else 0
    except OSError:  # a running server has just removed it
        return None
    if size == 0:
        return None
    end = position - position % size
    while wal / segment_name(timeline, end, size) in files:
        end += size
    is_contiguous = position < end and files[-1].name < segment_name(
        timeline, end, size
    )
    return end if is_contiguous else None


def timeline_segments(wal: Path, timeline: Timeline) -> list[Path]:
    """Return the WAL segments of a timeline, oldest first."""
    return segments_by_timeline(wal).get(timeline, [])


def reports_no_valid_record(stderr: str) -> bool:
    return NO_VALID_RECORD.search(stderr) is not None


def is_commit(line: str) -> bool:
    """Return True if a line of pg_waldump output is a commit record."""
    return COMMIT.match(line) is not None


def parse_record_end(line: str) -> LSN | None:
    """Return the approximate end LSN of the record on a line of pg_waldump output.
    Return None if the line is not a record, or has the format of 9.6 and older.
    """
    found = RECORD_POSITION.match(line)
    return parse_lsn(found[2]) + int(found[1]) if found else None


def parse_wal_end(stderr: str) -> LSN | None:
    """Return the LSN after the last record according to pg_waldump's error output, or
    None if it is not stated.
    """
    found = RECORD_ERROR.search(stderr)
    invalid_length = INVALID_LENGTH.match(found[2]) if found else None
    return parse_lsn(invalid_length[1]) if invalid_length else None


def ends_at_segment_boundary(wal: Path, since: LSN, stderr: str) -> bool:
    """Return True if pg_waldump failed only because the WAL ends at a segment boundary.
    That is not the case if the missing segment is the first one, or later segments
    exist.
    """
    missing = MISSING_FILE.search(stderr)
    if missing is None:
        return False
    name, timeline = missing[1], missing[1][:8]
    files = [file for file in wal.glob(f"{timeline}*") if len(file.name) == len(name)]
    if not files or any(file.name > name for file in files):
        return False
    size = files[0].stat().st_size
    return name != segment_name(int(timeline, 16), since, size)


class _CommitCounter:
    """Streaming counter of commit records. The full output might not fit in memory."""

    def __init__(self) -> None:
        self.count = 0
        self.last: LSN | None = None

    def read(self, line: str) -> None:
        self.count += is_commit(line)
        self.last = parse_record_end(line) or self.last
