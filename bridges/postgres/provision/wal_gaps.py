"""Disregard the gaps in two servers' WAL when it is compared.

pg_rewind copies the source's WAL files while they are being written, and only afterward
sets the minimum recovery point to the source's current LSN. Until recovery has reached
that point, the local files can have zeros or recycled pages before it. Those bytes belong
to no history, so they are no evidence of a divergence. pg_control does not reliably show
this state, so gaps are recognized by their content.

The upstream's files have such gaps if they were damaged, or deleted and created again. Its WAL
sender validates nothing.
"""

from collections.abc import Sequence
from typing import NamedTuple

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_fields
from regnal.bridges.postgres.pgdata.wal_headers import SHORT_PAGE_HEADER, parse_page
from regnal.messages.base import LSN, Bytes

DEFAULT_PAGE_SIZE = 8192


class WalRange(NamedTuple):
    """Consecutive bytes of WAL."""

    start: LSN
    content: bytes

    @property
    def end(self) -> LSN:
        return self.start + len(self.content)


def fill_gaps(
    options: PostgresOptions, local_wal: Sequence[WalRange], other_wal: list[bytes]
) -> list[bytes] | None:
    """Return the content of each local range, with the bytes of its counterpart in `other_wal`
    wherever it was not yet written. Return None if that leaves nothing to compare.
    """
    if [one.content for one in local_wal] == other_wal:
        return other_wal
    size = page_size(options)
    result, has_page = [], False
    for (start, local), other in zip(local_wal, other_wal, strict=True):
        filled = bytearray(other)
        for offset in range(-start % size, len(local) - SHORT_PAGE_HEADER + 1, size):
            if is_page_at(local, offset, start + offset):
                written = local[offset : offset + size].rstrip(b"\0")
                filled[offset : offset + len(written)], has_page = written, True
        result.append(bytes(filled))
    return result if has_page else None


def has_conflict(local_wal: bytes, other_wal: bytes, start: LSN, size: Bytes) -> bool:
    """Return True if both have written a byte differently. Both begin at `start`, and have
    pages of `size` bytes.

    A zero may be a gap, so it does not count. Different records still conflict, because they
    have different checksums.
    """
    for offset in range(-start % size, len(local_wal) - SHORT_PAGE_HEADER + 1, size):
        pages = local_wal[offset : offset + size], other_wal[offset : offset + size]
        if (
            pages[0] != pages[1]
            and all(is_page_at(page, 0, start + offset) for page in pages)
            and any(a and b and a != b for a, b in zip(*pages, strict=True))
        ):
            return True
    return False


def is_page_at(wal: bytes, offset: int, lsn: LSN) -> bool:
    """Return True if `wal` has the header of the page at `lsn` at this offset."""
    return parse_page(wal, offset).start_lsn == lsn


def page_size(options: PostgresOptions) -> Bytes:
    return int(read_fields(options).get("WAL block size", DEFAULT_PAGE_SIZE))
