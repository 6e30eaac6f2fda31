"""Three PostgreSQL servers in quorum mode that a script controls instead of a daemon.

The script has no DCS, fencing or journal, and prepares everything that it can before the
primary stops. Its outages are therefore what PostgreSQL itself and the client need.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import psutil
import psycopg2

from benchmarks.cluster import POSTGRES_PARAMETERS, USER, Product, Servers, wait_for
from regnal.demo.binaries import postgres_directory
from regnal.demo.ports import free_ports

NAME = "PostgreSQL alone"


class ScriptedCluster(Servers):
    def __init__(self) -> None:
        self.product = Product(NAME, (), ())
        self.postgres_ports = free_ports(3)
        self._directory = Path(tempfile.mkdtemp(prefix="bench-postgres-"))
        self._servers: dict[int, subprocess.Popen[bytes]] = {}
        self._primary = 0
        password = self._directory / "password"
        password.write_text("secret")
        if USER is not None:
            for path in (self._directory, password):
                os.chown(path, USER.pw_uid, USER.pw_gid)
        options = ("--data-checksums", "--auth=scram-sha-256", f"--pwfile={password}")
        self._run("initdb", "-U", "postgres", *options, self._data(0)).wait()
        self._start(0)
        wait_for("the primary", 30, lambda: self.leader() is not None)
        for i in (1, 2):
            source = self._address(0)
            self._run(
                "pg_basebackup", "-c", "fast", "-d", source, "-D", self._data(i)
            ).wait()
            self._start(i)
        wait_for("two standbys", 30, self.is_complete)

    def leader(self) -> int | None:
        with contextlib.suppress(psycopg2.Error):
            if self._query(self._primary, "SELECT pg_is_in_recovery()") == [(False,)]:
                return self._primary
        return None

    def is_complete(self) -> bool:
        query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        return self.leader() is not None and self._query(self._primary, query) == [(2,)]

    def switchover(self) -> None:
        former, successor = self._primary, (self._primary + 1) % 3
        other = 3 - former - successor
        self._query(former, "CHECKPOINT")
        self._primary = successor
        self._configure(other)
        self._servers[former].send_signal(signal.SIGINT)
        self._servers[former].wait()
        # The signal file and SIGUSR1 are what `pg_ctl promote` uses.
        (self._data(successor) / "promote").touch()
        self._servers[successor].send_signal(signal.SIGUSR1)
        self._servers[other].send_signal(signal.SIGHUP)
        time.sleep(1)  # Its start would compete with the first commits for the CPU.
        self._start(former)

    def kill_postmaster(self) -> None:
        postmaster = self._servers[self._primary]
        children = psutil.Process(postmaster.pid).children()
        postmaster.kill()
        postmaster.wait()
        for child in children:
            with contextlib.suppress(psutil.Error):
                child.kill()
        wait_for(
            "their exit", 30, lambda: not any(map(_is_alive, children)), pause=0.002
        )
        self._start(self._primary)

    def stop(self) -> None:
        for server in self._servers.values():
            server.send_signal(signal.SIGQUIT)
            server.wait()
        shutil.rmtree(self._directory)

    def _start(self, i: int) -> None:
        self._configure(i)
        if i != self._primary:
            (self._data(i) / "standby.signal").touch()
        self._servers[i] = self._run("postgres", "-D", self._data(i))

    def _configure(self, i: int) -> None:
        settings = {
            **POSTGRES_PARAMETERS,
            "port": self.postgres_ports[i],
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": self._directory,
            "wal_log_hints": "on",
            "wal_keep_size": "128MB",
            "wal_retrieve_retry_interval": "100ms",
            "synchronous_standby_names": "ANY 1 (*)",
            "primary_conninfo": ""
            if i == self._primary
            else self._address(self._primary),
        }
        lines = (f"{name} = '{value}'\n" for name, value in settings.items())
        (self._data(i) / "postgresql.auto.conf").write_text("".join(lines))

    def _data(self, i: int) -> Path:
        return self._directory / f"m{i}"

    def _address(self, i: int) -> str:
        return f"host=127.0.0.1 port={self.postgres_ports[i]} user=postgres password=secret"

    def _query(self, i: int, statement: str) -> list[tuple[Any, ...]]:
        with contextlib.closing(psycopg2.connect(self._address(i))) as session:
            session.autocommit = True
            cursor = session.cursor()
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def _run(self, program: str, *arguments: str | Path) -> subprocess.Popen[bytes]:
        with (self._directory / "log").open("ab") as log:
            return subprocess.Popen(
                [postgres_directory() / program, *arguments],
                stdout=log,
                stderr=log,
                cwd=self._directory,
                user=USER.pw_uid if USER else None,
                group=USER.pw_gid if USER else None,
                extra_groups=[] if USER else None,
            )


def _is_alive(process: psutil.Process) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return bool(process.status() != psutil.STATUS_ZOMBIE)
    return False
