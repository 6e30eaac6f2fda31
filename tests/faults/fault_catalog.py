"""The catalog of faults: how each is injected and how long it lasts.

Start with FAULTS. `expected` lists the causes that `explain` may report, so a wrong
diagnosis is also detected. All faults are undone in the same way.
"""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterable
from dataclasses import replace

import psycopg2

from regnal.demo.cluster import SCOPE, member_pids
from tests.faults import host_faults, service_faults, stalls, successor_faults
from tests.faults.context import FaultContext, InjectedFault
from tests.faults.lab import Lab, hold_for
from tests.servers.members import postmaster_pid

GENERATE_WAL = (
    "SELECT pg_logical_emit_message(false, 'x', repeat('x', 1000000)) "
    "FROM generate_series(1, 20)"
)


FILLER_SQL = """
CREATE TABLE IF NOT EXISTS regnal_ballast (id int, n int, filler text)
    WITH (fillfactor = 50);
ALTER TABLE regnal_ballast ALTER filler SET STORAGE PLAIN;
INSERT INTO regnal_ballast SELECT n, 0, repeat('x', 3500) FROM generate_series(1, 2500) AS n
    WHERE NOT EXISTS (SELECT FROM regnal_ballast);
UPDATE regnal_ballast SET n = n + 1;
"""
"""Dirties 20 MB of pages, with one row in each."""


def kill_postmaster(context: FaultContext) -> None:
    os.kill(postmaster_pid(context.leader()), signal.SIGKILL)


def kill_daemon(context: FaultContext) -> None:
    context.lab.cluster.kill_daemon(context.leader())


def freeze_daemon(context: FaultContext) -> None:
    context.lab.cluster.signal_daemon(context.leader(), signal.SIGSTOP)


def kill_host(context: FaultContext) -> None:
    context.lab.lose_host(context.leader())


def suspend_host(context: FaultContext) -> None:
    context.lab.suspend_host(context.leader())


def suspend_host_for(seconds: float) -> Callable[[FaultContext], None]:
    """Return a fault that ends by itself, because undoing all faults takes a while."""

    def suspend(context: FaultContext) -> None:
        pids = member_pids(context.leader())
        _signal(pids, signal.SIGSTOP)
        hold_for(seconds)
        _signal(pids, signal.SIGCONT)

    return suspend


def stall_host(context: FaultContext) -> None:
    """Repeatedly suspend the leader's host for one second."""
    leader = context.leader()
    for _ in range(8):
        for number in (signal.SIGSTOP, signal.SIGCONT):
            _signal(member_pids(leader), number)
            hold_for(1)


