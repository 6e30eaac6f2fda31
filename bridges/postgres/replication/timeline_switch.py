"""Prepare a standby to leave its timeline where its upstream did.

PostgreSQL reads each WAL segment from the newest timeline that has it, in the archive or in
pg_wal (XLogFileReadAnyTLI() in xlogrecovery.c). Until the new timeline's copy of the segment
with the fork is archived, it finds the old timeline's copy and replays it beyond the fork. The
standby then has rows that the cluster does not have. Copying that segment and the history
files from the upstream into pg_wal before the start prevents this.
"""

import logging
import os
import time
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, sync_directory
from regnal.bridges.postgres.pgdata.control_data import read_fields
from regnal.bridges.postgres.pgdata.timeline_history import history_name
from regnal.bridges.postgres.pgdata.wal import segment_name, segment_size, wal_directory
from regnal.bridges.postgres.provision.diverged_wal import keep_diverged_wal
from regnal.bridges.postgres.provision.divergence import find_earlier_fork, shared_end
from regnal.bridges.postgres.provision.local_wal_end import LocalWalEnd
from regnal.bridges.postgres.provision.record_comparison import fetch_wal
from regnal.bridges.postgres.replication.lost_commits import (
    find_record_end_after,
    timeline_segments,
)
from regnal.bridges.postgres.replication.upstream_history import (
    UpstreamHistory,
    UpstreamUnavailable,
    fetch_history_file,
    query_history,
)
from regnal.bridges.postgres.server.archiving import restore_command
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.diverged_wal import DivergedWal
from regnal.messages.postgres import Upstream

HISTORY_TIMEOUT: Seconds = 2.0
COPY_TIMEOUT: Seconds = 30.0
TEMPORARY = "regnal.fetched.tmp"

logger = logging.getLogger(__name__)


def find_upstream_history(
    operation: OperationContext, upstream: Upstream | None
) -> UpstreamHistory | None:
    """Return the upstream's history, or None if there is no upstream or it could not be
    queried. Raises Cancelled.
    """
    if upstream is None:
        return None
    try:
        return query_history(operation, upstream, time.monotonic() + HISTORY_TIMEOUT)
    except UpstreamUnavailable as error:
        logger.info("Continuing without the upstream's timeline history: %s.", error)
        return None


def prepare_to_follow(
    operation: OperationContext,
    upstream: Upstream,
    local_end: LocalWalEnd,
    history: UpstreamHistory,
) -> bool:
    """Return False if the standby must not connect to the upstream, because it would first
    replay WAL that the upstream does not have. Raises Cancelled.
    """
    if local_end.was_primary:
        # CheckDivergence finds the exact end of a former primary's WAL.
        return True
    shared = shared_end(local_end.timeline, history)
    if local_end.system_identifier != history.system_identifier or shared is None:
        return True  # PostgreSQL refuses to stream from it.
    has_forked = local_end.timeline < history.timeline
    if not has_forked and (history.in_recovery is False or operation.options.remote):
        return True
    is_ahead = may_have_wal_after(operation, local_end, local_end.timeline, shared)
    can_switch = (
        has_forked
        and local_end.lsn <= shared
        and find_earlier_fork(local_end, history) is None
    )
    if (
        can_switch
        and (is_ahead or restore_command(operation.options, operation.cancel))
        and provide_new_timelines(operation, upstream, local_end, history)
    ):
        operation.server.prepared_history = history.timeline, history.lines
        return True
    if is_ahead:
        logger.warning(
            "Starting without primary_conninfo: the local WAL might extend beyond the"
            " history of %s.",
            upstream.member or upstream.host,
        )
    return not is_ahead


def may_have_wal_after(
    operation: OperationContext, local_end: LocalWalEnd, timeline: Timeline, fork: LSN
) -> bool:
    """Return True unless the stopped server is known to have no record of `timeline` after
    `fork`. Raises Cancelled.
    """
    # A restored backup may have no WAL yet, and cannot become consistent without streaming.
    has_wal = bool(
        timeline_segments(wal_directory(operation.options.data_dir), timeline)
    )
    return local_end.lsn > fork or (
        has_wal
        and find_record_end_after(operation, timeline, fork, COPY_TIMEOUT) != fork
    )


def provide_new_timelines(
    operation: OperationContext,
    upstream: Upstream,
    local_end: LocalWalEnd,
    history: UpstreamHistory,
) -> bool:
    """Return True if pg_wal now has the files with which the next start leaves the local
    timeline at the fork. Raises Cancelled.
    """
    timeline, fork = local_end.timeline, shared_end(local_end.timeline, history)
    try:
        if fork is not None and may_have_wal_after(
            operation, local_end, timeline, fork
        ):
            # The server will skip this WAL, and recycle it.
            skipped = DivergedWal(timeline=timeline, fork=fork, end=local_end.lsn)
            keep_diverged_wal(operation, skipped)
        _copy_new_timelines(operation, upstream, local_end, history)
    except OperationError as error:
        logger.warning("Staying on timeline %s: %s.", timeline, error)
        return False
    except (SessionFailed, StatementFailed, OSError) as error:
        logger.warning("Could not copy the start of the new timeline: %s.", error)
        return False
    return True


def _copy_new_timelines(
    operation: OperationContext,
    upstream: Upstream,
    local_end: LocalWalEnd,
    history: UpstreamHistory,
) -> None:
    """Copy the first segment and the history file of each timeline that is newer than
    the local one.

    Raises SessionFailed, StatementFailed, OSError and Cancelled.
    """
    wal = wal_directory(operation.options.data_dir)
    size = segment_size(wal)
    if size is None:  # A backup that takes all of its WAL from the archive.
        size = int(read_fields(operation.options)["Bytes per WAL segment"])
    timelines = [*(line.timeline for line in history.lines[1:]), history.timeline]
    ends = [*(line.lsn for line in history.lines[1:]), history.lsn]
    for fork, timeline, end in zip(history.lines, timelines, ends, strict=True):
        first = fork.lsn - fork.lsn % size
        file = wal / segment_name(timeline, first, size)
        is_superseded = timeline != history.timeline and end < first + size
        if timeline <= local_end.timeline or is_superseded or path_exists(file):
            continue
        last = min(end, first + size)
        content = fetch_wal(
            operation, upstream, timeline, last, last - first, COPY_TIMEOUT
        )
        write_wal_file(file, content.ljust(size, b"\0"))
    # Last, because PostgreSQL switches to a timeline as soon as it finds its history file.
    for timeline in range(local_end.timeline + 1, history.timeline + 1):
        file = wal / history_name(timeline)
        if not path_exists(file):
            write_wal_file(
                file, fetch_history_file(operation, upstream, timeline, COPY_TIMEOUT)
            )


def write_wal_file(file: Path, content: bytes) -> None:
    temporary = file.with_name(TEMPORARY)
    try:
        temporary.touch(OWNER_ONLY)
        with temporary.open("wb") as opened:
            opened.write(content)
            opened.flush()
            os.fsync(opened.fileno())
        temporary.replace(file)
    finally:
        temporary.unlink(missing_ok=True)
    sync_directory(file.parent)
