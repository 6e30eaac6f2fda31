"""Find write outages in logs: the gaps between consecutive writable intervals.

In an excerpt, either interval can be missing. A promotion or a free leader key shows
that an earlier term has ended, even if no line names its leader.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import accumulate
from math import inf

from regnal.messages.base import MemberName, Seconds, Timeline
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.log_analysis.coverage import Coverage
from regnal.replay.log_analysis.gaps import LONG_SILENCE, MAX_CYCLE_GAP
from regnal.replay.log_analysis.outage_start import (
    LAST_COMMIT_TEXT,
    LOGGED_ENDS,
    LONGEST_PROMOTION,
    LONGEST_TTL,
    TOLERANCE,
    Accuracy,
    IntervalPair,
    WritesEnd,
    find_writes_end,
)
from regnal.replay.log_analysis.promotions import SLOW_PROMOTION
from regnal.replay.log_analysis.write_intervals import (
    MAX_DOWNTIME,
    SAME_CYCLE,
    LogWriteInterval,
)
from regnal.replay.logs.kinds import (
    DCS_ERROR_KINDS,
    DEMOTION_KINDS,
    STANDBY_KINDS,
    Kinds,
)
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

UNNAMED = "the former leader"
"""Stands for a former leader that no line names."""

MAX_LOG_GAP: Seconds = 600.0
"""A period this long without any log event is treated as missing logs, not as an
outage.
"""

LONGEST_SILENT_OPERATION: Seconds = 6 * 3600.0
"""The limit that replaces MAX_LOG_GAP during one of the `SILENT_OPERATIONS`."""

SILENT_OPERATIONS: tuple[tuple[Kinds, Kinds], ...] = (
    (
        ("starting", "starts_over", "was_down", "was_interrupted", "crash_recovery"),
        ("ready", "ready_to_read"),
    ),
    (("stop_asked", "shutting_down"), ("shutting_down", "is_down")),
    (("promoting",), ("promoting", "turns")),
    (("promoted_by",), ("last_commit", "timeline", "recovered", "ready")),
)
"""The lines that begin and end a recovery, a shutdown and a promotion. PostgreSQL may log
nothing in between.
"""

SEARCH_WINDOW: Seconds = 300.0

SHORTEST_EXPIRY: Seconds = 10.0
"""Least time for which Patroni's leader key outlives its holder with the usual settings."""

MAX_DEMOTION_DELAY: Seconds = 5.0
"""Maximum delay between a daemon's decision to demote and PostgreSQL's shutdown
request.
"""

MAX_REPORT_DELAY: Seconds = 15.0
"""Maximum time between reading the leader key and logging the result of that HA cycle.
A shorter period without a leader may only be an outdated report.
"""


@frozen
class Duration:
    """A period without writes whose two ends are lines of the logs."""

    since: Timestamp
    until: Timestamp
    accuracy: Accuracy

    @property
    def seconds(self) -> Seconds:
        return self.until - self.since


