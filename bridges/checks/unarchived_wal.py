"""Report the WAL files that this member keeps because the archive was silent, and diverged WAL
that takes much space.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from regnal.bridges.postgres.pgdata.unarchived_wal import (
    diverged_size,
    ready_markers,
    unarchived_directory,
)
from regnal.messages.cluster import MemberRisk


def check_unarchived_wal(data_dir: Path) -> Iterator[MemberRisk]:
    with suppress(OSError):
        kept = unarchived_directory(data_dir)
        if markers := ready_markers(kept):
            yield MemberRisk(
                code="WAL_UNARCHIVED",
                text=f"keeps WAL that is not archived yet, from {markers[0].stem}, in {kept}",
                remedy="repair the archive; the daemon retries while PostgreSQL runs",
            )
        # The limit is reached when the copies are as large as the free space.
        size = diverged_size(data_dir)
        if size and size > shutil.disk_usage(kept.parent).free // 2:
            yield MemberRisk(
                code="DIVERGED_WAL_LARGE",
                text=f"keeps {size >> 20} MB of diverged WAL in {kept.parent}, so the next "
                "rewind may have to wait for room",
                remedy="read the rows that you need, and delete the directories diverged-*",
            )
