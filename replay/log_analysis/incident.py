"""An incident found in logs, and the sentence that summarizes it."""

from collections.abc import Iterator
from dataclasses import dataclass
from math import inf
from textwrap import shorten

from regnal.messages.base import MemberName, Timeline
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.causes import REQUESTED_CAUSES
from regnal.replay.explain.clauses import (
    describe_cause,
    describe_caveats,
    describe_duration,
    describe_successor,
    join_clauses,
)
from regnal.replay.explain.findings import CauseAnalysis
from regnal.replay.explain.report import Outage
from regnal.replay.explain.report_builder import describe_source_record
from regnal.replay.log_analysis.blocked_commits import BlockedCommits
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.minor_incidents import NO_INCIDENT
from regnal.replay.log_analysis.outages import (
    MAX_LOG_GAP,
    SEARCH_WINDOW,
    Duration,
    LogOutage,
)
from regnal.replay.log_analysis.write_intervals import ANOTHER_MEMBER, SAME_CYCLE
from regnal.replay.logs.kinds import NOT_PROMOTED_KINDS, UNMATCHED_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

MAX_QUOTATION = 160
"""Maximum number of characters of a line that a verdict quotes."""

HANG_CAUSES = ("postgres_frozen", "daemon_stalled", "daemon_frozen")

SELF_EVIDENT = (*REQUESTED_CAUSES, "unknown", "configuration", "bootstrap", "paused")
"""The causes whose description adds nothing to that of their line."""


@dataclass(frozen=True)
class LogIncident:
    """An incident found in logs, with all the inputs needed to build its report."""

    kind: str
    member: MemberName
    since: Timestamp
    until: Timestamp
    log_timeline: LogTimeline
    analysis: CauseAnalysis
    outage: LogOutage | None = None
    """The write outage, or None if the logs show none."""

    blocked: BlockedCommits | None = None
    """The period after the outage in which commits waited for a standby, or None."""

    is_secondary: bool = False
    """True for trouble without an outage in logs that also show an outage."""

    ordinal: int = 1
    """The position among the incidents that would otherwise have the same name."""

    @property
    def name(self) -> str:
        """An ID from the new timeline or the start time, which is stable across runs."""
        return self._stem if self.ordinal == 1 else f"{self._stem}.{self.ordinal}"

    @property
    def _stem(self) -> str:
        if self.timeline is not None and self.kind == "leader_changed":
            return f"timeline-{self.timeline}"
        if self.since < 0:
            return f"untimed-{self.member.replace(' ', '-')}"
        return format_clock(self.since, with_date=True)[:-4].replace(" ", "T")

    @property
    def timeline(self) -> Timeline | None:
        if self.outage is None or self.outage.after is None:
            return None
        return self.outage.timeline(self.log_timeline)

    @property
    def successor(self) -> MemberName | None:
        return None if self.outage is None else self.outage.successor

    @property
    def duration(self) -> Duration | None:
        return None if self.outage is None else self.outage.duration

    @property
    def is_planned(self) -> bool:
        """True if the incident was requested, and nothing delayed it."""
        is_delayed = bool(self.analysis.blockers) or self.is_still_blocked
        return self.analysis.root.code in REQUESTED_CAUSES and not is_delayed

    @property
    def is_still_blocked(self) -> bool:
        return self.blocked is not None and not self.blocked.is_over


def summarize(incident: LogIncident) -> str:
    """Return the verdict: the cause, the blockers, the successor and the duration."""
    outage, analysis = incident.outage, incident.analysis
    if incident.kind == "second_primary":
        return describe_cause(analysis.root, incident.member, is_first=True)
    parts = [_describe_cause(incident, is_first=True)]
    if outage is None:
        root = analysis.root
        is_inferred = root.certainty != "shown" and root.code not in SELF_EVIDENT
        if root.headline or is_inferred:
            parts.append(describe_cause(root, incident.member, is_first=False))
        parts.append(_describe_minor_outcome(incident))
    else:
        rest = [blocker.headline for blocker in analysis.blockers]
        rest += _describe_outcome(incident, outage)
        if incident.blocked is not None:
            last = format_clock(incident.blocked.lines[-1].until)
            end = (
                f"until at least {last}"
                if incident.blocked.is_over
                else f"and still did at {last}"
            )
            rest.append(f"after that, commits waited for a synchronous standby, {end}")
        is_leaderless = outage.after is None and (
            outage.leaderless is not None or is_former_still_primary(incident)
        )
        is_urgent = is_leaderless and analysis.cause is not analysis.root
        if is_urgent and (
            analysis.root.certainty != "shown" or analysis.root.code == "unknown"
        ):
            # One HA cycle can show an outdated view, or an election that another member wins.
            doubt = "probably " if outage.duration is None else ""
            role = "leader" if _may_run_without_key(incident, outage) else "primary"
            state = f"the cluster {doubt}has no {role}"
            if is_former_still_primary(incident):
                state = f"the leader key is free, but {outage.former} still reports that it is the primary"
            parts = [_describe_cause(incident, is_first=False)]
            if analysis.cause.code == "bootstrap":
                parts = []  # There was no former leader.
            parts = [f"{state}: {rest[0]}", *rest[1:], *parts]
        else:
            parts += rest
        parts += _describe_gap(incident, outage)
    return join_clauses(parts, incident.member)


