"""Determine whether the logs would have shown a primary during a period. Writes may have
resumed and stopped again at any time for which they would not.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from math import inf
from typing import NamedTuple

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.log_analysis.gaps import LONG_SILENCE
from regnal.replay.logs.kinds import CRASH_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

MAX_UNCOVERED: Seconds = 5.0
"""A period this short is assumed not to contain a recovery and another incident."""

DEFAULT_TTL: Seconds = 30.0


class _Period(NamedTuple):
    member: MemberName
    since: Timestamp
    until: Timestamp


def _members_at(periods: Iterable[_Period], at: Timestamp) -> set[MemberName]:
    return {one.member for one in periods if one.since <= at <= one.until}


@dataclass(frozen=True)
class Coverage:
    """What the logs cover of the time between the terms of `former` and `successor`."""

    log_timeline: LogTimeline
    former: MemberName
    successor: MemberName | None
    lost_at: Timestamp | None
    """The time at which the former leader disappeared, or None if it may have been running.
    The other members name it as the leader until its key expires.
    """

    def includes(self, since: Timestamp, until: Timestamp) -> bool:
        """Return True if some log would have shown a primary at any time in this period."""
        periods = (*self._daemons, *self._servers, *self._held, *self._disconnected)
        changes = {
            at for one in periods for at in (one.since, one.until) if since < at < until
        }
        return (
            sum(
                end - start
                for start, end in pairwise((since, *sorted(changes), until))
                if not self._is_covered((start + end) / 2)
            )
            <= MAX_UNCOVERED
        )

    def _is_covered(self, at: Timestamp) -> bool:
        daemons, servers = (
            _members_at(self._daemons, at),
            _members_at(self._servers, at),
        )
        holders = _members_at(self._held, at)
        if holders and holders <= daemons | servers:
            return True
        if holders - {self.former}:
            return False
        if _members_at(self._disconnected, at):
            return True
        if holders:
            return self.lost_at is not None and 0 <= at - self.lost_at <= DEFAULT_TTL
        is_alone = self.successor in (None, self.former)
        return bool(daemons) or (is_alone and self.former in servers)

    @cached_property
    def _daemons(self) -> list[_Period]:
        """The periods in which a daemon logged. One that is silent for long may be down,
        except for the successor's, whose log would show a restart.
        """
        return [
            _Period(
                one.member,
                one.timestamp,
                max(one.until, following.timestamp)
                if following.timestamp - reached <= LONG_SILENCE
                or one.member == self.successor
                else one.until,
            )
            for events in self._logs("daemon")
            for one, following, reached in _steps(events)
        ]

    @cached_property
    def _servers(self) -> list[_Period]:
        """The periods that a server log covers, unless the server was streaming or writable."""
        return list(self._server_periods(is_initially_counted=True))

    @cached_property
    def _disconnected(self) -> list[_Period]:
        """The periods in which a standby had lost its replication stream."""
        return list(self._server_periods(is_initially_counted=False))

    def _server_periods(self, *, is_initially_counted: bool) -> Iterator[_Period]:
        for events in self._logs("postgres"):
            is_counted = is_initially_counted
            for one, following, reached in _steps(events):
                if one.kind in ("stream_broke", "stream_ended", "no_primary"):
                    is_counted = True
                elif one.kind in (
                    "stop_asked",
                    "was_down",
                    "was_interrupted",
                    *CRASH_KINDS,
                ):
                    is_counted = is_initially_counted
                elif one.kind in ("streams", "new_timeline", "ready"):
                    is_counted = False
                if is_counted:
                    until = reached if following is one else following.timestamp
                    yield _Period(one.member, one.timestamp, until)

    def _logs(self, program: str) -> Iterable[list[TimedLogEvent]]:
        """Return the events of each file. Startup lines are omitted, because they go to
        the daemon's log even if the server log is elsewhere.
        """
        logs: dict[tuple[MemberName, str], list[TimedLogEvent]] = {}
        for event in self.log_timeline.events:
            if event.program == program and event.kind not in (
                "starting",
                "start_error",
            ):
                logs.setdefault((event.member, event.log), []).append(event)
        return logs.values()

    @cached_property
    def _held(self) -> list[_Period]:
        """The periods in which other members followed a holder of the leader key."""
        return [
            _Period(event.leader, event.timestamp, event.until)
            for event in self.log_timeline.between(-inf, inf, "follows")
            if event.leader is not None
        ]


def _steps(
    events: Sequence[TimedLogEvent],
) -> Iterator[tuple[TimedLogEvent, TimedLogEvent, Timestamp]]:
    """Yield each event, the next one (or itself at the end), and the latest time so far."""
    reached = -inf
    for one, following in zip(events, (*events[1:], events[-1]), strict=True):
        reached = max(reached, one.until)
        yield one, following, reached
