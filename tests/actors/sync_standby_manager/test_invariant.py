"""Invariant 4: no automatic failover loses a commit acknowledged in synchronous mode."""

import random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.messages.synchronous_standby_names import BLOCK_COMMITS
from tests.actors.sync_standby_manager.world import NAMES, World
from tests.examples import examples

EVENTS = (
    World.commit,
    World.flush,
    World.connect,
    World.disconnect,
    World.catch_up,
    World.catch_up,
    World.serve,
    World.serve,
    World.serve,
    World.poll,
    World.poll,
    World.poll,
    World.take_value,
    World.take_late_value,
    World.read_the_files,
    World.take_write,
    World.land_late_write,
    World.answer,
    World.answer,
    World.show_view,
    World.show_an_older_view,
    World.begin_observation,
    World.end_observation,
    World.heartbeat,
    World.heartbeat,
    World.dcs_responds,
    World.pass_time,
    World.configure,
    World.tag,
    World.share_a_name,
    World.leave_a_name,
)

SEEDS = st.integers(0, 2**32)
"""Seeds for random event sequences; only long sequences find bugs."""


def simulate(seed: int) -> World:
    """Run a random event sequence, checking the invariant after each event."""
    rng = random.Random(seed)
    world = World()
    for _ in range(120):
        EVENTS[rng.randrange(len(EVENTS))](world, rng.randrange(12))
        world.check_invariant()
    return world


@given(SEEDS)
@example(23024).via("two shared names are each tolerable, but not together")
@examples(60)
def test_every_possible_winner_has_all_acknowledged_commits(seed: int) -> None:
    simulate(seed)


@pytest.mark.heavy
@given(SEEDS)
@example(18).via("commits are held while the only standby's name is shared")
@examples(30)
def test_standby_selection_converges_when_faults_stop(seed: int) -> None:
    """SYNC-01, SYNC-17: a healthy standby is synchronous whenever one exists, and nothing
    else can be taken for it."""
    world = simulate(seed)
    world.run_without_faults()
    able = [name for name in NAMES if not world.standbys[name].nosync]
    assert not world.to_dcs
    assert not world.to_postgres
    assert bool(world.key.standbys) == bool(able)
    if able and all(world.standbys[name].foreign_sender for name in able):
        # No eligible name is safe to add, so the previous standbys remain in use.
        assert world.harness.state.value != BLOCK_COMMITS
        return
    assert set(world.key.standbys) <= set(able)
    assert all(
        world.standbys[name].foreign_sender is None for name in world.key.standbys
    )
    value = world.harness.state.value
    assert value is not None
    if able:
        assert set(value.names) == set(world.key.standbys)
        assert len(world.key.standbys) == world.key.quorum + value.count
