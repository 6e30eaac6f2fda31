"""Check that no replication slot is about to fill the WAL volume."""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from regnal.messages.cluster import MemberRisk
from regnal.messages.postgres import PostgresStatus
from regnal.messages.slots import DEFAULT_KEPT_WAL


def check_slots(status: PostgresStatus | None, data_dir: Path) -> Iterator[MemberRisk]:
    """Report the slot that retains the most WAL, if that exceeds half of the free space."""
    if status is None or not (retained := status.wal_retained_by_slots):
        return
    name = max(retained, key=retained.__getitem__)
    with suppress(OSError):
        free = shutil.disk_usage(data_dir / "pg_wal").free
        if retained[name] > max(free // 2, DEFAULT_KEPT_WAL):
            yield MemberRisk(
                code="SLOT_RETAINS_WAL",
                text=f"the WAL that the slot {name} retains exceeds half of the free disk space",
                remedy="start its consumer, drop the slot, or set max_slot_wal_keep_size",
            )
