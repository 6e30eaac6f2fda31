"""Choose where restored and kept data are stored on a member's host.

They must be on the volume of the live files, so that a swap consists only of renames. If
possible, they are next to the data directory. On a volume of its own, such as a mounted data
directory, a WAL directory or a tablespace, they are in the subdirectory `WORKSPACE`.
"""

import os
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.volumes import entries, mount_points
from regnal.bridges.postgres.pgdata.wal import wal_directory


def work_directory(data: Path, name: str) -> Path:
    """Return the path of the directory `name` that belongs to the data directory `data`.

    An existing directory is preferred, because root and the owner of the data may differ in
    where they can create one.
    """
    real = real_directory(data)
    sibling, inside = real.with_name(name), real / WORKSPACE / name
    for path in (sibling, inside):
        if os.path.lexists(path):
            return path
    mounted, resolved = mount_points(), real.resolve()
    is_fixed = (
        resolved in mounted
        or wal_directory(resolved) in mounted
        or entries(real / WORKSPACE)  # A rename would move them too.
        or not os.access(real.parent, os.W_OK)
    )
    return inside if is_fixed else sibling


def real_directory(data: Path) -> Path:
    """Return the directory that a swap replaces. A link to it stays as it is."""
    return data.resolve() if data.is_symlink() else data


def workspace_owner(path: Path) -> Path | None:
    """Return the directory in whose workspace `path` is an entry, or None if there is none."""
    return path.parents[2] if path.parent.parts[-2:] == WORKSPACE.parts else None


def make_directory(path: Path) -> None:
    """Create a private directory and its missing parents. Raises OSError.

    They get the owner of the directory above them, because PostgreSQL must be able to read
    everything in its directories.
    """
    if path_exists(path):
        return
    make_directory(path.parent)
    path.mkdir(mode=0o700, exist_ok=True)
    if os.geteuid() == 0:
        owner = path.parent.stat()
        os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
