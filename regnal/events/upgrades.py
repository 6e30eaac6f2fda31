"""Public events about major version upgrades."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName, Timeline, WallTime


class _UpgradeEvent(Event):
    of_cluster: ClassVar[bool] = True
    began: WallTime
    """The time at which the upgrade was requested. It is the same in all its events."""

    old_version: int
    new_version: int
    member: MemberName
    """The member that runs pg_upgrade or, in an undo, the one that has the old data."""

    def subject_member(self) -> MemberName:
        return self.member


class UpgradeStarted(_UpgradeEvent):
    """A major version upgrade was requested. The leader will stop PostgreSQL for it."""

    name: ClassVar[EventName] = "upgrade.started"
    by: str
    """The user and the host that ran `regnalctl upgrade`."""


class UpgradeCommitted(_UpgradeEvent):
    """pg_upgrade has succeeded, and only the new version may accept writes. The leader
    starts it next.
    """

    name: ClassVar[EventName] = "upgrade.committed"
    timeline: Timeline
    """The first timeline of the upgraded data."""

    held_back: MemberName | None = None
    """The standby that keeps the old data for an undo, or null if there is none."""


class UpgradeAbandoned(_UpgradeEvent):
    """The upgrade failed or was canceled before its commit. The cluster stays on the old
    version.
    """

    name: ClassVar[EventName] = "upgrade.abandoned"
    error: str


class UpgradeUndoRequested(_UpgradeEvent):
    """An undo of the upgrade was requested, for which all members stop the new version. It
    can still be canceled.
    """

    name: ClassVar[EventName] = "upgrade.undo_requested"


class UpgradeUndone(_UpgradeEvent):
    """The upgrade was undone, and all transactions on the new version are lost. The old
    version accepts writes once `postgres.promoted` follows.
    """

    name: ClassVar[EventName] = "upgrade.undone"
    lost_since: WallTime | None = None
    """The time at which the old version stopped for the upgrade, or null if unknown."""


class UpgradeFinished(_UpgradeEvent):
    """No standby is held back any longer, and the upgrade cannot be undone. Tasks such as
    the backup may still be running.
    """

    name: ClassVar[EventName] = "upgrade.finished"
