"""Behavior with synchronous mode off or inapplicable, and on a standby."""

import pytest
from pydantic import TypeAdapter

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.dcs_commands import DeleteSync
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import (
    ObservePostgres,
)
from tests.actors.builders import (
    HEARTBEAT,
    acquired,
    cluster_observed,
    configured,
    phase,
    primary,
    standby,
    start_actor,
)
from tests.actors.sync_standby_manager.scenarios import (
    MEMBERS,
    ON,
    STRICT,
    actions,
    all_actions,
    in_force,
    key,
    leading,
    sets,
    streams,
    written,
)


def test_with_the_mode_off_the_key_goes_and_the_users_value_comes_back() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(configured(synchronous_standby_names="reporting"))
    assert actions(harness) == (DeleteSync(if_revision=1, deadline=110.0),)
    harness = harness.receive(written(None))
    assert sets(harness) == "reporting"
    harness = harness.receive(in_force("reporting"), streams("pg2", value="reporting"))
    assert actions(harness) == ()


def test_with_the_mode_always_off_nothing_is_touched() -> None:
    harness = leading("pg2", value="whatever", settings=configured())
    harness = harness.receive(
        HEARTBEAT, streams("pg2", value="else"), streams("pg2", value="else")
    )
    assert all_actions(harness) == (ObservePostgres(),)


def test_a_standby_cluster_has_no_synchronous_mode() -> None:
    remote = configured(synchronous_mode="on", standby_cluster={"host": "far"})
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        remote,
        cluster_observed(*MEMBERS),
        phase("standby"),
        acquired(),
        standby(),
    )
    assert all_actions(harness) == ()


@pytest.mark.parametrize(("settings", "value"), [(ON, ""), (STRICT, PLACEHOLDER)])
def test_a_standby_is_prepared_for_its_promotion(settings: Message, value: str) -> None:
    harness = start_actor(
        SYNC_STANDBY_MANAGER,
        settings,
        phase("standby"),
        standby(synchronous_standby_names="pg7"),
    )
    assert sets(harness) == value
    prepared = standby(synchronous_standby_names=value)
    assert harness.receive(in_force(value), prepared, HEARTBEAT, prepared).emitted == ()


@pytest.mark.parametrize(
    "when",
    [
        pytest.param(LeaderReleased(member="pg1"), id="without the lease"),
        pytest.param(phase("checkpointing", "primary"), id="during shutdown"),
        pytest.param(primary(process="unresponsive"), id="without PostgreSQL"),
    ],
)
def test_only_a_healthy_leader_chooses(when: Message) -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(when)
    assert (
        harness.receive(cluster_observed("pg1", "pg2", sync=key("pg2"))).emitted == ()
    )


def test_idle_leader_emits_nothing() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    again = harness.receive(HEARTBEAT, streams("pg2", value="pg2"), at=110.0)
    assert all_actions(again) == ()
    assert again.state == harness.state


def test_the_state_can_be_written_and_read() -> None:
    adapter = TypeAdapter(SyncManager)
    state = leading("pg2", sync=key()).receive(in_force("pg2")).state
    assert adapter.validate_json(adapter.dump_json(state)) == state
