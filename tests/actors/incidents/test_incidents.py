"""Incidents: what opens one, what is part of another, and when it is over."""

import json
from typing import Any

import pytest
from pydantic import TypeAdapter

from regnal.actors.incidents.actor import INCIDENTS, RULES
from regnal.actors.incidents.history import (
    CLOSED_AUTOMATICALLY,
    MAXIMUM_CLOSED,
    MAXIMUM_OPEN,
    IncidentHistory,
    apply_event,
)
from regnal.actors.incidents.ids import operation_incident_id
from regnal.actors.incidents.open_rules import PIN_BEFORE
from regnal.actors.incidents.update import FAILURES_FOR_INCIDENT
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Message
from regnal.messages.cluster import FailoverRequest, StoreAnswered, StoreUnreachable
from regnal.messages.daemon import ActorFailed
from regnal.messages.incidents import (
    Incident,
    IncidentAcknowledged,
    IncidentContinued,
    IncidentLapsed,
    IncidentOpened,
    IncidentSettled,
    IncidentsRecalled,
    OwnTerm,
    PinJournal,
    SuccessorNoted,
    UnpinJournal,
)
from regnal.messages.lease import LeaderHandedOver
from regnal.messages.postgres import BackendCrashSurvived
from regnal.messages.requests import RequestAnswered
from regnal.messages.settings import StandbyCluster
from regnal.messages.status import PublishIncidents
from regnal.messages.terms import SAME_TERM_WINDOW
from regnal.messages.timers import SetTimer
from tests.actors.builders import ActorHarness, configured, phase, start_actor
from tests.actors.incidents.scenarios import (
    FENCED,
    UNREACHABLE_FOR,
    WAKE,
    acknowledged,
    after_failover,
    exited,
    held_by,
    leader,
    stalled,
    standby,
)
from tests.regnal.events.upgrades import upgrade_config

RETRIED = ActorFailed(
    actor="rest", heard="", error="boom", traceback="", failures=FAILURES_FOR_INCIDENT
)
DCS_DOWN = StoreUnreachable(error="no route", unanswered_for=UNREACHABLE_FOR)
REQUESTED = FailoverRequest(
    leader="pg2", candidate="pg3", scheduled_at=None, revision=7
)
DUE = REQUESTED.model_copy(update={"scheduled_at": "2020-01-01T00:00:00+00:00"})
LATER = REQUESTED.model_copy(update={"scheduled_at": "2099-01-01T00:00:00+00:00"})


def only(found: tuple[Any, ...]) -> Any:
    (one,) = found
    return one


def incidents(harness: ActorHarness[Any]) -> dict[str, Incident]:
    found: dict[str, Incident] = {i.name: i for i in harness.state.memory.incidents}
    return found


def rules(harness: ActorHarness[Any]) -> list[str]:
    return (harness.step.rule or "").split("+")


# The end of a leadership term.


def test_end_of_term_has_same_incident_id_on_every_member() -> None:
    former = start_actor(
        INCIDENTS, configured(), phase("primary"), held_by("pg2"), name="pg2"
    )
    names = set()
    for harness in (standby(), former):
        opened = only(after_failover(harness).of(IncidentOpened))
        assert (opened.what, opened.weight, opened.member) == (
            "reign_ended",
            "outage",
            "pg2",
        )
        names.add(opened.incident)
    assert names == {"reign-10"}


def test_successor_is_recorded() -> None:
    harness = after_failover(standby())
    assert rules(harness) == ["open_when_a_reign_ends", "note_the_successor"]
    noted = only(harness.of(SuccessorNoted))
    assert (noted.incident, noted.leader, noted.change) == (
        "reign-10",
        "pg3",
        "automatic",
    )


def test_missing_leader_key_opens_incident_before_election() -> None:
    harness = standby().receive(held_by(None))
    assert harness.of(IncidentOpened) == ()
    assert only(harness.of(SetTimer)).at == 100.0 + SAME_TERM_WINDOW
    harness = harness.receive(WAKE, at=100.0 + SAME_TERM_WINDOW)
    opened = only(harness.of(IncidentOpened))
    assert (opened.incident, opened.began_at) == ("reign-10", 100.0)
    harness = harness.receive(held_by("pg3", 33), at=130.0)
    assert harness.of(IncidentOpened) == ()
    assert only(harness.of(SuccessorNoted)).leader == "pg3"


