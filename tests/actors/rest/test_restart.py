"""Restarts by request, at once and later (docs/wire-contract.md 4.8)."""

import json
from typing import Any

import pytest

from regnal.actors.rest.actor import REST
from regnal.actors.rest.state import RestState
from regnal.messages.base import Message
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    Phase,
    RestartInPlace,
)
from regnal.messages.reasons import because
from regnal.messages.requests import RestartWanted, ScheduledRestartChanged
from regnal.messages.settings import PROTOCOL
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    configured,
    phase,
    primary,
    standby,
    start_actor,
)
from tests.actors.election.test_upgrade import NEW_SYSTEM, UPGRADED, config_of
from tests.actors.rest.requests import (
    CANCEL_RESTART,
    leader,
    replica,
    responses,
    restart,
    snapshot,
)

AT = "2030-05-01T02:00:00+00:00"
NOT_SATISFIED = (503, "restart conditions are not satisfied")
BAD_ROLE = (400, "PostgreSQL role should be either primary, standby_leader, or replica")
BAD_TIMEOUT = (400, "Timeout should be a positive number of seconds")
STARTED = "2030-01-01T00:00:00+00:00"


def due_at(harness: ActorHarness[RestState]) -> float:
    """Instant at which the timer of the scheduled restart is set to fire."""
    return [m for m in harness.all_emitted if isinstance(m, SetTimer)][-1].at


def scheduled(**fields: Any) -> ActorHarness[RestState]:
    return leader().receive(
        primary(postmaster_started_at=STARTED),
        restart(schedule="2030-03-17T18:00:00Z", **fields),
    )


FIRED = TimerFired(name="rest:restart", due_at=0)


@pytest.mark.parametrize("paused", [False, True])
def test_restart_of_a_held_back_member_gives_the_reason(paused: bool) -> None:
    """UPG-04."""
    config = config_of(UPGRADED.changed(held="pg2"))
    seen = cluster_observed("pg1", "pg2", config=config, initialize=NEW_SYSTEM)
    harness = replica(phase("stopped"), seen=seen, paused=paused).receive(restart())
    ((status, text),) = responses(harness)
    assert status == 503
    assert text.startswith("restart failed, because it is held back on PostgreSQL 15")


def test_restart_request_responds_after_completion() -> None:
    harness = leader().receive(restart(timeout="90"))
    assert harness.of(RestartWanted) == (RestartWanted(request="r1", timeout=90.0),)
    assert not responses(harness)
    done = harness.receive(IntentFulfilled(intent="restart_in_place", request="r1"))
    assert responses(done) == [(200, "restarted successfully")]
    assert not done.state.pending


@pytest.mark.parametrize(
    ("outcome", "text"),
    [
        pytest.param(
            IntentFailed(
                intent="restart_in_place",
                reason=because("START_TIMEOUT", seconds=300),
                request="r1",
            ),
            "restart failed: PostgreSQL did not accept connections within 300 s",
            id="failed",
        ),
        pytest.param(
            IntentRefused(
                intent="restart_in_place",
                reason=because("IN_PROGRESS", action="reinitialize"),
                request="r1",
            ),
            "reinitialize already in progress",
            id="a higher-priority operation is in progress",
        ),
    ],
)
def test_failed_or_rejected_restart_returns_503(outcome: Message, text: str) -> None:
    assert responses(leader(restart()).receive(outcome)) == [(503, text)]


@pytest.mark.parametrize(
    ("given", "fields", "response"),
    [
        pytest.param(leader(), {"role": "replica"}, NOT_SATISFIED, id="other role"),
        pytest.param(leader(), {"role": "primary"}, None, id="this role"),
        pytest.param(leader(), {"role": "master"}, None, id="its old name"),
        pytest.param(replica(), {"role": "replica"}, None, id="replica"),
        pytest.param(replica(), {"role": "primary"}, NOT_SATISFIED, id="no primary"),
        pytest.param(leader(), {"role": "boss"}, BAD_ROLE, id="no role"),
        pytest.param(
            leader(), {"restart_pending": True}, NOT_SATISFIED, id="not pending"
        ),
        pytest.param(
            leader(primary(pending_restart=True)),
            {"restart_pending": True},
            None,
            id="pending",
        ),
        pytest.param(
            leader(), {"postgres_version": "15.18"}, NOT_SATISFIED, id="as new"
        ),
        pytest.param(leader(), {"postgres_version": "15.19"}, None, id="older"),
        pytest.param(
            leader(), {"postgres_version": "9.6.24"}, NOT_SATISFIED, id="newer"
        ),
        pytest.param(leader(), {"timeout": "0"}, BAD_TIMEOUT, id="no time"),
        pytest.param(leader(), {"timeout": "soon"}, BAD_TIMEOUT, id="no number"),
        pytest.param(leader(), {"timeout": "-1"}, BAD_TIMEOUT, id="negative"),
        pytest.param(leader(), {"timeout": "true"}, BAD_TIMEOUT, id="a boolean"),
        pytest.param(
            leader(),
            {"unknown_filter": "colour"},
            (400, "Unknown filter for the scheduled restart: colour"),
            id="unknown filter",
        ),
    ],
)
def test_filters(
    given: ActorHarness[RestState],
    fields: dict[str, Any],
    response: tuple[int, str] | None,
) -> None:
    """SCHED-03, SCHED-06, P-NAMES-06: a filter that does not match refuses."""
    harness = given.receive(restart(**fields))
    assert responses(harness) == ([] if response is None else [response])
    assert bool(harness.of(RestartWanted)) is (response is None)


