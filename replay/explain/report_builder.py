"""Build the report of an incident from what journals or logs have established."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

from regnal.messages.base import MemberName, Seconds, Timeline
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.incidents import IncidentSeverity
from regnal.replay.explain.clauses import describe_caveats
from regnal.replay.explain.findings import CauseAnalysis, SourceRecord
from regnal.replay.explain.message_text import describe_record
from regnal.replay.explain.report import (
    Advice,
    Author,
    Candidate,
    EpisodeTold,
    Event,
    IncidentTold,
    Link,
    Loss,
    MemberTold,
    Outage,
    Phase,
    PhaseCode,
    Proof,
    Reference,
    StepTold,
    Story,
    Trouble,
    Verdict,
    View,
)
lazy from regnal.replay.logs.event_text import describe_log_event


@dataclass(frozen=True, kw_only=True)
class ExplainedIncident:
    """An incident with its causes, which is all that the incident list needs."""

    source: Literal["journals", "logs"]
    name: str
    kind: str
    severity: IncidentSeverity
    started: Timestamp
    ended: Timestamp
    member: MemberName
    successor: MemberName | None
    timeline: Timeline | None
    outage: Outage | None
    analysis: CauseAnalysis
    sentence: str
    remedy: str


@dataclass(frozen=True, kw_only=True)
class ReportDetails:
    """The parts of a `Story` that need the records around the incident. Those with a
    default are not available for every source or incident.
    """

    members: tuple[MemberTold, ...]
    moments: Mapping[MemberName, tuple[Link, ...]]
    """The history of each member that the report shows."""

    events: tuple[Event, ...]
    troubles: tuple[Trouble, ...]
    steps: tuple[StepTold, ...] = ()
    phases: tuple[Phase, ...] = ()
    author: Author | None = None
    loss: Loss | None = None
    chain: tuple[Link, ...] = ()
    candidates: tuple[Candidate, ...] = ()
    advice: tuple[Advice, ...] = ()
    episodes: tuple[EpisodeTold, ...] = ()
    scope: str = ""
    aliases: tuple[str, ...] = ()


def build_list_entry(
    incident: ExplainedIncident,
    *,
    acknowledged_by: str | None = None,
    recorded_as: tuple[str, ...] = (),
) -> IncidentTold:
    outage = incident.outage
    if outage and incident.source == "logs" and outage.certainty != "measured":
        outage = None  # A bound from an excerpt can be far from the duration.
    elif outage and incident.source == "logs" and outage.is_approximate:
        outage = None  # The sentence gives it with the precision that it has.
    return IncidentTold(
        name=incident.name,
        kind=incident.kind,
        weight=incident.severity,
        began=incident.started,
        ended=incident.ended,
        member=incident.member,
        successor=incident.successor,
        cause=incident.analysis.cause.code,
        sentence=incident.sentence,
        outage=None if outage is None else outage.seconds,
        outage_began=None if outage is None else outage.since,
        outage_accuracy=None if outage is None else outage.accuracy,
        has_caveats=bool(outage and describe_caveats(outage, incident.member)),
        acknowledged_by=acknowledged_by,
        recorded_as=recorded_as,
    )


def build_report(incident: ExplainedIncident, details: ReportDetails) -> Story:
    return Story(
        source=incident.source,
        name=incident.name,
        kind=incident.kind,
        weight=incident.severity,
        scope=details.scope,
        began=incident.started,
        ended=incident.ended,
        former=incident.member,
        leader=incident.successor,
        timeline=incident.timeline,
        verdict=build_verdict(incident),
        author=details.author,
        outage=incident.outage,
        loss=details.loss,
        phases=details.phases,
        steps=details.steps,
        chain=details.chain,
        candidates=details.candidates,
        views=tuple(_build_views(incident, details)),
        advice=details.advice,
        episodes=details.episodes,
        members=details.members,
        events=details.events,
        troubles=details.troubles,
        aliases=details.aliases,
    )


def build_verdict(incident: ExplainedIncident) -> Verdict:
    analysis = incident.analysis
    root, cause = analysis.root, analysis.cause
    return Verdict(
        sentence=incident.sentence,
        cause=cause.code,
        root=root.code,
        hindrances=tuple(dict.fromkeys(one.code for one in analysis.blockers)),
        certainty="unknown" if root.code == "unknown" else root.certainty,
        rule=analysis.rule,
        facts={**root.facts, **cause.facts},
        proofs=tuple(dict.fromkeys(map(_build_proof, analysis.shown_by))),
        note=root.note,
        missing=tuple(dict.fromkeys((*root.missing, *cause.missing))),
        alternatives=tuple(dict.fromkeys((*root.alternatives, *cause.alternatives))),
        remedy=incident.remedy,
    )


def describe_source_record(record: SourceRecord) -> str:
    if not isinstance(record, MemberEvent):
        return describe_log_event(record)
    part, slash, rule = record.kind.partition("/")
    return describe_record(rule or part, record.data, is_decision=bool(slash))


def build_reference(record: SourceRecord) -> Reference:
    if not isinstance(record, MemberEvent):
        return Reference(member=record.member, record=record.line, log=record.log)
    return Reference(member=record.member, record=record.record)


def _build_proof(record: SourceRecord) -> Proof:
    quotation = "" if isinstance(record, MemberEvent) else f": “{record.text}”"
    return Proof(
        moment=record.timestamp,
        member=record.member,
        text=describe_source_record(record) + quotation,
        at=build_reference(record),
    )


def _build_views(incident: ExplainedIncident, details: ReportDetails) -> Iterator[View]:
    """Yield the new leader's view, then the former leader's, then the others'."""
    roles: dict[MemberName, Literal["new_leader", "former_leader"]] = {}
    if incident.kind in OUTAGE_KINDS:
        if incident.successor is not None:
            roles[incident.successor] = "new_leader"
        roles.setdefault(incident.member, "former_leader")
    recorded = {one.member for one in details.members if one.has_journal}
    for name in dict.fromkeys((*roles, *sorted(details.moments))):
        if name in details.moments:
            yield View(
                member=name,
                role=roles.get(name, "other"),
                has_journal=name in recorded,
                moments=details.moments[name],
            )


OUTAGE_KINDS = (
    "leader_changed",
    "primary_interrupted",
    "primary_became_standby",
    "server_interrupted",
    "shutdown_unfinished",
    "leaderless",
    "cluster_stopped",
    "stopped_for_restore",
    "cluster_restored",
)
"""The kinds of incident in which a leader stopped accepting writes."""


SLOW_SHUTDOWN: Seconds = 2.0
"""Shortest shutdown that is reported as a phase of its own."""


def build_phases(
    started: Timestamp, ends: Mapping[PhaseCode, tuple[Timestamp, str]]
) -> tuple[Phase, ...]:
    """Return consecutive phases from the end time and the description of each."""
    phases = []
    for code, (until, what) in ends.items():
        seconds = max(0.0, until - started)
        phases.append(Phase(code=code, began=started, seconds=seconds, what=what))
        started = max(started, until)
    return tuple(phases)
