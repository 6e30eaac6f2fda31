"""The directory in which an upgrade keeps its files, and the removal of its leftovers.

The directory is inside the data directory, because hard links cannot leave a volume and the
parent need not be writable. pg_basebackup, pg_rewind, pgBackRest and Barman skip it, because
its name begins with `pgsql_tmp`.
"""

import contextlib
import ctypes
import hashlib
import logging
import os
import signal
import stat
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.linked_directories import (
    PG_CONTROL,
    is_tablespace_directory,
)
from regnal.bridges.postgres.pgdata.volumes import delete, entries
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.processes import (
    is_exiting_or_gone,
    kill,
    processes_with_variable,
)
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.server.postmaster import find_orphans
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

ROOT = Path("regnal.upgrade", "pgsql_tmp")
BUNDLE = ROOT / "bundle"

OPTIONS_FILE = "postmaster.opts"
"""A file that every postmaster writes before it starts its first child process."""

MARKER_VARIABLE = "UPGRADE_DIRECTORY_OF_REGNAL"
"""The environment variable by which the programs of an upgrade are found after a crash."""

SHUTDOWN_TIMEOUT: Seconds = 30.0
EXIT_TIMEOUT: Seconds = 10.0
POLL_INTERVAL: Seconds = 0.05

logger = logging.getLogger(__name__)


@frozen
class Workspace:
    data_dir: Path

    @property
    def root(self) -> Path:
        return self.data_dir / ROOT

    @property
    def stage(self) -> Path:
        """Return the directory for the upgrade that is in progress."""
        return self.root / "stage"

    @property
    def new(self) -> Path:
        """Return the data directory of the new version, until it is installed."""
        return self.stage / "new"

    @property
    def complete_marker(self) -> Path:
        """Return the file whose existence shows that `new` is complete and durable. It identifies
        the state of the old data at that time.
        """
        return self.stage / "complete"

    @property
    def old(self) -> Path:
        """Return the directory for the replaced data, until they are deleted."""
        return self.root / "old"

    @property
    def old_wal(self) -> Path:
        return wal_directory(self.data_dir) / "pgsql_tmp.upgrade"

    @property
    def bundle(self) -> Path:
        return self.data_dir / BUNDLE

    @property
    def check(self) -> Path:
        """Return the directory for the checks and the rehearsal."""
        return self.root / "check"

    def create(self, directory: Path) -> None:
        """Create an empty directory in the workspace. Raises OSError."""
        delete(directory)
        for one in (self.root.parent, self.root, directory):
            one.mkdir(mode=self.data_dir.stat().st_mode & 0o750, exist_ok=True)

    def remove(self, directory: Path) -> None:
        """Delete a directory, and the workspace if it is then empty. Raises OSError."""
        delete(directory)
        with contextlib.suppress(OSError):
            self.root.rmdir()
            self.root.parent.rmdir()


def tablespace_directories(data_dir: Path, version: int | None) -> Iterator[Path]:
    """Yield the directories of `version` in the tablespaces of `data_dir`, as paths through its
    links. Raises OSError.
    """
    for link in entries(data_dir / "pg_tblspc"):
        for path in sorted(link.glob("PG_*")):
            if is_tablespace_directory(path.name, version):
                yield path


def create_stage(workspace: Workspace, version: int) -> None:
    """Create the directory for an upgrade to `version`. Raises OperationError and OSError.

    While it exists, that version's directories in the tablespaces count as part of the upgrade,
    so none may exist before.
    """
    for directory in tablespace_directories(workspace.data_dir, version):
        raise OperationError(
            because("UPGRADE_DIRECTORY_EXISTS", directory=str(directory.resolve()))
        )
    workspace.create(workspace.stage)


def mark_complete(workspace: Workspace) -> None:
    """Record that the upgraded data are complete and durable. Raises OSError."""
    replace_file(workspace.complete_marker, _identify_old_state(workspace), OWNER_ONLY)


def has_old_server_run(workspace: Workspace) -> bool:
    """Return True if the old data were started after `mark_complete`, which has changed the
    tables of the upgraded data too. Raises OSError.
    """
    return workspace.complete_marker.read_text() != _identify_old_state(workspace)


