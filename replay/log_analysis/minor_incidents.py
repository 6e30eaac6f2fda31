"""Find the trouble in logs that show no write outage, so that only a healthy log is
reported as having no incident.
"""

import re
from collections.abc import Iterable, Iterator
from math import inf
from typing import NamedTuple

from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.replay.explain.cause_rules import find_cause
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.log_analysis.dcs_errors import classify_dcs_errors
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.known_errors import (
    SPECIFIC_ERRORS,
    STARTING_UP,
    VAGUE_ERRORS,
    diagnose,
)
from regnal.replay.log_analysis.outages import MAX_LOG_GAP
from regnal.replay.log_analysis.write_intervals import SAME_CYCLE
from regnal.replay.logs.kinds import (
    DCS_ERROR_KINDS,
    FAULT_SIGNALS,
    ROUTINE_KINDS,
    UNMATCHED_KINDS,
    Kinds,
)
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent


class MinorRule(NamedTuple):
    """The incident that a line of one of `kinds` shows."""

    kinds: Kinds
    incident: str
    """The kind of incident, a key of `rendering.outline.KINDS`."""

    codes: tuple[str, ...]
    """The cause, followed by its alternatives."""

    text: str = ""
    """Text that the line must contain."""

    headline: str = ""
    """A clause that replaces the description of the cause, or an empty string."""

    error: str = ""
    """A pattern that an unrecognized error of the same member must match, such as the
    last line of a traceback, or an empty string.
    """

    def find(self, period: list[TimedLogEvent]) -> TimedLogEvent | None:
        """Return the first line to which the rule applies, or None."""
        lines = [e for e in period if e.kind in self.kinds and self.text in e.text]
        if lines and self.error:
            errors = (e for e in period if e.kind == "error_logged")
            members = {e.member for e in errors if re.search(self.error, e.text)}
            lines = [e for e in lines if e.member in members]
        return lines[0] if lines else None


SHUTDOWN_RULE = MinorRule(
    ("shutting_down", "stop_asked", "service_stopping"),
    "warning_logged",
    ("leader_shut_down", "postgres_stopped_by_hand"),
)
STANDBY_SHUTDOWN_RULE = SHUTDOWN_RULE._replace(
    codes=("replica_failed", "restart_requested", "postgres_stopped_by_hand"),
    headline="{member} was a standby, and was probably stopped or restarted on purpose",
)

MINOR_RULES = (
    MinorRule(("refused",), "switchover_failed", ("request_refused",)),
    MinorRule(("lacks_standby",), "commits_waited", ("no_synchronous_standby",)),
    MinorRule(("no_room",), "warning_logged", ("disk_full",)),
    MinorRule(
        ("oom_kill",), "warning_logged", ("backend_oom_killed", "postgres_oom_killed")
    ),
    MinorRule(("start_error",), "warning_logged", ("start_failed",)),
    # Without an outage before it, this promotion ends the replication of a standby cluster.
    MinorRule(("promotes",), "warning_logged", ("configuration",), "to leader because"),
    MinorRule(("paused",), "paused", ("paused",), "not running"),
    MinorRule(("stays_primary",), "paused", ("paused",), "without lock"),
    MinorRule(("exits_paused",), "daemon_interrupted", ("leader_shut_down",)),
    MinorRule(("store_rejects",), "warning_logged", ("dcs_write_rejected",)),
    MinorRule((*DCS_ERROR_KINDS, "failsafe"), "store_outage", ()),
    MinorRule(
        ("reacquires", "key_lost"),
        "leader_key_lost",
        ("lease_not_renewed", "daemon_stalled", "dcs_key_deleted"),
        headline="probably the leader key of {member} had expired or was deleted",
    ),
    *(
        MinorRule(("service_killed",), "daemon_interrupted", ("daemon_failed",), name)
        for name in FAULT_SIGNALS
    ),
    MinorRule(
        ("service_killed", "service_failed"), "daemon_interrupted", ("daemon_killed",)
    ),
    # A server that hangs still accepts connections on its socket.
    MinorRule(
        ("query_hung", "status_failed"),
        "warning_logged",
        ("postgres_crashed", "postgres_killed", "postgres_stopped_by_hand"),
        headline="probably PostgreSQL on {member} was not running",
        error=r"^psycopg.*(?:Connection refused|No such file or directory)",
    ),
    *(
        MinorRule(
            ("query_hung",),
            "warning_logged",
            ("postgres_frozen", "backend_crashed"),
            text,
        )
        for text in ("statement timeout", "timeout expired")
    ),
    MinorRule(
        ("query_hung", "status_failed"),
        "warning_logged",
        ("postgres_frozen", "postgres_crashed", "backend_crashed"),
        headline="probably PostgreSQL on {member} was unresponsive or not running",
    ),
    MinorRule(
        ("asked",),
        "warning_logged",
        ("manual_failover", "switchover"),
        "received failover",
    ),
    MinorRule(("asked",), "warning_logged", ("switchover", "manual_failover")),
    MinorRule(
        ("stream_ended",),
        "warning_logged",
        ("leader_shut_down", "switchover", "restart_requested"),
        headline="probably the leader was shut down",
    ),
    # These responses show that the leader's host was running.
    *(
        MinorRule(
            ("stream_broke", "no_primary"),
            "warning_logged",
            ("leader_shut_down", "restart_requested", "postgres_crashed"),
            response,
            headline="probably PostgreSQL on the leader was stopped or restarted",
        )
        for response in (
            "administrator command",
            "shutting down",
            "starting up",
            "refused",
        )
    ),
    MinorRule(
        ("stream_broke", "no_primary"),
        "warning_logged",
        ("host_lost", "postgres_crashed", "leader_shut_down", "replica_failed"),
        headline="probably the leader was lost or unreachable",
    ),
    MinorRule(
        (
            "start_failed",
            "cannot_follow",
            "child_died",
            "panic",
            "stopped_postgres",
            "postgres_silent",
        ),
        "replica_lost",
        ("replica_failed",),
    ),
    MinorRule(
        ("still_starting", "crash_recovery", "crash_notice"),
        "replica_lost",
        ("replica_failed",),
    ),
    SHUTDOWN_RULE,
    # Patroni logs this line before the rewind, which may still fail.
    MinorRule(
        ("rewinds",),
        "warning_logged",
        ("replica_rebuilt",),
        headline="probably {member} had diverged from the leader",
    ),
    MinorRule(
        ("host_stalled", "slow_cycle"),
        "stall",
        ("daemon_stalled", "dcs_slow"),
        headline="probably the daemon of {member} stalled",
    ),
    MinorRule(("no_store_leader",), "store_outage", ("dcs_down",)),
    MinorRule(("service_denied",), "warning_logged", ("dcs_write_rejected",)),
)
"""The rules, the most significant first."""


