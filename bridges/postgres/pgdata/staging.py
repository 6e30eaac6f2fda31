"""Run initdb, pg_basebackup and pg_rewind on directories that contain lost+found.

initdb and pg_basebackup refuse a directory that is not empty.  pg_rewind deletes every
file that the source does not have, and fails on a directory that it cannot read.
lost+found cannot be moved off its volume, so these programs work in a subdirectory, and
its entries are renamed into place afterwards.  The same protects the files that others
keep in a WAL or tablespace directory, such as a cluster of another major version, and
the administrator's symbolic links, which pg_rewind would delete or fail on, and the member's
TLS files (`kept_files.py`).
"""

import errno
import os
import re
import shutil
from collections.abc import Iterable
from pathlib import Path

from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.atomic_write import sync_directory
from regnal.bridges.postgres.pgdata.kept_files import (
    kept_entries,
    kept_files,
    remove_marks,
)
from regnal.bridges.postgres.pgdata.linked_directories import (
    STAGING,
    WAL_ENTRY,
    cluster_entries,
    link_target,
    links,
    location_of,
)
from regnal.bridges.postgres.pgdata.volumes import (
    VOLUME_ENTRIES,
    delete,
    entries,
    has_volume_entries,
    is_real_directory,
    mount_points,
)
from regnal.bridges.postgres.pgdata.wal import wal_directory

CLUSTER_ENTRY = re.compile(
    "base|global|PG_VERSION|pg_(?:clog|commit_ts|dynshmem|logical|multixact|notify|replslot"
    "|serial|snapshots|stat|subtrans|tblspc|twophase|wal|xact|xlog)"
)
"""Entries of a data directory that pg_rewind must see, even if they are links."""


def user_links(data_dir: Path) -> list[Path]:
    """Return the links in the data directory to things such as logs and certificates.

    Raises OSError.
    """
    return [
        path
        for path in entries(data_dir)
        if path.is_symlink() and not CLUSTER_ENTRY.fullmatch(path.name)
    ]


def nested_user_links(data_dir: Path) -> list[Path]:
    """Return the links in the user's own subdirectories, such as `ssl/server.key`. Raises OSError."""
    return [
        path
        for directory in entries(data_dir)
        if is_real_directory(directory)
        and not CLUSTER_ENTRY.fullmatch(directory.name)
        and not directory.name.startswith("regnal.")
        and os.access(directory, os.R_OK | os.X_OK)
        and not path_exists(directory / "PG_VERSION")
        for path in entries(directory)
        if path.is_symlink()
    ]


def hidden_entries(data_dir: Path) -> list[Path]:
    """Return the entries of the data directory that pg_rewind must not see: what is or contains
    a link of the user or a mount point. It would delete them, or fail. Raises OSError.
    """
    mounted = mount_points()
    with_links = {link.parent for link in nested_user_links(data_dir)}
    return [
        path
        for path in entries(data_dir)
        if not CLUSTER_ENTRY.fullmatch(path.name)
        and (
            path.is_symlink()
            or path in with_links
            or any(one.is_relative_to(path.resolve()) for one in mounted)
        )
    ]


def foreign_volumes(data_dir: Path) -> list[Path]:
    """Return the volumes inside the data directory that have files other than the cluster's.

    Raises OSError.
    """
    top = data_dir.resolve()
    return [
        one
        for one in sorted(mount_points())
        if top in one.parents
        and (name := one.relative_to(top).parts[0])
        not in ("pg_stat_tmp", *VOLUME_ENTRIES)
        and not CLUSTER_ENTRY.fullmatch(name)
        and entries(one)
    ]


def needs_staging(directories: Iterable[Path]) -> bool:
    """Return True if one of the directories is not empty, so that initdb or
    pg_basebackup would refuse it. Raises OSError.
    """
    return any(is_directory(one) and any(one.iterdir()) for one in directories)


