"""Compare the checkout with Patroni.

    make bench ARGS=--write
    make bench ARGS="--parts busy --size 10 --products Regnal"

docs/compare.md describes the setups and the method. Each figure is saved as soon as it is
measured. A run with `--parts` keeps the saved figures that it does not measure again.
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
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import Any

import psutil
import pytest

from benchmarks.applications import measure_paths
from benchmarks.busy_database import BusyDatabase
from benchmarks.cluster import BenchmarkCluster, Product, Servers, cpu_seconds, wait_for
from benchmarks.comparison_table import (
    PRODUCTS,
    Figure,
    SavedResults,
    format_paths,
    format_table,
    write_documents,
)
from benchmarks.dcs_requests import REQUEST_COUNTERS
from benchmarks.postgres_alone import ScriptedCluster
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.demo.cluster import Amend, DemoMember, Document, leave_unchanged
from regnal.demo.writer import DemoWriter
from tests.faults.consul_servers import ConsulOnHosts
from tests.faults.dcs_servers import EtcdOnHosts
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.members import DCSControl, EmbeddedRaft, ExternalDCS

FAULTS: Mapping[str, Callable[[Servers], object]] = {
    "switchover": methodcaller("switchover"),
    "postmaster killed": methodcaller("kill_postmaster"),
    "host lost": methodcaller("kill_host"),
}
MAIN_DCS = "etcd3"
OTHER_DCS = tuple(name for name in DCS_BACKENDS if name != MAIN_DCS)
PARTS = ("applications", "sample", "asynchronous", "busy", *OTHER_DCS)
CONCURRENT_CLUSTERS = 3
SETTLE_SECONDS = 5
"""The wait before an idle period, for the DCS writes that follow a cluster's start."""


