"""Run the same faults against Regnal and Patroni, and print the table of docs/compare.md.

Example: `python -m tests.faults.comparison --patroni .venv-peer/bin/patroni`

Both products run on varied hosts with the configuration that Regnal recommends for a new
cluster and the default timings, with two and three members, with and without `failsafe_mode`. Each round's result
is a file in the results directory, and a round that has one is skipped. An interrupted
comparison therefore resumes, and another `--seed` adds a second round to each figure.
"""

import argparse
import itertools
import signal
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks.cluster import DEFAULT_TIMINGS
from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.faults.comparison_table import (
    FAILSAFE_MODES,
    MEMBER_COUNTS,
    PRODUCTS,
    Cell,
    Results,
    format_table,
)
from tests.faults.context import InjectedFault
from tests.faults.fault_catalog import fault_by_name
from tests.faults.lab import SHORT_TIMINGS
from tests.faults.rounds import TABLE_HEADER, format_round, running
from tests.servers.variations import Variation, is_available

RESULTS = Path("/tmp/regnal-comparison")

FAULTS = {
    "standby's host killed": "a synchronous standby's host is lost",
    "standby and etcd leader killed": "the same, and it ran etcd's leader",
    "leader and etcd leader killed": "the leader's host is lost, and it ran etcd's leader",
    "leader cut from DCS": "only the leader cannot reach etcd, for 38 s",
    "two DCS nodes killed": "etcd has no majority for 30 s",
    "DCS and standby's daemon killed": "the same for 12 s, and a standby's daemon is killed",
    "host stopped 1.7 s": "the leader's host freezes for 1.7 s",
    "host stopped 4 s": "the leader's host freezes for 4 s",
    "leader parted 4 s": "the leader's network fails for 4 s",
    "rolling reboot": "all members' hosts are rebooted in turn",
    "UDP blocked": "a firewall starts to drop UDP",
    "UDP blocked, host killed": "the same, and the leader's host is lost",
    "UDP translated, host killed": "UDP passes through NAT, and the leader's host is lost",
    "daemon killed": "the leader's daemon is killed",
    "daemon frozen": "the leader's daemon is frozen",
}
"""The faults in the order in which they run, with their descriptions."""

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
        print(f"{cell.name}\n{TABLE_HEADER}", file=sys.stderr)  # noqa: T201
        with running(
            "sync",
            seed,
            results.directory / cell.name / f"evidence-{seed}",
            quorum=RECOMMENDED_SETTINGS["synchronous_mode"] == "quorum",
            takeover_after=RECOMMENDED_SETTINGS["takeover_after"],
            lag_limit=RECOMMENDED_SETTINGS["maximum_lag_on_failover"],
            keep=True,
            program=str(patroni.absolute()) if cell.product == "patroni" else None,
            variations=set(filter(is_available, Variation)) - OMITTED,
            member_count=cell.member_count,
            failsafe=cell.failsafe == "on",
            may_be_slow=False,
            timings=DEFAULT_TIMINGS,
        ) as run:
            for name in missing:
                run.reseed(f"{seed} {name}")
                one = run.run_round(_for_default_timings(fault_by_name(name)))
                results.save(cell, seed, one)
                print(format_round(one), file=sys.stderr)  # noqa: T201
                if one.recovered is None:
                    break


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
    only = parser.add_argument_group("run only these rounds (each is repeatable)")
    only.add_argument("--product", action="append", choices=PRODUCTS)
    only.add_argument("--members", action="append", type=int, choices=MEMBER_COUNTS)
    only.add_argument("--failsafe", action="append", choices=FAILSAFE_MODES)
    only.add_argument("--fault", action="append", choices=FAULTS, metavar="NAME")
    options = parser.parse_args()
    products = () if options.table else options.product or PRODUCTS
    if "patroni" in products and not options.patroni.is_file():
        parser.error(f"--patroni: {options.patroni} does not exist; run `make servers`")
    results, faults = Results(options.results), options.fault or list(FAULTS)
    # The products alternate, so that both see a similar load.
    for count, mode, product in itertools.product(
        options.members or MEMBER_COUNTS, options.failsafe or FAILSAFE_MODES, products
    ):
        cell = Cell(product, count, mode)
        run_cell(cell, faults, options.seed, results, options.patroni)
    print(format_table(results, FAULTS))  # noqa: T201


if __name__ == "__main__":
    main()