RESTARTING = "and restarting in progress"
"""Text of an unrequested restart of a standby, which disconnects its clients."""

NOT_HEALTHIEST = "not the healthiest"
"""Text with which a running standby leaves a free leader key to another member."""

LAST_RESORT_RULES = (
    MinorRule(("bootstrapping",), "bootstrap_unfinished", ("bootstrap",)),
    MinorRule(("paused",), "paused", ("paused",)),
    MinorRule(("watchdog_fired",), "warning_logged", ("watchdog",)),
    MinorRule(
        ("in_transition",),
        "warning_logged",
        ("unknown",),
        RESTARTING,
        headline="the daemon restarted PostgreSQL on {member} to change its replication settings",
    ),
    MinorRule(("store_slow",), "warning_logged", ("dcs_slow",)),
    MinorRule(
        ("key_missing",),
        "warning_logged",
        ("lease_not_renewed", "daemon_stalled", "dcs_key_deleted"),
        headline="probably the leader key of {member} had expired or was deleted",
    ),
    MinorRule(
        ("unhealthy",),
        "warning_logged",
        ("dcs_key_deleted", "lease_not_renewed", "daemon_stalled", "host_lost"),
        NOT_HEALTHIEST,
        headline="probably the leader key had expired or was deleted",
    ),
    MinorRule(
        ("unreached", "failsafe_failed"),
        "warning_logged",
        ("host_lost", "leader_shut_down", "daemon_killed"),
        headline="probably that member or its host was down",
    ),
    # Patroni asks for another member's status only to choose the next leader.
    MinorRule(
        ("reached",),
        "warning_logged",
        ("unknown",),
        headline="probably the leader key was free, or a switchover was being prepared",
    ),
    MinorRule(
        ("standby_gone",),
        "warning_logged",
        ("replica_failed",),
        headline="probably a standby was stopped or cut off",
    ),
)
"""The rules for logs in which no line matches `MINOR_RULES` or names a specific error."""

TEMPORARY_KINDS: Kinds = (
    *("in_transition", "bootstrapping", "awaits_leader", "unhealthy", "raced_in_vain"),
    *("is_down", "copying", "reached"),
)
"""The messages that are routine if their member later leads or follows."""

EFFECT_KINDS: Kinds = (
    *("start_error", "service_failed", "status_failed", "no_primary", "start_failed"),
    *(
        "cannot_follow",
        "panic",
        "stopped_postgres",
        "postgres_silent",
        "still_starting",
    ),
    *("rewinds", "slow_cycle", "service_denied", "store_error"),
)
"""The messages that show only the effect of a problem, which a known error can name."""


