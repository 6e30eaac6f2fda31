"""Read WAL records, and validate each one as PostgreSQL does before replay.

This is the fallback if pg_waldump, which is fifty times faster, is not installed. It
supports the format of version 9.5 and later (access/xlogrecord.h and
access/xlog_internal.h), and finds no records in older files.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.postgres.pgdata.wal import (
    MIN_SEGMENT_SIZE,
    read_first_page,
    record_end,
    segment_name,
    segment_size,
)
from regnal.bridges.postgres.pgdata.wal_headers import (
    ALIGNMENT,
    is_record_length,
    page_header_size,
    parse_length,
    parse_page,
    parse_record,
    record_checksum,
)
from regnal.messages.base import LSN, Bytes, Timeline

IS_CONTINUATION, OVERWRITES_CONTINUATION = 0x1, 0x8
"""Page flags: the page continues a record from the previous page, or the rest of that
record was never written.
"""

TRANSACTION_MANAGER = 1
"""ID of the resource manager for commit and abort records."""

COMMIT_FLAGS = (0x00, 0x30)
"""Record flags XLOG_XACT_COMMIT and XLOG_XACT_COMMIT_PREPARED."""


class WalRecord(NamedTuple):
    start_lsn: LSN
    end_lsn: LSN
    """LSN at which the next record can start."""

    manager: int
    flags: int

    @property
    def is_commit(self) -> bool:
        return self.manager == TRANSACTION_MANAGER and self.flags & 0x70 in COMMIT_FLAGS


def read_complete_records(
    wal: Path, timeline: Timeline, start: LSN
) -> Iterator[WalRecord]:
    """Yield the records that begin at or after `start`, up to the first missing or torn
    one.

    `start` must be the start of a record or a page.
    """
    with contextlib.suppress(_NoRecord, OSError):
        pages = _PageReader(wal, timeline, start)
        position, previous_lsn = start, None
        if start % pages.size == 0:
            position = pages.first_record(start)
        while True:
            try:
                record = pages.record(position, previous_lsn)
            except _AbortedRecord as error:
                position = error.page
                continue
            yield record
            position, previous_lsn = record.end_lsn, record.start_lsn


def find_scan_start(
    wal: Path, timeline: Timeline, segment_start: LSN, earliest: LSN
) -> LSN:
    """Return a late LSN from which reading still finds every record that ends in the
    segment at `segment_start`.
    """
    with contextlib.suppress(_NoRecord, OSError):
        pages = _PageReader(wal, timeline, segment_start)
        for page in range(segment_start - pages.size, earliest, -pages.size):
            # The pages after a WAL switch contain no records.
            with contextlib.suppress(_NoRecord, _AbortedRecord):
                first = pages.record(pages.first_record(page), previous_lsn=None)
                if first.start_lsn < segment_start:
                    return page
    return earliest


class _NoRecord(Exception):
    """The next record is missing, or is invalid at this position."""


class _AbortedRecord(Exception):
    """A record was never completed, and the timeline continues at `page`."""

    def __init__(self, page: LSN) -> None:
        self.page = page


class _PageReader:
    """Reader for the WAL pages of one timeline. Every method can raise _NoRecord or
    OSError.
    """

    def __init__(self, wal: Path, timeline: Timeline, start: LSN) -> None:
        size = segment_size(wal) or MIN_SEGMENT_SIZE
        first = read_first_page(wal / segment_name(timeline, start, size))
        if first is None:
            raise _NoRecord
        self.size = first.block_size
        self._wal, self._timeline, self._file_size = wal, timeline, size
        self._page_start: LSN | None = None
        """Start LSN of the cached page."""

        self._page = b""

    def first_record(self, page: LSN) -> LSN:
        """Return the LSN of the first record that starts on or after `page`, skipping a
        continued record.
        """
        flags, _, rest = parse_page(self._read(page))
        return record_end(
            page,
            rest if flags & IS_CONTINUATION else 0,
            block_size=self.size,
            segment_size=self._file_size,
        )

    def record(self, start: LSN, previous_lsn: LSN | None) -> WalRecord:
        """Read and validate the record at `start`. `previous_lsn` is the LSN of the previous
        record, or None if it is unknown.
        """
        start_lsn = start + self._header_size(start)
        length = parse_length(self._read(start_lsn), start_lsn % self.size)
        if not is_record_length(length):
            raise _NoRecord
        record, end = self._collect(start_lsn, length)
        header = parse_record(record)
        link = header.previous_lsn
        is_linked = link < start_lsn if previous_lsn is None else link == previous_lsn
        if not is_linked or header.checksum != record_checksum(record):
            raise _NoRecord
        unit = self._file_size if header.is_switch else ALIGNMENT
        end = -(-end // unit) * unit
        return WalRecord(start_lsn, end, header.manager, header.flags)

    def _collect(self, start_lsn: LSN, length: Bytes) -> tuple[bytes, LSN]:
        """Return the record's bytes, assembled across pages, and its unaligned end LSN."""
        page = self._read(start_lsn)
        parts = [page[start_lsn % self.size :][:length]]
        end, remaining = start_lsn + len(parts[0]), length - len(parts[0])
        while remaining:
            page, header = self._read(end), self._header_size(end)
            flags, _, rest = parse_page(page)
            if flags & OVERWRITES_CONTINUATION:
                raise _AbortedRecord(end)
            if not flags & IS_CONTINUATION or rest != remaining:
                raise _NoRecord
            parts.append(page[header : header + remaining])
            end += header + len(parts[-1])
            remaining -= len(parts[-1])
        return b"".join(parts), end

    def _header_size(self, position: LSN) -> Bytes:
        return page_header_size(position, self.size, self._file_size)

    def _read(self, position: LSN) -> bytes:
        """Return the page that contains `position`."""
        start_lsn = position - position % self.size
        if start_lsn != self._page_start:
            file = self._wal / segment_name(self._timeline, start_lsn, self._file_size)
            with file.open("rb") as opened:
                opened.seek(start_lsn % self._file_size)
                page = opened.read(self.size)
            if len(page) < self.size or parse_page(page).start_lsn != start_lsn:
                raise _NoRecord
            self._page_start, self._page = start_lsn, page
        return self._page
