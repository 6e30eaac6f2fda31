"""A primary whose disk is healthy is not given up for speed (TAKE-25)."""

import pytest

from regnal.actors.shared.early_takeover import early_takeover_status
from regnal.messages.settings import PROTOCOL
from tests.scenarios.simulated.builders import (
    assert_stable,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

SETTINGS = {
    "synchronous_mode": "quorum",
    "takeover_after": 2.0,
    "maximum_lag_on_failover": 10**15,
    "protocol": PROTOCOL,
}


@pytest.mark.parametrize("fault", ["kill_postgres", "kill_backend"])
def test_crashed_primary_recovers_in_place(fault):
    world = running(**SETTINGS)
    old = primary_of(world)
    world.postgres[old].recovery_of_a_crash = 10
    getattr(world, fault)(old)
    world.run(30)
    assert_stable(world)
    assert (primary_of(world), world.postgres[old].timeline) == (old, 1)


def test_start_timeout_of_zero_replaces_a_crashed_primary():
    world = running(**SETTINGS, primary_start_timeout=0)
    old = primary_of(world)
    world.kill_postgres(old)
    world.run(5)
    assert primary_of(world) != old


def start_import(world, *, rate=1e6):
    """Commit 10 MB/s without waiting for the standbys, which receive `rate` bytes per second."""
    world.clients.commit_locally, world.clients.row_size = True, 1_000_000
    world.network.bandwidth[primary_of(world)] = rate


def end_import(world):
    world.clients.commit_locally, world.clients.row_size = False, 100
    world.network.bandwidth.clear()


@pytest.mark.parametrize("mode", ["quorum", "on"])
@pytest.mark.parametrize("seconds", [1.5, 25])
def test_restarted_container_keeps_the_commits_of_an_import(mode, seconds):
    world = running(**SETTINGS | {"synchronous_mode": mode})
    old = primary_of(world)
    world.run(6)
    start_import(world)
    world.run(seconds)
    world.kill_container(old)
    end_import(world)
    world.run(6)
    world.start(old)
    world.run(30)
    assert_stable(world)
    assert {one.row for one in world.clients.committed} <= world.rows(primary_of(world))


def test_standby_at_the_leaders_site_does_not_take_over_from_lagging_voters():
    sites = {"a": {"site": "east"}, "b": {"site": "east"}, "c": {"site": "west"}}
    world = running(**SETTINGS, overrides=sites, synchronous_cross_site="prefer_remote")
    if primary_of(world) == "c":
        pytest.fail("the seed must let a member in the east lead")
    old = primary_of(world)
    world.run(6)
    start_import(world)
    world.run(2)
    world.kill_container(old)
    end_import(world)
    world.run(10)
    assert not world.primaries


def test_leader_that_is_lost_during_an_import_is_replaced_when_its_lease_expires():
    world = running(**SETTINGS)
    old = primary_of(world)
    start_import(world)
    world.run(3)
    world.kill_host(old)
    end_import(world)
    assert wait_for_another_primary(world, old, 35) > 15


def test_busy_leader_whose_standbys_keep_up_is_replaced_early():
    world = running(**SETTINGS)
    old = primary_of(world)
    world.clients.row_size = 5_000_000
    world.run(3)
    world.kill_host(old)
    wait_for_another_primary(world, old, 3)


def test_report_changes_for_a_lasting_lag_but_not_for_bursts():
    world = running(**SETTINGS)

    def blockers_within(seconds):
        found = []
        for _ in range(seconds):
            world.run(1)
            blocker = early_takeover_status(world.dcs.view()).blocker
            found += [blocker] * (found[-1:] != [blocker])
        return found

    for _ in range(4):
        start_import(world)
        assert blockers_within(7) == [""]
        end_import(world)
        assert blockers_within(6) == [""]
    behind = "every synchronous standby lacks over 1 MB of the leader's WAL"
    start_import(world)
    assert blockers_within(35) == ["", behind]
    end_import(world)
    assert blockers_within(35) == [behind, ""]