class LogMinorIncident(NamedTuple):
    """Trouble for which the logs show no write outage."""

    kind: str
    cause: CauseFinding
    events: tuple[TimedLogEvent, ...]


def find_minor_log_incidents(
    log_timeline: LogTimeline, lines: Iterable[TimedLogEvent]
) -> list[LogMinorIncident]:
    """Return the most significant trouble of each period of `lines` that has any. Lesser trouble,
    such as an unfamiliar error, is returned only if the logs have no other.
    """
    significant, lesser = [], []
    for period in _split_into_periods(log_timeline, _list_trouble(log_timeline, lines)):
        match = _match(MINOR_RULES, _drop_superseded(log_timeline, period))
        known = diagnose(period, SPECIFIC_ERRORS)
        if known and (match is None or match[1].kind in EFFECT_KINDS):
            significant.append(
                LogMinorIncident("warning_logged", known.finding, (known.line,))
            )
        elif match:
            significant.append(_apply_rule(log_timeline, period, *match))
        elif not significant:
            lesser.append(_explain_lesser_trouble(log_timeline, period))
    return significant or lesser


NO_INCIDENT = "no_incident"
"""The kind of the report about logs that show no trouble."""


def describe_quiet_logs(log_timeline: LogTimeline) -> LogMinorIncident:
    """Return what logs without trouble show, from the last line that states a role, or
    else from their last line. The timeline must not be empty.
    """
    roles = [one for one in log_timeline.events if one.kind in ("leads", "follows")]
    line = (roles or log_timeline.events)[-1]
    cause = CauseFinding("unknown", shown_by=(line,))
    return LogMinorIncident(NO_INCIDENT, cause, (line,))


def _list_trouble(
    log_timeline: LogTimeline, lines: Iterable[TimedLogEvent]
) -> Iterator[TimedLogEvent]:
    healthy_at = {
        event.member: event.until
        for event in log_timeline.events
        if event.kind in ("leads", "follows", "ready", "ready_to_read")
        or event.text.startswith("initialized a new cluster")
    }
    for event in lines:
        is_over = event.until <= healthy_at.get(event.member, -inf)
        is_temporary = event.kind in TEMPORARY_KINDS and RESTARTING not in event.text
        if NOT_HEALTHIEST in event.text and log_timeline.first(
            -inf, event.timestamp, "follows", member=event.member
        ):
            is_temporary = False  # The cluster had a leader before.
        if event.kind in ROUTINE_KINDS or (is_temporary and is_over):
            continue
        if not _is_part_of_a_normal_start(log_timeline, event):
            yield event


def _is_part_of_a_normal_start(log_timeline: LogTimeline, event: TimedLogEvent) -> bool:
    """Return True for a connection that a standby rejected just before it was ready."""
    if event.kind not in UNMATCHED_KINDS or not re.search(STARTING_UP, event.text):
        return False
    until = event.timestamp + NORMAL_START_TIME
    ready = log_timeline.first(event.until, until, "ready_to_read", member=event.member)
    return ready is not None


NORMAL_START_TIME: Seconds = 5.0


def _split_into_periods(
    log_timeline: LogTimeline,
    events: Iterable[TimedLogEvent],
) -> Iterator[list[TimedLogEvent]]:
    """Split at long pauses, and where a restored stream is lost again. An application's errors must not join separate incidents,
    so a line that matches no pattern does not extend a period that has other lines.
    """
    period: list[TimedLogEvent] = []
    until, has_pattern = -inf, False
    for event in events:
        if period and (
            event.timestamp - until > MAX_LOG_GAP
            or _is_lost_again(log_timeline, period, event)
        ):
            yield period
            period, has_pattern = [], False
        period.append(event)
        is_matched = event.kind not in UNMATCHED_KINDS
        if is_matched or not has_pattern:
            until = max(until, event.until)
        has_pattern |= is_matched
    if period:
        yield period


STREAM_LOSS_KINDS: Kinds = ("stream_ended", "stream_broke", "no_primary")


def _is_lost_again(
    log_timeline: LogTimeline, period: list[TimedLogEvent], event: TimedLogEvent
) -> bool:
    """Return True if the event ends a stream that had run since the period's last loss of one."""
    if event.kind not in STREAM_LOSS_KINDS:
        return False
    last = next((e for e in reversed(period) if e.kind in STREAM_LOSS_KINDS), None)
    if last is None or event.timestamp - last.timestamp < SAME_CYCLE:
        return False
    until = event.timestamp - SAME_CYCLE
    return bool(
        log_timeline.first(last.timestamp, until, "streams", member=event.member)
    )