@dataclass
class Comparison:
    args: argparse.Namespace
    products: Sequence[Product]
    results: SavedResults
    failures: list[str] = field(default_factory=list)
    machine: threading.Lock = field(default_factory=threading.Lock)
    """Held while a cluster starts, stops or has a short outage that others must not disturb."""

    def run(self, parts: Sequence[str]) -> None:
        if "applications" in parts:
            for product in self.products:
                self.attempt(
                    f"applications, {product.name}",
                    partial(self.measure_applications, product),
                )
        if "sample" in parts:
            self.attempt("sample", self.measure_sample)
        if "asynchronous" in parts:
            self.attempt("asynchronous", self.measure_asynchronous)
        if "busy" in parts:
            for product in self.products:
                self.attempt(
                    f"busy, {product.name}", partial(self.measure_busy, product)
                )
        # Patroni goes first on each DCS, because it takes longest.
        jobs = {
            f"{dcs}, {product.name}": partial(self.measure_dcs, dcs, product)
            for dcs, product in itertools.product(parts, reversed(self.products))
            if dcs in OTHER_DCS and (dcs, product.name) != ("nats_kv", "Patroni")
        }
        with ThreadPoolExecutor(CONCURRENT_CLUSTERS) as pool:
            list(pool.map(self.attempt, jobs, jobs.values()))

    def attempt(self, name: str, measure: Callable[[], None]) -> None:
        started = time.monotonic()
        try:
            measure()
        except Exception, pytest.skip.Exception:  # noqa: BLE001 - other parts continue
            traceback.print_exc()
            self.failures.append(name)
        print(f"{name} took {time.monotonic() - started:.0f} s", flush=True)

    def measure_applications(self, product: Product) -> None:
        program = product.daemon[0] if product.name == "Patroni" else None
        for dcs in (*[EtcdOnHosts] * self.args.rounds, ConsulOnHosts):
            for figure, seconds in measure_paths(dcs, program):
                self.record(product, figure, seconds)

    def measure_sample(self) -> None:
        """Let the clusters take turns, so that changes in the machine's speed affect all."""
        with contextlib.ExitStack() as cleanup:
            clusters = self.measure_idle("sample", RECOMMENDED_SETTINGS, cleanup)
            for one in clusters * self.args.rounds:
                self.record(
                    one.product, Figure("sample", "`ctl list`"), _time_ctl_list(one)
                )
                self.record(
                    one.product,
                    Figure("sample", "1,000 health checks"),
                    _time_health_checks(one),
                )
            scripted = ScriptedCluster()
            cleanup.callback(scripted.stop)
            order = deque[Servers]([*clusters, scripted])
            for _ in range(self.args.rounds):
                for fault, members in itertools.product(
                    ("switchover", "postmaster killed"), order
                ):
                    with self.outage(members, "sample", fault):
                        wait_for("the standbys", 90, members.is_redundant, pause=0.25)
                order.rotate()
            for one in clusters:
                with self.outage(one, "sample", "host lost"):
                    pass

    def measure_asynchronous(self) -> None:
        with contextlib.ExitStack() as cleanup:
            self.measure_idle("asynchronous", {}, cleanup)

    def measure_idle(
        self, setup: str, settings: Mapping[str, Any], cleanup: contextlib.ExitStack
    ) -> list[BenchmarkCluster]:
        """Start a cluster of each product, measure them over one period, and return them."""
        clusters = dict(
            cleanup.enter_context(self.cluster(product, MAIN_DCS, settings))
            for product in self.products
        )
        for members in clusters:
            members.start_missing()
        for members in clusters:
            _wait_until_complete(members)
        time.sleep(SETTLE_SECONDS)
        with contextlib.ExitStack() as meters:
            for members, dcs in clusters.items():
                assert isinstance(dcs, ExternalDCS)
                meters.enter_context(
                    self.counting_requests(members, setup, MAIN_DCS, dcs)
                )
                meters.enter_context(self.metering_leader(members, setup))
            time.sleep(self.args.idle)
        return list(clusters)

    def measure_busy(self, product: Product) -> None:
        size = self.args.size
        setup = "busy" if size == 1 else f"busy, {size:g} times the size"
        database = BusyDatabase(size)
        with self.cluster(product, MAIN_DCS, RECOMMENDED_SETTINGS, database.amend) as (
            members,
            _,
        ):
            database.create(members)
            for fault in FAULTS:
                with (
                    database.under_load(members),
                    self.outage(members, setup, fault) as since,
                ):
                    members.start_missing()
                    wait_for("the standbys", 300, members.is_redundant, pause=0.5)
                    figure = Figure(setup, f"{fault}, until redundant again")
                    self.record(members.product, figure, time.monotonic() - since)

    def measure_dcs(self, name: str, product: Product) -> None:
        setup = f"sample on `{name}`"
        settings = dict(RECOMMENDED_SETTINGS)
        if not DCS_TYPES[name].supports_takeover:
            # `is_complete` would wait for it unsuccessfully.
            del settings["takeover_after"]
        with (
            self.machine,
            self.cluster(product, name, settings) as (members, dcs),
        ):
            members.start_missing()
            wait_for(
                "PostgreSQL",
                90,
                lambda: all(members.passes_check(i, "health") for i in range(3)),
                pause=0.25,
            )
            with self.sharing_machine():
                _wait_until_complete(members)
                if isinstance(dcs, ExternalDCS):
                    time.sleep(SETTLE_SECONDS)
                    with self.counting_requests(members, setup, name, dcs):
                        time.sleep(self.args.idle)
            # Without an early takeover, the cluster is idle until the lease expires.
            is_brief = members.allows_takeover(members.running_leader())
            waiting = contextlib.nullcontext() if is_brief else self.sharing_machine()
            with waiting, self.outage(members, setup, "host lost"):
                pass

    @contextlib.contextmanager
    def sharing_machine(self) -> Iterator[None]:
        self.machine.release()
        try:
            yield
        finally:
            self.machine.acquire()

    @contextlib.contextmanager
    def cluster(
        self,
        product: Product,
        name: str,
        settings: Mapping[str, Any],
        amend: Amend = leave_unchanged,
    ) -> Iterator[tuple[BenchmarkCluster, DCSControl]]:
        """Configure a cluster on a DCS of its own. Keep its logs next to the results."""
        with contextlib.ExitStack() as cleanup:
            folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
            # The tests' Raft would send all of its traffic through this process.
            dcs = (
                EmbeddedRaft()
                if name == "raft"
                else cleanup.enter_context(DCS_BACKENDS[name](folder))
            )

            def configure(member: DemoMember, document: Document) -> None:
                dcs.amend(member, document)
                amend(member, document)

            members = BenchmarkCluster(product, configure, **settings)
            cleanup.callback(members.stop)
            try:
                yield members, dcs
            finally:
                for log in members.directory.glob("*.log"):
                    kept = f"{time.strftime('%H%M%S')}-{name}-{product.name}-{log.name}"
                    shutil.copy(log, self.args.directory / kept)

    @contextlib.contextmanager
    def outage(self, members: Servers, setup: str, fault: str) -> Iterator[float]:
        """Inject a fault, and yield its time when writes have resumed. Record the longest gap
        between commits up to the end of the block.
        """
        _wait_until_complete(members)
        with members.writing() as writer:
            _wait_for_commits(writer)
            if fault == "host lost":
                assert isinstance(members, BenchmarkCluster)
                members.wait_for_cycle()
            since, failed = time.monotonic(), _count_failed_commits(writer)
            FAULTS[fault](members)
            wait_for(
                "writes to resume", 180, lambda: _count_failed_commits(writer) > failed
            )
            _wait_for_commits(writer)
            try:
                yield since
                _wait_for_commits(writer)
            finally:
                self.record(
                    members.product,
                    Figure(setup, fault),
                    writer.longest_outage(since).seconds,
                )
            if lost := writer.missing_rows():
                self.failures.append(
                    f"{setup}, {fault}, {members.product.name} lost {len(lost)} rows"
                )

    @contextlib.contextmanager
    def counting_requests(
        self, members: Servers, setup: str, name: str, dcs: ExternalDCS
    ) -> Iterator[None]:
        before = REQUEST_COUNTERS[name](dcs.servers)
        yield
        requests = REQUEST_COUNTERS[name](dcs.servers) - before
        print(f"{setup}, {members.product.name}: {dict(requests)}")
        figure = Figure(setup, "idle cluster, DCS requests per minute", "")
        self.record(members.product, figure, requests.total() * 60 / self.args.idle)

    @contextlib.contextmanager
    def metering_leader(self, members: BenchmarkCluster, setup: str) -> Iterator[None]:
        leader = psutil.Process(members.daemons[members.running_leader()].pid)
        before = cpu_seconds(leader)
        yield
        cpu = (cpu_seconds(leader) - before) * 60 / self.args.idle
        self.record(
            members.product, Figure(setup, "idle leader, CPU time per minute"), cpu
        )
        memory = leader.memory_info().rss / 2**20
        self.record(
            members.product, Figure(setup, "idle leader, memory (RSS)", "MiB"), memory
        )

    def record(self, product: Product, figure: Figure, value: float) -> None:
        print(f"{figure.setup}, {figure.name}, {product.name}: {value:.3f}", flush=True)
        self.results.add(figure, product.name, value)