@frozen
class LogOutage:
    """A period during which, according to the logs, no member accepted writes."""

    before: LogWriteInterval
    after: LogWriteInterval | None
    """The next writable interval, or None if writes do not resume within the logs."""

    start: WritesEnd
    until: Timestamp
    """The start of `after`, or else the last line that belongs to the outage."""

    leaderless: Duration | None
    """The period for which lines show that there was no primary, or None."""

    is_continuous: bool
    """False if there may have been a primary in between that the logs leave out."""

    @property
    def since(self) -> Timestamp:
        return min(self.start.at, self.until)

    @property
    def former(self) -> MemberName:
        return self.before.member

    @property
    def successor(self) -> MemberName | None:
        return None if self.after is None else self.after.member

    @property
    def seconds(self) -> Seconds:
        return self.until - self.since

    @property
    def split_brain_seconds(self) -> Seconds:
        """The time for which both members accepted writes, or 0 if no log shows that."""
        # If only the end of the former term is logged, it may have begun after the other's.
        if self.after is None or not self.after.has_own_log or self.before.is_implied:
            return 0.0
        is_shown = self.has_leader_changed and self.start.accuracy == "measured"
        until = self.start.at
        if self.after.end in LOGGED_ENDS:
            until = min(until, self.after.until)
        return max(0.0, until - self.after.since) if is_shown else 0.0

    @property
    def is_stopped_after_promotion(self) -> bool:
        """True if the former primary's own log has its shutdown after the successor's
        promotion.
        """
        before, after = self.before, self.after
        if after is None or not self.has_leader_changed or not before.is_role_known:
            return False
        is_exact = after.has_own_log and after.is_start_exact
        return before.end == "stopped" and is_exact and after.since < before.until

    @property
    def duration(self) -> Duration | None:
        """The duration of the outage or a bound for it, or None if the logs give none."""
        after, accuracy = self.after, self.start.accuracy
        if self.start.at > self.until or self.until < 0:
            return None
        if after is not None and after.has_own_log and accuracy is not None:
            if accuracy == "at_most" and after.is_start_early and after.confirmed_at:
                # An upper bound must include the promotion.
                return Duration(self.since, after.confirmed_at, accuracy)
            if after.is_start_exact:
                is_trivial = accuracy == "at_least" and self.seconds < TOLERANCE
                return (
                    None if is_trivial else Duration(self.since, self.until, accuracy)
                )
            if accuracy != "at_least":
                return Duration(self.since, self.until, "at_most")
        shown = self.leaderless
        return (
            shown if shown is not None and shown.seconds >= MAX_REPORT_DELAY else None
        )

    @property
    def excludes_promotion(self) -> bool:
        """True if `duration` is not a lower bound, and ends before the promotion does."""
        after, duration = self.after, self.duration
        if after is None or duration is None or duration.accuracy == "at_least":
            return False
        return after.is_start_early and duration.until == after.since

    def timeline(self, log_timeline: LogTimeline) -> Timeline | None:
        """Return the timeline that the successor started, or None if no log shows it."""
        since = max(self.since, self.until - LONGEST_PROMOTION)
        event = log_timeline.last(
            since - TOLERANCE, self.until + TOLERANCE, "timeline", member=self.successor
        )
        return None if event is None else int(event.facts["timeline"][:9])

    @property
    def has_leader_changed(self) -> bool:
        """True if a different member became the leader."""
        return self.successor not in (None, self.former)


def find_log_outages(
    log_timeline: LogTimeline, intervals: Sequence[LogWriteInterval]
) -> Iterator[LogOutage]:
    """Yield the outages in chronological order."""
    before: LogWriteInterval | None = None
    settled_at = -inf
    for after in (*intervals, None):
        if after is not None and before is not None and _is_within(after, before):
            continue
        yield from _find_between(log_timeline, before, after, settled_at)
        if after is not None and before is not None and not after.is_implied:
            after = replace(after, not_before=_find_change(log_timeline, before, after))
        if after is not None and (
            after.is_start_logged or (before and before.member != after.member)
        ):
            settled_at = after.since + MAX_REPORT_DELAY
        before = after


def _find_change(
    log_timeline: LogTimeline, before: LogWriteInterval, after: LogWriteInterval
) -> Timestamp:
    """Return the last line which shows that the term of `after` had not begun."""
    free = (
        event.until
        for event in log_timeline.between(before.until, after.since)
        if event.shows_free_key or event.kind == "raced_in_vain"
    )
    earlier = -inf if before.member == after.member else before.until
    return min(max([earlier, *free]), after.since)


def _is_within(one: LogWriteInterval, other: LogWriteInterval) -> bool:
    """Return True if `one` only repeats an outdated view of the leader key."""
    return not one.has_own_log and other.end == "open" and one.until < other.until