def test_immediately_recreated_leader_key_is_not_an_incident() -> None:
    harness = standby(held_by(None))
    harness = harness.receive(held_by("pg2", 12), at=100.0 + SAME_TERM_WINDOW / 2)
    harness = harness.receive(WAKE, at=100.0 + SAME_TERM_WINDOW)
    assert incidents(harness) == {}
    # Its end is then called by the new revision, as in the journal.
    assert only(after_failover(harness).of(IncidentOpened)).incident == "reign-12"


def test_stale_view_is_not_a_leader_change() -> None:
    harness = after_failover(standby()).receive(held_by("pg2"), at=101.0)
    assert harness.of(IncidentOpened) == ()
    assert harness.state.leader == "pg3"


def test_old_revision_from_restored_dcs_ends_term() -> None:
    harness = after_failover(standby()).receive(held_by("pg2"), at=200.0)
    assert only(harness.of(IncidentOpened)).incident == "reign-33"


def test_a_key_that_comes_back_to_its_holder_later_was_lost() -> None:
    harness = standby(held_by(None)).receive(WAKE, at=102.0).receive(held_by("pg2", 12))
    assert only(harness.of(SuccessorNoted)).change == "none"


@pytest.mark.parametrize(
    ("then", "change", "severity"),
    [
        pytest.param(
            held_by("pg3", 33, failover=REQUESTED), "planned", "notice", id="requested"
        ),
        pytest.param(
            held_by("pg3", 33, failover=DUE), "planned", "notice", id="scheduled, due"
        ),
        pytest.param(
            held_by("pg3", 33, session="pg2"), "planned", "notice", id="handed over"
        ),
        pytest.param(
            held_by("pg3", 33, failover=LATER), "automatic", "outage", id="too early"
        ),
        pytest.param(
            held_by("pg3", 33, failover=REQUESTED, gone=("pg2",)),
            "manual",
            "outage",
            id="the leader had died",
        ),
        pytest.param(
            held_by("pg3", 33, failover=REQUESTED, pg2={"state": "crashed"}),
            "manual",
            "outage",
            id="PostgreSQL had crashed",
        ),
        pytest.param(held_by("pg3", 33), "automatic", "outage", id="not requested"),
    ],
)
def test_leader_change_is_classified_as_planned_manual_or_automatic(
    then: Message, change: str, severity: str
) -> None:
    harness = standby().receive(then)
    assert only(harness.of(IncidentOpened)).weight == severity
    assert only(harness.of(SuccessorNoted)).change == change
    assert bool(harness.of(PinJournal)) == (severity != "notice")


def test_a_request_that_is_cleared_with_the_change_still_counts() -> None:
    harness = standby(held_by("pg2", 10, failover=REQUESTED), held_by("pg3", 33))
    assert incidents(harness)["reign-10"].weight == "notice"


def restore_config(step: str, began: str = "2") -> str:
    record = {"step": step, "began": began, "host": "pg2", "by": "ann@db2", "to": "x"}
    return json.dumps({"restore": record})


@pytest.mark.parametrize("successor", ["pg2", "pg3"])
def test_restore_that_is_not_accepted_is_one_incident(successor: str) -> None:
    harness = standby(held_by(None, config=restore_config("stopping")))
    harness = harness.receive(WAKE, at=100.0 + SAME_TERM_WINDOW)
    expected = [operation_incident_id("cluster_restored", "2")]
    assert list(incidents(harness)) == expected
    harness = harness.receive(held_by(None, config=restore_config("looking")), at=150.0)
    harness = harness.receive(held_by(None, config="{}"), at=200.0)
    harness = harness.receive(held_by(successor, 33, config="{}"), at=201.0)
    (incident,) = incidents(harness).values()
    assert (incident.what, incident.weight) == ("stopped_for_restore", "notice")
    opened = [one for one in harness.all_emitted if isinstance(one, IncidentOpened)]
    assert [one.incident for one in opened] == expected


def test_change_of_leader_is_a_notice_if_the_restore_is_canceled_at_once() -> None:
    stopped = held_by(None, config=restore_config("stopping"))
    harness = standby(stopped, held_by("pg3", 33, config="{}"))
    assert incidents(harness)["reign-10"].weight == "notice"