def _describe_gap(incident: LogIncident, outage: LogOutage) -> Iterator[str]:
    """Yield a reservation if the outage is unfinished only because the logs are interrupted."""
    later = incident.log_timeline.first(outage.until + MAX_LOG_GAP, inf)
    if outage.after is None and later is not None and outage.until > 0:
        yield (
            f"that was the state at {format_clock(outage.until)}, and the logs resume only at "
            f"{format_clock(later.timestamp, with_date=True)}"
        )


def is_change_of_standby_leader(incident: LogIncident) -> bool:
    """Return True if the successor became a standby leader, which accepts no writes."""
    last = incident.log_timeline.last(
        incident.since, incident.until, "promotes", member=incident.successor
    )
    return last is not None and "standby leader" in last.text


def is_former_still_primary(incident: LogIncident) -> bool:
    recent = incident.log_timeline.between(
        incident.until - MAX_CYCLE_GAP, incident.until
    )
    return any(event.shows_other_primary for event in recent)


def _may_run_without_key(incident: LogIncident, outage: LogOutage) -> bool:
    """Return True if only the free leader key indicates that writes stopped.

    PostgreSQL remains a primary if its daemon is killed, or is stopped during a pause.
    """
    is_end_shown = outage.start.accuracy in ("measured", "at_least") or (
        outage.before.has_own_log and outage.before.end != "open"
    )
    return not is_end_shown and any(
        one.code in ("no_eligible_candidate", "paused")
        for one in incident.analysis.blockers
    )


def has_pause_ended(incident: LogIncident) -> bool:
    """Return True if the cause is a pause, and a later HA cycle was not paused."""
    events = incident.log_timeline.events
    paused = [one.until for one in events if one.kind == "paused"]
    return incident.analysis.cause.code == "paused" and any(
        one.kind in ("leads", "follows")
        and one.until > max(paused, default=inf) + SAME_CYCLE / 2
        for one in events
    )


def _describe_minor_outcome(incident: LogIncident) -> str:
    """Return what is known about a failover if no log shows that writes stopped."""
    log_timeline, until = incident.log_timeline, incident.until + SEARCH_WINDOW
    if incident.analysis.root.code == "configuration":
        return "probably the standby cluster was promoted by removing standby_cluster"
    if incident.member in log_timeline.with_merged_log:
        return "writes may have been interrupted: measuring that needs one file for each member"
    if incident.kind == NO_INCIDENT:
        return "there is no failover in these logs, and no error or warning of Patroni or PostgreSQL"
    if incident.kind == "bootstrap_unfinished":
        return "no log shows a primary yet"
    if has_pause_ended(incident):
        return "the cluster was resumed later"
    failure = log_timeline.last(incident.since, incident.until, "start_error")
    if failure is not None and failure not in incident.analysis.shown_by:
        return describe_source_record(failure)
    if promotion := _describe_timeline_switch(incident):
        return promotion
    if kept := log_timeline.last(incident.since, until, "stays_primary"):
        cycle = log_timeline.last(-inf, kept.until, "turns", member=kept.member)
        if cycle is not None and cycle.leader not in (None, kept.member):
            return f"{cycle.leader} has the leader key"
    if log_timeline.first(incident.until, until, "leads", "follows", "failsafe"):
        return "these logs show no failover"
    return "these logs do not show whether the leader changed"


def _describe_timeline_switch(incident: LogIncident) -> str | None:
    """Describe the promotion that a standby learned of after the incident, or return None.

    If replication had resumed earlier, the promotion can belong to another incident.
    """
    log_timeline, since = incident.log_timeline, incident.since
    switch = log_timeline.first(
        since, incident.until + SEARCH_WINDOW, "new_timeline", "fetches_history"
    )
    if switch is None:
        return None
    timeline = switch.facts["timeline"]
    resumed = log_timeline.first(
        since, switch.timestamp - SAME_CYCLE, "streams", member=switch.member
    )
    if resumed is None:
        return f"a member has been promoted, and leads on timeline {timeline}"
    return (
        f"{switch.member} streamed again at {format_clock(resumed.timestamp)}, and learned "
        f"of a promotion to timeline {timeline} at {format_clock(switch.timestamp)}"
    )


def _describe_cause(incident: LogIncident, *, is_first: bool) -> str:
    root, member = incident.analysis.root, incident.member
    if incident.outage is None:
        line = root.shown_by[0]
        if isinstance(line, TimedLogEvent) and line.kind in UNMATCHED_KINDS:
            return f"{member} logged “{shorten(line.text, MAX_QUOTATION)}”"
        return f"{member}: {describe_source_record(line)}"
    if root.code == "unknown":
        if _gave_up_as_standby(incident, incident.outage):
            return (
                f"{member} gave up the leader key because its PostgreSQL is a standby"
            )
        if _was_standby(incident, incident.outage):
            return f"the logs do not show why {member} stopped being the leader"
        return f"the logs do not show why {member} stopped accepting writes"
    text = describe_cause(root, member, is_first=is_first)
    if incident.successor == member:
        return text
    return text.removesuffix(", and PostgreSQL restarted itself")


