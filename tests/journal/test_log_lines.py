"""Log lines derived from records: content, severity, and stability across restarts."""

from pathlib import Path

import pytest

from regnal.actors.election.rules import ROUTINE
from regnal.events.cloudevents import Reporter
from regnal.events.log_line import EventLogRecord
from regnal.events.tracing import root_id, trace_id
from regnal.journal.log_lines import LogReader
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.cluster import ClusterObserved
from regnal.messages.dcs_changes import LeaderLost, StoreBack, StoreLost
from regnal.messages.incidents import IncidentSettled
from tests.journal.builders import Member
from tests.regnal.events.test_translate import NO_LEADER, opened

RECORDED_JOURNALS = Path(__file__).parents[1] / "journals"
REPORTER = Reporter("demo", "pg2")


@pytest.fixture(scope="module")
def records() -> list[JournalRecord]:
    journal = RECORDED_JOURNALS / "0.1.0-demo" / "pg2"
    return [item for item in scan(journal) if isinstance(item, JournalRecord)]


@pytest.fixture(scope="module")
def lines(records: list[JournalRecord]) -> list[EventLogRecord]:
    reader = LogReader(REPORTER)
    return [line for record in records for line in reader.read(record)]


def test_decisions_and_events_are_logged_in_journal_order(
    lines: list[EventLogRecord],
) -> None:
    texts = [line.text.partition(":")[0] for line in lines]
    expected = [
        "leader.lost",
        "leader.elected",
        "postgres.promoted",
        "switchover.requested",
        "daemon.stopped",
    ]
    assert [text for text in texts if text in expected] == [
        "leader.elected",
        "leader.lost",
        "leader.elected",
        "postgres.promoted",
        "switchover.requested",
        "leader.elected",
        "daemon.stopped",
    ]
    rules = [line.attributes.get("regnal.rule") for line in lines]
    assert rules.index("acquire_as_the_best_candidate") < rules.index(
        "promote_with_the_lease"
    )
    assert not ROUTINE & set(rules)
    assert all(line.at > 10**18 for line in lines)
    assert [line.at for line in lines] == sorted(line.at for line in lines)


def test_decision_line_includes_its_facts(lines: list[EventLogRecord]) -> None:
    (promoted,) = (
        line
        for line in lines
        if line.attributes.get("regnal.rule") == "promote_with_the_lease"
    )
    assert promoted.attributes["regnal.actor"] == "election"
    assert promoted.attributes["regnal.fact.timeline"] == 1
    (chosen,) = (line for line in lines if "best candidate" in line.text)
    assert str(chosen.attributes["regnal.fact.candidates"]).startswith('[{"member"')


def test_lines_have_a_severity(lines: list[EventLogRecord]) -> None:
    severities = {line.name: line.severity for line in lines}
    assert severities["regnal.leader.lost"] == "error"
    assert severities["regnal.member.left"] == "warn"
    assert severities["regnal.leader.elected"] == "info"
    assert severities["regnal.decision"] == "info"


def test_only_incident_lines_have_a_trace(lines: list[EventLogRecord]) -> None:
    traces = {line.name: line.trace for line in lines}
    assert traces["regnal.leader.lost"]
    assert traces["regnal.daemon.started"] is None
    assert traces["regnal.member.state_changed"] is None


def test_lines_during_incident_refer_to_its_root_span(
    tmp_path: Path,
) -> None:
    member = Member(tmp_path).open()
    opener = opened()
    for message in (
        StoreLost(error="away"),
        opener,
        ClusterObserved(view=NO_LEADER),
        LeaderLost(previous="pg1"),
        settled(opener.incident),
        StoreBack(away_for=1.0),
    ):
        member.enter(message)
    member.ledger.write()
    reader = LogReader(Reporter("demo", "pg1"))
    lines = [
        line
        for item in scan(tmp_path)
        if isinstance(item, JournalRecord)
        for line in reader.read(item)
    ]
    root = (trace_id("demo", "reign-10"), root_id("demo", "reign-10"))
    assert [(line.name, (line.trace, line.span) == root) for line in lines] == [
        ("regnal.dcs.lost", False),
        ("regnal.incident.opened", True),
        ("regnal.failover.started", True),
        ("regnal.leader.lost", True),
        ("regnal.incident.settled", True),
        ("regnal.dcs.back", False),
    ]


def settled(incident: str) -> IncidentSettled:
    return IncidentSettled(
        incident=incident,
        leader="pg2",
        settled="2026-11-23T07:31:09Z",
        lasted=8.5,
    )


def test_reader_resumes_from_saved_state(
    records: list[JournalRecord], lines: list[EventLogRecord]
) -> None:
    found: list[EventLogRecord] = []
    reader = LogReader(REPORTER)
    for record in records:
        found += reader.read(record)
        reader = LogReader(REPORTER, reader.saved_state)
    assert found == lines


@pytest.mark.parametrize("memory", ["", "{", '{"events": 7}', '{"rules": []}', "null"])
def test_unreadable_reader_state_is_ignored(
    memory: str, records: list[JournalRecord], lines: list[EventLogRecord]
) -> None:
    reader = LogReader(REPORTER, memory)
    assert [line for r in records for line in reader.read(r)] == lines


def test_gap_is_logged() -> None:
    line = LogReader(REPORTER).gap(3, 9, 1_000_000)
    assert (line.severity, line.at) == ("error", 10**9)
    assert line.text == "journal.gap: pg2 first=3 last=9"
