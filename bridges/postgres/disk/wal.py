"""Positions in the write-ahead log: text and number, files, where a record ends.

The layout of pages and the head of a record have not changed since 9.3; the
manual's chapter "WAL Internals" and access/xlog_internal.h describe them.
"""

import itertools
import re
import struct
from pathlib import Path

from regnal.messages.base import LSN, Bytes, Timeline
from regnal.messages.frozen import frozen

SHORT_PAGE_HEADER = 24
LONG_PAGE_HEADER = 40
"""Bytes; the first page of each segment has the long one."""

ALIGNMENT = 8
RECORD_HEADER = 24
RECORD_LIMIT = 1 << 30

FIRST_PAGE = struct.Struct("=HHIQI4xQII")
"""Magic number, flags, timeline, address, rest of a record; system identifier, size of
the file, size of a page (XLogLongPageHeaderData in access/xlog_internal.h)."""

SMALLEST_SEGMENT = 1 << 20
LARGEST_SEGMENT = 1 << 30

SEGMENT = re.compile(r"[0-9A-F]{24}")
"""Names of WAL files, without those that were ended by a promotion."""

_LSN = re.compile(r"\s*([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})\s*", re.ASCII)


def parse_lsn(text: str) -> LSN:
    """`16/B374D848` as a number.  Raises ValueError."""
    match = _LSN.fullmatch(text)
    if match is None:
        raise ValueError(f"not a position in the WAL: {text[:50]!r}")
    return (int(match[1], 16) << 32) + int(match[2], 16)


def segment_name(timeline: Timeline, lsn: LSN, segment_size: Bytes) -> str:
    """Name of the WAL file that holds the byte at `lsn`."""
    segments_per_id = (1 << 32) // segment_size
    high, low = divmod(lsn // segment_size, segments_per_id)
    return f"{timeline:08X}{high:08X}{low:08X}"


def segment_size(wal: Path) -> Bytes | None:
    """That of any file, since all have the same; None: there is none."""
    for file in itertools.islice(wal.iterdir(), 1000):
        if SEGMENT.fullmatch(file.name):
            try:
                return file.stat().st_size or None
            except FileNotFoundError:  # a running server has just removed it
                continue
    return None


def wal_directory(data_dir: Path) -> Path:
    return data_dir / "pg_wal"


def record_end(
    start: LSN, length: Bytes, *, block_size: Bytes, segment_size: Bytes
) -> LSN:
    """Where the next record may begin after one of `length` bytes at `start`.

    A record goes on over page ends, where headers are put between its parts.
    """
    position, left = start, length
    while left > 0:
        if position % block_size == 0:
            first = position % segment_size == 0
            position += LONG_PAGE_HEADER if first else SHORT_PAGE_HEADER
        part = min(left, block_size - position % block_size)
        position += part
        left -= part
    return -(-position // ALIGNMENT) * ALIGNMENT


def read_record_length(
    directory: Path, timeline: Timeline, start: LSN, segment_size: Bytes
) -> Bytes | None:
    """Length of the record at `start`, from its first four bytes.

    None: the file is not there, or that is no record.
    """
    file = directory / segment_name(timeline, start, segment_size)
    try:
        with file.open("rb") as segment:
            segment.seek(start % segment_size)
            head = segment.read(4)
    except OSError:
        return None
    if len(head) < 4:
        return None
    (length,) = struct.unpack("=I", head)
    return length if RECORD_HEADER <= length <= RECORD_LIMIT else None


@frozen
class FirstPage:
    """What a file of WAL says of itself."""

    begins: LSN
    """Of a file that waits to be used again: where it began before."""

    segment_size: Bytes
    block_size: Bytes


def read_first_page(file: Path) -> FirstPage | None:
    """None: the file is not there, or has no such page yet."""
    try:
        with file.open("rb") as opened:
            head = opened.read(FIRST_PAGE.size)
    except OSError:
        return None
    if len(head) < FIRST_PAGE.size:
        return None
    _, _, _, begins, _, _, segment_size, block_size = FIRST_PAGE.unpack(head)
    if not SMALLEST_SEGMENT <= segment_size <= LARGEST_SEGMENT:
        return None
    return FirstPage(begins, segment_size, block_size)
