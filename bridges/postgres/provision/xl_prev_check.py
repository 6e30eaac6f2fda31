"""Check that the upstream's next WAL record links to the last local record.

Each record contains the LSN of the previous one (XLogRecord in access/xlogrecord.h). If
that does not match, PostgreSQL requests the same WAL forever and reports the reason
only in its log.
"""

import struct
from pathlib import Path

from regnal.bridges.postgres.pgdata.wal import (
    LONG_PAGE_HEADER,
    RECORD_HEADER,
    RECORD_LIMIT,
    SHORT_PAGE_HEADER,
    read_first_page,
    record_end,
    segment_name,
    segment_size,
)
from regnal.messages.base import LSN, Bytes, Timeline

NEXT_RECORD_BYTES: Bytes = LONG_PAGE_HEADER + RECORD_HEADER
"""Number of bytes of the upstream's WAL that are needed, starting at the local end."""

PAGE_REMAINING_LENGTH = struct.Struct("=16xI")
"""Page header field with the remaining length of a record continued from the previous
page.
"""

NEXT_RECORD = struct.Struct("=I4xQ")
"""Record header fields: total length and LSN of the previous record."""

LOCAL_RECORD = struct.Struct("=I12xBB")
"""Record header fields: total length, flags and resource manager."""

XLOG_SWITCH = (0x40, 0)
"""Flags and resource manager of XLOG_SWITCH, after which the rest of the segment is
unused.
"""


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
    header_size = 0
    if end % page.block_size == 0:
        header_size = SHORT_PAGE_HEADER if end % size else LONG_PAGE_HEADER
        if PAGE_REMAINING_LENGTH.unpack_from(next_bytes)[0]:
            return False  # it continues a record that started before `end`
    length, previous_lsn = NEXT_RECORD.unpack_from(next_bytes, header_size)
    if not RECORD_HEADER <= length <= RECORD_LIMIT:
        return None  # the upstream has no record there yet
    try:
        with (wal / segment_name(timeline, previous_lsn, size)).open("rb") as file:
            file.seek(previous_lsn % size)
            length, flags, manager = LOCAL_RECORD.unpack(file.read(LOCAL_RECORD.size))
    except OSError, struct.error:
        return None
    if (flags & 0xF0, manager) == XLOG_SWITCH:
        return bool(end == (previous_lsn // size + 1) * size)
    local_record_end = record_end(
        previous_lsn, length, block_size=page.block_size, segment_size=size
    )
    return local_record_end == end
