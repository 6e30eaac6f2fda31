"""Check that the volumes of PostgreSQL have space and inodes, and that the journal is written."""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path

from regnal.bridges.error_text import without_errno
from regnal.messages.base import Bytes
from regnal.messages.cluster import MemberRisk

LOW_PERCENT = 10
AMPLE_SPACE: Bytes = 50 << 30
"""Free space that is not low on a volume of any size."""


def check_disk_space(directories: Iterable[Path]) -> Iterator[MemberRisk]:
    """Report each volume once, under the first of `directories` that is on it."""
    seen: set[int] = set()
    for directory in directories:
        try:
            device, found = directory.stat().st_dev, os.statvfs(directory)
        except OSError:
            continue
        if device not in seen:
            seen.add(device)
            yield from judge_volume(directory, found)


def check_journal(failure: str | None) -> Iterator[MemberRisk]:
    """Report the journal writer's `failure`, which is None if the journal is being written."""
    if failure is not None:
        yield MemberRisk(
            code="JOURNAL_NOT_WRITTEN",
            text=f"cannot write its journal ({without_errno(failure)}), so incidents go unrecorded",
            remedy="free space on the journal's volume, or repair it, before you restart the daemon",
        )


def judge_volume(directory: Path, found: os.statvfs_result) -> Iterator[MemberRisk]:
    """Yield the volume's risks. Their texts omit the amounts, which change all the time."""
    is_ample = found.f_bavail * found.f_frsize >= AMPLE_SPACE
    if not is_ample and found.f_bavail * 100 < found.f_blocks * LOW_PERCENT:
        yield MemberRisk(
            code="DISK_SPACE_LOW",
            text=f"the disk of {directory} has less than {LOW_PERCENT}% of its space left",
            remedy="enlarge the volume or free some space, but do not delete PostgreSQL's files",
        )
    # A file system that allocates inodes on demand reports a total of 0.
    if found.f_favail * 100 < found.f_files * LOW_PERCENT:
        yield MemberRisk(
            code="INODES_LOW",
            text=f"the disk of {directory} has less than {LOW_PERCENT}% of its inodes left",
            remedy="enlarge the volume, or delete files that are not PostgreSQL's",
        )
