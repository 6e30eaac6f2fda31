"""The replica creation method that is derived for pgBackRest (BACK-06)."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from regnal.bridges.backups.pgbackrest import PgBackRestRepository
from tests.regnal.operations.backups.archives import archived_by, back_up

RELEASE_2_33 = """#!/bin/sh
case "$*" in *db-exclude*) exit 31;; esac
echo "$*"
"""


def replica_command(config: Path | None, data: Path) -> list[str]:
    repository = PgBackRestRepository.for_stanza("main", config and str(config))
    return shlex.split(str(repository.replica_method(data, "")["command"]))


def run_with(program: str, directory: Path) -> subprocess.CompletedProcess[str]:
    """Run the method with the script `program` in place of pgBackRest."""
    (directory / "pgbackrest").write_text(program)
    (directory / "pgbackrest").chmod(0o755)
    return subprocess.run(
        replica_command(None, directory / "new data"),
        env={"PATH": f"{directory}:{os.defpath}"},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.server
def test_replica_has_the_databases_that_pgbackrest_conf_omits() -> None:
    with archived_by("pgbackrest") as server:
        server.sql("CREATE DATABASE logs")
        oid = server.sql("SELECT oid FROM pg_database WHERE datname = 'logs'")
        back_up(server, "pgbackrest")
        config, data = server.folder / "pgbackrest.conf", server.folder / "replica"
        with config.open("a") as file:
            file.write("[global:restore]\ndb-exclude=logs\ndb-include=postgres\n")
        server.run(*replica_command(config, data))
        pg_class = data / "base" / str(oid) / "1259"
        assert any(pg_class.read_bytes())


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("option", ["link-all=y", "link-map=log={outside}"])
def test_replica_method_changes_no_file_behind_a_link(option) -> None:
    with archived_by("pgbackrest") as server:
        config, outside = server.folder / "pgbackrest.conf", server.folder / "own"
        server.run("mkdir", str(outside))
        server.run("ln", "-s", str(outside), f"{server.sql('SHOW data_directory')}/log")
        back_up(server, "pgbackrest")
        server.run("touch", str(outside / "audit.csv"))
        with config.open("a") as file:
            file.write(f"[global:restore]\n{option.format(outside=outside)}\n")
        data = server.folder / "replica"
        server.run(*replica_command(config, data))
        # Only a second restore finds a data directory, and therefore deletes files.
        server.run(*replica_command(config, data))
        assert (outside / "audit.csv").exists()
        assert not (data / "log").is_symlink()


def test_release_without_db_exclude_can_create_a_replica(tmp_path: Path) -> None:
    result = run_with(RELEASE_2_33, tmp_path)
    assert result.returncode == 0
    assert "--reset-db-include" in result.stdout


def test_failed_restore_is_not_repeated_with_db_exclude(tmp_path: Path) -> None:
    result = run_with("#!/bin/sh\necho run; exit 49\n", tmp_path)
    assert (result.returncode, result.stdout) == (49, "run\n")
