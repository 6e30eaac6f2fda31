"""The histories of all members merged onto one time axis, with methods to query them.

All times are Unix times as computed by `clock_alignment.ClockAlignment`.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from heapq import merge
from itertools import pairwise
from math import inf
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar, cast

from regnal.messages.base import LSN, JsonText, MemberName, Seconds
from regnal.messages.host import StallNoticed
from regnal.replay.evidence.clock_alignment import ClockAlignment, align_clocks
from regnal.replay.evidence.decoding import RecordedSettings
from regnal.replay.evidence.member_history import (
    DaemonRun,
    MemberHistory,
    StateVariable,
)

Timestamp: TypeAlias = Seconds
"""Unix time in seconds, corrected so that it is comparable across hosts."""


C_co = TypeVar("C_co", covariant=True)


class MemberEvent(NamedTuple, Generic[C_co]):  # noqa: UP046 - mypy would infer invariance
    """An event from a member's history (a `HistoryEvent`), placed on the common time axis."""

    timestamp: Timestamp
    member: MemberName
    content: C_co
    """The message, or the facts of a step (see `decoding`)."""

    kind: str
    data: dict[str, Any]
    """The record as it was journaled, which reports quote. The analysis uses `content`."""

    record: int
    id: str
    incarnation: int


class StateSpan(NamedTuple):
    """An interval during which one state variable of a member kept the same value."""

    member: MemberName
    variable: StateVariable
    state: str
    since: Timestamp
    until: Timestamp | None
    """End of the interval, or None if it was still open at the end of the journal."""

    record: int


class RunSpan(NamedTuple):
    """One run of a member's daemon, placed on the common time axis."""

    member: MemberName
    run: DaemonRun
    started: Timestamp
    last: Timestamp


CATCH_UP_TIME: Seconds = 3.0
"""Time in which a daemon reads the DCS after a stall or after it has reconnected."""

JOIN_TIME: Seconds = 60.0
"""Time for which a daemon may have been running before other members see its key."""


class PublishedStatus(NamedTuple):
    """A member's published status as seen by other members, which shows that its daemon
    was alive.
    """

    timestamp: Timestamp
    role: str
    state: str
    lsn: LSN | None
    step_down_reason: JsonText | None = None
    """The published reason why the member gave up leadership, or None if there is none."""

    is_unresponsive: bool = False
    """True if the member published that its PostgreSQL hangs."""


def _iterate_from(first: int, numbers: Sequence[int]) -> Iterator[int]:
    """Yield the sorted `numbers` that are at least `first`, without copying the
    sequence.
    """
    for index in range(bisect_left(numbers, first), len(numbers)):
        yield numbers[index]


