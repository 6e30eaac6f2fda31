"""Report the WAL files that this member keeps because the archive was silent."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from regnal.bridges.postgres.pgdata.unarchived_wal import (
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
