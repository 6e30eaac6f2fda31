"""A leader that is reverted to a snapshot does not resume, so no commit is lost (SYNC-01)."""

import copy

import pytest

from regnal.replay.simulation.fault_effects import INJECTORS
from tests.scenarios.simulated.builders import primary_of, run_until
from tests.scenarios.simulated.test_explained import request_change
from tests.scenarios.simulated.test_synchronous import MODES, standbys_of, synchronous

pytestmark = pytest.mark.heavy


def before_commits(world):
    return copy.deepcopy(world.postgres[primary_of(world)])


def before_reboot(world):
    snapshot = before_commits(world)
    world.kill_host(snapshot.member)
    world.start(snapshot.member)
    return snapshot


def before_switchover(world):
    snapshot = copy.deepcopy(world.postgres[standbys_of(world)[0]])
    request_change(world, "switchover", primary_of(world), snapshot.member)
    return snapshot


def with_abandoned_wal(world):
    snapshot = before_reboot(world)
    snapshot.append(None, 50_000_000)
    return snapshot


def revert(world, snapshot, *, is_running=False):
    world.run(15)
    assert primary_of(world) == snapshot.member
    world.kill_host(snapshot.member)
    if not is_running:
        snapshot.crash()
    snapshot.generation = world.postgres[snapshot.member].generation + 1
    snapshot.prefix_of = None
    world.postgres[snapshot.member] = snapshot


def assert_replaced(world, snapshot):
    run_until(
        world, lambda: bool(world.primaries - {snapshot.member}), 25, "a successor"
    )
    assert world.has_all_acknowledged(primary_of(world))


@MODES
@pytest.mark.parametrize(
    "take", [before_commits, before_reboot, before_switchover, with_abandoned_wal]
)
def test_leader_that_returns_with_older_data_gives_up_its_key(mode, take):
    world = synchronous(mode)
    snapshot = take(world)
    revert(world, snapshot)
    world.run(1)
    world.start(snapshot.member)
    assert_replaced(world, snapshot)


def test_earlier_timeline_is_detected_without_running_standbys():
    world = synchronous()
    snapshot = before_reboot(world)
    revert(world, snapshot)
    for name in world.members:
        world.kill_host(name)
    world.start()
    assert_replaced(world, snapshot)


def test_running_primary_of_an_earlier_timeline_is_demoted(monkeypatch):
    world = synchronous()
    snapshot = before_reboot(world)
    # The server runs without a guard or a lease until its daemon has started.
    monkeypatch.setattr(world, "check_invariants", lambda: None)
    revert(world, snapshot, is_running=True)
    world.dcs.delete_leader_key()
    world.start(snapshot.member)
    assert_replaced(world, snapshot)


def test_restart_in_a_pause_starts_older_data_as_a_standby():
    world = synchronous()
    snapshot = before_reboot(world)
    world.run(15)
    world.configure(paused=True)
    revert(world, snapshot)
    world.run(40)
    world.start(snapshot.member)
    world.run(5)
    INJECTORS["restart_postgres"](world, (snapshot.member,), 0)
    world.run(10)
    assert (snapshot.running, snapshot.role) == (True, "standby")
    world.configure(paused=False)
    assert_replaced(world, snapshot)
