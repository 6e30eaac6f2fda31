"""Check that the upstream's next WAL record links to the last local record.

Each record contains the LSN of the previous one (XLogRecord in access/xlogrecord.h). If
that does not match, PostgreSQL requests the same WAL forever and reports the reason
only in its log.
"""

import struct
from pathlib import Path

from regnal.bridges.postgres.pgdata.wal import (
    read_first_page,
    record_end,
    segment_name,
    segment_size,
)
from regnal.bridges.postgres.pgdata.wal_headers import (
    LONG_PAGE_HEADER,
    RECORD_HEADER,
    is_record_length,
    page_header_size,
    parse_page,
    parse_record,
)
from regnal.messages.base import LSN, Bytes, Timeline

NEXT_RECORD_BYTES: Bytes = LONG_PAGE_HEADER + RECORD_HEADER
"""Number of bytes of the upstream's WAL that are needed, starting at the local end."""


def links_to_local_record(
    wal: Path, timeline: Timeline, end: LSN, next_bytes: bytes
) -> bool | None:
    """Return True if the upstream's WAL `next_bytes`, which starts at `end`, links to
    the local record that ends there.

    Return None if that cannot be determined, for example if the last local record is
    not in a segment of this timeline.
    """
    size = segment_size(wal)
    if size is None:
        return None
    page = read_first_page(wal / segment_name(timeline, end - 1, size))
    if page is None:
        return None
    header_size = page_header_size(end, page.block_size, size)
    if header_size and parse_page(next_bytes).continued:
        return False  # it continues a record that started before `end`
    length, previous_lsn, *_ = parse_record(next_bytes, header_size)
    if not is_record_length(length):
        return None  # the upstream has no record there yet
    try:
        with (wal / segment_name(timeline, previous_lsn, size)).open("rb") as file:
            file.seek(previous_lsn % size)
            local = parse_record(file.read(RECORD_HEADER))
    except OSError, struct.error:
        return None
    if local.is_switch:
        return end == (previous_lsn // size + 1) * size
    local_record_end = record_end(
        previous_lsn, local.length, block_size=page.block_size, segment_size=size
    )
    return local_record_end == end
