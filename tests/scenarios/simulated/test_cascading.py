"""RWD-05: a diverged member that does not stream from the leader is rewound from it.

The safety invariants are checked after every simulated event.
"""

from typing import Any

import pytest

from regnal.actors.registry import ACTORS
from regnal.messages.cluster import Tags
from regnal.messages.postgres import RewindPostgres
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import others, run_until

pytestmark = [pytest.mark.heavy, pytest.mark.slow]

NOFAILOVER = Tags(nofailover=True, document='{"nofailover":true}')
CASCADING = Tags(replicatefrom="b", document='{"replicatefrom":"b"}')
NOSTREAM = Tags(nostream=True, document='{"nostream":true}')


def started(leader: str, tags: Tags = CASCADING, **settings: Any) -> SimulatedCluster:
    """Return a cluster of a, b and c, in which c has the tags and b is never promoted."""
    overrides = {"b": {"tags": NOFAILOVER}, "c": {"tags": tags}}
    world = SimulatedCluster(("a", "b", "c"), ACTORS, overrides=overrides, **settings)
    world.start(leader)
    run_until(world, lambda: bool(world.primaries), 30, "a leader")
    world.start(*others(world, leader))
    world.start_traffic()
    world.run(20)
    return world


def assert_rewound_from_the_leader(world: SimulatedCluster) -> None:
    """Wait until c streams from b again, and check the source of its only rewind."""
    server = world.postgres["c"]
    run_until(
        world, lambda: server.streaming and server.sender == "b", 60, "c streams from b"
    )
    sources = [
        message.upstream.member
        for recorded in world.members["c"].steps
        for message in recorded.step.emitted
        if isinstance(message, RewindPostgres)
    ]
    assert sources == ["a"]
    assert not server.has_diverged_from(world.postgres["a"])


def test_former_primary_is_rewound() -> None:
    world = started("c", use_pg_rewind=True, synchronous_mode="on")
    world.partition("c", "a")
    world.partition("c", "b")
    world.run(1)
    world.kill_host("c")
    world.heal()
    run_until(world, lambda: world.primaries == {"a"}, 60, "a failover")
    world.run(10)
    assert world.postgres["c"].has_diverged_from(world.postgres["a"])
    world.start("c")
    assert_rewound_from_the_leader(world)
    assert world.has_all_acknowledged("c")


def test_member_that_was_promoted_outside_the_cluster_is_rewound() -> None:
    world = started("a", use_pg_rewind=True)
    world.kill_host("c")
    world.postgres["c"].promote()
    world.postgres["c"].crash()
    world.start("c")
    assert_rewound_from_the_leader(world)


def test_member_without_an_upstream_is_rewound() -> None:
    """A member with the tag `nostream` otherwise never queries the leader."""
    world = started("a", NOSTREAM, use_pg_rewind=True)
    server = world.postgres["c"]
    world.kill_host("c")
    server.promote()
    server.crash()
    world.start("c")
    run_until(world, lambda: server.is_open, 30, "the start of c")
    assert not server.has_diverged_from(world.postgres["a"])
    run_until(world, lambda: server.upstream is None, 30, "c has no upstream")


def test_running_standby_on_a_later_timeline_than_the_leader_is_rewound() -> None:
    """It has followed a promoted upstream, or a foreign timeline in the archive."""
    world = started("a", use_pg_rewind=True)
    server = world.postgres["c"]
    server.timeline += 1
    server.append(None)
    world.run(1)
    assert not server.streaming
    assert_rewound_from_the_leader(world)
