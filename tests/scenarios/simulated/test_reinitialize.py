"""A synchronous standby is reinitialized from a backup only once `sync` omits it (SYNC-24)."""

import json
from typing import Any

import pytest

from regnal.messages.base import MemberName
from regnal.messages.requests import (
    REINITIALIZE_WITHIN,
    ReinitializeRequested,
    RequestAnswered,
)
from regnal.messages.settings import ReplicaMethod
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.world import ADMINISTRATOR, SimulatedCluster
from tests.scenarios.simulated.builders import (
    assert_stable,
    clear_recorded_steps,
    others,
    phases_of,
    primary_of,
    run_until,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

BACKUP = ReplicaMethod(name="backup", needs_source=False, keep_data=False)
LONG_TTL = 3 * REINITIALIZE_WITHIN


def pair(
    mode: str = "on", **settings: Any
) -> tuple[SimulatedCluster, MemberName, MemberName]:
    """Return a cluster, its leader, and its only standby, which is synchronous."""
    world = running(
        "a", "b", synchronous_mode=mode, replica_methods=(BACKUP,), **settings
    )
    leader = primary_of(world)
    (standby,) = others(world, leader)
    run_until(world, lambda: is_listed(world, standby), 30, "a synchronous standby")
    clear_recorded_steps(world)
    return world, leader, standby


def is_listed(world: SimulatedCluster, name: MemberName) -> bool:
    return world.dcs.keys.sync is not None and world.dcs.keys.sync.lists(name)


def reinitialize(world: SimulatedCluster, name: MemberName) -> None:
    request = ReinitializeRequested(
        request="reinit", caller=ADMINISTRATOR, force=False, from_leader=False
    )
    world.deliver(name, request)


def responses(world: SimulatedCluster, name: MemberName) -> list[tuple[int, str]]:
    return [
        (message.status, message.body)
        for recorded in world.members[name].steps
        for message in recorded.step.emitted
        if isinstance(message, RequestAnswered) and message.request == "reinit"
    ]


def trouble_of(world: SimulatedCluster, name: MemberName) -> str:
    return json.loads(world.get_status_document(name) or "").get("trouble", "")


def assert_reinitialized(world: SimulatedCluster, name: MemberName) -> None:
    run_until(world, lambda: "cloning" in phases_of(world, name), 15, "the clone")
    run_until(world, lambda: is_listed(world, name), 60, "its return to sync")
    world.run(5)
    status = json.loads(world.get_status_document(name) or "")
    assert status["reinitialize"] == {"state": "completed"}
    assert not trouble_of(world, name)
    assert_stable(world)


def test_reinit_waits_for_a_leader_that_is_slow_to_change_sync() -> None:
    world, leader, standby = pair(ttl=LONG_TTL)
    world.partition(leader, DCS_ENDPOINT)

    reinitialize(world, standby)
    world.run(3 * world.settings_of(standby).loop_wait)

    assert phases_of(world, standby) == []
    assert "waits for the leader to remove" in trouble_of(world, standby)
    world.heal()
    assert_reinitialized(world, standby)


def test_reinit_fails_with_the_data_intact_if_sync_keeps_the_member() -> None:
    world, leader, standby = pair(ttl=LONG_TTL)
    world.partition(leader, DCS_ENDPOINT)

    reinitialize(world, standby)
    world.run(REINITIALIZE_WITHIN)

    ((status, text),) = responses(world, standby)
    assert status == 503
    assert "has not removed this member from the sync key" in text
    world.heal()
    world.run(30)
    assert phases_of(world, standby) == []
    assert is_listed(world, standby)
    assert not trouble_of(world, standby)


def test_waiting_standby_replaces_a_lost_leader() -> None:
    world, leader, standby = pair()
    world.kill_host(leader)

    reinitialize(world, standby)
    wait_for_another_primary(world, leader, within=31)

    world.check_nothing_is_lost(standby)
    ((status, text),) = responses(world, standby)
    assert status == 503
    assert "has become the leader" in text


@pytest.mark.parametrize("mode", ["on", "quorum"])
@pytest.mark.parametrize("setting", ["synchronous_mode_strict", "paused"])
def test_only_standby_is_reinitialized(mode: str, setting: str) -> None:
    world, _, standby = pair(mode)
    world.configure(**{setting: True})
    world.run(15)

    reinitialize(world, standby)

    assert_reinitialized(world, standby)
