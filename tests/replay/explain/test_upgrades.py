"""Reports and traces of upgrades that were recorded from real clusters.

In `undone`, pg1 upgrades from 13 to 15, and pg3 is held back and takes over in an undo. In
`abandoned`, pg_upgrade fails on pg1.
"""

from functools import cache

import pytest

from regnal.events.cloudevents import Reporter
from regnal.journal.reader import JournalRecord, scan
from regnal.journal.spans import SpanReader
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story
from regnal.replay.rendering.html.colors import tone_of
from regnal.replay.rendering.summary import build_summary
from regnal.replay.tracing import Trace, group_traces
from tests.regnal.events.spans.invariants import find_violations
from tests.replay.explain.excerpts import TESTS, Record, cut, investigate, read_records

RECORDED = TESTS / "data" / "upgrades"


@cache
def investigation(case: str, *members: str) -> Investigation:
    return Investigation({name: RECORDED / case / name for name in members})


def report_of(found: Investigation, selector: str) -> Story:
    return found.build_report(found.find(selector), with_records=False)


def index_of(records: list[Record], kind: str) -> int:
    return next(i for i, one in enumerate(records) if one.get("type") == kind)


def traces_of(case: str) -> dict[str, Trace]:
    spans = []
    for directory in sorted((RECORDED / case).iterdir()):
        reader = SpanReader(Reporter("demo", directory.name))
        for item in scan(directory):
            if isinstance(item, JournalRecord):
                spans += reader.read(item)
        spans += reader.finish()
    assert find_violations(spans) == []
    return {trace.title: trace for trace in group_traces(spans)}


def test_an_upgrade_is_a_notice_with_the_share_of_pg_upgrade() -> None:
    report = report_of(investigation("undone", "pg1", "pg3"), "latest~1")
    assert (report.verdict.cause, report.weight) == ("major_upgrade", "notice")
    assert "6.11 s, of which pg_upgrade took 4.38 s;" in report.verdict.sentence
    assert (report.loss, report.advice) == (None, ())
    assert [one.code for one in report.phases] == [
        "shutdown",
        "upgrade",
        "startup",
    ]
    assert "replica_lost" not in [one.kind for one in report.episodes]
    assert build_summary(report).sections[0].code == "phases"
    states = {
        s.state for one in report.members for lane in one.lanes for s in lane.states
    }
    assert "upgrading" in states
    assert tone_of("upgrading") == "moves"


def test_an_undo_loses_an_unknown_number_of_transactions() -> None:
    report = report_of(investigation("undone", "pg1", "pg3"), "latest")
    assert (report.verdict.cause, report.weight) == ("upgrade_undo", "notice")
    assert "all transactions on PostgreSQL 15 were lost" in report.verdict.sentence
    assert report.loss is not None
    assert (report.loss.certainty, report.loss.acknowledged) == ("unknown", None)
    assert report.advice == ()


@pytest.mark.slow
def test_the_journal_of_a_standby_suffices_for_the_causes() -> None:
    listed = investigation("undone", "pg3").list_incidents()
    causes = [one.cause for one in listed if one.outage is not None]
    assert causes[-2:] == ["major_upgrade", "upgrade_undo"]


def test_an_abandoned_upgrade_is_an_outage_without_loss() -> None:
    report = report_of(investigation("abandoned", "pg1"), "latest")
    assert (report.verdict.cause, report.weight) == ("upgrade_abandoned", "outage")
    assert "pg_upgrade failed" in report.verdict.sentence
    assert report.loss is None
    assert report.outage is not None
    assert report.outage.seconds == pytest.approx(4.81, abs=0.01)


@pytest.mark.slow
def test_an_upgrade_in_progress_has_no_outcome() -> None:
    records = read_records(RECORDED / "abandoned" / "pg1")
    _, (report,) = investigate(
        {"pg1": records[: index_of(records, "operation_failed")]}
    )
    assert report.verdict.cause == "major_upgrade"
    assert report.verdict.sentence.endswith("when the journals end")


def test_a_daemon_that_is_killed_during_pg_upgrade_is_named() -> None:
    records = read_records(RECORDED / "abandoned" / "pg1")
    killed = records[: index_of(records, "stage_upgrade") + 1]
    start, *rest = cut(records, index_of(records, "intent_failed") + 1, len(records))
    restarted = [{**start, "incarnation": 2, "why": "opened"}, *rest]
    _, (report,) = investigate({"pg1": [*killed, *restarted]})
    verdict = report.verdict
    assert (verdict.cause, verdict.root) == ("upgrade_interrupted", "upgrade_abandoned")
    assert "pg_upgrade took" not in verdict.sentence
    moments = [link.moment for link in report.chain]
    assert moments == sorted(moments)


@pytest.mark.slow
def test_an_upgrade_and_its_undo_are_each_one_trace_of_all_members() -> None:
    traces = traces_of("undone")
    assert traces["upgrade"].members == traces["upgrade undo"].members == ("pg1", "pg3")
    spans = {span.name: span for span in traces["upgrade"].spans}
    assert spans["stage_upgrade"].parent == spans["upgrade_primary"].span
    assert "regnal.upgrade.pg_upgrade_seconds" in spans["stage_upgrade"].attributes
    assert spans["install_upgrade"].parent == spans["upgrade_member"].span
    assert "decision" not in spans
    assert "error" not in {span.status for span in spans.values()}


def test_the_trace_of_an_abandoned_upgrade_has_the_error() -> None:
    root = traces_of("abandoned")["upgrade"].root
    assert root is not None
    assert root.status_text.startswith("pg_upgrade failed")
