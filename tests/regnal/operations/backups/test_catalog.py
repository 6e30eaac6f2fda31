"""Reading the catalogs of real tools: repositories, passphrases and timelines (BACK-01)."""

import os
import re
import signal
from pathlib import Path

import pytest

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.postgres.restore.owner import command_runner, owner_of
from regnal.operations.backups.archived_timelines import lineage_from_archive
from tests.bridges.postgres.conftest import as_postgres
from tests.regnal.operations.backups.archives import archived_by, query_value
from tests.regnal.operations.backups.side_instances import ctl_for
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow]


def test_backup_and_repository_can_be_chosen(tmp_path: Path) -> None:
    with archived_by("pgbackrest") as server:
        file, side = server.folder / "pgbackrest.conf", server.folder / "side"
        second = (
            f"[global]\nrepo2-path={server.folder}/repo2\nrepo2-retention-full=2\n"
            "repo2-cipher-type=aes-256-cbc\nrepo2-cipher-pass=right\n"
        )
        file.write_text(file.read_text().replace("[global]\n", second))
        program = server.archive_command.split()[:3]
        server.run(*program, "stanza-create")
        server.run(*program, "--repo=2", "backup")
        ctl = ctl_for(server, tmp_path)
        listed = ctl("backup").output
        older, newer = (
            line.split()[1] for line in listed.splitlines() if "| full" in line
        )
        assert "Repo" in listed

        plan = ("restore", "--latest", "--beside", str(side))
        assert newer in ctl(*plan, "--dry-run").output
        assert older in ctl(*plan, "--dry-run", "--repo", "1").output
        assert older in ctl(*plan, "--dry-run", "--backup", older).output
        assert "There is no backup 'x'" in ctl(*plan, "--backup", "x").output
        restored = ctl(*plan, "--repo", "2")
        assert restored.exit_code == 0, restored.output
        assert query_value(side, "SELECT one FROM kept") == 1
        assert ctl("restore", "--remove", str(side)).exit_code == 0

        file.write_text(file.read_text().replace("=right", "=wrong"))
        for command in (["backup"], [*plan, "--dry-run"], [*plan, "--backup", newer]):
            assert "WARNING: pgBackRest could not decrypt repo2" in ctl(*command).output
        assert (
            "Error: pgBackRest could not decrypt" in ctl("backup", "--repo", "2").output
        )


def test_barman_reports_the_wal_of_later_timelines() -> None:
    with archived_by("barman") as server:
        data, config = server.folder / "data", server.section["config_file"]
        server.archive_all()
        with as_postgres():
            (data / "standby.signal").touch()
            server.control("restart", "-l", f"{server.folder}/log")
            server.control("promote")
        server.sql("CREATE TABLE later ()")
        server.archive_all()
        server.run("barman", "--config", config, "archive-wal", "main")
        repository = BarmanRepository("main", None, config=config)
        tool = repository.tool(command_runner(owner_of(data)), "")
        (backup,) = tool.backups()
        assert backup.system_identifier is not None
        assert (tool.wal_since(backup) or ("",))[-1].startswith("00000002")
        assert lineage_from_archive(tool, backup).timeline == 2


def test_backup_of_another_system_fails_verification_without_a_catalog(
    tmp_path: Path,
) -> None:
    with archived_by("commands") as server:
        ctl = ctl_for(server, tmp_path)
        ctl.store.put("initialize", "7000000000000000001")
        result = ctl("backup", "--verify")
        assert result.exit_code == 1
        assert "but the cluster is 7000000000000000001" in result.output


def test_hung_archive_command_is_reported(tmp_path: Path) -> None:
    """PostgreSQL counts no failure, just as for a command that is not found."""
    with archived_by("pgbackrest") as server:
        ctl = ctl_for(server, tmp_path)
        assert "waiting to be archived" not in ctl("backup").output
        archiver = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'"
        pid = server.sql(archiver)
        os.kill(pid, signal.SIGSTOP)
        try:
            server.sql("INSERT INTO kept VALUES (2); SELECT pg_switch_wal()")
            wait_for(
                "the warning", lambda: "waiting to be archived" in ctl("backup").output
            )
        finally:
            os.kill(pid, signal.SIGCONT)


def test_backup_whose_later_wal_has_expired_is_verified_and_restored(
    tmp_path: Path,
) -> None:
    with archived_by("pgbackrest") as server:
        ctl, side = ctl_for(server, tmp_path), server.folder / "side"
        for _ in range(2):
            server.sql("INSERT INTO kept VALUES (2)")
            server.archive_all()
        program = server.archive_command.split()[:3]
        retention = ("--repo1-retention-full=2", "--repo1-retention-archive=1")
        server.run(*program, *retention, "--type=full", "backup")
        older = next(
            one for one in ctl("backup").output.splitlines() if "WAL ends" in one
        )
        chosen = ("--backup", older.split()[1])

        verified = ctl("backup", "--verify", *chosen)
        assert verified.exit_code == 0, verified.output
        assert "so the test ends there" in verified.output
        failed = ctl("restore", "--latest", "--beside", str(side), *chosen)
        (lsn,) = re.findall(r"`--to (\S+)`", failed.output)
        assert ctl("restore", "--remove", str(side)).exit_code == 0
        restored = ctl("restore", "--to", lsn, "--beside", str(side), *chosen)
        assert restored.exit_code == 0, restored.output
        assert query_value(side, "SELECT sum(one) FROM kept") == 1
        assert ctl("restore", "--remove", str(side)).exit_code == 0