@pytest.mark.parametrize("version", ["15", "15.4.1", "9.6", "x.y", "", "15.-1"])
def test_invalid_version_is_rejected(version: str) -> None:
    ((status, text),) = responses(leader().receive(restart(postgres_version=version)))
    assert status == 400
    assert "Invalid PostgreSQL version" in text


@pytest.mark.parametrize(
    ("timeout", "seconds"),
    [("90", 90.0), ("1.5", 1.5), ("500ms", 0.5), ("2 min", 120.0), ("1h", 3600.0)],
)
def test_a_timeout_may_have_a_unit(timeout: str, seconds: float) -> None:
    (request,) = leader().receive(restart(timeout=timeout)).of(RestartWanted)
    assert request.timeout == seconds


@pytest.mark.parametrize(
    ("reached", "text"),
    [
        ("starting", "postgres is still starting"),
        ("cloning", "creating replica already in progress"),
        ("promoting", "promote already in progress"),
        ("stopped", "restart failed"),
    ],
)
def test_restart_does_not_interrupt_running_operation(
    reached: Phase, text: str
) -> None:
    harness = start_actor(REST, configured(), primary(), phase(reached)).receive(
        restart()
    )
    assert responses(harness) == [(503, text)]


@pytest.mark.parametrize("reached", ["following", "checking"])
def test_restart_is_accepted_during_upstream_change(reached: Phase) -> None:
    """REST-18: the change takes only seconds, so the caller need not retry."""
    assert replica(phase(reached)).receive(restart()).of(RestartWanted)


def test_restart_starts_server_stopped_during_pause() -> None:
    """REST-18, PAUSE-01: a restart request means that PostgreSQL should run again."""
    harness = start_actor(REST, configured(paused=True), primary(), phase("stopped"))
    harness = harness.receive(restart(postgres_version="99.1"))
    assert harness.of(RestartWanted)
    done = harness.receive(IntentFulfilled(intent="follow_leader", request="r1"))
    assert responses(done) == [(200, "restarted successfully")]


def test_one_restart_at_a_time() -> None:
    harness = leader(restart()).receive(restart(request="r2"))
    assert responses(harness) == [(503, "restart already in progress")]


def test_while_it_restarts_the_primary_takes_no_new_clients() -> None:
    """REST-26: load balancers stop routing to the primary before it shuts down."""
    harness = leader(
        RestartInPlace(timeout=60, request="r1", reason=because("RESTART_REQUESTED")),
        phase("restarting", "primary", "restarting", "restart_in_place"),
    )
    assert not snapshot(harness).accepts_writes


# Scheduled restarts.


def test_a_restart_is_kept_published_and_acknowledged() -> None:
    harness = leader().receive(
        primary(postmaster_started_at=STARTED),
        restart(schedule=AT, role="primary", restart_pending=True, timeout="60"),
    )
    assert responses(harness) == [(202, "Restart scheduled")]
    (changed,) = harness.of(ScheduledRestartChanged)
    assert json.loads(changed.document or "") == {
        "schedule": AT,
        "role": "primary",
        "restart_pending": True,
        "timeout": 60.0,
        "postmaster_start_time": STARTED,
    }
    shown = json.loads(snapshot(harness).document)["scheduled_restart"]
    assert shown["schedule"] == AT
    assert "postmaster_start_time" not in shown


def test_timer_is_set_to_scheduled_time() -> None:
    """SCHED-04: 2030-03-17T18:00 is 13,300 s and a bit after instant 0."""
    from_wall = 1_900_000_000
    timestamp = 1_900_087_200  # 2030-03-18T18:00:00Z
    harness = leader().receive(restart(schedule="2030-03-18T18:00:00Z"))
    assert due_at(harness) == pytest.approx(timestamp - from_wall)


def test_only_one_restart_can_be_scheduled() -> None:
    harness = scheduled()
    again = harness.receive(restart(schedule=AT))
    assert responses(again) == [(409, "Another restart is already scheduled")]
    removed = harness.receive(CANCEL_RESTART)
    assert responses(removed) == [(200, "scheduled restart deleted")]
    assert removed.of(ScheduledRestartChanged) == (
        ScheduledRestartChanged(document=None),
    )
    assert removed.of(CancelTimer)
    assert "scheduled_restart" not in json.loads(snapshot(removed).document)
    assert responses(removed.receive(restart(schedule=AT)))[0][0] == 202