def _find_between(
    log_timeline: LogTimeline,
    before: LogWriteInterval | None,
    after: LogWriteInterval | None,
    settled_at: Timestamp,
) -> Iterator[LogOutage]:
    """Yield the outage between two intervals, or one for each side of a hole in the
    logs. Lines before `settled_at` may still describe the previous failover.
    """
    since = -inf if before is None else before.until
    until = inf if after is None else after.since
    runs = _split_at_holes(log_timeline, since, until)
    if is_bridged := before is not None and _outlasts_hole(before, runs):
        runs = [[*runs[0], *runs[1]]]
    if after is not None and (is_bridged or _has_gap(runs[-1])):
        after = replace(after, is_start_exact=False)  # The gap may be missing lines.
    for number, events in enumerate(runs):
        first = before if number == 0 else None
        last = after if number == len(runs) - 1 else None
        if last is not None and last.is_implied:
            # The lines before such an interval describe its end, or the term before it.
            if first is None or first.end == "open":
                continue
            events = [e for e in events if e.until < until - LONGEST_PROMOTION]
            cycles = log_timeline.between(since - SAME_CYCLE, until, "turns", "follows")
            named = [e for e in cycles if e.leader == last.member != first.member]
            last = LogWriteInterval.named_by(named[0], last.member) if named else None
        signs = [event for event in events if _shows_no_primary(event, first)]
        if first is not None and first.end == "open":
            signs = [
                sign
                for sign in signs
                if (sign.until > settled_at or sign.kind == "promotes")
                and not _is_refuted(log_timeline, sign, first.member)
            ]
        if first is None:
            first = _infer_former_leader(events, signs, last)
        elif (
            first.end == "open"
            and not _is_takeover(first, last)
            and (not signs or _is_key_recreated(log_timeline, first, last, signs))
        ):
            continue
        if first is not None:
            outage = _build_outage(log_timeline, first, last, events, signs)
            if contradicts_handover(log_timeline, outage) or (
                last
                and not log_timeline.are_clocks_comparable(first.member, last.member)
            ):
                outage = replace(outage, start=outage.start._replace(accuracy=None))
            yield outage


def _is_refuted(
    log_timeline: LogTimeline, sign: TimedLogEvent, leader: MemberName
) -> bool:
    """Return True if a member failed to renew a key that it believed to hold, and another
    member then still followed `leader`. The former had an outdated view of the DCS.
    """
    later = log_timeline.between(sign.until, sign.until + MAX_CYCLE_GAP, "follows")
    return sign.kind == "not_promoted" and any(
        one.leader == leader != sign.member and one.until > sign.until for one in later
    )


def _outlasts_hole(
    before: LogWriteInterval, runs: Sequence[Sequence[TimedLogEvent]]
) -> bool:
    """Return True if the former leader or the DCS was down on both sides of the only hole."""
    if len(runs) != 2 or before.end == "open":
        return False
    first = runs[1][0]
    starts = ("starts", "booted", "starting", "was_down", "was_interrupted")
    is_down = first.kind in starts and first.member == before.member
    if first.kind in DCS_ERROR_KINDS:
        is_down = any(e.kind in ("demotes_for_store", "store_away") for e in runs[0])
    return is_down and first.timestamp - before.until < MAX_DOWNTIME


def _split_at_holes(
    log_timeline: LogTimeline, since: Timestamp, until: Timestamp
) -> list[list[TimedLogEvent]]:
    runs: list[list[TimedLogEvent]] = [[]]
    last = since
    for event in log_timeline.between(since, until):
        limit = MAX_LOG_GAP
        if runs[-1] and _completes_operation(runs[-1][-1], event):
            limit = LONGEST_SILENT_OPERATION
        if last > -inf and event.timestamp - last > limit:
            runs.append([])
        runs[-1].append(event)
        last = max(last, event.until)
    return runs


def _completes_operation(previous: TimedLogEvent, event: TimedLogEvent) -> bool:
    return previous.member == event.member and any(
        previous.kind in beginnings and event.kind in ends
        for beginnings, ends in SILENT_OPERATIONS
    )


def _has_gap(events: Sequence[TimedLogEvent]) -> bool:
    latest_ends = accumulate((event.until for event in events), max)
    return any(
        event.timestamp - last > MAX_LOG_GAP
        for last, event in zip(latest_ends, events[1:], strict=False)
    )


KEY_HELD_IN_VAIN: Kinds = (
    *("promotes", "promoted_by", "promoting", "promotion_refused"),
    *("starts_primary", "releases", "raced_in_vain", "not_promoted", "gives_up"),
)