@pytest.mark.parametrize("accepted_at", [100.1, 160.0])
@pytest.mark.parametrize("led_after", [0.1, 5.0])
def test_accepted_restore_is_one_incident(accepted_at: float, led_after: float) -> None:
    accepted = restore_config("accepted")
    harness = standby(held_by(None, config=restore_config("stopping")))
    harness = harness.receive(WAKE, held_by(None, config=accepted), at=accepted_at)
    harness = harness.receive(
        held_by("pg2", 33, config=accepted), at=accepted_at + led_after
    )
    (incident,) = incidents(harness).values()
    assert (incident.what, incident.member) == ("cluster_restored", "pg2")
    assert "ann@db2" in incident.text
    opened = [one for one in harness.all_emitted if isinstance(one, IncidentOpened)]
    assert {one.incident for one in opened} == {incident.name}
    assert not incident.includes
    assert not any(isinstance(one, SuccessorNoted) for one in harness.all_emitted)


def test_canceled_restore_is_not_taken_for_the_previous_one() -> None:
    harness = standby(held_by("pg2", config=restore_config("stopping")))
    harness = harness.receive(held_by("pg2", config=restore_config("accepted", "1")))
    assert not incidents(harness)


@pytest.mark.parametrize(
    ("step", "expected"), [("failed", ["upgrade_abandoned"]), ("upgraded", [])]
)
def test_stop_for_an_upgrade_is_an_incident_if_that_is_abandoned(
    step: str, expected: list[str]
) -> None:
    harness = leader(
        held_by("pg1", config=upgrade_config("switching")),
        phase("stopping", "primary", intent="upgrade_primary"),
        held_by("pg1", config=upgrade_config(step)),
        phase("primary"),
    )
    assert [one.what for one in incidents(harness).values()] == expected


@pytest.mark.parametrize(("gone", "severity"), [((), "notice"), (("pg2",), "outage")])
def test_undo_of_an_upgrade_is_a_notice_unless_the_leader_died(
    gone: tuple[str, ...], severity: str
) -> None:
    harness = standby(held_by(None, config=upgrade_config("undoing"), gone=gone))
    harness = harness.receive(WAKE, at=100.0 + SAME_TERM_WINDOW)
    assert incidents(harness)["reign-10"].weight == severity


def test_lease_transfer_is_classified_as_planned() -> None:
    harness = leader(LeaderHandedOver(to="pg2"), held_by("pg2", 33))
    assert incidents(harness)["reign-10"].weight == "notice"
    # The transfer does not carry over to its next term.
    harness = harness.receive(held_by("pg1", 40), held_by("pg2", 50))
    assert incidents(harness)["reign-40"].weight == "outage"


def test_a_member_that_joins_later_opens_no_old_incident() -> None:
    harness = start_actor(INCIDENTS, configured(), phase("standby"), held_by(None))
    harness = harness.receive(WAKE, at=200.0).receive(held_by("pg3", 33))
    assert incidents(harness) == {}


def test_leader_loss_opens_incident_while_paused() -> None:
    assert "reign-10" in incidents(after_failover(standby(paused=True)))


# Faults on this member.


@pytest.mark.parametrize(
    ("when", "what", "rule"),
    [
        (exited(), "primary_interrupted", "open_when_a_primary_ends_unasked"),
        (exited(clean=True), "primary_stopped", "open_when_a_primary_ends_unasked"),
        (
            BackendCrashSurvived(lasted=0.3, oom_killed=True),
            "backend_crashed",
            "open_when_a_primary_ends_unasked",
        ),
        (FENCED, "fenced", "open_when_the_guard_fenced"),
        (stalled(12.0), "stall", "open_when_the_daemon_stalled"),
        (RETRIED, "actor_failed", "open_when_an_actor_fails_again_and_again"),
        (DCS_DOWN, "store_outage", "open_when_the_store_stays_away"),
    ],
)
def test_fault_on_leader_opens_incident(when: Message, what: str, rule: str) -> None:
    harness = leader().receive(when)
    assert rules(harness) == [rule]
    opened = only(harness.of(IncidentOpened))
    assert (opened.what, opened.member) == (what, "pg1")
    assert opened.incident.endswith("-pg1-1-1")
    pin = only(harness.of(PinJournal))
    assert pin.incident == opened.incident
    assert pin.since < opened.began


