"""Keep copies of the WAL files that a silent archive has not accepted.

A rewind deletes such files, and a standby recycles them. The copies are outside `pg_wal`, in a
directory with the same layout, because some archive commands read `archive_status`. Each database
system has its own subdirectory, so that its files never reach the archive of a successor.
"""

import contextlib
import errno
import filecmp
import os
import shutil
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, sync_directory
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.restore.workspace import make_directory, work_directory
from regnal.messages.base import Bytes

STATUS_DIRECTORY = "archive_status"

RESERVED_SPACE: Bytes = 256 << 20
"""Space that the copies must leave free for the recovery or the rewind."""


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
    make_directory(kept / STATUS_DIRECTORY)
    for parent in kept.parents[:4]:  # all that may just have been created or extended
        with contextlib.suppress(PermissionError):
            sync_directory(parent)
    needed = sum((wal / marker.stem).stat().st_size for marker in markers)
    if shutil.disk_usage(kept).free < needed + RESERVED_SPACE:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(kept))
    for marker in markers:
        cancel.raise_if_cancelled()
        _copy(wal / marker.stem, kept)
        marker.rename(marker.with_suffix(".done"))
    return kept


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
