"""Find servers that became primaries outside the daemon's control while another member led.

Such a promotion is no takeover, and the later demotion is no outage.
"""

from collections.abc import Sequence

from regnal.messages.base import MemberName
from regnal.messages.frozen import replace
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.minor_incidents import LogMinorIncident
from regnal.replay.log_analysis.outage_start import LOGGED_ENDS
from regnal.replay.log_analysis.outages import MAX_DEMOTION_DELAY, MAX_LOG_GAP
from regnal.replay.log_analysis.write_intervals import (
    MAX_STOP_DELAY,
    SAME_CYCLE,
    LogWriteInterval,
)
from regnal.replay.logs.kinds import DEMOTION_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent


def describe_second_primary(
    log_timeline: LogTimeline,
    interval: LogWriteInterval,
    intervals: Sequence[LogWriteInterval],
) -> LogMinorIncident | None:
    """Return the incident if `interval` is that of a second primary, or else None."""
    if interval.is_implied:
        return _describe_demoted_follower(log_timeline, interval)
    member, since = interval.member, interval.since
    start = log_timeline.first(
        since, since, "ready", "recovered", "stays_primary", member=member
    )
    until = interval.until + (MAX_CYCLE_GAP if interval.end == "open" else 0.0)
    if start is None or log_timeline.first(
        since - MAX_CYCLE_GAP,
        until,
        "promotes",
        "reacquires",
        "bootstraps",
        member=member,
    ):
        return None
    # The daemon names the leader just before it says that it remains a primary.
    first = since - SAME_CYCLE if start.kind == "stays_primary" else since + 0.001
    cycles = list(log_timeline.between(first, until, "turns", "leads", member=member))
    if not cycles:
        return (
            _describe_unnoticed_primary(log_timeline, start, interval)
            or _describe_enclosed_primary(start, interval, intervals)
            or _describe_undone_promotion(log_timeline, start, interval)
        )
    leaders = {cycle.leader if cycle.kind == "turns" else member for cycle in cycles}
    if len(leaders) != 1 or (leader := leaders.pop()) in (None, member):
        return None
    terms = [one for one in intervals if one.member == leader and one.since < since]
    if (
        terms
        and terms[-1].end in LOGGED_ENDS
        and terms[-1].until <= interval.until - SAME_CYCLE
    ):
        return None
    if not terms and not (
        interval.was_promoted and cycles[0].timestamp < since + MAX_CYCLE_GAP
    ):
        return None  # The excerpt may lack the start of its own term.
    how = "promoted" if interval.was_promoted else "started as a primary"
    if start.kind == "stays_primary":
        how = "made a primary"
    return _build_incident(interval, how, leader, (start, *cycles))


def remove_promotion(
    log_timeline: LogTimeline, interval: LogWriteInterval
) -> LogTimeline:
    """Return the timeline without the promote request of a second primary, which would
    otherwise indicate that the cluster had no primary.
    """
    request = log_timeline.last(
        interval.since - MAX_STOP_DELAY,
        interval.since,
        "promoted_by",
        member=interval.member,
    )
    events = tuple(one for one in log_timeline.events if one is not request)
    return replace(log_timeline, events=events)


def _build_incident(
    interval: LogWriteInterval,
    how: str,
    leader: MemberName | None,
    lines: tuple[TimedLogEvent, ...],
) -> LogMinorIncident:
    end = "no log shows that it has stopped"
    if interval.end != "open":
        end = f"it stopped accepting writes by {format_clock(interval.until)}"
    cause = CauseFinding(
        "second_primary",
        shown_by=lines[:2],
        headline=f"PostgreSQL on {interval.member} was {how} outside the daemon's control while {leader} had the leader key, "
        f"so both may have accepted writes; {end}",
    )
    return LogMinorIncident("second_primary", cause, lines)


