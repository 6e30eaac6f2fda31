"""Synchronous mode in virtual time: nothing that was acknowledged is ever lost."""

from typing import Any

import pytest

from regnal.messages.base import MemberName
from regnal.messages.postgres import CheckpointPostgres
from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.fault_effects import INJECTORS
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.network import DCS_ENDPOINT, OUTSIDE
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_failover_and_rejoin,
    assert_stable,
    others,
    primary_of,
    run_until,
    running,
    step_until,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

MODES = pytest.mark.parametrize("mode", ["on", "quorum"])


def synchronous(mode: str = "on", **settings: Any) -> SimulatedCluster:
    """A cluster whose `sync` key names a standby."""
    world = running(synchronous_mode=mode, **settings)
    world.run(15)
    assert standbys_of(world)
    return world


def standbys_of(world: SimulatedCluster) -> tuple[str, ...]:
    assert world.dcs.keys.sync is not None
    assert world.dcs.keys.sync.leader == primary_of(world)
    return world.dcs.keys.sync.standbys


@pytest.mark.slow_cases
@MODES
@pytest.mark.parametrize("seed", range(3))
def test_failover_promotes_a_standby_with_all_commits(mode: str, seed: int) -> None:
    """Covers safety invariant 4."""
    world = synchronous(mode, seed=seed)
    old = primary_of(world)
    allowed = standbys_of(world)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=31)
    assert primary_of(world) in allowed
    world.check_nothing_is_lost(primary_of(world))
    world.start(old)
    world.run(40)
    assert_stable(world)
    assert standbys_of(world)


@pytest.mark.slow
@MODES
def test_leader_that_exits_after_a_crash_is_replaced_quickly(mode: str) -> None:
    """Covers safety invariant 4."""
    world = synchronous(mode, takeover_after=2.0)
    old = primary_of(world)
    world.kill_postgres(old)
    world.shut_down(old)
    wait_for_another_primary(world, old, within=4)
    world.check_nothing_is_lost(primary_of(world))
    world.start(old)
    world.run(40)
    assert_stable(world)


@pytest.mark.slow
def test_shutdown_during_the_restart_after_a_crash_keeps_commits_synchronous() -> None:
    """Covers invariant 4."""
    world = synchronous()
    old = primary_of(world)
    world.hosts[old].extra_delays[CheckpointPostgres] = 3.0
    world.kill_postgres(old)
    run_until(world, lambda: world.postgres[old].starting, 5, "the restart")
    world.shut_down(old)
    wait_for_another_primary(world, old, within=40)
    world.check_nothing_is_lost(primary_of(world))


@pytest.mark.slow
@MODES
def test_frozen_primary_is_replaced_quickly(mode: str) -> None:
    """Covers safety invariant 4."""
    world = synchronous(mode, takeover_after=2.0, frozen_after=2)
    old = primary_of(world)
    INJECTORS["freeze_postgres"](world, (old,), 0)
    wait_for_another_primary(world, old, within=4)
    world.check_nothing_is_lost(primary_of(world))


def assert_only_leads(world: SimulatedCluster, name: MemberName) -> None:
    """Assert that there is no leader until this member returns, and that nothing is
    lost.
    """
    assert world.primaries == set()
    world.start(name)
    world.run(40)
    assert world.primaries == {name}
    world.check_nothing_is_lost(name)


def test_member_outside_the_sync_key_is_not_promoted() -> None:
    """SYNC-01, P-SYNC-01: the leader and its synchronous standby are both gone."""
    world = synchronous()
    old = primary_of(world)
    (sync,) = standbys_of(world)
    world.kill_host(sync)
    world.kill_host(old)
    world.run(120)
    assert_only_leads(world, sync)


def test_isolated_former_leader_does_not_act_on_stale_state() -> None:
    """TAKE-08, invariant 4: meanwhile another member was leader and failed with its
    standby.
    """
    world = synchronous("quorum", takeover_after=2.0)
    old = primary_of(world)
    cuts = {
        frozenset((old, other))
        for other in (*others(world, old), DCS_ENDPOINT, OUTSIDE)
    }
    world.network.cut |= cuts
    wait_for_another_primary(world, old, within=5)
    new = primary_of(world)
    run_until(world, lambda: bool(standbys_of(world)), 20, "a synchronous standby")
    (standby,) = standbys_of(world)
    world.run(5)
    world.kill_host(new)
    world.kill_host(standby)
    world.run(31)
    world.network.cut -= cuts
    world.run(60)
    assert_only_leads(world, standby)


