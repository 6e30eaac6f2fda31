"""File access for cases in which `pathlib` hides errors or is too slow.

`Path.exists`, `is_dir` and `is_file` also return False on errors
such as a disk failure, and such a false negative can cause data loss.
"""

import errno
import os
import stat
from pathlib import Path

_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def path_exists(path: Path) -> bool:
    """Return True if `path` exists, following symbolic links. Raise OSError if that
    cannot be determined.
    """
    return _mode(path) is not None


def is_directory(path: Path) -> bool:
    """Return True if `path` is a directory, following symbolic links. Raise OSError if
    that cannot be determined.
    """
    mode = _mode(path)
    return mode is not None and stat.S_ISDIR(mode)


def is_regular_file(path: Path) -> bool:
    """Return True if `path` is a regular file, following symbolic links. Raise OSError
    if that cannot be determined.
    """
    mode = _mode(path)
    return mode is not None and stat.S_ISREG(mode)


def read_kernel_file(path: str | Path) -> bytes:
    """Return the content of a file in /proc or /sys. Raise OSError on failure.

    This needs half of the system calls of `Path.read_bytes`. After each one, the thread must
    wait for the GIL, which is contended during an outage.
    """
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return b"".join(iter(lambda: os.read(descriptor, 16384), b""))
    finally:
        os.close(descriptor)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
    except ValueError:  # a name that contains NUL cannot exist
        return None
