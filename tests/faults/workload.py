"""The clients of a fault run: a separate process that records a history.

Usage: `python -m tests.faults.workload < WORKLOAD`. It runs until SIGTERM.

WORKLOAD is JSON with `servers` (connection strings by name) and `history` (a file). One
prober per server commits a row locally ten times per second. The clients use the server
that last accepted a probe, like a pooler with good health checks. Every call has a
timeout, because a frozen server never responds.
"""

import contextlib
import json
import select
import signal
import sys
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import psycopg2
import psycopg2.extensions

from tests.faults.history import (
    ClientOperation,
    HistoryWriter,
    OperationKind,
    OperationResult,
)
from tests.servers.connection_filler import CREATE_ROLE, ROLE

CLIENTS, REGISTERS = 3, 2
WRITE_INTERVAL = 0.02
"""Seconds between two writes of a client."""

PROBE_INTERVAL = 0.1
CONNECT_TIMEOUT, PROBE_TIMEOUT = 1.0, 1.0
LOGIN_INTERVAL = 0.3
WRITE_TIMEOUT = 5.0
"""Seconds; in synchronous mode a write waits for standbys."""

SHORT_WRITE_TIMEOUT = 1.0
"""Timeout of the first client, which finds the new leader early. The other clients keep
waiting on a suspended server and record what it acknowledges after it resumes.
"""

ROWS_PER_CLIENT = 1_000_000_000
"""Size of each client's range of row numbers."""

TIMELINE = (
    "('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int"
)

TABLES = f"""
CREATE TABLE IF NOT EXISTS regnal_rows (id bigint PRIMARY KEY);
CREATE TABLE IF NOT EXISTS regnal_probes (server text PRIMARY KEY, at timestamptz);
CREATE TABLE IF NOT EXISTS regnal_registers (id int PRIMARY KEY, value bigint);
INSERT INTO regnal_registers SELECT n, 0 FROM generate_series(1, {REGISTERS}) AS n
ON CONFLICT DO NOTHING;
DO $$ BEGIN {CREATE_ROLE}; EXCEPTION WHEN duplicate_object THEN NULL; END $$;
"""

_deadline = threading.local()


class StatementTimeout(psycopg2.OperationalError):
    """There was no response in time. The statement may still have taken effect."""


def _wait(connection: psycopg2.extensions.connection) -> None:
    """Wait callback for psycopg2 that enforces the thread's deadline."""
    while True:
        state = connection.poll()
        if state == psycopg2.extensions.POLL_OK:
            return
        remaining = _deadline.at - time.monotonic()
        reading = state == psycopg2.extensions.POLL_READ
        poll = select.poll()
        poll.register(connection, select.POLLIN if reading else select.POLLOUT)
        if remaining <= 0 or not poll.poll(remaining * 1000):
            raise StatementTimeout("timed out waiting for a response")


class ServerConnection:
    """A connection to one server, reopened after every error."""

    def __init__(self, name: str, dsn: str, settings: str = "") -> None:
        self.name = name
        self._dsn = f"{dsn} options='{settings}'" if settings else dsn
        self._connection: psycopg2.extensions.connection | None = None

    def connect(self) -> None:
        """Connect if necessary. Raises psycopg2.Error."""
        if self._connection is None:
            _deadline.at = time.monotonic() + CONNECT_TIMEOUT
            self._connection = psycopg2.connect(self._dsn)
            self._connection.autocommit = True

    def execute(self, statement: str, values: tuple[Any, ...], timeout: float) -> Any:
        """Execute a statement and return its first row. Raises psycopg2.Error."""
        assert self._connection is not None
        _deadline.at = time.monotonic() + timeout
        with self._connection.cursor() as cursor:
            cursor.execute(statement, values)
            return cursor.fetchone() if cursor.description else None

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            with contextlib.suppress(psycopg2.Error):
                connection.close()


