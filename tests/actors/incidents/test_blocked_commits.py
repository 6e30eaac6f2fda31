"""The incident of commits that are blocked in strict synchronous mode."""

import pytest

from regnal.actors.incidents.actor import INCIDENTS
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.incidents import (
    ExplainIncident,
    IncidentOpened,
    IncidentSettled,
    IncidentsRecalled,
)
from regnal.messages.timers import SetTimer
from tests.actors.builders import configured, phase, primary, start_actor
from tests.actors.incidents.scenarios import WAKE, held_by, leader, stalled, standby

STRICT = {"synchronous_mode": "on", "synchronous_mode_strict": True}
CONFIRMED = (primary(synchronous_standby_names="pg2"), held_by("pg1"))
BLOCKED = (primary(synchronous_standby_names=PLACEHOLDER), held_by("pg1"))
"""A poll of PostgreSQL, and the DCS snapshot that follows it."""


def blocked_since_200():
    return leader(*CONFIRMED, **STRICT).receive(*BLOCKED, at=200.0)


def test_blocked_commits_are_one_outage_until_a_standby_confirms_them():
    harness = blocked_since_200()
    assert [one.at for one in harness.of(SetTimer)] == [205.0]
    harness = harness.receive(WAKE, at=205.0)
    (opened,) = harness.of(IncidentOpened)
    assert (opened.what, opened.weight) == ("commits_blocked", "outage")
    assert opened.began_at == 200.0
    harness = harness.receive(*BLOCKED, WAKE, at=900.0)
    assert not harness.emitted

    harness = harness.receive(*CONFIRMED, at=1000.0)
    assert [one.at for one in harness.of(SetTimer)] == [1010.0]
    harness = harness.receive(WAKE, at=1010.0)
    (settled,) = harness.of(IncidentSettled)
    assert (settled.incident, settled.lasted) == (opened.incident, 800.0)
    assert [one.incident for one in harness.of(ExplainIncident)] == [opened.incident]


def test_short_wait_is_no_incident():
    harness = blocked_since_200().receive(*CONFIRMED, at=204.0).receive(WAKE, at=205.0)
    assert not harness.state.memory.incidents


@pytest.mark.parametrize(
    "harness",
    [
        pytest.param(leader(**STRICT), id="new cluster"),
        pytest.param(leader(*CONFIRMED, synchronous_mode="on"), id="not strict"),
    ],
)
def test_expected_wait_is_no_incident(harness):
    harness = harness.receive(*BLOCKED, at=200.0).receive(WAKE, at=300.0)
    assert not harness.state.memory.incidents


def test_standby_that_returns_briefly_causes_an_incident_for_each_wait():
    harness = blocked_since_200().receive(WAKE, at=205.0).receive(*CONFIRMED, at=300.0)
    harness = harness.receive(*BLOCKED, at=305.0)
    assert [one.lasted for one in harness.of(IncidentSettled)] == [100.0]
    harness = harness.receive(WAKE, at=310.0).receive(WAKE, at=400.0)
    assert harness.state.memory.blocked_commits.began_at == 305.0


def test_failover_is_settled_and_explained_while_commits_are_blocked():
    harness = standby(**STRICT).receive(
        held_by("pg1", 33, gone=("pg2", "pg3")),
        phase("primary", "promoting"),
        primary(synchronous_standby_names=PLACEHOLDER),
        held_by("pg1", 33, gone=("pg2", "pg3")),
        at=200.0,
    )
    harness = harness.receive(WAKE, at=205.0).receive(WAKE, at=210.0)
    assert [(one.incident, one.lasted) for one in harness.of(IncidentSettled)] == [
        ("reign-10", 0.0)
    ]
    assert [one.incident for one in harness.of(ExplainIncident)] == ["reign-10"]
    assert harness.state.memory.blocked_commits is not None


def test_other_fault_meanwhile_has_its_own_incident():
    harness = blocked_since_200().receive(WAKE, at=205.0)
    (opened,) = harness.receive(stalled(20.0), at=300.0).of(IncidentOpened)
    assert (opened.what, opened.includes) == ("stall", ())


def test_incident_continues_after_a_restart_of_the_daemon():
    history = blocked_since_200().receive(WAKE, at=205.0).state.memory
    recalled = IncidentsRecalled(
        incidents=history.incidents, crashes=(), reign=None, trouble=None
    )
    harness = start_actor(INCIDENTS).receive(
        recalled, configured(**STRICT), phase("primary"), *BLOCKED, at=300.0
    )
    harness = harness.receive(WAKE, at=400.0)
    assert harness.state.memory.incidents == history.incidents
    harness = harness.receive(*CONFIRMED, at=500.0).receive(WAKE, at=510.0)
    assert [one.lasted for one in harness.of(IncidentSettled)] == [300.0]
