"""Archive in the background the WAL files that were kept while the archive was silent."""

import logging

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    STATUS_DIRECTORY,
    unarchived_directory,
)
from regnal.bridges.postgres.server.archiving import archive_kept_files
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Seconds

RETRY_INTERVAL: Seconds = 15.0

IDLE_INTERVAL: Seconds = 86400.0

logger = logging.getLogger(__name__)


class LateArchiver(PeriodicCheck):
    """It works only while PostgreSQL runs, because the configuration files are then complete."""

    def __init__(self, server: LocalServer) -> None:
        super().__init__(
            "postgres-late-archiver", logger, "Could not archive the kept WAL files."
        )
        self._server = server
        self._has_files = False

    def note_start(self) -> None:
        """Look for kept files, because a postmaster has been started or found."""
        self._has_work.set()

    def _idle_time(self) -> Seconds:
        return RETRY_INTERVAL if self._has_files else IDLE_INTERVAL

    def _tick(self) -> Seconds:
        return 0.0

    def _check_if_due(self) -> None:
        options = self._server.options
        try:
            kept = unarchived_directory(options.data_dir)
            self._has_files = path_exists(kept / STATUS_DIRECTORY)
            if self._has_files and self._server.postmaster() is not None:
                archive_kept_files(options, kept, self._cancel)
        except (OSError, OperationError) as error:
            logger.warning("Could not archive the kept WAL files: %s.", error)