def _identify_old_state(workspace: Workspace) -> str:
    return hashlib.sha256((workspace.data_dir / PG_CONTROL).read_bytes()).hexdigest()


def prevent_manual_start(data_dir: Path) -> None:
    """Make a postmaster exit before it changes any data, until `discard_staged`. Raises OSError.

    pg_upgrade renames pg_control for this purpose, but the daemon must be able to read that file.
    """
    (data_dir / OPTIONS_FILE).touch()
    (data_dir / OPTIONS_FILE).chmod(stat.S_IRUSR)


def _allow_start(data_dir: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        if not (data_dir / OPTIONS_FILE).stat().st_mode & stat.S_IWUSR:
            (data_dir / OPTIONS_FILE).chmod(OWNER_ONLY)


def discard_staged(workspace: Workspace) -> None:
    """Delete upgraded data that were not installed, so that the old data can be started.

    The two share their table files, so the first start of either invalidates the other.
    Raises OSError.
    """
    workspace.complete_marker.unlink(missing_ok=True)
    _allow_start(workspace.data_dir)
    if not path_exists(workspace.stage):
        return
    _shut_down_old_server(workspace)
    stop_programs(workspace.stage, (workspace.data_dir, workspace.new))
    enable_old_data(workspace.data_dir)
    version = data_version(workspace.new)
    if version is not None and version != data_version(workspace.data_dir):
        for directory in tablespace_directories(workspace.new, version):
            delete(directory)
    delete(workspace.bundle)
    workspace.remove(workspace.stage)


def _shut_down_old_server(workspace: Workspace) -> None:
    """Give a server that pg_upgrade has left running on the old data a fast shutdown.

    After SIGKILL, crash recovery would empty the unlogged tables.
    """
    postmaster = find_postmaster(workspace.data_dir)
    marked = processes_with_variable(MARKER_VARIABLE, str(workspace.stage))
    if postmaster is None or postmaster.pid not in {one.pid for one in marked}:
        return
    kill(postmaster, signal.SIGINT)
    deadline = time.monotonic() + SHUTDOWN_TIMEOUT
    while not is_exiting_or_gone(postmaster.pid):
        if time.monotonic() > deadline:
            logger.warning(
                "The server that pg_upgrade started has not shut down, and is killed. "
                "Unlogged tables will be empty."
            )
            return
        time.sleep(POLL_INTERVAL)


def enable_old_data(data_dir: Path) -> None:
    """Revert pg_upgrade's renaming of pg_control. Raises OSError."""
    control = data_dir / PG_CONTROL
    disabled = control.with_name("pg_control.old")
    if path_exists(disabled) and not path_exists(control):
        disabled.rename(control)
        sync_directory(control.parent)


def stop_programs(directory: Path, data_dirs: Sequence[Path]) -> None:
    """Kill the programs that were started for `directory`, and the processes that their
    servers leave in `data_dirs`. Raises OSError if they do not exit.
    """
    deadline = time.monotonic() + EXIT_TIMEOUT
    while remaining := [
        *processes_with_variable(MARKER_VARIABLE, str(directory)),
        *(process for one in data_dirs for process in find_orphans(one)),
    ]:
        if time.monotonic() > deadline:
            raise OSError(f"process {remaining[0].pid} of the upgrade does not exit")
        for process in remaining:
            kill(process)
        time.sleep(POLL_INTERVAL)


def delete_replaced(workspace: Workspace) -> None:
    """Delete the data that an upgrade has replaced. A failure is logged."""
    try:
        version = data_version(workspace.old)
        if version is not None and version != data_version(workspace.data_dir):
            for directory in tablespace_directories(workspace.old, version):
                delete(directory)
        delete(workspace.old_wal)
        workspace.remove(workspace.old)
    except OSError as error:
        logger.warning("Could not delete the data of the old version: %s.", error)


def sync_volumes(directories: Iterable[Path]) -> None:
    """Flush the file systems that hold the directories. Raises OSError.

    That is much faster than an fsync of each of the thousands of catalog files.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    for directory in {one.stat().st_dev: one for one in directories}.values():
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            if libc.syncfs(descriptor):
                number = ctypes.get_errno()
                raise OSError(number, os.strerror(number), str(directory))
        finally:
            os.close(descriptor)
