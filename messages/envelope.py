"""The envelope that records the sender, time and cause of every message."""

from dataclasses import dataclass
from typing import TypeAlias

from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.frozen import frozen

MessageId: TypeAlias = str
"""`<member>/<incarnation>/<number>`: unique without randomness."""

TraceId: TypeAlias = str
"""Identifier of the incident or request to which a chain of messages belongs. It is the
ID of the chain's first message.
"""

PartName: TypeAlias = str
"""An actor or a bridge of this member, such as `election` or `dcs`."""


@dataclass(frozen=True, slots=True, order=True)
class HybridTime:
    """A timestamp of the hybrid logical clock (Kulkarni et al., 2014).

    The timestamps of causally related events are ordered correctly, regardless of clock
    skew between hosts.
    """

    wall_us: int
    """The highest wall clock time that this member has seen, in microseconds since the
    Unix epoch.
    """

    logical: int
    """Counter that orders timestamps with the same `wall_us`."""

    member: MemberName


@frozen
class Envelope[M: Message]:
    """A message with its ID, timestamps, sender and cause."""

    id: MessageId
    hlc: HybridTime
    at: Instant
    emitted_by: PartName
    cause: MessageId | None
    """ID of the message that caused this one. None if the cause is outside this member,
    as for an external observation or the daemon's startup.
    """

    trace: TraceId | None
    """The trace to which the message belongs, or None if no incident or request is in
    progress.
    """

    message: M
    ahead_us: int = 0
    """Microseconds by which `hlc` is ahead of the local wall clock, because another
    member's clock is ahead or the local clock was set back.
    """

    @property
    def wall_us(self) -> int:
        """Return the local wall clock time in microseconds since the Unix epoch.

        Schedules are compared with this value, because `hlc` follows the fastest clock
        in the cluster.
        """
        return self.hlc.wall_us - self.ahead_us
