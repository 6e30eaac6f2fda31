"""Build the short incident report: the essentials, on at most two screens.

`outline` builds the full report.
"""

from collections.abc import Iterator, Sequence

from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.causes import REQUESTED_CAUSES
from regnal.replay.explain.report import POLLED, Advice, Candidate, Phase, Story
from regnal.replay.rendering.outline import (
    Outline,
    ReportSection,
    Table,
    add_heading,
    build_candidate_section,
    build_coordinator_sections,
    format_cause,
    lacks_a_journal,
)
lazy from regnal.replay.log_analysis.minor_incidents import NO_INCIDENT

BAR_WIDTH = 10
"""Width of the longest phase bar, in characters."""

START_TOLERANCE = 0.001
"""Seconds by which the first phase may precede the outage through rounding."""

MAX_ADVICE = 3
MAX_NOTES = 5
MAX_CANDIDATES = 6

PHASES = {
    "detection": "until the failure was detected",
    "shutdown": "until PostgreSQL had stopped",
    "upgrade": "until pg_upgrade had ended",
    "recovery": "until the last target was recovered",
    "inspection": "until the data were accepted",
    "stopped": "while the cluster stayed stopped",
    "swap": "until the data directory was replaced",
    "startup": "until PostgreSQL accepted writes",
    "decision": "until a member acquired the lease",
    "promotion": "until PostgreSQL accepted writes",
    "commit_wait": "until commits completed",
    "clients_back": "until a standby streamed again",
}


SEE_MORE = (
    "--full for the full report, --list for other incidents, -f html -o FILE "
    "for a timeline, -f markdown for a post-mortem"
)


def build_summary(report: Story) -> Outline:
    return add_heading(report, _build_sections(report))


URGENT_WARNINGS = (
    "TWO_PRIMARIES",
    "EQUAL_TIMELINES",
    "SEVERAL_CLUSTERS",
    "REGNAL_LOG",
    "NEWER_OUTAGE",
    "JOURNAL_STOPPED",
)
"""Codes of the warnings that the administrator must see before taking any action."""


LOG_NOTES = ("CLOCK_SKEW", "ZONE_ASSUMED", "MEMBER_ASSUMED", "OTHER_INCIDENTS")
"""Codes of the warnings that the short report from logs includes."""

JOURNAL_NOTES = (
    "DAMAGED",
    "JOURNAL_ENDS_EARLY",
    "JOURNAL_GAP",
    "RECENT_RECORDS_ONLY",
    "OTHER_INCIDENTS",
)


def _build_sections(report: Story) -> Iterator[ReportSection]:
    urgent = [
        warning.text for warning in report.troubles if warning.code in URGENT_WARNINGS
    ]
    if urgent:
        yield ReportSection("troubles", "Before you do anything", urgent)
    # If the outage starts with the first sign of it, no detection time was measured.
    phases = [
        one for one in report.phases if one.code != "detection" or round(one.seconds, 2)
    ]
    if phases:
        longest = max(phase.seconds for phase in phases) or 1.0
        rows = [_format_phase(phase, longest, report) for phase in phases]
        yield ReportSection("phases", "How long it took", table=Table(rows))
    if report.steps:
        rows = [[format_clock(s.moment), s.member, s.text] for s in report.steps]
        yield ReportSection("steps", "Key events", table=Table(rows))
    yield from build_coordinator_sections(report)
    if report.candidates and is_about_candidates(report):
        yield build_candidate_section(
            _deduplicate_candidates(report), limit=MAX_CANDIDATES
        )
    if report.advice:
        lines = [_format_advice(one) for one in report.advice[:MAX_ADVICE]]
        yield ReportSection("advice", "What would have made it shorter or safer", lines)
    yield ReportSection("next", "What to do", table=Table(list(_closing_rows(report))))


