"""A member's hybrid logical clock and message IDs.

The hybrid clock (Kulkarni et al., "Logical Physical Clocks", 2014) combines the highest
wall time that the member has seen, locally or from another member, with a counter for
events in the same microsecond. An effect therefore always has a later timestamp than
its cause.
"""

import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import lru_cache
from typing import TypeAlias

from regnal.actors.step import Step
from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.envelope import Envelope, HybridTime, PartName, TraceId
from regnal.messages.frozen import frozen
from regnal.messages.timers import TimerFired

Incarnation: TypeAlias = int
"""Sequence number of a start of the member's daemon. It is part of every message ID."""

Microseconds: TypeAlias = int

MAXIMUM_DRIFT: Seconds = 86400.0
"""A remote timestamp that is further ahead than this is ignored, so that one broken
clock cannot advance the clocks of all members.
"""

MAXIMUM_LOGICAL_COUNTER = 10**12
"""Highest accepted logical counter, about ten million per second for a day. A higher
remote value is invalid and would inflate all local timestamps.
"""

_MICRO = 1_000_000


def wall_clock() -> Microseconds:
    """Return this host's Unix time in microseconds."""
    return time.time_ns() // 1000


def boot_clock() -> Instant:
    """Return the current `Instant`, from a monotonic clock that includes suspended
    time.
    """
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@frozen
class HostClocks:
    """The wall and monotonic clocks of a host. A simulation supplies its own."""

    wall: Callable[[], Microseconds] = wall_clock
    boot: Callable[[], Instant] = boot_clock


class MessageStamper:
    """Assigns IDs and hybrid timestamps to messages. Thread-safe."""

    def __init__(
        self, member: MemberName, incarnation: Incarnation, clocks: HostClocks
    ) -> None:
        self.member = member
        self.incarnation = incarnation
        self.clocks = clocks
        self._lock = threading.Lock()
        self._wall_us: Microseconds = 0
        self._logical = 0
        self._number = 0

    def stamp(self) -> HybridTime:
        """Return a timestamp later than all that were issued or observed before."""
        with self._lock:
            return self._stamp(self.clocks.wall())

    def observe(
        self, remote: HybridTime, max_drift: Seconds = MAXIMUM_DRIFT
    ) -> Seconds:
        """Advance the clock so that future timestamps are later than `remote`.

        Returns the number of seconds by which `remote` is ahead of the local wall
        clock; a negative value means that it is behind. The clock is not advanced if
        that exceeds `max_drift` or if the logical counter is implausible.
        """
        with self._lock:
            ahead = (remote.wall_us - self.clocks.wall()) / _MICRO
            if ahead <= max_drift and 0 <= remote.logical <= MAXIMUM_LOGICAL_COUNTER:
                seen = (remote.wall_us, remote.logical)
                if seen > (self._wall_us, self._logical):
                    self._wall_us, self._logical = seen
            return ahead

    def from_bridge[M: Message](
        self, part: PartName, message: M, cause: Envelope[Message] | None
    ) -> Envelope[M]:
        """Wrap a message from a bridge. It inherits its cause's trace, unless it is a
        timer.
        """
        trace = None if cause is None else cause.trace
        if isinstance(message, TimerFired):
            trace = None
        return self.envelope(message, emitted_by=part, cause=cause, trace=trace)

    def from_actor(
        self, actor: PartName, received: Envelope[Message], step: Step[object]
    ) -> list[Envelope[Message]]:
        """Wrap the messages that an actor emitted in one step.

        They continue the trace of the received message. If there is none, a step that
        emits a non-routine message starts one.
        """
        trace = received.trace
        if trace is None and not all(message.routine for message in step.emitted):
            trace = received.id
        return [
            self.envelope(message, emitted_by=actor, cause=received, trace=trace)
            for message in step.emitted
        ]

    def envelope[M: Message](
        self,
        message: M,
        *,
        emitted_by: PartName,
        cause: Envelope[Message] | None,
        trace: TraceId | None,
    ) -> Envelope[M]:
        """Wrap the message in an envelope with the next ID and timestamp."""
        with self._lock:
            self._number += 1
            wall_us = self.clocks.wall()
            hlc = self._stamp(wall_us)
            return Envelope(
                id=f"{self.member}/{self.incarnation}/{self._number}",
                hlc=hlc,
                ahead_us=hlc.wall_us - wall_us,
                at=self.clocks.boot(),
                emitted_by=emitted_by,
                cause=cause.id if cause is not None else None,
                trace=trace,
                message=message,
            )

    def _stamp(self, wall_us: Microseconds) -> HybridTime:
        if wall_us > self._wall_us:
            self._wall_us, self._logical = wall_us, 0
        else:
            self._logical += 1
        return HybridTime(self._wall_us, self._logical, self.member)


def format_hlc(stamp: HybridTime) -> str:
    """Format a timestamp as `2026-11-23T07:31:02.114901Z+3/pg2`: wall time, counter,
    member.
    """
    seconds, micro = divmod(stamp.wall_us, _MICRO)
    return f"{_format_second(seconds)}.{micro:06d}Z+{stamp.logical}/{stamp.member}"


def parse_hlc(text: str) -> HybridTime:
    """Parse the output of `format_hlc`. Raises ValueError for any other text."""
    wall, plus, rest = text.partition("Z+")
    logical, slash, member = rest.partition("/")
    second, dot, micro = wall.partition(".")
    if not (plus and slash and dot and len(micro) == 6):
        raise ValueError(f"not a hybrid time: {text!r}")
    return HybridTime(
        _parse_second(second) * _MICRO + int(micro), int(logical), MemberName(member)
    )


def format_wall_time(wall_us: Microseconds) -> str:
    """Format a wall time as ISO 8601 in UTC with microseconds."""
    seconds, micro = divmod(wall_us, _MICRO)
    return f"{_format_second(seconds)}.{micro:06d}Z"


# Timestamps arrive in order, so a small cache formats each second only once.
@lru_cache(maxsize=64)
def _format_second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S")


@lru_cache(maxsize=4096)
def _parse_second(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp())
