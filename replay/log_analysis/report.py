"""Collect from logs what the report of an incident needs."""

from collections.abc import Iterator, Sequence

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.incidents import IncidentSeverity
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.key_events import MAX_KEY_EVENTS
from regnal.replay.explain.report import (
    Author,
    Event,
    Link,
    MemberTold,
    Phase,
    PhaseCode,
    StepTold,
    Story,
    Trouble,
)
from regnal.replay.explain.report_builder import (
    SLOW_SHUTDOWN,
    ExplainedIncident,
    ReportDetails,
    build_phases,
    build_reference,
    build_report,
)
from regnal.replay.explain.timeline import build_writable_bar
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.incident import (
    LogIncident,
    has_pause_ended,
    is_change_of_standby_leader,
    is_former_still_primary,
    measure_log_outage,
    summarize,
)
from regnal.replay.log_analysis.known_errors import (
    SPECIFIC_ERRORS,
    VAGUE_ERRORS,
    diagnose,
)
from regnal.replay.log_analysis.minor_incidents import NO_INCIDENT
from regnal.replay.log_analysis.write_intervals import LogWriteInterval
from regnal.replay.logs.event_text import describe_log_event, describe_or_quote
from regnal.replay.logs.kinds import REFUSAL_KINDS, Kinds
from regnal.replay.logs.timeline import TimedLogEvent

MARGIN_BEFORE: Seconds = 10.0
MARGIN_AFTER: Seconds = 20.0
"""Time after an outage that its report includes. `MARGIN_BEFORE` is the time before it."""

MAX_EVENTS = 2000


def explain_log_incident(incident: LogIncident) -> ExplainedIncident:
    severity: IncidentSeverity = "notice" if incident.is_planned else "outage"
    if incident.outage is None:
        severity = "notice" if incident.kind == NO_INCIDENT else "degraded"
    return ExplainedIncident(
        source="logs",
        name=incident.name,
        kind=incident.kind,
        severity=severity,
        started=incident.since,
        ended=incident.until,
        member=incident.member,
        successor=incident.successor,
        timeline=incident.timeline,
        outage=None
        if is_change_of_standby_leader(incident)
        else measure_log_outage(incident),
        analysis=incident.analysis,
        sentence=summarize(incident),
        remedy=_get_remedy(incident),
    )


def build_log_report(
    incident: LogIncident,
    intervals: Sequence[LogWriteInterval],
    problems: tuple[Trouble, ...],
) -> Story:
    since, until = incident.since - MARGIN_BEFORE, incident.until + MARGIN_AFTER
    seen = tuple(incident.log_timeline.between(since, until))[:MAX_EVENTS]
    details = ReportDetails(
        members=tuple(_build_member_timelines(incident, intervals, since, until)),
        moments={
            member: tuple(
                _build_link(event) for event in seen if event.member == member
            )
            for member in incident.log_timeline.members
        },
        events=tuple(_build_event(event, number) for number, event in enumerate(seen)),
        troubles=problems,
        steps=tuple(_select_key_events(incident)),
        phases=_split_into_phases(incident),
        author=_find_author(incident),
    )
    return build_report(explain_log_incident(incident), details)


PATRONI_REMEDIES = {
    "unknown": "supply the logs of all members from the minutes before",
    "daemon_stalled": "check the CPU load, swapping and disk latency of {member} at that "
    "time, and whether its machine was paused; a larger ttl tolerates longer stalls",
    "daemon_failed": "check the end of Patroni's output and the kernel log on {member}",
    "no_eligible_candidate": "if `patronictl list` still shows no leader, start the former "
    "leader if its data is intact, or in synchronous mode its synchronous standby. Otherwise "
    "make sure that its PostgreSQL is stopped, and promote a replica with `patronictl "
    "failover`, which loses the transactions that it lacks",
    "promotion_goes_on": "check the PostgreSQL log and the startup process of {member}: it "
    "is replaying WAL, or waiting for restore_command or its disk",
    "bootstrap": "check the output of the bootstrap and the PostgreSQL log of {member}; a "
    "restore from a backup continues until recovery has reached its target",
    "replica_rebuilt": "none if {member} follows the leader again; otherwise check the "
    "errors after that line in its log",
    "request_refused": "check the names in the request, and the lag, the tags and the REST "
    "API of the candidates; then repeat it",
    "second_primary": "keep clients away from {member}, and save what they wrote there before it "
    "is rewound or reinitialized",
    "cluster_demoted": "none if this was intended; `patronictl promote-cluster` makes it "
    "writable again",
    "long_replay": "check the replay lag of {member}, and add a timeout to restore_command",
}
"""Remedies that replace those of `CAUSES`, which rely on what only Regnal records."""

