"""Public events about what the clients and standbys of a primary experience."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName, Seconds, WallTime


class ServiceInterrupted(Event):
    """This member's primary runs, but refuses new clients or completes no commits."""

    name: ClassVar[EventName] = "service.interrupted"
    state: str
    """`refusing` if clients cannot connect, or `stalled` if their commits wait or fail."""

    obstacle: str
    """`standbys`, `read_only`, `hang`, `connection_limit`, `login_lock`, `data_directory`, `server_files`,
    `shutdown` or `recovery`.
    """

    reason: str
    began: WallTime
    """The time of the first probe that found the obstacle."""


class ServiceInterruptionEnded(Event):
    """The state that `service.interrupted` reported has ended."""

    name: ClassVar[EventName] = "service.interruption_ended"
    outcome: str
    """`serving`; `refusing` or `stalled` if another interruption follows; `stopped` if the
    primary has stopped; or `unknown` if its daemon has.
    """

    began: WallTime
    """The `began` of `service.interrupted`."""

    lasted_seconds: Seconds | None = None
    """Time for which clients were refused or commits waited, or null if the outcome is unknown."""


class ReplicationInterrupted(Event):
    """A standby has stopped confirming WAL to this member's primary."""

    name: ClassVar[EventName] = "replication.interrupted"
    standby: MemberName
    state: str
    """`silent` if it is still connected, or `disconnected`."""

    began: WallTime
    """The time of the first probe that found no confirmation."""

    def subject_member(self) -> MemberName:
        return self.standby


class ReplicationInterruptionEnded(Event):
    """The standby confirms WAL again, or this member no longer observes it."""

    name: ClassVar[EventName] = "replication.interruption_ended"
    standby: MemberName
    outcome: str
    """`confirming`; `stopped` if the primary has stopped; or `unknown` if its daemon has."""

    began: WallTime
    """The `began` of `replication.interrupted`."""

    lasted_seconds: Seconds | None = None
    """Time without a confirmation, or null if the outcome is unknown."""

    def subject_member(self) -> MemberName:
        return self.standby
