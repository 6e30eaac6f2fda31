"""The sentence and the list entry of an incident claim no more than the journals show."""

import pytest

from regnal.messages.reasons import because
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.report import IncidentTold
from regnal.replay.explain.report_builder import build_list_entry
from regnal.replay.explain.verdict import explain_incident
from regnal.replay.rendering.outline import heading
from regnal.replay.rendering.text import render_incident_list
from tests.replay.rendering.reports import demo_report, with_changes
from tests.replay.scenarios import Scenario


def list_entry(scenario: Scenario) -> IncidentTold:
    evidence = scenario.evidence()
    (incident,) = (one for one in scenario.incidents() if one.outage)
    analysis = analyze_incident(evidence, incident)
    return build_list_entry(explain_incident(evidence, incident, analysis))


def test_bound_is_marked_in_the_list_and_gives_no_detection_time() -> None:
    entry = list_entry(Scenario("pg1", "pg2").exit("pg1", 50.0).key(None, 51.0))
    assert "no writes for at least " in render_incident_list([entry], width=100)
    assert "noticed" not in entry.sentence


def test_demotion_is_not_reported_as_an_immediate_detection() -> None:
    scenario = Scenario("pg1", "pg2").mark("pg1", 49.9, "demote_postgres")
    entry = list_entry(scenario.exit("pg1", 50.0).restarts("pg1", 70.0))
    assert entry.outage_accuracy == "measured"
    assert "noticed" not in entry.sentence


@pytest.mark.heavy
def test_heading_distinguishes_the_incident_from_its_outage() -> None:
    report = demo_report()
    assert report.outage is not None
    longer = with_changes(report, ended=report.began + 60)
    assert heading(longer)[1].endswith("; 60.0 s including recovery")
    same = with_changes(report, ended=report.outage.until)
    assert heading(same)[1].endswith(
        f"; incident duration {report.outage.seconds:.1f} s"
    )


@pytest.mark.parametrize("stream_end", [50.05, 50.3])
def test_standby_that_disconnects_from_a_missing_leader_shows_no_outage(
    stream_end: float,
) -> None:
    """The key of pg1 is deleted and created again. A switchover follows later."""
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 49.0, 50.2, 60.0)
    scenario.key(None, 50.0).key("pg1", 50.1).streams_end(stream_end)
    scenario.mark("pg2", 50.1, "leader_elected", member="pg1", previous="pg1")
    scenario.lane("pg2", "replication", 50.5, "streaming").streams_end(69.0)
    scenario.leads("pg2", 70.0, key_gone=69.9).without("pg1")
    assert scenario.gap().successor == "pg2"


def test_smart_shutdown_is_reported_while_it_lasts() -> None:
    error = "the database system is shutting down"
    scenario = Scenario("pg1", "pg2").mark(
        "pg1", 50.0, "login_checked", error=error, is_shutting_down=True
    )
    (incident,) = (one for one in scenario.incidents() if one.kind == "logins_failed")
    analysis = analyze_incident(scenario.evidence(), incident)
    assert analysis.cause.code == "postgres_stopped_by_hand"
    assert incident.severity == "outage"


def test_wraparound_is_one_outage_until_writes_are_possible() -> None:
    """CHECK-04"""
    scenario = Scenario("pg1", "pg2")
    for at, cause in (50.0, "a slot"), (60.0, "old rows"), (70.0, None):
        reason = (
            cause
            and because("WRAPAROUND", cause=cause, remedy="run VACUUM").model_dump()
        )
        scenario.mark("pg1", at, "risks_checked", wraparound=reason)
    (incident,) = (one for one in scenario.incidents() if one.kind == "wraparound")
    assert (incident.severity, incident.ended - incident.started) == ("outage", 20.0)
    assert analyze_incident(scenario.evidence(), incident).cause.code == "wraparound"