def _shows_no_primary(event: TimedLogEvent, before: LogWriteInterval | None) -> bool:
    """Return True if the leader key is free, or its holder does not accept writes."""
    if before is not None and (
        event.timestamp < before.until
        or before.is_continued_by(event)
        or (before.end == "open" and event.timestamp <= before.since)
    ):
        return False
    if before is not None and before.end in LOGGED_ENDS and event.kind == "turns":
        return event.leader in (None, event.member)
    if event.kind == "demoting":
        return "held" in event.facts
    return event.shows_free_key or event.kind in KEY_HELD_IN_VAIN


def _is_takeover(before: LogWriteInterval, after: LogWriteInterval | None) -> bool:
    return after is not None and (after.member != before.member or after.was_promoted)


LOSS_KINDS: Kinds = ("stream_ended", "stream_broke", "no_primary", "unreached")
"""The messages with which a standby fails to reach another member."""


def _is_key_recreated(
    log_timeline: LogTimeline,
    before: LogWriteInterval,
    after: LogWriteInterval | None,
    signs: Sequence[TimedLogEvent],
) -> bool:
    """Return True if the same leader soon had its key again, and only the free key suggests
    that it was interrupted. A primary whose key is deleted keeps running.
    """
    if after is None or after.has_own_log:
        return False
    until = after.since + MAX_REPORT_DELAY
    last = log_timeline.last(
        before.until - LONGEST_TTL, before.until, "streams", *LOSS_KINDS
    )
    return (
        after.since - signs[0].timestamp < MAX_REPORT_DELAY
        and all(sign.shows_free_key or sign.kind == "raced_in_vain" for sign in signs)
        and (last is None or last.kind == "streams")
        and not log_timeline.first(before.until, until, *LOSS_KINDS, "new_timeline")
    )


def _infer_former_leader(
    events: Sequence[TimedLogEvent],
    signs: Sequence[TimedLogEvent],
    after: LogWriteInterval | None,
) -> LogWriteInterval | None:
    """Infer the term before an excerpt that starts in the middle of an outage. Return
    None if the excerpt shows no outage.
    """
    kinds = {event.kind for event in events}
    if "bootstraps" in kinds or "bootstrapping" in kinds:
        return None
    if after is not None and not after.was_promoted:
        # A member that is being created sees a free key too.
        signs = [sign for sign in signs if sign.kind not in ("turns", "awaits_leader")]
        if any(event.facts.get("source") == after.member for event in events):
            # The member that it copies from was the leader before, too.
            signs = [sign for sign in signs if "busy" not in sign.facts]
    if not signs and (after is None or not after.was_promoted):
        return None
    at = signs[0].timestamp if signs else events[-1].timestamp
    name = UNNAMED
    for event in events:
        if event.timestamp < at - SEARCH_WINDOW:
            continue
        if event.kind == "promotes" and "again" in event.facts:
            name = event.member
        elif event.kind == "asked" and event.leader is not None:
            name = event.leader
        elif event.shows_other_primary or (
            event.kind == "unreached" and name == UNNAMED
        ):
            name = event.facts["member"]
    return LogWriteInterval(
        name,
        at,
        at,
        "silent",
        is_start_logged=False,
        has_own_log=False,
        is_implied=True,
    )


