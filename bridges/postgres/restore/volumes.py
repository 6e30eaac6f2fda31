"""Put the restored WAL and tablespaces on the volumes where the cluster will use them.

Each of them goes into the workspace of its final location, from which the swap renames it.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from regnal.bridges.host.files import is_directory
from regnal.bridges.postgres.pgdata.staging import replace_link
from regnal.bridges.postgres.pgdata.volumes import delete, entries, is_real_directory
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.restore.directories import (
    external_locations,
    linked_entries,
    own_entries,
)
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.progress import size_of
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.bridges.postgres.restore.workspace import workspace_owner

REPLACED = "replaced"


class RestoredVolumes:
    """Methods raise RestoreError and OSError."""

    def __init__(
        self,
        instance: SideInstance,
        old: Path,
        changing: Callable[[], AbstractContextManager[None]],
    ) -> None:
        """Place the files of `instance` like those of the data directory `old`.

        `changing` encloses the moments in which the restored data are incomplete.
        """
        self._changing = changing
        self._instance = instance
        self._old = old

    def redirect_fetch(self, given: Mapping[str, Path]) -> None:
        """Make the backup tool restore each tablespace directly to its volume. The tool uses
        the OID as the name of the directory. `given` has the locations that the old data lack.
        """
        known = {path.name: one for path, one in external_locations(self._old).items()}
        for name, location in {**given, **known}.items():
            if name.isdigit():
                staged = self._instance.stage_on(location)
                replace_link(self._instance.tablespaces / name, staged)

    def unplaced_tablespaces(self) -> list[str]:
        """Return the OIDs of the restored tablespaces that have no known location."""
        return [path.name for path, location in self._pending({}) if location is None]

    def place(self, given: Mapping[str, Path]) -> None:
        """Move what is not on its volume yet, after `check`. The server must be stopped."""
        for path, location in list(self._pending(given)):
            assert location is not None
            self._move(path, location)
        wal = wal_directory(self._instance.data)
        if self._is_in_folder(wal) and wal.is_symlink():
            # The backup tool has made a link, but the cluster keeps WAL with its data.
            source = wal.resolve()
            with self._changing():
                wal.unlink()
                source.rename(wal)

    def reject_misplaced_files(self) -> None:
        """Refuse files in the restore's directory but outside the data: `--accept` deletes them."""
        data = self._instance.data
        for path in (wal_directory(data), *entries(data / "pg_tblspc")):
            if path.is_symlink() and self._is_in_folder(path):
                raise RestoreError(
                    f"{path} leads to {path.resolve()}, which would be deleted after the swap"
                )

    def _is_in_folder(self, path: Path) -> bool:
        return path.resolve().is_relative_to(self._instance.folder.resolve())

    def _pending(self, given: Mapping[str, Path]) -> Iterator[tuple[Path, Path | None]]:
        """Yield each directory that must be moved, with its location or None if unknown."""
        data, known = self._instance.data, external_locations(self._old)
        for path in (wal_directory(data), *entries(data / "pg_tblspc")):
            name = path.relative_to(data)
            if not self._is_in_folder(path):
                continue
            if name in known:
                yield path, known[name]
            elif path.name in given and not path.name.isdigit():
                yield path, given[path.name]
            elif path.name.isdigit() and not (
                is_real_directory(path) and is_directory(self._old / name)
            ):
                yield path, given.get(path.name)

    def check(self, given: Mapping[str, Path]) -> None:
        """Raise RestoreError unless every tablespace has a usable location.

        `given` has the locations that the old data lack, by OID or as `pg_wal`.
        """
        data, live = self._instance.data, external_locations(self._old)
        leaving = {
            entry for one in live.items() for entry in linked_entries(*one, data)
        }
        oids = {path.name: path for path in entries(data / "pg_tblspc")}
        for oid in given.keys() - {*oids, wal_directory(data).name}:
            raise RestoreError(
                f"--tablespace: the restored data have no tablespace with the OID {oid}"
            )
        for oid in given.keys() & oids.keys():
            self._check_fetched(oids[oid], given[oid])
        paths = (wal_directory(data), *oids.values())
        taken = {workspace_owner(path.resolve()) for path in paths}
        for path, location in self._pending(given):
            if location is None:
                raise RestoreError(
                    f"The restored data have the tablespace with the OID {path.name}, for which this "
                    f"host has no location. Add --tablespace {path.name}=DIR to the command"
                )
            if location in taken:
                problem = "is the location of other restored files"
            elif location in live.values() and leaving.issuperset(
                linked_entries(path, location, data)
            ):
                problem = None
            elif not is_directory(location):
                problem = "is not a directory"
            elif location.stat().st_uid != data.stat().st_uid:
                problem = "does not belong to the owner of the data directory"
            elif own_entries(location, data):
                problem = "contains files of another cluster"
            elif self._is_in_folder(location) or location.is_relative_to(
                self._old.resolve()
            ):
                problem = "is inside a data directory"
            else:
                problem = None
            if problem is not None:
                raise RestoreError(
                    f"Cannot put {path} into {location}, which {problem}. Give another "
                    "directory with --tablespace"
                )
            taken.add(location)

    def _check_fetched(self, path: Path, location: Path) -> None:
        """Check the given location of a tablespace that is already outside the restore's directory."""
        data = self._instance.data
        if self._is_in_folder(path) or path.relative_to(data) in external_locations(
            self._old
        ):
            return
        fetched_to = workspace_owner(path.resolve())
        if fetched_to is None:
            return
        if fetched_to != location.resolve():
            raise RestoreError(
                f"--tablespace {path.name}: it has already been restored to {fetched_to}. Give "
                "that directory, or cancel this restore"
            )
        if own_entries(location, data):
            raise RestoreError(
                f"Cannot put {path} into {location}, which contains files of another cluster. "
                "Move them away"
            )

    def _move(self, path: Path, location: Path) -> None:
        """Copy the directory into the workspace of `location`, and link to the copy."""
        source, staged = path.resolve(), self._instance.stage_on(location)
        size, was_link = size_of([source]), path.is_symlink()
        needed = size + self._instance.live.reserve_on(staged)
        free = shutil.disk_usage(staged).free
        if free < needed:
            raise RestoreError(
                f"{location} has {free >> 20} MB free, but {needed >> 20} MB are needed for "
                f"{path} and a reserve for the cluster"
            )
        self._instance.reporter.notify(
            f"Moving {path.relative_to(self._instance.data)} to {location} ..."
        )
        with self._instance.reporter.track(lambda: size_of([staged]), size):
            self._instance.run_as_owner(
                "cp", "-a", "--reflink=auto", f"{source}/.", staged
            )
            self._instance.run_as_owner("sync", "--file-system", staged)
        delete(self._instance.folder / REPLACED)
        with self._changing():
            path.rename(self._instance.folder / REPLACED)
            replace_link(path, staged)
        delete(self._instance.folder / REPLACED)
        if was_link:
            delete(source)
