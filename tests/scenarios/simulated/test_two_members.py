"""Capabilities of a two-member cluster, as described in docs/start.md (P-OPS-10).

The DCS has its own quorum, with a third host.
"""

import pytest

from tests.scenarios.simulated.builders import (
    assert_failover_and_rejoin,
    others,
    primary_of,
    running,
)

pytestmark = pytest.mark.heavy


def test_one_of_two_may_fail() -> None:
    world = running("a", "b")
    assert_failover_and_rejoin(world, within=31)


def test_both_members_are_read_only_without_the_dcs() -> None:
    world = running("a", "b")
    world.partition_dcs()
    world.run(60)
    assert world.primaries == set()


def test_failsafe_mode_keeps_writes_until_one_member_fails() -> None:
    world = running("a", "b", failsafe_mode=True)
    leader = primary_of(world)
    world.partition_dcs()
    world.run(120)
    assert world.primaries == {leader}
    (other,) = others(world, leader)
    world.kill_host(other)
    world.run(60)
    assert world.primaries == set()


def test_member_that_missed_synchronous_commits_is_not_promoted() -> None:
    world = running("a", "b", synchronous_mode="on")
    leader = primary_of(world)
    (other,) = others(world, leader)
    world.kill_host(other)
    world.run(60)
    before = len(world.acknowledged)
    world.run(10)
    assert len(world.acknowledged) > before
    world.kill_host(leader)
    world.start(other)
    world.run(120)
    assert world.primaries == set()
    world.start(leader)
    world.run(60)
    assert primary_of(world) == leader
    world.check_nothing_is_lost(leader)
