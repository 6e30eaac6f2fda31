"""How often members contact the DCS in a stable cluster under write load."""

import itertools

import pytest

from regnal.messages.dcs_commands import TouchMember
from regnal.messages.lease import RenewLeader
from tests.scenarios.simulated.builders import (
    clear_recorded_steps,
    others,
    primary_of,
    running,
)

pytestmark = pytest.mark.heavy

LOOP_WAIT = 10.0
"""The default `loop_wait`, in seconds."""


def test_members_write_their_keys_once_a_heartbeat_whatever_others_write() -> None:
    """DCS-ZK-08: each write publishes a new LSN, and all members watch the keys."""
    world = running()
    clear_recorded_steps(world)
    world.run(10 * LOOP_WAIT)
    for member in world.members.values():
        emitted = [one for each in member.steps for one in each.step.emitted]
        assert sum(isinstance(one, TouchMember) for one in emitted) == 10


def test_a_heartbeat_follows_the_one_before_within_loop_wait() -> None:
    world = running()
    clear_recorded_steps(world)
    world.run(10 * LOOP_WAIT)
    heartbeats = dict.fromkeys(others(world), TouchMember)
    heartbeats[primary_of(world)] = RenewLeader
    for name, kind in heartbeats.items():
        times = [
            each.received.at
            for each in world.members[name].steps
            if any(isinstance(one, kind) for one in each.step.emitted)
        ]
        pauses = [after - before for before, after in itertools.pairwise(times)]
        assert len(pauses) >= 9
        assert max(pauses) <= LOOP_WAIT + 0.01
