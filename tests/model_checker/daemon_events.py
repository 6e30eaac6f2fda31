"""What happens to the daemons in a transition, from which their journals can be written."""

from typing import NamedTuple

from regnal.messages.base import Message


class DaemonStarts(NamedTuple):
    """Event: a member's daemon starts."""

    member: int


class DaemonExits(NamedTuple):
    """Event: a member's daemon exits."""

    member: int


class DaemonReceives(NamedTuple):
    """Event: a member's daemon receives a message from a bridge."""

    member: int
    message: Message


class DaemonHandlesNext(NamedTuple):
    """Event: a member's daemon handles the first message in its mailbox."""

    member: int


class TimeAdvances(NamedTuple):
    """Event: time advances."""

    seconds: int


class DrillRuns(NamedTuple):
    """Event: a member goes through `events` under a second DCS. No time passes for the others."""

    member: int
    events: tuple[DaemonEvent, ...]


DaemonEvent = (
    DaemonStarts
    | DaemonExits
    | DaemonReceives
    | DaemonHandlesNext
    | TimeAdvances
    | DrillRuns
)
