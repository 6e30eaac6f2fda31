"""Requests to one member: reinitialise, failsafe (docs/wire-contract.md 4.9)."""

import json

import pytest

from regnal.actors.rest.state import RestState
from regnal.messages.base import Message
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    Phase,
)
from regnal.messages.reasons import because
from regnal.messages.requests import ReinitializeWanted, RequestAnswered, ResponseHeader
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import ActorHarness, cluster_observed, phase, renewed
from tests.actors.rest.requests import (
    FAILSAFE,
    leader,
    reinitialize,
    replica,
    responses,
    snapshot,
)

STARTED = phase("stopping", "standby", "stopping", intent="reinitialize_member")


def test_reinitialize_responds_once_started() -> None:
    """REST-20: a clone may take hours, and the caller sees it in the state."""
    harness = replica().receive(reinitialize(force=True, from_leader=True))
    assert harness.of(ReinitializeWanted) == (
        ReinitializeWanted(request="r1", force=True, from_leader=True),
    )
    assert not responses(harness)
    started = harness.receive(STARTED)
    assert responses(started) == [(200, "reinitialize started")]
    assert not started.state.pending


@pytest.mark.parametrize(
    ("given", "text"),
    [
        pytest.param(
            replica(seen=cluster_observed("pg1", "pg2", leader=None)),
            "Cluster has no leader, can not reinitialize",
            id="no leader",
        ),
        pytest.param(leader(), "I am the leader, can not reinitialize", id="leader"),
        pytest.param(
            replica(phase("cloning")),
            "creating replica already in progress",
            id="busy",
        ),
    ],
)
def test_refusals(given: ActorHarness[RestState], text: str) -> None:
    """REST-20, BOOT-29: a reinitialize request that cannot be executed is rejected with
    the reason.
    """
    harness = given.receive(reinitialize())
    assert responses(harness) == [(503, text)]
    assert not harness.of(ReinitializeWanted)


@pytest.mark.parametrize("busy", ["cloning", "rewinding", "starting", "removing"])
def test_forced_reinitialize_is_accepted_during_another_operation(busy: Phase) -> None:
    assert replica(phase(busy)).receive(reinitialize(force=True)).of(ReinitializeWanted)


def test_reinitialize_is_accepted_during_upstream_change() -> None:
    assert replica(phase("following")).receive(reinitialize()).of(ReinitializeWanted)


def test_the_supervisor_may_refuse() -> None:
    refused = IntentRefused(
        intent="reinitialize_member",
        reason=because("IN_PROGRESS", action="promote"),
        request="r1",
    )
    harness = replica(reinitialize()).receive(refused)
    assert responses(harness) == [(503, "promote already in progress")]


def test_reinitialize_is_not_answered_before_the_clone_check() -> None:
    """REST-20: with force, the cancelled operation changes the phase first."""
    cancelled = phase("stopped", "starting", "stopped", intent="reinitialize_member")
    assert responses(replica(reinitialize(force=True)).receive(cancelled)) == []


def test_phase_of_another_intent_does_not_answer_reinitialize() -> None:
    harness = replica(reinitialize()).receive(
        phase("following", intent="follow_leader")
    )
    assert not responses(harness)


def test_reinitialize_request_times_out() -> None:
    harness = replica().receive(reinitialize())
    (timer,) = harness.of(SetTimer)
    fired = harness.receive(TimerFired(name=timer.name, due_at=timer.at), at=timer.at)
    assert [status for status, _ in responses(fired)] == [503]


# Failsafe mode.


def test_replica_accepts_failsafe_request_and_reports_lsn() -> None:
    harness = replica(failsafe_mode=True).receive(FAILSAFE)
    (response,) = harness.of(RequestAnswered)
    assert (response.status, response.body) == (200, "Accepted")
    assert response.headers == (ResponseHeader(name="lsn", value="900"),)
    assert json.loads(snapshot(harness).document)["failsafe_mode_is_active"] is True
    assert json.loads(snapshot(harness).metrics)["patroni_failsafe_mode_is_active"] == 1


def test_failsafe_grant_expires_after_ttl() -> None:
    """P-FSAFE-04: it expires if the primary sends no further request."""
    harness = replica(failsafe_mode=True).receive(FAILSAFE)
    (timer,) = harness.of(SetTimer)
    assert timer.at == 130.0
    again = harness.receive(FAILSAFE, at=120.0)
    early = again.receive(TimerFired(name=timer.name, due_at=130.0), at=130.0)
    assert "failsafe_mode_is_active" in snapshot(early).document
    late = early.receive(TimerFired(name=timer.name, due_at=150.0), at=150.0)
    assert "failsafe_mode_is_active" not in snapshot(late).document


@pytest.mark.parametrize(
    ("given", "status", "text"),
    [
        pytest.param(
            leader(failsafe_mode=True), 500, "Running as a leader", id="a leader"
        ),
        pytest.param(replica(), 502, "failsafe_mode is off", id="off"),
    ],
)
def test_failsafe_request_is_rejected_by_leader_or_when_disabled(
    given: ActorHarness[RestState], status: int, text: str
) -> None:
    assert responses(given.receive(FAILSAFE)) == [(status, text)]


def test_a_primary_without_a_lease_does_not_accept_either() -> None:
    """P-FSAFE-04, invariant 1: two primaries must not confirm each other."""
    harness = leader(renewed(140.0), failsafe_mode=True).receive(FAILSAFE, at=150.0)
    assert responses(harness) == [(500, "Running as a leader")]


INTENT = "reinitialize_member"
METHOD_FAILED = because("PROGRAM_FAILED", program="pgbackrest", status=1)


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (IntentFulfilled(intent=INTENT), {"state": "completed"}),
        (
            IntentFailed(intent=INTENT, reason=because("START_TIMEOUT", seconds=1.0)),
            {"state": "completed"},
        ),
        (
            IntentFailed(intent=INTENT, reason=METHOD_FAILED),
            {"state": "failed", "error": str(METHOD_FAILED)},
        ),
        (
            IntentRefused(intent=INTENT, reason=because("IN_PROGRESS", action=INTENT)),
            {"state": "running"},
        ),
    ],
)
def test_status_keeps_the_outcome_of_a_reinitialization_after_the_next_start(
    outcome: Message, expected: dict[str, str]
) -> None:
    harness = replica().receive(reinitialize()).receive(STARTED).receive(outcome)

    harness = harness.receive(IntentFulfilled(intent="follow_leader"))

    assert json.loads(harness.state.documents.status)["reinitialize"] == expected
