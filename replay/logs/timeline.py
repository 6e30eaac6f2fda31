"""The events from all logs merged onto one time axis, with methods to query them."""

from calendar import timegm
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from dataclasses import replace as copy_with
from datetime import UTC, datetime
from functools import cached_property
from math import floor

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.logs.clocks import LogClock, align_log_clocks
from regnal.replay.logs.daylight_saving import remove_clock_change
from regnal.replay.logs.kinds import REFUSAL_KINDS, LogKind
from regnal.replay.logs.log_events import Log, Occurrence
from regnal.replay.logs.members import LogSource, group_by_source


@frozen
class TimedLogEvent:
    """A recognized log line, attributed to a member and placed on the common time axis."""

    timestamp: Timestamp
    until: Timestamp
    member: MemberName
    program: str
    kind: LogKind
    facts: dict[str, str]
    text: str
    log: str
    """Name of the log file."""

    line: int
    has_fraction: bool = True
    """False if the line's timestamp has only whole seconds."""

    @property
    def is_untimed(self) -> bool:
        """True if the line has no timestamp, and `timestamp` is that of an earlier one."""
        return "untimed" in self.facts and self.timestamp > 0

    @property
    def leader(self) -> MemberName | None:
        """The leader that the line names, or None if it names none."""
        name = self.facts.get("leader")
        return None if name == "None" else name

    @property
    def shows_other_primary(self) -> bool:
        """True if another member responded that its PostgreSQL is a primary."""
        role = self.facts.get("role", "").lower()
        return self.kind == "reached" and role in ("master", "primary")

    @property
    def shows_renewal(self) -> bool:
        """True if the line shows that its member renewed the leader key."""
        return self.kind == "leads" or self.text.startswith("updated leader lock")

    @property
    def shows_free_key(self) -> bool:
        """True if the line shows that no member held the leader key."""
        return self.kind in REFUSAL_KINDS or (self.kind == "turns" and not self.leader)


@dataclass(frozen=True)
class LogTimeline:
    """The events from all logs in chronological order, with their sources and clock
    offsets.
    """

    events: tuple[TimedLogEvent, ...]
    sources: tuple[LogSource, ...]
    clocks: dict[tuple[MemberName, str], LogClock]

    def are_clocks_comparable(self, one: MemberName, other: MemberName) -> bool:
        """Return False if either clock may be the wrong one of two that disagree."""
        return not any(
            len({one, other} & {member, clock.disputed_with}) == 1
            for (member, _), clock in self.clocks.items()
            if clock.disputed_with is not None
        )

    @cached_property
    def members(self) -> tuple[MemberName, ...]:
        """The members whose logs are available."""
        return tuple(sorted({v.member for v in self.sources if v.program != "store"}))

    @cached_property
    def known_members(self) -> frozenset[MemberName]:
        """All members that have a log or are named in one."""
        named = {event.leader for event in self.events}
        named |= {
            event.facts["member"] for event in self.events if "member" in event.facts
        }
        return frozenset({*self.members, *filter(None, named)})

    @property
    def start(self) -> Timestamp:
        return self.events[0].timestamp if self.events else 0.0

    @cached_property
    def end(self) -> Timestamp:
        return max((event.until for event in self.events), default=0.0)

    def within(self, since: Timestamp, until: Timestamp) -> LogTimeline:
        """Return a copy restricted to [since, until], to speed up queries about one
        incident.
        """
        return replace(self, events=tuple(self.between(since, until)))

    @cached_property
    def with_server_log(self) -> frozenset[MemberName]:
        """The members whose PostgreSQL server log is available.

        Startup lines alone do not count, because they go to the daemon's log until the
        logging collector starts.
        """
        return frozenset(
            source.member
            for source in self.sources
            if source.program == "postgres"
            for log in source.logs
            if any(
                seen.kind not in ("starting", "start_error") for seen in log.occurrences
            )
        )

    @cached_property
    def with_assumed_log(self) -> frozenset[MemberName]:
        """The members to which a log was attributed only by elimination."""
        return frozenset(source.member for source in self.sources if source.is_assumed)

    @cached_property
    def with_merged_log(self) -> frozenset[MemberName]:
        """The members whose log lacks the lines that do not name them."""
        merged = (s for s in self.sources if all(log.is_merged for log in s.logs))
        return frozenset(source.member for source in merged)

    def between(
        self,
        since: Timestamp,
        until: Timestamp,
        *kinds: LogKind,
        member: MemberName | None = None,
    ) -> Iterator[TimedLogEvent]:
        """Yield the matching events that overlap [since, until], even if they started
        earlier.
        """
        for event in self.events:
            if event.timestamp > until:
                return
            if event.until < since or (kinds and event.kind not in kinds):
                continue
            if member is None or event.member == member:
                yield event

    def first(
        self,
        since: Timestamp,
        until: Timestamp,
        *kinds: LogKind,
        member: MemberName | None = None,
    ) -> TimedLogEvent | None:
        return next(self.between(since, until, *kinds, member=member), None)

    def last(
        self,
        since: Timestamp,
        until: Timestamp,
        *kinds: LogKind,
        member: MemberName | None = None,
    ) -> TimedLogEvent | None:
        last = deque(self.between(since, until, *kinds, member=member), maxlen=1)
        return last[0] if last else None


