"""Determine the timeline and end LSN of the local data, whether the server is running
or stopped.
"""

import logging
from dataclasses import replace

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.lifecycle.crash_recovery import is_fresh_backup
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import replication_parameters
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.timeline_history import read_history
from regnal.bridges.postgres.pgdata.wal import (
    parse_lsn,
    segment_name,
    segment_size,
    wal_directory,
)
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.server.connections import (
    CONNECT_TIMEOUT,
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.cluster import HistoryLine
from regnal.messages.frozen import frozen
from regnal.messages.postgres import ControlData

QUERY_TIMEOUT: Seconds = 5.0

STANDBY_LOGIN_TIMEOUT: Seconds = 1.0
"""Timeout for the replication login to a standby, whose files also show its timeline."""

logger = logging.getLogger(__name__)


@frozen
class LocalWalEnd:
    """The end position of the local data."""

    system_identifier: str | None
    timeline: Timeline
    lsn: LSN
    is_final: bool = True
    """False if a crash left WAL that extends an unknown distance beyond `lsn`."""

    replayed: LSN | None = None
    """Replayed LSN of a running standby, for which `lsn` is the received LSN. None for
    any other server.
    """

    history: tuple[HistoryLine, ...] = ()
    """History of the timeline. Empty for timeline 1, or if the history file is missing."""

    checkpoint_end: LSN | None = None
    """End position according to pg_control, if `lsn` was found by reading the WAL after
    a crash.
    """

    was_primary: bool = False
    """True if the data directory was last used by a primary on this timeline."""

    @property
    def complete_until(self) -> LSN:
        """Return a record boundary up to which all WAL is certainly present and
        complete.
        """
        known = (self.lsn, self.replayed, self.checkpoint_end)
        return min(lsn for lsn in known if lsn is not None)


def wal_end_from_control_data(control: ControlData) -> LocalWalEnd:
    """Return the end position from pg_control, for a server that is stopped or not yet
    accepting connections.
    """
    if control.was_standby:
        # Data pages can contain changes up to the minimum recovery point.
        lsn = max(control.min_recovery_end_lsn, control.checkpoint_lsn)
        timeline = max(control.min_recovery_end_timeline, control.timeline)
        return LocalWalEnd(control.system_identifier, timeline, lsn)
    if control.min_recovery_end_timeline > control.timeline:
        # The server crashed between its promotion and the first checkpoint.
        return LocalWalEnd(
            system_identifier=control.system_identifier,
            timeline=control.min_recovery_end_timeline,
            lsn=control.min_recovery_end_lsn,
            is_final=False,
            was_primary=True,
        )
    return LocalWalEnd(
        system_identifier=control.system_identifier,
        timeline=control.timeline,
        lsn=control.checkpoint_end_lsn or control.checkpoint_lsn + 1,
        is_final=control.state == "shut down",
        was_primary=True,
    )


def find_local_wal_end(operation: OperationContext) -> LocalWalEnd | None:
    """Return the end position of the local data, or None if it cannot currently be
    determined. Raises Cancelled.
    """
    end = _find_end(operation)
    if end is None or end.timeline < 2:
        return end
    return replace(end, history=read_history(operation.options, end.timeline))


def _find_end(operation: OperationContext) -> LocalWalEnd | None:
    postmaster = operation.server.postmaster()
    if postmaster is not None:
        file = read_pid_file(postmaster.data_dir)
        if file is None or file.phase in ("ready", None):
            try:
                return _query_running_end(operation)
            except (SessionFailed, StatementFailed) as error:
                logger.info("Could not query the local WAL position: %s.", error)
    # During startup, pg_controldata is the only source (P-RWD-11).
    control = read_control_data(operation.options)
    if control is None:
        return None
    end = wal_end_from_control_data(control)
    if path_exists(operation.options.data_dir / "backup_label"):
        end = replace(end, was_primary=False)
    # A backup that was never started has only the source's WAL. Its pg_control is a
    # copy of the source's and does not indicate a crash.
    return replace(end, is_final=True) if is_fresh_backup(operation.options) else end


def _query_running_end(operation: OperationContext) -> LocalWalEnd:
    session = operation.sessions.get(operation.cancel)
    ((position, replayed),) = session.query(
        "SELECT CASE WHEN pg_is_in_recovery() THEN greatest("
        "pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
        " ELSE pg_current_wal_flush_lsn() END::text, "
        "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END::text",
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    replayed_lsn = parse_lsn(replayed) if replayed else None
    try:
        system_identifier, timeline = _identify_system(
            operation, STANDBY_LOGIN_TIMEOUT if replayed else CONNECT_TIMEOUT
        )
    except SessionFailed, StatementFailed:
        # No WAL sender is free, pg_hba.conf rejects the connection, or the login waits for
        # a lock. The position in pg_control is no substitute: on a standby it can be far
        # behind.
        control = read_control_data(operation.options)
        if control is None or replayed_lsn is None:
            raise
        system_identifier = control.system_identifier
        timeline = _replayed_timeline(operation.options, control, replayed_lsn)
    return LocalWalEnd(
        system_identifier=system_identifier,
        timeline=timeline,
        lsn=parse_lsn(position or "0/0"),
        replayed=replayed_lsn,
    )


def _identify_system(
    operation: OperationContext, timeout: Seconds
) -> tuple[str, Timeline]:
    """Return the local server's system identifier and timeline, from IDENTIFY_SYSTEM.
    Raises SessionFailed, StatementFailed and Cancelled.
    """
    replication = connect(
        {
            **replication_parameters(operation.options, libpq_version=libpq_version()),
            "options": "-c datestyle=ISO",
        },
        application_name=APPLICATION_NAME,
        timeout=timeout,
        cancel=operation.cancel,
    )
    try:
        (identity,) = replication.query(
            "IDENTIFY_SYSTEM", timeout=QUERY_TIMEOUT, cancel=operation.cancel
        )
    finally:
        replication.close()
    return str(identity[0]), int(identity[1])


def _replayed_timeline(
    options: PostgresOptions, control: ControlData, replayed: LSN
) -> Timeline:
    """Return the timeline of the last record that a running standby has replayed.

    pg_control learns of a timeline switch late. A history file alone proves nothing,
    because a standby also fetches the history file of a timeline that it cannot follow.
    It fetches no WAL segments of such a timeline.
    """
    wal = wal_directory(options.data_dir)
    size = segment_size(wal)
    timelines = [wal_end_from_control_data(control).timeline]
    for file in wal.glob("[0-9A-F]" * 8 + ".history"):
        timeline = int(file.stem, 16)
        history = read_history(options, timeline)
        has_started = bool(history) and history[-1].lsn < replayed
        if (
            size
            and has_started
            and path_exists(wal / segment_name(timeline, replayed - 1, size))
        ):
            timelines.append(timeline)
    return max(timelines)