@pytest.mark.parametrize(
    "when",
    [
        pytest.param(exited(expected=True), id="the operator stopped it"),
        pytest.param(stalled(9.0), id="a stall shorter than a heartbeat"),
        pytest.param(
            ActorFailed(actor="rest", heard="", error="", traceback="", failures=2),
            id="a mistake that may not come again",
        ),
        pytest.param(
            StoreUnreachable(error="", unanswered_for=9.0), id="a brief DCS outage"
        ),
    ],
)
def test_minor_faults_open_no_incident(when: Message) -> None:
    assert leader().receive(when).of(IncidentOpened) == ()


def test_standby_exit_opens_no_incident() -> None:
    assert standby().receive(exited()).of(IncidentOpened) == ()


def test_the_end_counts_also_if_the_phase_changed_first() -> None:
    harness = leader(phase("stopped")).receive(exited())
    assert only(harness.of(IncidentOpened)).what == "primary_interrupted"


def test_a_stall_began_before_it_was_noticed() -> None:
    opened = only(leader().receive(stalled(12.0)).of(IncidentOpened))
    assert opened.began_at == 88.0


def test_dcs_outage_opens_incident_after_one_cycle() -> None:
    harness = leader().receive(StoreUnreachable(error="", unanswered_for=0.0))
    assert only(harness.of(SetTimer)).at == 110.0
    assert (
        harness.receive(StoreAnswered()).receive(WAKE, at=110.0).of(IncidentOpened)
        == ()
    )
    assert (
        only(harness.receive(WAKE, at=110.0).of(IncidentOpened)).what == "store_outage"
    )


def test_text_of_a_dcs_outage_stays_true_while_it_lasts() -> None:
    harness = leader(DCS_DOWN).receive(DCS_DOWN, WAKE, at=200.0)
    opened = only([m for m in harness.all_emitted if isinstance(m, IncidentOpened)])
    assert opened.text == "requests to the DCS failed"


def test_dcs_outage_begins_with_the_first_failure() -> None:
    harness = leader().receive(StoreUnreachable(error="", unanswered_for=7.6), at=100.0)
    assert only(harness.receive(WAKE, at=103.0).of(IncidentOpened)).began_at == 100.0


def test_dcs_outage_is_reported_once() -> None:
    harness = leader(DCS_DOWN).receive(DCS_DOWN, WAKE, at=200.0)
    assert len(incidents(harness)) == 1
    assert [m for m in harness.all_emitted if isinstance(m, IncidentContinued)] == []


# Merging incidents.


def test_crash_that_ends_term_is_merged_into_its_incident() -> None:
    harness = leader().receive(exited())
    crash = only(harness.of(IncidentOpened)).incident
    harness = harness.receive(held_by("pg2", 33), at=100.5)
    opened = only(harness.of(IncidentOpened))
    assert (opened.incident, opened.includes) == ("reign-10", (crash,))
    assert opened.began_at == 100.0
    assert set(incidents(harness)) == {"reign-10"}
    assert only(harness.of(UnpinJournal)).incident == crash
    assert incidents(harness)["reign-10"].has_name(crash)


def test_standby_stall_is_not_merged_into_failover_incident() -> None:
    harness = after_failover(standby(stalled(12.0)))
    assert only(harness.of(IncidentOpened)).includes == ()


def test_dcs_outage_is_merged_into_failover_incident() -> None:
    harness = after_failover(standby(DCS_DOWN), at=140.0)
    assert len(only(harness.of(IncidentOpened)).includes) == 1


def test_fault_is_merged_into_unsettled_incident() -> None:
    harness = leader(exited()).receive(FENCED)
    continued = only(harness.of(IncidentContinued))
    assert continued.what == "fenced"
    assert len(incidents(harness)) == 1


BACKEND_CRASH = BackendCrashSurvived(lasted=0.25, oom_killed=False)
RESTARTED = (exited(), phase("starting"), phase("primary"))
TOOK_OVER = (held_by("pg1", 33, gone=("pg2",)), phase("promoting"), phase("primary"))