def build_log_timeline(logs: Iterable[Log]) -> LogTimeline:
    grouped = group_by_source(_correct_years(list(logs)))
    sources = tuple(map(remove_clock_change, grouped))
    clocks = dict(align_log_clocks(sources))
    events = _deduplicate(
        _build_event(source, clocks[source.member, source.program], log, seen)
        for source in sources
        for log in source.logs
        for seen in log.occurrences
    )
    events = _place_whole_seconds(list(_reclassify_archiver_exits(list(events))))
    return LogTimeline(
        events=tuple(sorted(events, key=lambda event: event.timestamp)),
        sources=sources,
        clocks=clocks,
    )


def _reclassify_archiver_exits(
    events: Sequence[TimedLogEvent],
) -> Iterator[TimedLogEvent]:
    """Treat the death of the archiver as an ordinary error unless a crash restart follows.
    Before version 14, PostgreSQL replaces that process without ending any session.
    """
    restarts = [event for event in events if event.kind == "starts_over"]
    for event in events:
        if event.kind == "child_died" and event.facts["process"] == "archiver process":
            is_crash = any(
                one.member == event.member and 0 <= one.timestamp - event.timestamp <= 1
                for one in restarts
            )
            yield event if is_crash else copy_with(event, kind="error_logged")
        else:
            yield event


def _place_whole_seconds(events: Sequence[TimedLogEvent]) -> Iterator[TimedLogEvent]:
    """Move each line with a whole-second timestamp behind a leader's first HA cycle in the same
    second, unless its file has it earlier. That cycle would otherwise look like a recovery.
    """
    cycles = {
        (event.member, floor(event.timestamp)): event
        for event in events
        if event.kind == "leads" and event.has_fraction
    }
    for event in events:
        cycle = (
            None
            if event.has_fraction
            else cycles.get((event.member, floor(event.timestamp)))
        )
        if (
            cycle is None
            or cycle.timestamp < event.timestamp
            or (cycle.log == event.log and event.line < cycle.line)
        ):
            yield event
        else:
            at = cycle.timestamp + 1e-5
            yield copy_with(event, timestamp=at, until=max(at, event.until))


def _correct_years(logs: Sequence[Log]) -> Iterator[Log]:
    """Move the logs whose timestamps have no year into the year of the other logs."""
    dated = max(
        (log.last_logged_at for log in logs if log.has_year and log.last_logged_at > 0),
        default=None,
    )
    if dated is None:  # These logs may still be from both sides of a New Year.
        dated = max((log.last_logged_at for log in logs), default=0.0)
    for log in logs:
        has_time = log.last_logged_at > 0
        years = round((dated - log.last_logged_at) / YEAR) if has_time else 0
        if log.has_year or not years:
            yield log
            continue
        last = datetime.fromtimestamp(log.last_logged_at, UTC)
        shift = timegm((last.year + years, *last.timetuple()[1:6])) - int(
            log.last_logged_at
        )
        moved = (
            copy_with(seen, at=seen.at + shift, until=seen.until + shift)
            for seen in log.occurrences
        )
        yield copy_with(log, occurrences=deque(moved))


YEAR: Seconds = 365.25 * 86400


def _build_event(
    source: LogSource, clock: LogClock, log: Log, seen: Occurrence
) -> TimedLogEvent:
    return TimedLogEvent(
        timestamp=seen.at - clock.ahead,
        until=seen.until - clock.ahead,
        member=source.member,
        program=source.program,
        kind=seen.kind,
        facts=seen.facts,
        text=seen.text,
        log=log.name,
        line=seen.line,
        has_fraction=seen.has_fraction,
    )


def _deduplicate(events: Iterable[TimedLogEvent]) -> Iterator[TimedLogEvent]:
    """Skip the duplicate events that log rotation and copied files produce."""
    seen_keys = set()
    for event in events:
        key = (event.timestamp, event.member, event.kind, event.text)
        if key not in seen_keys:
            seen_keys.add(key)
            yield event