def _deduplicate_candidates(report: Story) -> Story:
    """Keep one verdict per candidate, preferring the candidate's evaluation of itself."""
    by_member: dict[str, Candidate] = {}
    for one in report.candidates:
        if one.member not in by_member or one.judged_by == one.member:
            by_member[one.member] = one
    return report.model_copy(update={"candidates": tuple(by_member.values())})


def is_about_candidates(report: Story) -> bool:
    """Return True if the report should explain why no candidate became the leader."""
    return report.leader is None or "no_eligible_candidate" in (
        report.verdict.cause,
        *report.verdict.hindrances,
    )


def _format_phase(phase: Phase, longest: float, report: Story) -> list[str]:
    digits = 0 if report.outage is not None and report.outage.is_approximate else 2
    if digits == 0 and report.source == "journals" and longest < 1:
        digits = 1
    bar = (
        "█" * min(BAR_WIDTH, round(round(phase.seconds, digits) / longest * BAR_WIDTH))
        or "▏"
    )
    return [
        phase.label,
        f"{phase.seconds:7.{digits}f} s",
        bar.ljust(BAR_WIDTH),
        _describe_phase(phase, report),
    ]


def _describe_phase(phase: Phase, report: Story) -> str:
    if phase.code == "decision" and report.leader is None:
        return "no member took over"
    if phase.code == "decision" and all(p.code != "promotion" for p in report.phases):
        outage = report.outage
        if outage is not None and phase.seconds > outage.seconds + START_TOLERANCE:
            return "until the first sign that writes had resumed"
        is_bound = outage is not None and outage.certainty == "at_most"
        return f"{'at most, ' if is_bound else ''}until writes resumed"
    if phase.code == "decision" and report.leader == report.former:
        return "until the promotion began"  # The member may have kept its lease.
    text = PHASES[phase.code]
    if (
        phase.code == "commit_wait"
        and report.outage
        and report.outage.commits_still_wait
    ):
        return "at least; no journal shows its end"
    if phase.code == "clients_back":
        return f"at most, {text}"
    if (
        phase.code in ("startup", "promotion", "commit_wait")
        and report.outage is not None
    ):
        is_bound = phase.what.endswith(POLLED) or report.outage.certainty == "at_most"
        return f"at most, {text}" if is_bound else text
    if phase.code != "detection":
        return text
    if report.verdict.root in REQUESTED_CAUSES:
        text = "until a member reacted"
    # A member without a journal may have been the first.
    is_bound = lacks_a_journal(report)
    if report.outage is not None:
        is_bound = (
            report.outage.certainty == "at_most"
            or phase.began < report.outage.since - START_TOLERANCE
            or (is_bound and report.outage.certainty == "measured")
        )
    return f"at most, {text}" if is_bound else text


def _format_advice(one: Advice) -> str:
    change = f"{one.now} → {one.try_}" if one.try_ else one.now
    return f"{one.setting} {change}: {one.gain}"


def _closing_rows(report: Story) -> Iterator[Sequence[str]]:
    """Yield the closing rows: cause code, remedy, uncertainties and options for more
    detail.
    """
    verdict = report.verdict
    if report.source != "logs" or report.kind != NO_INCIDENT:
        yield ["cause", format_cause(verdict)]
    yield ["remedy", verdict.remedy]
    if verdict.missing or verdict.alternatives:
        open_points = [text.partition(": ")[0] for text in verdict.missing]
        if verdict.alternatives:
            open_points.append(f"not ruled out: {', '.join(verdict.alternatives)}")
        yield ["to confirm", "; ".join(open_points)]
    faults = [one.text for one in report.episodes if one.is_concurrent_fault]
    yield from (
        ["note", f"during this incident, {text}"] for text in faults[:MAX_NOTES]
    )
    if faults[MAX_NOTES:]:
        yield ["note", f"--full lists {len(faults) - MAX_NOTES} more such faults"]
    notes = LOG_NOTES if report.source == "logs" else JOURNAL_NOTES
    for warning in report.troubles:
        if warning.code in notes:
            yield ["note", warning.text]
    yield ["see more", SEE_MORE]