class Workload:
    def __init__(self, servers: Mapping[str, str], history: Path) -> None:
        self._servers = dict(servers)
        self._recorder = HistoryWriter(history)
        self._stopping = threading.Event()
        self._primary: str | None = None
        """The server that last accepted a probe, or None if it no longer does."""

    def run(self) -> None:
        """Run until SIGTERM."""
        threads = [
            threading.Thread(target=self._probe, args=(name,)) for name in self._servers
        ]
        threads += [
            threading.Thread(target=self._append, args=(number,))
            for number in range(CLIENTS)
        ]
        threads += [
            threading.Thread(target=self._use_registers, args=(number,))
            for number in range(1, REGISTERS + 1)
        ]
        threads.append(threading.Thread(target=self._log_in))
        for thread in threads:
            thread.start()
        self._stopping.wait()
        for thread in threads:
            thread.join()
        self._recorder.close()

    def stop(self, *_: object) -> None:
        self._stopping.set()

    def _probe(self, name: str) -> None:
        server = ServerConnection(
            name, self._servers[name], "-c synchronous_commit=local"
        )
        while not self._stopping.wait(PROBE_INTERVAL):
            if not self._accepts_writes(server) and self._primary == name:
                self._primary = None
        server.close()

    def _accepts_writes(self, server: ServerConnection) -> bool:
        try:
            server.connect()
            if server.execute("SELECT pg_is_in_recovery()", (), PROBE_TIMEOUT)[0]:
                return False
        except psycopg2.Error:
            server.close()
            return False
        done = self._perform(
            server,
            ("probe", 0, None),
            "INSERT INTO regnal_probes VALUES (%s, now()) ON CONFLICT (server) "
            f"DO UPDATE SET at = now() RETURNING 0, {TIMELINE}",
            (server.name,),
            PROBE_TIMEOUT,
        )
        if done.result == "acknowledged":
            self._primary = server.name
        return done.result == "acknowledged"

    def _log_in(self) -> None:
        """Open new sessions. The other clients keep theirs, and so miss a refusal."""
        while not self._stopping.wait(LOGIN_INTERVAL):
            if (name := self._primary) is None:
                continue
            dsn = f"{self._servers[name]} user={ROLE} password={ROLE}"
            server, began, error = ServerConnection(name, dsn), time.monotonic(), ""
            result: OperationResult = "acknowledged"
            try:
                server.connect()
            except psycopg2.Error as failure:
                error = str(failure).strip()[:300]
                result = "failed" if "FATAL" in error else "unknown"
            server.close()
            ended = time.monotonic()
            self._recorder.record(
                ClientOperation(
                    "login", 0, None, name, None, began, ended, result, error
                )
            )

    def _append(self, number: int) -> None:
        """Insert rows. A row that was not acknowledged is not retried."""
        row = number * ROWS_PER_CLIENT
        servers = {
            name: ServerConnection(name, dsn) for name, dsn in self._servers.items()
        }
        while not self._stopping.wait(WRITE_INTERVAL):
            server = self._connect_to_primary(servers)
            if server is None:
                continue
            row += 1
            self._perform(
                server,
                ("append", row, None),
                f"INSERT INTO regnal_rows VALUES (%s) RETURNING id, {TIMELINE}",
                (row,),
                WRITE_TIMEOUT if number else SHORT_WRITE_TIMEOUT,
            )

    def _use_registers(self, number: int) -> None:
        """Write one register, and read the next one, in turns."""
        value = 0
        servers = {
            name: ServerConnection(name, dsn) for name, dsn in self._servers.items()
        }
        while not self._stopping.wait(WRITE_INTERVAL * 2):
            server = self._connect_to_primary(servers)
            if server is None:
                continue
            value += 1
            self._perform(
                server,
                ("write", number, value),
                # A timed-out update may run late, so it must not lower the value.
                "UPDATE regnal_registers SET value = %s WHERE id = %s AND value < %s "
                f"RETURNING value, {TIMELINE}",
                (value, number, value),
                WRITE_TIMEOUT,
            )
            other = number % REGISTERS + 1
            server = self._connect_to_primary(servers)
            if server is not None:
                self._perform(
                    server,
                    ("read", other, None),
                    "SELECT value, NULL FROM regnal_registers WHERE id = %s",
                    (other,),
                    WRITE_TIMEOUT,
                )

    def _connect_to_primary(
        self, servers: Mapping[str, ServerConnection]
    ) -> ServerConnection | None:
        """Return a connection to the current primary, or None."""
        name = self._primary
        if name is None:
            return None
        server = servers[name]
        try:
            server.connect()
        except psycopg2.Error:
            server.close()
            return None
        return server

    def _perform(
        self,
        server: ServerConnection,
        what: tuple[OperationKind, int, int | None],
        statement: str,
        values: tuple[Any, ...],
        timeout: float,
    ) -> ClientOperation:
        """Execute the statement and record the operation."""
        kind, number, value = what
        timeline: int | None = None
        result: OperationResult = "acknowledged"
        error = ""
        started_at = time.monotonic()
        try:
            row = server.execute(statement, values, timeout)
            if row is None:  # the register is not there (yet): nothing was written
                result, error = "failed", "no such row"
            else:
                timeline = row[1]
                value = row[0] if kind == "read" else value
        except psycopg2.Error as failure:
            result = "failed" if was_rejected(failure) else "unknown"
            error = str(failure).strip()[:200]
            server.close()
        operation = ClientOperation(
            kind=kind,
            number=number,
            value=value,
            server=server.name,
            timeline=timeline,
            began=started_at,
            ended=time.monotonic(),
            result=result,
            error=error,
        )
        self._recorder.record(operation)
        return operation


REJECTION_CLASSES = ("25", "42", "53", "3D")
"""SQLSTATE classes that mean the statement did not run: read-only transaction, missing
table, insufficient resources, missing database.
"""


def was_rejected(error: psycopg2.Error) -> bool:
    """Return True if the error proves that nothing was committed.

    A lost connection or a timeout leaves the outcome unknown.
    """
    code = error.pgcode or ""
    return (
        code[:2] in REJECTION_CLASSES and code != "53100"
    )  # a full disk may break a commit


def main() -> None:
    arguments = json.load(sys.stdin)
    psycopg2.extensions.set_wait_callback(_wait)
    servers: dict[str, str] = arguments["servers"]
    workload = Workload(servers, Path(arguments["history"]))
    signal.signal(signal.SIGTERM, workload.stop)
    workload.run()


if __name__ == "__main__":
    main()
