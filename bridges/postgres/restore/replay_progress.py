"""Measure how much WAL a restored server has replayed, from its log.

The server does not accept connections during all or part of its recovery.
"""

import re
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from regnal.bridges.backups.wal_gaps import segment_start
from regnal.bridges.postgres.restore.progress import Tracker
from regnal.messages.base import LSN, Bytes

RESTORED_SEGMENT = re.compile(rb'restored log file "[0-9A-F]{8}([0-9A-F]{16})"')
LOG_TAIL: Bytes = 1 << 16


def showing_replay(
    log: Path, segment_size: Bytes, span: tuple[LSN, LSN], track: Tracker
) -> AbstractContextManager[None]:
    """Show the progress through the WAL `span`, whose end is 0 if it is unknown. Recovery
    can reach its target before that end.
    """
    start, end = span
    position = start

    def measure() -> Bytes:
        nonlocal position
        with suppress(FileNotFoundError):  # The server has not started yet.
            position = max(position, last_restored_lsn(log, segment_size))
        return position - start

    return track(measure, max(end - start, 0), is_upper_bound=True)


def last_restored_lsn(log: Path, segment_size: Bytes) -> LSN:
    """Return the start of the last segment that was fetched, or 0. Raises OSError."""
    with log.open("rb") as file:
        file.seek(max(log.stat().st_size - LOG_TAIL, 0))
        found = RESTORED_SEGMENT.findall(file.read())
    return segment_start(found[-1].decode(), segment_size) if found else 0
