"""WAL files available to a restore, from the archive and the old data directory
(BACK-11).
"""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from regnal.bridges.postgres.pgdata.wal import MIN_SEGMENT_SIZE, segment_name
from regnal.bridges.postgres.pgdata.wal_headers import (
    FIRST_PAGE,
)
from regnal.bridges.postgres.restore.wal import (
    available_segments,
    copy_unarchived_wal,
    correct_history,
    hand_over_unarchived_wal,
    stage_unarchived_wal,
)


def old_and_new_data(root: Path, segments: int, mark: str) -> tuple[Path, Path]:
    """Create two data directories. The first has that many segments, each with this status."""
    old, new = root / "old", root / "new"
    for data in (old, new):
        (data / "pg_wal" / "archive_status").mkdir(parents=True)
        (data / "PG_VERSION").touch()
    for number in range(segments):
        page = (0, 0, 1, number * MIN_SEGMENT_SIZE, 0, 0, MIN_SEGMENT_SIZE, 8192)
        (old / "pg_wal" / name(number)).write_bytes(FIRST_PAGE.pack(*page))
        (old / "pg_wal" / "archive_status" / f"{name(number)}.{mark}").touch()
    return old, new


def test_old_data_directory_supplies_the_wal_that_the_archive_lacks(
    tmp_path: Path,
) -> None:
    """Segment 2 was received from a primary that was lost before it could archive it."""
    status = tmp_path / "pg_wal" / "archive_status"
    status.mkdir(parents=True)
    for number in range(6):
        page = (0, 0, 1, number * MIN_SEGMENT_SIZE, 0, 0, MIN_SEGMENT_SIZE, 8192)
        (status.parent / name(number)).write_bytes(FIRST_PAGE.pack(*page))
        if number < 5:
            (status / f"{name(number)}.done").touch()
    found = available_segments((name(1), name(3)), tmp_path)
    assert found == {name(number) for number in range(1, 6)}


def test_segments_that_only_a_standby_has_are_copied(tmp_path: Path) -> None:
    """A standby marks them as archived, although the primary has not archived them."""
    old, new = old_and_new_data(tmp_path, 4, "done")
    copy_unarchived_wal(old, new, (name(1),))
    found = {one.name for one in new.glob("pg_wal/**/0*")}
    assert found == {name(2), name(3), f"{name(2)}.done", f"{name(3)}.done"}


def test_missing_old_data_directory_is_tolerated(tmp_path: Path) -> None:
    assert available_segments((name(1),), tmp_path / "data") == {name(1)}


def name(number: int) -> str:
    return segment_name(1, number * MIN_SEGMENT_SIZE, MIN_SEGMENT_SIZE)


def test_history_names_the_timeline_on_which_recovery_stopped(tmp_path: Path) -> None:
    file = tmp_path / "pg_wal" / "00000005.history"
    file.parent.mkdir()
    (tmp_path / "PG_VERSION").write_text("15\n")
    file.write_text("1\t0/1000\ta\n\n2\t0/5000\tb\n\n3\t0/6000\tc\n\n4\t0/3000\td\n")
    for _ in range(2):
        correct_history(tmp_path, 5)
        assert file.read_text() == "1\t0/1000\ta\n2\t0/3000\td\n"


def test_unarchived_wal_is_staged_before_the_stop_and_takes_half_of_the_free_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = old_and_new_data(tmp_path, 5, "ready")

    def disk_usage(_: Path) -> Mock:
        return Mock(
            free=(6 - len(list(new.rglob("0" * 7 + "1" + "?" * 16)))) * FIRST_PAGE.size
        )

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    stage_unarchived_wal(old, new)
    assert not list(new.glob("pg_wal/0*"))
    status = old / "pg_wal" / "archive_status"
    (status / f"{name(0)}.ready").rename(status / f"{name(0)}.done")

    assert hand_over_unarchived_wal(old, new) == 2
    found = {one.name for one in new.glob("pg_wal/**/0*")}
    assert found == {name(1), name(2), f"{name(1)}.ready", f"{name(2)}.ready"}


def test_unarchived_history_file_is_handed_over(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    for data, mark in ((old, "ready"), (new, "done")):
        (data / "pg_wal" / "archive_status").mkdir(parents=True)
        for file in ("PG_VERSION", "pg_wal/00000002.history"):
            (data / file).touch()
        (data / f"pg_wal/archive_status/00000002.history.{mark}").touch()
    assert hand_over_unarchived_wal(old, new) == 0
    marks = [one.name for one in new.glob("pg_wal/archive_status/*")]
    assert marks == ["00000002.history.ready"]