@pytest.mark.slow
def test_member_elected_on_stale_state_releases_the_lease() -> None:
    """SYNC-15, invariant 4: a standby loses the DCS while there is no leader. The
    leader returns and chooses another standby. Both have failed when the DCS is
    reachable again.
    """
    world = synchronous(seed=3)
    old = primary_of(world)
    (standby,) = standbys_of(world)
    (other,) = others(world, old, standby)
    world.kill_host(old)
    run_until(world, lambda: world.dcs.keys.holder is None, 31, "a free leader key")
    cut = frozenset((standby, DCS_ENDPOINT))
    run_until(
        world,
        lambda: world.members[standby].daemon.member.states["election"].leader is None,
        1,
        "the standby to hear of it",
    )
    world.network.cut.add(cut)
    world.start(old)
    run_until(world, lambda: bool(world.primaries), 60, "the former leader again")
    assert world.primaries == {old}
    run_until(world, lambda: standbys_of(world) == (other,), 60, "another standby")
    world.run(5)
    world.kill_host(old)
    world.kill_host(other)
    world.run(31)
    world.network.cut.discard(cut)
    world.run(60)
    assert_only_leads(world, other)


def test_manual_failover_to_asynchronous_member_is_allowed() -> None:
    """P-SYNC-02: the administrator accepts the possible data loss."""
    world = synchronous()
    old = primary_of(world)
    (sync,) = standbys_of(world)
    (other,) = others(world, old, sync)
    world.kill_host(sync)
    world.kill_host(old)
    world.request_switchover(None, other)
    world.run(60)
    assert world.primaries == {other}


def test_a_switchover_to_an_asynchronous_member_is_refused() -> None:
    world = synchronous()
    leader = primary_of(world)
    (other,) = others(world, leader, *standbys_of(world))
    world.request_switchover(leader, other)
    world.run(30)
    assert primary_of(world) == leader
    assert world.dcs.keys.failover is None


@MODES
def test_a_switchover_loses_nothing(mode: str) -> None:
    world = synchronous(mode)
    old = primary_of(world)
    world.request_switchover(old, None)
    wait_for_another_primary(world, old, within=5)
    world.check_nothing_is_lost(primary_of(world))
    world.run(40)
    assert_stable(world)
    assert standbys_of(world)


@pytest.mark.slow_cases
@MODES
def test_switchover_to_a_member_with_a_full_disk_leaves_a_primary(mode: str) -> None:
    world = synchronous(mode)
    old, candidate = primary_of(world), standbys_of(world)[0]
    world.hosts[candidate].disk_is_full = True
    world.request_switchover(old, candidate)
    world.run(15)
    assert primary_of(world) != candidate
    assert world.postgres[primary_of(world)].accepts_writes
    world.check_nothing_is_lost(primary_of(world))


def test_a_switchover_in_a_pause_does_not_promote_a_candidate_that_is_behind() -> None:
    faults = (
        "40 pause 30",
        "44 slow_checkpoint @primary 20 2",
        "45 switchover @standby",
        "45.5 cut_pair @primary,@standby 8",
    )
    schedule = sort_faults(map(parse_fault, faults))
    timers = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5, "protocol": PROTOCOL}
    settings = {**timers, "synchronous_mode": "quorum"}
    run = simulate(RunSpec(("a", "b", "c"), 1, schedule, settings))
    assert not run.has_failed, run.reason
    assert run.promotions == 1