def stage_cluster(data_dir: Path, version: int, unmoved: Iterable[Path]) -> Path:
    """Move this cluster's files into staging subdirectories if pg_rewind would
    otherwise see unrelated files, such as lost+found. Return the directory to rewind.

    The entries in `unmoved` are not moved. `unstage` reverses this, also after a crash
    at any point. Raises OSError.
    """
    wal = wal_directory(data_dir)
    shared = {
        location
        for location in map(location_of, links(data_dir))
        if not location.is_relative_to(data_dir.resolve())
        and entries(location) != cluster_entries(location, version)
    }
    locations = (data_dir, wal, *map(location_of, links(data_dir)))
    hidden = {*hidden_entries(data_dir), *kept_entries(data_dir)}
    if not shared and not hidden and not any(map(has_volume_entries, locations)):
        return data_dir
    staged = data_dir / STAGING
    staged.mkdir(mode=data_dir.stat().st_mode & 0o777)
    # pg_wal itself stays, because it can be a mount point.
    wal_directory(staged).symlink_to(wal.resolve())
    for link in links(data_dir):
        if link != wal and not link.readlink().is_absolute():
            replace_link(link, link.resolve())
    _move_into_staging(data_dir, set(entries(data_dir)) - {wal, *hidden, *unmoved})
    _redirect_tablespaces(staged, data_dir, staged)
    for link in links(staged):
        location = link.resolve()
        if location in shared or has_volume_entries(location):
            (location / STAGING).mkdir(mode=0o700, exist_ok=True)
            replace_link(link, link_target(link) / STAGING)
            _move_into_staging(location, cluster_entries(location, version))
    return staged


def unstage(data_dir: Path) -> None:
    """Move everything from the staging directories into place, if there are any.

    Raises OSError.
    """
    staged = data_dir / STAGING
    if not is_directory(staged):
        return
    _redirect_tablespaces(staged, staged, data_dir)
    for link in links(staged):
        if link.resolve().name == STAGING:
            location = location_of(link)
            # This cluster's entries were all staged, so any other entry with the same
            # name is not its own. pg_rewind has copied the source's version of it.
            for path in entries(location / STAGING):
                if path_exists(location / path.name) and not WAL_ENTRY.fullmatch(
                    path.name
                ):
                    delete(path)
            move_entries(location / STAGING, location)
            target = link_target(link)
            replace_link(link, target.parent if target.name == STAGING else location)
    if wal_directory(staged).is_symlink() and path_exists(wal_directory(data_dir)):
        # Both lead to the same directory, unless pg_wal was an empty placeholder.
        if wal_directory(staged).samefile(wal_directory(data_dir)):
            wal_directory(staged).unlink()
        else:
            wal_directory(data_dir).rmdir()
    for own in (*hidden_entries(data_dir), *kept_files(data_dir)):
        delete(staged / own.relative_to(data_dir))  # the source's version
    remove_marks(staged)
    move_entries(staged, data_dir)


def move_and_link(directory: Path, location: Path) -> None:
    """Move the entries of `directory` to `location`, and replace it with a link.

    Raises OSError.
    """
    location.mkdir(mode=0o700, parents=True, exist_ok=True)
    move_entries(directory, location)
    replace_link(directory, location)


def _redirect_tablespaces(staged: Path, old: Path, new: Path) -> None:
    """Point the links to tablespaces inside the directory `old` to the same place in `new`.

    Such tablespaces move with the rest of the data directory, unless they are in a hidden entry.
    """
    for link in links(staged):
        location = link.resolve()
        if link != wal_directory(staged) and location.is_relative_to(old.resolve()):
            relative_path = location.relative_to(old.resolve())
            is_moved = old == staged or path_exists(new / relative_path)
            if is_moved and relative_path.parts[:1] != (wal_directory(old).name,):
                replace_link(link, new / relative_path)


def _move_into_staging(directory: Path, paths: Iterable[Path]) -> None:
    """Move `paths` into the staging directory. `global` moves first, so that an
    incomplete directory has no pg_control.
    """
    for path in sorted(paths, key=lambda path: path.name != "global"):
        if path.name != STAGING:
            path.rename(directory / STAGING / path.name)
    sync_directory(directory / STAGING)
    sync_directory(directory)


def move_entries(staged: Path, directory: Path) -> None:
    """Move the staged entries into place. `global` moves last, so that an incomplete
    directory has no pg_control.
    """
    if not is_directory(staged):
        return
    for path in sorted(staged.iterdir(), key=lambda path: path.name == "global"):
        target = directory / path.name
        if path.name in VOLUME_ENTRIES:
            delete(path)  # just copied from the source by the program
        elif is_real_directory(path) and is_directory(target):
            move_entries(path, target)
        else:
            if path.name == "global":
                sync_directory(directory)
            _move(path, target)
    staged.rmdir()
    sync_directory(directory)


def _move(path: Path, target: Path) -> None:
    """Rename, or copy durably if the target is on another volume (a mounted pg_wal)."""
    try:
        path.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        if is_real_directory(path):
            target.mkdir(mode=path.stat().st_mode & 0o777)
            move_entries(path, target)
            return
        shutil.copy(path, target)
        with target.open("rb") as file:
            os.fsync(file.fileno())
        path.unlink()


def replace_link(link: Path, target: Path) -> None:
    """Replace the link atomically."""
    new = link.with_name(f"{link.name}.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.rename(link)
    sync_directory(link.parent)
