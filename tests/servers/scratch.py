"""The directory in which the servers of a test keep their files."""

import os
import shutil
import stat
import tempfile
from pathlib import Path

DISK = Path("/tmp")
MEMORY = Path("/dev/shm")
MEMORY_NEEDED = 8 * 2**30


def _shared_temporary_directory() -> Path:
    """Return TMPDIR if every user can write to it, because PostgreSQL runs as another user."""
    chosen = Path(tempfile.gettempdir())
    is_reachable = all(one.stat().st_mode & stat.S_IXOTH for one in chosen.parents)
    is_shared = chosen.stat().st_mode & stat.S_IRWXO == stat.S_IRWXO
    return chosen if is_reachable and is_shared else DISK


SCRATCH = _shared_temporary_directory()


def has_room_in_memory() -> bool:
    """Return whether `MEMORY` can hold the files of the tests, which include programs."""
    return (
        MEMORY.is_dir()
        and not os.statvfs(MEMORY).f_flag & os.ST_NOEXEC
        and shutil.disk_usage(MEMORY).free >= MEMORY_NEEDED
    )
