"""Build the outline of the full report: its sections and their order, for any output
format.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Literal

from regnal.messages.base import Seconds, format_lsn
from regnal.messages.frozen import frozen
from regnal.messages.incidents import format_outage_duration
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.clauses import describe_caveats
from regnal.replay.explain.report import (
    SHOWN_AS_WRITTEN,
    Author,
    Candidate,
    Link,
    Phase,
    Reference,
    Story,
    Verdict,
    View,
)
lazy from regnal.replay.log_analysis.outages import UNNAMED
lazy from regnal.replay.logs.members import ANONYMOUS

BAR_WIDTH = 30
"""Width of the longest phase bar, in characters."""

MAX_VIEW_LINES = 25
"""Maximum number of lines of one member's history in an abridged report."""

MAX_CHAIN_LINES = 40

MIN_RECOVERY: Seconds = 0.05
"""Time between the ends of an outage and its incident from which the heading mentions it."""

MIN_LEAD_TIME: Seconds = 1.0
"""Time between the starts of an incident and its outage from which the heading gives both."""

ROLES = {"former_leader": "former leader", "new_leader": "new leader", "other": ""}

KINDS = {
    "leader_changed": "the leader changed",
    "primary_interrupted": "the primary was interrupted",
    "primary_became_standby": "the primary became a standby",
    "server_interrupted": "a PostgreSQL server was interrupted",
    "shutdown_unfinished": "the primary had not finished stopping",
    "leaderless": "the cluster had no working leader",
    "standby_leader_changed": "the standby leader was lost or replaced",
    "leader_key_lost": "the leader key was lost, and came back",
    "store_outage": "the DCS did not respond",
    "replica_lost": "replication was interrupted",
    "replica_rebuilt": "a standby was rebuilt",
    "daemon_interrupted": "a daemon was interrupted",
    "stall": "a daemon stalled",
    "actor_failed": "an actor failed repeatedly",
    "second_primary": "a second primary was running",
    "logins_failed": "PostgreSQL refused sessions or writes",
    "clock_stepped": "a wall clock jumped",
    "request_failed": "a request was rejected or failed",
    "switchover_failed": "a switchover failed",
    "synchronous_changed": "the synchronous standbys changed",
    "commits_waited": "commits waited for a standby",
    "unresponsive": "the primary did not respond",
    "wraparound": "PostgreSQL refused writes to avoid a wraparound",
    "paused": "automatic failover was paused",
    "cluster_stopped": "the cluster was stopped",
    "stopped_for_restore": "the cluster was stopped for a restore",
    "cluster_restored": "the cluster was restored from a backup",
    "warning_logged": "a log shows a problem",
    "no_incident": "the logs show no incident",
    "bootstrap_unfinished": "a bootstrap has not finished",
    "cluster_created": "the cluster was created",
}


@frozen
class Table:
    """A table of text cells, with optional column headings."""

    rows: Sequence[Sequence[str]]
    heading: Sequence[str] = ()
    links: Sequence[Link] = ()
    """The event behind each row, for formats that support hyperlinks; empty if there
    are none.
    """


SectionCode = Literal[
    "verdict",
    "phases",
    "steps",
    "coordinator",
    "chain",
    "candidates",
    "view",
    "episodes",
    "advice",
    "troubles",
    "next",
]


@frozen
class ReportSection:
    """One section of a report."""

    code: SectionCode
    """The kind of section, for formats that render some kinds specially."""

    title: str
    lines: Sequence[str] = ()
    table: Table | None = None
    more: str = ""
    """A note on what was omitted and how to display it, or an empty string."""


@frozen
class Outline:
    title: str
    when: str
    verdict: str
    sections: Sequence[ReportSection]


def build_outline(report: Story, *, is_full: bool) -> Outline:
    return add_heading(report, _build_sections(report, is_full=is_full))


def add_heading(report: Story, sections: Iterable[ReportSection]) -> Outline:
    title, when = heading(report)
    verdict = f"{report.verdict.sentence}."
    return Outline(title=title, when=when, verdict=verdict, sections=tuple(sections))


