"""Determine from logs the intervals in which each member accepted writes.

PostgreSQL's own log gives these to the millisecond, and outranks the daemon's. Without
it, the daemon's line in each HA cycle is used. An excerpt may show only the end of an
interval: a member that demotes itself has been the primary. For the time that a
leader's logs do not cover, the other members' logs are used.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from math import inf
from typing import Literal, Self

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.log_analysis.gaps import LONG_SILENCE, MAX_CYCLE_GAP
from regnal.replay.log_analysis.promotions import (
    SLOW_PROMOTION,
    is_promotion_unfinished,
)
from regnal.replay.logs.kinds import (
    CRASH_KINDS,
    DEMOTION_KINDS,
    STANDBY_KINDS,
    Kinds,
    LogKind,
)
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

IntervalEnd = Literal["stopped", "crashed", "demoted", "silent", "open"]
"""How a writable interval ended.

- `stopped`: PostgreSQL or the daemon's service received a shutdown request.
- `crashed`: the postmaster or one of its child processes died.
- `demoted`: the daemon logged a demotion.
- `silent`: a later line shows that it has ended, and `until` is the last sign of life.
- `open`: no line of the member shows that it has ended.
"""


@dataclass(slots=True)
class LogWriteInterval:
    """An interval during which a member's PostgreSQL accepted writes."""

    member: MemberName
    since: Timestamp
    until: Timestamp
    end: IntervalEnd = "open"
    was_promoted: bool = False
    is_start_logged: bool = True
    """True if the log shows the start of the interval, False if it began before the
    log.
    """

    has_own_log: bool = True
    """True if the member's own logs show the interval, False if only other members'
    logs do.
    """

    is_implied: bool = False
    """True if the logs show only that the interval has ended."""

    is_role_known: bool = True
    """False if the server that stopped may have been a standby."""

    is_start_exact: bool = True
    """False if writes may have been possible before `since`."""

    is_start_early: bool = False
    """True if `since` is the line with which the daemon began the promotion."""

    confirmed_at: Timestamp | None = None
    """The first line that shows the member as the leader after its promotion, or None."""

    is_end_exact: bool = True
    """False if the line at `until` is only a consequence of an earlier crash."""

    is_end_early: bool = False
    """True if clients may have written after the line at `until`: during the checkpoint of a
    demotion, or in their open sessions during a smart shutdown.
    """

    not_before: Timestamp = -inf
    """The last line that shows an earlier term or a free leader key before `since`."""

    is_standby_cluster: bool = False
    """True if the member was the leader of a standby cluster at `until`."""

    @classmethod
    def named_by(cls, event: TimedLogEvent, leader: MemberName) -> Self:
        """Return the term of a leader that only this line shows."""
        return cls(
            leader,
            event.timestamp,
            event.until,
            is_start_logged=False,
            has_own_log=False,
            is_start_exact=False,
        )

    def is_continued_by(self, event: TimedLogEvent) -> bool:
        """Return True if the event is normal for the leader of a standby cluster, which
        is in recovery until the cluster is promoted.
        """
        return (
            self.is_standby_cluster
            and self.end == "open"
            and event.member == self.member
            and event.kind
            in (*STANDBY_KINDS, *BECOMING_PRIMARY, "promotes", "promoting")
        )


ANOTHER_MEMBER = "another member"
"""Stands for a leader that no line names."""

WRITABLE_KINDS: Kinds = ("leads", "ready", "failsafe", "reacquires", "stays_primary")

BECOMING_PRIMARY: Kinds = (
    "promoted_by",
    "last_commit",
    "timeline",
    "recovered",
    "ready",
)
SERVER_STATE_KINDS: Kinds = (
    *BECOMING_PRIMARY,
    *CRASH_KINDS,
    *("stop_asked", "was_down", "was_interrupted", "was_standby", "standby"),
)

