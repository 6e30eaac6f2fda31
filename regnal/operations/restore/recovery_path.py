"""Choose the backup and the timeline from which a recovery target is reached."""

from collections.abc import Sequence

from regnal.bridges.backups.interface import Backup, BackupTool, BackupToolFailed
from regnal.bridges.backups.lineage import Lineage
from regnal.bridges.backups.recovery_target import RecoveryTarget, choose_backup
from regnal.bridges.postgres.restore.route import RecoveryRoute, newest_in_lineage
from regnal.messages.restore import RestoreRecord
from regnal.operations.frontend import notify
from regnal.operations.restore.plan import (
    abandoned_timeline,
    find_discarding_restore,
    usable_backups,
)


def choose_recovery_route(
    tool: BackupTool,
    target: RecoveryTarget,
    record: RestoreRecord | None,
    lineage: Lineage | None = None,
    candidates: Sequence[Backup] | None = None,
) -> RecoveryRoute:
    """Choose the newest backup that precedes the target and lies on `lineage`.

    `record` is that of the latest restore of the whole cluster, accepted or not.
    `candidates` defaults to all backups. Raises BackupToolFailed.
    """
    discarding = find_discarding_restore(target, record)
    backups = usable_backups(
        tool.backups() if candidates is None else candidates, record, discarding
    )
    newest = choose_backup(tool, backups, target)
    timeline = lineage.timeline if lineage else abandoned_timeline(discarding)
    route = newest_in_lineage(
        tool, backups[: backups.index(newest) + 1], timeline, lineage, notify
    )
    if route is None:
        raise BackupToolFailed(
            f"No backup before the recovery target is in the history of timeline {timeline}. "
            "To restore another history, give --timeline to `regnalctl restore`"
        )
    return route
