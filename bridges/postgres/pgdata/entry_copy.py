"""Copy an entry of a data directory with its owner and mode."""

import contextlib
import os
import shutil
from pathlib import Path

from regnal.bridges.host.files import is_regular_file
from regnal.bridges.postgres.pgdata.atomic_write import sync_directory
from regnal.bridges.postgres.pgdata.volumes import delete, is_real_directory


def copy_entry(source: Path, target: Path) -> None:
    """Copy a link, a directory or a file durably. Skip what this user cannot read."""
    if source.is_symlink():
        delete(target)
        target.symlink_to(source.readlink())
    elif not os.access(source, os.R_OK):
        return
    elif is_real_directory(source):
        delete(target)
        target.mkdir(mode=0o700)
        for path in source.iterdir():
            copy_entry(path, target / path.name)
        shutil.copymode(source, target)
        sync_directory(target)
    elif is_regular_file(source):
        delete(target)
        target.touch(0o600)
        with source.open("rb") as original, target.open("wb") as copy:
            shutil.copyfileobj(original, copy)
            copy.flush()
            os.fsync(copy.fileno())
        # PostgreSQL accepts a key that its group can read only if root owns the key.
        if os.geteuid() in (0, source.stat().st_uid):
            shutil.copymode(source, target)
    else:
        return
    set_owner(target, source.lstat())


def set_owner(path: Path, status: os.stat_result) -> None:
    """Give `path` the owner and group in `status`, if this user may do so."""
    with contextlib.suppress(PermissionError):
        os.chown(path, status.st_uid, status.st_gid, follow_symlinks=False)
