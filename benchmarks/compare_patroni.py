"""Compare the checkout with the last release and with Patroni, in one interleaved run.

    python -m benchmarks.compare_patroni --patroni .venv-peer --etcd /usr/bin/etcd

Each product runs three members on a shared three-node etcd. A client inserts a row every
5 ms through a multi-host connection string, and an outage is the longest gap between two
acknowledged commits. The three clusters take turns in every round, so that changes in the
machine's speed affect all of them. In the default setup, so do three servers without
a daemon. `--write` puts the result into the manual and the README.
"""

import argparse
import contextlib
import itertools
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import methodcaller
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks.cluster import (
    DEFAULT_TIMINGS,
    LOWEST_TIMINGS,
    BenchmarkCluster,
    EtcdCluster,
    Product,
    Servers,
    Timings,
    cpu_seconds,
    wait_for,
)
from benchmarks.comparison_table import Figure, Results, format_table, write_documents
from benchmarks.postgres_alone import ScriptedCluster
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.writer import DemoWriter
from tests.released.installation import RELEASE, installed_release

FAULTS: Mapping[str, Callable[[Servers], object]] = {
    "switchover": methodcaller("switchover"),
    "postmaster killed": methodcaller("kill_postmaster"),
    "host killed": methodcaller("kill_host"),
}


class Setup(NamedTuple):
    """A configuration, and the faults that are measured with it."""

    name: str
    timings: Timings
    settings: Mapping[str, Any]
    repeated: tuple[str, ...]
    last: str
    """The fault that is measured once, at the end, because it is slow to recover from."""


RECOVERABLE = ("switchover", "postmaster killed")
SETUPS = (
    Setup("default", DEFAULT_TIMINGS, RECOMMENDED_SETTINGS, RECOVERABLE, "host killed"),
    Setup("asynchronous", DEFAULT_TIMINGS, {}, RECOVERABLE, "host killed"),
    Setup(
        "no restart",
        DEFAULT_TIMINGS,
        {"primary_start_timeout": 0},
        (),
        "postmaster killed",
    ),
    Setup("minimum timings", LOWEST_TIMINGS, {}, RECOVERABLE, "host killed"),
)

Measurement = tuple[Figure, Servers, float]


def measure_outage(members: Servers, fault: str) -> float:
    """Inject a fault, and return the longest resulting gap between commits, in seconds."""
    wait_for("health", 90, members.is_complete)
    with members.writing() as writer:
        started = time.monotonic()
        wait_for("writes", 60, lambda: writer.commits_since(started) > 100)
        since = time.monotonic()
        FAULTS[fault](members)
        wait_for("a leader", 90, lambda: members.leader() is not None)
        wait_for("writes to resume", 90, lambda: _have_writes_resumed(writer, since))
        return writer.longest_outage(since).seconds


def _have_writes_resumed(writer: DemoWriter, since: float) -> bool:
    gap = writer.longest_outage(since)
    return (
        gap.seconds > 0.03 and writer.commits_since(gap.started_at + gap.seconds) > 100
    )


def measure_repeated_faults(
    clusters: Sequence[Servers], setup: Setup, rounds: int
) -> Iterator[Measurement]:
    """Measure one cluster at a time, and start each round with another one.

    A member that is still rejoining its cluster would slow down the next measurement.
    """
    order = deque(clusters)
    for _ in range(rounds):
        for fault, members in itertools.product(setup.repeated, order):
            outage = measure_outage(members, fault)
            wait_for("all members to rejoin", 90, members.is_complete)
            yield Figure(setup.name, fault, "s"), members, outage
        order.rotate()


def measure_last_fault(
    clusters: Sequence[BenchmarkCluster], setup: Setup
) -> Iterator[Measurement]:
    """Stop each cluster after its measurement, so that it cannot slow down the next one."""
    for members in clusters:
        outage = measure_outage(members, setup.last)
        members.stop()
        yield Figure(setup.name, setup.last, "s"), members, outage


