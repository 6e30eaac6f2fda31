"""Keep a starting standby off a timeline that the cluster has never been on (KNOW-09).

A copy that is promoted for a test, with archiving left on, adds its timeline to the cluster's
archive. With `recovery_target_timeline = latest`, a starting standby chooses that timeline. It
then skips its own WAL after the fork, including acknowledged commits, or fails to start.

Such a standby is started with a fixed target timeline. It keeps `restore_command`, so that a
promotion chooses a timeline ID that the archive does not have. The target can only be changed
by a restart, which is therefore needed to follow a later promotion.

A standby cluster's archive may be the only source of the remote cluster's timelines, so it avoids
only those of a newer major version (UPG-13).
"""

import logging

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.recovery_settings import TARGET_TIMELINE
from regnal.bridges.postgres.pgdata.timeline_history import (
    find_fork,
    find_upgrade,
    history_name,
    parse_history,
    read_history,
)
from regnal.bridges.postgres.pgdata.wal import segments_by_timeline, wal_directory
from regnal.bridges.postgres.provision.archive_comparison import fetch_archived_file
from regnal.bridges.postgres.provision.local_wal_end import LocalWalEnd
from regnal.bridges.postgres.replication.timeline_switch import (
    find_upstream_history,
    may_have_wal_after,
    write_wal_file,
)
from regnal.bridges.postgres.replication.upstream_history import UpstreamHistory
from regnal.bridges.postgres.server.archiving import restore_command
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.restore_command_watch import (
    HISTORY_FILE_TIMEOUT,
    ArchiveHangs,
)
from regnal.messages.base import Seconds, Timeline
from regnal.messages.cluster import HistoryLine
from regnal.messages.postgres import Upstream

QUERY_TIMEOUT: Seconds = 5.0

TEST_ADVICE = "If a test has created that timeline, disable archiving in such tests"
NEWER_VERSION = "it belongs to a newer version of PostgreSQL"

logger = logging.getLogger(__name__)


def choose_target_timeline(
    operation: OperationContext, local_end: LocalWalEnd, history: UpstreamHistory | None
) -> Timeline | None:
    """Return the timeline to which the stopped standby must be limited, or None if it may
    follow the latest one. `history` is the upstream's, if known. Raises ArchiveHangs and
    Cancelled.
    """
    options = operation.options
    if not _follows_latest(options):
        return None
    own = _last_local_timeline(options, local_end)
    if options.remote is not None:
        return _last_timeline_before_upgrade(operation, own)
    latest, lines = _find_latest_timeline(operation, own)
    if latest == own:
        return None
    if history is not None and history.system_identifier == local_end.system_identifier:
        # The upstream can be on a later timeline whose history file is not archived yet.
        if history.timeline == latest or find_fork(latest, history.lines) is not None:
            return None
        fork = find_fork(history.timeline, lines)
        if history.in_recovery is False or fork is None or history.lsn > fork:
            file = wal_directory(options.data_dir) / history_name(history.timeline)
            target = max(own, history.timeline) if path_exists(file) else own
            return _report(target, latest, f"the upstream is not on it. {TEST_ADVICE}")
    if find_upgrade(own, lines):
        return _report(own, latest, NEWER_VERSION)
    fork = find_fork(own, lines)
    if fork is None or may_have_wal_after(operation, local_end, own, fork):
        return _report(own, latest, f"it does not contain all local WAL. {TEST_ADVICE}")
    return None


def is_limited_to_older_timeline(
    operation: OperationContext, upstream: Upstream
) -> bool:
    """Return True if the running standby was started with a target timeline that the
    upstream has left. Raises SessionFailed, StatementFailed and Cancelled.
    """
    if not _follows_latest(operation.options):
        return False
    # An earlier run of the daemon may have started the server.
    ((setting,),) = operation.session().query(
        "SELECT current_setting(%s, true)",
        [TARGET_TIMELINE],
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    target = setting or operation.server.recovery_conf.get(TARGET_TIMELINE, "")
    history = find_upstream_history(operation, upstream) if target.isdigit() else None
    if history is None or history.timeline <= int(target):
        return False
    return history.system_identifier == read_system_identifier(
        operation.options.data_dir
    )


def _follows_latest(options: PostgresOptions) -> bool:
    """Return False if the administrator has set a target timeline."""
    return bool(options.recovery_conf.get(TARGET_TIMELINE, "latest") == "latest")


def _last_timeline_before_upgrade(
    operation: OperationContext, own: Timeline
) -> Timeline | None:
    """Return None unless the remote cluster is known to have been upgraded. Raises Cancelled."""
    try:
        latest, lines = _find_latest_timeline(operation, own)
    except ArchiveHangs:
        return None  # a standby cluster never gives up its archive
    upgrade = find_upgrade(own, lines)
    return _report(upgrade.timeline, latest, NEWER_VERSION) if upgrade else None


def _last_local_timeline(options: PostgresOptions, local_end: LocalWalEnd) -> Timeline:
    """Return the last timeline that has WAL in pg_wal. pg_control learns of it only later.

    A rewind or a failed start can leave a segment of a timeline that does not contain the
    local data. Such a timeline does not count.
    """
    found = segments_by_timeline(wal_directory(options.data_dir))
    for timeline in sorted(found, reverse=True):
        fork = find_fork(local_end.timeline, read_history(options, timeline))
        if fork is not None and local_end.lsn <= fork:
            return timeline
    return local_end.timeline


def _find_latest_timeline(
    operation: OperationContext, timeline: Timeline
) -> tuple[Timeline, tuple[HistoryLine, ...]]:
    """Return the timeline that PostgreSQL would choose, and its history if it is later than
    `timeline` (findNewestTimeLine() in timeline.c). Raises ArchiveHangs and Cancelled.
    """
    command = ""
    if not operation.server.archive_differs:
        command = restore_command(operation.options, operation.cancel)
    lines: tuple[HistoryLine, ...] = ()
    while following := _read_history(operation, command, timeline + 1):
        timeline, lines = timeline + 1, following
    return timeline, lines


def _read_history(
    operation: OperationContext, command: str, timeline: Timeline
) -> tuple[HistoryLine, ...]:
    """Return a timeline's history from the archive, or else from pg_wal.

    The file is kept in pg_wal, as PostgreSQL does. After a promotion, the standbys request the
    history file of every lower timeline ID from this server, including the foreign one.
    """
    name = history_name(timeline)
    if command and (
        content := fetch_archived_file(operation, command, name, HISTORY_FILE_TIMEOUT)
    ):
        file = wal_directory(operation.options.data_dir) / name
        try:
            if not path_exists(file):
                write_wal_file(file, content)
        except OSError as error:
            logger.warning("Could not write %s: %s.", file, error)
        return parse_history(content.decode(errors="replace"))
    return read_history(operation.options, timeline)


def _report(target: Timeline, latest: Timeline, why: str) -> Timeline:
    logger.warning(
        "Starting PostgreSQL on timeline %d instead of the latest timeline %d, because %s.",
        target,
        latest,
        why,
    )
    return target
