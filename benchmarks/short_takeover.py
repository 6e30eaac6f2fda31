"""Measure what a short `takeover_after` gains when a host is lost, and what it risks under load.

    python -m benchmarks.short_takeover [--takeover-after 1] [--rounds 9] [--minutes 60]

Three members have the tutorial's other settings, including TLS, and an etcd server each. The clients
are behind the manual's HAProxy. A lost host does not lead etcd. The load is `pgbench`, and no
fault is injected during it.
"""

import argparse
import random
import signal
import statistics
import time
from collections import Counter
from contextlib import AbstractContextManager
from functools import partial

from benchmarks.cluster import DEFAULT_TIMINGS
from benchmarks.pgbench import under_pgbench
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.cluster import DemoMember, Document
from regnal.journal.hlc import format_wall_time
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from tests.applications.clients import KINDS, Clients
from tests.applications.host import behind_haproxy
from tests.faults.lab import Lab, running_lab
from tests.servers.members import synchronous_standbys, wait_until_takeover_is_possible
from tests.servers.variations import Variation

END_WAITING_CLIENT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
"""Its backend outlives it, and would keep vacuum from removing the rows of the load."""

REACTIONS = {
    "leader_fell_silent": "timeouts of the heartbeats",
    "write_sync": "changes of `sync`",
    "demote_postgres": "demotions",
    "guard_fenced": "kills by the guard",
    "postgres_promoted": "promotions",
}
"""The messages that a cluster without a fault should not journal."""


def lose_leader(lab: Lab, clients: Clients) -> float:
    """Return the seconds until the slowest kind of client commits again."""
    leader = _settle(lab)
    lab.etcd.move_leader_to(lab.others(leader)[0])
    time.sleep(3 + random.random())
    _settle(lab)
    lab.hosts[leader.name].unplug()
    lost_at = time.monotonic()
    lab.lose_host(leader)
    time.sleep(5)  # Polls would take CPU time from the takeover.
    successor = lab.scenario.wait_for_another_leader(leader)
    commits = [
        partial(clients.first_commit, kind, successor.name, lost_at) for kind in KINDS
    ]
    lab.scenario.wait("all clients", lambda: all(commit() for commit in commits))
    lab.restart_host(leader)
    return max(commit() or 0 for commit in commits) - lost_at


def count_reactions(lab: Lab, minutes: float) -> Counter[str]:
    leader = _settle(lab)
    lab.scenario.sql(leader, END_WAITING_CLIENT)
    dsn = lab.cluster.connection_string_to(leader)
    with under_pgbench(dsn):
        window = JournalWindow(since=format_wall_time(time.time_ns() // 1000))
        time.sleep(60 * minutes)
    return Counter(
        record.fields["type"]
        for member in lab.scenario.members
        for record in scan(member.journal, window, with_held=True)
        if isinstance(record, JournalRecord) and record.kind == "message"
    )


def _settle(lab: Lab) -> DemoMember:
    """Return the leader once both standbys could take over."""
    scenario = lab.scenario
    scenario.wait("a complete cluster", lab.cluster.is_complete)
    scenario.wait("two standbys", lambda: len(synchronous_standbys(scenario)) == 2)
    wait_until_takeover_is_possible(scenario, scenario.leader())
    return scenario.leader()


def _running(takeover_after: float) -> AbstractContextManager[Lab]:
    def amend(member: DemoMember, document: Document) -> None:
        settings = {**RECOMMENDED_SETTINGS, "takeover_after": takeover_after}
        document["bootstrap"]["dcs"] |= settings
        document["postgresql"]["parameters"]["lab.member"] = member.name

    return running_lab(
        modify=amend,
        synchronous=True,
        variations={Variation.COLOCATED_DCS},
        timings=DEFAULT_TIMINGS,
        tls=True,
    )


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--takeover-after", type=float, default=1)
    parser.add_argument("--rounds", type=int, default=9, help="of a lost host")
    parser.add_argument("--minutes", type=float, default=60, help="of load")
    options = parser.parse_args()
    with _running(options.takeover_after) as lab:
        lab.scenario.writer.stop()
        with behind_haproxy(lab) as clients:
            outages = [lose_leader(lab, clients) for _ in range(options.rounds)]
        if outages:
            print(
                f"a lost host: median {statistics.median(outages):.2f} s,"
                f" from {min(outages):.2f} to {max(outages):.2f} s",
                flush=True,
            )
        if options.minutes:
            counts = count_reactions(lab, options.minutes)
            for kind, description in REACTIONS.items():
                print(f"{counts[kind]:5} {description}")


if __name__ == "__main__":
    main()