def test_failed_synchronous_standby_is_replaced() -> None:
    world = synchronous()
    leader = primary_of(world)
    (sync,) = standbys_of(world)
    world.kill_host(sync)
    world.run(60)
    assert primary_of(world) == leader
    assert standbys_of(world) == others(world, leader, sync)
    before = len(world.acknowledged)
    world.run(5)
    assert len(world.acknowledged) > before


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(3))
def test_unresponsive_standby_is_replaced_before_the_leader_fails(
    seed: int,
) -> None:
    """SYNC-01, SYNC-13: its WAL sender looks alive for a minute. The key is never
    empty.
    """
    world = synchronous(seed=seed, loop_wait=2, ttl=20, retry_timeout=5)
    old = primary_of(world)
    (sync,) = standbys_of(world)
    (other,) = others(world, old, sync)
    for peer in (old, other, "store"):
        world.partition(sync, peer)

    def is_replaced() -> bool:
        assert standbys_of(world)
        return standbys_of(world) == (other,)

    run_until(world, is_replaced, within=4.5, description="another synchronous standby")
    world.kill_host(old)
    wait_for_another_primary(world, old, within=21)
    assert world.primaries == {other}
    world.check_nothing_is_lost(other)


@pytest.mark.slow
def test_without_standbys_the_mode_degrades_unless_strict() -> None:
    for strict in (False, True):
        world = synchronous(synchronous_mode_strict=strict)
        for name in others(world, primary_of(world)):
            world.kill_host(name)
        world.run(90)
        before = len(world.acknowledged)
        world.run(5)
        assert (len(world.acknowledged) == before) == strict


def test_a_crashed_leader_that_comes_back_ahead_leads_again() -> None:
    """SYNC-11, P-ELEC-11: no timeline is spent."""
    world = synchronous()
    leader = primary_of(world)
    timeline = world.postgres[leader].timeline
    world.kill_postgres(leader)
    world.run(30)
    assert primary_of(world) == leader
    assert world.postgres[leader].timeline == timeline
    world.check_nothing_is_lost(leader)


def test_sync_key_is_rewritten_after_dcs_wipe() -> None:
    world = synchronous()
    leader = primary_of(world)
    world.dcs.wipe()
    world.run(60)
    assert primary_of(world) == leader
    assert standbys_of(world)


@pytest.mark.slow_cases
@MODES
@pytest.mark.parametrize("takeover_after", [None, 2.0])
@pytest.mark.parametrize("problem", ["no second start", "full disk"])
def test_a_standby_replaces_a_primary_that_stays_down(
    mode: str, takeover_after: float | None, problem: str
) -> None:
    """SYNC-21: the key names it still."""
    timeout = 0 if problem == "no second start" else 300
    world = synchronous(
        mode, takeover_after=takeover_after, primary_start_timeout=timeout
    )
    old = primary_of(world)
    world.hosts[old].disk_is_full = problem == "full disk"
    world.kill_postgres(old)
    wait_for_another_primary(world, old, within=5)
    world.hosts[old].disk_is_full = False
    world.run(40)
    assert_stable(world)


def test_failover_with_upper_case_member_names() -> None:
    world = running("PG-a", "PG-b", "PG-c", synchronous_mode="quorum", takeover_after=2)
    assert_failover_and_rejoin(world, within=5)


def restart_without_standbys(world: SimulatedCluster) -> MemberName:
    """Kill the primary, and let it restart while no standby can reconnect."""
    leader = primary_of(world)
    standbys = others(world, leader)
    world.kill_postgres(leader)
    step_until(world, lambda: not any(world.postgres[n].streaming for n in standbys))
    for name in standbys:
        world.partition(leader, name)
    run_until(world, lambda: leader in world.primaries, 10, "the restart")
    return leader


@MODES
def test_a_primary_that_is_lost_just_after_its_restart_is_replaced(mode: str) -> None:
    """SYNC-21: the key still names a standby, and no commit was acknowledged without it."""
    world = synchronous(mode)
    old = restart_without_standbys(world)
    world.run(0.8)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=35)
    world.check_nothing_is_lost(primary_of(world))


@MODES
def test_a_restarted_primary_commits_without_standbys_that_do_not_reconnect(
    mode: str,
) -> None:
    world = synchronous(mode)
    restart_without_standbys(world)
    before = len(world.acknowledged)
    run_until(world, lambda: len(world.acknowledged) > before, 2, "a commit")
    assert standbys_of(world) == ()
