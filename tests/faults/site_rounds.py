"""Lose the leader's site of a stretched cluster while clients write.

Example: `python -m tests.faults.site_rounds 2+2 --rounds 10`

The cluster uses quorum commit, `takeover_after: 2` and `prefer_remote`. Each of three
sites has an etcd server. In every third round, etcd's leader is at the site that fails.
The checks are those of `tests.faults.rounds`, and the exit status is 1 if one fails.
"""

import argparse
import contextlib
import json
import random
import signal
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, get_args

from regnal.demo.cluster import SCOPE, DemoMember, Document
from tests.faults.checkers import longest_outage
from tests.faults.context import FaultContext, InjectedFault
from tests.faults.disks import MemberDisks
from tests.faults.lab import TTL, Lab, running_lab
from tests.faults.rounds import (
    TABLE_HEADER,
    FaultRound,
    FaultRun,
    add_evidence_options,
    amend,
    format_round,
)

SiteFault = Literal["power", "isolation", "host"]
"""The leader's site loses power, or all connections but those to clients. With `host`,
only the leader's host loses power.
"""

DCS_SITES = {"dcs1": "east", "dcs2": "west", "dcs3": "north"}
LAYOUTS = {
    "2+1": {"pg1": "east", "pg2": "east", "pg3": "west"},
    "2+2": {"pg1": "east", "pg2": "east", "pg3": "west", "pg4": "west"},
    "1+1+1": {"pg1": "east", "pg2": "west", "pg3": "north"},
}

FAULT_LIMIT = 2 * TTL
"""Seconds after which a fault ends although no other member accepts writes."""

PROOF_ROWS = 50
"""A fault lasts until another member has acknowledged this many rows."""


@dataclass(frozen=True)
class SiteRound:
    checked: FaultRound
    outage: float | None
    """The longest time without an acknowledged row during the fault, in seconds. None if
    no other member took over.
    """


class SiteRun(FaultRun):
    stable_for = 0.0

    def __init__(
        self, lab: Lab, layout: str, evidence: Path, *, keep: bool, is_regnal: bool
    ) -> None:
        context = FaultContext(lab, MemberDisks(), random.Random(0))
        super().__init__(lab, context, "sync", evidence, keep=keep)
        self._sites = LAYOUTS[layout] | DCS_SITES
        self._is_regnal = is_regnal

    def move_leader_to(self, site: str) -> None:
        scenario = self.lab.scenario
        scenario.wait("synchronous standbys", self._is_protected)
        if self._sites[scenario.leader().name] != site:
            name = next(m.name for m in scenario.members if self._sites[m.name] == site)
            scenario.ctl("switchover", "--candidate", name, "--force")

    def run_site_round(self, fault: SiteFault, *, has_dcs_leader: bool) -> SiteRound:
        """`has_dcs_leader` puts etcd's leader at the leader's site instead of another."""
        lab = self.lab
        lab.scenario.wait("synchronous standbys", self._is_protected)
        site = self._sites[lab.scenario.leader().name]
        *_, dcs_leader = (
            host
            for host in lab.dcs_hosts
            if (self._sites[host.name] == site) == has_dcs_leader
        )
        lab.etcd.move_leader_to(dcs_leader)
        outage = None

        def inject(context: FaultContext) -> None:
            nonlocal outage
            leader, since = context.leader(), time.monotonic()
            self._inject(fault, leader)
            outage = self._wait_for_successor(leader, since)

        name = f"{fault} with DCS leader" if has_dcs_leader else fault
        checked = self.run_round(InjectedFault(name, inject, 0, frozenset()))
        if outage is None:
            checked.problems.append(f"no member took over within {FAULT_LIMIT} s")
        return SiteRound(checked, outage)

    def _is_protected(self) -> bool:
        """Return True if `sync` lists all remote members, and allows an early takeover."""
        if not self._is_healthy():
            return False
        leader = self._context.leader()
        value = self.lab.etcd.ctl("get", f"/service/{SCOPE}/sync", "--print-value-only")
        sync = json.loads(value)
        remote = {
            member.name
            for member in self._context.members
            if self._sites[member.name] != self._sites[leader.name]
        }
        listed = set((sync.get("sync_standby") or "").split(","))
        if self._is_regnal:
            return listed == remote and "takeover_after" in sync
        return len(listed) == len(self._context.members) - 1

    def _inject(self, fault: SiteFault, leader: DemoMember) -> None:
        lab = self.lab
        site = lab.network.sites[self._sites[leader.name]]
        match fault:
            case "host":
                lab.lose_host(leader)
            case "isolation":
                site.isolate()
            case "power":
                site.unplug()
                for member in lab.scenario.members:
                    if lab.hosts[member.name] in site.hosts:
                        lab.lose_host(member)
                for host in lab.dcs_hosts:
                    if host in site.hosts:
                        lab.servers.kill_on(host)

    def _wait_for_successor(self, former: DemoMember, since: float) -> float | None:
        """Return the outage, or None if no other member takes over."""
        first = len(self._history.catch_up())

        def has_successor() -> bool:
            rows = sum(
                op.kind == "append" and op.result == "acknowledged"
                for op in self._history.catch_up()[first:]
                if op.server != former.name
            )
            return rows >= PROOF_ROWS

        self.lab.scenario.wait(
            "a successor",
            lambda: has_successor() or time.monotonic() > since + FAULT_LIMIT,
        )
        if not has_successor():
            return None
        return longest_outage(self._history.operations, since, time.monotonic()).seconds


