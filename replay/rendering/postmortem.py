"""Build the outline of a post-mortem, for those who later decide what to change.

Every section is complete, so the document can be pasted without editing. It has no
placeholders for information that the journals cannot provide.
"""

import math
from collections.abc import Iterator, Sequence

from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.clauses import (
    APPROXIMATE_ENDINGS,
    QUALIFIERS,
    describe_caveats,
    describe_standby_wait,
)
from regnal.replay.explain.report import Advice, Outage, Phase, Story
from regnal.replay.rendering.outline import (
    PROBABLE,
    Outline,
    ReportSection,
    Table,
    add_heading,
    build_candidate_section,
    build_coordinator_sections,
    build_outline,
    describe_author,
    format_cause,
)
from regnal.replay.rendering.summary import URGENT_WARNINGS

FULL_SECTIONS = ("chain", "view", "episodes", "troubles")
"""Sections of the full report that `--full` appends."""


def build_postmortem(report: Story, *, is_full: bool) -> Outline:
    return add_heading(report, _build_sections(report, is_full=is_full))


def _build_sections(report: Story, *, is_full: bool) -> Iterator[ReportSection]:
    yield ReportSection(
        "verdict", "Impact and cause", table=Table(list(_impact_rows(report)))
    )
    if report.steps:
        rows = [[format_clock(s.moment), s.member, s.text] for s in report.steps]
        yield ReportSection(
            "steps", "Timeline", table=Table(rows, ("UTC", "member", "what happened"))
        )
    if report.phases:
        table = Table(
            list(map(_format_phase, report.phases)), ("phase", "seconds", "spent on")
        )
        yield ReportSection("phases", "How long it took", table=table)
    yield from build_coordinator_sections(report)
    if report.candidates:
        yield build_candidate_section(report)
    yield ReportSection("advice", "What we can change", list(_list_changes(report)))
    if is_full:
        yield from (
            section
            for section in build_outline(report, is_full=True).sections
            if section.code in FULL_SECTIONS
        )


def _impact_rows(report: Story) -> Iterator[Sequence[str]]:
    verdict = report.verdict
    if report.outage is not None:
        yield ["Writes unavailable for", _format_outage(report, report.outage)]
    if report.loss is not None:
        yield ["Data", report.loss.sentence]
    urgent = (one for one in report.troubles if one.code in URGENT_WARNINGS)
    yield from (["Warning", one.text] for one in urgent)
    yield ["Cause", format_cause(verdict)]
    if verdict.note:
        yield ["Stall diagnosis", verdict.note]
    if verdict.certainty == "probable":
        yield ["Certainty", PROBABLE]
    if report.author is not None:
        yield ["Requested by", describe_author(report.author)]
    proofs = dict.fromkeys(f"{one.member}: {one.text}" for one in verdict.proofs)
    yield from (["Shown by", proof] for proof in proofs)
    if verdict.missing:
        yield ["Missing evidence", "; ".join(verdict.missing)]
    if verdict.alternatives:
        yield ["Not ruled out", ", ".join(verdict.alternatives)]


def _format_outage(report: Story, outage: Outage) -> str:
    if outage.since == outage.until and outage.certainty == "at_least":
        return f"no known time: {outage.how}"
    until = f"the end of the {report.source}"
    if outage.until is not None:
        until = f"{format_clock(outage.until)} UTC"
    length = f"{QUALIFIERS[outage.certainty]}{outage.seconds:.1f} s"
    if outage.is_approximate:
        length = f"about {outage.seconds:.1f} s{APPROXIMATE_ENDINGS[outage.certainty]}"
    if outage.longest is not None:
        length += f" and at most {math.ceil(10 * outage.longest) / 10} s"
    return (
        f"{length}, from {format_clock(outage.since)} to {until}"
        f"{describe_caveats(outage, report.former)}{describe_standby_wait(outage)}"
    )


def _format_phase(phase: Phase) -> list[str]:
    return [phase.label, f"{phase.seconds:.2f}", phase.what]


def _list_changes(report: Story) -> Iterator[str]:
    if report.verdict.remedy != NO_REMEDY:
        yield report.verdict.remedy
    yield from map(_format_change, report.advice)
    if report.verdict.remedy == NO_REMEDY and not report.advice:
        yield "nothing: this was intended"


NO_REMEDY = "none, this was intended"


def _format_change(one: Advice) -> str:
    change = f" {one.try_} instead of {one.now}" if one.try_ else ""
    return f"{one.setting}{change}: {one.gain}"
