"""Listing, verifying and restoring backups with each tool (BACK-01 to BACK-04)."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER
from tests.examples import slow_after
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    query_value,
)

pytestmark = pytest.mark.server


@pytest.fixture(
    scope="module",
    params=slow_after(["pgbackrest", "barman", "commands"], 1),
)
def archived(request: pytest.FixtureRequest) -> Iterator[ArchivedServer]:
    with archived_by(request.param) as server:
        yield server


def configuration_of(archived: ArchivedServer) -> dict[str, Any]:
    """Return a DCS configuration that identifies the tool, directly or by
    archive_command.
    """
    parameters = {"archive_command": archived.archive_command}
    return {"postgresql": {"parameters": parameters}, "backup": archived.section}


@pytest.fixture
def ctl(archived: ArchivedServer, tmp_path: Path) -> Ctl:
    local_ctl = Ctl(tmp_path, archived.dcs(configuration_of(archived)))
    account = {"username": SUPERUSER.username, "password": SUPERUSER.password}
    postgresql = {
        "data_dir": str(archived.folder / "data"),
        "bin_dir": str(BIN_DIR),
        "authentication": {"superuser": account},
    }
    local_ctl.configure({**CONFIGURATION, "postgresql": postgresql})
    return local_ctl


@pytest.mark.slow
def test_dropped_table_is_recovered_in_a_side_instance(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    """BACK-02, BACK-04: only transactions committed before the target are restored."""
    archived.sql("CREATE TABLE precious AS SELECT generate_series(1, 100) AS i")
    before = archived.sql("SELECT clock_timestamp()")
    archived.sql("DROP TABLE precious")
    side = archived.folder / "beside"
    restored = ctl("restore", "--to", str(before), "--beside", str(side))
    assert restored.exit_code == 0, restored.output
    assert query_value(side, "SELECT count(*) FROM precious") == 100
    with pytest.raises(psycopg2.errors.ReadOnlySqlTransaction):
        query_value(side, "CREATE TABLE nobody_wants ()")
    assert oct(side.stat().st_mode)[-3:] == "700"

    again = ctl("restore", "--latest", "--beside", str(side))
    assert "is not empty" in again.output
    assert ctl("restore", "--remove", str(side)).exit_code == 0
    assert not side.exists()


@pytest.mark.slow
def test_archive_that_ends_before_the_target_is_reported(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    """BACK-02: there is no leader that could archive the remaining WAL."""
    ctl.store = archived.dcs(configuration_of(archived), leader=None)
    side = archived.folder / "beside"
    now = archived.sql("SELECT clock_timestamp()")
    result = ctl("restore", "--to", str(now), "--beside", str(side))
    assert "The archive does not reach that far" in result.output
    assert "--latest" in result.output
    assert ctl("restore", "--remove", str(side)).exit_code == 0


def test_backups_are_listed(archived: ArchivedServer, ctl: Ctl) -> None:
    archived.archive_all()
    tool = archived.section.get("tool")
    if tool == "barman":
        archived.run(
            "barman", "--config", archived.section["config_file"], "archive-wal", "main"
        )
    shown = ctl("backup")
    assert shown.exit_code == 0, shown.output
    assert (
        "cannot confirm" if tool == "commands" else "Any point in time since"
    ) in shown.output


@pytest.mark.slow
def test_verify_restores_and_reads_a_backup(archived: ArchivedServer, ctl: Ctl) -> None:
    shown = ctl("backup", "--verify")
    assert shown.exit_code == 0, shown.output
    assert "and every row of it read" in shown.output
    assert not (archived.folder / "data.verify").exists()


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--beside", "x"], "Give one of --to MOMENT, --latest"),
        (["--beside", "x", "--to", "2001-01-01"], "The oldest backup ended at"),
        (["--beside", "x", "--to", "2999-01-01"], "is in the future"),
        (["--remove", "/usr"], "Nothing was removed"),
    ],
)
def test_invalid_restore_request_changes_nothing(
    ctl: Ctl, arguments: list[str], reason: str
) -> None:
    result = ctl("restore", *arguments)
    assert result.exit_code != 0
    assert reason in result.output
    assert not Path("x").exists()


def test_unknown_backup_tool_error_shows_archive_command(tmp_path: Path) -> None:
    local_ctl = Ctl(tmp_path, dcs_with({"n1": None}))
    parameters = {"archive_command": "cp %p /srv/%f"}
    postgresql = {"data_dir": str(tmp_path), "parameters": parameters}
    local_ctl.configure({**CONFIGURATION, "postgresql": postgresql})
    result = local_ctl("backup")
    assert result.exit_code == 1
    assert (
        "archive_command (`cp *** %p %f`, arguments masked) names no" in result.output
    )


@pytest.mark.slow
@pytest.mark.parametrize("archived", ["commands"], indirect=True)
def test_failed_verification_keeps_its_log_and_does_not_block_the_next(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    """BACK-03: the tool restores the backup, but fetches no WAL."""
    intact, broken = ctl.store, configuration_of(archived)
    commands = {**archived.section["commands"], "restore_command": "exit 200"}
    broken["backup"] = {"tool": "commands", "commands": commands}
    ctl.store = archived.dcs(broken)
    log = archived.folder / "data.verify.log"
    failed = ctl("backup", "--verify")
    assert failed.exit_code == 1
    assert f"kept in {log}" in failed.output
    assert "FATAL" in log.read_text()
    ctl.store = intact
    assert ctl("backup", "--verify").exit_code == 0
    assert not log.exists()
