"""End a server whose postmaster.pid has been removed, as by a start script, or is unreadable.

The daemon finds its server by that file. It would take this one for stopped, and give up the lease
while the server accepts writes. PostgreSQL shuts down by itself without the file, but only within a
minute, and not at all if it cannot read it.
"""

import logging
import os
import signal
import time
from pathlib import Path

from regnal.bridges.postgres.process.processes import (
    find_postmaster_by_directory,
    is_exiting_or_gone,
    kill,
)
from regnal.messages.base import Seconds

EXIT_TIMEOUT: Seconds = 10.0
POLL_INTERVAL: Seconds = 0.05

logger = logging.getLogger(__name__)


def stop_server_without_lock_file(data_dir: Path) -> None:
    """Give a postmaster that runs without a readable postmaster.pid an immediate shutdown."""
    try:
        postmaster = find_postmaster_by_directory(data_dir)
        if postmaster is None or os.access(data_dir / "postmaster.pid", os.R_OK):
            return
        logger.warning(
            "Stopping PostgreSQL (pid %d), because its postmaster.pid is missing or unreadable.",
            postmaster.pid,
        )
        kill(postmaster, signal.SIGQUIT)
        deadline = time.monotonic() + EXIT_TIMEOUT
        while not is_exiting_or_gone(postmaster.pid) and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL)
    except OSError as error:
        logger.error("Could not look for a server without postmaster.pid: %s.", error)
