"""`regnal doctor` checks the backup tool on the local host (BACK-05)."""

from pathlib import Path
from typing import Any

import pytest

from regnal.cli.doctor.backups import check_backups
from tests.regnal.configuration.builders import document, load_config
from tests.waiting import wait_for


@pytest.fixture
def found(tmp_path: Path) -> Any:
    def check(**dynamic: Any) -> list[str]:
        content = document(
            postgresql={"data_dir": str(tmp_path)}, bootstrap={"dcs": dynamic}
        )
        effective = load_config(content, directory=tmp_path)
        return [finding.text for finding in check_backups(effective.document)]

    return check


def test_backup_tool_that_fails_locally_is_reported(found: Any) -> None:
    """This does not depend on whether the tool works on the leader's host."""
    broken = {"tool": "commands", "commands": {"list": "echo no key >&2; exit 1"}}
    (text,) = found(backup=broken)
    assert text.startswith("commands does not work on this host")
    assert "no key" in text
    archiving = "/nowhere/pgbackrest --stanza=main archive-push %p"
    (text,) = found(postgresql={"parameters": {"archive_command": archiving}})
    assert "/nowhere/pgbackrest cannot be run" in text


def test_problems_reported_by_the_leader_are_not_repeated(found: Any) -> None:
    assert found(backup={"tool": "commands", "commands": {"list": ":"}}) == []


def test_unknown_backup_tool_produces_no_finding(found: Any) -> None:
    assert found() == []
    assert found(postgresql={"parameters": {"archive_command": "cp %p /a/%f"}}) == []


def test_secret_in_a_failed_command_is_masked(found: Any) -> None:
    broken = {"tool": "commands", "commands": {"list": "WALG_PGP_KEY=c4nary false"}}
    (text,) = found(backup=broken)
    assert "`false ***`" in text
    assert "c4nary" not in text


def test_silent_backup_tool_is_reported_and_ended(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    listing = f"sleep 1000 & echo $! > {pid_file}; wait"
    backup = {"tool": "commands", "commands": {"list": listing}}
    content = document(
        postgresql={"data_dir": str(tmp_path)}, bootstrap={"dcs": {"backup": backup}}
    )
    effective = load_config(content, directory=tmp_path)

    (finding,) = check_backups(effective.document, timeout=1.0)

    assert "did not respond within 1 s" in finding.text
    command_line = Path("/proc", pid_file.read_text().strip(), "cmdline")
    wait_for(
        "its end", lambda: not command_line.exists() or not command_line.read_text()
    )