WITHOUT_DATA_REMEDY = (
    "start a member that has the data, and check the volume of {member}. If no member has "
    "data, restore a backup; `patronictl remove` lets Patroni create a new, empty cluster"
)
BUSY_REMEDY = (
    "check the PostgreSQL log of {member}, which may still be in recovery; it competes "
    "for the leader key when its daemon has finished"
)
RESOLVED_REMEDY = (
    "the cluster has a leader again; to shorten the next outage, correct what kept "
    "{member} from competing for the leader key"
)
STILL_PRIMARY_REMEDY = (
    "check the daemon of {member} and its access to the DCS; if another member is to be "
    "promoted, stop PostgreSQL on {member} first"
)

QUIET_REMEDY = (
    "none; if there was a failover, supply the logs of all members from that time"
)
UNKNOWN_ERROR_REMEDY = (
    "look up the quoted message, and supply the logs of all members from that time"
)


def _get_remedy(incident: LogIncident) -> str:
    """Return the remedy for the first blocker, or else for the cause."""
    code, member = incident.analysis.root.code, incident.member
    blockers = incident.analysis.blockers
    if blockers and not _is_effect_of_cause(blockers[0], incident):
        code, member = blockers[0].code, blockers[0].shown_by[0].member
    if incident.is_still_blocked and incident.successor is not None:
        code, member = "no_synchronous_standby", incident.successor
    remedy = PATRONI_REMEDIES.get(code, CAUSES[code].remedy)
    if code == "no_eligible_candidate":
        refusals = [
            one for one in _list_evidence(incident) if one.kind in REFUSAL_KINDS
        ]
        if incident.successor is not None:
            remedy = RESOLVED_REMEDY
        elif is_former_still_primary(incident):
            remedy, member = STILL_PRIMARY_REMEDY, incident.member
        elif all(one.kind == "awaits_leader" for one in refusals):
            remedy = WITHOUT_DATA_REMEDY
        elif busy := next((one for one in refusals if "busy" in one.facts), None):
            remedy, member = BUSY_REMEDY, busy.member
    if has_pause_ended(incident):
        remedy = "none; the cluster is no longer paused"
    if code == "unknown" and incident.outage is None:
        remedy = QUIET_REMEDY if incident.kind == NO_INCIDENT else UNKNOWN_ERROR_REMEDY
    since = incident.since - MAX_CYCLE_GAP
    if "failsafe_mode" in remedy and incident.log_timeline.first(
        since, incident.until, "failsafe", "failsafe_failed"
    ):
        remedy = remedy.rpartition(";")[0]  # It is on already.
    findings = (incident.analysis.cause, *blockers)
    lines = [line for one in findings for line in one.shown_by[:1]]
    errors = SPECIFIC_ERRORS if incident.outage else (*SPECIFIC_ERRORS, *VAGUE_ERRORS)
    known = diagnose((one for one in lines if isinstance(one, TimedLogEvent)), errors)
    if known is not None and known.error.remedy:
        remedy, member = known.error.remedy, known.line.member
    return remedy.replace("regnalctl", "patronictl").format(member=member)


def _is_effect_of_cause(blocker: CauseFinding, incident: LogIncident) -> bool:
    """Return True if the blocker lasts until the root cause is corrected."""
    code = incident.analysis.root.code
    is_failed_start = (
        blocker.code in ("start_failed", "start_failed_after_crash")
        and blocker.shown_by[0].member == incident.member
    )
    return code == "data_directory_lost" or (code == "disk_full" and is_failed_start)


def _list_evidence(incident: LogIncident) -> list[TimedLogEvent]:
    return [one for one in incident.analysis.shown_by if isinstance(one, TimedLogEvent)]


def _find_author(incident: LogIncident) -> Author | None:
    request = next(
        (one for one in _list_evidence(incident) if one.kind == "asked"), None
    )
    if request is None:
        return None
    return Author(
        what=request.facts["what"],
        address=None,
        username=None,
        user_agent=None,
        through=request.member,
    )


DETECTION_KINDS: Kinds = (
    *("stop_asked", "demotes", "stream_broke", "stream_ended", "stopped_postgres"),
    *("reached", "unreached", "child_died", "hands_over", "store_away", "key_lost"),
    *("demotes_for_store", "demotes_for_lock", "promotes", *REFUSAL_KINDS),
)
"""Message kinds which show that a member has detected the failure."""