@pytest.mark.parametrize(
    ("recovered", "failure", "what"),
    [
        (leader(BACKEND_CRASH), exited(), "primary_interrupted"),
        (leader(BACKEND_CRASH), FENCED, "fenced"),
        (leader(BACKEND_CRASH), BACKEND_CRASH, "backend_crashed"),
        (leader(*RESTARTED), exited(), "primary_interrupted"),
        (leader(*RESTARTED), BACKEND_CRASH, "backend_crashed"),
        (standby(*TOOK_OVER), exited(), "primary_interrupted"),
    ],
)
def test_failure_after_writes_resumed_is_another_incident(
    recovered: ActorHarness[Any], failure: Message, what: str
) -> None:
    (first,) = incidents(recovered)
    harness = recovered.receive(failure, at=104.0)
    settled, opened = (
        only(harness.of(IncidentSettled)),
        only(harness.of(IncidentOpened)),
    )
    assert settled.incident == first
    assert settled.lasted < 1.0
    assert (opened.what, opened.includes) == (what, ())
    failover = only(harness.receive(held_by("pg3", 50), at=110.0).of(IncidentOpened))
    assert failover.includes == (opened.incident,)


@pytest.mark.parametrize(
    ("before", "failure"),
    [
        pytest.param(leader(FENCED), exited(), id="exit of the fenced server"),
        pytest.param(standby(*TOOK_OVER[:2]), exited(), id="crash during promotion"),
    ],
)
def test_continuing_failure_remains_one_incident(
    before: ActorHarness[Any], failure: Message
) -> None:
    harness = before.receive(failure, at=104.0)
    assert only(harness.of(IncidentContinued)).incident in incidents(before)
    assert harness.of(IncidentSettled) == ()


def test_more_severe_incident_includes_less_severe_one() -> None:
    harness = leader(stalled(12.0)).receive(exited())
    (incident,) = incidents(harness).values()
    assert incident.what == "primary_interrupted"
    assert incident.began_at == 88.0
    assert "did not run" in incident.text


def test_a_crash_is_not_hidden_in_a_planned_change() -> None:
    harness = standby(held_by("pg1", 33, session="pg2"), phase("primary"))
    assert incidents(harness)["reign-10"].weight == "notice"
    assert only(harness.receive(exited()).of(IncidentOpened)).includes == ()


# Settling and acknowledging.


def test_incident_settles_after_one_healthy_cycle() -> None:
    harness = after_failover(standby()).receive(phase("standby"), at=103.0)
    timer = harness.emitted_before + harness.emitted
    assert any(isinstance(m, SetTimer) and m.at == 110.0 for m in timer)
    assert harness.receive(WAKE, at=109.0).of(IncidentSettled) == ()
    settled = harness.receive(WAKE, at=110.0)
    assert rules(settled) == ["settle_what_is_over"]
    message = only(settled.of(IncidentSettled))
    assert (message.incident, message.leader, message.lasted) == (
        "reign-10",
        "pg3",
        0.0,
    )


@pytest.mark.parametrize(
    "wrong",
    [
        pytest.param(held_by(None), id="no leader"),
        pytest.param(held_by("pg3", 33, pg3={"role": "replica"}), id="not yet primary"),
        pytest.param(
            held_by("pg3", 33, pg1={"replication_state": None}),
            id="this member is not streaming",
        ),
        pytest.param(phase("stopped"), id="the local server is not running"),
        pytest.param(DCS_DOWN, id="the DCS is unreachable"),
    ],
)
def test_incident_does_not_settle_while_unhealthy(wrong: Message) -> None:
    harness = after_failover(standby()).receive(wrong).receive(WAKE, at=300.0)
    assert harness.of(IncidentSettled) == ()


def test_standby_leader_counts_as_healthy() -> None:
    far = StandbyCluster(host="far")
    harness = start_actor(INCIDENTS, configured(standby_cluster=far), phase("standby"))
    harness = harness.receive(held_by("pg1"), stalled(20.0)).receive(WAKE, at=110.0)
    assert len(harness.of(IncidentSettled)) == 1


