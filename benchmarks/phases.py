"""Break a switchover, a crash recovery and an early takeover down into phases, using the
members' journals.

    python -m benchmarks.phases --rounds 15 [--dcs raft] [--event "host lost"] [CHECKOUT ...]

Three members run in the default configuration. A phase lasts from one journal message to the
next. No client reconnects, because on a small machine its attempts use more CPU than all the
daemons. Other checkouts are measured in the same way.
"""

import argparse
import contextlib
import json
import math
import os
import random
import re
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import psycopg2
import urllib3

from benchmarks.cluster import wait_for
from benchmarks.cpu_samples import CpuSamples
from regnal.demo.cluster import DemoCluster, DemoMember, Document, member_pids
from regnal.journal.hlc import boot_clock, format_wall_time
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.members import (
    ScenarioCluster,
    postmaster_pid,
    running_cluster,
    synchronous_standbys,
)

SETTLE_SECONDS = 3.0
"""Seconds to wait after a round for the cluster to settle."""


class Phase(NamedTuple):
    name: str
    ends_with: tuple[str, ...]
    """The message kinds that end the phase, whichever comes first."""


class Round(NamedTuple):
    durations: list[float]
    cpu_time: float
    """The CPU time that all daemons together used during the phases."""


SWITCHOVER_PHASES = (
    Phase("", ("stop_postgres",)),
    Phase("PostgreSQL stops", ("shutdown_checkpointed", "postgres_stopped")),
    Phase("the lease is transferred", ("acquire_leader",)),
    Phase("the successor acquires it", ("leader_acquired",)),
    Phase("guard and `sync`", ("promote_postgres",)),
    Phase("PostgreSQL is promoted", ("postgres_promoted",)),
)
CRASH_PHASES = (
    Phase("the exit is detected", ("postmaster_exited", "withdraw_primary")),
    Phase("the DCS is queried", ("start_postgres",)),
    Phase("PostgreSQL recovers", ("postgres_started",)),
)
LOST_HOST_PHASES = (
    Phase("heartbeats time out", ("leader_fell_silent",)),
    Phase("the standbys promise", ("takeover_due",)),
    Phase("the lease is acquired", ("leader_acquired",)),
    Phase("guard and `sync`", ("promote_postgres",)),
    Phase("promotion and first commit", ("commit",)),
)


def measure_switchover(cluster: ScenarioCluster) -> list[float]:
    leader = cluster.leader()
    with _collect_messages(cluster) as messages:
        body = json.dumps({"leader": leader.name})
        url = cluster.cluster.url(leader, "switchover")
        urllib3.request("POST", url, body=body, timeout=60)
    return _find_phase_ends(None, SWITCHOVER_PHASES, messages)


def measure_crash(cluster: ScenarioCluster) -> list[float]:
    pid = postmaster_pid(cluster.leader())
    with _collect_messages(cluster) as messages:
        killed_at = boot_clock()
        os.kill(pid, signal.SIGKILL)
    return _find_phase_ends(killed_at, CRASH_PHASES, messages)


def measure_lost_host(cluster: ScenarioCluster) -> list[float]:
    """Suspend all processes of the leader, so that no connection is closed, and wait for the
    first commit on a standby. The leader then rejoins.
    """
    leader = cluster.leader()
    cluster.wait("early takeover", lambda: _is_takeover_possible(cluster, leader))
    with _collect_messages(cluster) as messages, contextlib.ExitStack() as cleanup:
        cursors = []
        for standby in cluster.replicas():
            session = psycopg2.connect(cluster.cluster.connection_string_to(standby))
            cleanup.callback(session.close)
            session.autocommit = True
            cursors.append(session.cursor())
        pids = member_pids(leader)
        time.sleep(random.random())
        lost_at = boot_clock()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
        wait_for("a commit", 60, lambda: any(map(_commit, cursors)), pause=0.01)
        messages.append((boot_clock(), "commit"))
        cluster.cluster.kill(leader)
        cluster.cluster.start(leader)
    return _find_phase_ends(lost_at, LOST_HOST_PHASES, sorted(messages))


def _is_takeover_possible(cluster: ScenarioCluster, leader: DemoMember) -> bool:
    metrics = urllib3.request(
        "GET", cluster.cluster.url(leader, "metrics")
    ).data.decode()
    is_possible = re.search(r"^regnal_takeover_possible\S* 1", metrics, re.M)
    return bool(is_possible) and len(synchronous_standbys(cluster)) == 2


def _commit(cursor: psycopg2.extensions.cursor) -> bool:
    """Commit a row, or return False if the server is a standby."""
    cursor.execute("SELECT pg_is_in_recovery()")
    if cursor.fetchall() == [(True,)]:
        return False
    cursor.execute("INSERT INTO t VALUES (0)")
    return True