ONLY_AS_LEADER: Kinds = (
    *("demotes", "demotes_for_store", "demotes_for_lock", "hands_over", "demoting"),
    *("key_lost", "releases", "data_empty", "gives_up", "starts_primary", "restarts"),
    *("found_unclean", "found_clean", "crash_recovery", "was_demoted"),
)
"""Messages that only a leader, or the former primary, logs."""

NOT_WRITABLE_KINDS: Kinds = (
    *STANDBY_KINDS,
    *("starting", "follows", "stopped_postgres", "restarts", "starts_primary"),
    *("was_down", "was_interrupted", "crash_recovery", "found_unclean", "found_clean"),
    *("releases", "data_empty", "gives_up", "demoting", "booted", "awaits_leader"),
    *("lags", "unhealthy", "promotion_refused", "was_demoted"),
)
"""Messages which show that the member does not accept writes, but not since when."""

LOSES_ROLE: Kinds = (*DEMOTION_KINDS, "follows", "starts", "starts_primary")

AFTER_CRASH: Kinds = ("starts_over", "crash_notice")

MAX_STOP_DELAY: Seconds = 60.0
"""Maximum time between a demotion and the shutdown request, which a checkpoint delays."""

MAX_SERVER_DELAY: Seconds = 3600.0
"""Maximum time for which the server log is believed when it contradicts the daemon's."""

MAX_DOWNTIME: Seconds = 3600.0
"""A line this long after a member's last sign of life says nothing about that time."""

SLOW_DEMOTION: Seconds = 3.0

SAME_CYCLE: Seconds = 2.0
"""Lines this close together belong to one HA cycle."""

SAME_DEMOTION: Seconds = 600.0
"""Lines that end an interval within this time of the last end describe that end."""


def find_log_write_intervals(log_timeline: LogTimeline) -> tuple[LogWriteInterval, ...]:
    """Return the writable intervals of all members, in the order in which they led."""
    found = [
        one
        for member in log_timeline.members
        for one in _IntervalTracker(log_timeline, member).run()
    ]
    seen = list(_from_other_logs(log_timeline))
    for one in found:
        one.is_role_known = one.is_role_known or any(
            other.member == one.member
            and other.since <= one.until <= other.until + MAX_CYCLE_GAP
            for other in seen
        )
    found += [one for one in seen if not _is_covered(one, found, log_timeline)]
    placed = _place_implied(
        sorted(found, key=lambda one: one.since), seen, log_timeline
    )
    return tuple(_with_unnamed_leaders(placed, log_timeline))


def _with_unnamed_leaders(
    intervals: Sequence[LogWriteInterval], log_timeline: LogTimeline
) -> Iterator[LogWriteInterval]:
    """Add the term of another member wherever a former primary streamed before it was promoted
    again, and no log names the leader of that time.
    """
    for before, after in zip((None, *intervals), intervals, strict=False):
        if before is not None and before.member == after.member and after.was_promoted:
            streams = list(
                log_timeline.between(
                    before.until, after.since, "streams", member=after.member
                )
            )
            if streams:
                term = LogWriteInterval.named_by(streams[0], ANOTHER_MEMBER)
                yield replace(term, until=streams[-1].until)
        yield after


def _repeat_cycles_after_crashes(events: list[TimedLogEvent]) -> list[TimedLogEvent]:
    """Add the last line of each run of HA cycles during which a child process crashed.

    The run is one event that precedes the crash, but its last line shows the recovery.
    """
    crashes = [one.timestamp for one in events if one.kind in CRASH_KINDS]
    repeated = [
        replace(one, timestamp=one.until)
        for one in events
        if one.kind == "leads"
        and bisect_right(crashes, one.timestamp)
        < bisect_right(crashes, one.until - SAME_CYCLE)
    ]
    return sorted([*events, *repeated], key=lambda one: one.timestamp)


