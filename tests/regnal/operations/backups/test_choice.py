"""Choosing among the backups of several database systems."""

from datetime import UTC, datetime

import pytest

from regnal.bridges.backups.interface import Backup, BackupToolFailed
from regnal.bridges.backups.recovery_target import TimeTarget
from regnal.operations.backups.choice import reject_target_of_former_system


def day(number):
    return datetime(2026, 12, number, tzinfo=UTC)


def test_time_before_an_upgrade_names_the_backup_of_the_former_system():
    segment = "000000030000000000000009"
    old = Backup("old", "full", day(1), 0, system_identifier="1", last_segment=segment)
    new = Backup("new", "full", day(5), 0, system_identifier="2")
    with pytest.raises(BackupToolFailed, match="--backup old --timeline 3"):
        reject_target_of_former_system([old, new], [new], TimeTarget(day(3)))
    reject_target_of_former_system([old, new], [new], TimeTarget(day(6)))
