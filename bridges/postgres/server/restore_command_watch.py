"""Detect a server in recovery that is blocked by a hung `restore_command`.

PostgreSQL requests each WAL file from the archive before it checks pg_wal, and waits
without a timeout. The call cannot be skipped, and killing it shuts down the server
(RestoreArchivedFile() in PostgreSQL). The only remedy is a restart without
`restore_command`. A restart has to replay WAL again, so it is worthwhile only after a
delay.
"""

import re
import time

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.wal import (
    read_first_page,
    segment_name,
    wal_directory,
)
from regnal.bridges.postgres.process.processes import (
    TICKS_PER_SECOND,
    Process,
    children_of,
    inspect_process,
)
from regnal.messages.base import LSN, Seconds

MIN_RESTORE_TIMEOUT: Seconds = 1.0
MAX_RESTORE_TIMEOUT: Seconds = 30.0

NEW_WAL_TIMEOUT: Seconds = 10.0
"""Timeout for a WAL file that is not in pg_wal. It is longer because the archive might
have commits that this server lacks.
"""

REPLAY_BYTES_PER_SECOND = 100 << 20
"""Approximate replay speed in bytes per second, used to estimate the cost of a restart."""

HISTORY_FILE_TIMEOUT: Seconds = 3.0
"""Timeout for a timeline history file, which is small and also available from the
upstream server.
"""

STARTUP = re.compile(r"\bstartup\b")
REQUESTED_SEGMENT = re.compile(r"\b[0-9A-F]{24}\b")
"""A WAL file name in the startup process's title or in the `restore_command` command
line.
"""


class ArchiveHangs(Exception):
    """`restore_command` is hung, and recovery can continue only after a restart without
    it.
    """


def is_restore_command_hung(
    options: PostgresOptions, startup: int, new_wal_timeout: Seconds = NEW_WAL_TIMEOUT
) -> bool:
    """Return True if a `restore_command` call has exceeded its timeout. `startup` is
    the PID of the startup process.
    """
    calls = children_of(startup)
    waited = max(map(_age, calls), default=0.0)
    if waited < MIN_RESTORE_TIMEOUT:
        return False
    return waited >= _restore_timeout(options, startup, calls, new_wal_timeout)


def restore_command_age(startup: int) -> Seconds:
    """Return how long the current `restore_command` call has run, or 0 if there is none."""
    return max(map(_age, children_of(startup)), default=0.0)


def is_waiting_for_archive(
    options: PostgresOptions,
    postmaster: int,
    new_wal_timeout: Seconds = NEW_WAL_TIMEOUT,
) -> bool:
    """Return True if the server is running `restore_command`. This needs no connection.

    Raises ArchiveHangs if the call has exceeded its timeout.
    """
    is_waiting = False
    for child in children_of(postmaster):
        if STARTUP.search(child.command_line) and children_of(child.pid):
            is_waiting = True
            if is_restore_command_hung(options, child.pid, new_wal_timeout):
                raise ArchiveHangs
    return is_waiting


def _restore_timeout(
    options: PostgresOptions,
    startup: int,
    calls: tuple[Process, ...],
    new_wal_timeout: Seconds,
) -> Seconds:
    process, control = inspect_process(startup), read_control_data(options)
    if process is None or control is None:
        return new_wal_timeout
    lines = " ".join(one.command_line for one in (process, *calls))
    requested = REQUESTED_SEGMENT.search(lines)
    if requested is None:
        return HISTORY_FILE_TIMEOUT
    position = _segment_start_on_disk(options, requested[0])
    if position is None:
        return new_wal_timeout
    replay_time = (position - control.redo_lsn) / REPLAY_BYTES_PER_SECOND
    return min(max(MIN_RESTORE_TIMEOUT, replay_time), MAX_RESTORE_TIMEOUT)


def _segment_start_on_disk(options: PostgresOptions, name: str) -> LSN | None:
    """Return the start LSN of a WAL file in pg_wal, or None if the file is missing or
    is a recycled segment that has not been reused yet.
    """
    page = read_first_page(wal_directory(options.data_dir) / name)
    if page is None:
        return None
    is_current = (
        segment_name(int(name[:8], 16), page.start_lsn, page.segment_size) == name
    )
    return page.start_lsn if is_current else None


def _age(process: Process) -> Seconds:
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    return now - process.started_ticks / TICKS_PER_SECOND
