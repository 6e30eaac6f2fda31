"""Old and restored data are exchanged by renaming, and nothing is lost (BACK-12, BACK-14)."""

import itertools
from pathlib import Path

import pytest

from regnal.bridges.postgres.pgdata.wal_headers import (
    FIRST_PAGE,
)
from regnal.bridges.postgres.restore import directories as module
from regnal.bridges.postgres.restore.directories import (
    RestoreDirectories,
    rename_blocker,
)
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.wal import (
    copy_history_files,
    copy_unarchived_wal,
    unarchived_segments,
)


@pytest.fixture
def directories(tmp_path: Path) -> RestoreDirectories:
    (tmp_path / "main.restored").mkdir()
    directories = RestoreDirectories(
        data=tmp_path / "main",
        restored=tmp_path / "main.restored" / "data",
        kept=tmp_path / "main.before",
    )
    for folder, what in ((directories.data, "old"), (directories.restored, "new")):
        folder.mkdir()
        (folder / what).touch()
    return directories


def contents(folder: Path) -> list[str]:
    return [one.name for one in folder.iterdir()] if folder.exists() else []


def test_data_directories_are_swapped_and_swapped_back(
    directories: RestoreDirectories,
) -> None:
    for _ in range(2):
        directories.swap()
        assert (contents(directories.data), contents(directories.kept)) == (
            ["new"],
            ["old"],
        )
    for _ in range(2):
        directories.swap_back()
        assert (contents(directories.data), contents(directories.restored)) == (
            ["old"],
            ["new"],
        )


@pytest.mark.parametrize("cut_after", [0, 1])
@pytest.mark.parametrize("back", [False, True])
def test_interrupted_swap_can_be_completed_or_reverted(
    directories: RestoreDirectories,
    monkeypatch: pytest.MonkeyPatch,
    cut_after: int,
    back: bool,
) -> None:
    renames, rename = itertools.count(), module._rename

    def interrupt_rename(source: Path, target: Path) -> None:
        if next(renames) == cut_after:
            raise KeyboardInterrupt
        rename(source, target)

    monkeypatch.setattr(module, "_rename", interrupt_rename)
    with pytest.raises(KeyboardInterrupt):
        directories.swap()
    monkeypatch.setattr(module, "_rename", rename)
    if back:
        directories.swap_back()
        assert (contents(directories.data), contents(directories.restored)) == (
            ["old"],
            ["new"],
        )
    else:
        directories.swap()
        assert (contents(directories.data), contents(directories.kept)) == (
            ["new"],
            ["old"],
        )


def test_data_directory_of_a_running_server_is_not_renamed(
    directories: RestoreDirectories, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Process:
        pid = 4711

    monkeypatch.setattr(module, "find_postmaster", lambda data: Process)
    with pytest.raises(RestoreError, match="4711 runs in"):
        directories.swap()
    assert contents(directories.data) == ["old"]


def test_reasons_that_prevent_renaming_are_reported(tmp_path: Path) -> None:
    data = tmp_path / "main"
    (data / "pg_tblspc").mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n")
    assert rename_blocker(data) is None
    (data / "PG_VERSION").write_text("9.6\n")
    assert "PostgreSQL 9 is too old" in (rename_blocker(data) or "")
    (data / "pg_tblspc" / "16384").symlink_to(tmp_path / "unmounted")
    assert "unmounted is missing" in (rename_blocker(data) or "")
    (data / "pg_wal").symlink_to(data / "wal")
    assert "inside the data directory" in (rename_blocker(data) or "")


def wal_file(number: int) -> bytes:
    """Return the first page header of a WAL segment, which contains its address."""
    size = 16 << 20
    return FIRST_PAGE.pack(0xD110, 2, 1, number * size, 0, 1, size, 8192)


def test_unarchived_wal_is_copied_to_the_restored_directory(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    for data in (old, new):
        (data / "pg_wal" / "archive_status").mkdir(parents=True)
        (data / "PG_VERSION").touch()
    names = [f"0000000100000000000000{number:02X}" for number in range(1, 5)]
    for number, name in enumerate(names, 1):
        # The last segment is recycled and not yet reused.
        (old / "pg_wal" / name).write_bytes(wal_file(min(number, 3)))
    status = old / "pg_wal" / "archive_status"
    (status / f"{names[0]}.done").touch()
    (status / f"{names[1]}.ready").touch()
    (old / "pg_wal" / "00000002.history").write_text("1\t0/1\tno recovery target\n")
    assert list(unarchived_segments(old / "pg_wal")) == names[1:3]
    copy_unarchived_wal(old, new, None)
    copy_history_files(old, new)
    found = {one.name for one in (new / "pg_wal").rglob("*") if one.is_file()}
    assert found == {*names[1:3], f"{names[1]}.ready", "00000002.history"}
