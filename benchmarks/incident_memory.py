"""Measure the daemons' memory over many incidents in one cluster.

    python -m benchmarks.incident_memory 100

The cluster has the sample configuration on etcd, and a client writes to it. It goes through
switchovers, then crashes of the primary, then failovers, and starts over. Each incident follows
a WAL switch, as with archiving, so that the members compare whole segments. No daemon is
restarted.

A line shows each daemon's RSS in MiB once the cluster has recovered from an incident. The
anonymous part is in parentheses, because the kernel can reclaim the rest and so hide growth. The
peak since the start follows.
"""

import argparse
import itertools
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

import psutil

from benchmarks.cluster import HTTP, BenchmarkCluster, Product, wait_for
from benchmarks.journal_read import peak_memory
from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.servers.dcs_backends import DCS_BACKENDS

SERIES_LENGTH = 4
"""Number of consecutive incidents of one kind."""


def fail_over(members: BenchmarkCluster) -> None:
    leader = members.running_leader()
    url, body = members.url(leader, "failover"), {"candidate": f"m{(leader + 1) % 3}"}
    wait_for(
        "a candidate",
        60,
        lambda: HTTP.request("POST", url, json=body, timeout=180).status != 412,
        pause=0.5,
    )


INCIDENTS: Mapping[str, Callable[[BenchmarkCluster], None]] = {
    "switchover": BenchmarkCluster.switchover,
    "crash": BenchmarkCluster.kill_postmaster,
    "failover": fail_over,
}


def wait_until_recovered(members: BenchmarkCluster) -> None:
    wait_for("the standbys", 120, members.is_redundant, pause=0.25)
    wait_for("three healthy members", 120, members.is_complete, pause=0.25)


def print_memory(members: BenchmarkCluster, label: str) -> None:
    columns = []
    for _, daemon in sorted(members.daemons.items()):
        memory = psutil.Process(daemon.pid).memory_info()
        anonymous = memory.rss - memory.shared
        peak = peak_memory(daemon.pid)
        columns.append(
            f"{memory.rss / 2**20:7.1f} ({anonymous / 2**20:.1f}) {peak:.0f}"
        )
    print(f"{label:14}", *columns, flush=True)


def measure(members: BenchmarkCluster, count: int) -> None:
    members.start_missing()
    wait_until_recovered(members)
    print_memory(members, "  0 start")
    kinds = itertools.cycle(kind for kind in INCIDENTS for _ in range(SERIES_LENGTH))
    with members.writing():
        for number, kind in enumerate(itertools.islice(kinds, count), 1):
            members.sql("SELECT pg_switch_wal()")
            INCIDENTS[kind](members)
            wait_until_recovered(members)
            print_memory(members, f"{number:3} {kind}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("incidents", type=int, nargs="?", default=100)
    count = parser.parse_args().incidents
    programs = Path(sys.executable).parent
    product = Product(
        "Regnal", (str(programs / "regnal"),), (str(programs / "regnalctl"),)
    )
    with (
        tempfile.TemporaryDirectory() as folder,
        DCS_BACKENDS["etcd3"](Path(folder)) as dcs,
    ):
        members = BenchmarkCluster(product, dcs.amend, **RECOMMENDED_SETTINGS)
        try:
            measure(members, count)
        finally:
            members.stop()


if __name__ == "__main__":
    main()
