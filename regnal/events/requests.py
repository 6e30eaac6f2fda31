"""Public events about manual switchover and failover requests."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName


class SwitchoverRequested(Event):
    """This member received a switchover or failover request."""

    name: ClassVar[EventName] = "switchover.requested"
    request: str
    """The request ID, which later events repeat."""

    action: str
    """`switchover` to replace the current leader, or `failover` to promote the given
    candidate.
    """

    leader: MemberName | None = None
    candidate: MemberName | None = None
    """The requested new leader, or null for the best available candidate."""

    scheduled_at: str | None = None
    """The scheduled time as given in the request, or null for an immediate change."""

    by: str
    """The user name, or the client's address if there is no user name."""


class SwitchoverScheduled(Event):
    """A switchover was scheduled for the requested time."""

    name: ClassVar[EventName] = "switchover.scheduled"
    request: str
    scheduled_at: str | None = None


class SwitchoverRefused(Event):
    """A switchover or failover request was rejected, and nothing was changed."""

    name: ClassVar[EventName] = "switchover.refused"
    request: str | None = None
    """The request ID, or null if the request was rejected before it received one."""

    status: int
    """The HTTP status of the response."""

    reason: str


class SwitchoverFailed(Event):
    """A switchover or failover was started but, as far as this member knows, did not
    complete.
    """

    name: ClassVar[EventName] = "switchover.failed"
    request: str
    status: int
    reason: str


class SwitchoverCancelled(Event):
    """A scheduled switchover was canceled."""

    name: ClassVar[EventName] = "switchover.cancelled"
    by: str
