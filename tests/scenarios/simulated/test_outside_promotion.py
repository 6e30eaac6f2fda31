"""A standby that was promoted outside the cluster, and returns while there is no leader.

The safety invariants are checked after every simulated event.
"""

import pytest

from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import others, primary_of, run_until, running

pytestmark = pytest.mark.heavy


def promote_outside(world: SimulatedCluster) -> tuple[str, str, str]:
    """Promote a stopped standby. Return the leader, the other standby and that one."""
    leader = primary_of(world)
    standby, promoted = others(world, leader)
    world.kill_host(promoted)
    world.run(50)
    world.postgres[promoted].promote()
    world.postgres[promoted].crash()
    return leader, standby, promoted


@pytest.mark.parametrize("mode", ["quorum", "on"])
def test_synchronous_standby_is_elected(mode: str) -> None:
    """SYNC-01: the later timeline lacks the commits since the standby was stopped."""
    world = running(synchronous_mode=mode)
    leader, standby, promoted = promote_outside(world)
    world.kill_host(leader)
    world.start(promoted)
    run_until(world, lambda: bool(world.primaries), 40, "a leader")
    assert world.primaries == {standby}
    assert world.has_all_acknowledged(standby)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["quorum", "on"])
def test_restarted_standby_is_elected_because_no_member_has_a_later_term(mode):
    world = running(synchronous_mode=mode)
    leader, standby, promoted = promote_outside(world)
    world.kill_host(leader)
    world.kill_host(standby)
    world.start(promoted, standby)
    run_until(world, lambda: bool(world.primaries), 60, "a leader")
    assert world.primaries == {standby}


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["quorum", "on"])
def test_restarted_standby_waits_until_the_promoted_one_is_stopped(mode: str) -> None:
    """KNOW-06: without a trusted term record, the DCS may have been restored."""
    world = running(synchronous_mode=mode, protocol=0)
    leader, standby, promoted = promote_outside(world)
    world.kill_host(leader)
    world.kill_host(standby)
    world.start(promoted, standby)
    world.run(60)
    assert world.primaries == set()
    world.kill_host(promoted)
    run_until(world, lambda: bool(world.primaries), 40, "a leader")
    assert world.primaries == {standby}
