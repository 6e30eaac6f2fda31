"""Diverged members during and after a pause."""

import pytest

from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    others,
    phases_of,
    primary_of,
    run_until,
    running,
)

pytestmark = pytest.mark.heavy


def leave_a_primary_behind(world: SimulatedCluster) -> str:
    """Kill the primary's host while it has unreplicated rows, and wait for the
    failover.
    """
    old = primary_of(world)
    for name in others(world, old):
        world.partition(old, name)
    world.run(1)
    world.kill_host(old)
    world.run(40)
    world.heal()
    return old


def test_a_rewound_member_that_is_stopped_in_pause_stays_stopped() -> None:
    """RWD-19, P-PG-13: the rewind is over and done with."""
    world = running(use_pg_rewind=True)
    old = leave_a_primary_behind(world)
    world.start(old)
    world.run(40)
    assert_stable(world)
    assert "rewinding" in phases_of(world, old)

    world.configure(paused=True)
    world.run(5)
    clear_recorded_steps(world)
    world.kill_postgres(old)
    world.run(90)

    assert not world.postgres[old].running
    assert set(phases_of(world, old)) == {"stopped"}


@pytest.mark.slow
@pytest.mark.parametrize("use_pg_rewind", [True, False])
def test_in_pause_a_member_that_diverged_is_not_started_again_and_again(
    use_pg_rewind: bool,
) -> None:
    """RWD-20: whether it could be rewound or not."""
    world = running(use_pg_rewind=use_pg_rewind)
    old = leave_a_primary_behind(world)
    world.configure(paused=True)
    world.run(5)
    clear_recorded_steps(world)

    world.start(old)
    world.run(120)

    assert phases_of(world, old).count("starting") <= 1
    assert len(phases_of(world, old)) < 10
    assert old not in world.primaries


def test_member_promoted_manually_in_pause_is_rewound_after_resume(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """P-RWD-09: a primary without the lease is demoted and rejoins as a replica."""
    world = running(use_pg_rewind=True)
    leader = primary_of(world)
    standby = others(world, leader)[0]
    world.configure(paused=True)
    world.run(5)
    with monkeypatch.context() as second_primary:
        # The administrator violates invariant 1 until the pause ends.
        second_primary.setattr(world, "check_invariants", lambda: None)
        world.postgres[standby].promote()
        world.observe(standby)
        world.run(20)
        assert world.primaries == {leader, standby}
        clear_recorded_steps(world)
        world.configure(paused=False)
        run_until(world, lambda: world.primaries == {leader}, 15, "one primary")
    world.run(60)

    assert_stable(world)
    assert primary_of(world) == leader
    assert "rewinding" in phases_of(world, standby)


def test_replaced_primary_does_not_lead_during_a_pause() -> None:
    """PAUSE-03: its successor would be rewound to it after the pause."""
    world = running(use_pg_rewind=True)
    former = primary_of(world)
    for name in others(world, former):
        world.partition(former, name)
    world.kill_daemon_and_guard(former)
    run_until(world, lambda: len(world.primaries) == 2, 60, "a failover")
    (successor,) = world.primaries - {former}
    world.run(10)
    world.configure(paused=True)
    world.run(15)
    world.kill_postgres(successor)
    world.run(15)
    world.heal()
    world.start(former)
    world.run(15)
    assert world.primaries == {former}
    assert world.dcs.keys.lock is None
    world.configure(paused=False)
    world.run(90)
    assert_stable(world)
    assert primary_of(world) != former