def _configure(member: DemoMember, document: Document) -> None:
    amend(member, document)
    # pg_rewind copies all WAL files, and the links carry only a few MB per second.
    document["bootstrap"]["initdb"].append({"wal-segsize": "1"})
    parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
    parameters |= {
        "min_wal_size": "2MB",
        "max_wal_size": "8MB",
        "wal_keep_size": "16MB",
    }
    document["bootstrap"]["dcs"] |= {
        "synchronous_mode": "quorum",
        "synchronous_cross_site": "prefer_remote",
        "takeover_after": 2,
    }


@contextlib.contextmanager
def running_sites(
    layout: str, evidence: Path, *, keep: bool = False, program: str | None = None
) -> Iterator[SiteRun]:
    """Yield a run on a new stretched cluster, with clients writing."""
    with running_lab(
        modify=_configure,
        synchronous=True,
        program=program,
        member_count=len(LAYOUTS[layout]),
        sites=LAYOUTS[layout] | DCS_SITES,
    ) as lab:
        lab.scenario.writer.stop()
        run = SiteRun(lab, layout, evidence, keep=keep, is_regnal=program is None)
        with run.workload():
            yield run


def summarize(rounds: list[SiteRound]) -> str:
    outages = [one.outage for one in rounds if one.outage is not None]
    text = f"{len(outages)} of {len(rounds)} rounds with a successor"
    if outages:
        text += f", median {statistics.median(outages):.1f} s, max {max(outages):.1f} s"
    return f"{text}, {sum(one.checked.lost for one in rounds)} rows lost"


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.site_rounds",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("layout", choices=LAYOUTS, help="members per site")
    parser.add_argument("--rounds", type=int, default=10, help="per fault")
    parser.add_argument(
        "--fault",
        nargs="+",
        choices=get_args(SiteFault),
        default=["power", "isolation"],
    )
    parser.add_argument(
        "--site",
        choices=("east", "west"),
        help="move the leader here before each round; east is the larger site of 2+1",
    )
    parser.add_argument(
        "--program", type=Path, help="run another daemon, such as Patroni"
    )
    add_evidence_options(parser)
    return parser.parse_args()


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = _parse_arguments()
    program = options.program and str(options.program.absolute())
    by_fault: defaultdict[str, list[SiteRound]] = defaultdict(list)
    print(f"failover  load {TABLE_HEADER}", flush=True)  # noqa: T201
    with running_sites(
        options.layout, options.evidence, keep=options.keep, program=program
    ) as run:
        for number in range(1, options.rounds + 1):
            for fault in options.fault:
                if options.site:
                    run.move_leader_to(options.site)
                has_dcs_leader = number % 3 == 0 and fault != "host"
                one = run.run_site_round(fault, has_dcs_leader=has_dcs_leader)
                by_fault[one.checked.fault].append(one)
                outage = "none" if one.outage is None else f"{one.outage:.2f} s"
                line = (
                    f"{outage:>8} {one.checked.load:5.1f} {format_round(one.checked)}"
                )
                print(line, flush=True)  # noqa: T201
    for name, rounds in by_fault.items():
        print(f"{name}: {summarize(rounds)}")  # noqa: T201
    return 0 if all(one.passed for one in run.rounds) else 1


if __name__ == "__main__":
    sys.exit(main())
