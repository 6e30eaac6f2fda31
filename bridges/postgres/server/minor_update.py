"""Detect that a restart would start another minor release of PostgreSQL."""

import logging
import math

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_of, version_of
from regnal.bridges.postgres.process.run import find_binary
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import VERSION_CHANGE

RETRY_INTERVAL: Seconds = 60.0
"""Time until a binary that failed is run again. Every attempt can delay the monitor."""

logger = logging.getLogger(__name__)


class MinorUpdateDetector:
    """The binary is run only when its file has changed, so every observation can ask."""

    def __init__(self) -> None:
        self._installed = 0
        """The last version that the binary reported, or 0 if it has reported none."""

        self._retry_at: Instant = -math.inf

    def pending_change(
        self, options: PostgresOptions, running: int, now: Instant
    ) -> dict[str, dict[str, str]]:
        """Return the entry for `pending_restart_reason`, or no entry.

        Another major version is no reason for a restart, because it could not start.
        """
        if now >= self._retry_at:
            self._read_version(options, now)
        installed = self._installed
        if installed == running or major_of(installed) != major_of(running):
            return {}
        change = {"old_value": _format(running), "new_value": _format(installed)}
        return {VERSION_CHANGE: change}

    def _read_version(self, options: PostgresOptions, now: Instant) -> None:
        try:
            binary = find_binary(options, "postgres")
        except OperationError:
            return  # A package manager may be replacing the file.
        try:
            self._installed = version_of(binary)
        except (OperationError, OSError) as error:
            logger.warning("Could not determine the PostgreSQL version: %s", error)
            self._retry_at = now + RETRY_INTERVAL


def _format(version: int) -> str:
    return f"{version // 10000}.{version % 10000}"
