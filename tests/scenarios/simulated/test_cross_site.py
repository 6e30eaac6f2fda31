"""`synchronous_cross_site` keeps commits on two sites through failovers and switchovers."""

import pytest

from regnal.actors.registry import ACTORS
from regnal.messages.cluster import Tags
from regnal.messages.settings import PROTOCOL
from regnal.messages.takeover import CrossSiteChanged
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    primary_of,
    run_until,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

NOFAILOVER = Tags(nofailover=True, document='{"nofailover":true}')

both_modes = pytest.mark.parametrize("mode", ["on", "quorum"])


def stretched(names, cross_site, mode="quorum", **settings):
    """The first member leads. A name begins with its site, or with x if it has none, and
    ends with n if the member is tagged nofailover.
    """
    leader, *others = names = names.split()
    world = SimulatedCluster(
        names,
        ACTORS,
        overrides={
            name: {"site": name[0], "tags": NOFAILOVER if name[-1] == "n" else Tags()}
            for name in names
            if name[0] != "x"
        },
        synchronous_mode=mode,
        synchronous_cross_site=cross_site,
        takeover_after=2.0,
        protocol=PROTOCOL,
        **settings,
    )
    world.start(leader)
    run_until(world, lambda: world.primaries, 30, "a primary")
    world.start(*others)
    world.start_traffic()
    world.run(25)
    clear_recorded_steps(world)
    return world


def announced(world):
    return [
        message.is_cross_site
        for recorded in world.members[primary_of(world)].steps
        for message in recorded.step.emitted
        if isinstance(message, CrossSiteChanged)
    ]


def time_until_commit(world, old):
    elapsed = wait_for_another_primary(world, old, 10)
    count = len(world.acknowledged)
    return elapsed + run_until(
        world, lambda: len(world.acknowledged) > count, 10, "a commit"
    )


@pytest.mark.parametrize(
    ("names", "cross_site", "count", "standbys", "quorum"),
    [
        ("e1 e2 w1", "any", 1, "e2 w1", 1),
        ("e1 e2 w1 x1", "local_only", 2, "e2", 0),
        ("e1 e2 w1 x1", "remote_only", 2, "w1", 0),
        ("e1 e2 w1 w2", "prefer_remote", 1, "w1 w2", 1),
        ("e1 e2 e3 w1", "prefer_remote", 2, "e2 w1", 0),
        ("e1 w1 w2", "prefer_local", 1, "w1 w2", 1),
        ("e1 e2 w1 w2", "balanced", 2, "e2 w1", 0),
        ("e1 e2 wn", "prefer_remote", 1, "e2 wn", 0),
        ("e1 en w1", "prefer_local", 1, "en w1", 0),
        ("x1 e1 w1", "local_only", 1, "e1 w1", 1),
    ],
)
def test_choice_of_standbys(names, cross_site, count, standbys, quorum):
    sync = stretched(names, cross_site, synchronous_node_count=count).dcs.keys.sync
    assert [name[0] for name in sync.standbys] == [name[0] for name in standbys.split()]
    assert sync.quorum == quorum


@both_modes
def test_first_commits_do_not_wait_for_the_lost_site(mode):
    world = stretched("e1 e2 w1", "remote_only", mode)
    world.kill_host("e1")
    world.kill_host("e2")
    assert time_until_commit(world, "e1") < 4
    assert announced(world) == [False]


@both_modes
@pytest.mark.parametrize("names", ["e1 e2 w1", "e1 e2 w1 w2"])
def test_local_standby_replaces_a_lost_host(names, mode):
    world = stretched(names, "prefer_remote", mode)
    world.kill_host("e1")
    assert time_until_commit(world, "e1") < 4.5
    assert (primary_of(world), announced(world)) == ("e2", [True])
    world.start("e1")
    world.run(30)
    assert_stable(world)


def test_local_standby_that_lacks_commits_does_not_take_over():
    world = stretched("e1 e2 w1", "remote_only")
    world.partition("e1", "e2")
    world.run(2)
    world.kill_host("e1")
    assert time_until_commit(world, "e1") < 4.5
    assert (primary_of(world), announced(world)) == ("w1", [True])


@both_modes
def test_commits_wait_for_the_former_leader_if_it_is_alone_at_its_site(mode):
    world = stretched("w1 e1 e2", "prefer_remote", mode)
    world.request_switchover(leader="w1", candidate=world.dcs.keys.sync.standbys[0])
    assert time_until_commit(world, "w1") < 6
    world.run(5)
    assert (world.dcs.keys.sync.standbys, announced(world)) == (("w1",), [True])


@both_modes
def test_fallback_to_a_local_standby_is_announced_and_ends(mode):
    world = stretched("e1 e2 w1", "prefer_remote", mode)
    world.kill_host("w1")
    world.run(5)
    assert (world.dcs.keys.sync.standbys, announced(world)) == (("e2",), [False])
    world.start("w1")
    world.run(20)
    assert (world.dcs.keys.sync.standbys, announced(world)) == (("w1",), [False, True])


def test_strict_mode_blocks_commits_without_a_remote_standby():
    world = stretched("e1 e2 w1", "remote_only", synchronous_mode_strict=True)
    world.kill_host("w1")
    world.run(1)
    count = len(world.acknowledged)
    world.run(45)
    assert (len(world.acknowledged), announced(world)) == (count, [])


def test_new_leader_does_not_wait_long_for_a_site_that_was_lost_earlier():
    world = stretched("e1 e2 w1", "prefer_remote")
    world.kill_host("w1")
    world.run(5)
    run_until(world, lambda: world.dcs.keys.sync.takeover_after, 15, "a permission")
    world.kill_host("e1")
    assert time_until_commit(world, "e1") < 5.5
