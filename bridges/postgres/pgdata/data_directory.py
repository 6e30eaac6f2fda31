"""Inspect, remove or move aside the data directory.

Removal destroys a copy of the database, so it is refused while a server is running in
the directory.
"""

import contextlib
import errno
import logging
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import remove_file
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.kept_files import without_kept
from regnal.bridges.postgres.pgdata.linked_directories import (
    PG_CONTROL,
    STAGING,
    cluster_entries,
    find_other_owner,
    find_unlinked_entry,
    links,
    location_of,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.rebuild_marker import read_rebuild_marker
from regnal.bridges.postgres.pgdata.replication_fence import promise_file_inside
from regnal.bridges.postgres.pgdata.rewind_marker import has_rewind_marker
from regnal.bridges.postgres.pgdata.staging import replace_link
from regnal.bridges.postgres.pgdata.volumes import (
    LOST_AND_FOUND,
    VOLUME_ENTRIES,
    delete,
    entries,
    find_undeletable,
    has_volume_entries,
    is_real_directory,
    is_writable,
    mount_points,
    remove_empty_lost_and_found,
    volume_of,
)
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.processes import find_postmaster_by_directory
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

FAILED_SUFFIX = ".failed"
COPYING_SUFFIX = ".copying"
WAL_DIRECTORY = "pg_wal"

State = Literal["missing", "empty", "valid", "invalid", "unreadable"]


def examine(options: PostgresOptions) -> State:
    """Return the state of the data directory. An incomplete clone counts as empty.

    The directory is listed only if pg_control is missing, because listing can block for
    minutes under I/O pressure (BOOT-21).
    """
    try:
        if system_identifier(options) is not None:
            return "valid"
        if has_rewind_marker(options) and path_exists(options.data_dir / PG_CONTROL):
            return "valid"  # Up to version 13, pg_rewind truncates that file first.
        if not path_exists(options.data_dir):
            return "missing"
        is_free = is_empty(options.data_dir) or is_being_rebuilt(options)
        return "empty" if is_free else "invalid"
    except NotADirectoryError:
        return "invalid"
    except OSError as error:
        logger.error(
            "The data directory cannot be read: %s.",
            error,
            extra={"errno": error.errno},
        )
        return "unreadable"


def is_removed_while_running(options: PostgresOptions) -> bool:
    """Return True if both pg_control and PG_VERSION are missing.

    This indicates that the data was removed under a running server, which keeps
    creating other files for a while.
    """
    required_files = (PG_CONTROL, Path("PG_VERSION"))
    return not any(path_exists(options.data_dir / path) for path in required_files)


def clone_marker_path(options: PostgresOptions) -> Path:
    """Return the path of a file that exists from the start of a rebuild until the clone is
    complete.  It is next to the data directory, or inside if the parent is not writable."""
    data_dir = options.data_dir
    sibling = data_dir.with_name(data_dir.name + COPYING_SUFFIX)
    inside = data_dir / COPYING_SUFFIX
    if path_exists(sibling) or (
        not path_exists(inside) and is_writable(data_dir.parent)
    ):
        return sibling
    return inside


def is_being_rebuilt(options: PostgresOptions) -> bool:
    """Return True if there is a clone marker, unless it was released, or was written
    before the present volume was mounted.  Raises OSError.
    """
    marker = read_rebuild_marker(clone_marker_path(options))
    if marker is None or marker.is_released:
        return False
    return marker.data_volume in (None, volume_of(options.data_dir))


def system_identifier(options: PostgresOptions) -> str | None:
    """Return the system identifier from pg_control, or None if there is no usable one.

    Raises OSError if the file cannot be read.
    """
    return read_system_identifier(options.data_dir)


def is_empty(directory: Path) -> bool:
    """Return True if the directory is empty, ignoring dot files, kept files, lost+found
    and an empty volume mounted on pg_wal.

    Raises OSError.
    """
    return all(
        path.name.startswith(".")
        or path.name == LOST_AND_FOUND
        or (_is_wal_volume(path) and is_empty(path))
        for path in without_kept(directory, directory.iterdir())
    )


def refuse_if_above_a_cluster(options: PostgresOptions) -> None:
    """Raise OperationError if `data_dir` is no data directory, but has one up to two
    levels below it.  The option is then probably mistyped, as in /var/lib/postgresql, or
    a copy was moved into the directory instead of replacing it, or was set aside there.
    """
    data_dir = options.data_dir
    with reporting_errors(data_dir):
        if examine(options) not in ("invalid", "empty"):
            return
        if path_exists(data_dir / "PG_VERSION"):
            return
        for pattern in ("*", "*/*"):
            for found in data_dir.glob(f"{pattern}/{PG_CONTROL}"):
                top = data_dir / found.relative_to(data_dir).parts[0]
                if not _is_expected_copy(top):
                    error = (
                        f"is not a data directory, but contains {found.parents[1]}, "
                        "which is one; correct the option or move that directory"
                    )
                    raise OperationError(
                        because(
                            "OPTION_INVALID", option="postgresql.data_dir", error=error
                        )
                    )


def check_removable(options: PostgresOptions) -> None:
    """Raise OperationError if `remove` would fail, or a clone could not write its files."""
    data_dir, version = options.data_dir.resolve(), major_version(options)
    with reporting_errors(data_dir):
        locations = owned_locations(options)
        for directory in (data_dir, *locations):
            if not is_writable(directory):
                raise _not_writable_error(directory)
        to_delete = [
            path for path in _contents(data_dir) if not path.name.startswith(".")
        ]
        for location in locations:
            to_delete += cluster_entries(location, version)
        _check_no_mount_points(to_delete)
        for path in to_delete:
            for directory in find_undeletable(path):
                raise _not_writable_error(directory)


def remove(options: PostgresOptions) -> None:
    """Empty the data directory except for the kept files, and delete this cluster's files in
    its WAL and tablespace directories.

    The directories themselves are kept, because they may be mount points or have a
    parent that is not writable. Raises OperationError.
    """
    _check_not_in_use(options)
    data_dir, version = options.data_dir.resolve(), major_version(options)
    with reporting_errors(data_dir):
        _check_no_mount_points(_contents(data_dir))
        locations = owned_locations(options)
        # Without pg_control a resumed removal could no longer recognize these links.
        for link, owner in list(foreign_links(options)):
            logger.warning("Keeping %s, which belongs to %s.", location_of(link), owner)
            link.unlink()
        # A partly removed directory must not look like a cluster.
        if path_exists(data_dir / PG_CONTROL):
            remove_file(data_dir / PG_CONTROL)
        for location in locations:
            for path in cluster_entries(location, version):
                delete(path)
        for path in without_kept(data_dir, _contents(data_dir)):
            if path.name == promise_file_inside(options).name:
                continue  # the promise also binds the next clone
            try:
                delete(path)
            except OSError:
                # Some storage shows hidden directories that cannot be removed.
                if not path.name.startswith("."):
                    raise


def prepare_for_clone(options: PostgresOptions) -> None:
    """Create the data directory if it is missing, and restrict its permissions. Raises
    OperationError.
    """
    try:
        options.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise _io_error(error, options.data_dir) from error
    make_private(options)


def make_private(options: PostgresOptions) -> None:
    """Restrict the data directory's permissions as PostgreSQL requires, if it exists.
    Raises OperationError.
    """
    path = options.data_dir
    try:
        if path_exists(path) and stat.S_IMODE(path.stat().st_mode) & 0o027:
            path.chmod(0o700)
            logger.info("Restricted the permissions of %s to its owner.", path)
    except OSError as error:
        raise _io_error(error, path) from error


def move_aside(options: PostgresOptions) -> None:
    """Rename the data directory, its WAL directory and tablespaces to `.failed`.

    A directory that cannot be renamed, or that holds files of others, gets a subdirectory
    `.failed` instead.  An earlier `.failed` is replaced.  Links point to the new names.
    Raises OperationError.
    """
    _check_not_in_use(options)
    data_dir, version = options.data_dir, major_version(options)
    with reporting_errors(data_dir):
        if not path_exists(data_dir):
            return
        real = data_dir.resolve()
        mode = stat.S_IMODE(real.stat().st_mode)
        locations = owned_locations(options)
        for link in list(all_links(real)):
            location = location_of(link)
            if location in locations and not location.is_relative_to(real):
                relative_path = link.resolve().relative_to(location)
                moved = _move(location, cluster_entries(location, version))
                location.mkdir(mode=0o700, exist_ok=True)
                replace_link(link, moved / relative_path)
        wal = real / WAL_DIRECTORY
        # Hidden entries may have existed before, because `is_empty` ignores them.
        cluster_files = [
            path for path in entries(real) if not path.name.startswith(".")
        ]
        if _is_wal_volume(wal):
            _move(wal, cluster_entries(wal, version))
            cluster_files.remove(wal)
        moved = _move(real, cluster_files)
        if data_dir.is_symlink():  # otherwise the link would dangle
            real.mkdir(mode=mode, exist_ok=True)
    logger.warning("Moved the data directory aside, to %s.", moved)


def prepare_as_source(options: PostgresOptions) -> None:
    """Remove each lost+found that is unreadable and empty.

    pg_basebackup and pg_rewind fail if the source server cannot read a directory.
    """
    with contextlib.suppress(OSError):
        data_dir = options.data_dir
        wal = (data_dir / WAL_DIRECTORY).resolve()
        for directory in dict.fromkeys((data_dir, wal, *linked_directories(options))):
            path = directory / LOST_AND_FOUND
            if not path_exists(path) or os.access(path, os.R_OK | os.X_OK):
                continue
            if remove_empty_lost_and_found(directory):
                logger.info("Removed %s, which was empty and unreadable.", path)
            else:
                logger.warning(
                    "PostgreSQL cannot read %s, which can prevent cloning and rewinding "
                    "from this server. Change its owner, or move it elsewhere.",
                    path,
                )


def linked_directories(options: PostgresOptions) -> tuple[Path, ...]:
    """Return the targets of the WAL and tablespace symbolic links."""
    return tuple(
        link.resolve()
        for link in links(options.data_dir)
        if is_directory(link.resolve())
    )


def foreign_links(options: PostgresOptions) -> Iterator[tuple[Path, str]]:
    """Yield each link to another cluster's directory, and a description of that cluster.

    Raises OSError.
    """
    found, version = list(all_links(options.data_dir)), major_version(options)
    for link in found:
        location = location_of(link)
        if owner := find_other_owner(location, options.data_dir, version):
            yield link, owner
        elif location.is_relative_to(options.data_dir.resolve()):
            continue
        elif entry := find_unlinked_entry(location, found, version):
            yield link, f"the server or archive that wrote {entry.name} there"


def owned_locations(options: PostgresOptions) -> tuple[Path, ...]:
    """Return the linked directories that no other cluster is known to use.

    Raises OSError.
    """
    foreign = {location_of(link) for link, _ in foreign_links(options)}
    found = {location_of(link) for link in all_links(options.data_dir)}
    return tuple(sorted(filter(is_directory, found - foreign)))


@contextlib.contextmanager
def reporting_errors(path: Path) -> Iterator[None]:
    """Convert OSError to OperationError; `path` is named if the error has no file name."""
    try:
        yield
    except OSError as error:
        raise _io_error(error, path) from error


def all_links(data_dir: Path) -> Iterator[Path]:
    """Yield the WAL and tablespace links, including staged ones.  Raises OSError."""
    yield from links(data_dir)
    yield from links(data_dir / STAGING)


def _is_expected_copy(entry: Path) -> bool:
    """Return True for an entry of the data directory that holds Regnal's own leftovers or
    the volume's snapshots. Snapshots under other hidden names are read-only.
    """
    if entry.name in (STAGING, FAILED_SUFFIX, *VOLUME_ENTRIES):
        return True
    return entry.name.startswith(".") and not os.access(entry, os.W_OK)


def _is_wal_volume(path: Path) -> bool:
    """Return True for a pg_wal that is not a link and is the root of a volume."""
    return (
        path.name == WAL_DIRECTORY
        and is_real_directory(path)
        and (has_volume_entries(path) or path.resolve() in mount_points())
    )


def _contents(data_dir: Path) -> list[Path]:
    """Return what `remove` deletes in the data directory."""
    found, mounted = [], mount_points()
    for path in entries(data_dir):
        if _is_wal_volume(path):
            found += entries(path)
        elif path.name.startswith(".") and any(
            one.is_relative_to(path) for one in mounted
        ):
            continue  # hidden entries do not prevent a clone
        elif path.name != COPYING_SUFFIX:
            found.append(path)
    return found


def _check_no_mount_points(paths: list[Path]) -> None:
    """Raise OperationError if a volume is mounted at or below one of `paths`. Deleting
    the tree would empty that volume, and then fail.
    """
    for mounted in sorted(mount_points()):
        if any(mounted.is_relative_to(path) for path in paths):
            raise OperationError(
                because("DIRECTORY_IS_MOUNTED", directory=str(mounted))
            )


def _not_writable_error(directory: Path) -> OperationError:
    return OperationError(because("DIRECTORY_NOT_WRITABLE", directory=str(directory)))


def _move(directory: Path, cluster_files: list[Path]) -> Path:
    """Move the entries `cluster_files` out of the way, and return the directory that holds them."""
    can_rename = (
        set(cluster_files) == set(directory.iterdir())
        and is_writable(directory.parent)
        and directory not in mount_points()
    )
    if can_rename:
        moved = directory.with_name(directory.name + FAILED_SUFFIX)
        delete(moved)
        return directory.rename(moved)
    moved = directory / FAILED_SUFFIX
    delete(moved)
    moved.mkdir(mode=0o700)
    for path in sorted(cluster_files, key=lambda path: path.name != "global"):
        path.rename(moved / path.name)
    return moved


def _check_not_in_use(options: PostgresOptions) -> None:
    directory = options.data_dir
    process = find_postmaster(directory) or find_postmaster_by_directory(directory)
    if process is not None:
        raise OperationError(
            because(
                "DATA_DIRECTORY_IN_USE",
                pid=process.pid,
                directory=str(options.data_dir),
            )
        )


def _io_error(error: OSError, path: Path) -> OperationError:
    text = os.strerror(error.errno) if error.errno else str(error)
    if error.errno == errno.EBUSY:
        text += " (a mount point cannot be renamed)"
    return OperationError(
        because("IO_ERROR", path=str(error.filename or path), error=text)
    )
