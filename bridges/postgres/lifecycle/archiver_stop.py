"""Keep the archiver from delaying a shutdown after which another server archives the WAL."""

import logging
import math
import re
import signal
import time

from regnal.bridges.postgres.process.processes import children_of, kill
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.messages.base import Seconds
from regnal.messages.postgres import StopPostgres

STEPS: tuple[Seconds, Seconds] = 1.0, 3.0
"""Time after the shutdown checkpoint in which the archiver may work off its backlog, and the
further time in which it may finish the current file.
"""

ARCHIVER_TITLE = re.compile(r"postgres: (?:.*: )?archiver\b")

logger = logging.getLogger(__name__)


class ArchiverStop:
    """The limits on archiving during one stop."""

    def __init__(self, postmaster: PostmasterHandle, command: StopPostgres) -> None:
        self._postmaster = postmaster
        self._due: float | None = None if command.leaves_wal_unarchived else math.inf
        self._is_asked = False

    def enforce(self) -> None:
        """Stop the archiver if that is due. Call this only after the shutdown checkpoint."""
        now, (backlog_time, file_time) = time.monotonic(), STEPS
        if self._due is None:
            self._due = now + backlog_time
        if now < self._due:
            return
        archivers = [
            one
            for one in children_of(self._postmaster.pid)
            if ARCHIVER_TITLE.match(one.command_line)
        ]
        if archivers and self._is_asked:
            logger.warning("Interrupting archive_command, which delays the shutdown.")
            self._postmaster.send(signal.SIGQUIT)
        for archiver in archivers:
            kill(archiver, signal.SIGTERM)  # It exits after the current file.
        self._due = math.inf if self._is_asked else now + file_time
        self._is_asked = True