def _describe_demoted_follower(
    log_timeline: LogTimeline, interval: LogWriteInterval
) -> LogMinorIncident | None:
    """Return the incident if the daemon demoted a server that was a standby of the same leader
    in its previous HA cycle.
    """
    member, at = interval.member, interval.until
    demotion = log_timeline.first(
        at - MAX_DEMOTION_DELAY, at, *DEMOTION_KINDS, member=member
    )
    cycles = list(
        log_timeline.between(
            at - MAX_CYCLE_GAP, at, "follows", "turns", "promotes", member=member
        )
    )
    follows = [cycle for cycle in cycles if cycle.kind == "follows"]
    if demotion is None or not follows:
        return None
    leaders = {one.leader for one in cycles if one.until >= follows[-1].timestamp}
    if len(leaders) != 1 or (leader := leaders.pop()) in (None, member):
        return None
    return _build_incident(interval, "made a primary", leader, (demotion,))


def _describe_unnoticed_primary(
    log_timeline: LogTimeline, start: TimedLogEvent, interval: LogWriteInterval
) -> LogMinorIncident | None:
    """Return the incident if the other daemons name the same leader before, during and after
    the interval.
    """
    since, until = interval.since, interval.until
    cycles = list(
        log_timeline.between(
            since - MAX_CYCLE_GAP,
            until + MAX_CYCLE_GAP,
            "leads",
            "follows",
            "turns",
            "promotes",
        )
    )
    leaders = {
        one.leader if one.kind in ("follows", "turns") else one.member for one in cycles
    }
    if len(leaders) != 1 or (leader := leaders.pop()) in (None, interval.member):
        return None
    if (
        interval.end not in LOGGED_ENDS
        or not interval.was_promoted
        or any(one.kind == "promotes" for one in cycles)
    ):
        return None
    if cycles[0].timestamp > since or all(one.until < until for one in cycles):
        return None
    return _build_incident(interval, "promoted", leader, (start,))


def _describe_undone_promotion(
    log_timeline: LogTimeline, start: TimedLogEvent, interval: LogWriteInterval
) -> LogMinorIncident | None:
    """Return the incident if the promoted server later streamed on an older timeline. The
    primary of that timeline had then not been replaced.
    """
    member, since = interval.member, interval.since
    promoted = log_timeline.last(
        since - MAX_STOP_DELAY, since, "timeline", member=member
    )
    if promoted is None or interval.end not in LOGGED_ENDS:
        return None
    # After a rewind, streaming can begin on an older timeline than the leader's.
    streams = log_timeline.last(
        interval.until,
        interval.until + MAX_LOG_GAP,
        "streams",
        "new_timeline",
        member=member,
    )
    if streams is None or _get_timeline(streams) >= _get_timeline(promoted):
        return None
    if log_timeline.first(
        streams.timestamp,
        streams.until + SAME_CYCLE,
        "stream_ended",
        "fetches_history",
        member=member,
    ):
        return None
    cause = CauseFinding(
        "second_primary",
        shown_by=(start, streams),
        certainty="probable",
        missing=("Patroni's logs from that time",),
        headline=f"PostgreSQL on {member} was a primary for {interval.until - since:.1f} s, probably "
        f"next to another one, from which it then streamed on the older timeline {_get_timeline(streams)}",
    )
    return LogMinorIncident("second_primary", cause, (start,))


def _get_timeline(event: TimedLogEvent) -> int:
    return int(event.facts["timeline"][:9])


def _describe_enclosed_primary(
    start: TimedLogEvent,
    interval: LogWriteInterval,
    intervals: Sequence[LogWriteInterval],
) -> LogMinorIncident | None:
    """Return the incident if PostgreSQL's logs show another primary from before `interval` until
    after it. No daemon's log then shows which of the two had the leader key.
    """
    if interval.end not in LOGGED_ENDS:
        return None
    for other in intervals:
        is_around = other.since < interval.since and other.until > interval.until
        if is_around and other.member != interval.member and other.end in LOGGED_ENDS:
            cause = CauseFinding(
                "second_primary",
                shown_by=(start,),
                certainty="probable",
                missing=("Patroni's logs from that time",),
                headline=f"PostgreSQL on {interval.member} was a primary for "
                f"{interval.until - interval.since:.1f} s while that on {other.member} was one too, "
                "and the logs do not show which had the leader key",
            )
            return LogMinorIncident("second_primary", cause, (start,))
    return None
