"""A swap keeps WAL and tablespaces in their locations, wherever it is interrupted (BACK-14)."""

import itertools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.restore import directories as module
from regnal.bridges.postgres.restore.directories import RestoreDirectories

FILES = (
    "global/pg_control",
    "pg_wal/000000010000000000000001",
    "pg_tblspc/1/PG_15_202209061/table",
)


@pytest.fixture(autouse=True)
def without_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: None)


def make_data(data: Path, wal: Path, tablespace: Path, content: str) -> None:
    for directory in (data / "pg_tblspc", wal, tablespace):
        directory.mkdir(parents=True, exist_ok=True)
    (data / "PG_VERSION").write_text("15\n")
    (data / "pg_wal").symlink_to(wal)
    (data / "pg_tblspc" / "1").symlink_to(tablespace)
    for name in FILES:
        (data / name).parent.mkdir(exist_ok=True)
        (data / name).write_text(content)


def make_host(root: Path, *, is_mounted: bool) -> RestoreDirectories:
    data, wal, tablespace = root / "main", root / "wal", root / "space"
    home = data / WORKSPACE if is_mounted else root
    restored, staged = home / "main.restored" / "data", WORKSPACE / "main.restored"
    make_data(data, wal, tablespace, "old")
    make_data(restored, wal / staged, tablespace / staged, "new")
    (wal / "lost+found").mkdir()
    return RestoreDirectories(data, restored, home / "main.before")


def contents(data: Path) -> set[str]:
    return {(data / name).read_text() for name in FILES}


def is_interrupted(action: Callable[[], None], after: int) -> bool:
    """Run `action`, and interrupt it after that many changes. Return False if it finished."""
    count = itertools.count()

    def limited(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            if next(count) == after:
                raise KeyboardInterrupt
            return function(*arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("_rename", "replace_link", "replace_file", "remove_file"):
            patch.setattr(module, name, limited(getattr(module, name)))
        try:
            action()
        except KeyboardInterrupt:
            return True
    return False


@pytest.mark.heavy
@pytest.mark.parametrize("is_mounted", [False, True])
@pytest.mark.parametrize("interrupted", ["swap", "swap_back"])
@pytest.mark.parametrize("resumed", ["swap", "swap_back"])
def test_interrupted_swap_ends_with_two_complete_copies(
    tmp_path: Path, is_mounted: bool, interrupted: str, resumed: str
) -> None:
    for after in itertools.count():
        root = tmp_path / str(after)
        host = make_host(root, is_mounted=is_mounted)
        inode = host.data.stat().st_ino
        if interrupted == "swap_back":
            host.swap()
        if not is_interrupted(getattr(host, interrupted), after):
            break
        getattr(host, resumed)()
        if resumed == "swap":
            assert (contents(host.data), contents(host.kept)) == ({"new"}, {"old"})
        else:
            assert (contents(host.data), contents(host.restored)) == ({"old"}, {"new"})
            assert not host.has_begun
        assert (host.data / "pg_wal").readlink() == root / "wal"
        assert (host.data / "pg_tblspc" / "1").readlink() == root / "space"
        assert (root / "wal" / "lost+found").exists()
        assert not is_mounted or host.data.stat().st_ino == inode
    assert after > 5


def test_volume_mounted_on_pg_wal_stays_in_place(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = make_host(tmp_path, is_mounted=True)
    wal = host.data / "pg_wal"
    wal.unlink()
    (tmp_path / "wal").rename(wal)
    (host.restored / "pg_wal").unlink()
    (host.restored / "pg_wal").symlink_to(wal / WORKSPACE / "main.restored")
    monkeypatch.setattr(module, "mount_points", lambda: frozenset({wal}))
    inode = wal.lstat().st_ino
    host.swap()
    assert (contents(host.data), contents(host.kept)) == ({"new"}, {"old"})
    assert wal.lstat().st_ino == inode
    host.swap_back()
    assert (contents(host.data), contents(host.restored)) == ({"old"}, {"new"})
    assert not host.kept.exists()


def test_tablespace_created_after_the_target_leaves_its_location_empty(
    tmp_path: Path,
) -> None:
    host = make_host(tmp_path, is_mounted=False)
    (host.restored / "pg_tblspc" / "1").unlink()
    host.swap()
    assert entries(tmp_path / "space") == []
    assert contents(host.kept) == {"old"}


def test_swap_leaves_files_that_no_link_accounts_for(tmp_path: Path) -> None:
    host = make_host(tmp_path, is_mounted=False)
    archived = tmp_path / "space" / "000000010000000000000001.gz"
    foreign_tablespace = tmp_path / "wal" / "PG_15_202209061"
    archived.touch()
    foreign_tablespace.mkdir()
    for action, expected in ((host.swap, "new"), (host.swap_back, "old")):
        action()
        assert contents(host.data) == {expected}
        assert archived.exists()
        assert foreign_tablespace.exists()


@pytest.mark.parametrize("renames", [1, 2])
@pytest.mark.parametrize("resumed", ["swap", "swap_back"])
def test_swap_of_release_38cfe64_is_resumed(
    tmp_path: Path, renames: int, resumed: str
) -> None:
    host = RestoreDirectories(*(tmp_path / name for name in ("main", "new", "kept")))
    for directory, name in ((host.data, "old"), (host.restored, "new")):
        (directory / name).mkdir(parents=True)
    host.data.rename(host.kept)
    if renames == 2:
        host.restored.rename(host.data)
    getattr(host, resumed)()
    expected = "new" if resumed == "swap" else "old"
    assert [one.name for one in host.data.iterdir()] == [expected]


def test_swap_keeps_a_tablespace_location_that_is_a_link(tmp_path: Path) -> None:
    """The standbys are cloned to the same location."""
    host, location = make_host(tmp_path, is_mounted=False), tmp_path / "location"
    location.symlink_to(tmp_path / "space")
    module.replace_link(host.data / "pg_tblspc" / "1", location)
    host.swap()
    assert contents(host.data) == {"new"}
    assert (host.data / "pg_tblspc" / "1").readlink() == location
