"""PgBouncer with its pooler agent (`regnal pooler`), and clients that verify every
result.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg2
import pytest
import yaml
from psycopg2.extensions import make_dsn, parse_dsn

from regnal.demo.binaries import unprivileged_user
from tests.servers.members import ScenarioCluster
from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess

PGBOUNCER = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")

needs_pgbouncer = pytest.mark.skipif(
    PGBOUNCER is None, reason="pgbouncer is not installed"
)

CONFIGURATION = """
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = trust
auth_file = {folder}/users
admin_users = postgres
pool_mode = transaction
logfile = {folder}/pgbouncer.log
%include {folder}/databases.ini
"""


class Pooler:
    """PgBouncer and `regnal pooler`, each a process to be killed."""

    def __init__(
        self, folder: Path, scenario: ScenarioCluster, changes: dict[str, Any]
    ) -> None:
        self.folder = folder
        self.port = free_port()
        self.bouncer, self.agent = ServerProcess(), ServerProcess()
        self.include = folder / "databases.ini"
        account = parse_dsn(scenario.cluster.connection_string())
        self._user = unprivileged_user()
        folder.mkdir()
        (folder / "users").write_text(f'"postgres" "{account["password"]}"\n')
        (folder / "pgbouncer.ini").write_text(
            CONFIGURATION.format(folder=folder, port=self.port)
        )
        member = yaml.safe_load(scenario.members[0].configuration.read_text())
        needed = ("scope", "namespace", "etcd3", "ctl", "restapi")
        document = {name: member[name] for name in needed if name in member}
        document["pooler"] = {
            "name": folder.name,
            "console": self.dsn("pgbouncer"),
            "include": str(self.include),
            "databases": {"app": {"dbname": "postgres"}},
            **changes,
        }
        (folder / "regnal.yml").write_text(yaml.safe_dump(document))
        self._user.chown_tree(folder)

    def dsn(self, database: str) -> str:
        return make_dsn(
            host="127.0.0.1", port=self.port, user="postgres", dbname=database
        )

    def start_bouncer(self) -> None:
        assert PGBOUNCER is not None
        self.bouncer.process = self._start(PGBOUNCER, "-q", "pgbouncer.ini")

    def start_agent(self) -> None:
        program = "from regnal.cli.main import main; main()"
        self.agent.process = self._start(
            sys.executable, "-c", program, "pooler", "-c", "regnal.yml"
        )

    def _start(self, *command: str) -> subprocess.Popen[bytes]:
        with (self.folder / "output").open("ab") as output:
            return subprocess.Popen(
                command,
                cwd=self.folder,
                stdout=output,
                stderr=output,
                user=self._user.uid,
                group=self._user.gid,
                extra_groups=[] if self._user.uid is not None else None,
            )

    def restart_exited(self) -> None:
        if self.bouncer.has_ended:
            self.start_bouncer()
        if self.agent.has_ended:
            self.start_agent()

    @contextlib.contextmanager
    def killed_on_hold(
        self, scenario: ScenarioCluster, *, restart: bool
    ) -> Iterator[None]:
        """Within the block, kill the pooler agent (`regnal pooler`) as soon as
        PgBouncer has paused its clients.
        """

        def kill() -> None:
            scenario.wait("clients on hold", lambda: self.is_paused("app"))
            self.agent.kill()
            if restart:
                self.start_agent()

        killing = threading.Thread(target=kill)
        killing.start()
        yield
        killing.join()

    def is_paused(self, database: str) -> bool:
        rows = self.console("SHOW DATABASES")
        return any(row[0] == database and row[-2] == 1 for row in rows)

    def output(self) -> str:
        return (self.folder / "output").read_text()

    def console(self, command: str) -> list[tuple[Any, ...]]:
        session = psycopg2.connect(self.dsn("pgbouncer"))
        try:
            session.autocommit = True
            with session.cursor() as cursor:
                cursor.execute(command)
                return list(cursor.fetchall()) if cursor.description else []
        finally:
            session.close()

    def backend_port(self, database: str = "app") -> str | None:
        """Return the port of the server behind PgBouncer, or None."""
        with contextlib.suppress(psycopg2.Error):
            session = psycopg2.connect(self.dsn(database), connect_timeout=3)
            try:
                with session.cursor() as cursor:
                    cursor.execute("SHOW port")
                    row = cursor.fetchone()
                    return str(row[0]) if row else None
            finally:
                session.close()
        return None


@contextlib.contextmanager
def pooler(folder: Path, scenario: ScenarioCluster, **changes: Any) -> Iterator[Pooler]:
    """Run PgBouncer and its agent, and wait until they route to the primary."""
    running = Pooler(folder, scenario, changes)
    try:
        running.start_agent()
        scenario.wait("the file of databases", running.include.exists)
        running.start_bouncer()
        scenario.wait(
            "a way to the primary", lambda: running.backend_port() is not None
        )
        yield running
    finally:
        running.agent.kill()
        running.bouncer.kill()


TRANSACTION_INTERVAL = 0.005
"""Seconds between two transactions of a client."""


class Clients:
    """Clients that each increment their own row, reconnecting only after an error."""

    def __init__(self, dsn: str, count: int = 4) -> None:
        self._dsn = dsn
        self._stopping = threading.Event()
        self.errors: list[str] = []
        self.done: list[tuple[float, float]] = []
        """Start time and duration of each transaction."""

        self._threads = [
            threading.Thread(target=self._run, args=(number,), daemon=True)
            for number in range(count)
        ]

    def __enter__(self) -> Clients:
        with (
            contextlib.closing(psycopg2.connect(self._dsn)) as session,
            session,
            session.cursor() as cursor,
        ):
            cursor.execute("DROP TABLE IF EXISTS counted")
            cursor.execute("CREATE TABLE counted (client int, value int)")
            for number in range(len(self._threads)):
                cursor.execute("INSERT INTO counted VALUES (%s, 0)", (number,))
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def done_since(self, since: float) -> int:
        return sum(1 for started_at, _ in self.done if started_at >= since)

    def wait_for_progress(self, scenario: ScenarioCluster) -> None:
        """Wait until the clients complete new transactions."""
        since = time.monotonic()
        scenario.wait("transactions", lambda: self.done_since(since) > 50)

    def _run(self, number: int) -> None:
        session, value = None, 0
        while not self._stopping.is_set():
            started_at = time.monotonic()
            try:
                session = session or psycopg2.connect(self._dsn)
                value = self._count(session, number, value)
            except psycopg2.Error as error:
                self.errors.append(" ".join(str(error).split()))
                session, value = None, -1
                self._stopping.wait(0.05)
            else:
                self.done.append((started_at, time.monotonic() - started_at))
                self._stopping.wait(TRANSACTION_INTERVAL)

    def _count(self, session: Any, number: int, value: int) -> int:
        """Check that the counter has its acknowledged value (unknown after an error),
        and increment it.
        """
        with session, session.cursor() as cursor:
            cursor.execute("SELECT value FROM counted WHERE client = %s", (number,))
            found = int(cursor.fetchone()[0])
            assert value in (-1, found), f"{value} was acknowledged, {found} is there"
            change = "UPDATE counted SET value = value + 1 WHERE client = %s"
            cursor.execute(change, (number,))
        return found + 1
