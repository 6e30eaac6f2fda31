"""Bootstrapping a cluster, joining it, and restarting daemons."""

import pytest

from regnal.actors.registry import ACTORS
from regnal.replay.simulation.world import SimulatedCluster
from tests.examples import slow_after
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    others,
    phases_of,
    primary_of,
    rules_of,
    run_until,
    running,
)

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("seed", slow_after(range(4), 2))
def test_one_of_three_creates_the_cluster_and_the_others_join(seed: int) -> None:
    world = running(seed=seed)
    leader = primary_of(world)
    assert_stable(world)
    assert "bootstrap_the_cluster" in rules_of(world, leader)
    for name in others(world, leader):
        assert "bootstrap_the_cluster" not in rules_of(world, name)
        assert "clone_this_member" in rules_of(world, name)
    assert world.dcs.keys.initialize == "7301234567890123456"


def test_nofailover_member_does_not_bootstrap() -> None:
    world = SimulatedCluster(("a", "b"), ACTORS, tags={"nofailover": True})
    world.start()
    world.run(60)
    assert world.primaries == set()
    assert world.dcs.keys.initialize is None


def test_late_member_joins() -> None:
    world = SimulatedCluster(("a", "b"), ACTORS)
    world.start("a")
    world.start_traffic()
    world.run(20)
    assert world.primaries == {"a"}
    world.start("b")
    run_until(world, lambda: world.postgres["b"].streaming, 20, "b streams")
    assert_stable(world)


def test_restarted_daemon_adopts_its_running_primary() -> None:
    """OPS: there is no PostgreSQL restart, leader change or client outage."""
    world = running()
    leader = primary_of(world)
    pid, timeline = world.postgres[leader].pid, world.postgres[leader].timeline
    world.write_outages.clear()
    clear_recorded_steps(world)
    world.kill_daemon(leader)
    world.run(5)
    world.start(leader)
    world.run(60)
    assert primary_of(world) == leader
    assert world.postgres[leader].pid == pid
    assert world.postgres[leader].timeline == timeline
    assert world.write_outages == []
    assert world.fenced == []
    assert phases_of(world, leader) == ["primary"]
    assert "acquire_the_lease_to_continue" in rules_of(world, leader)


def test_all_daemons_restart_in_pause_and_nothing_happens() -> None:
    """OPS-09, PAUSE-16: an upgrade of the daemons."""
    world = running()
    leader = primary_of(world)
    pids = {name: server.pid for name, server in world.postgres.items()}
    world.configure(paused=True)
    world.run(5)
    for name in world.members:
        world.shut_down(name)
    world.run(40)
    assert world.primaries == {leader}
    for name in world.members:
        world.kill_daemon(name)
        world.start(name)
    world.run(20)
    world.configure(paused=False)
    world.run(60)
    assert_stable(world)
    assert primary_of(world) == leader
    assert pids == {name: server.pid for name, server in world.postgres.items()}


def test_members_wait_for_the_dcs_at_startup() -> None:
    world = SimulatedCluster(("a", "b"), ACTORS)
    world.partition_dcs()
    world.start()
    world.start_traffic()
    world.run(60)
    assert world.primaries == set()
    world.heal()
    world.run(30)
    assert_stable(world)
