"""Keep a restore away from the files of the live cluster and of the data kept for `--undo`."""

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from regnal.bridges.backups.interface import Backup, BackupTool
from regnal.bridges.host import landlock
from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.kept_data import kept_directories
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.progress import size_of
from regnal.bridges.postgres.restore.side_configuration import MAIN_CONFIGURATION
from regnal.bridges.postgres.restore.workspace import workspace_owner
from regnal.messages.base import Bytes

RESERVE: Bytes = 1 << 30
"""Free space that a separate restored server leaves to the cluster, because PostgreSQL
shuts down when it cannot write WAL. On a small volume, a tenth of the volume is left
instead.
"""

ASSUMED_SIZE = "the size of the backup is unknown, so that of the live data is assumed"


class LiveFiles:
    def __init__(self, data: Path, configuration: Path | None = None) -> None:
        """Protect the files of the member whose data directory is `data`.

        `configuration` is its main configuration file, by default that in `data`.
        """
        self.data = data
        self.configuration = configuration or data / MAIN_CONFIGURATION

    def reject_overlap(self, folder: Path) -> None:
        """Raise RestoreError if `folder` contains live files or is among them."""
        resolved = folder.resolve()
        for path in self._all_paths():
            is_among = (
                resolved.is_relative_to(path) and workspace_owner(resolved) is None
            )
            if is_among or path.is_relative_to(resolved):
                raise RestoreError(
                    f"{folder} overlaps {path}, which belongs to the cluster. Nothing was "
                    "changed. Use a separate directory"
                )

    def reject_unsafe_tool(self, tool: BackupTool) -> None:
        """Raise RestoreError if nothing keeps the tool from overwriting live files."""
        external = list(self._external_paths())
        if external and not tool.can_relocate and not landlock.is_available():
            raise RestoreError(
                f"backup.commands.restore could overwrite {external[0]}, and Landlock is not "
                "available to prevent that. Nothing was changed. Make the command restore "
                "tablespaces into %t and WAL into %p (see docs/backups.md)"
            )

    def restore(
        self, tool: BackupTool, backup: Backup, data: Path, tablespaces: Path
    ) -> None:
        """Run the tool's restore. Raises RestoreError and BackupToolFailed."""
        self.reject_unsafe_tool(tool)
        restore = partial(tool.restore, backup, data, tablespaces)
        if tool.can_relocate or not any(self._external_paths()):
            restore()
            return
        try:
            landlock.run_without_writing_to(self._all_paths(), data.parent, restore)
        except OSError as error:
            raise RestoreError(
                f"Could not protect the live files with Landlock: {error}"
            ) from error

    def reserve_on(self, path: Path) -> Bytes:
        """Return the space to leave free on the volume of `path`, or 0 if it has no live files."""
        volumes = {one.stat().st_dev for one in self._all_paths() if path_exists(one)}
        if path.stat().st_dev not in volumes:
            return 0
        return min(RESERVE, shutil.disk_usage(path).total // 10)

    def size(self) -> Bytes:
        """Return the size of the live tables and indexes, including those in tablespaces."""
        return sum(self.sizes().values())

    def sizes(self) -> dict[Path, Bytes]:
        """Return the size of the tables and indexes in the data directory and in each
        tablespace location.
        """
        found = {self.data: size_of([self.data / "base"])}
        for link in entries(self.data / "pg_tblspc"):
            found[link.resolve()] = size_of(link.glob("PG_*"))
        return found

    def _all_paths(self) -> list[Path]:
        return [
            *(one.resolve() for one in self._directories()),
            *self._external_paths(),
        ]

    def _directories(self) -> list[Path]:
        return [self.data, *kept_directories(self.data)]

    def _external_paths(self) -> Iterator[Path]:
        """Yield the WAL and tablespace locations, which a backup records by absolute path."""
        for data in self._directories():
            tablespaces = data / "pg_tblspc"
            links = [
                data / "pg_wal",
                *(tablespaces.iterdir() if is_directory(tablespaces) else ()),
            ]
            yield from (link.resolve() for link in links if link.is_symlink())
