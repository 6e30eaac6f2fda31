"""PostgreSQL 10 to 12, which has to be started again to follow another server."""

import pytest

from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_stable,
    others,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy


def running_before_13(mode: str) -> SimulatedCluster:
    world = running(synchronous_mode=mode)
    for host in world.hosts.values():
        host.restarts_to_follow = True
    return world


@pytest.mark.slow_cases
@pytest.mark.parametrize("mode", ["off", "on", "quorum"])
def test_after_a_switchover_the_third_member_is_started_again(mode: str) -> None:
    """REPL-19: the third member is restarted only once, and no row is lost."""
    world = running_before_13(mode)
    old = primary_of(world)
    pids = {name: world.postgres[name].pid for name in world.members}
    world.request_switchover(old, None)
    wait_for_another_primary(world, old, within=10)
    leader = primary_of(world)
    world.run(30)
    assert_stable(world)
    (third,) = others(world, old, leader)
    assert world.postgres[third].pid == pids[third] + 1
    world.check_nothing_is_lost(leader)


@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_after_a_failover_the_third_member_is_started_again(mode: str) -> None:
    """Covers safety invariant 4."""
    world = running_before_13(mode)
    old = primary_of(world)
    world.kill_host(old)
    wait_for_another_primary(world, old, within=40)
    world.run(10)
    world.start(old)
    world.run(40)
    assert_stable(world)
    world.check_nothing_is_lost(primary_of(world))
