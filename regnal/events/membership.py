"""Public events about cluster membership and the state of members."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName, Seconds, Timeline


class MemberJoined(Event):
    """A member's key appeared in the DCS. Reported by each member that observed it."""

    name: ClassVar[EventName] = "member.joined"
    member: MemberName

    def subject_member(self) -> MemberName:
        return self.member


class MemberLeft(Event):
    """A member's key was removed or expired. Reported by each member that observed it."""

    name: ClassVar[EventName] = "member.left"
    member: MemberName

    def subject_member(self) -> MemberName:
        return self.member


class MemberStateChanged(Event):
    """The state or role of this member's PostgreSQL changed."""

    name: ClassVar[EventName] = "member.state_changed"
    state: str
    """The new state, such as `running`, `stopped`, `crashed` or `creating replica`."""

    role: str
    """The new role: `primary`, `replica`, `standby_leader`, `demoted`, `uninitialized`
    or `promoted`.
    """

    previous_state: str | None = None
    """The previous state, or null if unknown."""

    previous_role: str | None = None
    timeline: Timeline | None = None
    """The current timeline, or null if PostgreSQL is not running or has not reported
    it.
    """


class DaemonStarted(Event):
    """The daemon of this member started."""

    name: ClassVar[EventName] = "daemon.started"
    incarnation: int
    """A counter that increases with each start of this member's daemon."""

    regnal: str
    """The Regnal version, or an empty string if unknown."""


class DaemonStopped(Event):
    """The daemon shut down cleanly."""

    name: ClassVar[EventName] = "daemon.stopped"


class StoreLost(Event):
    """This member cannot reach the DCS."""

    name: ClassVar[EventName] = "dcs.lost"
    error: str


class StoreBack(Event):
    """This member can reach the DCS again."""

    name: ClassVar[EventName] = "dcs.back"
    away_seconds: Seconds
