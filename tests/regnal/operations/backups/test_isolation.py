"""A restore does not write outside its own directory (BACK-02)."""

import fcntl
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.bridges.postgres.conftest import as_postgres
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    query_value,
)
from tests.regnal.operations.backups.side_instances import (
    back_up_again,
    contents,
    create_tablespace,
    ctl_for,
    restored_side_instance,
)

pytestmark = pytest.mark.server


@pytest.fixture
def archived() -> Iterator[ArchivedServer]:
    with archived_by("commands") as server:
        yield server


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["commands", "pgbackrest", "barman"])
def test_tablespace_created_after_the_backup_is_relocated(
    tool: str, tmp_path: Path
) -> None:
    with archived_by(tool) as archived:
        live = create_tablespace(archived, "space")
        target_time = str(archived.sql("SELECT clock_timestamp()"))
        archived.sql("INSERT INTO space SELECT generate_series(11, 100)")
        archived.sql("CHECKPOINT")
        before, side = contents(live), archived.folder / "side"
        with restored_side_instance(
            ctl_for(archived, tmp_path), side, "--to", target_time
        ) as done:
            assert done.exit_code == 0, done.output
            query_value(side, "CHECKPOINT")
            assert contents(live) == before
            assert query_value(side, "SELECT count(*) FROM space") == 10


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["pgbackrest", "barman"])
def test_tablespace_in_the_backup_is_relocated(tool: str, tmp_path: Path) -> None:
    with archived_by(tool) as archived:
        live = create_tablespace(archived, "space")
        back_up_again(archived, tool)
        create_tablespace(archived, "later")
        if tool == "pgbackrest":
            with (archived.folder / "pgbackrest.conf").open("a") as file:
                file.write(f"tablespace-map=space={live}\ndelta=y\nlink-all=y\n")
        archived.sql("INSERT INTO space SELECT generate_series(11, 100)")
        archived.sql("CHECKPOINT")
        before = contents(live)
        done = ctl_for(archived, tmp_path)("backup", "--verify")
        assert done.exit_code == 0, done.output
        assert contents(live) == before


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["commands", "pgbackrest", "barman"])
def test_directory_name_is_not_interpreted_by_a_shell(
    tool: str, tmp_path: Path
) -> None:
    with archived_by(tool) as archived:
        side = archived.folder / """it's $HOME "100%p" `id`"""
        with restored_side_instance(
            ctl_for(archived, tmp_path), side, "--latest"
        ) as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == 1
            assert shlex.split(done.output.splitlines()[-1])[-1] == str(side)
        assert not side.exists()


@pytest.mark.slow
def test_restored_settings_do_not_act_outside(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    outside = archived.folder / "outside"
    with as_postgres():
        outside.mkdir()
    backup = archived.folder / "base" / "1"
    with (backup / "postgresql.conf").open("a") as file:
        file.write(
            f"external_pid_file = '{outside}/pid'\n"
            f"recovery_end_command = 'touch {outside}/end'\n"
            f"archive_cleanup_command = 'touch {outside}/cleanup'\n"
            f"logging_collector = on\nlog_directory = '{outside}'\n"
            "recovery_target = 'immediate'\n"
        )
    live_pid = (archived.folder / "data" / "postmaster.pid").read_text()
    with as_postgres():
        (backup / "postmaster.pid").write_text(live_pid)
    archived.sql("CREATE TABLE later AS SELECT 2 AS two")
    side = archived.folder / "side"
    with restored_side_instance(ctl_for(archived, tmp_path), side, "--latest") as done:
        assert done.exit_code == 0, done.output
        assert query_value(side, "SELECT two FROM later") == 2
        assert list(outside.iterdir()) == []
    assert archived.sql("SELECT 1") == 1


@pytest.mark.slow
@pytest.mark.parametrize("has_landlock", [True, False])
def test_restore_command_cannot_overwrite_a_live_tablespace(
    archived: ArchivedServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    has_landlock: bool,
) -> None:
    """Like most tools, this command restores a tablespace to its original location."""
    live = create_tablespace(archived, "space")
    if not has_landlock:
        monkeypatch.setattr("regnal.bridges.host.landlock.is_available", lambda: False)
    commands = archived.section["commands"]
    commands["restore"] += f" && echo restored > {live}/file"
    side = archived.folder / "side"
    with restored_side_instance(ctl_for(archived, tmp_path), side, "--latest") as done:
        assert not (live / "file").exists()
        assert done.exit_code == 1
        assert has_landlock or "Landlock is not available" in done.output


@pytest.mark.slow
def test_restore_command_that_stays_inside_works_with_tablespaces(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    create_tablespace(archived, "space")
    done = ctl_for(archived, tmp_path)("backup", "--verify")
    assert done.exit_code == 0, done.output


@pytest.mark.slow
def test_existing_public_directory_does_not_expose_the_server(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    side = archived.folder / "side"
    with as_postgres():
        side.mkdir()
    side.chmod(0o755)
    with restored_side_instance(ctl_for(archived, tmp_path), side, "--latest") as done:
        assert done.exit_code == 0, done.output
        for name in (".s.PGSQL.5432", "log"):
            assert (side / name).stat().st_mode & 0o077 == 0


@pytest.mark.slow
def test_empty_directory_name_is_not_the_current_directory(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    done = ctl_for(archived, tmp_path)(
        "restore", "--latest", "--beside", "", "--dry-run"
    )
    assert done.exit_code == 2
    assert "--beside is empty" in done.output


@pytest.mark.slow
def test_verification_removes_only_leftovers_of_a_killed_verification(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    ctl, side = ctl_for(archived, tmp_path), archived.folder / "data.verify"
    lock = archived.folder / "data.verify.lock"
    with restored_side_instance(ctl, side, "--latest"):
        assert "contains another restore" in ctl("backup", "--verify").output
        assert not lock.exists()
        with lock.open("w") as held:
            fcntl.flock(held, fcntl.LOCK_EX)
            assert "Wait until it has finished" in ctl("backup", "--verify").output
        assert query_value(side, "SELECT one FROM kept") == 1
        done = ctl("backup", "--verify")
        assert done.exit_code == 0, done.output
        assert not side.exists()
        assert not lock.exists()