def _drop_superseded(
    log_timeline: LogTimeline, period: list[TimedLogEvent]
) -> list[TimedLogEvent]:
    """Drop the interruptions of replication until a standby last reached a leader that
    it could not follow, unless it has streamed since. That leader was running, and each
    attempt of the standby ends with such a line.
    """
    failed_at = {e.member: e.until for e in period if e.kind == "cannot_follow"}
    stuck_until = {
        member: at + MAX_CYCLE_GAP
        for member, at in failed_at.items()
        if not log_timeline.first(at, inf, "streams", member=member)
    }
    return [
        event
        for event in period
        if event.kind not in STREAM_LOSS_KINDS
        or event.until > stuck_until.get(event.member, -inf)
    ]


def _list_objections(period: list[TimedLogEvent], refusal: TimedLogEvent) -> str:
    """Return why each candidate was rejected in the HA cycle that refused a request."""
    reasons = (
        event.text.removeprefix("Member ")
        for event in period
        if event.member == refusal.member
        and event.text.startswith("Member ")
        and event.timestamp <= refusal.timestamp <= event.until + MAX_CYCLE_GAP
    )
    return ", ".join(dict.fromkeys(reasons))


def _match(
    rules: Iterable[MinorRule], period: list[TimedLogEvent]
) -> tuple[MinorRule, TimedLogEvent] | None:
    return next(((rule, e) for rule in rules if (e := rule.find(period))), None)


def _explain_lesser_trouble(
    log_timeline: LogTimeline, period: list[TimedLogEvent]
) -> LogMinorIncident:
    """Explain a period in any case, if only by quoting its most telling line."""
    if match := _match(LAST_RESORT_RULES, period):
        return _apply_rule(log_timeline, period, *match)
    if known := diagnose(period, VAGUE_ERRORS):
        return LogMinorIncident("warning_logged", known.finding, (known.line,))
    # A traceback names its error last.
    messages = [
        one for one in period if not one.text.startswith(("Traceback", "File "))
    ]
    errors = [one for one in messages if one.kind == "error_logged"]
    line = (errors or messages or period)[-1]
    missing = ("the logs of Patroni and PostgreSQL on all members from that time",)
    cause = CauseFinding("unknown", shown_by=(line,), missing=missing)
    return LogMinorIncident("warning_logged", cause, (line,))


def _was_standby(log_timeline: LogTimeline, stop: TimedLogEvent) -> bool:
    """Return True if the next start of PostgreSQL shows that it stopped as a standby."""
    start = log_timeline.first(
        stop.timestamp,
        stop.until + MAX_LOG_GAP,
        "was_standby",
        "was_down",
        "was_interrupted",
        member=stop.member,
    )
    return start is not None and start.kind == "was_standby"


def _apply_rule(
    log_timeline: LogTimeline,
    period: list[TimedLogEvent],
    rule: MinorRule,
    first: TimedLogEvent,
) -> LogMinorIncident:
    events = tuple(
        e for e in period if e.kind in rule.kinds and e.member == first.member
    )
    missing = ("the logs of the leader and the other members from that time",)
    if rule is SHUTDOWN_RULE and _was_standby(log_timeline, first):
        rule = STANDBY_SHUTDOWN_RULE
    if rule.codes:
        cause = CauseFinding(
            rule.codes[0],
            shown_by=(first,),
            alternatives=rule.codes[1:],
            missing=missing,
            certainty="shown" if first.kind == "refused" else "probable",
            headline=_list_objections(period, first)
            if first.kind == "refused"
            else rule.headline,
        )
        return LogMinorIncident(rule.incident, cause, events)
    failure = classify_dcs_errors(log_timeline, events, events[-1].until)
    role = log_timeline.last(
        first.timestamp - MAX_LOG_GAP,
        events[-1].until + MAX_LOG_GAP,
        "leads",
        "failsafe",
        "follows",
        "turns",
        member=first.member,
    )
    is_replica = any("replica" in event.facts for event in events)
    if role is not None:
        is_replica = role.kind == "follows" or (
            role.kind == "turns" and role.leader != role.member
        )
    # One failed request does not show that the member was cut off.
    cause = find_cause(replace(failure, is_leader=not is_replica, is_certain=False))
    if role is None and cause.code == "leader_cut_off_from_dcs":
        # No line shows that this member was the leader.
        others = (cause.code, "member_cut_off_from_dcs", "dcs_slow")
        headline = "probably the DCS was down, or unreachable from {member}"
        cause = replace(cause, code="dcs_down", alternatives=others, headline=headline)
    return LogMinorIncident(rule.incident, cause, events)