def _was_standby(incident: LogIncident, outage: LogOutage) -> bool:
    """Return True if the former leader may never have accepted writes."""
    return outage.before.is_standby_cluster or _gave_up_as_standby(incident, outage)


def _gave_up_as_standby(incident: LogIncident, outage: LogOutage) -> bool:
    released = incident.log_timeline.between(
        outage.since, outage.until, "gives_up", member=incident.member
    )
    return any("standby" in one.facts for one in released)


def _describe_outcome(incident: LogIncident, outage: LogOutage) -> Iterator[str]:
    after, duration = outage.after, measure_log_outage(incident)
    if incident.kind == "server_interrupted":
        when = f" at {format_clock(outage.since)}" if outage.since >= 0 else ""
        yield f"the logs do not show whether {outage.former} was the primary{when}, or whether it recovered"
        return
    if after is None:
        last = incident.log_timeline.last(
            outage.since,
            outage.until,
            "promotes",
            "stopped_postgres",
            *NOT_PROMOTED_KINDS,
        )
        is_promoting = last is not None and last.kind == "promotes"
        if last is not None and is_promoting and not incident.analysis.blockers:
            yield f"{last.member} was being promoted at the end of the logs"
        if duration is None and incident.analysis.cause is incident.analysis.root:
            yield "no log from that time shows that writes resumed"
    elif not after.has_own_log:
        when = f"at {format_clock(after.since)}" if after.since > 0 else "afterward"
        role = (
            "was the primary"
            if after.member == ANOTHER_MEMBER
            else "held the leader key"
        )
        yield f"{after.member} {role} {when}"
    elif not outage.is_continuous and outage.since >= 0:
        yield (
            f"the logs may omit other changes, but {after.member} led from "
            f"{format_clock(after.since)}"
        )
    elif is_change_of_standby_leader(incident):
        yield f"{after.member} became the standby leader"
    else:
        yield describe_successor(outage.former, after.member, incident.timeline)
    if outage.since < 0:
        yield "the lines have no dates"
    elif outage.split_brain_seconds > 0:
        yield (
            f"{outage.former} kept running as a primary for "
            f"{outage.split_brain_seconds:.1f} s alongside its successor"
        )
    elif duration is not None:
        text = describe_duration(duration)
        if outage.before.is_standby_cluster or is_change_of_standby_leader(incident):
            text = describe_duration(duration, "the standby cluster had no leader")
        if after is None:
            still = "had none" if outage.before.is_standby_cluster else "were"
            until = format_clock(duration.since + duration.seconds)
            text += (
                f", from {format_clock(duration.since)}, and still {still} at {until}"
            )
        yield text + describe_caveats(duration, outage.former)
    elif (
        outage.start.accuracy == "measured"
        and after
        and outage.start.at >= outage.until
    ):
        yield f"writes on {outage.former} stopped only at {format_clock(outage.start.at)}"
    elif outage.start.accuracy in ("measured", "at_most"):
        verb, at = "may have stopped as early as", outage.since
        if outage.start.accuracy == "measured":
            # A hang can stop writes long before the daemon demotes PostgreSQL.
            is_hang = incident.analysis.root.code in HANG_CAUSES
            verb, at = "had stopped by" if is_hang else "stopped at", outage.start.at
        unknown = "" if after is None else ", and the logs do not show for how long"
        activity = "replication" if outage.before.is_standby_cluster else "writes"
        yield f"{activity} {verb} {format_clock(at)}{unknown}"
    elif after is not None:
        yield "the logs do not show when writes stopped"


def measure_log_outage(incident: LogIncident) -> Outage | None:
    outage, duration = incident.outage, incident.duration
    if outage is None or duration is None:
        return None
    start = outage.start.description
    if duration.since != outage.since or outage.start.accuracy is None:
        start = "the first line that shows that there was no primary"
    end = "the next primary accepted writes"
    if outage.after is None or duration.until < outage.until:
        end = "the last line that shows that there was no primary"
    elif outage.excludes_promotion:
        end = "the daemon of the next leader began the promotion"
    elif outage.after.member not in incident.log_timeline.with_server_log:
        end = "the next leader took over, according to the daemon logs"
    return Outage(
        since=duration.since,
        until=None if outage.after is None else duration.until,
        seconds=duration.seconds,
        certainty=duration.accuracy,
        how=f"from: {start}; to: {end}",
        is_approximate=any(
            not event.has_fraction and at in (event.timestamp, event.until)
            for at in (duration.since, duration.until)
            for event in incident.log_timeline.between(at, at)
        ),
        excludes_promotion=outage.excludes_promotion,
        is_unconfirmed=duration.accuracy == "at_least"
        and _may_run_without_key(incident, outage),
    )
