"""Traces of whole clusters, built from the recorded journals."""

from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from regnal.events.cloudevents import Reporter
from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Span
from regnal.events.tracing import trace_id
from regnal.journal.reader import JournalRecord, scan
from regnal.journal.spans import SpanReader
from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import (
    NoSuchTrace,
    Trace,
    find_trace,
    group_traces,
    read_spans,
)
from tests.regnal.events.spans.invariants import find_violations

RECORDED_JOURNALS = Path(__file__).parents[1] / "journals"
NAMES = ["0.1.0-demo", "0.1.0-fencing"]


@cache
def recorded_traces(name: str) -> tuple[Trace, ...]:
    with open_journals([str(RECORDED_JOURNALS / name)]) as case:
        return group_traces(read_spans(case))


def path_to_root(trace: Trace, span: Span) -> Iterator[str]:
    """Yield the span names from `span` up to the root."""
    by_id = {one.span: one for one in trace.spans}
    while True:
        yield span.name
        if span.parent is None:
            return
        span = by_id[span.parent]


@pytest.mark.parametrize("name", NAMES)
def test_every_span_invariant_holds(name: str) -> None:
    spans = [span for trace in recorded_traces(name) for span in trace.spans]
    assert len(spans) > 90
    assert find_violations(spans) == []


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("what", ["failover", "switchover"])
def test_a_change_of_leader_is_one_trace_of_three_members_with_one_root(
    name: str, what: str
) -> None:
    (trace,) = [one for one in recorded_traces(name) if one.title == what]
    assert trace.members == ("pg1", "pg2", "pg3")
    assert trace.id == trace_id("demo", trace.name)
    assert trace.root is not None
    assert trace.root.member == trace.root.attributes[semantic_attributes.LEADER]
    for span in trace.spans:
        assert list(path_to_root(trace, span))[-1] == what  # every parent is there


@pytest.mark.parametrize("name", NAMES)
def test_a_failover_shows_detection_decision_promotion_and_rejoin_in_order(
    name: str,
) -> None:
    trace = find_trace(recorded_traces(name), "latest")
    assert trace.root is not None
    leader, former = (
        trace.root.attributes[key]
        for key in (semantic_attributes.LEADER, semantic_attributes.FORMER)
    )
    by_name = {(span.name, span.member): span for span in trace.spans}
    decided, elected, promoted = (
        by_name[phase, str(leader)] for phase in ("decision", "elect", "promotion")
    )
    assert decided.start <= elected.start < elected.end <= decided.end <= promoted.start
    assert (
        elected.attributes[semantic_attributes.RULE] == "acquire_as_the_best_candidate"
    )
    assert f"{leader} BEST" in elected.attributes[semantic_attributes.CANDIDATES]  # type: ignore[operator]
    rejoined = by_name["rejoin", str(former)]
    assert rejoined.start > promoted.end
    assert list(path_to_root(trace, by_name["rewind_postgres", str(former)])) == [
        "rewind_postgres",
        "follow_leader",
        "rejoin",
        "failover",
    ]


@pytest.mark.heavy
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(
    ("code", "tolerance"), [("decision", 0.1), ("promotion", 0.001)]
)
def test_the_trace_and_the_explanation_agree_on_the_phases(
    name: str, code: str, tolerance: float
) -> None:
    """The explanation starts the decision when any member first notices the failure."""
    journals = {
        member: RECORDED_JOURNALS / name / member for member in ("pg1", "pg2", "pg3")
    }
    investigation = Investigation(journals)
    report = investigation.build_report(investigation.find("reign-10"))
    trace = find_trace(recorded_traces(name), "reign-10")
    (phase,) = [one for one in report.phases if one.code == code]
    (span,) = [s for s in trace.spans if (s.name, s.member) == (code, report.leader)]
    assert phase.seconds is not None
    assert abs(span.start / 1e9 - phase.began) < tolerance
    assert abs(span.end / 1e9 - phase.began - phase.seconds) < 0.001


@pytest.mark.parametrize("name", NAMES)
def test_every_span_link_has_a_target(name: str) -> None:
    for trace in recorded_traces(name):
        ids = {span.span for span in trace.spans}
        for span in trace.spans:
            assert {link.span for link in span.links} <= ids
    trace = next(one for one in recorded_traces(name) if one.title == "switchover")
    causes = {
        link.attributes[semantic_attributes.LINK]
        for s in trace.spans
        for link in s.links
    }
    assert causes == {"leader_elected", "handed_over"}


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("member", ["pg1", "pg2", "pg3"])
def test_reader_resumes_from_the_saved_state_of_another(name: str, member: str) -> None:
    records = [
        r
        for r in scan(RECORDED_JOURNALS / name / member)
        if isinstance(r, JournalRecord)
    ]
    whole, parts = SpanReader(Reporter("demo", member)), None
    expected = [span for record in records for span in whole.read(record)]
    found: list[Span] = []
    memory = None
    for number, record in enumerate(records):
        if parts is None or number % 5 == 0:
            parts = SpanReader(Reporter("demo", member), memory)
        found += parts.read(record)
        memory = parts.saved_state
    assert found == expected
    assert len(found) > 20


def test_trace_has_no_root_without_the_new_leaders_journal() -> None:
    with open_journals([str(RECORDED_JOURNALS / "0.1.0-demo" / "pg3")]) as case:
        traces = group_traces(read_spans(case))
    trace = find_trace(traces, "reign-10")
    assert trace.root is None
    assert trace.id == find_trace(recorded_traces("0.1.0-demo"), "reign-10").id
    assert trace.members == ("pg3",)


@pytest.mark.slow
def test_skewed_clocks_are_aligned(tmp_path: Path) -> None:
    faults = map(parse_fault, ("30 set_clock pg3 100", "45 kill_host @primary 30"))
    simulate(RunSpec(("pg1", "pg2", "pg3"), 1, sort_faults(faults)), tmp_path)
    with open_journals([str(tmp_path)]) as case:
        together = [
            one for one in group_traces(read_spans(case)) if one.title == "failover"
        ]
    with open_journals([str(tmp_path / "pg3")]) as case:
        alone = {span.span: span for span in read_spans(case)}
    (trace,) = together
    (span,) = [one for one in trace.spans if one.name == "follow"]
    assert trace.root is not None
    assert abs(span.start - trace.root.start) < 1e9
    assert alone[span.span].start - span.start > 90e9


@pytest.mark.parametrize(
    ("selector", "name"),
    [
        ("latest", "reign-10"),
        ("reign-33", "reign-33"),
        ("5", "reign-33"),
        (trace_id("demo", "reign-33"), "reign-33"),
    ],
)
def test_trace_is_found_by_name_number_or_id(selector: str, name: str) -> None:
    assert find_trace(recorded_traces("0.1.0-demo"), selector).name == name


@pytest.mark.parametrize("selector", ["latest~1", "0", "99", "reign-11", ""])
def test_unknown_trace_is_rejected_with_a_remedy(selector: str) -> None:
    with pytest.raises(NoSuchTrace, match="regnal trace export --list"):
        find_trace(recorded_traces("0.1.0-demo"), selector)


def test_absence_of_traces_is_reported() -> None:
    with pytest.raises(NoSuchTrace, match="contain no trace"):
        find_trace((), "latest")
