"""Servers whose WAL is archived, with one backup made by a real tool."""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR, initdb
from tests.regnal.cli.ctl.runs import dcs_with
from tests.servers.memory_dcs import MemoryDCS
from tests.servers.ports import free_port
from tests.servers.scratch import SCRATCH
from tests.waiting import wait_for

PGBACKREST = """[global]
repo1-path={0}/repo
repo1-retention-full=2
log-path={0}
lock-path={0}
spool-path={0}
start-fast=y
[main]
pg1-path={0}/data
pg1-port={1}
pg1-socket-path={0}
"""

BARMAN = """[barman]
barman_user = postgres
barman_home = {0}/barman
barman_lock_directory = {0}
configuration_files_directory = {0}/barman.d
log_file = {0}/barman.log
path_prefix = {2}
immediate_checkpoint = true
[main]
description = of a test
conninfo = host={0} port={1} user=postgres dbname=postgres
streaming_conninfo = host={0} port={1} user=postgres
backup_method = postgres
archiver = on
"""


class ArchivedServer:
    """A PostgreSQL server with WAL archiving and one backup."""

    def __init__(self, folder: Path, tool: str) -> None:
        self.folder, self.port = folder, free_port()
        with as_postgres():
            initdb(folder / "data")
            self.archive_command, self.section = TOOLS[tool](self)
            self.control(
                "start",
                "-l",
                f"{folder}/log",
                "-o",
                f"-p {self.port} -c unix_socket_directories={folder} -c fsync=off "
                f"-c archive_mode=on -c archive_command='{self.archive_command}'",
            )
        self.sql("CREATE TABLE kept AS SELECT 1 AS one")

    def control(self, *arguments: str) -> None:
        argv = [BIN_DIR / "pg_ctl", "-D", self.folder / "data", "-w", *arguments]
        subprocess.run(argv, check=True, stdout=subprocess.DEVNULL)

    def run(self, *argv: str) -> None:
        """Run a command as the postgres user, showing its output only on failure."""
        with as_postgres():
            result = subprocess.run(
                argv, cwd="/", capture_output=True, text=True, check=False
            )
        assert result.returncode == 0, result.stdout + result.stderr

    def sql(self, statement: str) -> Any:
        return query_value(self.folder, statement, self.port)

    def dcs(self, config: Mapping[str, Any], leader: str | None = "n1") -> MemoryDCS:
        """Return the DCS of a cluster whose only member is this server."""
        member = {"conn_url": f"postgres://127.0.0.1:{self.port}/postgres", "hlc": "1"}
        dcs = dcs_with({"n1": None}, leader=leader, config=config, n1=member)
        dcs.put("initialize", str(read_system_identifier(self.folder / "data")))
        return dcs

    def archive_all(self) -> None:
        """Switch to a new WAL file and wait until the previous one is archived."""
        file = self.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
        self.sql("SELECT pg_switch_wal()")
        last = "SELECT last_archived_wal FROM pg_stat_archiver"
        wait_for("the archive", lambda: (self.sql(last) or "") >= file)


def query_value(host: Path, statement: str, port: int = 5432) -> Any:
    """Execute `statement` and return the first column of its first row, if any."""
    session = psycopg2.connect(
        host=str(host), port=port, user="postgres", dbname="postgres"
    )
    session.autocommit = True
    with contextlib.closing(session), session.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else None


def _pgbackrest(server: ArchivedServer) -> tuple[str, Mapping[str, Any]]:
    """Configure pgBackRest, which Regnal must detect from archive_command alone."""
    folder = server.folder
    (folder / "repo").mkdir()
    (folder / "pgbackrest.conf").write_text(PGBACKREST.format(folder, server.port))
    program = f"pgbackrest --config={folder}/pgbackrest.conf --stanza=main"
    return f"{program} archive-push %p", {}


def _barman(server: ArchivedServer) -> tuple[str, Mapping[str, Any]]:
    folder = server.folder
    (folder / "barman.d").mkdir()
    (folder / "barman/main/incoming").mkdir(parents=True)
    file = folder / "barman.conf"
    file.write_text(BARMAN.format(folder, server.port, BIN_DIR))
    section = {"tool": "barman", "name": "main", "config_file": str(file)}
    return f"cp %p {folder}/barman/main/incoming/%f", section


def _commands(server: ArchivedServer) -> tuple[str, Mapping[str, Any]]:
    folder = server.folder
    (folder / "wal").mkdir()
    (folder / "base").mkdir()
    commands = {
        "list": f"cd {folder}/base && for one in *; do "
        'echo "$one $(date -Is -r $one/backup_manifest)"; done',
        "restore": f"cp -a {folder}/base/%b/. %p",
        "restore_command": f'cp {folder}/wal/%f "%p"',
    }
    section = {"tool": "commands", "commands": commands}
    return f"cp %p {folder}/wal/%f", section


TOOLS: Mapping[str, Callable[[ArchivedServer], tuple[str, Mapping[str, Any]]]] = {
    "pgbackrest": _pgbackrest,
    "barman": _barman,
    "commands": _commands,
}


def back_up(server: ArchivedServer, tool: str) -> None:
    """Take a backup with the tool's own command."""
    folder = server.folder
    if tool == "pgbackrest":
        program = (*server.archive_command.split()[:3], "--log-level-console=error")
        server.run(*program, "stanza-create")
        server.run(*program, "backup")
    elif tool == "barman":
        program = ("barman", "--config", f"{folder}/barman.conf")
        server.archive_all()
        server.run(*program, "archive-wal", "main")
        server.run(*program, "backup", "main")
    else:
        where = ("-h", str(folder), "-p", str(server.port), "-U", "postgres")
        server.run(
            str(BIN_DIR / "pg_basebackup"),
            *where,
            "-c",
            "fast",
            "-D",
            f"{folder}/base/1",
        )


@contextlib.contextmanager
def archived_by(tool: str) -> Iterator[ArchivedServer]:
    """Yield a server backed up with `tool`; skip the test if the tool is missing."""
    if tool != "commands" and not shutil.which(tool):
        pytest.skip(f"{tool} is not installed")
    with as_postgres():
        folder = Path(tempfile.mkdtemp(prefix="regnal-backup-", dir=SCRATCH))
    server = ArchivedServer(folder, tool)
    try:
        back_up(server, tool)
        now = "SELECT date_trunc('second', clock_timestamp())"
        backup_end = server.sql(now)
        wait_for("a later second", lambda: server.sql(now) > backup_end)
        yield server
    finally:
        with as_postgres():
            if (folder / "data" / "postmaster.pid").exists():
                server.control("stop", "-m", "immediate")
        shutil.rmtree(folder)


def back_up_with_barman(server: ArchivedServer, *settings: str) -> None:
    """Add lines to Barman's configuration, and take a backup that has all of its WAL."""
    file = server.folder / "barman.conf"
    file.write_text("\n".join([file.read_text(), *settings, ""]))
    server.run("barman", "--config", str(file), "backup", "--wait", "main")
