"""Report what a server is waiting for when its start takes long."""

import time
from collections.abc import Callable
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.processes import children_of
from regnal.bridges.postgres.server.restore_command_watch import (
    REQUESTED_SEGMENT,
    STARTUP,
    restore_command_age,
)
from regnal.messages.availability import StartDelayed
from regnal.messages.base import Seconds
from regnal.messages.reasons import Reason, because

REPORT_INTERVAL: Seconds = 10.0
"""Time until the first report, and between later ones."""

SLOW_CALL: Seconds = 5.0
"""Duration of one `restore_command` call after which the archive is the reason for the wait."""


class StartProgress:
    """The progress of one start. Call `check` periodically until the server is ready."""

    def __init__(
        self, data_dir: Path, postmaster: int, emit: Callable[[StartDelayed], None]
    ) -> None:
        self._data_dir = data_dir
        self._postmaster = postmaster
        self._emit = emit
        self._due_at = time.monotonic() + REPORT_INTERVAL
        self._reported: Reason | None = None

    def check(self) -> None:
        if time.monotonic() < self._due_at:
            return
        self._due_at = time.monotonic() + REPORT_INTERVAL
        reason = self._find_reason()
        if reason != self._reported:
            self._reported = reason
            self._emit(StartDelayed(reason=reason))

    def _find_reason(self) -> Reason:
        """Derive the reason from the startup process's title, which names a WAL file."""
        children = children_of(self._postmaster)
        startup = next((c for c in children if STARTUP.search(c.command_line)), None)
        if startup is not None and restore_command_age(startup.pid) > SLOW_CALL:
            return because("SLOW_ARCHIVE", parameter="restore_command")
        found = REQUESTED_SEGMENT.search(startup.command_line if startup else "")
        if found is None:
            return because("START_SLOW")
        try:
            is_present = path_exists(wal_directory(self._data_dir) / found[0])
        except OSError:
            return because("START_SLOW")
        return because(
            "START_REPLAYS" if is_present else "START_LACKS_WAL", file=found[0]
        )