@dataclass(frozen=True)
class Evidence:
    """The events and states in all journals of a cluster, on a common time axis."""

    histories: dict[MemberName, MemberHistory]
    clocks: ClockAlignment
    events: tuple[MemberEvent[object], ...]
    """The events of all members in chronological order."""

    spans: dict[tuple[MemberName, StateVariable], tuple[StateSpan, ...]]
    runs: dict[MemberName, tuple[RunSpan, ...]]
    published: dict[MemberName, tuple[PublishedStatus, ...]]
    """Each member's published statuses in time order, including members without a
    journal.
    """

    start: Timestamp
    end: Timestamp

    @property
    def members(self) -> tuple[MemberName, ...]:
        """The members whose journals are available."""
        return tuple(self.histories)

    def between[C](
        self,
        since: Timestamp,
        until: Timestamp,
        *types: type[C],
        member: MemberName | None = None,
    ) -> Iterator[MemberEvent[C]]:
        """Yield the events in [since, until] whose content is an instance of one of
        `types`. The type `object` selects all events.
        """
        first = bisect_left(self.events, since, key=lambda h: h.timestamp)
        for number in self._find_indexes(first, types):
            event = self.events[number]
            if event.timestamp > until:
                return
            if member is None or event.member == member:
                yield cast("MemberEvent[C]", event)

    def _find_indexes(self, first: int, types: tuple[type, ...]) -> Iterable[int]:
        """Return the indexes of the events of the given types, starting at index
        `first`.

        An index by type is used because most queries search a whole journal for rare
        events.
        """
        return merge(
            *(_iterate_from(first, self._by_type.get(one, [])) for one in set(types))
        )

    @cached_property
    def _by_type(self) -> dict[type, list[int]]:
        found: dict[type, list[int]] = defaultdict(list)
        for number, event in enumerate(self.events):
            for base in type(event.content).__mro__:
                found[base].append(number)
        return found

    def first[C](
        self,
        since: Timestamp,
        until: Timestamp,
        *types: type[C],
        member: MemberName | None = None,
    ) -> MemberEvent[C] | None:
        return next(self.between(since, until, *types, member=member), None)

    def last[C](
        self,
        since: Timestamp,
        until: Timestamp,
        *types: type[C],
        member: MemberName | None = None,
    ) -> MemberEvent[C] | None:
        last = deque(self.between(since, until, *types, member=member), maxlen=1)
        return last[0] if last else None

    def spans_of(
        self, member: MemberName, variable: StateVariable
    ) -> tuple[StateSpan, ...]:
        return self.spans.get((member, variable), ())

    def state(
        self, member: MemberName, variable: StateVariable, timestamp: Timestamp
    ) -> str:
        """Return the value of a member's state variable at `timestamp`, or `unknown` if
        none was recorded.
        """
        for span in reversed(self.spans_of(member, variable)):
            if span.since <= timestamp:
                return span.state
        return "unknown"

    def overlapping(
        self,
        member: MemberName,
        variable: StateVariable,
        state: str,
        since: Timestamp,
        until: Timestamp,
    ) -> Iterator[StateSpan]:
        """Yield the spans in which the state variable had `state` and that overlap
        [since, until].
        """
        for span in self.spans_of(member, variable):
            ends_before = span.until is not None and span.until < since
            if span.state == state and span.since <= until and not ends_before:
                yield span

    def run_at(self, member: MemberName, timestamp: Timestamp) -> RunSpan | None:
        """Return the member's latest daemon run that started by `timestamp`, or None."""
        found = None
        for run in self.runs.get(member, ()):
            if run.started <= timestamp:
                found = run
        return found

    def restarted_between(self, since: Timestamp, until: Timestamp) -> set[MemberName]:
        """Return the members whose daemon or observer started again in that period."""
        return {
            member
            for member, runs in self.runs.items()
            for before, run in pairwise(runs)
            if since < run.started <= until
            and run.run.incarnation != before.run.incarnation
        }

    def covers(self, member: MemberName, timestamp: Timestamp) -> bool:
        """Return True if one run of the member's daemon has records on both sides of
        `timestamp`. Otherwise the member's recorded state may be outdated.
        """
        run = self.run_at(member, timestamp)
        return run is not None and run.last >= timestamp

    def recorded_until(self, span: StateSpan) -> Timestamp:
        """Return the last time at which a running daemon showed the state of `span`."""
        until = self.end if span.until is None else span.until
        runs = self.runs.get(span.member, ())
        last = max((run.last for run in runs if run.started < until), default=until)
        return max(span.since, min(until, last))

    def runs_regnal(self, member: MemberName) -> bool:
        """Return True if another member saw it publish a timestamp, which only Regnal does."""
        return any(
            stamp.member == member
            for history in self.histories.values()
            for stamp in history.observed_stamps
        )

    def is_same_server(self, one: MemberName, other: MemberName) -> bool:
        """Return True if the names are equal, or those of a primary that was renamed."""
        return one == other or any(
            {one, other} <= names
            for history in self.histories.values()
            for names in history.primaries.values()
        )

    def members_at(self, timestamp: Timestamp) -> set[MemberName]:
        """Return the members as of the last change of the leader key before
        `timestamp`, those that have joined or were joining, and those with a journal.
        """
        found = set(self.members)
        for history in self.histories.values():
            seen = [
                key
                for key in history.leader_keys
                if self.clocks.to_timestamp(key.when) <= timestamp
            ]
            since = self.clocks.to_timestamp(seen[-1].when) if seen else self.start
            found.update(seen[-1].members if seen else ())
            found.update(
                member
                for member, statuses in self.published.items()
                if statuses and since <= statuses[0].timestamp <= timestamp + JOIN_TIME
            )
        return found

    def run_after(self, run: RunSpan) -> RunSpan | None:
        """Return the same member's next daemon run, or None if this is the last one."""
        runs = self.runs[run.member]
        following = runs.index(run) + 1
        return runs[following] if following < len(runs) else None

    def promoted_at(
        self, member: MemberName, started: Timestamp, ended: Timestamp
    ) -> Timestamp | None:
        """Return when the member was promoted for the term observed from `started` to
        `ended`.

        The time comes from the cluster's failover history. It can precede `started` only
        if no recorded daemon could see the leader key at that time, and no other member was
        promoted in between. Return None if the history has no matching entry.
        """
        found = [
            (leader, at)
            for history in self.histories.values()
            for leader, at in history.promotions.values()
            if 0 < at <= ended
        ]
        latest = max((at for leader, at in found if leader == member), default=None)
        if latest is None or latest >= started:
            return latest
        if any(latest < at < started for _, at in found):
            return None
        is_watched = any(
            self.covers(watcher, latest)
            and self.run_at(watcher, latest) == self.run_at(watcher, started)
            and not self.is_blind(
                watcher, max(latest, started - CATCH_UP_TIME), started
            )
            for watcher in self.members
        )
        return None if is_watched else latest

    def is_blind(self, member: MemberName, since: Timestamp, until: Timestamp) -> bool:
        """Return True if the member's daemon was stalled or cut off from the DCS from
        `since` until about `until`.
        """
        periods = [
            (span.since, inf if span.until is None else span.until)
            for span in self.overlapping(
                member, "store", "unreachable", since, max(since, until)
            )
        ]
        periods += [
            (stall.timestamp - stall.content.missing, stall.timestamp)
            for stall in self.between(since, self.end, StallNoticed, member=member)
        ]
        reached = since
        for began, ended in sorted(periods):
            if began <= reached:
                reached = max(reached, ended + CATCH_UP_TIME)
        return reached > since and reached >= until

    def last_status(
        self, member: MemberName, timestamp: Timestamp
    ) -> PublishedStatus | None:
        """Return the member's last published status that others had seen by `timestamp`,
        or None.
        """
        statuses = self.published.get(member, ())
        index = bisect_right(statuses, timestamp, key=lambda status: status.timestamp)
        return statuses[index - 1] if index else None

    def settings(self, member: MemberName, timestamp: Timestamp) -> RecordedSettings:
        """Return the member's effective settings at `timestamp`, or an empty dict if
        unknown.
        """
        history = self.histories.get(member)
        if history is None:
            return {}
        values: RecordedSettings = {}
        for seen in history.settings:
            if values and self.clocks.to_timestamp(seen.when) > timestamp:
                break
            values = seen.values
        return values

    def position(self, member: MemberName, timestamp: Timestamp) -> LSN | None:
        """Return the last WAL position recorded for the member as primary by `timestamp`,
        or None.
        """
        history = self.histories.get(member)
        if history is None:
            return None
        timestamps = [self.clocks.to_timestamp(p.when) for p in history.positions]
        index = bisect_right(timestamps, timestamp)
        return history.positions[index - 1].lsn if index else None


