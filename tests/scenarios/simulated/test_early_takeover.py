"""Early takeover costs no availability when a standby or the DCS is lost."""

from typing import Any

import pytest

from regnal.actors.shared.early_takeover import (
    EarlyTakeoverStatus,
    early_takeover_status,
)
from regnal.messages.cluster import ClusterView
from regnal.messages.fencing import GuardFailed
from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.run import RunResult, RunSpec, simulate
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    clear_recorded_steps,
    others,
    primary_of,
    rules_of,
    run_until,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

SETTINGS: dict[str, Any] = {
    "synchronous_mode": "quorum",
    "takeover_after": 2.0,
    "protocol": PROTOCOL,
}


def run(*faults: str, names: str = "abc", **settings: Any) -> RunResult:
    schedule = sort_faults(map(parse_fault, faults))
    result = simulate(RunSpec(tuple(names), 1, schedule, {**SETTINGS, **settings}))
    assert not result.has_failed, result.reason
    return result


def longest_outage(result: RunResult) -> float:
    return max((outage.duration for outage in result.outages), default=0.0)


def permits_takeover(world: SimulatedCluster) -> bool:
    sync = world.dcs.keys.sync
    return sync is not None and sync.takeover_after is not None


def test_primary_in_failsafe_mode_outlives_its_leader_key() -> None:
    """TAKE-18"""
    result = run("44 cut_from_store @primary 70", failsafe_mode=True)
    assert (result.ended_terms, result.outages) == (0, ())


@pytest.mark.slow
def test_primary_in_failsafe_mode_is_replaced_when_it_loses_its_standbys_too() -> None:
    """TAKE-18: invariants 1 and 4 hold."""
    result = run(
        "44 cut_from_store @primary 100",
        "84 cut_from_peers @primary 60",
        failsafe_mode=True,
    )
    assert (result.promotions, result.lost) == (1, 0)


@pytest.mark.slow
@pytest.mark.parametrize("names", ["ab", "abc"])
@pytest.mark.parametrize("grant", ["known", "assumed after a restart"])
def test_failsafe_grant_does_not_delay_a_takeover(grant: str, names: str) -> None:
    """TAKE-22"""
    world = running(*names, failsafe_mode=True, **SETTINGS)
    leader = primary_of(world)
    world.run(15)
    if grant == "known":
        world.partition_dcs()
        world.run(50)
        world.heal()
    else:
        for name in others(world, leader):
            world.kill_daemon(name)
            world.start(name)
    world.run(12)
    assert permits_takeover(world)
    world.kill_host(leader)
    wait_for_another_primary(world, leader, within=5)


@pytest.mark.slow
def test_takeover_without_a_response_ends_the_failsafe_grant() -> None:
    """TAKE-22"""
    world = running(*"abc", failsafe_mode=True, ttl=60, **SETTINGS)
    leader = primary_of(world)
    world.run(15)
    world.partition_dcs()
    world.run(70)
    world.heal()
    world.run(12)
    assert permits_takeover(world)
    world.kill_host(leader)
    world.run(1)
    world.network.slow[DCS_ENDPOINT] = 0.05
    run_until(world, lambda: world.dcs.keys.holder != leader, 5, "a takeover")
    successor = world.dcs.keys.holder
    assert successor is not None
    clear_recorded_steps(world)
    world.network.one_way.add((DCS_ENDPOINT, successor))
    world.run(0.5)
    world.heal()
    wait_for_another_primary(world, leader, within=25)
    assert primary_of(world) == successor
    rules = rules_of(world, successor)
    assert "acquire_the_lease_to_continue" in rules
    assert "leave_the_lease_to_a_primary_without_a_store" not in rules


@pytest.mark.slow
def test_leader_with_a_slow_dcs_survives_the_loss_of_all_heartbeats() -> None:
    """TAKE-23: the time suffices for one DCS request, but not for two."""
    world = running(*"abc", **SETTINGS)
    leader = primary_of(world)
    world.run(15)
    assert permits_takeover(world)
    world.network.slow[DCS_ENDPOINT] = 0.17
    for name in others(world, leader):
        world.partition(leader, name)
    world.run(5)
    assert not permits_takeover(world)
    assert "step_down_before_the_standbys_take_over" not in rules_of(world, leader)


@pytest.mark.slow
@pytest.mark.parametrize("cut_at", [62, 68])
def test_takeover_from_a_primary_in_failsafe_mode_is_safe(cut_at: int) -> None:
    """TAKE-22: invariants 1 and 4 hold before and after the leader key expires."""
    result = run(
        "44 cut_from_store @primary 80",
        f"{cut_at} cut_from_peers @primary 50",
        failsafe_mode=True,
    )
    assert (result.promotions, result.lost) == (1, 0)


