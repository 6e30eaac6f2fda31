"""A report says who restored what, and never takes a canceled restore for an accepted one."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from regnal.actors.incidents.ids import operation_incident_id
from regnal.journal.restores import RESTORES_FILE, JournaledStep, append_step
from regnal.replay.evidence.incidents import find_incidents
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.key_events import select_key_events
from regnal.replay.explain.outage import split_into_phases
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.restores import find_restore_request, note_restore_steps
from regnal.replay.explain.verdict import explain_incident
from tests.replay.explain.test_cause_rules import three_members
from tests.replay.scenarios import Scenario

RECORD = {
    "host": "pg1",
    "by": "ann@db1",
    "began": "2",
    "to": "name:x",
    "kept": "main.before",
}


@pytest.mark.parametrize(
    ("began", "text"),
    [("2", "set aside as main.before"), ("1", "began to restore")],
)
def test_outcome_is_that_of_the_restore_that_stopped_the_cluster(
    began: str, text: str
) -> None:
    """Canceling puts the record of the previous restore back."""
    scenario = three_members().mark("pg1", 49.9, "restore_recorded", stored=RECORD)
    scenario.mark("pg1", 50.0, "election/stop_for_a_restore")
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    scenario.mark(
        "pg1",
        80.0,
        "restore_recorded",
        stored=RECORD | {"step": "accepted", "began": began},
    )
    scenario.leads("pg1", 90.0)
    request = find_restore_request(OutageContext(scenario.evidence(), scenario.gap()))
    assert request is not None
    assert all(part in request.detail for part in ("ann@db1", "name:x", text))


@pytest.mark.parametrize(
    ("steps", "phases"),
    [
        ({49.9: "looking"}, {"shutdown": 0.9, "swap": 29}),
        (
            {49.9: "stopping", 52: "restoring", 60: "looking"},
            {"shutdown": 0.9, "recovery": 9, "inspection": 19, "swap": 1},
        ),
    ],
    ids=["the cluster ran during the recovery", "it was stopped first"],
)
def test_accepted_restore_has_its_own_name_and_phases(
    steps: dict[float, str], phases: dict[str, float]
) -> None:
    scenario = stopped_for(steps | {79: "accepting", 80: "accepted"}).leads("pg1", 90.0)
    context = OutageContext(scenario.evidence(), scenario.gap())
    found = {one.code: one.seconds for one in split_into_phases(context)}
    assert list(found)[: len(phases) + 1] == [*phases, "startup"]
    assert {code: found[code] for code in phases} == pytest.approx(phases, abs=0.01)
    request = find_restore_request(context)
    assert request is not None
    assert "from the backup 20270109F" in request.detail
    names = [one.name for one in find_incidents(context.evidence) if one.outage]
    assert names == [operation_incident_id("cluster_restored", "2")]


def stopped_for(steps: dict[float, str]) -> Scenario:
    scenario = three_members().mark("pg1", 50.0, "election/stop_for_a_restore")
    scenario.lane("pg1", "postgres", 50.1, "stopping")
    scenario.lane("pg1", "postgres", 51.0, "absent")
    for at, step in steps.items():
        stored = RECORD | {"step": step, "backup": "20270109F"}
        scenario.mark("pg1", at, "restore_recorded", stored=stored)
    return scenario


@pytest.mark.parametrize(
    ("successor", "cause", "remedy"),
    [
        (None, "restore_pending", "restore --accept"),
        ("pg1", "restore_canceled", "none"),
        ("pg2", "restore_canceled", "none"),
    ],
)
def test_restore_that_is_not_accepted_has_its_own_name_and_phases(
    successor: str | None, cause: str, remedy: str
) -> None:
    scenario = stopped_for({49.9: "stopping", 52: "restoring", 60: "looking"})
    if successor is not None:
        scenario.leads(successor, 90.0)
    evidence = scenario.evidence()
    (incident,) = (one for one in find_incidents(evidence) if one.outage)
    assert incident.name == operation_incident_id("cluster_restored", "2")
    assert incident.kind == "stopped_for_restore"
    analysis = analyze_incident(evidence, incident)
    assert analysis.cause.code == cause
    explained = explain_incident(evidence, incident, analysis)
    assert remedy in explained.remedy
    assert "from the backup 20270109F" in explained.sentence
    assert "no member took over" not in explained.sentence
    phases = split_into_phases(OutageContext(evidence, scenario.gap()))
    assert [one.code for one in phases][:3] == ["shutdown", "recovery", "stopped"]


def test_later_outage_is_not_attributed_to_a_canceled_restore() -> None:
    """The journals have no event for the removal of the record."""
    scenario = stopped_for({49.9: "stopping"}).leads("pg1", 55.0)
    scenario.lane("pg1", "postgres", 60.0, "absent").leads("pg2", 90.0)
    evidence = scenario.evidence()
    _, later = (one for one in find_incidents(evidence) if one.outage)
    assert later.kind == "leader_changed"
    assert not analyze_incident(evidence, later).root.code.startswith("restore")


@pytest.mark.parametrize(
    ("steps", "recovered"),
    [
        ({49.9: "looking"}, []),
        ({49.9: "restoring", 55: "looking", 70: "restoring", 75: "looking"}, [25.1]),
    ],
    ids=["--accept published the record", "the recovery was repeated"],
)
def test_end_of_the_recovery_is_dated_only_if_it_was_seen(
    steps: dict[float, str], recovered: list[float]
) -> None:
    scenario = stopped_for(steps | {79: "accepting", 80: "accepted"}).leads("pg1", 90.0)
    evidence = scenario.evidence()
    (incident,) = (one for one in find_incidents(evidence) if one.outage)
    context = OutageContext(evidence, scenario.gap())
    events = select_key_events(context, analyze_incident(evidence, incident))
    found = [
        one.moment - context.writes_ended for one in events if "recovered" in one.text
    ]
    assert found == pytest.approx(recovered, abs=0.3)


def test_torn_line_hides_no_later_step(tmp_path: Path) -> None:
    (tmp_path / RESTORES_FILE).write_text('{"at": "20')
    at = datetime.fromtimestamp(60, UTC)
    append_step(
        tmp_path, JournaledStep(at=at, by="ann@db1", action="swap", to="x", evidence={})
    )
    (note,) = note_restore_steps({"pg1": tmp_path}, 0, 100)
    assert "swap at 00:01:00" in note.text