def is_observed(evidence: Evidence) -> bool:
    """Return True if there is at least one journal and `regnal observe` wrote all of them."""
    histories = evidence.histories.values()
    return bool(histories) and all(one.is_observed for one in histories)


def build_evidence(histories: Iterable[MemberHistory]) -> Evidence:
    """Merge histories onto a common time axis. If a member has several histories, use
    the longest.
    """
    by_member: dict[MemberName, MemberHistory] = {}
    for history in sorted(
        histories, key=lambda history: (history.member, -history.records)
    ):
        by_member.setdefault(history.member, history)
    clocks = align_clocks(by_member.values())
    events = sorted(
        (
            MemberEvent(
                clocks.to_timestamp(mark.when),
                history.member,
                mark.content,
                mark.kind,
                mark.data,
                mark.record,
                mark.id,
                mark.incarnation,
            )
            for history in by_member.values()
            for mark in history.events
        ),
        key=lambda event: (event.timestamp, event.member, event.record),
    )
    runs = {
        member: tuple(
            RunSpan(
                member,
                run,
                clocks.to_timestamp(run.started),
                clocks.to_timestamp(run.last),
            )
            for run in history.runs
        )
        for member, history in by_member.items()
    }
    timestamps = [m for spans in runs.values() for run in spans for m in run[2:4]]
    timestamps += [event.timestamp for event in events[-1:]]
    return Evidence(
        histories=by_member,
        clocks=clocks,
        events=tuple(events),
        spans=_build_spans(by_member.values(), clocks),
        runs=runs,
        published=_collect_statuses(by_member.values(), clocks),
        start=min(timestamps, default=0.0),
        end=max(timestamps, default=0.0),
    )


def _collect_statuses(
    histories: Iterable[MemberHistory], clocks: ClockAlignment
) -> dict[MemberName, tuple[PublishedStatus, ...]]:
    """Collect each member's published statuses, dated by the first member that saw each
    one.
    """
    found: dict[MemberName, list[PublishedStatus]] = defaultdict(list)
    for history in histories:
        for status in history.statuses:
            timestamp = clocks.to_timestamp(status.seen)
            found[status.member].append(
                PublishedStatus(
                    timestamp,
                    status.role,
                    status.state,
                    status.lsn,
                    status.step_down_reason,
                    status.is_unresponsive,
                )
            )
    return {member: tuple(_deduplicate(statuses)) for member, statuses in found.items()}


def _deduplicate(statuses: list[PublishedStatus]) -> Iterator[PublishedStatus]:
    before = None
    for status in sorted(statuses, key=lambda status: status.timestamp):
        if before is None or status[1:] != before[1:]:
            yield status
        before = status


def _build_spans(
    histories: Iterable[MemberHistory], clocks: ClockAlignment
) -> dict[tuple[MemberName, StateVariable], tuple[StateSpan, ...]]:
    spans: dict[tuple[MemberName, StateVariable], tuple[StateSpan, ...]] = {}
    for history in histories:
        for variable, changes in history.variables.items():
            timestamps: Sequence[Timestamp] = [
                clocks.to_timestamp(c.when) for c in changes
            ]
            ends: Sequence[Timestamp | None] = [*timestamps[1:], None]
            spans[history.member, variable] = tuple(
                StateSpan(
                    history.member, variable, change.state, since, until, change.record
                )
                for change, since, until in zip(changes, timestamps, ends, strict=True)
            )
    return spans
