"""Recognize the backup_label of a primary that crashed during an exclusive backup.

Before version 15, pg_start_backup() writes that file into the live data directory. After a crash,
PostgreSQL takes the directory for a restored backup: it needs WAL that may have been recycled, and
as a standby it waits forever for the end of the backup. A real backup has the same files, and is
corrupt without its label.
"""

import logging
import re
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import sync_directory
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.linked_directories import links
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.archiving import configured_value
from regnal.messages.base import Seconds

RECOVERY_FILES = ("standby.signal", "recovery.signal", "recovery.conf")

EXCLUSIVE_LABEL = re.compile(
    r"^BACKUP METHOD: pg_start_backup$.*?^START TIME: (\S+ \S+)",
    re.MULTILINE | re.DOTALL,
)

MAX_WRITE_DELAY: Seconds = 2.0
"""Limit for the time between a label's START TIME, which is in whole seconds, and its creation."""

logger = logging.getLogger(__name__)


def exclusive_backup_start(data_dir: Path) -> str | None:
    """Return the local start time in the label of an exclusive backup, or None if there is no
    such label. pg_basebackup and pg_rewind name other methods. Raises OperationError.
    """
    label = data_dir / "backup_label"
    with reporting_errors(label):
        text = label.read_text(errors="replace") if path_exists(label) else ""
    found = EXCLUSIVE_LABEL.search(text)
    return found[1] if found else None


def cancel_interrupted_backup(options: PostgresOptions, cancel: CancelToken) -> None:
    """Rename the label of a stopped server, as a fast shutdown would have, if the data is known
    not to need it. PostgreSQL then ignores tablespace_map. Raises OperationError and Cancelled.
    """
    data_dir = options.data_dir
    start = exclusive_backup_start(data_dir)
    if start is None:
        return
    label = data_dir / "backup_label"
    with reporting_errors(data_dir):
        if not _is_crash_consistent(options) or not _is_original(
            label, start, configured_value(options, "log_timezone", cancel)
        ):
            logger.warning(
                "Keeping %s, because the data may be a restored backup. If the primary "
                "crashed during pg_start_backup() instead, PostgreSQL may fail to start: fail over, or "
                "rename the file and restart PostgreSQL.",
                label,
            )
            return
        label.replace(label.with_suffix(".old"))
        sync_directory(data_dir)
    logger.warning(
        "Renamed %s to backup_label.old, because PostgreSQL was interrupted during an "
        "exclusive backup.",
        label,
    )


def _is_crash_consistent(options: PostgresOptions) -> bool:
    """Return True if data that was not copied file by file is as a primary's crash leaves it.

    A volume snapshot cannot be told from the original. That of one file system is equivalent to a
    crash, but those of several may have been taken at different times.
    """
    data_dir = options.data_dir
    control = read_control_data(options)
    directories = (
        data_dir,
        data_dir / "base",
        wal_directory(data_dir),
        *links(data_dir),
    )
    return (
        control is not None
        and control.was_crashed_primary
        and bool(control.checkpoint_end_lsn)  # the record is in pg_wal
        and not any(path_exists(data_dir / name) for name in RECOVERY_FILES)
        and all(path_exists(path) for path in directories)
        and len({path.stat().st_dev for path in directories}) == 1
    )


def _is_original(label: Path, start: str, timezone: str) -> bool:
    """Return True if the label was written at its start time, into an older data directory.

    No program that copies files can preserve their ctime.
    """
    try:
        started = datetime.fromisoformat(start).replace(tzinfo=ZoneInfo(timezone))
    except ValueError, ZoneInfoNotFoundError:
        return False
    written = label.stat()
    return (
        written.st_ctime_ns == written.st_mtime_ns
        and abs(written.st_ctime - started.timestamp()) < MAX_WRITE_DELAY
        and label.with_name("PG_VERSION").stat().st_ctime < started.timestamp()
    )
