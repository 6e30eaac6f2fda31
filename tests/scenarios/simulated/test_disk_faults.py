"""Simulated faults of the leader's disk and data directory."""

import pytest

from regnal.replay.simulation.fault_effects import INJECTORS
from tests.scenarios.simulated.builders import (
    assert_stable,
    others,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

SAMPLE = {"synchronous_mode": "quorum", "takeover_after": 2.0, "failsafe_mode": True}
FROZEN_AFTER = 20.0


def inject(world, kind, *names, amount=0.0):
    """Start a fault on each member, and return the functions that repair them."""
    return [INJECTORS[kind](world, (name,), amount) for name in names]


@pytest.mark.parametrize("members", ["ab", "abc"])
@pytest.mark.parametrize(
    ("kind", "within"),
    [
        ("unreadable_data", 5.0),
        ("full_disk", 5.0),
        ("freeze_postgres", FROZEN_AFTER + 3),
    ],
)
def test_a_primary_whose_disk_fails_is_replaced_and_rejoins(kind, within, members):
    world = running(*members, **SAMPLE)
    old = primary_of(world)
    (repair,) = inject(world, kind, old)
    wait_for_another_primary(world, old, within=within)
    world.run(20)
    repair()
    world.run(40)
    assert_stable(world)
    assert primary_of(world) != old
    assert world.has_all_acknowledged(primary_of(world))


@pytest.mark.parametrize(
    ("settings", "recoveries"), [(SAMPLE, 1), ({}, 2)], ids=["sync", "async"]
)
def test_a_recovery_that_lacked_space_is_repeated_only_to_save_commits(
    settings, recoveries
):
    world = running(**settings)
    old, recovery = primary_of(world), 8.0
    inject(world, "long_recovery", old, amount=recovery)
    inject(world, "full_disk", old)
    world.kill_backend(old)
    took = wait_for_another_primary(world, old, within=30)
    assert took // recovery == recoveries


def assert_keeps_running(world, leader):
    pid = world.postgres[leader].pid
    world.run(60)
    assert world.primaries == {leader}
    assert world.postgres[leader].pid == pid


@pytest.mark.parametrize("phase", [0.0, 0.3, 0.6, 0.9])
def test_the_primary_keeps_running_if_no_member_can_read_its_data(phase):
    world = running(**SAMPLE)
    world.run(phase)
    leader = primary_of(world)
    inject(world, "unreadable_data", *world.members)
    assert_keeps_running(world, leader)


def test_the_primary_is_replaced_once_a_standby_can_read_its_data_again():
    world = running("a", "b", **SAMPLE)
    old = primary_of(world)
    _, repair = inject(world, "unreadable_data", old, *others(world, old))
    assert_keeps_running(world, old)
    repair()
    wait_for_another_primary(world, old, within=15)


def test_the_primary_keeps_running_if_only_a_stale_key_shows_a_successor():
    world = running("a", "b")
    leader = primary_of(world)
    world.kill_host(*others(world, leader))
    inject(world, "unreadable_data", leader)
    assert_keeps_running(world, leader)


def test_a_data_directory_that_is_repaired_within_a_second_causes_no_failover():
    world = running(**SAMPLE)
    leader = primary_of(world)
    (repair,) = inject(world, "unreadable_data", leader)
    world.run(0.95)
    repair()
    assert_keeps_running(world, leader)


@pytest.mark.parametrize(
    ("kind", "amount"),
    [("refuse_clients", 0), ("full_connections", 0), ("slow_disk", 100)],
)
def test_other_obstacles_cause_no_failover(kind, amount):
    world = running(**SAMPLE)
    leader = primary_of(world)
    inject(world, kind, leader, amount=amount)
    assert_keeps_running(world, leader)
