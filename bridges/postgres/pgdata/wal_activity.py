"""Detect WAL writes without a connection to the server, from file system metadata."""

import os
from pathlib import Path

from regnal.bridges.postgres.pgdata.wal import SEGMENT, wal_directory
from regnal.messages.frozen import frozen

BLOCK_DEVICES = Path("/sys/dev/block")
WRITES_COMPLETED = 4
"""Index into a device's `stat` file (Documentation/block/stat.rst in the kernel)."""


@frozen
class WalActivity:
    """A sample of the write activity in the WAL directory and on its disk. It is
    meaningful only in comparison with an earlier sample.
    """

    modified: frozenset[int]
    """Modification times of all segments.  The newest alone would hide writes after the
    clock has been set back."""

    device_writes: int | None
    """Writes completed by the device; None if the WAL is not on one block device."""


def read_wal_activity(data_dir: Path) -> WalActivity | None:
    """Sample the write activity in the WAL directory. Return None if the directory
    cannot be read. This blocks if the disk hangs.
    """
    directory = wal_directory(data_dir)
    try:
        with os.scandir(directory) as entries:
            modified = frozenset(
                entry.stat().st_mtime_ns
                for entry in entries
                if SEGMENT.fullmatch(entry.name)
            )
        device = directory.stat().st_dev
    except OSError:
        return None
    return WalActivity(modified=modified, device_writes=_device_writes(device))


def _device_writes(device: int) -> int | None:
    path = BLOCK_DEVICES / f"{os.major(device)}:{os.minor(device)}" / "stat"
    try:
        return int(path.read_text().split()[WRITES_COMPLETED])
    except OSError, IndexError, ValueError:
        return None
