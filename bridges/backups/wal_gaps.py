"""Detect missing WAL segments in an archive from the file names alone."""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

from regnal.bridges.backups.interface import Backup, BackupDetails
from regnal.bridges.backups.lineage import Lineage
from regnal.messages.base import LSN, Bytes

DEFAULT_SEGMENT_SIZE: Bytes = 16 << 20


class WalGap(NamedTuple):
    before: str
    """Name of the last segment before the gap."""

    after: str

    def is_within(self, backup: Backup) -> bool:
        """Return True if the gap prevents recovery from reaching the end of the backup."""
        last = backup.last_segment
        return last is not None and (self.before[8:] < last[8:] or self.after == last)


def sort_segments(names: Iterable[str]) -> tuple[str, ...]:
    """Sort segment names by WAL position, and then by timeline."""
    return tuple(sorted(names, key=lambda name: (name[8:], name)))


def first_gap(names: Iterable[str], segment_size: Bytes | None = None) -> WalGap | None:
    """Return the first gap in the names of complete segments, or None if they are
    contiguous.

    After a promotion, the new timeline starts with the segment in which the old one
    ended, so a position may have a segment on either timeline. Without `segment_size`, the
    smallest range of names that fits is assumed.
    """
    ordered = sort_segments(names)
    # A name consists of the timeline and the upper and lower halves of the segment
    # number. The range of the lower half depends on the segment size and is a power of
    # two.
    highest = max((int(name[16:], 16) for name in ordered), default=0)
    segments_per_id = (
        (1 << 32) // segment_size if segment_size else 1 << highest.bit_length()
    )
    for before, after in pairwise(ordered):
        if (
            _segment_number(after, segments_per_id)
            > _segment_number(before, segments_per_id) + 1
        ):
            return WalGap(before, after)
    return None


def segments_along(
    names: Iterable[str], lineage: Lineage | None, segment_size: Bytes | None
) -> tuple[str, ...]:
    """Return the sorted segments that a recovery along `lineage` reads.

    An abandoned timeline has segments at the same positions, which would hide a gap. The
    segment that contains a fork is read from the new timeline.
    """
    size = segment_size or DEFAULT_SEGMENT_SIZE
    return sort_segments(
        name
        for name in names
        if lineage is None
        or not lineage.excludes(int(name[:8], 16), segment_start(name, size) + size)
    )


def usable_along(
    backups: Iterable[Backup],
    system_identifier: str | None,
    lineage: Lineage | None,
    segment_size: Bytes | None,
) -> tuple[Backup, ...]:
    """Return the backups that are not known to be of another database system or history."""

    def is_abandoned(segment: str | None) -> bool:
        if segment is None or lineage is None:
            return False
        start = segment_start(segment, segment_size or DEFAULT_SEGMENT_SIZE)
        return lineage.excludes(int(segment[:8], 16), start + 1)

    return tuple(
        one
        for one in backups
        if one.is_of(system_identifier) and not is_abandoned(one.last_segment)
    )


def gap_after(
    backup: Backup, segments: Sequence[str], segment_size: Bytes | None
) -> WalGap | None:
    """Return the first gap in the WAL that recovery from `backup` needs, or None.

    `segments` is a result of `segments_along`. If the backup's own WAL is incomplete at either
    end, the gap extends from the backup's first segment to its last.
    """
    first, last = backup.first_segment, backup.last_segment
    if first is None or last is None:
        return first_gap(segments, segment_size)
    later = [name for name in segments if name[8:] >= first[8:]]
    if not later or later[0][8:] != first[8:] or later[-1][8:] < last[8:]:
        return WalGap(first, last)
    return first_gap(later, segment_size)


def infer_segment_size(backup: Backup, details: BackupDetails) -> Bytes:
    """Return the WAL segment size at which the backup's end LSN is in its last segment."""
    last, end = backup.last_segment, details.end_lsn
    if last is not None and end is not None:
        for size in (DEFAULT_SEGMENT_SIZE, *(1 << bits for bits in range(20, 31))):
            if 0 <= end - segment_start(last, size) <= size:
                return size
    return DEFAULT_SEGMENT_SIZE


def segment_start(name: str, segment_size: Bytes) -> LSN:
    """Return the first LSN of a segment, given its name or the last 16 digits of it."""
    return (int(name[-16:-8], 16) << 32) + int(name[-8:], 16) * segment_size


def _segment_number(name: str, segments_per_id: int) -> int:
    return int(name[8:16], 16) * segments_per_id + int(name[16:], 16)
