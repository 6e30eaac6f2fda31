"""The effect of each kind of fault on a simulated cluster, and its end."""

import pytest

from regnal.actors.registry import ACTORS
from regnal.messages.lease import LeaderRenewed
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.world import SimulatedCluster

pytestmark = pytest.mark.heavy


def cluster_with(*faults: str, seed: int = 3, until: float = 40.0) -> SimulatedCluster:
    cluster = SimulatedCluster(
        ("a", "b", "c"),
        ACTORS,
        seed=seed,
        schedule=sort_faults(map(parse_fault, faults)),
    )
    cluster.start()
    cluster.start_traffic()
    cluster.run(until)
    return cluster


def primary_of(cluster: SimulatedCluster) -> str:
    assert cluster.last_primary is not None
    return cluster.last_primary


def test_powered_off_host_is_unreachable_until_it_returns() -> None:
    cluster = cluster_with("35 kill_host @standby 10")
    (victim,) = cluster.network.down
    assert not cluster.hosts[victim].is_up
    assert not cluster.postgres[victim].running
    assert not cluster.can_reach(victim, "store")
    cluster.run(30)
    assert cluster.network.down == set()
    assert cluster.postgres[victim].streaming


def test_a_suspended_primary_is_fenced_when_it_wakes_and_before_it_can_write() -> None:
    """Invariant 2: the guard's clock keeps running during suspension."""
    cluster = cluster_with("35 suspend_host @primary 60", until=34)
    old = primary_of(cluster)
    cluster.run(70)
    assert [name for _, name in cluster.fenced] == [old]
    assert primary_of(cluster) != old


def test_one_way_partition_drops_only_one_direction() -> None:
    cluster = cluster_with("35 cut_one_way a,b 10")
    assert not cluster.network.can_deliver("a", "b")
    assert cluster.network.can_deliver("b", "a")
    assert not cluster.can_reach("b", "a")
    cluster.run(10)
    assert cluster.can_reach("a", "b")


def test_dcs_restarts_leases_after_an_outage() -> None:
    """As in etcd, whose new leader does not know when they were last renewed."""
    cluster = cluster_with("35 store_down 40", until=74)
    assert cluster.dcs.keys.lock is not None
    cluster.run(1.5)
    assert cluster.dcs.keys.lock is not None
    assert cluster.dcs.keys.lock.ends_at == pytest.approx(105, abs=0.5)


@pytest.mark.slow
def test_full_disk_stops_a_primary_that_writes() -> None:
    cluster = cluster_with("35 full_disk @primary 20", until=34)
    old = primary_of(cluster)
    cluster.run(2)
    assert not cluster.postgres[old].accepts_writes
    cluster.run(40)
    assert len(cluster.primaries) == 1


def test_a_slow_watch_keeps_the_order() -> None:
    cluster = cluster_with("20 slow_watch 30 2", until=21)
    seen: list[int] = []
    cluster.dcs.watch("x", lambda view: seen.append(int(view.initialize or 0)))
    for number in range(5):
        cluster.dcs.change(cluster.dcs.keys._replace(initialize=str(number)))
    cluster.run(1)
    assert seen == []
    cluster.run(2)
    assert seen == [0, 1, 2, 3, 4]


def test_setting_the_wall_clock_changes_only_timestamps() -> None:
    cluster = cluster_with("35 set_clock a 3600")
    assert cluster.hosts["a"].wall() - cluster.hosts["b"].wall() == 3_600_000_000
    assert len(cluster.primaries) == 1
    assert cluster.write_outages == []


def test_late_promotion_extends_the_outage() -> None:
    """The successor holds the lease but accepts writes only after a delay."""
    cluster = cluster_with(
        "31 late_promotion a 120 8",
        "31 late_promotion b 120 8",
        "31 late_promotion c 120 8",
        "35 switchover -",
        until=90,
    )
    assert max(gap for _, gap in cluster.write_outages) > 8
    assert len(cluster.primaries) == 1


def test_a_paused_cluster_is_resumed_at_the_end() -> None:
    cluster = cluster_with("35 pause 20")
    assert cluster.settings["paused"]
    cluster.run(20)
    assert not cluster.settings["paused"]
    assert len(cluster.primaries) == 1


def test_slow_start_extends_the_outage() -> None:
    cluster = cluster_with(
        "31 slow_start @primary 20 5", "32 restart_postgres @primary"
    )
    assert max(gap for _, gap in cluster.write_outages) > 5
    assert len(cluster.primaries) == 1


def test_late_exit_notification_does_not_affect_the_restarted_server() -> None:
    """Invariant 1: PostgreSQL was restarted in the meantime."""
    cluster = cluster_with(
        "30 late_end @primary 9 4", "33 kill_postgres @primary", until=45
    )
    old = primary_of(cluster)
    assert cluster.primaries == {old}
    rules = [step.step.rule for step in cluster.members[old].steps]
    assert rules.count("start_the_primary_again") == 1
    assert rules.count("postmaster_exited") == 0


