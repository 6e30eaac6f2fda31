"""Check that the WAL archive has the same history as the local data (KNOW-09).

Members that were promoted independently use the same timeline IDs, and the archive
keeps the files of the first to write them. A starting standby would trust those files,
replace its own history with the other one, and replay foreign records on its data.
"""

import time

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.timeline_history import history_name, parse_history
from regnal.bridges.postgres.pgdata.wal import segment_name, segment_size, wal_directory
from regnal.bridges.postgres.provision.local_wal_end import (
    LocalWalEnd,
    find_local_wal_end,
)
from regnal.bridges.postgres.provision.record_comparison import (
    read_before,
    trim_to_last_segment,
)
from regnal.bridges.postgres.provision.wal_gaps import fill_gaps
from regnal.bridges.postgres.server.archiving import (
    fetch_file,
    fetch_if_archived,
    restore_command,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.restore_command_watch import ArchiveHangs
from regnal.messages.base import Seconds, format_lsn

FETCHED_FILE_NAME = "regnal.archived.tmp"
FETCH_TIMEOUT: Seconds = 10.0
"""Timeout for fetching one file, so that a slow archive cannot block a start."""


def compare_with_archive(operation: OperationContext) -> str | None:
    """Describe how the archive differs from the stopped server's WAL.

    Return None if no difference is found or there is no archive. Raises ArchiveHangs
    and Cancelled.
    """
    local_end = find_local_wal_end(operation)
    if (
        local_end is None or not local_end.history
    ):  # timeline 1 cannot have been created twice
        return None
    command = restore_command(operation.options, operation.cancel)
    if not command:
        return None
    history = fetch_archived_file(operation, command, history_name(local_end.timeline))
    if history is not None:
        archived_history = parse_history(history.decode(errors="replace"))
        if [(one.timeline, one.lsn) for one in archived_history] != [
            (one.timeline, one.lsn) for one in local_end.history
        ]:
            return f"its timeline {local_end.timeline} has a different history"
    return _compare_last_segment(operation, command, local_end)


def is_continued_in_archive(
    operation: OperationContext, local_end: LocalWalEnd
) -> bool:
    """Return True if the archive has the last local segment with further records, which
    shows that the local data is a copy of a server that kept running.

    Raises OperationError if the archive could not be read, and Cancelled.
    """
    options, cancel = operation.options, operation.cancel
    wal = wal_directory(options.data_dir)
    size = segment_size(wal)
    if not size:
        return False
    name = segment_name(local_end.timeline, local_end.lsn, size)
    command = options.restore_command or restore_command(
        options, cancel, needed_for=name
    )
    if not command or not path_exists(wal / name):
        return False
    file, length = wal / FETCHED_FILE_NAME, local_end.lsn % size
    try:
        if not fetch_if_archived(options, command, name, cancel, into=file.name):
            return False
        archived, local = file.read_bytes(), (wal / name).read_bytes()
    finally:
        file.unlink(missing_ok=True)
    return (
        length > 0
        and archived.startswith(memoryview(local)[:length])
        and archived != local
    )


def _compare_last_segment(
    operation: OperationContext, command: str, local_end: LocalWalEnd
) -> str | None:
    """Compare the last local segment with its archived copy, up to the end of the local
    WAL.
    """
    wal, end = wal_directory(operation.options.data_dir), local_end.complete_until
    size = segment_size(wal)
    local_wal = read_before(wal, local_end.timeline, end)
    if not size or not local_wal:
        return None
    segment_start = (end - 1) // size * size
    archived = fetch_archived_file(
        operation, command, segment_name(local_end.timeline, segment_start, size)
    )
    if archived is None:
        return None
    local_wal = trim_to_last_segment(local_wal, end, size)
    parts = [
        archived[one.start - segment_start : one.end - segment_start]
        for one in local_wal
    ]
    if fill_gaps(operation.options, local_wal, parts) in (None, parts):
        return None
    return f"its WAL records before {format_lsn(end)} differ from the local ones"


def fetch_archived_file(
    operation: OperationContext,
    command: str,
    name: str,
    timeout: Seconds = FETCH_TIMEOUT,
) -> bytes | None:
    """Return the content of an archived file, or None if it could not be fetched.
    Raises ArchiveHangs on a timeout.
    """
    options, started_at = operation.options, time.monotonic()
    file = wal_directory(options.data_dir) / FETCHED_FILE_NAME
    try:
        if fetch_file(
            options,
            command,
            name,
            operation.cancel,
            into=FETCHED_FILE_NAME,
            timeout=timeout,
        ):
            return file.read_bytes()
        if time.monotonic() >= started_at + timeout:
            raise ArchiveHangs
        return None
    finally:
        file.unlink(missing_ok=True)
