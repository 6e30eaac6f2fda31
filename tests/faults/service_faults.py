"""Faults that leave the processes running, and so show only in the service to clients."""

import contextlib
import os
import subprocess
import time
from pathlib import Path

import psycopg2

from regnal.demo.cluster import DemoMember, member_pids
from tests.faults.context import FaultContext, InjectedFault
from tests.faults.lab import hold_for
from tests.faults.service_checkers import CONNECTION_LIMIT
from tests.servers.connection_filler import ROLE, filling_connections
from tests.servers.members import postmaster_pid
from tests.servers.variations import create_cpu_group

STARVED_QUOTA, STARVED_PERIOD = 20_000, 500_000
"""The CPU time of a starved host: 4% of one CPU, in microseconds."""

BUSY_LOOPS = 3
"""Number of processes that compete for that time."""

JOURNAL_FILL_TIME = 12.0
"""Seconds in which the journals use up their last blocks, and the verdict shows that."""


def give_away_data_directory(context: FaultContext) -> None:
    # With host variations, the directory is mounted only in the member's namespace.
    directory = os.open(f"/proc/{postmaster_pid(context.leader())}/cwd", os.O_RDONLY)
    before = os.fstat(directory)
    context.cleanups.append(lambda: os.close(directory))
    context.cleanups.append(lambda: os.fchown(directory, before.st_uid, before.st_gid))
    os.fchown(directory, 0, 0)


def drop_replication(context: FaultContext) -> None:
    leader = context.leader()
    sources = ", ".join(host.address for host in context.lab.others(leader))
    context.lab.hosts[leader.name].drop_incoming(
        f"ip saddr {{ {sources} }} tcp dport {leader.postgres_port}"
    )
    context.at_risk_since = time.monotonic()


def cut_standby_link(context: FaultContext) -> None:
    """Cut the link between the leader and one standby. Both still reach all other hosts."""
    standby = context.synchronous_standby() or context.replicas()[0]
    hosts = context.lab.hosts
    context.lab.network.cut(hosts[context.leader().name], hosts[standby.name])
    context.at_risk_since = time.monotonic()


def promote_standby(context: FaultContext) -> None:
    standby = context.promoted_by_hand = context.replicas()[0]
    context.lab.scenario.sql(standby, "SELECT pg_promote(wait => false)")


def fill_journals_and_kill_host(context: FaultContext) -> None:
    leader = context.leader()
    for member in context.members:
        context.disks.fill_journal(member)
    context.at_risk_since = time.monotonic()
    hold_for(JOURNAL_FILL_TIME)
    context.lab.lose_host(leader)


def fill_connections(context: FaultContext) -> None:
    stack = contextlib.ExitStack()
    context.cleanups.append(stack.close)
    dsn = context.lab.cluster.connection_string_to(context.leader())
    stack.enter_context(filling_connections(dsn))
    context.lab.scenario.wait("a refused login", lambda: _is_full(dsn))
    context.at_risk_since = time.monotonic()


def _is_full(dsn: str) -> bool:
    try:
        psycopg2.connect(f"{dsn} user={ROLE} password={ROLE}").close()
    except psycopg2.OperationalError as error:
        return any(text in str(error) for text in CONNECTION_LIMIT)
    return False


def starve_hosts(context: FaultContext) -> None:
    """The busy loops share each host's CPU limit, so they put no load on the machine."""
    for member in context.members:
        _starve(context, member)


def _starve(context: FaultContext, member: DemoMember) -> None:
    stack = contextlib.ExitStack()
    context.cleanups.append(stack.close)
    name = f"regnal-{os.getpid()}-starved-{member.name}"
    group = create_cpu_group(name, STARVED_QUOTA, STARVED_PERIOD)
    stack.callback(_dissolve, group)
    loops = [
        stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
        for _ in range(BUSY_LOOPS)
    ]
    for loop in loops:
        stack.callback(loop.kill)
    _move(group, [*(loop.pid for loop in loops), *member_pids(member)])


def _move(group: Path, pids: list[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(str(pid))


def _dissolve(group: Path) -> None:
    while pids := (group / "cgroup.procs").read_text().split():
        _move(group.parent, list(map(int, pids)))
    group.rmdir()


_ANY_CAUSE = frozenset[str]()

FAULTS: tuple[InjectedFault, ...] = (
    InjectedFault(
        "data directory given away", give_away_data_directory, 20, _ANY_CAUSE
    ),
    InjectedFault(
        "replication dropped",
        drop_replication,
        25,
        _ANY_CAUSE,
        reported_as="replica_lost",
    ),
    InjectedFault(
        "standby's link cut",
        cut_standby_link,
        25,
        _ANY_CAUSE,
        reported_as="replica_lost",
    ),
    InjectedFault("standby promoted by hand", promote_standby, 10, _ANY_CAUSE),
    InjectedFault(
        "journals full, host killed", fill_journals_and_kill_host, 28, _ANY_CAUSE
    ),
    InjectedFault("too many connections", fill_connections, 15, _ANY_CAUSE),
    InjectedFault("hosts starved", starve_hosts, 30, _ANY_CAUSE),
)
