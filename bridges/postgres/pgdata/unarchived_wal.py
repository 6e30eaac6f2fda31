"""Keep copies of the WAL files that a silent archive has not accepted, or that have diverged.

A rewind deletes such files, and a standby recycles them. The copies are outside `pg_wal`, in a
directory with the same layout, because some archive commands read `archive_status`. Each database
system has its own subdirectory, so that its files never reach the archive of a successor.

Diverged WAL has a further subdirectory for each divergence. It has no status files, so no release
ever archives it. It may be the only copy of a commit, so only the administrator deletes it.
"""

import contextlib
import errno
import filecmp
import itertools
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, sync_directory
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.restore.workspace import make_directory, work_directory
from regnal.messages.base import Bytes, Timeline
from regnal.messages.diverged_wal import DivergedWal

STATUS_DIRECTORY = "archive_status"

RESERVED_SPACE: Bytes = 256 << 20
"""Space that the copies must leave free for the recovery or the rewind."""

DIVERGED_PREFIX = "diverged-"


def unarchived_directory(data_dir: Path) -> Path:
    """Return the directory for the copies, which may not exist. Raises OSError."""
    top = work_directory(data_dir, f"{data_dir.name}.unarchived")
    return top.absolute() / (read_system_identifier(data_dir) or "unknown")


def ready_markers(directory: Path) -> list[Path]:
    """Return the status files of the WAL files that wait to be archived, oldest first."""
    return sorted((directory / STATUS_DIRECTORY).glob("*.ready"))


def keep_ready_files(data_dir: Path, cancel: CancelToken) -> Path:
    """Copy the files that wait to be archived, and return the directory of the copies.

    An original is marked as archived once its copy is durable, because an archive may reject a
    file that it already has. Raises OSError and Cancelled.
    """
    wal, kept = wal_directory(data_dir), unarchived_directory(data_dir)
    # A crash can leave the marker of a file that was archived and removed.
    markers = [one for one in ready_markers(wal) if path_exists(wal / one.stem)]
    _make_durably(kept / STATUS_DIRECTORY)
    needed = sum((wal / marker.stem).stat().st_size for marker in markers)
    if shutil.disk_usage(kept).free < needed + RESERVED_SPACE:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(kept))
    for marker in markers:
        cancel.raise_if_cancelled()
        _copy(wal / marker.stem, kept)
        marker.rename(marker.with_suffix(".done"))
    return kept


def diverged_directory(data_dir: Path, diverged: DivergedWal) -> Path:
    """Return the directory for this diverged WAL, which may not exist. Raises OSError."""
    high, low = divmod(diverged.fork or diverged.end, 1 << 32)
    name = f"{DIVERGED_PREFIX}{diverged.timeline}-{high:X}-{low:08X}"
    return unarchived_directory(data_dir) / name


def diverged_directories(data_dir: Path) -> list[Path]:
    """Return the directories with diverged WAL, of any database system. Raises OSError."""
    return sorted(unarchived_directory(data_dir).parent.glob(f"*/{DIVERGED_PREFIX}*"))


def find_diverged_directory(data_dir: Path, timeline: Timeline) -> Path | None:
    """Return the newest directory with diverged WAL that ends on `timeline`, or None. Raises
    OSError.
    """
    found = unarchived_directory(data_dir).glob(f"{DIVERGED_PREFIX}{timeline}-*")
    return max(found, key=lambda one: one.stat().st_mtime, default=None)


def diverged_size(data_dir: Path) -> Bytes:
    """Return the size of all diverged WAL that is kept. Raises OSError."""
    files = (file for one in diverged_directories(data_dir) for file in one.iterdir())
    return sum(file.stat().st_size for file in files)


def room_for_diverged_wal(data_dir: Path, reserve: Bytes) -> Bytes:
    """Return how much more diverged WAL may be kept. Raises OSError.

    All copies together take at most half of the space that would be free without them, and
    leave at least `reserve`.
    """
    kept = unarchived_directory(data_dir)
    free = shutil.disk_usage(next(filter(path_exists, (kept, *kept.parents)))).free
    return max(0, min((free - diverged_size(data_dir)) // 2, free - reserve))


def lacking_copies(files: Sequence[Path], kept: Path) -> list[Path]:
    """Return the files of which `kept` has no identical copy. Raises OSError."""
    return [
        file
        for file in files
        if not path_exists(kept / file.name)
        or not filecmp.cmp(file, kept / file.name, shallow=False)
    ]


def keep_diverged_files(files: Sequence[Path], kept: Path, cancel: CancelToken) -> None:
    """Copy the files durably. An earlier copy with the same name gets a number as its suffix,
    because it may have other records. Raises OSError and Cancelled.
    """
    _make_durably(kept)
    partial = kept / "incomplete"
    try:
        for file in files:
            cancel.raise_if_cancelled()
            _copy_durably(file, partial)
            if path_exists(copy := kept / file.name):
                names = (kept / f"{file.name}.{n}" for n in itertools.count(1))
                copy.rename(next(itertools.filterfalse(path_exists, names)))
            partial.rename(copy)
    finally:
        partial.unlink(missing_ok=True)
    sync_directory(kept)


def release_open_file(file: Path) -> None:
    """Replace the file with a copy, so that a program that still reads it is not affected when a
    rewind or the server overwrites it. Raises OSError.
    """
    copy = file.with_name(f"{file.name}.copy")
    _copy_durably(file, copy)
    copy.replace(file)
    sync_directory(file.parent)


def remove_archived_copies(kept: Path) -> None:
    """Remove the copies that are marked as archived, and empty directories. Raises OSError."""
    for marker in (kept / STATUS_DIRECTORY).glob("*.done"):
        (kept / marker.stem).unlink(missing_ok=True)
        marker.unlink()
    with contextlib.suppress(OSError):
        for directory in (kept / STATUS_DIRECTORY, kept, kept.parent):
            directory.rmdir()


def _make_durably(directory: Path) -> None:
    make_directory(directory)
    for parent in directory.parents[
        :5
    ]:  # all that may just have been created or extended
        with contextlib.suppress(PermissionError):
            sync_directory(parent)


def _copy(file: Path, kept: Path) -> None:
    """Copy the file durably, and then mark the copy as ready."""
    copy, marker = kept / file.name, kept / STATUS_DIRECTORY / f"{file.name}.ready"
    if path_exists(marker):
        if not filecmp.cmp(file, copy, shallow=False):
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), str(copy))
        return
    marker.with_suffix(".done").unlink(missing_ok=True)
    _copy_durably(file, copy)
    sync_directory(kept)
    marker.touch(OWNER_ONLY)
    sync_directory(marker.parent)


def _copy_durably(file: Path, copy: Path) -> None:
    shutil.copy(file, copy)
    with copy.open("rb") as written:
        os.fsync(written.fileno())