def heading(report: Story) -> tuple[str, str]:
    """Return the report's title, and a line with the cluster, start time and duration."""
    began = min(report.began, report.outage.since) if report.outage else report.began
    started = format_clock(began, with_date=True)
    cluster = f"Cluster {report.cluster}, from" if report.scope else "From"
    seconds = report.ended - began
    length = f"; incident duration {seconds:.1f} s"
    resumed = None if report.outage is None else report.outage.until
    if report.outage and resumed is not None:
        ended = max(report.ended, resumed)
        seconds = ended - began
    if resumed is not None and began + seconds - resumed >= MIN_RECOVERY:
        length = f"; {seconds:.1f} s including recovery"
    if report.source == "logs" and (
        report.outage is None
        or report.outage.certainty != "measured"
        or report.outage.is_approximate
    ):
        cluster, length = "Around", ""
    is_zone_unknown = any(
        one.text.endswith(SHOWN_AS_WRITTEN) for one in report.troubles
    )
    zone = "" if is_zone_unknown else " UTC"
    if length and report.outage and report.outage.since - report.began >= MIN_LEAD_TIME:
        when = {"at_least": "at or before", "at_most": "at or after"}.get(
            report.outage.certainty, "at"
        )
        length = f"; writes stopped {when} {format_clock(report.outage.since)}{length}"
    return (
        f"{report.name}: {build_headline(report)}",
        f"{cluster} {started}{zone}{length}"
        if report.began >= 0
        else "At an unknown time",
    )


def lacks_a_journal(report: Story) -> bool:
    """Return True if the report is from journals, and that of some member is missing."""
    return report.source == "journals" and not all(
        member.has_journal for member in report.members
    )


def build_headline(report: Story) -> str:
    """Return one short sentence, not capitalized, on what happened and for how long.

    A duration that would mislead without its reservations is left to the summary.
    """
    title, outage = _build_title(report), report.outage
    if (
        outage is None
        or outage.until is None
        or not round(outage.seconds, 2)
        or outage.commits_still_wait
        or describe_caveats(outage, report.former)
    ):
        return f"{title}."
    length = format_outage_duration(outage.seconds, outage.accuracy)
    return f"{title}, with no writes for {length}."


def _build_title(report: Story) -> str:
    """Return the kind of the incident, with the members whose names are known."""
    kind = KINDS.get(report.kind, report.kind)
    is_excerpt = report.source == "logs" and not (
        report.outage or report.verdict.hindrances
    )
    if report.kind == "leaderless" and (is_excerpt or lacks_a_journal(report)):
        kind = "the leader failed or was stopped"  # Another member may have taken over.
    elif report.kind == "leaderless" and report.source == "logs" and not report.outage:
        kind = "the cluster probably had no working leader"
    elif report.kind == "leader_key_lost" and report.source == "logs":
        kind = "a member lost the leader key"  # The logs may not show its return.
    unknown = (None, UNNAMED, ANONYMOUS) if report.source == "logs" else (None,)
    former = "" if report.former in unknown else report.former
    if report.kind != "leader_changed" or report.leader in (*unknown, former):
        return f"{kind} ({former})" if former else kind
    if not former:  # The same member may have been the leader before.
        return f"{report.leader} became the leader"
    return f"{kind} ({former}, then {report.leader})"


def _build_sections(report: Story, *, is_full: bool) -> Iterator[ReportSection]:
    yield _verdict_section(report)
    if report.phases:
        yield _phase_section(report)
    yield from build_coordinator_sections(report)
    if report.chain:
        shown = report.chain if is_full else report.chain[-MAX_CHAIN_LINES:]
        yield ReportSection(
            "chain",
            "Causal chain (each line causes the next)",
            table=_link_table(shown, report),
            more=_format_omitted(len(report.chain) - len(shown)),
        )
    if report.candidates:
        yield build_candidate_section(report)
    for view in report.views:
        yield _view_section(view, report, is_full=is_full)
    if report.episodes:
        yield ReportSection(
            "episodes",
            "Meanwhile",
            [f"{minor_incident.text}" for minor_incident in report.episodes],
        )
    if report.advice:
        yield _advice_section(report)
    if report.troubles:
        yield ReportSection(
            "troubles",
            f"About the {report.source}",
            [one.text for one in report.troubles],
        )


def format_cause(verdict: Verdict) -> str:
    """Format the cause code with its root cause, such as `paused (after
    postgres_killed)`.
    """
    if verdict.root == verdict.cause:
        return verdict.cause
    return f"{verdict.cause} (after {verdict.root})"


PROBABLE = "probable: it best fits the indirect evidence"


def _verdict_section(report: Story) -> ReportSection:
    verdict = report.verdict
    rows = [["cause", format_cause(verdict)]]
    if verdict.certainty == "probable":
        rows.append(["certainty", PROBABLE])
    if verdict.note:
        rows.append(["stall diagnosis", verdict.note])
    rows += [
        [
            "shown by",
            f"{_format_time(p.moment)} {p.member}: {p.text} ({_format_reference(p.at)})",
        ]
        for p in verdict.proofs
    ]
    if report.author is not None:
        rows.append(["requested by", describe_author(report.author)])
    if report.outage is not None:
        rows.append(["the outage", report.outage.how])
    if report.loss is not None:
        rows.append(["lost", report.loss.sentence])
    rows += [["missing", text] for text in verdict.missing]
    if verdict.alternatives:
        rows.append(["not ruled out", ", ".join(verdict.alternatives)])
    rows.append(["remedy", verdict.remedy])
    return ReportSection("verdict", "Verdict", table=Table(rows))


