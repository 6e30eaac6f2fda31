"""Compare WAL records to verify that two timelines with the same ID are the same
timeline.

Members that were promoted independently use the same timeline IDs, and eventually reach
the same LSNs (KNOW-09). The last part of the local WAL is therefore compared with the
upstream's WAL at the same position. That WAL is fetched over the replication protocol,
which always serves the upstream's own history, whichever file holds it.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Literal

from regnal.bridges.postgres.pgdata.wal import segment_name, segment_size, wal_directory
from regnal.bridges.postgres.pgdata.wal_headers import (
    LONG_PAGE_HEADER,
)
from regnal.bridges.postgres.provision.local_wal_end import LocalWalEnd
from regnal.bridges.postgres.provision.wal_gaps import (
    WalRange,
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
            upstream_wal = fetch(local_wal)
        except StatementFailed as error:
            if error.sqlstate != UNDEFINED_FILE:
                raise
            # The upstream may have removed the earlier segment, so retry with only the
            # last one.
            local_wal = trim_to_last_segment(local_wal, end, segment_size(wal) or end)
            upstream_wal = fetch(local_wal)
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

    local: list[WalRange]
    upstream: list[bytes]
    """The counterpart of each local range."""

    end: LSN
    fetch: Callable[[Sequence[WalRange]], list[bytes]]
    """`_fetch_counterpart`, for more of the upstream's WAL."""


def _judge(
    operation: OperationContext,
    local_end: LocalWalEnd,
    compared: _ComparedWal,
    timeout: Seconds,
) -> RecordComparison:
    """Raises SessionFailed, StatementFailed and Cancelled."""
    local, end = compared.local, compared.end
    # WAL that a standby has not replayed may have just come from this upstream, and
    # proves nothing.
    if not any(any(one.content[LONG_PAGE_HEADER:]) for one in local) or (
        local_end.replayed is not None and local_end.replayed <= local[0].start
    ):
        return RecordComparison(
            "gone", "the upstream no longer has the WAL before the local WAL end"
        )
    subject = f"the WAL records before {format_lsn(end)}"
    filled = fill_gaps(operation.options, local, compared.upstream)
    if filled is None:
        return RecordComparison("gone", f"{subject} have not been fetched yet")
    differences = (
        one.start + offset
        for one, offset in zip(
            local,
            map(first_difference, filled, compared.upstream, strict=True),
            strict=True,
        )
        if offset is not None
    )
    difference = next(differences, None)
    if difference is None:
        return RecordComparison("same", f"{subject} are the same")
    complete_until = local_end.complete_until
    if difference >= complete_until:
        # Bytes after the last complete record, such as a partial record or the remains
        # of a recycled segment, belong to no history.
        found = summarize_local_wal(
            operation, local_end.timeline, complete_until, timeout
        )
        if found is None or found.end is None:
            return RecordComparison(
                "gone", "the end of the last local WAL record is unknown"
            )
        if found.end <= difference:
            return RecordComparison(
                "same", f"{subject} are the same, up to the last complete local record"
            )
        complete_until = found.end
    span = difference, min(end, complete_until)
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
    if _conflicts_before(limit, compared.local, compared.upstream, page):
        return True
    wal = wal_directory(operation.options.data_dir)
    size = segment_size(wal) or page
    start = difference - difference % size
    end = min(difference + page, limit)
    try:
        local = _join_written(
            _read_block(wal, timeline, size, at, min(at + READ_SIZE, end))
            for at in range(start, end, READ_SIZE)
        )
    except FileNotFoundError:  # a running server has just removed it
        return False
    return any(
        _conflicts_before(end, [one], compared.fetch([one]), page) for one in local
    )


def _conflicts_before(
    limit: LSN, local_wal: Sequence[WalRange], upstream_wal: list[bytes], page: Bytes
) -> bool:
    return any(
        has_conflict(local[: limit - start], upstream[: limit - start], start, page)
        for (start, local), upstream in zip(local_wal, upstream_wal, strict=True)
        if start < limit
    )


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
    local_wal: Sequence[WalRange],
    timeout: Seconds,
) -> list[bytes]:
    """Return the upstream's WAL at the position of each range.

    Raises SessionFailed, StatementFailed and Cancelled.
    """
    deadline = time.monotonic() + timeout
    parts = []
    for one in local_wal:
        remaining = max(0.001, deadline - time.monotonic())
        parts.append(
            fetch_wal(
                operation, upstream, timeline, one.end, len(one.content), remaining
            )
        )
    return parts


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


def trim_to_last_segment(
    records: Sequence[WalRange], end: LSN, size: Bytes
) -> list[WalRange]:
    """Return the part of `records` that lies in the last segment before `end`."""
    first = (end - 1) // size * size
    return [
        WalRange(max(one.start, first), one.content[max(0, first - one.start) :])
        for one in records
        if one.end > first
    ]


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


def read_before(wal: Path, timeline: Timeline, end: LSN) -> list[WalRange]:
    """Return the local WAL before `end` in order, reading backward until there is enough to
    compare. The result is empty if none is available.

    The zeros after a WAL switch are omitted, because they are no evidence and can fill
    several segments.
    """
    size = segment_size(wal)
    blocks: list[WalRange] = []
    start, found = end, 0
    while (
        size
        and start > 0
        and found < COMPARED_BYTES
        and end - start < MAX_SEARCH_DISTANCE
    ):
        block_start = max((start - 1) // size * size, start - READ_SIZE)
        try:
            block = _read_block(wal, timeline, size, block_start, start)
        except FileNotFoundError:  # removed, or before the start of the timeline
            break
        if block.content != ZEROS:
            blocks.append(block)
            found += len(block.content) - block.content.count(0)
        start = block_start
    return _join_written(reversed(blocks)) if found else []


def _read_block(
    wal: Path, timeline: Timeline, size: Bytes, start: LSN, end: LSN
) -> WalRange:
    """Read a part of one segment. Raises OSError."""
    with (wal / segment_name(timeline, start, size)).open("rb") as file:
        file.seek(start % size)
        return WalRange(start, file.read(end - start))


def _join_written(blocks: Iterable[WalRange]) -> list[WalRange]:
    """Join adjacent blocks, and omit those that have only zeros."""
    runs: list[list[WalRange]] = []
    for block in blocks:
        if block.content in (ZEROS, b""):
            continue
        if not runs or runs[-1][-1].end != block.start:
            runs.append([])
        runs[-1].append(block)
    return [
        WalRange(run[0].start, b"".join(one.content for one in run)) for run in runs
    ]
