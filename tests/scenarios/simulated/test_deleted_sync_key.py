"""A `sync` key that is deleted while there is no leader. Covers requirement KNOW-13."""

import json

import pytest

from regnal.replay.simulation.world import SimulatedCluster
from tests.examples import slow_after
from tests.scenarios.simulated.builders import (
    assert_stable,
    others,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

SETTINGS = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5, "use_pg_rewind": True}
MODES = slow_after(["on", "quorum"], 1)


def lose_zone(mode: str) -> tuple[SimulatedCluster, str, str, str]:
    """Return a cluster that has lost its leader, its synchronous standby and the key, the names
    of those two members, and the member that lags.
    """
    world = running(synchronous_mode=mode, **SETTINGS)
    leader, standby = primary_of(world), world.dcs.keys.sync.standbys[0]
    (lagging,) = others(world, leader, standby)
    world.partition(leader, lagging)
    world.run(3)
    world.kill_host(leader)
    world.kill_host(standby)
    assert not world.has_all_acknowledged(lagging)
    world.dcs.delete_sync_key()
    return world, leader, standby, lagging


@pytest.mark.parametrize("mode", MODES)
def test_excluded_member_waits_for_a_permitted_one_even_after_a_restart(mode):
    world, leader, standby, lagging = lose_zone(mode)
    world.run(30)
    world.kill_daemon(lagging)
    world.run(1)
    world.start(lagging)
    world.run(40)
    assert not world.primaries
    status = json.dumps(json.loads(world.get_status_document(lagging)))
    assert "the sync key is missing" in status
    assert f"one of {', '.join(sorted((leader, standby)))}" in status

    world.start(standby)
    wait_for_another_primary(world, leader, 15)
    assert world.primaries == {standby}
    world.repair_all()
    world.run(40)
    assert_stable(world)


@pytest.mark.parametrize("mode", MODES)
def test_manual_failover_overrides_the_deleted_key(mode):
    world, leader, _, lagging = lose_zone(mode)
    world.run(30)
    world.request_switchover(None, lagging)
    wait_for_another_primary(world, leader, 5)


@pytest.mark.parametrize("mode", MODES)
def test_turning_synchronous_mode_off_overrides_the_deleted_key(mode):
    world, leader, _, _ = lose_zone(mode)
    world.run(30)
    world.edit_configuration(synchronous_mode="off")
    wait_for_another_primary(world, leader, 5)
    world.run(10)
    assert world.dcs.keys.sync.leader is None


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("names", slow_after(["abc", "ab"], 1))
def test_deleted_key_does_not_delay_a_failover(mode, names):
    world = running(*names, synchronous_mode=mode, **SETTINGS)
    leader = primary_of(world)
    world.kill_host(leader)
    world.dcs.delete_sync_key()
    wait_for_another_primary(world, leader, SETTINGS["ttl"] + 1)


def test_member_with_an_outdated_copy_yields_to_one_with_a_later_record():
    """Both lack commits, but only the second knows that the first is no longer synchronous."""
    world = running(synchronous_mode="on", **SETTINGS)
    leader, outdated = primary_of(world), world.dcs.keys.sync.standbys[0]
    (informed,) = others(world, leader, outdated)
    world.partition(leader, informed)
    world.run(1)
    world.kill_host(outdated)
    world.run(70)
    assert world.dcs.keys.sync.standbys == ()
    world.kill_host(leader)
    world.dcs.delete_sync_key()
    world.start(outdated)
    world.run(60)
    assert not world.primaries
    world.repair_all()
    world.run(40)
    assert_stable(world)
    assert world.primaries == {leader}