def _format_reference(at: Reference) -> str:
    return f"line {at.record} of {at.log}" if at.log else f"record {at.record}"


def describe_author(author: Author) -> str:
    """Describe who requested a change, and which member received the request."""
    if author.what in ("upgrade", "restore"):
        return f"{author.username or 'an unknown user'}, with `regnalctl {author.what}`"
    if author.address is None:
        how = {
            "shutdown": "a signal to the daemon",
            "switchover": "a request in the DCS",
            "restart": "a schedule",
        }.get(author.what, "an unknown client")
        return f"{how} of {author.through}"
    requester = author.username or author.user_agent or "an anonymous client"
    return (
        f"{requester} from {author.address}, through {author.through} ({author.what})"
    )


def _phase_section(report: Story) -> ReportSection:
    longest = max((phase.seconds for phase in report.phases), default=0.0) or 1.0
    return ReportSection(
        "phases",
        "How long it took",
        table=Table([_format_phase(phase, longest) for phase in report.phases]),
    )


def _format_phase(phase: Phase, longest: float) -> list[str]:
    bar = "█" * round(phase.seconds / longest * BAR_WIDTH) or "▏"
    return [
        phase.label,
        f"{phase.seconds:8.3f} s",
        bar.ljust(BAR_WIDTH),
        phase.what,
    ]


def build_coordinator_sections(report: Story) -> Iterator[ReportSection]:
    """Yield the section on the Citus coordinator, if the report is about a worker."""
    reaction = report.coordinator
    if reaction is None:
        return
    rows = [[format_clock(s.moment), s.member, s.text] for s in reaction.steps]
    yield ReportSection(
        "coordinator",
        "What the coordinator did",
        ["; ".join((reaction.sentence, *reaction.notes)) + "."],
        table=Table(rows) if rows else None,
    )


def build_candidate_section(
    report: Story, *, limit: int | None = None
) -> ReportSection:
    """Build the table of candidates and verdicts, limited to `limit` rows unless that is
    None.
    """
    shown = report.candidates[:limit]
    has_winner = any(one.taken for one in report.candidates)
    return ReportSection(
        "candidates",
        "The candidates",
        table=Table(
            [_format_candidate(one, has_winner=has_winner) for one in shown],
            heading=("member", "", "by", "position", "timeline", "why"),
        ),
        more=_format_omitted(len(report.candidates) - len(shown)),
    )


def _format_candidate(one: Candidate, *, has_winner: bool) -> list[str]:
    return [
        one.member,
        "chosen" if one.taken else "not chosen" if has_winner else "not promoted",
        one.judged_by,
        "" if one.position is None else format_lsn(one.position),
        "" if one.timeline is None else str(one.timeline),
        one.sentence,
    ]


def _view_section(view: View, report: Story, *, is_full: bool) -> ReportSection:
    role = ROLES[view.role]
    title = f"What {view.member} saw" + (f" ({role})" if role else "")
    if not view.has_journal:
        return ReportSection("view", title, ["its journal is missing"])
    if not view.moments:
        return ReportSection("view", title, ["no notable events"])
    shown = view.moments if is_full else view.moments[:MAX_VIEW_LINES]
    return ReportSection(
        "view",
        title,
        table=_link_table(shown, report),
        more=_format_omitted(len(view.moments) - len(shown)),
    )


def _link_table(links: Sequence[Link], report: Story) -> Table:
    return Table([_format_link(link, report) for link in links], links=links)


def _format_link(link: Link, report: Story) -> list[str]:
    since = report.outage.since if report.outage is not None else report.began
    sign = "→" if link.is_decision else "·"
    return [
        _format_time(link.moment),
        f"{link.moment - since:+9.3f}",
        link.member,
        link.part,
        f"{sign} {link.text}",
    ]


def _advice_section(report: Story) -> ReportSection:
    rows = []
    for one in report.advice:
        change = f"{one.now} → {one.try_}" if one.try_ else one.now
        rows.append([one.setting, change, one.gain])
    return ReportSection("advice", "What would have helped", table=Table(rows))


def _format_omitted(count: int) -> str:
    return f"and {count} more (--full)" if count > 0 else ""


def _format_time(timestamp: object) -> str:
    return format_clock(timestamp) if isinstance(timestamp, int | float) else "?"