@pytest.mark.slow
def test_primary_without_the_dcs_survives_a_restart_of_its_only_standby() -> None:
    """TAKE-18"""
    result = run(
        "43 slow_start @sync 20 5",
        "44 store_down 50",
        "48 kill_postgres @sync",
        names="ab",
        failsafe_mode=True,
    )
    assert result.ended_terms == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "names"),
    [("44 kill_host @sync 30", "ab"), ("44 cut_from_peers @primary 30", "abc")],
)
def test_commits_do_not_wait_long_for_lost_standbys(fault: str, names: str) -> None:
    """TAKE-20"""
    result = run(fault, names=names)
    assert result.ended_terms == 0
    assert longest_outage(result) < 3.5


@pytest.mark.parametrize("is_idle", [False, True])
def test_leader_lost_two_seconds_after_a_standby_is_replaced(is_idle: bool) -> None:
    """TAKE-20"""
    world = running(**SETTINGS)
    leader = primary_of(world)
    world.clients.is_writing = not is_idle
    world.run(3)
    world.kill_host(others(world, leader)[0])
    world.run(2.5)
    world.kill_host(leader)
    wait_for_another_primary(world, leader, within=5)


@pytest.mark.slow
def test_standby_whose_daemon_is_down_stays_synchronous() -> None:
    """TAKE-10, TAKE-20: it still confirms WAL, but no takeover is promised."""
    world = running(**SETTINGS)
    standbys = others(world, primary_of(world))
    world.kill_daemon(standbys[0])
    world.run(8)
    sync = world.dcs.keys.sync
    assert sync is not None
    assert (sync.standbys, sync.takeover_after) == (standbys, None)


@pytest.mark.slow
def test_leader_that_cannot_receive_leaves_its_standbys_in_the_key() -> None:
    """TAKE-20: its writes still reach the DCS, and would prevent the takeover."""
    result = run("44 deafen @primary 60", takeover_after=12.0)
    assert longest_outage(result) < 15


@pytest.mark.slow
def test_no_takeover_is_promised_while_the_standbys_cannot_exchange_votes() -> None:
    """TAKE-10"""
    world = running(**SETTINGS)
    assert permits_takeover(world)
    world.partition(*others(world, primary_of(world)))
    run_until(world, lambda: not permits_takeover(world), 5, "the revocation")
    world.run(15)
    assert not permits_takeover(world)
    world.heal()
    run_until(world, lambda: permits_takeover(world), 5, "the permission")


@pytest.mark.slow
@pytest.mark.parametrize("latency", [0.7, 1.0])
def test_switchover_is_not_reverted_because_the_dcs_is_slow(latency: float) -> None:
    """TAKE-14: the successor's claim of `sync` takes longer than `takeover_after`."""
    world = running(**SETTINGS)
    leader = primary_of(world)
    candidate = others(world, leader)[-1]
    world.network.slow["store"] = latency
    world.run(15)
    world.request_switchover(leader, candidate)
    world.run(30)
    assert primary_of(world) == candidate


@pytest.mark.slow
def test_lease_is_taken_back_from_a_successor_whose_postgres_hangs() -> None:
    """TAKE-14: the server hangs while its daemon waits for the first standbys."""
    world = running(**SETTINGS)
    leader = primary_of(world)
    first_standby, candidate = others(world, leader)
    world.partition(candidate, first_standby)
    clear_recorded_steps(world)
    world.request_switchover(leader, candidate)
    run_until(
        world,
        lambda: "want_fencing_before_the_promotion" in rules_of(world, candidate),
        10,
        "the acquisition",
    )
    world.run(0.3)
    world.postgres[candidate].frozen = True
    run_until(world, lambda: world.primaries == {leader}, 10, "the former leader")
    assert "claim_the_sync_key" not in rules_of(world, candidate)
    world.check_nothing_is_lost(leader)


@pytest.mark.slow
@pytest.mark.parametrize("end", ["leader returns", "voter returns", "lease expires"])
def test_standby_publishes_that_it_waits_for_an_unresponsive_leader(end: str) -> None:
    world = running(**SETTINGS)
    run_until(world, lambda: permits_takeover(world), 30, "permission to take over")
    leader = primary_of(world)
    voter, standby = others(world, leader)

    def view() -> ClusterView:
        daemon = world.members[standby].daemon
        assert daemon is not None
        cluster: ClusterView = daemon.member.states["election"].cluster
        return cluster

    def problem() -> str:
        member = view().member(standby)
        assert member is not None
        return member.trouble or ""

    world.kill_daemon(voter)
    world.suspend_host(leader)
    run_until(world, lambda: "receives no heartbeats" in problem(), 6, "the reason")
    assert early_takeover_status(view()).after is None

    if end == "lease expires":
        run_until(world, lambda: "too few voters" in problem(), 35, "the next reason")
        return
    if end == "leader returns":
        world.resume_host(leader)
    else:
        world.start(voter)
    run_until(world, lambda: not problem(), 10, "the withdrawal of the reason")


def reported_takeover(world: SimulatedCluster) -> EarlyTakeoverStatus:
    daemon = world.members[primary_of(world)].daemon
    assert daemon is not None
    return early_takeover_status(daemon.member.states["election"].cluster)


