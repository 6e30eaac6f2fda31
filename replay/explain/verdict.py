"""Summarize an incident from journals, and collect the details that all their reports have."""

from dataclasses import dataclass

from regnal.messages.base import MemberName, Seconds
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import (
    PostmasterExited,
    ReplicationEnded,
)
from regnal.replay.evidence.decoding import BackendCrashed, is_synchronous
from regnal.replay.evidence.evidence import Evidence, Timestamp, is_observed
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.minor_incident import MinorIncident, format_names
from regnal.replay.evidence.service_record import has_record
from regnal.replay.evidence.standbys import was_shut_down
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.explain.causal_chain import list_member_events
from regnal.replay.explain.causes import CAUSES, REQUESTED_CAUSES
from regnal.replay.explain.clauses import (
    describe_blocker,
    describe_cause,
    describe_caveats,
    describe_duration,
    describe_standby_wait,
    describe_successor,
    join_clauses,
)
from regnal.replay.explain.data_loss import calculate_loss
from regnal.replay.explain.findings import CauseAnalysis, CauseFinding
from regnal.replay.explain.minor_causes import DEFAULT_CAUSES
from regnal.replay.explain.outage import (
    measure_interruption,
    measure_outage,
    split_into_phases,
)
from regnal.replay.explain.outage_bounds import (
    find_possible_recovery,
    was_resumed_manually,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import (
    EpisodeTold,
    Trouble,
)
from regnal.replay.explain.report_builder import (
    ExplainedIncident,
    ReportDetails,
    describe_source_record,
)
from regnal.replay.explain.timeline import build_member_timelines, build_timeline_events
from regnal.replay.explain.upgrades import describe_pg_upgrade_time
from regnal.replay.explain.window import IncidentRecords


@dataclass(frozen=True)
class ReportInput:
    """An incident with all the inputs needed to build its report."""

    evidence: Evidence
    incident: DetectedIncident
    analysis: CauseAnalysis
    records: IncidentRecords
    expected: tuple[MemberName, ...]
    intervals: tuple[WriteInterval, ...]
    since: Timestamp
    until: Timestamp
    problems: tuple[Trouble, ...]
    aliases: tuple[str, ...]

    @property
    def scope(self) -> str:
        for runs in self.evidence.runs.values():
            for run in runs:
                if run.run.scope:
                    return run.run.scope
        return ""


def explain_incident(
    evidence: Evidence, incident: DetectedIncident, analysis: CauseAnalysis
) -> ExplainedIncident:
    context = OutageContext(evidence, incident.outage) if incident.outage else None
    promotion = context.promotion if context else None
    # A manual failover needs no remedy, so take the remedy from the failure that
    # prompted it.
    cause = analysis.root if analysis.cause.code in REQUESTED_CAUSES else analysis.cause
    has_resumed = not any(
        evidence.state(member, "paused", evidence.end) == "paused"
        for member in evidence.members
    )
    if cause.code == "paused" and has_resumed:
        cause = analysis.root
    remedy = CAUSES[cause.code].for_member(_find_subject(incident, cause)).remedy
    was_paused = analysis.cause.code == "paused" or bool(context and context.was_paused)
    if cause.code == "postgres_stopped_by_hand" and was_paused:
        remedy = "none if this was planned maintenance; the cluster was paused"
    if cause.code == "paused" and has_resumed:
        remedy = "none; the cluster is no longer paused"
    is_failsafe = any(
        evidence.settings(member, incident.started).get("failsafe_mode")
        for member in evidence.members
    )
    if cause.code == "dcs_down" and (is_failsafe or cause is not analysis.root):
        # The second clause recommends failsafe mode, which does not help a failed leader.
        remedy = remedy.rpartition(";")[0]
    if is_observed(evidence):
        remedy = remedy.replace("regnalctl", "patronictl")
    return ExplainedIncident(
        source="journals",
        name=incident.name,
        kind=incident.kind,
        severity=incident.severity,
        started=incident.started,
        ended=incident.ended,
        member=incident.member,
        successor=incident.successor,
        timeline=promotion.content.timeline if promotion else None,
        outage=measure_outage(context)
        if context
        else measure_interruption(incident.minor_incidents[0].interruption),
        analysis=analysis,
        sentence=summarize_incident(evidence, incident, analysis),
        remedy=remedy,
    )


def collect_details(inputs: ReportInput) -> ReportDetails:
    """Return the details that do not depend on the kind of incident."""
    members = build_member_timelines(
        inputs.evidence, inputs.expected, inputs.intervals, inputs.since, inputs.until
    )
    return ReportDetails(
        members=members,
        moments={
            one.member: list_member_events(one.member, inputs.records)
            for one in members
        },
        events=build_timeline_events(inputs.records),
        troubles=inputs.problems,
        episodes=summarize_minor_incidents(inputs.incident, inputs.analysis),
        scope=inputs.scope,
        aliases=inputs.aliases,
    )


def summarize_incident(
    evidence: Evidence, incident: DetectedIncident, analysis: CauseAnalysis
) -> str:
    """Return the one-sentence summary of an incident.

    It states what failed, which member noticed, which member took over, how long writes
    were unavailable, and what was lost.
    """
    outage = incident.outage
    headline = describe_cause(analysis.root, _find_subject(incident, analysis.root))
    if outage is None:
        text = incident.minor_incidents[0].text
        if analysis.root.code == "clients_refused":
            text += f"; its daemon reported: {analysis.root.detail}"
        if incident.kind not in DEFAULT_CAUSES and analysis.root.code == "unknown":
            members = incident.minor_incidents[0].members
            return join_clauses((text, "the journals do not show why"), *members)
        if incident.kind not in DEFAULT_CAUSES:
            return f"{headline}; {text}"
        return join_clauses((text,), *incident.minor_incidents[0].members)
    context = OutageContext(evidence, outage)
    is_total = analysis.root.code == "host_lost" and context.has_lost_all_hosts
    parts = [
        "All hosts went down within seconds, and rebooted" if is_total else headline
    ]
    is_failure = not outage.is_planned and analysis.root.code not in REQUESTED_CAUSES
    if is_failure and not outage.is_overlap:
        parts += _describe_detection(context)
        if context.fenced and analysis.root.code != "fenced_by_guard":
            parts.append(f"the guard of {outage.member} killed PostgreSQL")
        if skipped := context.skipped_recovery:
            parts.append(f"{skipped.member} {describe_source_record(skipped)}")
    if incident.kind == "cluster_stopped":
        parts.append(
            "no member took over"
            if context.outage.unrecorded
            else "no member was left to take over"
        )
    elif analysis.cause.code == "restore_pending":
        duration = describe_duration(measure_outage(context))
        parts.append(duration + _describe_open_end(context))
    elif outage.unseen_successors:
        parts.append(
            "the other members' journals are needed to show whether one took over"
        )
    elif outage.is_overlap:
        parts.append(_describe_takeover(context, analysis))
        parts.append(f"{outage.member} was still a primary then")
    else:
        parts += _describe_restarted_standbys(context)
        parts.append(_describe_takeover(context, analysis))
        measured = measure_outage(context)
        parts.append(
            describe_duration(measured)
            + describe_caveats(measured, outage.member)
            + describe_pg_upgrade_time(context)
            + describe_standby_wait(measured)
            + (_describe_open_end(context) if outage.ended is None else "")
        )
        if _is_wait_unknown(context):
            parts.append("whether commits then waited for a standby is unknown")
    loss = calculate_loss(context, analysis.root.code)
    if loss is not None:
        parts.append(loss.sentence)
    return "; ".join(parts)


def summarize_minor_incidents(
    incident: DetectedIncident, analysis: CauseAnalysis
) -> tuple[EpisodeTold, ...]:
    found = dict.fromkeys((*incident.minor_incidents, *incident.concurrent))
    return tuple(
        EpisodeTold(
            kind=one.kind,
            began=one.started,
            ended=one.ended,
            members=one.members,
            text=one.text,
            is_concurrent_fault=one in incident.concurrent
            and not _is_part_of_cause(one, incident.member, analysis.root),
        )
        for one in sorted(found, key=lambda one: one.started)
    )


def _is_part_of_cause(
    fault: MinorIncident, leader: MemberName, root: CauseFinding
) -> bool:
    if root.code == "site_lost":
        is_effect = fault.kind in ("store_outage", "daemon_interrupted")
        return is_effect and set(fault.members) <= set(root.facts["members"])
    return leader in fault.members and root.code in CAUSES_BY_FAULT.get(fault.kind, ())


CAUSES_BY_FAULT = {
    "store_outage": (
        "dcs_down",
        "dcs_slow",
        "dcs_certificate",
        "dcs_write_rejected",
        "leader_cut_off_from_dcs",
    ),
    "stall": ("daemon_frozen", "daemon_stalled"),
    "daemon_interrupted": ("daemon_killed", "host_lost", "watchdog"),
}
"""The root causes that already describe a minor incident of the former leader."""


def _find_subject(incident: DetectedIncident, finding: CauseFinding) -> MemberName:
    """Return the member that the finding is about."""
    for name in ("member", "leader"):
        found = finding.facts.get(name)
        if isinstance(found, str):
            return found
    return incident.member


def _describe_detection(context: OutageContext) -> list[str]:
    phases = split_into_phases(context)
    first = context.evidence.first(
        context.writes_ended - 1,
        context.end,
        ReplicationEnded,
        PostmasterExited,
        BackendCrashed,
        DemotePostgres,
    )
    # A demotion is no sign of a failure that began at that time, and a bound on the
    # start of the outage gives no detection time.
    if first is None or isinstance(first.content, DemotePostgres):
        return []
    if context.outage.prelude or measure_outage(context).certainty != "measured":
        return []
    if context.outage.before.end_evidence == "silent":
        return []  # These messages show the end of a hang, not its detection.
    # An observer cannot tell whether a clean shutdown was the daemon's reaction to a failure.
    if context.is_observed and context.exit and was_shut_down(context.exit.content):
        return []
    seconds = phases[0].seconds
    return [
        f"{first.member} noticed the outage immediately"
        if seconds < IMMEDIATE
        else f"{first.member} noticed the outage after {seconds:.2f} s"
    ]


IMMEDIATE: Seconds = 0.05


def _describe_restarted_standbys(context: OutageContext) -> list[str]:
    """Name the other members whose daemons started again during the outage, since they could not
    take over until then.
    """
    names = context.restarted_others
    if (
        not names
        or context.has_lost_all_hosts
        or find_possible_recovery(context) is not None
        or (context.outage.is_planned and context.outage.successor != context.member)
    ):
        return []
    what = "host" if context.reboots.keys() >= set(names) else "daemon"
    subject = (
        f"the {what} of {{}} was" if len(names) == 1 else f"the {what}s of {{}} were"
    )
    period = "the outage"
    if context.outage.before.end_evidence in ("last_record", "last_sign", "still"):
        period = "the period in which writes may have stopped"
    return [f"{subject.format(format_names(names))} down for part of {period}"]


def _describe_takeover(context: OutageContext, analysis: CauseAnalysis) -> str:
    outage = context.outage
    why = (
        f" ({_describe_blocker(analysis)})"
        if analysis.cause is not analysis.root
        else ""
    )
    if outage.is_starting:
        doing = "" if outage.upgrade else " and is restarting PostgreSQL"
        return f"{outage.member} still holds the lease{doing}{why}"
    if outage.successor is None:
        if not why and outage.term is not None and outage.term.ended is None:
            why = f", because {outage.member} still has the leader key"
        return f"no member took over{why}"
    timeline = context.promotion.content.timeline if context.promotion else None
    if analysis.cause.code == "paused" and outage.successor != outage.member:
        why = " after a delay, because automatic failover had been paused"
        if was_resumed_manually(context):
            why = " by a manual promotion during a pause"
    return describe_successor(outage.member, outage.successor, timeline) + why


def _is_wait_unknown(context: OutageContext) -> bool:
    """Return True if the next primary may have held its commits, and has no record of them."""
    successor = context.outage.successor
    return (
        successor is not None
        and is_synchronous(context.settings)
        and not context.is_led_by_patroni
        and not has_record(context.evidence, successor, context.end)
    )


def _describe_open_end(context: OutageContext) -> str:
    if (at := find_possible_recovery(context)) is not None:
        return f", and may have resumed after {format_clock(at)}"
    return f", and still were at {format_clock(context.end)}, when the journals end"


def _describe_blocker(analysis: CauseAnalysis) -> str:
    cause = analysis.cause
    if cause.code == "no_eligible_candidate":
        doubt = "probably " if cause.certainty == "probable" else ""
        return f"{doubt}no eligible candidate: {cause.detail}"
    similar = [one for one in analysis.blockers if one.code == cause.code] or [cause]
    texts = [describe_blocker(one, "") for one in similar]
    return ", ".join(dict.fromkeys(texts))
