"""Determine the period that the backups and the archived WAL can restore."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from regnal.bridges.backups.interface import Backup
from regnal.bridges.backups.lineage import Lineage
from regnal.bridges.backups.wal_gaps import (
    gap_after,
    infer_segment_size,
    segment_start,
    segments_along,
    sort_segments,
    usable_along,
)
from regnal.bridges.host.files import is_directory
from regnal.bridges.postgres.pgdata.wal import segment_size, wal_directory
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.wal import available_segments
from regnal.messages.base import LSN, Bytes
from regnal.operations.backups.archived_timelines import with_archived_history
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.errors import CommandError
from regnal.operations.restore.plan import usable_backups
from regnal.operations.timestamps import local_time


class Coverage(NamedTuple):
    notes: Mapping[Backup, str]
    """The reason why a backup cannot be recovered up to the end of the archive."""

    summary: tuple[str, ...]
    is_empty: bool = False
    """True if no backup is known to be restorable at all."""

    last_segment: str | None = None
    """The last WAL file in the archive, or None if that is unknown."""


class RouteWal(NamedTuple):
    description: str
    end: LSN
    """An LSN that recovery reaches only by reading the last archived segment, or 0 if none is
    known. It lies beyond any gap, so that a gap is not taken for the end of the archive.
    """

    last_listed: str | None = None
    """The last archived segment, or None if that is unknown."""

    lacks_own_wal: bool = False
    """True if WAL that was written during the backup is missing."""

    last_before_gap: str | None = None
    """The last segment before the first gap, or None if there is no gap."""


def route_wal(
    local: LocalMember, route: RecoveryRoute, *, uses_local_wal: bool = True
) -> RouteWal:
    """Assess the WAL of a restore. Raises BackupToolFailed."""
    backup, tool, lineage = route.backup, local.tool, route.lineage
    # Barman lists new files only once a minute, and pg_wal may no longer have them.
    tool.archive_received_wal()
    archived = tool.wal_since(backup)
    if archived is None:
        return RouteWal(
            "the backup tool cannot confirm that the archive has all WAL since then", 0
        )
    if lineage is not None:
        lineage = with_archived_history(lineage, tool, backup)
    size = infer_segment_size(backup, tool.details(backup))
    has_own_wal = uses_local_wal and backup.is_of(local.system_identifier)
    available = available_segments(archived, local.data) if has_own_wal else archived
    names = segments_along(available, lineage, size)
    gap = gap_after(backup, names, size)
    last = next(reversed(segments_along(archived, lineage, size)), None)
    # After a segment switch, replay is at the start of the next segment without having read it.
    end = 0 if last is None else segment_start(last, size) + 1
    if gap is not None:
        text = (
            f"WAL IS MISSING between {gap.before} and {gap.after}: nothing later can be "
            "restored from this backup"
        )
        if has_own_wal and all(name[8:] <= gap.before[8:] for name in archived):
            text += ", unless those files are still on their way to the archive"
        return RouteWal(
            text,
            end,
            last,
            gap.is_within(backup),
            gap.before,
        )
    return RouteWal(f"all {len(names)} WAL files since then are available", end, last)


def assess_coverage(local: LocalMember, backups: Sequence[Backup]) -> Coverage:
    """Assess backups of the cluster's database system. Raises BackupToolFailed."""
    try:
        lineage = local.current_lineage(backups[-1])
    except (CommandError, RestoreError) as error:
        return Coverage({}, (f"The period that can be restored is unknown. {error}",))
    lineage = with_archived_history(lineage, local.tool, backups[0])
    wal = wal_directory(local.data)
    size = segment_size(wal) if is_directory(wal) else None
    # Without a position in the tool's catalog, only the record of restores shows which backups
    # were abandoned.
    kept = usable_backups(backups, local.restore_record, None)
    usable = usable_along(
        (one for one in backups if one.last_segment or one in kept),
        local.system_identifier,
        lineage,
        size,
    )
    notes = {
        one: f"not in the history of timeline {lineage.timeline}"
        for one in backups
        if one not in usable
    }
    # The backup of a stopped server has no position, so only the others show what is covered.
    located = [one for one in usable if one.first_segment] or usable
    archived = local.tool.wal_since(located[0]) if located else ()
    coverage = describe_coverage(located, archived, lineage, size)
    summary = coverage.summary
    if archived and coverage.notes:
        available = sort_segments(available_segments(archived, local.data))
        with_local = describe_coverage(located, available, lineage, size)
        if len(with_local.notes) < len(coverage.notes):
            advice = (
                f"{wal} still has missing WAL files, until a checkpoint removes them. Archive them "
                "by hand. Until then, only a restore of the whole cluster on this host can use them"
            )
            summary += (advice,)
    return coverage._replace(notes={**notes, **coverage.notes}, summary=summary)


def describe_coverage(
    backups: Sequence[Backup],
    archived: Sequence[str] | None,
    lineage: Lineage,
    size: Bytes | None,
) -> Coverage:
    """Describe what backups on `lineage` can restore. `archived` is None if it is unknown."""
    if archived is None:
        unconfirmed = (
            f"The oldest backup ended at {local_time(backups[0].ended)}. The backup tool cannot "
            "confirm that the archive has the WAL since then; --verify tests the newest backup"
        )
        return Coverage({}, (unconfirmed,))
    segments = segments_along(archived, lineage, size)
    if not backups or not segments:
        summary = (f"There is no WAL of timeline {lineage.timeline} in the archive",)
        return Coverage({}, summary if backups else (), is_empty=True)
    gaps = {one: gap for one in backups if (gap := gap_after(one, segments, size))}
    unusable = [one for one, gap in gaps.items() if gap.is_within(one)]
    notes = {
        one: "its own WAL is not in the archive"
        if one in unusable
        else f"WAL ends at {gap.before}"
        for one, gap in gaps.items()
    }
    lines = [
        f"WAL is missing in the archive between {gap.before} and {gap.after}: earlier backups "
        "cannot be recovered past this gap"
        for gap in dict.fromkeys(
            gap for one, gap in gaps.items() if one not in unusable
        )
    ]
    complete = [one for one in backups if one not in gaps]
    lines.append(
        f"Any point in time since {local_time(complete[0].ended)} can be restored, up to the end "
        f"of the WAL file {segments[-1]}, the last one in the archive"
        if complete
        else "No backup can be recovered up to the end of the archive. Make a new backup"
    )
    return Coverage(notes, tuple(lines), len(unusable) == len(backups), segments[-1])