def test_incident_can_be_acknowledged() -> None:
    harness = after_failover(standby()).receive(
        acknowledged("reign-10", comment="power cut")
    )
    assert rules(harness) == ["acknowledge_on_request"]
    message = only(harness.of(IncidentAcknowledged))
    assert (message.incident, message.by, message.comment) == (
        "reign-10",
        "ann",
        "power cut",
    )
    assert only(harness.of(UnpinJournal)).incident == "reign-10"
    response = only(harness.of(RequestAnswered))
    assert response.status == 200
    assert response.body == '{"acknowledged": ["reign-10"], "unknown": []}'
    assert not incidents(harness)["reign-10"].is_open


def test_incident_can_be_acknowledged_by_merged_id() -> None:
    harness = leader().receive(exited())
    crash = only(harness.of(IncidentOpened)).incident
    harness = harness.receive(held_by("pg2", 33)).receive(acknowledged(crash))
    assert only(harness.of(IncidentAcknowledged)).incident == "reign-10"


def test_all_that_are_open_are_acknowledged_at_once() -> None:
    harness = after_failover(standby(stalled(12.0))).receive(acknowledged())
    assert len(harness.of(IncidentAcknowledged)) == 2
    assert harness.receive(acknowledged()).of(IncidentAcknowledged) == ()


@pytest.mark.parametrize(
    ("names", "status", "body"),
    [
        (("x",), 404, '{"acknowledged": [], "unknown": ["x"]}'),
        (("x", "reign-10"), 200, '{"acknowledged": ["reign-10"], "unknown": ["x"]}'),
    ],
)
def test_unknown_incident_ids_are_listed_in_response(
    names: tuple[str, ...], status: int, body: str
) -> None:
    response = only(
        after_failover(standby()).receive(acknowledged(*names)).of(RequestAnswered)
    )
    assert (response.status, response.body) == (status, body)


def test_planned_change_needs_no_acknowledgement() -> None:
    harness = standby(held_by("pg3", 33, session="pg2")).receive(
        acknowledged("reign-10")
    )
    assert harness.of(IncidentAcknowledged) == ()
    assert only(harness.of(RequestAnswered)).status == 404


# Recovery after a restart.


def recalled(*found: Incident) -> IncidentsRecalled:
    return IncidentsRecalled(incidents=found, crashes=(), reign=None, trouble=None)


def test_recovered_incident_stays_open_and_pinned() -> None:
    before = incidents(after_failover(standby()))["reign-10"]
    harness = start_actor(INCIDENTS).receive(recalled(before), at=150.0)
    assert rules(harness) == ["keep_what_is_recalled"]
    pin = only(harness.of(PinJournal))
    assert pin.incident == "reign-10"
    assert len(harness.of(PublishIncidents)) == 1
    # From as long before its beginning as when it began.
    assert PIN_BEFORE > 0
    harness = harness.receive(configured(), phase("standby"), held_by("pg3", 33))
    assert len(incidents(harness)) == 1
    assert len(harness.receive(WAKE, at=200.0).of(IncidentSettled)) == 1


def test_pin_ends_with_the_incident_also_after_a_restart() -> None:
    harness = after_failover(standby())
    assert only(harness.of(PinJournal)).until is None
    harness = harness.receive(WAKE, at=200.0)
    ended = only(harness.of(IncidentSettled)).settled
    assert only(harness.of(PinJournal)).until == ended
    again = start_actor(INCIDENTS).receive(recalled(*harness.state.memory.incidents))
    assert only(again.of(PinJournal)).until == ended


def test_acknowledged_incident_is_not_pinned_again_at_its_end() -> None:
    harness = after_failover(standby()).receive(acknowledged()).receive(WAKE, at=200.0)
    assert harness.of(IncidentSettled)
    assert harness.of(PinJournal) == ()


def led_until(at: float) -> IncidentsRecalled:
    """pg1 led under the key of revision 10 when its daemon ended."""
    return IncidentsRecalled(
        incidents=(), crashes=(), reign=OwnTerm(revision=10, until=at), trouble=None
    )


def test_crashed_leader_opens_incident_for_its_term_at_startup() -> None:
    """Its journal is the best record of the failure, so it is pinned."""
    harness = start_actor(INCIDENTS).receive(
        led_until(40.0), configured(), held_by("pg2", 33)
    )
    opened = only(harness.of(IncidentOpened))
    assert (opened.incident, opened.member) == ("reign-10", "pg1")
    assert opened.began_at == 40.0
    assert only(harness.of(PinJournal)).incident == "reign-10"