def _split_into_phases(incident: LogIncident) -> tuple[Phase, ...]:
    """Return the phases of the outage, or none unless both its ends are known."""
    duration, log_timeline = incident.duration, incident.log_timeline
    if duration is None or duration.accuracy == "at_least":
        return ()
    if is_change_of_standby_leader(incident):
        return ()  # the phases end with writes
    started, ended = duration.since, duration.until
    signs = log_timeline.between(started, ended, *DETECTION_KINDS)
    detected, what = ended, "until a log shows that the failure was detected"
    if noticed := next((e for e in signs if e.timestamp >= started), None):
        detected = noticed.timestamp
        what = f"until {noticed.member} detected the failure: {describe_log_event(noticed)}"
    ends: dict[PhaseCode, tuple[Timestamp, str]] = {"detection": (detected, what)}
    acquired = log_timeline.last(detected, ended, "promotes", member=incident.successor)
    until = ended if acquired is None else min(ended, acquired.timestamp)
    down = log_timeline.first(started, until, "is_down", member=incident.member)
    if down is not None and down.timestamp - detected >= SLOW_SHUTDOWN:
        ends["shutdown"] = (
            down.timestamp,
            f"until PostgreSQL on {down.member} had stopped",
        )
    if acquired is not None and acquired.timestamp < ended:
        ends["decision"] = (
            acquired.timestamp,
            "until the successor acquired the leader key",
        )
        ends["promotion"] = (
            ended,
            "from acquiring the leader key until PostgreSQL accepted writes",
        )
    elif acquired is None and incident.kind == "primary_interrupted":
        ends["startup"] = ended, "until PostgreSQL accepted writes again"
    else:  # No log shows how long the promotion took.
        ends["decision"] = ended, "until PostgreSQL accepted writes again"
    return build_phases(started, ends)


KEY_EVENT_KINDS: Kinds = (
    *("child_died", "postmaster_gone", "no_room", "store_away", "asked", "demotes"),
    *("stop_asked", "stream_broke", "unreached", "promotes", "starts", "key_lost"),
    *("was_interrupted", "starts_primary", "releases", "stopped_postgres", "failsafe"),
    *("gives_up", "failsafe_failed"),
    *(
        "demotes_for_store",
        "demotes_for_lock",
        "start_failed",
        "raced_in_vain",
        *REFUSAL_KINDS,
    ),
)
"""Message kinds that may appear among the key events of a report."""


def _select_key_events(incident: LogIncident) -> Iterator[StepTold]:
    """Yield the key events, each of which is a line of a log: the evidence, the last
    line before the outage, and the line that ends it.
    """
    log_timeline, outage = incident.log_timeline, incident.outage
    steps: dict[tuple[MemberName, str], tuple[StepTold, int]] = {}

    def add(event: TimedLogEvent | None, at: Timestamp | None = None) -> None:
        if event is not None and len(steps) < MAX_KEY_EVENTS:
            text = describe_or_quote(event)
            step = StepTold(
                moment=at or event.timestamp, member=event.member, text=text
            )
            steps.setdefault((event.member, event.kind), (step, event.line))

    if outage is not None and outage.after is not None:
        resumed = incident.duration.until if incident.duration else outage.until
        for at in (outage.until, max(outage.until, resumed)):
            add(
                log_timeline.last(
                    at, at, "ready", "promotes", "leads", member=outage.successor
                )
            )
    for event in _list_evidence(incident):
        add(event)
    if outage is not None and outage.start.accuracy != "measured":
        for event in log_timeline.between(
            incident.since, incident.since, "leads", "follows"
        ):
            if event.until == incident.since:
                add(event, event.until)
    for event in log_timeline.between(
        incident.since - 1, incident.until, *KEY_EVENT_KINDS
    ):
        add(event)
    if incident.kind == "primary_became_standby":
        for kind in ("is_down", "ready_to_read"):
            add(
                log_timeline.first(
                    incident.since, incident.until, kind, member=incident.member
                )
            )
    for step, _ in sorted(steps.values(), key=lambda one: (one[0].moment, one[1])):
        yield step


def _build_link(event: TimedLogEvent) -> Link:
    return Link(
        moment=event.timestamp,
        member=event.member,
        part=event.program,
        what=event.kind,
        is_decision=False,
        heard=None,
        facts=dict(event.facts),
        said=(),
        text=describe_or_quote(event),
        at=build_reference(event),
    )


def _build_event(event: TimedLogEvent, number: int) -> Event:
    return Event(
        id=f"log:{number}",
        moment=event.timestamp,
        member=event.member,
        part=event.program,
        what=event.kind,
        is_decision=False,
        cause=None,
        facts={**event.facts, "text": event.text},
        text=describe_or_quote(event),
        at=build_reference(event),
    )


def _build_member_timelines(
    incident: LogIncident,
    intervals: Sequence[LogWriteInterval],
    since: Timestamp,
    until: Timestamp,
) -> Iterator[MemberTold]:
    log_timeline = incident.log_timeline
    for member in sorted(log_timeline.known_members):
        clock = log_timeline.clocks.get((member, "daemon"))
        periods = ((one.since, one.until) for one in intervals if one.member == member)
        yield MemberTold(
            member=member,
            has_journal=member in log_timeline.members,
            versions={},
            clock_ahead=clock.skew if clock is not None and clock.skew else None,
            lanes=build_writable_bar(member, periods, since, until),
        )
