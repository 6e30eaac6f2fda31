"""What the backups and the archive can restore, and along which timeline (BACK-01)."""

from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from regnal.bridges.backups.interface import Backup, BackupDetails, BackupToolFailed
from regnal.bridges.backups.lineage import Lineage, Switches, history_text
from regnal.bridges.backups.wal_gaps import usable_along
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.operations.backups.archived_timelines import (
    last_timeline,
    lineage_from_archive,
)
from regnal.operations.backups.choice import candidate_backups
from regnal.operations.backups.coverage import describe_coverage, route_wal
from regnal.operations.errors import CommandError
from regnal.operations.timestamps import local_time
from tests.bridges.backups.test_wal_gaps import segment_names

SIZE = 16 << 20
FORK = 5 * SIZE + 100
LINEAGE = Lineage(2, ((1, FORK),), "")


def backup(
    timeline: int, segment: int, system: str = "7", *, is_superseded: bool = False
) -> Backup:
    (name,) = segment_names(timeline, segment, segment)
    ended = datetime(2026, 1, segment, tzinfo=UTC)
    return Backup(name, "full", ended, 0, None, system, is_superseded, name, name)


def summary(backups: list[Backup], wal: list[str]) -> str:
    return "\n".join(describe_coverage(backups, wal, LINEAGE, SIZE).summary)


def test_abandoned_timeline_does_not_extend_the_period() -> None:
    text = summary([backup(1, 2)], [*segment_names(1, 2, 9), *segment_names(2, 5, 6)])
    assert "Any point in time" in text
    assert "WAL file 000000020000000000000006" in text


@pytest.mark.parametrize("first", [6, 7])
def test_abandoned_timeline_does_not_hide_a_gap(first: int) -> None:
    text = summary(
        [backup(1, 2)], [*segment_names(1, 2, 9), *segment_names(2, first, 9)]
    )
    assert "WAL is missing in the archive between 000000010000000000000004" in text
    assert "Any point in time" not in text


def test_period_begins_with_the_first_backup_that_has_all_its_wal() -> None:
    expired, complete = backup(1, 2), backup(1, 4)
    wal = [*segment_names(1, 3, 4), *segment_names(2, 5, 6)]
    coverage = describe_coverage([expired, complete], wal, LINEAGE, SIZE)
    assert coverage.notes == {expired: "its own WAL is not in the archive"}
    assert f"since {local_time(complete.ended)}" in coverage.summary[-1]
    assert describe_coverage([expired], wal, LINEAGE, SIZE).is_empty


def test_backups_of_another_system_or_history_do_not_count() -> None:
    own = backup(1, 2)
    assert usable_along([backup(1, 1, "6"), own, backup(1, 8)], "7", LINEAGE, SIZE) == (
        own,
    )


def test_backup_of_a_superseded_system_is_restored_only_by_name() -> None:
    former = backup(1, 2, "6", is_superseded=True)
    with pytest.raises(BackupToolFailed, match=f"--backup {former.label}"):
        candidate_backups([former], None, "7")
    assert candidate_backups([former], former.label, "7") == (former,)


def test_single_continuation_in_the_archive_is_followed() -> None:
    later = {2: ((1, FORK),), 3: ((1, FORK), (2, 7 * SIZE))}
    assert (
        last_timeline(1, later, [*segment_names(1, 2, 5), *segment_names(2, 5, 6)]) == 3
    )


@pytest.mark.parametrize(
    ("later", "last"),
    [
        ({2: ((1, FORK),)}, 6),
        ({2: ((1, 6 * SIZE),)}, 6),
        ({2: ((1, FORK),), 3: ((1, FORK + 8),)}, 4),
    ],
)
def test_branching_archive_needs_a_timeline(
    later: dict[int, Switches], last: int
) -> None:
    with pytest.raises(CommandError, match="Choose one with --timeline"):
        last_timeline(1, later, segment_names(1, 2, last))


@pytest.mark.parametrize("timeline", [1, 2])
def test_recovery_to_before_the_newest_backup_is_not_overlooked(timeline: int) -> None:
    """BACK-20: timeline 3 is the cluster's, and has no backup yet."""
    histories = {3: ((1, FORK),), **({2: ((1, 7 * SIZE),)} if timeline == 2 else {})}
    tool = Mock()
    tool.histories.return_value = {k: history_text(v) for k, v in histories.items()}
    tool.details.return_value = BackupDetails(1, 8 * SIZE + 100, timeline)
    tool.wal_since.return_value = segment_names(timeline, 8, 9)
    with pytest.raises(CommandError, match="timeline 3: forked"):
        lineage_from_archive(tool, backup(timeline, 8))
    assert lineage_from_archive(tool, backup(timeline, 8), histories[3]).timeline == 3


@pytest.mark.parametrize("after_gap", [[], segment_names(1, 6, 7)])
def test_recovery_must_read_the_last_archived_segment(
    tmp_path: Path, after_gap: list[str]
) -> None:
    """BACK-20: a segment switch takes replay to the start of the next segment."""
    local = Mock(data=tmp_path, system_identifier="7")
    local.tool.wal_since.return_value = [*segment_names(1, 2, 4), *after_gap]
    local.tool.details.return_value = BackupDetails(1, 2 * SIZE + 100, 1)
    route = RecoveryRoute(backup(1, 2), 1, Lineage(1, (), ""))
    last = (7 if after_gap else 4) * SIZE
    assert last < route_wal(local, route).end <= last + 40
