"""Each situation has its own table, and what a table does not list cannot happen."""

from dataclasses import replace

import pytest

from regnal.actors.election.common_rules import COMMON
from regnal.actors.election.situations import SITUATIONS, situation
from regnal.actors.election.substates import PendingReinitialize, ShutdownState
from regnal.messages.cluster import FailoverRequest
from regnal.messages.operations import FollowLeader, ReinitializeMember
from regnal.messages.settings import StandbyCluster
from tests.actors.election.views import (
    CHOSEN,
    CRASHED,
    LEADER,
    NEWCOMER,
    NOW,
    STANDBY,
    STOPPED,
    decide,
    with_cluster,
    with_settings,
)
from tests.pages import ROOT

EXAMPLES = {
    "shutting-down": replace(LEADER, shutdown=ShutdownState(asked=True)),
    "paused": with_settings(LEADER, paused=True),
    "standby-with-lease": CHOSEN,
    "standby": replace(STANDBY, phase="following", busy="follow_leader"),
    "primary-with-lease": LEADER,
    "primary": replace(LEADER, lease=STANDBY.lease),
    "stopped-with-lease": CRASHED,
    "stopped": STOPPED,
    "no-data": NEWCOMER,
    "operation": replace(CHOSEN, busy="become_primary"),
}


def emitted_types(state):
    return {type(message) for message in decide(state).emitted}


@pytest.mark.parametrize("table", SITUATIONS, ids=lambda one: one.name)
def test_situation_is_recognized_and_documented(table):
    assert situation(EXAMPLES[table.name]) is table
    assert not set(table.rules) & set(COMMON.rules)
    assert f"| `{table.name}` |" in (ROOT / "docs/architecture.md").read_text()


def test_no_reinitialization_begins_during_a_shutdown():
    request = PendingReinitialize("r1", force=True, from_leader=False)
    asked = replace(STANDBY, requests=replace(STANDBY.requests, reinitialize=request))
    assert ReinitializeMember in emitted_types(asked)
    stopping = replace(
        asked, shutdown=ShutdownState(asked=True), busy="stop_for_shutdown"
    )
    assert ReinitializeMember not in emitted_types(stopping)


def test_paused_standby_leader_is_not_redirected_while_a_switchover_is_scheduled():
    request = FailoverRequest(
        leader="pg1", candidate="pg2", scheduled_at="2030-01-01T00:00:00Z", revision=7
    )
    leader = replace(
        with_cluster(CHOSEN, leader="pg1", failover=request),
        requests=replace(CHOSEN.requests, schedule_at=NOW + 1000),
    )
    remote = StandbyCluster(host="remote", port="5432")
    assert FollowLeader in emitted_types(with_settings(leader, standby_cluster=remote))
    paused = with_settings(leader, standby_cluster=remote, paused=True)
    assert FollowLeader not in emitted_types(paused)
