"""An archive on this host, into which the members of a cluster put their WAL."""

import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

import pytest

from regnal.demo.binaries import unprivileged_user
from regnal.demo.cluster import SCOPE, DemoMember, Document
from tests.servers.postgres import postgres_programs
from tests.servers.scratch import SCRATCH

needs_pgbackrest = pytest.mark.skipif(
    not shutil.which("pgbackrest"), reason="pgbackrest is not installed"
)
needs_barman = pytest.mark.skipif(
    not shutil.which("barman"), reason="barman is not installed"
)


BACKUP_END_DELAY = 1.1
"""Tools and PostgreSQL count the end of a backup in whole seconds."""


class Archive(Protocol):
    def amend(self, member: DemoMember, document: Document) -> None:
        """Have the member's PostgreSQL archive here."""
        ...

    def initialize(self, leader: DemoMember) -> None:
        """Take the first backup, and wait until it is at least a second old."""
        ...

    def back_up(self, leader: DemoMember) -> None: ...


PGBACKREST = """[global]
repo1-path={folder}
repo1-retention-full=9
log-path={folder}
lock-path={folder}/lock
spool-path={folder}/spool
start-fast=y
compress-type=lz4
archive-timeout=100
[demo]
pg1-path={data}
pg1-port={member.postgres_port}
pg1-socket-path={member.directory}
pg1-user=postgres
"""


class PgBackRestArchive:
    """A pgBackRest archive, which each member's archive_command uses directly."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def amend(self, member: DemoMember, document: Document) -> None:
        file = member.directory / "pgbackrest.conf"
        data = document["postgresql"]["data_dir"]
        file.write_text(PGBACKREST.format(folder=self.folder, member=member, data=data))
        document["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": f"{self.program(member)} archive-push %p",
        }
        _admit_backup_tool(document)

    def initialize(self, leader: DemoMember) -> None:
        self._run(leader, "stanza-create")
        self.back_up(leader)
        time.sleep(BACKUP_END_DELAY)

    def back_up(self, leader: DemoMember) -> None:
        self._run(leader, "--type=full", "backup")

    def _run(self, member: DemoMember, *arguments: str) -> None:
        program = shlex.split(self.program(member))
        _run_as_owner(*program, "--log-level-console=error", *arguments)

    @staticmethod
    def program(member: DemoMember) -> str:
        file = member.directory / "pgbackrest.conf"
        return shlex.join(["pgbackrest", f"--config={file}", "--stanza=demo"])


BARMAN = """[barman]
barman_user = {user}
barman_home = {folder}
barman_lock_directory = {folder}
configuration_files_directory = {folder}/barman.d
log_file = {folder}/barman.log
path_prefix = {programs}
immediate_checkpoint = true
[{scope}]
description = of a test
conninfo = {leader} dbname=postgres
streaming_conninfo = {leader}
backup_method = postgres
archiver = on
"""


class BarmanArchive:
    """A Barman archive on this host, which the members' `backup` section names."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file = folder / "barman.conf"
        self._members: list[DemoMember] = []
        for name in ("barman.d", f"{SCOPE}/incoming"):
            (folder / name).mkdir(parents=True)

    def amend(self, member: DemoMember, document: Document) -> None:
        self._members.append(member)
        incoming = self._folder / SCOPE / "incoming"
        document["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": f"cp %p {incoming}/%f.tmp && mv {incoming}/%f.tmp {incoming}/%f",
        }
        document["bootstrap"]["dcs"]["backup"] = {
            "tool": "barman",
            "config_file": str(self._file),
        }
        _admit_backup_tool(document)

    def initialize(self, leader: DemoMember) -> None:
        # Barman splits a connection string at spaces, even inside quotes.
        for one in self._members:
            (self._folder / one.name).unlink(missing_ok=True)
            (self._folder / one.name).symlink_to(one.directory)
        hosts = ",".join(str(self._folder / one.name) for one in self._members)
        ports = ",".join(str(one.postgres_port) for one in self._members)
        text = BARMAN.format(
            user=unprivileged_user().name,
            folder=self._folder,
            programs=postgres_programs(),
            scope=SCOPE,
            leader=f"host={hosts} port={ports} user=postgres "
            "target_session_attrs=read-write",
        )
        self._file.write_text(text)
        unprivileged_user().chown_tree(self._file)
        self.back_up(leader)
        time.sleep(BACKUP_END_DELAY)

    def back_up(self, leader: DemoMember) -> None:
        program = ("barman", "--quiet", "--config", str(self._file))
        _run_as_owner(*program, "switch-wal", "--force", "--archive", SCOPE)
        _run_as_owner(*program, "backup", "--wait", SCOPE)


def _run_as_owner(*command: str) -> None:
    user = unprivileged_user()
    done = subprocess.run(
        command,
        check=False,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        cwd="/",
        user=user.uid,
        group=user.gid,
        extra_groups=None if user.uid is None else [],
    )
    assert done.returncode == 0, done.stdout


ARCHIVES: Mapping[str, Callable[[Path], Archive]] = {
    "pgbackrest": PgBackRestArchive,
    "barman": BarmanArchive,
}
"""Archive classes by backup tool."""


@contextmanager
def archive(tool: str) -> Iterator[Archive]:
    folder = Path(tempfile.mkdtemp(prefix="regnal-archive-", dir=SCRATCH))
    try:
        instance = ARCHIVES[tool](folder)
        unprivileged_user().chown_tree(folder)
        yield instance
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _admit_backup_tool(document: Document) -> None:
    """Admit the tool on the socket, also where this list replaces the default rules."""
    method = "peer" if unprivileged_user().name == "postgres" else "trust"
    document["bootstrap"]["pg_hba"].append(f"local all,replication postgres {method}")
