"""The headers of WAL pages and records (access/xlog_internal.h and access/xlogrecord.h).

Their layout has not changed since PostgreSQL 9.5. PostgreSQL runs `wal_filter` once per
segment, so this module imports only the standard library. A parser raises struct.error if its
input is too short.
"""

import struct
from typing import NamedTuple

ALIGNMENT = 8
RECORD_LIMIT = 1 << 30

FIRST_PAGE = struct.Struct("=HHIQI4xQII")
"""XLogLongPageHeaderData: magic number, flags, timeline, page address, remaining record length,
system identifier, segment size and page size.
"""

_PAGE = struct.Struct("=2xH4xQI4x")
_RECORD = struct.Struct("=I4xQBB2xI")
_LENGTH = struct.Struct("=I")

LONG_PAGE_HEADER = FIRST_PAGE.size
"""Size in bytes of the header on the first page of each segment."""

SHORT_PAGE_HEADER = _PAGE.size
RECORD_HEADER = _RECORD.size

MANAGER_OFFSET, CHECKSUM_OFFSET = 17, 20
"""Offsets in a record header."""

_XLOG_SWITCH = (0x40, 0)


class PageHeader(NamedTuple):
    flags: int
    start_lsn: int
    """A page of a recycled segment keeps its old value until it is reused."""

    continued: int
    """Number of bytes that remain of a record that began on an earlier page."""


class FirstPage(NamedTuple):
    """The header of a segment's first page."""

    start_lsn: int
    continued: int
    system_identifier: int
    segment_size: int
    block_size: int


class RecordHeader(NamedTuple):
    length: int
    previous_lsn: int
    flags: int
    manager: int
    checksum: int

    @property
    def is_switch(self) -> bool:
        """True for XLOG_SWITCH, after which the rest of the segment is unused."""
        return (self.flags & 0xF0, self.manager) == _XLOG_SWITCH


def parse_page(data: bytes, offset: int = 0) -> PageHeader:
    return PageHeader(*_PAGE.unpack_from(data, offset))


def parse_first_page(data: bytes) -> FirstPage:
    return FirstPage(*FIRST_PAGE.unpack_from(data)[3:])


def parse_record(data: bytes, offset: int = 0) -> RecordHeader:
    return RecordHeader(*_RECORD.unpack_from(data, offset))


def parse_length(data: bytes, offset: int = 0) -> int:
    """Return a record's length, the only field that is always on the record's first page."""
    return int(_LENGTH.unpack_from(data, offset)[0])


def is_record_length(length: int) -> bool:
    return RECORD_HEADER <= length <= RECORD_LIMIT


def page_header_size(position: int, block_size: int, segment_size: int) -> int:
    """Return the size of the page header at an LSN, or 0 if no page starts there."""
    if position % block_size:
        return 0
    return SHORT_PAGE_HEADER if position % segment_size else LONG_PAGE_HEADER


def record_checksum(record: bytes) -> int:
    """Return the CRC-32C of the record's body followed by its header."""
    checksum, table = 0xFFFFFFFF, _CRC_TABLE
    for byte in record[RECORD_HEADER:] + record[:CHECKSUM_OFFSET]:
        checksum = table[(checksum ^ byte) & 0xFF] ^ (checksum >> 8)
    return checksum ^ 0xFFFFFFFF


def _crc_remainder(byte: int) -> int:
    for _ in range(8):
        byte = (byte >> 1) ^ (0x82F63B78 if byte & 1 else 0)
    return byte


_CRC_TABLE = tuple(map(_crc_remainder, range(256)))
