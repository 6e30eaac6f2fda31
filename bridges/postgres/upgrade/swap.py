"""Replace the old data with the upgraded data, inside the data directory.

Only PostgreSQL's own entries move. The directory itself, the configuration files, logs,
certificates and the `pg_wal` link or mount point stay in place. Marker files make the swap
resumable after a crash or an error at any point.
"""

import logging
import re
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.linked_directories import (
    WAL_ENTRY,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.staging import CLUSTER_ENTRY, move_entries
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.upgrade.workspace import (
    Workspace,
    delete_replaced,
    discard_staged,
    stop_programs,
    tablespace_directories,
)
from regnal.messages.base import Seconds

MOVING_OUT = "moving-out"
MOVING_IN = "moving-in"
"""Marker files for the two halves of the swap."""

ADDED_ENTRY = re.compile("pg_(?!logs?$|stat_tmp$)[a-z_]+")

OBSOLETE_FILES = ("postmaster.opts", "postmaster.pid", "backup_label.old")

DELETE_DELAY: Seconds = 5.0
"""Delay before the replaced data are deleted. Clients are waiting for the start meanwhile."""

logger = logging.getLogger(__name__)


def cluster_entries_of(data_dir: Path) -> list[Path]:
    """Return PostgreSQL's own entries of a data directory, except for `pg_wal`."""
    return [
        path
        for path in entries(data_dir)
        if CLUSTER_ENTRY.fullmatch(path.name) and path != wal_directory(data_dir)
    ]


def staged_entries(new: Path) -> list[Path]:
    """Return the entries of upgraded data that are installed, except for `pg_wal`. They include
    the directories that an extension or a later version of PostgreSQL adds.
    """
    return [
        path
        for path in entries(new)
        if (CLUSTER_ENTRY.fullmatch(path.name) or ADDED_ENTRY.fullmatch(path.name))
        and path != wal_directory(new)
    ]


def find_nested_locations(data_dir: Path, mounted: Iterable[Path]) -> Iterator[str]:
    """Yield a problem for each link target and mount point inside a directory that is replaced,
    with which it would be deleted. Raises OSError.
    """
    tablespaces = entries(data_dir / "pg_tblspc")
    replaced = [
        one.resolve()
        for one in (
            *cluster_entries_of(data_dir),
            *tablespace_directories(data_dir, data_version(data_dir)),
        )
    ]
    links = (one for one in (*tablespaces, *entries(data_dir)) if one.is_symlink())
    for location in dict.fromkeys((*(link.resolve() for link in links), *mounted)):
        for directory in replaced:
            if directory in location.parents:
                yield f"{location} would be deleted with {directory}; move it elsewhere"


def install_staged(workspace: Workspace) -> None:
    """Put the complete upgraded data in place. The caller has made sure that the upgrade is
    committed and that no server runs. Raises OSError.
    """
    delete_replaced(workspace)
    replace_file(workspace.stage / MOVING_OUT, "", OWNER_ONLY)
    resume_swap(workspace)


def is_swap_unfinished(workspace: Workspace) -> bool:
    """Return True if a swap has begun, and a crash or an error has kept it from ending."""
    return any(path_exists(workspace.stage / one) for one in (MOVING_OUT, MOVING_IN))


def resume_swap(workspace: Workspace) -> None:
    """Finish a swap that has begun. Raises OSError."""
    _continue_swap(workspace)
    _delete_replaced_later(workspace)


def identify_half_replaced_data(data_dir: Path) -> str | None:
    """Return the system identifier of the old data if an unfinished swap has moved them out."""
    workspace = Workspace(data_dir)
    try:
        return (
            read_system_identifier(workspace.old)
            if is_swap_unfinished(workspace)
            else None
        )
    except OSError:
        return None


def recover_from_interrupted_upgrade(data_dir: Path) -> None:
    """At daemon start, finish an interrupted swap and stop the programs of an upgrade.

    Complete upgraded data are kept, because the upgrade may have been committed.
    """
    workspace = Workspace(data_dir)
    try:
        if not path_exists(workspace.root):
            return
        stop_programs(workspace.check, entries(workspace.check))
        workspace.remove(workspace.check)
        if is_swap_unfinished(workspace):
            logger.warning("Finishing the interrupted installation of upgraded data.")
            _continue_swap(workspace)
        elif not path_exists(workspace.complete_marker):
            discard_staged(workspace)
        if path_exists(workspace.old):
            _delete_replaced_later(workspace)
    except OSError as error:
        logger.error("Could not recover from an interrupted upgrade: %s.", error)


def _continue_swap(workspace: Workspace) -> None:
    data_dir, moving_out = workspace.data_dir, workspace.stage / MOVING_OUT
    if path_exists(moving_out):
        _move_old_data_out(workspace)
        moving_out.rename(workspace.stage / MOVING_IN)
        sync_directory(workspace.stage)
    move_entries(wal_directory(workspace.new), wal_directory(data_dir))
    # `global` moves last, so that an incomplete directory has no pg_control.
    for path in sorted(staged_entries(workspace.new), key=_is_global):
        if _is_global(path):
            sync_directory(data_dir)
        path.rename(data_dir / path.name)
    sync_directory(data_dir)
    workspace.complete_marker.unlink(missing_ok=True)
    remove_file(workspace.stage / MOVING_IN)
    workspace.stage.rename(workspace.old / "stage")


def _move_old_data_out(workspace: Workspace) -> None:
    data_dir, wal = workspace.data_dir, wal_directory(workspace.data_dir)
    workspace.old.mkdir(mode=0o700, exist_ok=True)
    workspace.old_wal.mkdir(mode=0o700, exist_ok=True)
    for new in sorted(staged_entries(workspace.new), key=_is_global, reverse=True):
        if path_exists(data_dir / new.name):
            (data_dir / new.name).rename(workspace.old / new.name)
    for path in entries(wal):
        if WAL_ENTRY.fullmatch(path.name):
            path.rename(workspace.old_wal / path.name)
    for name in OBSOLETE_FILES:
        (data_dir / name).unlink(missing_ok=True)
    for directory in (workspace.old, data_dir, wal):
        sync_directory(directory)


def _is_global(path: Path) -> bool:
    return path.name == "global"


def _delete_replaced_later(workspace: Workspace) -> None:
    timer = threading.Timer(DELETE_DELAY, delete_replaced, (workspace,))
    timer.daemon = True
    timer.start()
