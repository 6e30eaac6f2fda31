"""Find the incidents in a cluster's logs, and build the report for one of them."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from math import inf

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.cause_rules import find_root_cause
from regnal.replay.explain.findings import CauseAnalysis
from regnal.replay.explain.investigation import LATEST, NoSuchIncident
from regnal.replay.explain.report import SHOWN_AS_WRITTEN, IncidentTold, Story, Trouble
from regnal.replay.explain.report_builder import build_list_entry
from regnal.replay.explain.two_primaries import describe_stray_writes
from regnal.replay.log_analysis.blocked_commits import (
    BlockedCommits,
    find_blocked_commits,
)
from regnal.replay.log_analysis.blockers import DECISIVE_BLOCKERS, find_log_blockers
from regnal.replay.log_analysis.clusters import find_logs_of_other_clusters
from regnal.replay.log_analysis.context import RESTART_WINDOW, LogOutageContext
from regnal.replay.log_analysis.gaps import LONG_SILENCE, MAX_CYCLE_GAP
from regnal.replay.log_analysis.incident import LogIncident
from regnal.replay.log_analysis.known_errors import (
    SPECIFIC_ERRORS,
    VAGUE_ERRORS,
    diagnose,
)
from regnal.replay.log_analysis.lost_streams import warn_about_lost_streams
from regnal.replay.log_analysis.minor_incidents import (
    LogMinorIncident,
    describe_quiet_logs,
    find_minor_log_incidents,
)
from regnal.replay.log_analysis.outage_start import LONGEST_TTL
from regnal.replay.log_analysis.outages import (
    UNNAMED,
    LogOutage,
    contradicts_handover,
    find_log_outages,
    find_reason_to_be_primary,
    may_have_overlapped,
)
from regnal.replay.log_analysis.report import build_log_report, explain_log_incident
from regnal.replay.log_analysis.second_primaries import (
    describe_second_primary,
    remove_promotion,
)
from regnal.replay.log_analysis.symptoms import extract_log_symptoms, limit_certainty
from regnal.replay.log_analysis.write_intervals import find_log_write_intervals
from regnal.replay.logs.clocks import LogClock
from regnal.replay.logs.daylight_saving import HOUR
from regnal.replay.logs.kinds import DCS_ERROR_KINDS, STANDBY_KINDS
from regnal.replay.logs.log_events import Log
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent, build_log_timeline


class LogInvestigation:
    """The logs of one cluster, and the incidents found in them."""

    def __init__(
        self,
        logs: Iterable[Log],
        *,
        since: float,
        until: float,
        problems: Sequence[Trouble] = (),
    ) -> None:
        since = since or -inf  # Lines without a timestamp have negative times.
        self._since, self._until = since, until
        self._all_logs = tuple(logs)
        self._logs = tuple(log for log in self._all_logs if not log.is_irrelevant)
        self._log_timeline = _build_main_timeline(self._logs)
        foreign, mixed = find_logs_of_other_clusters(self._log_timeline)
        if foreign:
            self._logs = tuple(
                log for log in self._logs if not any(log is one for one in foreign)
            )
            self._log_timeline = _build_main_timeline(self._logs)
        self._intervals = find_log_write_intervals(self._log_timeline)
        terms, self._second_primaries = [], []
        cluster = self._log_timeline
        for interval in self._intervals:
            second = describe_second_primary(
                self._log_timeline, interval, self._intervals
            )
            if second is None:
                terms.append(interval)
                continue
            cluster = remove_promotion(cluster, interval)
            if interval.until >= since and interval.since < until:
                self._second_primaries.append(second)
        self._outages = tuple(
            outage
            for outage in find_log_outages(cluster, terms)
            if outage.until >= since and outage.since < until
        )
        last_end = max((one.until for one in self._outages), default=inf)
        in_range = self._log_timeline.within(since, until)
        self.problems = (
            *problems,
            *mixed,
            *warn_about_lost_streams(in_range, last_end),
            *_warn_about_split_brains(self._log_timeline, self.incidents),
            *_warn_about_primaries_without_key(in_range),
            *dict.fromkeys(_warn_about_assumptions(self._log_timeline)),
        )

    @cached_property
    def _full_timeline(self) -> LogTimeline:
        """The timeline that includes the errors that match no pattern."""
        if any(log.is_supplementary for log in self._logs):
            return build_log_timeline(self._logs)
        return self._log_timeline

    @cached_property
    def _blocked(self) -> list[BlockedCommits]:
        return find_blocked_commits(self._log_timeline.within(self._since, self._until))

    @cached_property
    def incidents(self) -> tuple[LogIncident, ...]:
        """The outages, second primaries, periods of blocked commits, DCS outages and rejected
        requests in chronological order. Without the first two, all minor incidents.
        """
        if self._outages or self._second_primaries:
            found = list(map(self._build_incident, self._outages))
            found += map(self._build_minor_incident, self._second_primaries)
            for period in self._blocked:
                if not any(one.blocked == period for one in found):
                    minor = find_minor_log_incidents(self._log_timeline, period.lines)
                    found += map(self._build_minor_incident, minor)
            found += self._find_other_trouble(found)
            return _number_namesakes(sorted(found, key=lambda incident: incident.since))
        in_range = self._full_timeline.within(self._since, self._until)
        return _number_namesakes(
            map(
                self._build_minor_incident,
                find_minor_log_incidents(in_range, in_range.events),
            )
        )

    def _find_other_trouble(self, found: Sequence[LogIncident]) -> list[LogIncident]:
        """Return the DCS outages and rejected requests that are unrelated to `found`."""
        cycles = self._log_timeline.between(0.0, inf, "leads", "follows")
        daemons = {cycle.member for cycle in cycles}
        lines = tuple(
            line
            for line in self._log_timeline.between(
                self._since, self._until, *DCS_ERROR_KINDS, "failsafe", "refused"
            )
            if line.member in daemons
            and line.timestamp > 0
            and not any(
                one.since - LONGEST_TTL <= line.until
                and line.timestamp <= one.until + MAX_CYCLE_GAP
                for one in found
            )
        )
        return [
            replace(self._build_minor_incident(one), is_secondary=True)
            for one in find_minor_log_incidents(self._log_timeline, lines)
        ]

    def find(self, selector: str) -> LogIncident:
        """Select an incident as `Investigation.find` does, or raise NoSuchIncident."""
        if not self.incidents:
            raise NoSuchIncident(
                "there is no failover in these logs, and no error or warning; supply the "
                "logs of all members for that time"
            )
        name, tilde, back = selector.partition("~")
        if name == LATEST:
            main = [one for one in self.incidents if not one.is_secondary]
            serious = [one for one in main if not one.is_planned]
            explained = [one for one in serious if one.analysis.shown_by]
            # A hole in an excerpt can leave a remainder about which nothing is known.
            is_remainder = bool(explained) and serious[-1].member == UNNAMED
            notable = (explained if is_remainder else serious) or main
            steps = int(back) if tilde and back.isdecimal() else 0
            if steps < len(notable):
                return notable[-1 - steps]
        if selector.isdecimal() and 0 < int(selector) <= len(self.incidents):
            return self.incidents[int(selector) - 1]
        for incident in self.incidents:
            if selector == incident.name:
                return incident
        raise NoSuchIncident(f"there is no incident {selector!r}", "all of them")

    def list_incidents(self) -> tuple[IncidentTold, ...]:
        return tuple(
            build_list_entry(explain_log_incident(one)) for one in self.incidents
        )

    def build_report(self, incident: LogIncident) -> Story:
        problems = tuple(one.for_report_of(incident.name) for one in self.problems)
        if len(self.incidents) > 1:
            text = f"these logs show {len(self.incidents)} incidents"
            problems += (Trouble(code="OTHER_INCIDENTS", text=text),)
        return build_log_report(incident, self._intervals, problems)

    def build_quiet_report(self) -> Story | None:
        """Return a report of what logs without any incident show. Return None if there is
        an incident, or no line in the time range.
        """
        lines = build_log_timeline(self._logs or self._all_logs)
        lines = lines.within(self._since, self._until)
        if self.incidents or not lines.events:
            return None
        quiet = self._build_minor_incident(describe_quiet_logs(lines))
        return self.build_report(replace(quiet, log_timeline=lines))

    def _build_incident(self, outage: LogOutage) -> LogIncident:
        nearby = self._log_timeline.within(
            outage.since - RESTART_WINDOW, outage.until + RESTART_WINDOW
        )
        analysis = analyze_log_outage(LogOutageContext(nearby, outage))
        if analysis.cause.code == "unknown":
            analysis = _add_dcs_error(analysis, self._full_timeline, outage)
        if outage.after is None and analysis.cause.code in UNSPECIFIC_CAUSES:
            analysis = _add_known_error(analysis, self._full_timeline, outage)
        return LogIncident(
            kind=_classify_outage(outage, nearby, analysis),
            member=outage.former,
            since=outage.since,
            until=outage.until,
            log_timeline=nearby,
            analysis=analysis,
            outage=outage,
            blocked=next((one for one in self._blocked if one.follows(outage)), None),
        )

    def _build_minor_incident(self, found: LogMinorIncident) -> LogIncident:
        return LogIncident(
            kind=found.kind,
            member=found.events[0].member,
            since=found.events[0].timestamp,
            until=max(event.until for event in found.events),
            log_timeline=self._full_timeline,
            analysis=CauseAnalysis(
                find_minor_log_incidents.__name__, found.cause, found.cause, ()
            ),
        )


def _number_namesakes(incidents: Iterable[LogIncident]) -> tuple[LogIncident, ...]:
    """Give every incident a name of its own."""
    counts: Counter[str] = Counter()
    numbered = []
    for incident in incidents:
        counts[incident.name] += 1
        numbered.append(replace(incident, ordinal=counts[incident.name]))
    return tuple(numbered)


def _build_main_timeline(logs: Iterable[Log]) -> LogTimeline:
    return build_log_timeline(log for log in logs if not log.is_supplementary)


def analyze_log_outage(context: LogOutageContext) -> CauseAnalysis:
    rule, root = find_root_cause(extract_log_symptoms(context))
    root = limit_certainty(context, root)
    blockers = tuple(find_log_blockers(context))
    decisive = (one for one in blockers if one.code in DECISIVE_BLOCKERS)
    # An obstacle of another member says more than an inferred cause does.
    is_weak = root.code == "unknown" or (
        root.certainty != "shown" and context.outage.after is None
    )
    others = (one for one in blockers if one.facts["member"] != context.former)
    fallback = next(others, root) if is_weak else root
    cause = root if root.code == "data_directory_lost" else next(decisive, fallback)
    return CauseAnalysis(rule, root, cause, blockers)


UNSPECIFIC_CAUSES = (
    *("unknown", "start_failed", "start_failed_after_crash", "no_eligible_candidate"),
    *("postgres_crashed", "postgres_frozen", "dcs_write_rejected"),
)
"""The causes of a lasting outage that an error message can explain further."""


DCS_CAUSES = ("lease_ended_early", "lease_not_renewed", "dcs_down")


def _add_dcs_error(
    analysis: CauseAnalysis, log_timeline: LogTimeline, outage: LogOutage
) -> CauseAnalysis:
    """Infer the cause of an unexplained outage from a DCS error just before it."""
    lines = log_timeline.between(
        outage.since - LONG_SILENCE, outage.since, "error_logged", *DCS_ERROR_KINDS
    )
    found = diagnose(lines, (*SPECIFIC_ERRORS, *VAGUE_ERRORS))
    if found is None or found.finding.code not in DCS_CAUSES:
        return analysis
    root = replace(found.finding, missing=analysis.root.missing)
    return replace(analysis, root=root, cause=root)


def _add_known_error(
    analysis: CauseAnalysis, log_timeline: LogTimeline, outage: LogOutage
) -> CauseAnalysis:
    """Add as a blocker an error from the last HA cycles of an unfinished outage."""
    lines = log_timeline.between(
        outage.until - LONG_SILENCE,
        outage.until + LONG_SILENCE,
        "error_logged",
        "no_room",
    )
    found = diagnose(lines, (one for one in SPECIFIC_ERRORS if one.is_obstacle))
    if found is None:
        return analysis
    blocker, cause = found.finding, analysis.cause
    named = (one for one in cause.shown_by if isinstance(one, TimedLogEvent))
    if diagnose(named, (found.error,)) or (
        blocker.code == analysis.root.code == "disk_full"
    ):
        return analysis
    if cause.code == "unknown" or blocker.code in ("disk_full", "login_failed"):
        return replace(analysis, cause=blocker, blockers=(blocker, *analysis.blockers))
    return replace(analysis, blockers=(*analysis.blockers, blocker))


def _classify_outage(
    outage: LogOutage, log_timeline: LogTimeline, analysis: CauseAnalysis
) -> str:
    """Return the kind of incident.

    If the logs show only that the former leader runs a standby, another member may have
    taken over, so the cluster is not reported as leaderless. Neither is it if the server
    that stopped may have been a standby.
    """
    if outage.after is not None:
        return "leader_changed" if outage.has_leader_changed else "primary_interrupted"
    if not outage.before.is_role_known and outage.leaderless is None:
        return "server_interrupted"
    down = log_timeline.first(
        outage.since, inf, "is_down", "was_down", *STANDBY_KINDS, member=outage.former
    )
    if outage.before.is_end_early and outage.leaderless is None and down is None:
        return "shutdown_unfinished"  # The primary may still accept writes.
    if outage.duration is not None or analysis.blockers:
        return "leaderless"
    standby = log_timeline.last(outage.since, inf, *STANDBY_KINDS, member=outage.former)
    return "leaderless" if standby is None else "primary_became_standby"


def _warn_about_primaries_without_key(log_timeline: LogTimeline) -> Iterator[Trouble]:
    """Warn about a primary that a pause kept running while another member had the key."""
    leaders = {}
    for event in log_timeline.between(-inf, inf, "stays_primary"):
        if log_timeline.first(event.until, inf, "leads", member=event.member):
            continue
        cycle = log_timeline.last(
            event.timestamp - MAX_CYCLE_GAP, event.until, "turns", member=event.member
        )
        if cycle is not None and cycle.leader not in (None, event.member):
            leaders[event.member] = cycle.leader, event.until
    for member, (leader, at) in leaders.items():
        when = f" at {format_clock(at)}" if at > 0 else ""
        yield Trouble(
            code="TWO_PRIMARIES",
            text=f"{member} kept running as a primary during a pause although {leader} had the "
            f"leader key{when}, so both may have accepted writes: such writes on {member} are lost when "
            "the cluster is resumed; save them before it is rewound",
        )


def _warn_about_split_brains(
    log_timeline: LogTimeline, incidents: Iterable[LogIncident]
) -> Iterator[Trouble]:
    for incident in incidents:
        if (outage := incident.outage) is None:
            continue
        both = f"{outage.former} and {outage.successor}"
        if contradicts_handover(log_timeline, outage):
            text = (
                f"the clocks of {both} disagree, because {outage.successor} seems to have been "
                f"promoted before {outage.former} stepped down for it"
            )
            yield Trouble(code="CLOCK_SKEW", text=text)
            continue
        if outage.split_brain_seconds > 0:
            fact = (
                f"{both} both ran as primaries from {format_clock(outage.until)} for "
                f"{outage.split_brain_seconds:.2f} s, unless their clocks differ by that much, "
                "and may both have accepted writes"
            )
        elif may_have_overlapped(log_timeline, outage):
            fact = f"{both} may both have accepted writes"
            if outage.until > 0:
                change = (
                    "was promoted at"
                    if outage.is_stopped_after_promotion
                    else "had the leader key by"
                )
                role = "still a primary at"
                if outage.before.was_promoted:
                    role = f"a primary from {format_clock(outage.before.since)} to"
                fact += (
                    f", because {outage.former} was {role} "
                    f"{format_clock(outage.before.until)}, and {outage.successor} {change} "
                    f"{format_clock(outage.until)}"
                )
        elif reason := find_reason_to_be_primary(log_timeline, outage):
            fact = (
                f"{both} may both have accepted writes, because {reason}, "
                "and no log shows that its PostgreSQL stopped"
            )
        else:
            continue
        streams = log_timeline.first(outage.until, inf, "streams", member=outage.former)
        fate = describe_stray_writes(outage.former, has_rejoined=streams is not None)
        yield Trouble(
            code="TWO_PRIMARIES", text=f"{fact}: {fate}", incident=incident.name
        )


def _warn_about_assumptions(log_timeline: LogTimeline) -> Iterator[Trouble]:
    """Yield warnings about assumed time zones, corrected clocks and missing or
    truncated logs.
    """
    zones: dict[Seconds, list[str]] = {}
    for (member, program), clock in log_timeline.clocks.items():
        if clock.zone or (clock.origin == "assumed" and log_timeline.end > 0):
            zones.setdefault(clock.zone, []).append(f"{member}'s {PROGRAMS[program]}")
    for zone, names in zones.items():
        how = (
            f"were read as UTC{zone / HOUR:+g} to match the other logs"
            if zone
            else SHOWN_AS_WRITTEN
        )
        text = f"the times of {', '.join(names)} have no unambiguous zone, and {how}"
        yield Trouble(code="ZONE_ASSUMED", text=text)
    for (member, _), clock in log_timeline.clocks.items():
        if clock.skew:
            yield Trouble(code="CLOCK_SKEW", text=_describe_skew(member, clock))
    for source in log_timeline.sources:
        if source.clock_changed_at is not None:
            text = (
                f"daylight saving time began or ended at {format_clock(source.clock_changed_at)} "
                "in logs without a zone: earlier times are shown in the later zone, and differ "
                "from the logs by an hour"
            )
            yield Trouble(code="ZONE_ASSUMED", text=text)
        if source.is_assumed:
            text = f"a log that names no member is assumed to be from {source.member}"
            yield Trouble(code="MEMBER_ASSUMED", text=text)
    if merged := ", ".join(sorted(log_timeline.with_merged_log)):
        text = (
            f"the lines of {merged} are merged without host names, and those that name no "
            "member cannot be told apart: supply one file for each member"
        )
        yield Trouble(code="MEMBER_ASSUMED", text=text)
    if regnal := {one.member for one in log_timeline.between(-inf, inf, "regnal_runs")}:
        text = (
            f"the log of {', '.join(sorted(regnal))} is Regnal's, whose decisions this report does not "
            "read, so the cause may be wrong: run `regnalctl explain`, or pass the journals"
        )
        yield Trouble(code="REGNAL_LOG", text=text)
    for member in sorted(log_timeline.known_members - set(log_timeline.members)):
        yield Trouble(code="MISSING_MEMBER", text=f"there is no log of {member}")
    for member in log_timeline.members:
        if member not in log_timeline.with_server_log:
            text = f"there is no log of PostgreSQL on {member}: times are less exact"
            yield Trouble(code="MISSING_LOG", text=text)
    for log in (log for source in log_timeline.sources for log in source.logs):
        if log.dropped:
            text = f"{log.name} has too many events: {log.dropped} were omitted"
            yield Trouble(code="LOG_CUT", text=text)
        if not log.has_year:
            text = (
                f"{log.name} has timestamps without a year: the year of the other logs, "
                "or else of the file's date, is assumed"
            )
            yield Trouble(code="YEAR_ASSUMED", text=text)


def _describe_skew(member: MemberName, clock: LogClock) -> str:
    other = clock.disputed_with
    text = (
        f"the clock of {member} was {abs(clock.skew):.1f} s "
        f"{'ahead of' if clock.skew > 0 else 'behind'} "
        f"{f'that of {other}' if other else 'the others'} at a promotion, and its times were "
        "corrected"
    )
    return (
        f"{text}, although the clock of {other} may be the wrong one" if other else text
    )


PROGRAMS = {
    "daemon": "Patroni",
    "postgres": "PostgreSQL",
    "store": "etcd",
    "system": "host",
}