class _IntervalTracker:
    """State machine that follows one member's PostgreSQL through its log events."""

    def __init__(self, log_timeline: LogTimeline, member: MemberName) -> None:
        self._member, self._log_timeline = member, log_timeline
        self._events = _repeat_cycles_after_crashes(
            [one for one in log_timeline.events if one.member == member]
        )
        self._server = [one for one in self._events if one.kind in SERVER_STATE_KINDS]
        self._role_losses = [e.timestamp for e in self._events if e.kind in LOSES_ROLE]
        self._found: list[LogWriteInterval] = []
        self._current: LogWriteInterval | None = None
        self._is_standby = False
        self._names_other_leader = False
        self._is_in_recovery = False
        self._promotion: TimedLogEvent | None = None
        self._last_activity: Timestamp = -inf
        self._ended_at: Timestamp = -inf
        self._demoted_at: Timestamp = -inf
        self._query_failed_at: Timestamp = -inf

    def run(self) -> list[LogWriteInterval]:
        for event in self._events:
            self._process(event)
        return self._found

    def _process(self, event: TimedLogEvent) -> None:
        kind, at = event.kind, event.timestamp
        if kind in DEMOTION_KINDS:
            self._demoted_at = at
        if kind == "query_hung":
            self._query_failed_at = at
        if kind == "leads" and event.until - self._query_failed_at < SAME_CYCLE:
            return  # Patroni logs this line even if it could not query PostgreSQL.
        if self._current is not None and self._current.is_continued_by(event):
            return
        if kind in WRITABLE_KINDS:
            is_down = self._is_in_recovery if kind == "ready" else self._is_down(at)
            if "cluster" in event.facts or not is_down:
                self._start(event)
            self._last_activity = max(self._last_activity, event.until)
            if self._current is not None:
                self._current.until = max(self._current.until, self._last_activity)
                self._current.is_standby_cluster = "cluster" in event.facts
                if self._current.confirmed_at is None:
                    self._current.confirmed_at = at
        elif kind in ("promotes", "promoted_by", "timeline", "recovered"):
            self._promote(event)
        elif (end := self._find_end(event)) is not None:
            self._end(event, end)
        if kind in STANDBY_KINDS or kind in ("follows", "cloned", "copying"):
            self._is_standby = True
        elif kind == "turns" and event.leader and self._current is None:
            self._names_other_leader = event.leader != self._member
            self._is_standby &= self._names_other_leader
        if kind in ("standby", "starting"):
            self._is_in_recovery = kind == "standby"

    def _promote(self, event: TimedLogEvent) -> None:
        at = event.timestamp
        current = self._current
        if current is not None:
            if at - current.since < MAX_STOP_DELAY and current.is_start_logged:
                current.was_promoted = True
                return
            self._end(event, "silent")
        self._is_standby = self._is_in_recovery = False
        self._promotion = event
        is_slow = any(
            one.until - at > SLOW_PROMOTION for one in self._ahead(at, "promoting")
        )
        if (
            event.kind in ("promotes", "recovered")
            and not is_slow
            and not self._is_rejected(at)
            and not self._is_down(at)
        ):
            self._start(event)

    def _is_rejected(self, at: Timestamp) -> bool:
        """Return True if the pre_promote script rejected the promotion that began then."""
        outcomes = self._ahead(at, "promotion_refused", *WRITABLE_KINDS)
        return bool(outcomes) and outcomes[0].kind == "promotion_refused"

    def _find_end(self, event: TimedLogEvent) -> IntervalEnd | None:
        """Return how the event ends a writable interval, or None if it does not."""
        at = event.timestamp
        match event.kind:
            case "stop_asked":
                return "stopped"
            case "service_stopping" if self._ahead(at, "stop_asked", "exits_paused"):
                return None
            case "service_stopping" if self._is_paused(at):
                return None  # A paused daemon leaves PostgreSQL running.
            case "service_stopping":
                return "silent" if event.is_untimed else "stopped"
            case "hands_over" if self._ahead(at, "demotes"):
                return None
            case "key_lost" if self._ahead(at, "demotes", "leads"):
                return None
            case "key_lost" if self._is_paused(at):
                return None
            case "key_lost" if self._current is None and self._is_not_promoted(at):
                return None
            case "demotes_for_store" | "demotes_for_lock" if event.text.startswith(
                "demoted"
            ):
                return "silent"  # This line follows the shutdown.
            case (
                "demotes"
                | "demotes_for_store"
                | "demotes_for_lock"
                | "hands_over"
                | "key_lost"
            ):
                return None if self._is_stopped_later(event) else "demoted"
            case "restarts" if self._has_just_started(at):
                return (
                    None  # The daemon has yet to notice that the restart has finished.
                )
            case "postgres_silent":
                return None if self._next_state(at) else "silent"
            case kind if kind in CRASH_KINDS:
                return "crashed"
            case "demoting" if self._is_stopped_later(event):
                return None
            case kind:
                return "silent" if kind in NOT_WRITABLE_KINDS else None

    def _leaves_time_to_write(self, event: TimedLogEvent) -> bool:
        """Return True if the event begins a smart shutdown or a slow graceful demotion."""
        if event.kind == "stop_asked":
            return event.facts.get("mode") == "smart"
        is_graceful = event.kind == "hands_over" or (
            event.kind == "demotes" and event.facts["how"] == "graceful"
        )
        return is_graceful and any(
            one.until - event.timestamp > SLOW_DEMOTION
            for one in self._ahead(event.timestamp, "demoting", "releases")
        )

    def _is_stopped_later(self, demotion: TimedLogEvent) -> bool:
        """Return True if the server log has the shutdown request of this demotion."""
        following = self._next_state(demotion.timestamp)
        return bool(self._ahead(demotion.timestamp, "stop_asked")) or (
            following is not None
            and following.kind == "stop_asked"
            and any(
                one.kind == "demoting"
                and one.timestamp - MAX_STOP_DELAY <= following.timestamp
                and following.timestamp - MAX_STOP_DELAY <= one.until
                for one in self._events
            )
        )

    def _has_just_started(self, at: Timestamp) -> bool:
        """Return True if the server's last line says that it is ready, and is recent."""
        index = bisect_right(self._server, at, key=lambda one: one.timestamp)
        last = self._server[index - 1] if index else None
        return bool(
            last and last.kind == "ready" and at - last.timestamp < MAX_STOP_DELAY
        )

    def _is_paused(self, at: Timestamp) -> bool:
        """Return True if an HA cycle at about that time was paused. The daemon then does
        not demote PostgreSQL.
        """
        return any(
            one.kind == "paused"
            and one.timestamp - SAME_CYCLE <= at <= one.until + LONG_SILENCE
            for one in self._events
        )

    def _is_not_promoted(self, at: Timestamp) -> bool:
        """Return True if the HA cycle at that time shows that the member is a standby."""
        return any(
            one.kind == "not_promoted" and one.timestamp - SAME_CYCLE <= at <= one.until
            for one in self._events
        )

    def _ahead(self, at: Timestamp, *kinds: LogKind) -> list[TimedLogEvent]:
        """Return the events of `kinds` that follow soon, before the next promotion."""
        found = []
        start = bisect_right(self._events, at - 0.001, key=lambda one: one.timestamp)
        for index in range(start, len(self._events)):
            one = self._events[index]
            is_next_term = one.kind in ("promotes", "postmaster") and one.timestamp > at
            if is_next_term or one.timestamp > at + MAX_STOP_DELAY:
                break
            if one.kind in kinds:
                found.append(one)
        return found

    def _next_state(self, at: Timestamp) -> TimedLogEvent | None:
        index = bisect_right(self._server, at, key=lambda one: one.timestamp)
        following = self._server[index : index + 1]
        return next((e for e in following if e.timestamp < at + MAX_SERVER_DELAY), None)

    def _is_down(self, at: Timestamp) -> bool:
        """Return True if the server log shows that writes became possible only later."""
        if self._promotion and is_promotion_unfinished(
            self._log_timeline, self._promotion
        ):
            return True
        following = self._next_state(at)
        if following is None or self._belongs_to_later_term(following, at):
            return False
        has_ended = bool(self._found) and self._found[-1].end in ("crashed", "stopped")
        return following.kind in BECOMING_PRIMARY or (
            has_ended
            and following.kind in (*AFTER_CRASH, "was_interrupted", "was_down")
        )

    def _belongs_to_later_term(self, line: TimedLogEvent, at: Timestamp) -> bool:
        """Return True if the server log shows no state before `line`, and the daemon's log shows
        that the member lost its role between `at` and that line.
        """
        index = bisect_right(self._role_losses, at)
        return line is self._server[0] and any(
            lost_at < line.timestamp for lost_at in self._role_losses[index : index + 1]
        )

    def _start(self, event: TimedLogEvent) -> None:
        if self._current is not None:
            return
        is_exact = event.kind in ("ready", "promotes", "recovered")
        self._current = LogWriteInterval(
            self._member,
            since=event.timestamp,
            until=max(event.timestamp, self._last_activity),
            was_promoted=self._promotion is not None,
            is_start_logged=is_exact or self._promotion is not None,
            is_start_exact=is_exact,
            is_start_early=event.kind == "promotes",
        )
        self._found.append(self._current)
        self._is_standby, self._promotion = False, None

    def _end(self, event: TimedLogEvent, end: IntervalEnd) -> None:
        at, current = event.timestamp, self._current
        if (
            current is not None
            and end == "silent"
            and at - current.until > MAX_DOWNTIME
        ):
            current = None
        if current is not None:
            last = at if end != "silent" else min(self._last_activity, at)
            current.until, current.end = max(current.since, last), end
            current.is_end_exact = event.kind not in AFTER_CRASH
            current.is_end_early = self._leaves_time_to_write(event)
        elif at - self._ended_at > SAME_DEMOTION and self._promotion is None:
            role = self._find_role(event)
            if role is None:
                return
            self._found.append(
                LogWriteInterval(
                    self._member,
                    since=at,
                    until=at,
                    end=end,
                    is_start_logged=False,
                    is_implied=True,
                    is_role_known=role == "primary",
                    is_end_exact=event.kind not in (*AFTER_CRASH, "postmaster_gone"),
                    is_end_early=self._leaves_time_to_write(event),
                )
            )
        elif event.kind not in STANDBY_KINDS and self._promotion is not None:
            self._promotion = None
        self._current, self._ended_at = None, at

    def _find_role(self, event: TimedLogEvent) -> Literal["primary", "unknown"] | None:
        """Return the role that the member had before the first line that shows it
        stopped. Return None if it was a standby, or if the line shows no interruption.
        """
        if event.kind == "was_interrupted" and self._is_first_start(event.timestamp):
            return None
        if event.kind in ONLY_AS_LEADER or event.kind == "was_interrupted":
            # A new clone has the control file of the primary.
            is_clone = self._is_standby and event.kind not in DEMOTION_KINDS
            return None if is_clone else "primary"
        if (
            event.kind == "stop_asked"
            and event.timestamp - self._demoted_at < MAX_STOP_DELAY
        ):
            return "primary"
        stops = (*CRASH_KINDS, "stop_asked", "service_stopping", "stopped_postgres")
        if (
            self._is_standby
            or self._names_other_leader
            or event.kind not in (*stops, "postgres_silent")
        ):
            return None
        at = event.timestamp
        around = self._ahead(at - 1, "turns", *ONLY_AS_LEADER)
        if any(e.kind != "turns" or e.leader == self._member for e in around):
            return "primary"
        if any(e.leader for e in around) or event.kind in (
            "stopped_postgres",
            "postgres_silent",
        ):
            return None
        for one in self._server:
            if one.timestamp > at and one.kind not in stops:
                was_primary = one.kind in ("was_down", "was_interrupted", "ready")
                return "primary" if was_primary else None
        return "unknown"

    def _is_first_start(self, at: Timestamp) -> bool:
        """Return True if the server starts from a base backup. Like a crashed primary, it
        "was interrupted", but it does not add that it was not properly shut down.
        """
        start = ["was_interrupted", "standby", "ready_to_read"]
        first = bisect_right(self._events, at - 0.001, key=lambda one: one.timestamp)
        kinds = (
            one.kind for one in islice(self._events, first, None) if one.kind in start
        )
        return list(islice(kinds, len(start))) == start


