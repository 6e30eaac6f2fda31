"""Public events about the metadata of Citus, and the messages from which they are derived."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages import citus
from regnal.messages.base import MemberName, Message, Seconds


class CitusNodeChanged(Event):
    """The coordinator added, moved or removed a row of `pg_dist_node`."""

    name: ClassVar[EventName] = "citus.node_changed"
    group: int
    """The group of the row."""

    role: str
    """`primary`, `secondary` or `unavailable`."""

    previous: str | None
    """The former host and port, or null if the row was added."""

    address: str | None
    """The new host and port, or null if the row was removed."""


class CitusHoldStarted(Event):
    """The coordinator makes the writes to a worker group wait for its next primary."""

    name: ClassVar[EventName] = "citus.hold_started"
    group: int
    """The worker group."""

    requested_by: MemberName
    limit_seconds: Seconds
    """Time after which the hold ends at the latest."""


class CitusHoldEnded(Event):
    """The coordinator no longer holds, or tries to hold, the writes to a worker group."""

    name: ClassVar[EventName] = "citus.hold_ended"
    group: int
    """The worker group."""

    held_seconds: Seconds
    """Time for which new writes had to wait."""

    is_primary_ready: bool
    """True if the hold ended because the group has a primary again."""

    reason: str


class CitusProblemsChanged(Event):
    """The Citus problems that the leader of a group reports have changed."""

    name: ClassVar[EventName] = "citus.problems_changed"
    problems: list[str]
    """All current problems, as `regnalctl list` shows them. They include a hold."""

    new: list[str]
    """Those of `problems` that have just appeared."""


CITUS_MESSAGES: tuple[type[Message], ...] = (
    citus.CitusNodeChanged,
    citus.CitusWritesHeld,
    citus.CitusHoldEnded,
    citus.CitusProblemsChanged,
)


def citus_event(message: Message) -> Event:
    """Return the event for one of `CITUS_MESSAGES`."""
    match message:
        case citus.CitusNodeChanged(old=old, new=new):
            return CitusNodeChanged(
                group=message.group,
                role=message.role,
                previous=None if old is None else str(old),
                address=None if new is None else str(new),
            )
        case citus.CitusWritesHeld(group=group, leader=leader, limit=limit):
            return CitusHoldStarted(
                group=group, requested_by=leader, limit_seconds=limit
            )
        case citus.CitusHoldEnded(group=group, seconds=seconds, reason=reason):
            return CitusHoldEnded(
                group=group,
                held_seconds=seconds,
                is_primary_ready=reason.code == "CITUS_PRIMARY_READY",
                reason=str(reason),
            )
    assert isinstance(message, citus.CitusProblemsChanged)
    return CitusProblemsChanged(
        problems=list(map(str, message.problems)), new=list(map(str, message.new))
    )