def measure_idle_leaders(
    clusters: Sequence[BenchmarkCluster], setup: Setup, seconds: int
) -> Iterator[Measurement]:
    """Measure the CPU time and the memory of each leader's daemon over the same period."""
    leaders = [
        psutil.Process(one.daemons[one.running_leader()].pid) for one in clusters
    ]
    before = [cpu_seconds(leader) for leader in leaders]
    time.sleep(seconds)
    for members, leader, used in zip(clusters, leaders, before, strict=True):
        cpu = (cpu_seconds(leader) - used) * 60 / seconds
        yield Figure(setup.name, "idle leader, CPU time per minute", "s"), members, cpu
        memory = leader.memory_info().rss / 2**20
        yield Figure(setup.name, "idle leader, memory (RSS)", "MiB"), members, memory


def measure_requests(
    clusters: Sequence[BenchmarkCluster], setup: Setup, rounds: int
) -> Iterator[Measurement]:
    for members in [*clusters] * rounds:
        yield Figure(setup.name, "`ctl list`", "s"), members, _time_ctl_list(members)
        figure = Figure(setup.name, "1,000 health checks", "s")
        yield figure, members, _time_health_checks(members)


def _time_ctl_list(members: BenchmarkCluster) -> float:
    started = time.monotonic()
    subprocess.run(
        [*members.product.ctl, "-c", str(members.config(0)), "list"],
        stdout=subprocess.DEVNULL,
        env={**os.environ, **members.product.environment},
        check=True,
    )
    return time.monotonic() - started


def _time_health_checks(members: BenchmarkCluster) -> float:
    """Time `GET /primary` with a new connection per request, as load balancers send it."""
    url = f"http://127.0.0.1:{members.rest_ports[members.running_leader()]}/primary"
    output = subprocess.check_output(["ab", "-q", "-n1000", "-c8", url], text=True)
    duration = re.search(r"Time taken for tests:\s+([\d.]+)", output)
    assert duration is not None, output
    return float(duration[1])


def measure(
    products: Sequence[Product],
    etcd: EtcdCluster,
    setup: Setup,
    args: argparse.Namespace,
) -> Iterator[Measurement]:
    with contextlib.ExitStack() as cleanup:
        clusters = []
        for product in products:
            members = BenchmarkCluster(product, etcd, setup.timings, **setup.settings)
            cleanup.callback(members.stop)
            clusters.append(members)
        scripted = []
        if setup is SETUPS[0]:
            scripted.append(ScriptedCluster())
            cleanup.callback(scripted[0].stop)
            yield from measure_idle_leaders(clusters, setup, args.idle)
            yield from measure_requests(clusters, setup, args.rounds)
        yield from measure_repeated_faults([*clusters, *scripted], setup, args.rounds)
        yield from measure_last_fault(clusters, setup)


@contextlib.contextmanager
def installed_products(patroni: Path) -> Iterator[tuple[Product, ...]]:
    own, peer = Path(sys.executable).parent, patroni.absolute() / "bin"
    programs = (str(own / "regnal"),), (str(own / "regnalctl"),)
    with installed_release() as release:
        yield (
            Product("Regnal", *programs),
            Product(RELEASE[:7], *programs, {"PYTHONPATH": str(release)}),
            Product("Patroni", (str(peer / "patroni"),), (str(peer / "patronictl"),)),
        )


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument(
        "--patroni",
        type=Path,
        required=True,
        help="virtual environment in which Patroni is installed",
    )
    parser.add_argument(
        "--etcd", type=Path, required=True, help="path to the etcd executable"
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--idle", type=int, default=60, help="seconds")
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--setup", choices=[setup.name for setup in SETUPS])
    selection.add_argument(
        "--write", action="store_true", help="update docs/compare.md and README.md"
    )
    args = parser.parse_args()
    if shutil.which("ab") is None:
        parser.error("ab is not installed; on Debian, install apache2-utils")
    return args


def main() -> None:
    args = parse_arguments()
    results: Results = {}
    with (
        installed_products(args.patroni) as products,
        tempfile.TemporaryDirectory() as directory,
    ):
        etcd = EtcdCluster(Path(directory), args.etcd)
        try:
            for setup in SETUPS:
                if args.setup not in (None, setup.name):
                    continue
                for figure, members, value in measure(products, etcd, setup, args):
                    name = members.product.name
                    results.setdefault(figure, {}).setdefault(name, []).append(value)
                    print(
                        f"{figure.setup}, {figure.name}, {name}: {value:.3f}",
                        flush=True,
                    )
        finally:
            etcd.stop()
    print(f"\n{format_table(results)}")
    if args.write:
        write_documents(results)


if __name__ == "__main__":
    main()
