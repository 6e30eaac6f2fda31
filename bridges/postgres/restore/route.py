"""The backup and the timeline of a recovery, and the fallback to older backups."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from regnal.bridges.backups.interface import Backup, BackupTool, BackupToolFailed
from regnal.bridges.backups.lineage import Lineage
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
    UnsuitableBackup,
)
from regnal.bridges.postgres.restore.progress import Notify
from regnal.messages.base import Timeline


class RecoveryRoute(NamedTuple):
    backup: Backup
    timeline: Timeline | None
    """The timeline to follow. None stands for the backup's own timeline."""

    lineage: Lineage | None = None
    older: tuple[Backup, ...] = ()
    """The backups to try next, oldest first."""

    @property
    def timeline_text(self) -> str:
        if self.lineage is None:
            return f"timeline {self.timeline or 'of the backup'}"
        return f"timeline {self.timeline} ({self.lineage.source})"


def try_backups(
    tool: BackupTool,
    route: RecoveryRoute,
    description: str,
    attempt: Callable[[RecoveryRoute], None],
    remedy: str,
    notify: Notify,
) -> None:
    """Call `attempt` with older and older backups while it raises UnsuitableBackup.

    The order matters: a restore point name can be used repeatedly, and the user means a
    recent one. Raises RestoreError, which ends with `remedy`, if no backup is left.
    """
    while True:
        try:
            attempt(route)
        except UnsuitableBackup as error:
            problem = f"The backup {route.backup.label} cannot be used: {error}"
            older = older_route(tool, route, notify)
            if older is None:
                raise RestoreError(
                    f"{problem}. There is no older backup, so the recovery target ({description}) "
                    f"was not reached on {route.timeline_text}. {remedy}"
                ) from error
            notify(f"{problem}. Trying an older one ({len(route.older)} left)")
            route = older
        except BackupToolFailed as error:
            if not route.older:
                raise
            raise BackupToolFailed(
                f"{str(error).rstrip('. ')}. If the backup {route.backup.label} is damaged, "
                f"choose an older one, as with --backup {route.older[-1].label}"
            ) from error
        else:
            return


def older_route(
    tool: BackupTool, route: RecoveryRoute, notify: Notify
) -> RecoveryRoute | None:
    """Return the route from the next older backup, or None if there is none."""
    return newest_in_lineage(tool, route.older, route.timeline, route.lineage, notify)


def newest_in_lineage(
    tool: BackupTool,
    backups: Sequence[Backup],
    timeline: Timeline | None,
    lineage: Lineage | None,
    notify: Notify,
) -> RecoveryRoute | None:
    """Return a route from the newest backup, skipping those that the tool's catalog
    places outside the timeline history `lineage`. Return None if no backup is left.
    """
    for index, backup in reversed(list(enumerate(backups))):
        if lineage is not None:
            end = tool.details(backup)
            if end.timeline and lineage.excludes(end.timeline, end.end_lsn or 0):
                notify(
                    f"Skipping the backup {backup.label}: it is not in the history of "
                    f"timeline {timeline}"
                )
                continue
        return RecoveryRoute(backup, timeline, lineage, tuple(backups[:index]))
    return None