def test_slow_stop_extends_the_outage() -> None:
    cluster = cluster_with("31 slow_stop @primary 20 5", "32 switchover -", until=45)
    assert max(gap for _, gap in cluster.write_outages) > 5
    assert len(cluster.primaries) == 1


def test_shutdown_checkpoint_does_not_outlast_the_lease() -> None:
    """Invariants 1 and 2: when the lease runs out, the daemon interrupts its shutdown
    and stops PostgreSQL immediately. It must issue that demotion only once.
    """
    cluster = cluster_with("31 slow_checkpoint @primary 90 80", until=33)
    old = primary_of(cluster)
    cluster.shut_down(old)
    cluster.partition(old, "store")
    cluster.members[old].steps.clear()
    cluster.run(40)
    assert not cluster.postgres[old].running
    assert primary_of(cluster) != old
    rules = [step.step.rule for step in cluster.members[old].steps]
    assert "interrupt" in rules
    assert rules.count("step_down_before_the_lease_ends") == 1


def test_before_a_switchover_a_slow_checkpoint_costs_no_writes() -> None:
    cluster = cluster_with(
        "31 slow_checkpoint @primary 20 5", "32 switchover -", until=36
    )
    old = primary_of(cluster)
    assert cluster.primaries == {old}
    cluster.run(9)
    assert cluster.primaries not in (set(), {old})
    assert all(gap < 3 for _, gap in cluster.write_outages)


def test_a_slot_is_made_before_its_member_streams() -> None:
    cluster = cluster_with()
    leader = primary_of(cluster)
    others = sorted(set(cluster.members) - {leader})
    assert sorted(cluster.postgres[leader].slots) == others
    assert all(cluster.postgres[name].slot_name == name for name in others)


def test_remote_clients_do_not_reach_a_mute_primary() -> None:
    """It still accepts writes from local clients until its lease expires."""
    cluster = cluster_with("31 mute @primary 15", until=50)
    assert max(gap for _, gap in cluster.write_outages) > 14
    assert len(cluster.acknowledged) > 300


def test_triggered_fault_waits_for_its_message() -> None:
    """The successor is frozen just as it issues the command to promote."""
    cluster = cluster_with(
        "31 kill_host @primary 90", "31:promote_postgres freeze_daemon @sender 15"
    )
    assert not cluster.injector.is_over
    assert [kind for _, kind, _ in cluster.injector.started] == ["kill_host"]
    cluster.run(25)
    (_, kind, (stopped,)) = cluster.injector.started[-1]
    assert kind == "freeze_daemon"
    assert cluster.dcs.keys.holder == stopped
    assert not cluster.primaries
    cluster.run(15)
    assert cluster.primaries == {stopped}


def test_response_to_a_frozen_daemon_is_received_when_it_resumes() -> None:
    cluster = cluster_with("31:leader_renewed freeze_daemon @sender 5", until=47)
    (started, _, (leader,)) = cluster.injector.started[-1]
    received_at = [
        recorded.received.at
        for recorded in cluster.members[leader].steps
        if isinstance(recorded.received.message, LeaderRenewed)
    ]
    assert not [at for at in received_at if started <= at < started + 5]
    assert [at for at in received_at if started + 5 <= at < started + 5.01]


def test_triggered_fault_expires_if_its_message_never_occurs() -> None:
    cluster = cluster_with("31:hand_over_leader kill_host @sender 5", until=70)
    waited = not cluster.injector.is_over
    cluster.run(10)
    assert waited
    assert cluster.injector.is_over
    assert cluster.injector.started == []


def test_all_keys_of_a_member_expire_together() -> None:
    """Like keys that are bound to one etcd lease."""
    cluster = cluster_with("35 kill_host @primary 60", until=34)
    leader = primary_of(cluster)
    seen: list[tuple[bool, bool]] = []
    cluster.dcs.watch(
        "x",
        lambda view: seen.append(
            (view.leader is None, leader not in {m.name for m in view.members})
        ),
    )
    cluster.run(40)
    gone = [one for one in seen if any(one)]
    assert gone[0] == (True, True)


def test_a_leader_key_that_was_deleted_is_taken_again_by_its_leader() -> None:
    cluster = cluster_with("35 delete_leader_key", until=34)
    leader = primary_of(cluster)
    cluster.run(6)
    assert cluster.primaries == {leader}
    assert cluster.dcs.keys.holder == leader


def test_daemon_is_restarted_even_if_its_shutdown_outlasts_the_fault() -> None:
    cluster = cluster_with("33 slow_stop @primary 9 20", "34 stop_daemon @primary 10")
    old = primary_of(cluster)
    cluster.run(10)
    assert cluster.members[old].daemon is not None
    assert cluster.members[old].incarnation == 1
    cluster.run(70)
    assert cluster.members[old].incarnation == 2
    assert cluster.postgres[old].running