@pytest.mark.slow
@pytest.mark.parametrize(("unfenced", "after"), [(1, 2.0), (2, None)])
def test_takeover_is_reported_only_if_a_standby_can_be_fenced(
    unfenced: int, after: float | None
) -> None:
    world = running(**SETTINGS)
    run_until(world, lambda: permits_takeover(world), 30, "permission to take over")
    for name in others(world, primary_of(world))[:unfenced]:
        member = world.members[name]
        assert member.daemon is not None
        member.emit(member.daemon, "guard", GuardFailed(error="no memory"), None)
    world.run(1)
    status = reported_takeover(world)
    assert status.after == after
    assert ("the guard failed: no memory" in status.blocker) == (after is None)


@pytest.mark.slow
def test_takeover_is_not_reported_while_the_policy_suspends_failovers() -> None:
    world = running(min_time_between_failovers=120, primary_start_timeout=0, **SETTINGS)
    run_until(world, lambda: permits_takeover(world), 30, "permission to take over")
    old = primary_of(world)
    world.kill_postgres(old)
    wait_for_another_primary(world, old, within=10)
    world.run(40)
    assert permits_takeover(world)
    assert "automatic failover is suspended" in reported_takeover(world).blocker
    run_until(world, lambda: reported_takeover(world).after == 2.0, 120, "the release")


@pytest.mark.parametrize("latency", [0.3, 0.5])
def test_timeout_grows_while_the_dcs_is_too_slow_to_forbid_a_takeover(latency):
    """TAKE-24"""
    world = running("a", "b", **SETTINGS)
    leader = primary_of(world)
    (other,) = others(world, leader)
    world.network.slow[DCS_ENDPOINT] = latency
    world.run(30)
    assert world.dcs.keys.sync.takeover_after >= 12 * latency
    clear_recorded_steps(world)
    world.kill_daemon(other)
    world.run(15)
    assert "step_down_before_the_standbys_take_over" not in rules_of(world, leader)
    assert world.primaries == {leader}
    world.network.heal()
    world.start(other)
    world.run(40)
    assert world.dcs.keys.sync.takeover_after == 3.0


@pytest.mark.parametrize("wait", [20.0, 21.2])
def test_shorter_timeout_does_not_fence_a_healthy_primary(wait):
    """TAKE-24: the last heartbeat can be older than the new timeout."""
    world = running("a", "b", "c", **{**SETTINGS, "takeover_after": 20.0})
    leader = primary_of(world)
    world.run(wait)
    assert world.dcs.keys.sync.takeover_after == 20.0
    world.configure(takeover_after=1.0)
    world.run(5)
    assert (world.fenced, world.primaries) == ([], {leader})
    assert world.dcs.keys.sync.takeover_after == 1.0


def test_standby_that_misses_a_longer_timeout_keeps_confirming_commits():
    """Without the DCS, the standby still expects heartbeats within the former timeout."""
    world = running("a", "b", **{**SETTINGS, "ttl": 60})
    leader = primary_of(world)
    (other,) = others(world, leader)
    world.run(3)
    world.partition(other, DCS_ENDPOINT)
    world.run(0.5)
    world.configure(takeover_after=20.0)
    for _ in range(20):
        acknowledged = len(world.acknowledged)
        world.run(1)
        assert len(world.acknowledged) > acknowledged
    assert world.dcs.keys.sync.takeover_after == 30.0


def test_timeout_is_not_shortened_while_acknowledgments_are_late():
    world = running("a", "b", **{**SETTINGS, "takeover_after": 6.0})
    leader = primary_of(world)
    (other,) = others(world, leader)
    world.network.slow[DCS_ENDPOINT] = 0.1
    world.run(5)
    standbys = world.heartbeats[leader]._session.standbys
    last = standbys.quorum_acknowledged_at
    run_until(world, lambda: standbys.quorum_acknowledged_at > last, 3, "a heartbeat")
    world.kill_daemon(other)
    world.run(4.4)
    world.configure(takeover_after=4.0)
    world.run(8)
    assert "step_down_before_the_standbys_take_over" not in rules_of(world, leader)


def test_standby_without_space_for_a_promotion_leaves_the_takeover_to_another():
    world = running("a", "b", "c", **SETTINGS)
    leader = primary_of(world)
    full, healthy = sorted(others(world, leader))
    world.hosts[full].disk_is_full = True
    world.run(12)
    world.kill_host(leader)
    wait_for_another_primary(world, leader, within=6)
    assert primary_of(world) == healthy


@pytest.mark.parametrize("at", [44.0, 44.3, 44.6, 44.9])
def test_leader_survives_a_host_stall_that_ends_before_the_guards_deadline(at):
    result = run(f"{at} suspend_host @primary 6.9", takeover_after=10.0)
    assert (result.ended_terms, result.promotions) == (0, 0)