def _build_outage(
    log_timeline: LogTimeline,
    before: LogWriteInterval,
    after: LogWriteInterval | None,
    events: Sequence[TimedLogEvent],
    signs: Sequence[TimedLogEvent],
) -> LogOutage:
    is_continuous = after is None or not (
        _has_silence_before_promotion(before, events)
        or _shows_primary_between(before, after, events)
    )
    if after is not None and not is_continuous:
        after = replace(after, is_start_exact=False)
    until = max((event.until for event in events), default=before.until)
    until = max(until, before.until) if after is None else after.since
    nearby = log_timeline.within(
        min(before.until, until) - MAX_LOG_GAP, max(before.until, until) + SEARCH_WINDOW
    )
    start = find_writes_end(IntervalPair(nearby, before, after, until))
    coverage = Coverage(
        nearby,
        before.member,
        None if after is None else after.member,
        None if _may_have_restarted(nearby, before, start) else start.at,
    )
    if after is not None and not coverage.includes(start.at, until):
        after, is_continuous = replace(after, is_start_exact=False), False
    if start.accuracy not in ("measured", "at_least"):
        coverage = replace(coverage, lost_at=None)  # It may have been lost much later.
    # A free leader key does not stop a primary whose daemon is stalled.
    alive = max((e.until for e in events if e.shows_other_primary), default=-inf)
    crashed_at = _find_exit_after_promotion(nearby, events)
    alive = max(alive, crashed_at)
    periods = [
        (max(sign.timestamp, alive), min(until, _find_end_of_sign(sign)))
        for sign in signs
        if sign.until > alive + TOLERANCE and not _may_be_in_checkpoint(before, sign)
    ]
    if (
        periods
        and start.accuracy in ("measured", "at_least")
        and start.at >= crashed_at
    ):
        periods.append((start.at, start.at))
    if periods and after is not None and after.has_own_log and after.is_start_exact:
        periods.append((until, until))
    return LogOutage(
        before, after, start, until, _find_last_period(periods, coverage), is_continuous
    )


def _find_exit_after_promotion(
    log_timeline: LogTimeline, events: Sequence[TimedLogEvent]
) -> Timestamp:
    """Return when a daemon found PostgreSQL stopped in the cycle after the last promotion, or
    minus infinity. Without its own log, the server may have accepted writes until then.
    """
    promotion = next((one for one in reversed(events) if one.kind == "promotes"), None)
    if promotion is None:
        return -inf
    at, member = promotion.timestamp, promotion.member
    stopped = log_timeline.first(
        at, at + MAX_CYCLE_GAP, "stopped_postgres", member=member
    )
    if stopped is None or log_timeline.first(
        at, stopped.timestamp, "promoted_by", "promotion_refused", member=member
    ):
        return -inf
    return stopped.timestamp


def _may_be_in_checkpoint(before: LogWriteInterval, sign: TimedLogEvent) -> bool:
    """Return True if the line shows only that a graceful demotion has not finished."""
    holds_key = sign.kind == "turns" and sign.leader == before.member
    return before.is_end_early and (holds_key or sign.kind == "demoting")


def _may_have_restarted(
    log_timeline: LogTimeline, before: LogWriteInterval, start: WritesEnd
) -> bool:
    """Return True if the former leader's host was running when its PostgreSQL stopped."""
    return before.end in LOGGED_ENDS or bool(
        log_timeline.first(start.at, start.at, "stream_ended")
    )


def _has_silence_before_promotion(
    before: LogWriteInterval, events: Sequence[TimedLogEvent]
) -> bool:
    """Return True if the logs are silent for so long before a promotion that another
    member may have led in the meantime.
    """
    last, is_silent = before.until, False
    for event in events:
        is_silent |= event.timestamp - last > LONGEST_TTL
        if is_silent and event.kind == "promotes":
            return True
        last = max(last, event.until)
    return False


def _shows_primary_between(
    before: LogWriteInterval, after: LogWriteInterval, events: Sequence[TimedLogEvent]
) -> bool:
    """Return True if a standby's log suggests a primary that the other logs leave out.

    A standby can also stream from the former leader after that has restarted as a standby.
    """
    is_former_standby = False
    for event in events:
        if event.timestamp > after.since - SLOW_PROMOTION:
            break
        if event.member == before.member:
            is_former_standby |= event.kind in (*STANDBY_KINDS, "follows_from")
        is_later = event.timestamp > before.until + TOLERANCE
        if event.kind == "new_timeline" or (
            event.kind == "streams" and is_later and not is_former_standby
        ):
            return True
    return False


def _find_end_of_sign(sign: TimedLogEvent) -> Timestamp:
    """Return the last time at which the line shows that there was no primary.

    A lost race is logged again at the end of the cycle, which can follow the winner's promotion.
    """
    is_one_race = (
        sign.kind == "raced_in_vain" and sign.until - sign.timestamp < SAME_CYCLE
    )
    return sign.timestamp if is_one_race else sign.until


