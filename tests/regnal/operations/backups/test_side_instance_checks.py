"""A side instance needs a usable directory, spares the cluster's volume, and is read
completely by `backup --verify` (BACK-02, BACK-03).
"""

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.regnal.operations.backups.archives import ArchivedServer, archived_by
from tests.regnal.operations.backups.side_instances import (
    back_up_again,
    ctl_for,
    restored_side_instance,
)

pytestmark = pytest.mark.server

MB = 1 << 20


@pytest.fixture(scope="module")
def archived() -> Iterator[ArchivedServer]:
    with archived_by("commands") as server:
        yield server


def pretend_free(monkeypatch: pytest.MonkeyPatch, free: Callable[[], int]) -> None:
    """Report a volume of 1000 MB, of which 100 MB are reserved for the cluster."""
    monkeypatch.setattr(
        shutil, "disk_usage", lambda _: SimpleNamespace(total=1000 * MB, free=free())
    )


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
def test_directory_that_cannot_be_created_is_refused(
    archived: ArchivedServer, tmp_path: Path, options: tuple[str, ...]
) -> None:
    (tmp_path / "file").touch()
    side = str(tmp_path / "file" / "side")
    done = ctl_for(archived, tmp_path)(
        "restore", "--latest", "--beside", side, *options
    )
    assert done.exit_code == 1
    assert "is not a writable directory" in done.output


def test_backup_of_unknown_size_needs_room_for_the_live_data(
    archived: ArchivedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend_free(monkeypatch, lambda: 105 * MB)
    done = ctl_for(archived, tmp_path)("backup", "--verify")
    assert done.exit_code == 1
    assert "100 MB must stay free for the cluster" in done.output
    assert "Restoring the backup" not in done.output


def test_replay_stops_before_it_fills_the_volume_of_the_cluster(
    archived: ArchivedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    side = archived.folder / "side"
    pretend_free(monkeypatch, lambda: (99 if (side / "log").exists() else 900) * MB)
    with restored_side_instance(ctl_for(archived, tmp_path), side, "--latest") as done:
        assert done.exit_code == 1
        assert "Stopped replaying WAL" in done.output
        assert not (side / "data" / "postmaster.pid").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    "statements",
    [
        ["CREATE MATERIALIZED VIEW damaged AS SELECT 1"],
        [
            "CREATE TABLE damaged AS SELECT 1",
            "ALTER EXTENSION plpgsql ADD TABLE damaged",
        ],
        [
            "CREATE TABLE damaged AS SELECT 1",
            "ALTER SYSTEM SET zero_damaged_pages = on",
        ],
        [
            "CREATE TABLE damaged AS SELECT 1",
            "ALTER DATABASE postgres SET zero_damaged_pages = on",
        ],
        [
            "CREATE MATERIALIZED VIEW damaged AS SELECT 1",
            "ALTER ROLE ALL SET zero_damaged_pages = on",
        ],
    ],
)
def test_verify_reports_damage_that_pg_dump_would_miss(
    tmp_path: Path, statements: list[str], capfd
) -> None:
    with archived_by("commands") as archived:
        for statement in statements:
            archived.sql(statement)
        file = archived.sql("SELECT pg_relation_filepath('damaged')")
        back_up_again(archived, "commands")
        (archived.folder / "base" / "1" / file).write_bytes(b"\xff" * 8192)
        done = ctl_for(archived, tmp_path)("backup", "--verify")
    assert done.exit_code == 1
    assert "invalid page" in done.output + capfd.readouterr().err


@pytest.mark.slow
def test_verify_reads_stored_generated_columns(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        archived.sql(
            "CREATE TABLE damaged (n int, long text GENERATED ALWAYS AS (repeat('x', n)) STORED)"
        )
        archived.sql("ALTER TABLE damaged ALTER long SET STORAGE EXTERNAL")
        archived.sql("INSERT INTO damaged VALUES (5000)")
        file = archived.sql(
            "SELECT pg_relation_filepath(reltoastrelid) FROM pg_class WHERE relname = 'damaged'"
        )
        back_up_again(archived, "commands")
        (archived.folder / "base" / "1" / file).write_bytes(b"\xff" * 8192)
        done = ctl_for(archived, tmp_path)("backup", "--verify")
    assert done.exit_code == 1
    assert "invalid page" in done.output