def _from_other_logs(log_timeline: LogTimeline) -> Iterator[LogWriteInterval]:
    """Yield the periods during which a member named another one as the leader."""
    current: LogWriteInterval | None = None
    for event in log_timeline.events:
        is_named = event.kind in ("follows", "turns") and event.leader is not None
        leader = event.leader if is_named else None
        is_free = event.shows_free_key or event.kind == "promotes"
        if current is not None and (is_free or leader not in (None, current.member)):
            current.until = min(current.until, event.timestamp)
            yield current
            current = None
        if leader is None or leader == event.member:
            continue
        if current is None:
            current = LogWriteInterval.named_by(event, leader)
        current.until = max(current.until, event.until)
    if current is not None:
        yield current


def _is_covered(
    seen: LogWriteInterval, own: Sequence[LogWriteInterval], log_timeline: LogTimeline
) -> bool:
    """Return True if the leader's own logs describe the period in which others named
    it.
    """
    since, until = seen.since - MAX_STOP_DELAY, seen.until + SLOW_PROMOTION
    return seen.member in log_timeline.members and (
        any(
            one.member == seen.member
            and one.since <= until
            and one.until
            >= (seen.since - SLOW_PROMOTION if one.end != "open" else since)
            for one in own
        )
        or any(
            event.kind != "turns" or event.leader == seen.member
            for event in log_timeline.between(
                seen.since - SLOW_PROMOTION,
                until,
                *("promotes", "promoted_by", "promoting", "demoting", "turns"),
                member=seen.member,
            )
        )
        or _is_key_left_over(seen, own)
    )


