"""Compare WAL records to verify that two timelines with the same ID are the same
timeline.

Members that were promoted independently use the same timeline IDs, and eventually reach
the same LSNs (KNOW-09). The last part of the local WAL is therefore compared with the
upstream's WAL at the same position. That WAL is fetched over the replication protocol,
which always serves the upstream's own history, whichever file holds it.
"""

import itertools
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Literal

from regnal.bridges.postgres.pgdata.wal import segment_name, segment_size, wal_directory
from regnal.bridges.postgres.pgdata.wal_headers import (
    LONG_PAGE_HEADER,
)
from regnal.bridges.postgres.provision.local_wal_end import LocalWalEnd
from regnal.bridges.postgres.provision.wal_gaps import (
    fill_gaps,
    has_conflict,
    is_page_at,
    page_size,
)
from regnal.bridges.postgres.provision.xl_prev_check import (
    NEXT_RECORD_BYTES,
    links_to_local_record,
)
from regnal.bridges.postgres.replication.lost_commits import summarize_local_wal
from regnal.bridges.postgres.replication.remote_connections import (
    connect_for_replication,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Bytes, Seconds, Timeline, format_lsn
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream

COMPARED_BYTES: Bytes = 1 << 16
"""Number of nonzero WAL bytes to compare, if available. Commits and checkpoints contain
timestamps, and each record contains the previous one's LSN, so different histories
cannot match over this length.
"""

BLOCK: Bytes = 1 << 12
READ_SIZE: Bytes = 1 << 18
ZEROS = bytes(READ_SIZE)
MAX_SEARCH_DISTANCE: Bytes = 1 << 26
"""Maximum distance to search backward. The zero-filled remainder of a segment after a
WAL switch is useless for comparison.
"""

UNDEFINED_FILE = "58P01"
"""The SQLSTATE of a WAL segment that has been removed."""


@frozen
class RecordComparison:
    """The result of comparing the records of two timelines with the same ID."""

    outcome: Literal["same", "different", "gone", "silent"]
    """The result. `gone` means that the needed WAL has been removed on either side or is
    damaged, so a retry cannot help. `silent` means that the upstream did not send it this time.
    """

    explanation: str


def compare_records(
    operation: OperationContext,
    local_end: LocalWalEnd,
    upstream: Upstream,
    shared: LSN,
    timeout: Seconds,
) -> RecordComparison:
    """Compare the end of the local WAL with the upstream's WAL.

    `shared` is the LSN up to which the upstream has a timeline with the local ID.
    Raises Cancelled.
    """
    comparison = _compare_available_wal(operation, local_end, upstream, shared, timeout)
    if comparison.outcome == "gone" and local_end.replayed is not None:
        return _check_next_record(
            operation,
            local_end.timeline,
            local_end.replayed,
            upstream,
            timeout,
            comparison,
        )
    return comparison


def _compare_available_wal(
    operation: OperationContext,
    local_end: LocalWalEnd,
    upstream: Upstream,
    shared: LSN,
    timeout: Seconds,
) -> RecordComparison:
    end = min(local_end.lsn, shared)
    wal = wal_directory(operation.options.data_dir)
    local_wal = read_before(wal, local_end.timeline, end)
    if not local_wal:
        return RecordComparison(
            "gone", "the last part of the local WAL has been removed"
        )
    fetch = partial(
        _fetch_counterpart, operation, upstream, local_end.timeline, timeout=timeout
    )
    try:
        try:
            upstream_wal = fetch(end, local_wal)
        except StatementFailed as error:
            if error.sqlstate != UNDEFINED_FILE:
                raise
            # The upstream may have removed the earlier segment, so retry with only the
            # last one.
            local_wal = trim_to_last_segment(local_wal, end, segment_size(wal) or end)
            upstream_wal = fetch(end, local_wal)
        compared = _ComparedWal(local_wal, upstream_wal, end, fetch)
        return _judge(operation, local_end, compared, timeout)
    except SessionFailed as error:
        return _unanswered(error)
    except StatementFailed as error:
        if error.sqlstate != UNDEFINED_FILE:
            return _unanswered(error)
        return RecordComparison(
            "gone", f"the upstream has no WAL records to compare: {error}"
        )


@frozen
class _ComparedWal:
    """The WAL of both servers that precedes `end`."""

    local: bytes
    upstream: bytes
    end: LSN
    fetch: Callable[[LSN, bytes], bytes]
    """`_fetch_counterpart`, for more of the upstream's WAL."""

    @property
    def start(self) -> LSN:
        return self.end - len(self.local)


def _judge(
    operation: OperationContext,
    local_end: LocalWalEnd,
    compared: _ComparedWal,
    timeout: Seconds,
) -> RecordComparison:
    """Raises SessionFailed, StatementFailed and Cancelled."""
    start, end = compared.start, compared.end
    # WAL that a standby has not replayed may have just come from this upstream, and
    # proves nothing.
    was_sent = local_end.replayed is not None and local_end.replayed <= start
    if was_sent or not any(compared.local[LONG_PAGE_HEADER:]):
        return RecordComparison(
            "gone", "the upstream no longer has the WAL before the local WAL end"
        )
    subject = f"the WAL records before {format_lsn(end)}"
    filled = fill_gaps(operation.options, compared.local, compared.upstream, end)
    if filled is None:
        return RecordComparison("gone", f"{subject} have not been fetched yet")
    difference = first_difference(filled, compared.upstream)
    if difference is None:
        return RecordComparison("same", f"{subject} are the same")
    complete_until = local_end.complete_until
    if start + difference >= complete_until:
        # Bytes after the last complete record, such as a partial record or the remains
        # of a recycled segment, belong to no history.
        found = summarize_local_wal(
            operation, local_end.timeline, complete_until, timeout
        )
        if found is None or found.end is None:
            return RecordComparison(
                "gone", "the end of the last local WAL record is unknown"
            )
        if found.end <= start + difference:
            return RecordComparison(
                "same", f"{subject} are the same, up to the last complete local record"
            )
        complete_until = found.end
    span = start + difference, min(end, complete_until)
    if _has_other_records(operation, local_end.timeline, compared, span):
        return RecordComparison("different", f"{subject} differ from the upstream's")
    return RecordComparison(
        "gone", f"the upstream's WAL at {format_lsn(span[0])} is zeroed or unreadable"
    )


def _has_other_records(
    operation: OperationContext,
    timeline: Timeline,
    compared: _ComparedWal,
    span: tuple[LSN, LSN],
) -> bool:
    """Return True if the upstream has written other records, and not merely a gap. `span`
    leads from the first difference to the end of the complete local records.

    Another history also has a gap after a WAL switch. Its last records are then earlier in the
    same segment. Raises SessionFailed, StatementFailed and Cancelled.
    """
    (difference, limit), page = span, page_size(operation.options)
    length = limit - compared.start
    local, upstream = compared.local[:length], compared.upstream[:length]
    if has_conflict(local, upstream, compared.start, page):
        return True
    wal = wal_directory(operation.options.data_dir)
    size = segment_size(wal) or page
    start = difference - difference % size
    try:
        with (wal / segment_name(timeline, start, size)).open("rb") as file:
            local = file.read(min(difference + page, limit) - start)
    except FileNotFoundError:  # a running server has just removed it
        return False
    return has_conflict(local, compared.fetch(start + len(local), local), start, page)


def _unanswered(error: Exception) -> RecordComparison:
    return RecordComparison("silent", f"could not read the upstream's WAL: {error}")


def _check_next_record(
    operation: OperationContext,
    timeline: Timeline,
    replayed: LSN,
    upstream: Upstream,
    timeout: Seconds,
    comparison: RecordComparison,
) -> RecordComparison:
    """Check that the upstream's record at `replayed` links to the standby's last
    replayed record. Return `comparison` unless that shows a difference.
    """
    wal, end = wal_directory(operation.options.data_dir), replayed + NEXT_RECORD_BYTES
    start = replayed - replayed % page_size(operation.options)
    try:
        page = fetch_wal(operation, upstream, timeline, end, end - start, timeout)
    except SessionFailed, StatementFailed:
        return comparison
    if not is_page_at(page, 0, start):
        return comparison
    following = page[-NEXT_RECORD_BYTES:]
    if links_to_local_record(wal, timeline, replayed, following) is False:
        explanation = (
            f"the upstream's record at {format_lsn(replayed)} "
            "does not link to the last local record"
        )
        return RecordComparison("different", explanation)
    return comparison


def _fetch_counterpart(
    operation: OperationContext,
    upstream: Upstream,
    timeline: Timeline,
    end: LSN,
    local_wal: bytes,
    timeout: Seconds,
) -> bytes:
    """Return the upstream's WAL at the position of `local_wal`, which ends at `end`.

    The zeros after a WAL switch are not transferred, because they are no evidence and a
    clean shutdown can leave a whole segment of them. Raises SessionFailed,
    StatementFailed and Cancelled.
    """
    deadline = time.monotonic() + timeout
    starts = range(0, len(local_wal), READ_SIZE)
    blocks = (local_wal[start : start + READ_SIZE] for start in starts)
    parts, position = [], end - len(local_wal)
    for is_zero, run in itertools.groupby(blocks, key=lambda one: one == ZEROS):
        length = sum(map(len, run))
        position += length
        remaining = max(0.001, deadline - time.monotonic())
        parts.append(
            bytes(length)
            if is_zero
            else fetch_wal(operation, upstream, timeline, position, length, remaining)
        )
    return b"".join(parts)


def fetch_wal(
    operation: OperationContext,
    upstream: Upstream,
    timeline: Timeline,
    end: LSN,
    length: Bytes,
    timeout: Seconds,
) -> bytes:
    """Return the `length` bytes of the upstream's WAL that precede `end`.

    Raises SessionFailed, StatementFailed and Cancelled.
    """
    session = connect_for_replication(
        operation.options,
        upstream,
        timeout=timeout,
        cancel=operation.cancel,
    )
    start = format_lsn(end - length)
    return session.receive_wal(
        f"START_REPLICATION PHYSICAL {start} TIMELINE {timeline}",
        length,
        timeout=timeout,
        cancel=operation.cancel,
    )


def trim_to_last_segment(records: bytes, end: LSN, size: Bytes) -> bytes:
    """Return the part of `records`, which end at `end`, that lies in the last segment."""
    segment_start = (end - 1) // size * size
    return records[-(end - segment_start) :]


def first_difference(local_wal: bytes, upstream_wal: bytes) -> int | None:
    """Return the offset of the first differing byte, or None if there is none."""
    for start in range(0, len(local_wal), BLOCK):
        pair = local_wal[start : start + BLOCK], upstream_wal[start : start + BLOCK]
        if pair[0] != pair[1]:
            same = itertools.takewhile(
                lambda ab: ab[0] == ab[1], zip(*pair, strict=False)
            )
            return start + sum(1 for _ in same)
    return None


def read_before(wal: Path, timeline: Timeline, end: LSN) -> bytes:
    """Return the contiguous local WAL before `end`, reading backward until there is
    enough to compare. The result is empty if none is available.
    """
    size = segment_size(wal)
    parts: list[bytes] = []
    start, found = end, 0
    while (
        size
        and start > 0
        and found < COMPARED_BYTES
        and end - start < MAX_SEARCH_DISTANCE
    ):
        segment_start = (start - 1) // size * size
        part_start = max(segment_start, start - READ_SIZE)
        try:
            with (wal / segment_name(timeline, segment_start, size)).open("rb") as file:
                file.seek(part_start - segment_start)
                part = file.read(start - part_start)
        except FileNotFoundError:  # removed, or before the start of the timeline
            break
        parts.append(part)
        found += 0 if part == ZEROS else len(part) - part.count(0)
        start = part_start
    return b"".join(reversed(parts)) if found else b""