def test_cancel_without_scheduled_restart_returns_404() -> None:
    assert responses(leader().receive(CANCEL_RESTART)) == [
        (404, "no restarts are scheduled")
    ]


@pytest.mark.parametrize(
    ("given", "fields", "status"),
    [
        pytest.param(leader(paused=True), {"schedule": AT}, 500, id="paused"),
        pytest.param(leader(), {"schedule": "2030-05-01"}, 400, id="no zone"),
        pytest.param(leader(), {"schedule": "2020-05-01T00:00Z"}, 422, id="past"),
        pytest.param(leader(), {"schedule": "soon"}, 422, id="no time"),
        pytest.param(leader(), {"schedule": AT, "role": "boss"}, 400, id="bad role"),
    ],
)
def test_schedules_that_are_refused(
    given: ActorHarness[RestState], fields: dict[str, Any], status: int
) -> None:
    harness = given.receive(restart(**fields))
    assert [status for status, _ in responses(harness)] == [status]
    assert not harness.of(ScheduledRestartChanged)


def test_scheduling_while_paused_is_rejected_with_reason() -> None:
    assert responses(leader(paused=True).receive(restart(schedule=AT))) == [
        (500, "Can't schedule restart in the paused state")
    ]


def test_scheduled_restart_is_requested_when_due() -> None:
    harness = scheduled(timeout="60")
    fired = harness.receive(FIRED, at=due_at(harness))
    assert fired.of(RestartWanted) == (RestartWanted(request=None, timeout=60.0),)
    assert fired.of(ScheduledRestartChanged) == (
        ScheduledRestartChanged(document=None),
    )
    assert fired.state.scheduled is None


@pytest.mark.parametrize(
    ("update", "late", "reason"),
    [
        pytest.param(
            (primary(postmaster_started_at="2030-02-02T00:00:00+00:00"),),
            -10,
            "PostgreSQL was restarted in the meantime",
            id="restarted meanwhile",
        ),
        pytest.param(
            (configured(paused=True), FIRED), 0, "the cluster is paused", id="paused"
        ),
        pytest.param(
            (FIRED,), 16, "the restart is 16 seconds overdue", id="the machine slept"
        ),
        pytest.param(
            (phase("standby"), standby(postmaster_started_at=STARTED)),
            0,
            "restart conditions are not satisfied",
            id="another role by now",
        ),
    ],
)
def test_obsolete_scheduled_restart_is_dropped(
    update: tuple[Message, ...], late: float, reason: str
) -> None:
    harness = scheduled(role="primary")
    dropped = harness.receive(*update, at=due_at(harness) + late)
    assert dropped.state.scheduled is None
    assert not dropped.of(RestartWanted)
    assert dropped.of(ScheduledRestartChanged) == (
        ScheduledRestartChanged(document=None),
    )
    assert dropped.step.facts["dropped"] == reason


def test_clock_set_back_delays_scheduled_restart() -> None:
    """SCHED-04: the user specifies wall-clock time, so the wall clock decides."""
    harness = scheduled()
    early = harness.receive(FIRED, at=due_at(harness) - 3600)
    assert not early.of(RestartWanted)
    assert [timer.name for timer in early.of(SetTimer)] == ["rest:restart"]


def test_clock_set_forward_does_not_skip_scheduled_restart() -> None:
    """SCHED-04: the clock is also checked at every poll of PostgreSQL."""
    harness = scheduled()
    polled = harness.receive(
        primary(postmaster_started_at=STARTED), at=due_at(harness) + 1
    )
    assert polled.of(RestartWanted)


def test_a_postmaster_that_had_only_just_started_is_noted_later() -> None:
    """SCHED-04: the start time is needed to detect a later restart."""
    harness = leader(restart(schedule=AT)).receive(
        primary(postmaster_started_at=STARTED)
    )
    (changed,) = harness.of(ScheduledRestartChanged)
    assert json.loads(changed.document or "")["postmaster_start_time"] == STARTED
    assert not harness.receive(primary(postmaster_started_at=STARTED)).emitted
    restarted = harness.receive(
        primary(postmaster_started_at="2030-02-02T00:00:00+00:00")
    )
    assert restarted.state.scheduled is None


def test_failed_restart_quotes_its_reason() -> None:
    reason = because("START_REFUSED", error='FATAL: could not access file "x"')
    harness = start_actor(
        REST, configured(protocol=PROTOCOL), primary(), phase("primary")
    ).receive(restart())
    failed = IntentFailed(intent="restart_in_place", reason=reason, request="r1")
    assert responses(harness.receive(failed)) == [(503, f"restart failed: {reason}")]
