"""Swap the old and the restored data on this host, including WAL and tablespaces.

A swap has three phases: move the old data out, redirect the links of both copies, and move the
restored data in. It only renames, so its duration does not depend on the size of the data, and
it never deletes data. The plan and the current phase are saved next to the kept data. Each phase
can be repeated or reversed after an interruption.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import (
    remove_file,
    replace_file,
    sync_directory,
)
from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.linked_directories import (
    WAL_ENTRY,
    cluster_entries,
    link_target,
    links,
)
from regnal.bridges.postgres.pgdata.replication_fence import SUFFIX as PROMISE_PREFIX
from regnal.bridges.postgres.pgdata.staging import replace_link
from regnal.bridges.postgres.pgdata.volumes import entries, mount_points
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.workspace import make_directory, workspace_owner
from regnal.messages.frozen import frozen

OLDEST_VERSION = 12
"""The oldest supported PostgreSQL version. Earlier versions configure recovery in
recovery.conf.
"""

MOVING_OUT, REDIRECTING, MOVING_IN = range(3)


class SwapPlan(NamedTuple):
    moves_out: list[tuple[Path, Path]]
    redirections: list[tuple[Path, Path, Path]]
    """Each link, with its target before and after the swap."""

    moves_in: list[tuple[Path, Path]]
    phase: int = MOVING_OUT


@frozen
class RestoreDirectories:
    """The directories of one swap. Methods raise RestoreError and OSError."""

    data: Path
    """The member's data directory."""

    restored: Path
    """The directory into which the backup is restored."""

    kept: Path
    """The path to which the old data are moved."""

    @property
    def has_begun(self) -> bool:
        """Return True if the swap has begun and has not been reversed."""
        return self._saved_plan() is not None

    def swap(self) -> None:
        """Move the old data to `kept`, and the restored data to `data`."""
        plan = self._saved_plan()
        if plan is None:
            _reject_if_in_use(self.data)
            plan = self._save(self._plan(), MOVING_OUT)
        if plan.phase == MOVING_OUT:
            _reject_if_in_use(self.data)
            _move_all([one for one in plan.moves_out if not os.path.lexists(one[1])])
            if find_postmaster(self.kept) or find_postmaster(self.data):
                # A server was started between the check and the renames.
                self._move_back(plan)
                _reject_if_in_use(self.data)
                raise RestoreError(f"PostgreSQL was started in {self.data}")
            plan = self._save(plan, REDIRECTING)
        if plan.phase == REDIRECTING:
            for link, _, target in plan.redirections:
                make_directory(target)  # An empty tablespace has no entries to move.
                replace_link(link, target)
            self._save(plan, MOVING_IN)
        _move_all(plan.moves_in)

    def swap_back(self) -> None:
        """Reverse `swap`, so that the old data are the member's data again."""
        plan = self._saved_plan()
        if plan is None:
            return
        _reject_if_in_use(self.data)
        if plan.phase == MOVING_IN:
            done = [one for one in plan.moves_in if not os.path.lexists(one[0])]
            _move_all([(target, source) for source, target in reversed(done)])
            plan = self._save(plan, REDIRECTING)
        if plan.phase == REDIRECTING:
            for link, target, _ in plan.redirections:
                replace_link(link, target)
            plan = self._save(plan, MOVING_OUT)
        self._move_back(plan)

    def finish(self) -> None:
        """Remove the plan and the emptied directories, once the restore is accepted."""
        if not path_exists(self._plan_file):
            return
        plan = self._saved_plan()
        assert plan is not None
        _remove_empty_parents([source for source, _ in plan.moves_in])
        remove_file(self._plan_file)

    @property
    def has_restored_data(self) -> bool:
        """True if the restored data exist, at their location before or after the swap."""
        return path_exists(self.restored) or (self.has_begun and path_exists(self.data))

    @property
    def has_only_restored_data(self) -> bool:
        """True if the restored data are not in place, and nothing else is."""
        is_emptied = self._moves_entries and not entries(self.data)
        return path_exists(self.restored) and (is_emptied or not path_exists(self.data))

    @property
    def _moves_entries(self) -> bool:
        """True if the data directory stays in place, and its entries are moved instead."""
        return workspace_owner(self.kept) is not None

    @property
    def _plan_file(self) -> Path:
        return self.kept.with_name(f"{self.kept.name}.swap")

    def _plan(self) -> SwapPlan:
        plan = SwapPlan([], [], [])
        if self._moves_entries:
            plan.moves_out.extend(
                (path, self.kept / path.name) for path in _movable(self.data)
            )
        else:
            plan.moves_out.append((self.data, self.kept))
        # A new host has no old data, even if a volume is mounted on its pg_wal.
        has_data = path_exists(self.data / "PG_VERSION")
        for name, location in external_locations(self.data).items() if has_data else ():
            kept = location / WORKSPACE / self.kept.name
            moves = _cluster_moves(name, location, kept, self.data)
            plan.moves_out.extend(moves)
            if (self.data / name).is_symlink():
                former = (self.data / name).readlink()
                plan.redirections.append((self.kept / name, former, kept))
            else:  # A volume is mounted on pg_wal, so the kept data need a link.
                plan.redirections.append((self.kept / name, kept, kept))
        mounted_wal = self._plan_restored_locations(plan)
        if self._moves_entries:
            plan.moves_in.extend(
                (path, self.data / path.name)
                for path in reversed(_movable(self.restored))
                if path != mounted_wal
            )
        else:
            plan.moves_in.append((self.restored, self.data))
        return plan

    def _plan_restored_locations(self, plan: SwapPlan) -> Path | None:
        """Plan to move the restored WAL and tablespaces out of their workspaces. Return the
        restored pg_wal if it must stay behind, because a volume is mounted in its place.
        """
        mounted_wal = None
        targets = {link.resolve(): link_target(link) for link in links(self.data)}
        for link in links(self.restored):
            staged = link.resolve()
            location = workspace_owner(staged)
            if location is None:
                continue  # Release 38cfe64 left the WAL of kept data on its volume.
            plan.moves_in.extend(_cluster_moves(link, staged, location, self.restored))
            if location == wal_directory(self.data.resolve()):
                mounted_wal = link
            else:
                plan.redirections.append(
                    (link, staged, targets.get(location, location))
                )
        return mounted_wal

    def _move_back(self, plan: SwapPlan) -> None:
        _move_all([(target, source) for source, target in reversed(plan.moves_out)])
        for link, before, after in plan.redirections:
            if before == after:
                link.unlink(missing_ok=True)
        _remove_empty_parents([target for _, target in plan.moves_out])
        remove_file(self._plan_file)

    def _save(self, plan: SwapPlan, phase: int) -> SwapPlan:
        plan = plan._replace(phase=phase)
        make_directory(self._plan_file.parent)
        replace_file(self._plan_file, json.dumps(plan, default=os.fspath), 0o644)
        return plan

    def _saved_plan(self) -> SwapPlan | None:
        if path_exists(self._plan_file):
            out, redirections, into, phase = json.loads(self._plan_file.read_text())
            return SwapPlan(
                [(Path(source), Path(target)) for source, target in out],
                [(Path(link), Path(old), Path(new)) for link, old, new in redirections],
                [(Path(source), Path(target)) for source, target in into],
                phase,
            )
        if path_exists(self.kept) and not self._moves_entries:
            # Release 38cfe64 made these two renames without saving a plan.
            moves_in = [(self.restored, self.data)]
            return SwapPlan([(self.data, self.kept)], [], moves_in, MOVING_IN)
        return None


