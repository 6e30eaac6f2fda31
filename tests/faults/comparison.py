"""Run the same faults against Regnal and Patroni, and print the table of docs/compare.md.

Example: `python -m tests.faults.comparison --patroni .venv-peer/bin/patroni`

Both products run on varied hosts with the configuration that Regnal recommends for a new
cluster and the default timings, with two and three members. The figures are those of an
application behind the manual's HAProxy. Each round's result
is a file in the results directory, and a round that has one is skipped. An interrupted
comparison therefore resumes, and another `--seed` adds a second round to each figure.
"""

import argparse
import itertools
import signal
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks.cluster import DEFAULT_TIMINGS
from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.applications.clients import Clients
from tests.applications.host import behind_haproxy
from tests.faults.checkers import total_outage
from tests.faults.comparison_table import (
    MEMBER_COUNTS,
    PRODUCTS,
    Cell,
    Measurement,
    Results,
    Tuning,
    format_table,
)
from tests.faults.context import InjectedFault
from tests.faults.fault_catalog import fault_by_name
from tests.faults.lab import SHORT_TIMINGS
from tests.faults.rounds import TABLE_HEADER, FaultRun, format_round, running
from tests.servers.variations import Variation, is_available

RESULTS = Path("/tmp/regnal-comparison")

FAULTS = {
    "postmaster killed": "PostgreSQL is killed on the leader",
    "host killed": "the leader's host is lost",
    "leader and etcd leader killed": "the same, and it ran etcd's leader",
    "standby's host killed": "a synchronous standby's host is lost",
    "standby and etcd leader killed": "the same, and it ran etcd's leader",
    "host stopped 1.7 s": "the leader's host freezes for 1.7 s",
    "host stopped 4 s": "the leader's host freezes for 4 s",
    "daemon killed": "the leader's daemon is killed",
    "daemon frozen": "the leader's daemon is frozen",
    "rolling reboot": "all members' hosts are rebooted in turn",
    "leader parted 4 s": "the leader's network fails for 4 s",
    "leader's link loses 40%": "the leader's link loses 40% of its packets for 30 s",
    "replication dropped": "a firewall drops only replication for 35 s",
    "leader cut from DCS": "only the leader cannot reach etcd, for 38 s",
    "DCS slowed by 3 s": "each request to etcd takes 6 s, for 30 s",
    "DCS disks stall": "etcd's disks stall for 30 s",
    "two DCS nodes killed": "etcd has no majority for 30 s",
    "DCS and standby's daemon killed": "the same for 12 s, and a standby's daemon is killed",
    "UDP blocked, host killed": "UDP is blocked, and the leader's host is lost",
    "data directory given away": "the leader's data directory is unreadable for 30 s",
    "disk full": "the leader's disk is full for 35 s",
    "disk stuck": "the leader's disk hangs for 40 s",
}
"""The faults in the order in which they run, with their descriptions."""

PAUSES = {"busy": 0.05, "new": 0.25}
"""The kinds of client that are measured, with the seconds that they wait after a commit."""

OMITTED = frozenset(
    {Variation.DCS_LATENCY, Variation.LOST_AND_FOUND, Variation.FULL_CONNECTIONS}
)
"""A slow DCS would dominate every figure. Patroni neither bootstraps a cluster in a
directory that contains lost+found, nor rewinds from a leader without a free connection.
"""


def _for_default_timings(fault: InjectedFault) -> InjectedFault:
    """Lengthen a fault that is meant to outlast the lease."""
    if fault.seconds < SHORT_TIMINGS.ttl:
        return fault
    return replace(
        fault, seconds=fault.seconds + DEFAULT_TIMINGS.ttl - SHORT_TIMINGS.ttl
    )


def run_cell(
    cell: Cell, faults: Sequence[str], seed: int, results: Results, patroni: Path
) -> None:
    """Run the rounds that have no result yet. Replace a cluster that does not recover."""
    while missing := [name for name in faults if not results.has(cell, name, seed)]:
        print(f"{cell.name}\napplication {TABLE_HEADER}", file=sys.stderr)  # noqa: T201
        evidence = results.directory / cell.name / f"evidence-{seed}"
        cluster = running(
            "sync",
            seed,
            evidence,
            quorum=RECOMMENDED_SETTINGS["synchronous_mode"] == "quorum",
            takeover_after=cell.tuning.takeover_after,
            lag_limit=RECOMMENDED_SETTINGS["maximum_lag_on_failover"],
            keep=True,
            program=str(patroni.absolute()) if cell.product == "patroni" else None,
            variations=set(filter(is_available, Variation)) - OMITTED,
            member_count=cell.member_count,
            failsafe=cell.tuning.failsafe,
            timings=DEFAULT_TIMINGS,
        )
        with cluster as run, behind_haproxy(run.lab) as clients:
            for name in missing:
                run.reseed(f"{seed} {name}")
                one = _measure(run, clients, _for_default_timings(fault_by_name(name)))
                results.save(cell, seed, one)
                clients.output.copy_into(evidence)
                text = f"{one.outage:>9.1f} s {format_round(one.round)}"
                print(text, file=sys.stderr)  # noqa: T201
                if one.round.recovered is None:
                    break


def _measure(run: FaultRun, clients: Clients, fault: InjectedFault) -> Measurement:
    """Take the worse of a client that keeps its session and one that opens new ones."""
    since = time.monotonic()
    run.lab.scenario.wait(
        "the application",
        lambda: all(max(clients.commits(kind), default=0) > since for kind in PAUSES),
    )
    since = time.monotonic()
    one = run.run_round(fault)
    until = time.monotonic()
    outages = [
        total_outage(clients.commits(kind), since, until, pause)
        for kind, pause in PAUSES.items()
    ]
    return Measurement(max(outages), one)


def main() -> None:
    # Hosts and disks must also be cleaned up after SIGTERM.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.comparison",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--patroni",
        type=Path,
        default=Path(".venv-peer/bin/patroni"),
        help="default: %(default)s",
    )
    parser.add_argument(
        "--results", type=Path, default=RESULTS, help="default: %(default)s"
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--table", action="store_true", help="run no rounds")
    parser.add_argument("--no-failsafe", dest="failsafe", action="store_false")
    parser.add_argument(
        "--takeover-after",
        type=float,
        default=Tuning().takeover_after,
        help="default: %(default)s",
    )
    only = parser.add_argument_group("run only these rounds (each is repeatable)")
    only.add_argument("--product", action="append", choices=PRODUCTS)
    only.add_argument("--members", action="append", type=int, choices=MEMBER_COUNTS)
    only.add_argument("--fault", action="append", choices=FAULTS, metavar="NAME")
    options = parser.parse_args()
    products = () if options.table else options.product or PRODUCTS
    if "patroni" in products and not options.patroni.is_file():
        parser.error(f"--patroni: {options.patroni} does not exist; run `make servers`")
    results, faults = Results(options.results), options.fault or list(FAULTS)
    tuning = Tuning(options.failsafe, options.takeover_after)
    # The products alternate, so that both see a similar load.
    for count, product in itertools.product(options.members or MEMBER_COUNTS, products):
        cell = Cell(product, count, tuning)
        run_cell(cell, faults, options.seed, results, options.patroni)
    print(format_table(results, FAULTS, tuning))  # noqa: T201


if __name__ == "__main__":
    main()
