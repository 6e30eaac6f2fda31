"""UPG-11: the first commits of an upgraded primary wait for a standby."""

import pytest

from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.upgrade import UpgradeRecord
from tests.actors.builders import (
    ActorHarness,
    acquired,
    cluster_observed,
    member,
    phase,
    start_actor,
)
from tests.actors.election.test_upgrade import (
    NEW_SYSTEM,
    SWITCHING,
    UPGRADED,
    config_of,
)
from tests.actors.sync_standby_manager.scenarios import ON, in_force, key, streams

WAITING = UPGRADED.changed(standby_wait=30.0)


def seen(
    record: UpgradeRecord = WAITING,
    state: str = "stopped",
    leader: str = "pg1",
    role: str = "replica",
) -> Message:
    other = member("pg2", state=state, role=role)
    members = ("pg1", other, member("pg3", state="stopped"))
    return cluster_observed(
        *members, leader=leader, sync=key(), config=config_of(record)
    )


def observed(*names: str, value: str = PLACEHOLDER) -> Message:
    return streams(*names, value=value, system_identifier=NEW_SYSTEM)


def started(value: str = PLACEHOLDER) -> ActorHarness[SyncManager]:
    return start_actor(
        SYNC_STANDBY_MANAGER,
        ON,
        seen(),
        phase("primary"),
        acquired(),
        observed(value=value),
    )


@pytest.mark.parametrize(
    ("change", "waits"),
    [
        pytest.param(seen(), True, id="the standby is being upgraded"),
        pytest.param(seen(SWITCHING), True, id="the DCS loses the commit"),
        pytest.param(seen(state="creating replica"), False, id="it is being cloned"),
        pytest.param(seen(leader="pg2"), True, id="a standby has the key"),
        pytest.param(
            seen(state="running", leader="pg2", role="primary"),
            False,
            id="another member leads",
        ),
    ],
)
def test_end_of_the_wait(change: Message, waits: bool) -> None:
    harness = started().receive(change, observed())
    assert harness.state.is_strict == waits


def test_standby_that_is_lost_later_does_not_block_commits() -> None:
    harness = started().receive(
        seen(state="running"), in_force("pg2"), observed("pg2", value="pg2")
    )
    assert not harness.receive(observed(value="pg2")).state.is_strict


def test_restarted_daemon_does_not_block_a_primary_that_commits_alone() -> None:
    assert not started(value="").state.is_strict