def _find_last_period(
    periods: Sequence[tuple[Timestamp, Timestamp]], coverage: Coverage
) -> Duration | None:
    """Join the periods without a primary, except across a time in which a member may
    have led. Return the last one that is not negligible, or None if there is no period.
    """
    joined: list[Duration] = []
    for since, until in sorted(periods):
        if joined and (
            since <= joined[-1].until
            or (
                since - joined[-1].until <= LONGEST_TTL
                and coverage.includes(joined[-1].until, since)
            )
        ):
            last = joined.pop()
            since, until = last.since, max(last.until, until)
        joined.append(Duration(since, until, "at_least"))
    lasting = [one for one in joined if one.seconds >= MAX_REPORT_DELAY]
    return next(reversed(lasting or joined), None)


def contradicts_handover(log_timeline: LogTimeline, outage: LogOutage) -> bool:
    """Return True if the successor seems to have been promoted before a planned demotion, which
    releases the key only afterward. The two clocks then disagree.
    """
    before, after = outage.before, outage.after
    if after is None or not outage.has_leader_changed or not after.has_own_log:
        return False
    demotions = log_timeline.between(
        max(after.since, before.until - MAX_REPORT_DELAY),
        before.until + TOLERANCE,
        *DEMOTION_KINDS,
        member=before.member,
    )
    is_planned = any(one.facts.get("how") == "graceful" for one in demotions)
    return is_planned and after.is_start_logged and after.since < before.until


def may_have_overlapped(log_timeline: LogTimeline, outage: LogOutage) -> bool:
    """Return True if the former leader was demoted only after another member had the
    key, so that both may have accepted writes.
    """
    before, after = outage.before, outage.after
    if after is None or not outage.has_leader_changed or before.end == "open":
        return False
    if outage.is_stopped_after_promotion:
        return True
    demoted = log_timeline.first(
        before.until - MAX_DEMOTION_DELAY,
        before.until + TOLERANCE,
        *DEMOTION_KINDS,
        member=before.member,
    )
    if demoted is None or demoted.facts.get("how") == "graceful":
        return False
    if after.has_own_log and after.is_start_exact:
        return after.since < before.until
    # The key of a daemon that was silent for long can have expired at any time.
    was_stalled = not after.has_own_log and before.until - outage.since > LONG_SILENCE
    return was_stalled or after.since < before.until + TOLERANCE


def find_reason_to_be_primary(
    log_timeline: LogTimeline, outage: LogOutage
) -> str | None:
    """Return why the former leader's PostgreSQL may have outlived its daemon and the
    promotion. Return None if nothing suggests that, or if a log shows that it stopped.
    """
    if not outage.has_leader_changed or outage.before.end in LOGGED_ENDS:
        return None
    since, until, former = outage.since, outage.until, outage.former
    if log_timeline.first(
        since, until, "stream_ended", "stream_broke", member=outage.successor
    ):
        return None
    if outage.start.description == LAST_COMMIT_TEXT and _is_last_commit_recent(
        log_timeline, outage
    ):
        return f"{former} still committed at {format_clock(since)}"
    last = log_timeline.last(
        since, until, "service_killed", "starts", "booted", member=former
    )
    if last is not None and last.kind == "service_killed":
        return f"the daemon of {former} ended abruptly"
    return None


def _is_last_commit_recent(log_timeline: LogTimeline, outage: LogOutage) -> bool:
    """Return True if the leader key of a host that was lost at the last commit could not have
    expired by the promotion.
    """
    since, until = outage.since, outage.until
    failures = log_timeline.between(until - MAX_REPORT_DELAY, until, "unreached")
    if any(one.facts["member"] == outage.former for one in failures):
        return outage.seconds < SHORTEST_EXPIRY or any(
            one.timestamp < since and one.shows_free_key
            for one in log_timeline.between(since - MAX_REPORT_DELAY, since)
        )
    # An excerpt that begins later would lack the end of the stream.
    is_stream_logged = log_timeline.first(
        -inf, since, "streams", member=outage.successor
    )
    return bool(is_stream_logged) and outage.seconds <= SAME_CYCLE
