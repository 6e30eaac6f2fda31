"""The bridge that periodically checks the backups, in a background thread that blocks
nothing else.
"""

import logging
import threading
from datetime import UTC, datetime
from typing import NamedTuple

from regnal.bridges.backups.interface import (
    BackupRepository,
    BackupToolFailed,
)
from regnal.bridges.backups.lineage import Lineage, local_switches
from regnal.bridges.backups.running import open_tool
from regnal.bridges.backups.wal_gaps import gap_after, segments_along, usable_along
from regnal.bridges.host.files import path_exists
from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import Cancelled
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.wal import segment_size, wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Bytes, Command, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.masking import masked_text

FIRST_CHECK_DELAY: Seconds = 30
"""Delay before the first check after a start or a configuration change. A host that has
just started has more urgent work.
"""

CHECK_INTERVAL: Seconds = 3600
RECHECK_INTERVAL: Seconds = 120
"""Check interval while there is a problem, so that a fix becomes visible soon."""

WAL_ARRIVAL_TIME: Seconds = 600.0
"""How long after a backup its own WAL may be missing. Barman lists new WAL once a minute."""

logger = logging.getLogger(__name__)


class MonitoredBackups(NamedTuple):
    repository: BackupRepository
    max_age: Seconds
    """Maximum acceptable age of the newest backup, or 0 for no limit."""

    postgres: PostgresOptions | None = None
    """The local server, whose data identify the database system and its timeline. If it is
    None, every backup and all WAL count.
    """


class BackupsBridge:
    """The backup monitoring implementation of `bridges.interface.Bridge`."""

    name: PartName = "backups"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        watched: MonitoredBackups | None,
        emitter: Emitter,
        first_check_delay: Seconds = FIRST_CHECK_DELAY,
    ) -> None:
        """Create the bridge. `watched` specifies the backups to monitor, and is None if
        no backup tool is configured.
        """
        self._watched = watched
        self._emitter = emitter
        self._first_check_delay = first_check_delay
        self._last_error: str | None = None
        """Error from the last check, kept so that it is not logged repeatedly."""

        self._changed = threading.Event()
        self._cancel = CancelToken()
        self._thread = threading.Thread(target=self._run, name="backups", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._cancel.cancel("the daemon is shutting down")
        self._changed.set()
        self._thread.join()
        self._cancel.close()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def reconfigure(self, watched: MonitoredBackups | None) -> None:
        if watched != self._watched:
            self._watched = watched
            self._changed.set()

    def _run(self) -> None:
        delay: Seconds | None = self._first_check_delay if self._watched else None
        while True:
            changed = self._changed.wait(delay)
            self._changed.clear()
            if self._cancel.reason is not None:
                return
            watched = self._watched
            if watched is None:
                self._emitter.emit(BackupsNotWatched())
                delay = None
            elif changed:
                delay = self._first_check_delay
            else:
                try:
                    observed = self._check(watched)
                except Cancelled:
                    return
                except Exception:  # top level of the thread
                    logger.exception("Could not check the backups; will retry.")
                    observed = BackupsObserved(error="internal error")
                self._emitter.emit(observed)
                is_healthy = observed.problem(watched.max_age) is None
                delay = CHECK_INTERVAL if is_healthy else RECHECK_INTERVAL

    def _check(self, watched: MonitoredBackups) -> BackupsObserved:
        """Query the tool for the newest backup of the local data's history, and for gaps in
        the WAL archive. Raises Cancelled.
        """
        tool = open_tool(watched.repository, self._cancel)
        system, lineage, size = _local_history(watched.postgres)
        try:
            backups = usable_along(tool.backups(), system, lineage, size)
            if tool.warnings():
                raise BackupToolFailed(tool.warnings()[0])
            if not backups:
                return BackupsObserved()
            wal = tool.wal_since(backups[-1])
        except BackupToolFailed as error:
            if str(error) != self._last_error:
                logger.warning("Could not check the backups: %s", error)
            self._last_error = str(error)
            return BackupsObserved(error=masked_text(self._last_error).splitlines()[0])
        self._last_error = None
        newest = backups[-1].ended
        age, gap = (datetime.now(UTC) - newest).total_seconds(), None
        if wal is not None:
            gap = gap_after(backups[-1], segments_along(wal, lineage, size), size)
        if gap is not None and gap.is_within(backups[-1]) and age < WAL_ARRIVAL_TIME:
            gap = None
        return BackupsObserved(
            newest=newest.astimezone(UTC).isoformat(),
            age=age,
            lacks_wal_after=gap.before if gap else None,
        )


def _local_history(
    options: PostgresOptions | None,
) -> tuple[str | None, Lineage | None, Bytes | None]:
    """Return the system identifier, timeline history and WAL segment size of the local data.
    Each is None if it is unknown.
    """
    try:
        if options is None or not path_exists(options.data_dir / "PG_VERSION"):
            return None, None, None
        control = read_control_data(options)
        if control is None:
            return None, None, None
        timeline = max(control.timeline, control.min_recovery_end_timeline)
        switches = local_switches(options.data_dir, timeline)
        # A standby's control file can be a timeline behind the newest backup.
        lineage = None if control.was_standby else Lineage(timeline, switches, "")
        size = segment_size(wal_directory(options.data_dir))
    except OSError:  # The data directory is being replaced.
        return None, None, None
    return control.system_identifier, lineage, size