def _is_key_left_over(seen: LogWriteInterval, own: Sequence[LogWriteInterval]) -> bool:
    """Return True if the key is that of a term that has just ended, and has not expired."""
    earlier = [one for one in own if one.since <= seen.since]
    last = max(earlier, key=lambda one: one.since, default=None)
    return (
        last is not None
        and last.member == seen.member
        and seen.until - last.until < MAX_STOP_DELAY
    )


def _place_implied(
    intervals: Sequence[LogWriteInterval],
    seen: Sequence[LogWriteInterval],
    log_timeline: LogTimeline,
) -> list[LogWriteInterval]:
    """Move each interval of which only the end is known to the term that it belongs to.

    If another member was leading at that time, the line came from its predecessor, or
    from a standby. `seen` has the periods in which other members named a leader.
    """
    placed: list[LogWriteInterval] = []
    for index, one in enumerate(intervals):
        last = placed[-1] if placed else None
        if not one.is_implied or last is None:
            placed.append(one)
            continue
        following = [later.member for later in intervals[index + 1 : index + 2]]
        has_led_again = any(
            other.member == one.member and last.until < other.since <= one.until
            for other in seen
        ) or any(
            cycle.leader == one.member and cycle.timestamp > last.until + SLOW_PROMOTION
            for cycle in log_timeline.between(
                one.until - SAME_CYCLE,
                one.until + SAME_CYCLE,
                "turns",
                member=one.member,
            )
        )
        is_deposed = (
            last.member != one.member
            and not has_led_again
            and (
                last.until >= one.until
                or (last.end == "open" and following == [last.member])
                or (
                    last.end in ("open", "silent")
                    and one.until - last.until < MAX_STOP_DELAY
                )
            )
        )
        position = len(placed) - is_deposed
        if is_deposed and (not one.is_role_known or (one.end == "silent" and position)):
            continue
        earlier = placed[position - 1] if position else None
        if earlier is None or earlier.member != one.member or earlier.end != "open":
            one.since = min(one.since, last.since) if is_deposed else one.since
            placed.insert(position, one)
        elif one.end == "silent":
            earlier.end = one.end
        else:
            earlier.until, earlier.end = one.until, one.end
            earlier.has_own_log, earlier.is_end_exact = True, one.is_end_exact
    return placed
