"""Standbys that stay connected but confirm no WAL, or confirm it late."""

import pytest

from regnal.replay.simulation.fault_effects import INJECTORS
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    primary_of,
    run_until,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

MODES = pytest.mark.parametrize("mode", ["quorum", "on"])


def successors(world: SimulatedCluster) -> tuple[str, ...]:
    assert world.dcs.keys.sync is not None
    return world.dcs.keys.sync.standbys


def longest_outage(world: SimulatedCluster, since: float) -> float:
    ended = (seconds for at, seconds in world.clients.outages if at > since)
    return max((world.clients.time_without_writes(world.now), *ended))


@MODES
@pytest.mark.parametrize(("takeover_after", "limit"), [(2, 4), (None, 5)])
@pytest.mark.parametrize("names", ["abc", "ab"])
def test_commits_go_on_while_replication_is_dropped(mode, takeover_after, limit, names):
    world = running(*names, synchronous_mode=mode, takeover_after=takeover_after)
    leader, since, listed = primary_of(world), world.now, successors(world)
    repair = INJECTORS["cut_replication"](world, (leader,), 0)
    world.run(21)
    assert not successors(world)
    repair()
    run_until(world, lambda: len(successors(world)) == len(listed), 3, "protected")
    assert longest_outage(world, since) <= limit
    assert primary_of(world) == leader


def test_commits_go_on_without_takeover_after_when_the_only_standby_is_lost():
    world = running("a", "b", synchronous_mode="on")
    since = world.now
    world.kill_host(*successors(world))
    world.run(15)
    assert longest_outage(world, since) <= 5


@MODES
def test_strict_mode_fails_over_after_replication_was_dropped(mode):
    world = running(
        synchronous_mode=mode, synchronous_mode_strict=True, takeover_after=2
    )
    leader = primary_of(world)
    INJECTORS["cut_replication"](world, (leader,), 0)
    world.run(25)
    assert world.clients.time_without_writes(world.now) > 24
    world.kill_host(leader)
    wait_for_another_primary(world, leader, within=35)
    world.check_nothing_is_lost(primary_of(world))


@MODES
def test_standby_that_falls_behind_a_bulk_load_is_kept(mode):
    world = running("a", "b", synchronous_mode=mode, takeover_after=2)
    since = world.now
    INJECTORS["thin_link"](world, (primary_of(world),), 2)
    INJECTORS["bulk_load"](world, (), 10)
    while world.now < since + 20:
        world.run(0.1)
        assert successors(world)
    assert longest_outage(world, since) > 5


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(4))
def test_standbys_are_synchronous_again_after_heavy_packet_loss(seed):
    world = running(synchronous_mode="quorum", takeover_after=2, seed=seed)
    repair = INJECTORS["lossy_network"](world, (primary_of(world),), 0.4)
    world.run(30)
    repair()
    world.run(3)
    run_until(world, lambda: bool(world.primaries), 45, "a primary")
    run_until(world, lambda: bool(successors(world)), 20, "a successor")
    world.check_nothing_is_lost(primary_of(world))