def _wait_until_complete(members: Servers) -> None:
    wait_for("three healthy members", 90, members.is_complete, pause=0.25)


def _wait_for_commits(writer: DemoWriter) -> None:
    enough = len(writer.acknowledged) + 30
    wait_for("commits", 90, lambda: len(writer.acknowledged) >= enough)


def _count_failed_commits(writer: DemoWriter) -> int:
    """Count the rows missing before the last acknowledged one. Each lost session leaves one."""
    count = len(writer.acknowledged)
    return writer.acknowledged[count - 1] - count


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
    url = members.url(members.running_leader(), "primary")
    output = subprocess.check_output(["ab", "-q", "-n1000", "-c8", url], text=True)
    duration = re.search(r"Time taken for tests:\s+([\d.]+)", output)
    assert duration is not None, output
    return float(duration[1])


def installed_products(patroni: Path) -> tuple[Product, ...]:
    own, peer = Path(sys.executable).parent, patroni.absolute() / "bin"
    return (
        Product("Regnal", (str(own / "regnal"),), (str(own / "regnalctl"),)),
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
        "--parts",
        nargs="*",
        choices=PARTS,
        help="default: all; an empty list measures nothing",
    )
    parser.add_argument("--products", nargs="+", choices=PRODUCTS, default=PRODUCTS)
    parser.add_argument(
        "--rounds", type=int, default=3, help="of the applications and the sample"
    )
    parser.add_argument("--idle", type=int, default=60, help="seconds")
    parser.add_argument(
        "--size", type=float, default=1, help="factor for the size of the busy database"
    )
    parser.add_argument(
        "--directory",
        type=Path,
        default=Path(tempfile.gettempdir()) / "regnal-bench",
        help="for results and logs (default: %(default)s)",
    )
    parser.add_argument(
        "--write", action="store_true", help="update the manual and the README"
    )
    args = parser.parse_args()
    if min(args.rounds, args.idle, args.size) <= 0:
        parser.error("--rounds, --idle and --size must be positive")
    if shutil.which("ab") is None:
        parser.error("ab is not installed; on Debian, install apache2-utils")
    return args


def main() -> None:
    args = parse_arguments()
    args.directory.mkdir(parents=True, exist_ok=True)
    file = args.directory / "results.jsonl"
    if args.parts is None:
        file.unlink(missing_ok=True)
    results = SavedResults(file)
    products = installed_products(args.patroni)
    selected = [one for one in products if one.name in args.products]
    comparison = Comparison(args, selected, results)
    comparison.run(PARTS if args.parts is None else args.parts)
    print(f"\n{format_paths(results.read())}\n\n{format_table(results.read())}")
    if comparison.failures:
        sys.exit(f"Failed: {'; '.join(comparison.failures)}. See {args.directory}.")
    if args.write:
        write_documents(results.read())


if __name__ == "__main__":
    main()