@contextlib.contextmanager
def _collect_messages(cluster: ScenarioCluster) -> Iterator[list[tuple[float, str]]]:
    """Yield a list that, when the block exits, receives the time and kind of each
    message that any member has journaled since the block started.
    """
    cluster.sql(cluster.leader(), "INSERT INTO t SELECT generate_series(1, 1000)")
    window = JournalWindow(since=format_wall_time(time.time_ns() // 1000))
    messages: list[tuple[float, str]] = []
    yield messages
    time.sleep(SETTLE_SECONDS)
    cluster.wait("a complete cluster", cluster.cluster.is_complete)
    messages += sorted(
        (record.fields["at"], record.fields["type"])
        for member in cluster.members
        for record in scan(member.journal, window, with_held=True)
        if isinstance(record, JournalRecord) and record.kind == "message"
    )


def _find_phase_ends(
    started: float | None, phases: Sequence[Phase], messages: list[tuple[float, str]]
) -> list[float]:
    """Return the start time and the end of each phase. If `started` is None, the first phase
    only marks the start time.
    """
    ends = [] if started is None else [started]
    for phase in phases:
        since = ends[-1] if ends else 0.0
        ends.append(
            next(at for at, kind in messages if kind in phase.ends_with and at >= since)
        )
    return ends


def _run_round(cluster: ScenarioCluster, event: str) -> Round:
    samples = CpuSamples(cluster.cluster.daemon_pids())
    with samples.recording():
        ends = EVENTS[event][0](cluster)
    durations = [later - earlier for earlier, later in pairwise(ends)]
    return Round(durations, samples.used_between(ends[0], ends[-1]))


@contextlib.contextmanager
def run_cluster(checkout: Path, mode: str, backend: str) -> Iterator[ScenarioCluster]:
    class CheckoutCluster(DemoCluster):
        def daemon_command(self, member: DemoMember) -> tuple[str, ...]:
            path = f"PYTHONPATH={checkout}"
            return ("env", path, sys.executable, "-m", "regnal", "run")

    def amend(member: DemoMember, document: Document) -> None:
        dynamic = document["bootstrap"]["dcs"]
        dynamic |= {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
        if mode != "off":
            dynamic |= {"synchronous_mode": mode, "takeover_after": 2}
            dynamic["primary_start_timeout"] = 300  # the phases are those of a restart

    with (
        tempfile.TemporaryDirectory() as folder,
        DCS_BACKENDS[backend](Path(folder)) as dcs,
        running_cluster(
            dcs, amend, synchronous=mode != "off", kind=CheckoutCluster
        ) as cluster,
    ):
        cluster.writer.stop()
        cluster.sql(cluster.leader(), "CREATE TABLE t (n int)")
        yield cluster


EVENTS = {
    "switchover": (measure_switchover, SWITCHOVER_PHASES[1:]),
    "postmaster killed": (measure_crash, CRASH_PHASES),
    "host lost": (measure_lost_host, LOST_HOST_PHASES),
}


def _print_phases(event: str, rounds: list[Round]) -> None:
    totals = sorted(sum(one.durations) * 1000 for one in rounds)
    slow = totals[math.ceil(0.99 * len(totals)) - 1]
    print(
        f"  {event:28} {statistics.median(totals):5.0f} ms; 99th percentile {slow:.0f}, "
        f"maximum {totals[-1]:.0f}"
    )
    for number, phase in enumerate(EVENTS[event][1]):
        duration = statistics.median(one.durations[number] for one in rounds)
        print(f"    {phase.name:26} {duration * 1000:5.0f}")
    cpu_time = statistics.median(one.cpu_time for one in rounds)
    print(f"    {'CPU time of the daemons':26} {cpu_time * 1000:5.0f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "checkouts", nargs="*", type=Path, help="other Regnal checkouts to compare with"
    )
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--mode", choices=("off", "on", "quorum"), default="quorum")
    parser.add_argument("--dcs", choices=("etcd3", "raft"), default="etcd3")
    parser.add_argument("--event", choices=EVENTS, action="append")
    args = parser.parse_args()
    events = args.event or [
        one for one in EVENTS if one != "host lost" or args.mode == "quorum"
    ]
    for checkout in (*args.checkouts, Path(__file__).parents[1]):
        print(f"{checkout}, medians of {args.rounds}")
        with run_cluster(checkout.absolute(), args.mode, args.dcs) as cluster:
            for event in events:
                rounds = [_run_round(cluster, event) for _ in range(args.rounds)]
                _print_phases(event, rounds)


if __name__ == "__main__":
    main()