@pytest.mark.parametrize("revision", [10, 12])
def test_a_leader_that_still_leads_after_its_start_has_no_incident(
    revision: int,
) -> None:
    harness = start_actor(INCIDENTS).receive(led_until(40.0), configured())
    harness = harness.receive(held_by("pg1", revision), WAKE, at=150.0)
    assert incidents(harness) == {}


def test_incident_closed_before_restart_is_not_pinned() -> None:
    harness = after_failover(standby()).receive(acknowledged())
    again = start_actor(INCIDENTS).receive(recalled(*harness.state.memory.incidents))
    assert again.of(PinJournal) == ()


def test_incident_state_can_be_rebuilt_from_emitted_messages() -> None:
    """This allows the state to be recovered from the journal."""
    harness = leader(
        exited(), phase("stopped"), held_by("pg2", 33), phase("standby"), stalled(20)
    )
    harness = harness.receive(held_by("pg3", 44), WAKE, at=150.0)
    harness = harness.receive(acknowledged("reign-10")).receive(WAKE, at=300.0)
    memory = IncidentHistory()
    for message in harness.all_emitted:
        memory = apply_event(memory, message)
    assert memory == harness.state.memory
    assert len(memory.incidents) == 2


def opened(number: int) -> IncidentOpened:
    return IncidentOpened(
        incident=f"stall-{number}",
        what="stall",
        weight="degraded",
        member="pg1",
        began="",
        began_at=float(number),
        text="",
        includes=(),
    )


def settled(number: int) -> IncidentSettled:
    return IncidentSettled(
        incident=f"stall-{number}", leader=None, settled="", lasted=0.0
    )


def test_oldest_open_incident_lapses_at_limit() -> None:
    memory = IncidentHistory()
    for number in range(MAXIMUM_OPEN):
        memory = apply_event(apply_event(memory, opened(number)), settled(number))
    harness = start_actor(INCIDENTS, recalled(*memory.incidents), configured())
    harness = harness.receive(phase("primary"), held_by("pg1"), exited())
    assert rules(harness)[-1] == "let_the_oldest_lapse"
    assert only(harness.of(IncidentLapsed)).incident == "stall-0"
    assert incidents(harness)["stall-0"].acknowledged_by == CLOSED_AUTOMATICALLY
    assert len(harness.state.memory.open) == MAXIMUM_OPEN


def test_frequent_incidents_displace_no_other():
    memory = apply_event(
        IncidentHistory(), opened(0).model_copy(update={"what": "fenced"})
    )
    memory = apply_event(memory, settled(0))
    for number in range(1, MAXIMUM_OPEN):
        memory = apply_event(apply_event(memory, opened(number)), settled(number))
    harness = start_actor(INCIDENTS, recalled(*memory.incidents), configured())
    harness = harness.receive(phase("primary"), held_by("pg1"), exited())
    assert only(harness.of(IncidentLapsed)).incident == "stall-1"


@pytest.mark.parametrize(
    ("holder", "found", "expected"),
    [
        ("pg1", "stopped", ["primary_interrupted"]),
        ("pg1", "primary", []),
        ("pg2", "stopped", ["reign_ended"]),
    ],
)
def test_primary_that_ended_with_its_daemon_is_one_incident(holder, found, expected):
    term = OwnTerm(revision=10, until=40.0, writable_at=20.0)
    harness = start_actor(INCIDENTS).receive(
        led_until(40.0).model_copy(update={"reign": term}),
        configured(),
        phase(found),
        held_by(holder),
    )
    assert [one.what for one in incidents(harness).values()] == expected
    assert all(one.began_at == 40.0 for one in incidents(harness).values())


def test_only_newest_closed_incidents_are_kept() -> None:
    memory = IncidentHistory()
    for number in range(MAXIMUM_CLOSED + 5):
        name = f"stall-{number}"
        memory = apply_event(memory, opened(number))
        memory = apply_event(
            memory,
            IncidentAcknowledged(incident=name, by="ann", at="", comment=None),
        )
        memory = apply_event(memory, settled(number))
    assert len(memory.incidents) == MAXIMUM_CLOSED
    assert memory.incidents[0].name == "stall-5"