def external_locations(data: Path) -> dict[Path, Path]:
    """Return the WAL and tablespace directories that do not move with the data directory,
    by their paths relative to it. Raises OSError.
    """
    found = {link.relative_to(data): link.resolve() for link in links(data)}
    wal = wal_directory(data.resolve())
    if wal in mount_points():
        found[Path(wal.name)] = wal
    return found


def rename_blocker(data: Path) -> str | None:
    """Return the reason why the data directory cannot be swapped with a restored one,
    or None if it can.
    """
    real = data.resolve()
    for link in links(data):
        if link.resolve().is_relative_to(real):
            return (
                f"{link} leads to {link.resolve()}, inside the data directory: move that "
                "directory elsewhere"
            )
        if not path_exists(link):
            return f"{link.resolve()} is missing: mount or create it"
    for mounted in mount_points() - {real, wal_directory(real)}:
        if any(mounted.is_relative_to(path) for path in entries(real)):
            return f"a volume is mounted on {mounted}, which therefore cannot be moved"
    version = (data / "PG_VERSION").read_text().split(".")[0].strip()
    if int(version) < OLDEST_VERSION:
        return f"PostgreSQL {version} is too old: this needs {OLDEST_VERSION} or later"
    return None


def own_entries(location: Path, data: Path) -> list[Path]:
    """Return what the server of `data` would keep in a WAL or tablespace directory."""
    major = int((data / "PG_VERSION").read_text().split(".")[0])
    return cluster_entries(location, major * 10000)


def linked_entries(link: Path, location: Path, data: Path) -> list[Path]:
    """Return the entries of `location` that `link` accounts for: WAL for pg_wal, and a
    tablespace for an OID. The other kind belongs to someone else, such as a WAL archive.
    """
    is_wal = not link.name.isdigit()
    return [
        path
        for path in own_entries(location, data)
        if (WAL_ENTRY.fullmatch(path.name) is not None) == is_wal
    ]


def _cluster_moves(
    link: Path, source: Path, target: Path, data: Path
) -> Iterator[tuple[Path, Path]]:
    return ((path, target / path.name) for path in linked_entries(link, source, data))


def _movable(data: Path) -> list[Path]:
    """Return the entries that a swap moves. `global` is the first to leave and the last to
    arrive, so that an incomplete directory has no pg_control.
    """
    mounted = mount_points()
    found = (
        path
        for path in entries(data)
        # A promise not to replicate binds the member, whatever data it has.
        if not path.name.startswith(PROMISE_PREFIX)
        and data.resolve() / path.name not in mounted
    )
    return sorted(found, key=lambda path: path.name != "global")


def _remove_empty_parents(paths: list[Path]) -> None:
    """Remove the directories in a workspace that contained `paths`, if they are empty."""
    for directory in {path.parent for path in paths}:
        if workspace_owner(directory) is not None:
            with suppress(OSError):
                directory.rmdir()


def _reject_if_in_use(data: Path) -> None:
    process = find_postmaster(data)
    if process is not None:
        raise RestoreError(
            f"PostgreSQL with pid {process.pid} runs in {data}: stop whatever has started it, "
            "then rerun this command"
        )


def _move_all(moves: list[tuple[Path, Path]]) -> None:
    """Durably rename each source to its target, unless it has already been moved."""
    for source, target in moves:
        if os.path.lexists(source):
            make_directory(target.parent)
            _rename(source, target)
    for directory in {path.parent for move in moves for path in move}:
        if path_exists(directory):
            sync_directory(directory)


def _rename(source: Path, target: Path) -> None:
    try:
        source.rename(target)
    except OSError as error:
        raise RestoreError(
            f"{source} could not be renamed to {target}: {error.strerror}"
        ) from error