def _signal(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def drop_some_packets(context: FaultContext) -> None:
    """Drop a tenth of the packets of every host."""
    for host in context.lab.network.hosts:
        host.start_packet_loss(0.1)


def drop_many_packets_of_the_leader(context: FaultContext) -> None:
    context.lab.hosts[context.leader().name].start_packet_loss(0.4)


def drop_packets_and_kill_host(context: FaultContext) -> None:
    drop_some_packets(context)
    hold_for(context.rng.uniform(1, 8))
    kill_host(context)


def kill_host_and_its_dcs_node(context: FaultContext) -> None:
    """Simulate losing a host that runs both the cluster leader and the DCS leader."""
    leader = context.leader()
    context.lab.servers.kill_leader()
    context.lab.lose_host(leader)


def kill_host_after_switchover(context: FaultContext) -> None:
    _kill_successor(context, 1, 8)


def _kill_successor(context: FaultContext, earliest: float, latest: float) -> None:
    """Kill the new leader's host a random number of seconds after a switchover."""
    former = context.leader()
    context.switch_over()
    successor = context.lab.scenario.wait_for_another_leader(former)
    hold_for(context.rng.uniform(earliest, latest))
    context.lab.lose_host(successor)


def kill_host_without_a_standby(context: FaultContext) -> None:
    """Kill the leader's host while one standby is down for maintenance."""
    leader = context.leader()
    context.lab.cluster.stop_daemon(context.replicas()[0])
    hold_for(context.rng.uniform(2, 6))
    context.lab.lose_host(leader)


def kill_host_while_cloning(context: FaultContext) -> None:
    """Kill the leader's host while one standby is being reinitialized."""
    leader, standby = context.leader(), context.replicas()[0]
    context.lab.scenario.ctl("reinit", SCOPE, standby.name, "--force")
    hold_for(context.rng.uniform(1, 4))
    context.lab.lose_host(leader)


def kill_hosts_in_turn(context: FaultContext) -> None:
    """Kill the leader's host, restore it, then kill its successor's host."""
    former = context.leader()
    context.lab.lose_host(former)
    successor = context.lab.scenario.wait_for_another_leader(former)
    context.lab.restart_host(former)
    context.lab.scenario.wait("a healthy cluster", context.lab.cluster.is_complete)
    hold_for(context.rng.uniform(0, 8))
    context.lab.lose_host(successor)


def isolate_leader(context: FaultContext) -> None:
    context.lab.isolate(context.leader())


def cut_from_dcs(context: FaultContext) -> None:
    context.lab.cut_from_dcs(context.leader())


def cut_from_members(context: FaultContext) -> None:
    context.lab.cut_from_members(context.leader())


def cut_from_all_but_clients(context: FaultContext) -> None:
    """Isolate the leader from all but its clients, which risks split-brain with
    Patroni.
    """
    leader = context.leader()
    context.lab.cut_from_dcs(leader)
    context.lab.cut_from_members(leader)


def drop_packets_from_leader(context: FaultContext) -> None:
    """Drop the leader's outgoing packets to the DCS and the other members."""
    leader = context.leader()
    host = context.lab.hosts[leader.name]
    host.drop_packets_to(*context.lab.dcs_hosts, *context.lab.others(leader))


def drop_packets_to_leader(context: FaultContext) -> None:
    leader = context.leader()
    host = context.lab.hosts[leader.name]
    for other in (*context.lab.dcs_hosts, *context.lab.others(leader)):
        other.drop_packets_to(host)


def drop_dcs_responses(context: FaultContext) -> None:
    """Drop only the DCS responses, so that the outcome of each request is unknown."""
    host = context.lab.hosts[context.leader().name]
    for other in context.lab.dcs_hosts:
        other.drop_packets_to(host)


def isolate_replica(context: FaultContext) -> None:
    context.lab.hosts[context.replicas()[0].name].unplug()


def isolate_synchronous_standby(context: FaultContext) -> None:
    standby = context.synchronous_standby() or context.replicas()[0]
    context.lab.hosts[standby.name].unplug()


def kill_synchronous_standby(context: FaultContext) -> None:
    """Kill the standby's postmaster. The daemon restarts it."""
    standby = context.synchronous_standby() or context.replicas()[0]
    os.kill(postmaster_pid(standby), signal.SIGKILL)


def stop_synchronous_standby(context: FaultContext) -> None:
    """Stop the standby's daemon cleanly, as for host maintenance."""
    context.lab.cluster.stop_daemon(
        context.synchronous_standby() or context.replicas()[0]
    )


def restart_replicas_then_kill_host(context: FaultContext) -> None:
    """Restarted replicas must stream again before the leader has commits that they
    lack.
    """
    leader = context.leader()
    context.lab.scenario.ctl("restart", SCOPE, "--role", "replica", "--force")
    hold_for(context.rng.uniform(0.5, 4))
    context.lab.lose_host(leader)


def promote_under_large_checkpoint(context: FaultContext) -> None:
    """Kill a new primary while its checkpointer is busy.

    A busy checkpointer applies synchronous_standby_names late.
    """
    context.lab.scenario.sql(context.leader(), FILLER_SQL)
    _kill_successor(context, 0.5, 6)


def isolate_leader_after_standby(context: FaultContext) -> None:
    """Isolate the leader just after its synchronous standby has changed."""
    leader = context.leader()
    isolate_synchronous_standby(context)
    before = context.synchronous_standby()
    end = time.monotonic() + 15
    while context.synchronous_standby() in (None, before) and time.monotonic() < end:
        hold_for(0.1)
    context.lab.network.heal()
    context.lab.hosts[leader.name].unplug()


def kill_replica_then_leader(context: FaultContext) -> None:
    leader, replica = context.leader(), context.replicas()[0]
    context.lab.lose_host(replica)
    hold_for(context.rng.uniform(0.5, 6))
    context.lab.lose_host(leader)


def freeze_replica(context: FaultContext) -> None:
    context.lab.suspend_host(context.replicas()[0])


def stop_dcs(count: int) -> Callable[[FaultContext], None]:
    def stop(context: FaultContext) -> None:
        context.lab.servers.signal(signal.SIGSTOP, count)

    return stop


def kill_dcs(count: int) -> Callable[[FaultContext], None]:
    def kill(context: FaultContext) -> None:
        context.lab.servers.kill(count)

    return kill


def slow_dcs(seconds: float) -> Callable[[FaultContext], None]:
    """Return a fault that delays each request to etcd, and each response."""

    def delay(context: FaultContext) -> None:
        context.lab.etcd.delay(seconds)

    return delay


def slow_api_server(context: FaultContext) -> None:
    """Delay each direction between the API server and its etcd."""
    context.lab.etcd.delay(0.5)


def kill_api_server(context: FaultContext) -> None:
    context.lab.servers.api.kill()


def jump_clock(context: FaultContext) -> None:
    """Move the leader's clock one hour forward or back."""
    seconds = context.rng.choice((3600, -3600))
    context.lab.clocks[context.leader().name].write_text(str(seconds))


def jump_all_clocks(context: FaultContext) -> None:
    for clock in context.lab.clocks.values():
        clock.write_text(str(context.rng.choice((-900, -5, 5, 900))))


def freeze_disk(context: FaultContext) -> None:
    leader = context.leader()
    context.disks.freeze(leader.directory, leader.journal)


def freeze_dcs_disks(context: FaultContext) -> None:
    context.disks.freeze(context.lab.directory / "dcs")


def fill_disk(context: FaultContext) -> None:
    """Fill the leader's disk and use up its recycled WAL segments."""
    leader = context.leader()
    context.disks.fill(leader)
    with contextlib.suppress(psycopg2.Error):
        for _ in range(20):
            context.lab.scenario.sql(leader, GENERATE_WAL)


def switch_over(context: FaultContext) -> None:
    context.switch_over()


def switch_over_and(
    effect: Callable[[FaultContext], None],
) -> Callable[[FaultContext], None]:
    """Return a fault that applies the given effect at a random point of a switchover."""

    def both(context: FaultContext) -> None:
        context.switch_over()
        hold_for(context.rng.uniform(0.3, 1.6))
        effect(context)

    return both


def freeze_any_daemon(context: FaultContext) -> None:
    member = context.rng.choice(context.members)
    context.lab.cluster.signal_daemon(member, signal.SIGSTOP)


def kill_any_host(context: FaultContext) -> None:
    context.lab.lose_host(context.rng.choice(context.members))


LOST = frozenset({"host_lost"})
CUT = frozenset({"leader_cut_off_from_dcs", "leader_not_heard"})
SWITCHED = frozenset({"switchover"})
ANY_CAUSE = frozenset[str]()
DOWN = frozenset({"dcs_down"})

ETCD = ("etcd3",)
KUBERNETES = ("kubernetes", "kubernetes-endpoints")
EXTERNAL_DCS = ("etcd3", "zookeeper", *KUBERNETES)

FAULTS: tuple[InjectedFault, ...] = (
    InjectedFault(
        "postmaster killed", kill_postmaster, 5, frozenset({"postgres_killed"})
    ),
    InjectedFault("daemon killed", kill_daemon, 28, frozenset({"daemon_killed"})),
    InjectedFault("daemon frozen", freeze_daemon, 30, frozenset({"daemon_frozen"})),
    InjectedFault("host killed", kill_host, 28, LOST),
    InjectedFault("host stopped", suspend_host, 30, LOST | {"daemon_frozen"}),
    InjectedFault("host stopped 1.7 s", suspend_host_for(1.7), 0, ANY_CAUSE),
    InjectedFault("host stopped 4 s", suspend_host_for(4), 0, ANY_CAUSE),
    InjectedFault("host stalls for 1 s", stall_host, 2, ANY_CAUSE),
    InjectedFault(
        "host and DCS leader killed", kill_host_and_its_dcs_node, 28, LOST, EXTERNAL_DCS
    ),
    InjectedFault("switched over, host killed", kill_host_after_switchover, 28, LOST),
    InjectedFault("standby down, host killed", kill_host_without_a_standby, 28, LOST),
    InjectedFault("standby cloned, host killed", kill_host_while_cloning, 28, LOST),
    InjectedFault("hosts killed in turn", kill_hosts_in_turn, 28, LOST),
    InjectedFault("every tenth packet is lost", drop_some_packets, 25, ANY_CAUSE),
    InjectedFault(
        "leader's link loses 40%",
        drop_many_packets_of_the_leader,
        20,
        ANY_CAUSE,
        delays_clients=True,
    ),
    InjectedFault("packets lost, host killed", drop_packets_and_kill_host, 28, LOST),
    InjectedFault("leader parted from all", isolate_leader, 28, CUT, cuts_clients=True),
    InjectedFault("leader parted 4 s", isolate_leader, 4, ANY_CAUSE, cuts_clients=True),
    InjectedFault("leader cut from DCS", cut_from_dcs, 28, CUT, EXTERNAL_DCS),
    InjectedFault("leader cut from members", cut_from_members, 25, ANY_CAUSE),
    InjectedFault("leader reached by clients only", cut_from_all_but_clients, 28, CUT),
    InjectedFault("what leader says is lost", drop_packets_from_leader, 28, CUT),
    InjectedFault("what leader hears is lost", drop_packets_to_leader, 28, CUT),
    InjectedFault("replies of DCS are lost", drop_dcs_responses, 28, CUT, EXTERNAL_DCS),
    InjectedFault("replica parted from all", isolate_replica, 20, ANY_CAUSE),
    InjectedFault("sync standby parted", isolate_synchronous_standby, 20, ANY_CAUSE),
    InjectedFault(
        "sync standby's postgres killed", kill_synchronous_standby, 8, ANY_CAUSE
    ),
    InjectedFault("sync standby stopped", stop_synchronous_standby, 8, ANY_CAUSE),
    InjectedFault(
        "sync changed, leader parted",
        isolate_leader_after_standby,
        28,
        CUT,
        cuts_clients=True,
    ),
    InjectedFault(
        "replica, then leader killed",
        kill_replica_then_leader,
        28,
        LOST | {"no_eligible_candidate"},
    ),
    InjectedFault(
        "replicas restarted, host killed", restart_replicas_then_kill_host, 28, LOST
    ),
    InjectedFault(
        "promotion, large checkpoint",
        promote_under_large_checkpoint,
        28,
        LOST | {"no_eligible_candidate"},
    ),
    InjectedFault("replica frozen", freeze_replica, 20, ANY_CAUSE),
    InjectedFault("one DCS node stopped", stop_dcs(1), 12, ANY_CAUSE, EXTERNAL_DCS),
    InjectedFault("two DCS nodes stopped 7 s", stop_dcs(2), 7, ANY_CAUSE, EXTERNAL_DCS),
    InjectedFault("two DCS nodes stopped", stop_dcs(2), 25, DOWN, EXTERNAL_DCS),
    InjectedFault("one DCS node killed", kill_dcs(1), 12, ANY_CAUSE, EXTERNAL_DCS),
    InjectedFault("two DCS nodes killed", kill_dcs(2), 20, DOWN, EXTERNAL_DCS),
    InjectedFault("DCS slowed by 0.9 s", slow_dcs(0.9), 25, ANY_CAUSE, ETCD),
    InjectedFault("DCS slowed by 3 s", slow_dcs(3), 20, ANY_CAUSE, ETCD),
    InjectedFault("DCS disks stall", freeze_dcs_disks, 20, ANY_CAUSE, ETCD),
    InjectedFault(
        "API server slowed by 1 s", slow_api_server, 25, ANY_CAUSE, KUBERNETES
    ),
    InjectedFault("API server restarted", kill_api_server, 0, ANY_CAUSE, KUBERNETES),
    InjectedFault("leader's clock jumps", jump_clock, 12, ANY_CAUSE),
    InjectedFault("all clocks jump", jump_all_clocks, 12, ANY_CAUSE),
    InjectedFault("disk stuck", freeze_disk, 30, ANY_CAUSE),
    InjectedFault("disk stuck for a minute", freeze_disk, 60, ANY_CAUSE),
    InjectedFault("postgres frozen 15 s", stalls.freeze_postgres, 15, ANY_CAUSE),
    InjectedFault("postgres frozen", stalls.freeze_postgres, 60, ANY_CAUSE),
    InjectedFault(
        "leader's way to DCS slow", stalls.delay_leader_dcs_traffic, 60, ANY_CAUSE, ETCD
    ),
    InjectedFault(
        "archive hung, host killed", stalls.hang_archive_and_kill_host, 60, LOST
    ),
    InjectedFault(
        "query on standbys, host killed",
        stalls.block_replay_and_kill_host,
        60,
        LOST,
    ),
    InjectedFault(
        "standbys restarted, host killed",
        stalls.restart_standbys_and_kill_host,
        40,
        LOST,
    ),
    InjectedFault("DCS comes back empty", stalls.wipe_dcs, 30, ANY_CAUSE, ETCD),
    InjectedFault("DCS restored", stalls.restore_dcs_backup, 30, ANY_CAUSE, ETCD),
    InjectedFault("disk full", fill_disk, 25, frozenset({"disk_full"})),
    InjectedFault("switchover", switch_over, 8, SWITCHED),
    InjectedFault(
        "switchover, daemon frozen", switch_over_and(freeze_any_daemon), 28, ANY_CAUSE
    ),
    InjectedFault(
        "switchover, host killed", switch_over_and(kill_any_host), 28, ANY_CAUSE
    ),
    *host_faults.FAULTS,
    *service_faults.FAULTS,
    successor_faults.successor_fault("successor killed", Lab.lose_host),
    replace(
        successor_faults.successor_fault("successor parted", Lab.isolate),
        cuts_clients=True,
    ),
    successor_faults.successor_fault("successor stopped", Lab.suspend_host),
    InjectedFault(
        "switchover, DCS stopped",
        switch_over_and(stop_dcs(2)),
        12,
        ANY_CAUSE,
        EXTERNAL_DCS,
    ),
    InjectedFault(
        "switchover, clients only",
        switch_over_and(cut_from_dcs),
        28,
        ANY_CAUSE,
        EXTERNAL_DCS,
    ),
)


def fault_by_name(name: str) -> InjectedFault:
    """Return the named fault, or raise KeyError."""
    return {fault.name: fault for fault in FAULTS}[name]