def test_the_state_can_be_written_and_read() -> None:
    harness = after_failover(leader(exited())).receive(acknowledged())
    adapter: TypeAdapter[Any] = TypeAdapter(INCIDENTS.state)
    assert adapter.validate_json(adapter.dump_json(harness.state)) == harness.state


def test_rule_names_are_unique() -> None:
    names = [rule.__name__ for rule in RULES]
    assert len(names) == len(set(names))


def test_second_primary_in_a_paused_cluster_is_one_incident_until_it_is_demoted() -> (
    None
):
    harness = standby(paused=True).receive(phase("primary"))
    opened = only(harness.of(IncidentOpened))
    assert (opened.what, opened.member) == ("second_primary", "pg1")
    harness = harness.receive(held_by("pg2"), WAKE, at=200.0)
    assert (
        len(harness.state.memory.incidents) == len(harness.state.memory.unsettled) == 1
    )
    harness = harness.receive(phase("standby")).receive(WAKE, at=220.0)
    assert only(harness.of(IncidentSettled)).incident == opened.incident


@pytest.mark.parametrize(
    ("previous", "count"), [("standby", 1), ("checking", 1), ("promoting", 0)]
)
def test_promotion_by_another_program_opens_an_incident(previous, count):
    opened = standby().receive(phase("primary", previous)).of(IncidentOpened)
    assert [one.what for one in opened] == ["second_primary"] * count


@pytest.mark.parametrize(
    "view",
    [
        held_by("pg2", pg2={"state": "stopped"}),
        held_by("pg2", pg2={"role": "replica"}),
        held_by("pg1", 33),
    ],
)
def test_only_primary_of_a_paused_cluster_is_no_second_primary(view: Message) -> None:
    harness = standby(view, phase("primary"), paused=True)
    assert "second_primary" not in {one.what for one in harness.state.memory.incidents}


def shut_down_at(at: float) -> IncidentsRecalled:
    term = OwnTerm(revision=10, until=at, is_released=True)
    return IncidentsRecalled(incidents=(), crashes=(), reign=term, trouble=None)


def test_leader_that_returns_from_a_shutdown_records_the_time_without_a_leader() -> (
    None
):
    harness = start_actor(INCIDENTS).receive(
        shut_down_at(40.0), configured(), held_by(None)
    )
    (incident,) = incidents(harness.receive(held_by("pg1", 33))).values()
    assert (incident.name, incident.weight) == ("reign-10", "notice")
    assert (incident.began_at, incident.leader) == (40.0, "pg1")


def test_shutdown_with_a_successor_is_left_to_that_member() -> None:
    harness = start_actor(INCIDENTS).receive(shut_down_at(40.0), configured())
    assert incidents(harness.receive(held_by("pg2", 33), WAKE, at=150.0)) == {}


def test_failed_start_after_a_clean_stop_is_not_called_a_foreign_shutdown():
    failed = exited(clean=True).model_copy(update={"exit_status": 1, "signal": None})
    opened = only(leader().receive(failed).of(IncidentOpened))
    assert opened.text == "PostgreSQL exited with status 1, probably in a failed start"


HANGS = ServiceObserved(silent_for=5.0, waits_for="connection")
SERVES = ServiceObserved(silent_for=0.0, waits_for=None)


def test_hung_primary_is_an_outage_until_it_responds_again() -> None:
    harness = leader().receive(HANGS, at=105.0)
    opened = only(harness.of(IncidentOpened))
    assert (opened.what, opened.weight) == ("primary_unresponsive", "outage")
    assert opened.began_at == 100.0
    harness = harness.receive(HANGS.model_copy(update={"silent_for": 25.0}), at=125.0)
    assert not harness.emitted
    harness = harness.receive(SERVES, at=126.0).receive(WAKE, at=137.0)
    assert only(harness.of(IncidentSettled)).lasted == 26.0


def test_failover_includes_the_hang_that_caused_it() -> None:
    hung = leader().receive(HANGS, at=105.0)
    (first,) = incidents(hung)
    harness = hung.receive(held_by("pg3", 50), at=130.0)
    assert only(harness.of(IncidentOpened)).includes == (first,)


def test_hung_standby_is_no_outage() -> None:
    assert not incidents(standby(HANGS))
