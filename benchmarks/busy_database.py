"""A database with many dirty buffers, on which pgbench runs at full speed."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass

from benchmarks.cluster import BenchmarkCluster, wait_for
from regnal.demo.binaries import postgres_directory
from regnal.demo.cluster import DemoMember, Document

ROWS_PER_SCALE = 100_000
SCALE = 40
"""pgbench's scale factor for 600 MB of tables."""

UPDATE_SECONDS = 15
"""The time after which no further part of a large table is updated."""

LOAD_SECONDS = 6
"""The time between the update and the fault."""


@dataclass(frozen=True)
class BusyDatabase:
    size: float
    """1 stands for 600 MB of tables and 1 GB of shared buffers. To fit into one machine, the
    buffers of the first member grow to at most 8 GB, and those of the others do not grow.
    """

    @property
    def _scale(self) -> int:
        return max(1, round(SCALE * self.size))

    def amend(self, member: DemoMember, document: Document) -> None:
        gigabytes = min(self.size, 8 if member.name == "m0" else 1)
        postgresql = document["postgresql"]
        postgresql["parameters"]["shared_buffers"] = f"{round(1024 * gigabytes)}MB"
        postgresql["basebackup"] = {"checkpoint": "fast"}
        document["bootstrap"]["dcs"]["postgresql"]["parameters"] |= {
            "max_wal_size": "4GB",
            "wal_keep_size": "4GB" if self.size > 1 else "2GB",
            "max_slot_wal_keep_size": "8GB",
        }

    def create(self, members: BenchmarkCluster) -> None:
        """Load the tables before the standbys exist, because cloning is faster than replay."""
        members.start(0)
        wait_for("a primary", 90, lambda: members.leader() is not None)
        options = (
            "--initialize",
            "--quiet",
            "--init-steps=dtgp",
            f"--scale={self._scale}",
        )
        subprocess.run(
            [postgres_directory() / "pgbench", *options, members.dsn], check=True
        )
        members.sql("ANALYZE")
        members.start_missing()

    @contextlib.contextmanager
    def under_load(self, members: BenchmarkCluster) -> Iterator[None]:
        """Run pgbench, and dirty the buffers of a primary that has the full amount."""
        wait_for("three members", 600, members.is_complete, pause=0.5)
        if self.size > 1 and members.leader() != 0:
            members.switchover(0)
            wait_for(
                "the first member to lead",
                300,
                lambda: members.leader() == 0 and members.is_redundant(),
                pause=0.5,
            )
        # pgbench exits when it loses its connections.
        loop = 'while kill -0 $PPID; do "$0" -n -N -c 4 -T 600 "$1"; sleep 0.5; done'
        with subprocess.Popen(
            ["sh", "-c", loop, postgres_directory() / "pgbench", members.dsn],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        ) as load:
            try:
                self._dirty_buffers(members)
                time.sleep(LOAD_SECONDS * min(1, self.size))
                wait_for(
                    "pgbench",
                    30,
                    lambda: bool(
                        members.sql(
                            "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench'"
                        )
                    ),
                )
                yield
            finally:
                os.killpg(load.pid, signal.SIGKILL)

    def _dirty_buffers(self, members: BenchmarkCluster) -> None:
        deadline = time.monotonic() + UPDATE_SECONDS
        done, rows = 0, self._scale * ROWS_PER_SCALE
        while done < rows and time.monotonic() < deadline:
            first, done = done + 1, min(rows, done + SCALE * ROWS_PER_SCALE)
            members.sql(
                "UPDATE pgbench_accounts SET abalance = 1 "
                f"WHERE aid % 12 = 0 AND aid BETWEEN {first} AND {done}"
            )
        print(f"the update covered {done / rows:.0%} of the table", flush=True)
