"""`patroni.dynamic.json`, a copy of the last dynamic configuration in the data
directory.

It gives a starting member the cluster's settings before the DCS responds.
"""

import contextlib
import os
import stat
from pathlib import Path

from regnal.bridges.host.files import is_regular_file
from regnal.configuration.yaml_loader import MAX_BYTES

FILE_NAME = "patroni.dynamic.json"


def read_cache_file(data_dir: Path, name: str = FILE_NAME) -> str | None:
    """Return the content of the copy, or None if it does not exist. Raise OSError if it
    cannot be read.
    """
    try:
        with (data_dir / name).open("rb") as file:
            return file.read(MAX_BYTES + 1).decode(errors="replace")
    except FileNotFoundError, NotADirectoryError:
        return None


def write_cache_file(data_dir: Path, document: str, name: str = FILE_NAME) -> bool:
    """Replace the copy atomically. Return False if the data directory is not
    initialized yet.

    The file's permissions follow those of the directory. Raise OSError on failure,
    which leaves the old copy intact.
    """
    if not is_initialized(data_dir):
        return False
    target = data_dir / name
    temporary = data_dir / (name + ".tmp")
    mode = 0o640 if data_dir.stat().st_mode & stat.S_IRGRP else 0o600
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    try:
        with os.fdopen(os.open(temporary, flags, mode), "w", encoding="utf-8") as file:
            os.fchmod(file.fileno(), mode)
            file.write(document)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(target)
    except OSError:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    return True


def is_initialized(data_dir: Path) -> bool:
    """Return True if initdb or a clone has populated the directory."""
    return is_regular_file(data_dir / "global" / "pg_control")
