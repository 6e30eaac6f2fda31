"""How far our own data go, and on which timeline: of a server that runs or is stopped."""

import logging
from dataclasses import replace

from regnal.bridges.host.files import is_there
from regnal.bridges.postgres.disk.conninfo import replication_parameters
from regnal.bridges.postgres.disk.control_data import read_control_data
from regnal.bridges.postgres.disk.timeline_history import read_history
from regnal.bridges.postgres.disk.wal import parse_lsn
from regnal.bridges.postgres.programs.pid_file import read_pid_file
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.operation import APPLICATION_NAME, Operation
from regnal.bridges.postgres.standby.crash_recovery import is_fresh_backup
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.cluster import HistoryLine
from regnal.messages.frozen import frozen
from regnal.messages.postgres import ControlData

ANSWER_TIMEOUT: Seconds = 5.0

logger = logging.getLogger(__name__)


@frozen
class OwnEnd:
    """How far our data go."""

    system_identifier: str | None
    timeline: Timeline
    lsn: LSN
    is_final: bool = True
    """False: a crash left WAL behind that reaches further, nobody knows how far."""

    replayed: LSN | None = None
    """Of a standby that runs: how far it has applied its WAL; `lsn` is what it has
    received.  None: it is none, or does not run."""

    lines: tuple[HistoryLine, ...] = ()
    """Of the history of its timeline; none: it is the first, or its file is gone."""

    checkpoint_end: LSN | None = None
    """Of a server that crashed, and whose WAL was looked at: what pg_control knew."""

    led: bool = False
    """Whether the data are those of a primary, which made its timeline or went on with it."""

    @property
    def whole_until(self) -> LSN:
        """Where a record ends up to which all are surely there and whole."""
        known = (self.lsn, self.replayed, self.checkpoint_end)
        return min(lsn for lsn in known if lsn is not None)


def own_end_of(control: ControlData) -> OwnEnd:
    """Of a server that does not run, or does not yet accept connections."""
    if control.is_of_a_standby:
        # Pages on disk may be as new as the end of the minimum recovery.
        lsn = max(control.min_recovery_end_lsn, control.checkpoint_lsn)
        timeline = max(control.min_recovery_end_timeline, control.timeline)
        return OwnEnd(control.system_identifier, timeline, lsn)
    if control.min_recovery_end_timeline > control.timeline:
        # It crashed after its promotion, and before the first checkpoint.
        return OwnEnd(
            system_identifier=control.system_identifier,
            timeline=control.min_recovery_end_timeline,
            lsn=control.min_recovery_end_lsn,
            is_final=False,
            led=True,
        )
    return OwnEnd(
        system_identifier=control.system_identifier,
        timeline=control.timeline,
        lsn=control.checkpoint_end_lsn or control.checkpoint_lsn + 1,
        is_final=control.state == "shut down",
        led=True,
    )


def find_own_end(operation: Operation) -> OwnEnd | None:
    """None: it cannot be known now.  Raises Cancelled."""
    end = _find_end(operation)
    if end is None or end.timeline < 2:
        return end
    return replace(end, lines=read_history(operation.options, end.timeline))


def _find_end(operation: Operation) -> OwnEnd | None:
    postmaster = operation.server.postmaster()
    if postmaster is not None:
        file = read_pid_file(postmaster.data_dir)
        if file is None or file.phase in ("ready", None):
            try:
                return _running_end(operation)
            except (SessionFailed, StatementFailed) as error:
                logger.info("Our server does not tell its position: %s.", error)
    # While it starts, pg_controldata is what there is (P-RWD-11).
    control = read_control_data(operation.options)
    if control is None:
        return None
    end = own_end_of(control)
    if is_there(operation.options.data_dir / "backup_label"):
        end = replace(end, led=False)
    # WAL beyond a backup that was never started is the source's, whatever its
    # pg_control says: it is a copy of the source's.
    return replace(end, is_final=True) if is_fresh_backup(operation.options) else end


def _running_end(operation: Operation) -> OwnEnd:
    session = operation.sessions.get(operation.cancel)
    ((position, replayed),) = session.query(
        "SELECT CASE WHEN pg_is_in_recovery() THEN greatest("
        "pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
        " ELSE pg_current_wal_flush_lsn() END::text, "
        "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END::text",
        timeout=ANSWER_TIMEOUT,
        cancel=operation.cancel,
    )
    replication = connect(
        {
            **replication_parameters(operation.options, libpq_version=libpq_version()),
            "options": "-c datestyle=ISO",
        },
        application_name=APPLICATION_NAME,
        cancel=operation.cancel,
    )
    try:
        (identity,) = replication.query(
            "IDENTIFY_SYSTEM", timeout=ANSWER_TIMEOUT, cancel=operation.cancel
        )
    finally:
        replication.close()
    return OwnEnd(
        system_identifier=str(identity[0]),
        timeline=int(identity[1]),
        lsn=parse_lsn(position or "0/0"),
        replayed=parse_lsn(replayed) if replayed else None,
    )
