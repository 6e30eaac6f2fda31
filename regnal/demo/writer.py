"""The demonstration's client, which commits rows and records which commits were
acknowledged.
"""

import contextlib
import itertools
import threading
import time

import psycopg2
import psycopg2.extensions

from regnal.messages.frozen import frozen

COMMIT_INTERVAL = 0.005
"""Seconds between two commits."""

RECONNECT_DELAY = 0.02
"""Seconds to wait before reconnecting."""

STOP_TIMEOUT = 10.0
"""Seconds to wait for the last commit, which never ends if it needs a missing standby."""


@frozen
class CommitGap:
    """An interval without an acknowledged commit."""

    started_at: float
    """Start of the interval on the monotonic clock."""

    seconds: float


class DemoWriter:
    """A thread that commits one row at a time to the current primary."""

    def __init__(self, connection_string: str) -> None:
        self._dsn = connection_string
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer", daemon=True)
        self.acknowledged: list[int] = []
        self._acknowledged_at: list[float] = []
        self._row = 0

    def start(self) -> None:
        with self._connect() as connection, connection.cursor() as cursor:
            cursor.execute("CREATE TABLE regnal_demo (id bigint PRIMARY KEY)")
        self._thread.start()

    def stop(self) -> None:
        """Start no further commit, and wait up to `STOP_TIMEOUT` for the current one.

        A commit that takes longer is left waiting. If it were canceled, PostgreSQL would
        report success although no standby has the row.
        """
        self._stopping.set()
        self._thread.join(STOP_TIMEOUT)

    def longest_outage(self, since: float) -> CommitGap:
        """Return the longest gap between two acknowledged commits from `since` onward."""
        gaps = self.list_gaps(since)
        return max(gaps, key=lambda gap: gap.seconds, default=CommitGap(since, 0.0))

    def list_gaps(self, since: float) -> list[CommitGap]:
        """Return the gaps between all acknowledged commits from `since` onward."""
        times = [at for at in self._acknowledged_at if at >= since]
        before = [at for at in self._acknowledged_at if at < since]
        times = before[-1:] + times
        return [
            CommitGap(earlier, later - earlier)
            for earlier, later in itertools.pairwise(times)
        ]

    def commits_since(self, instant: float) -> int:
        return sum(1 for at in reversed(self._acknowledged_at) if at >= instant)

    def acknowledged_at(self, row: int) -> float:
        """Return the monotonic time at which a row was acknowledged. Raise ValueError
        if it never was.
        """
        return self._acknowledged_at[self.acknowledged.index(row)]

    def missing_rows(self) -> list[int]:
        """Return the acknowledged rows that are missing from the table. The writer may
        still be running.
        """
        acknowledged = tuple(self.acknowledged)
        with self._connect() as connection, connection.cursor() as cursor:
            cursor.execute("SELECT id FROM regnal_demo")
            present = {row[0] for row in cursor.fetchall()}
        return [row for row in acknowledged if row not in present]

    def _run(self) -> None:
        while not self._stopping.is_set():
            with contextlib.suppress(psycopg2.Error):
                self._write_until_error()
            self._stopping.wait(RECONNECT_DELAY)

    def _write_until_error(self) -> None:
        connection = self._connect()
        try:
            with connection.cursor() as cursor:
                while not self._stopping.is_set():
                    # Never retry an unacknowledged row, because it may have been
                    # committed.
                    self._row += 1
                    cursor.execute("INSERT INTO regnal_demo VALUES (%s)", (self._row,))
                    self.acknowledged.append(self._row)
                    self._acknowledged_at.append(time.monotonic())
                    self._stopping.wait(COMMIT_INTERVAL)
        finally:
            connection.close()

    def _connect(self) -> psycopg2.extensions.connection:
        connection = psycopg2.connect(self._dsn)
        connection.autocommit = True
        return connection
