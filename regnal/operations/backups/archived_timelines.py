"""Determine the last timeline of a lost cluster from its WAL archive.

The highest timeline may stem from a test restore that kept archiving enabled. A timeline is
therefore followed only while the archive shows a single continuation.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from regnal.bridges.backups.interface import Backup, BackupTool
from regnal.bridges.backups.lineage import Lineage, Switches, switches_of
from regnal.bridges.backups.wal_gaps import (
    DEFAULT_SEGMENT_SIZE,
    infer_segment_size,
    segment_start,
)
from regnal.bridges.postgres.pgdata.timeline_history import parse_history
from regnal.messages.base import Bytes, Timeline, format_lsn
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify

Histories = Mapping[Timeline, Switches]


def archived_histories(tool: BackupTool, backup: Backup) -> Histories:
    """Return the history of each timeline in the archive. Raises BackupToolFailed."""
    found = {
        timeline: switches_of(parse_history(text))
        for timeline, text in tool.histories(backup).items()
    }
    return {1: (), **{timeline: one for timeline, one in found.items() if one}}


def with_archived_history(
    lineage: Lineage, tool: BackupTool, backup: Backup
) -> Lineage:
    """Return the lineage with its switch points, if they are known or in the archive of the
    backup's database system. Raises BackupToolFailed.
    """
    if lineage.switches is not None:
        return lineage
    histories = archived_histories(tool, backup)
    return replace(lineage, switches=histories.get(lineage.timeline))


def lineage_from_archive(
    tool: BackupTool, backup: Backup, recorded: Switches = ()
) -> Lineage:
    """Return the last timeline in the archive, which may have forked before `backup`.

    `recorded` is the cluster's `history` key, if that has survived. Raises CommandError
    if there are several candidates, and BackupToolFailed.
    """
    histories = archived_histories(tool, backup)
    end = tool.details(backup)
    known = [
        one for one, switches in histories.items() if recorded and switches == recorded
    ]
    is_recorded = len(known) == 1
    first = known[0] if is_recorded else end.timeline
    wal = tool.wal_since(backup)
    if first is None:
        # The tool does not report the backup's timeline: begin where the archive begins.
        first = min(
            (switches[-1][0] for switches in histories.values() if switches), default=1
        )
    later = {
        timeline: switches
        for timeline, switches in histories.items()
        # A point-in-time recovery to before the backup may have abandoned the backup's timeline.
        if timeline > first and (not is_recorded or first in dict(switches))
    }
    last = last_timeline(first, later, wal or (), infer_segment_size(backup, end))
    if wal is None and later:
        notify(
            f"WARNING: the backup tool cannot list WAL. If timeline {last} stems from a test "
            "restore, give --timeline"
        )
    return Lineage(last, histories.get(last), "the last one in the archive")


def last_timeline(
    first: Timeline,
    later: Histories,
    wal: Iterable[str],
    segment_size: Bytes = DEFAULT_SEGMENT_SIZE,
) -> Timeline:
    """Return the only timeline in which `first` and the higher timelines `later` end.

    Raises CommandError if the history branches.
    """
    forks: dict[Timeline, int] = {}
    for switches in later.values():
        for timeline, lsn in switches:
            forks[timeline] = max(lsn, forks.get(timeline, 0))
    last_segments = {int(name[:8], 16): name for name in sorted(wal)}
    ends = [
        one
        for one in sorted({first, *later})
        if one not in forks
        or (
            one in last_segments
            and segment_start(last_segments[one], segment_size) >= forks[one]
        )
    ]
    if len(ends) == 1:
        return ends[0]
    lines = []
    for one in ends:
        facts = [f"WAL up to {last_segments[one]}"] if one in last_segments else []
        if one in later:
            parent, lsn = later[one][-1]
            facts.append(f"forked from timeline {parent} at {format_lsn(lsn)}")
        lines.append(f"\n  timeline {one}: {', '.join(facts)}")
    raise CommandError(
        "The archive has several histories, as a point-in-time recovery or a test restore leaves "
        "them. The cluster's own is the highest one that does not stem from a test restore. "
        f"Nothing was changed. Choose one with --timeline:{''.join(lines)}"
    )
