"""Determine the timeline that a standby is replaying, which no system view shows
(P-RWD-10).
"""

import logging
import time

from regnal.bridges.postgres.pgdata.conninfo import replication_parameters
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.monitor_query import MonitorResult
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import LSN, Seconds, Timeline

APPLICATION_NAME = "Patroni heartbeat"
QUERY_TIMEOUT: Seconds = 2.0

RETRY_DELAY: Seconds = 10.0
"""Retry delay after the local server rejects a replication connection. An administrator
has to allow it.
"""

logger = logging.getLogger(__name__)


class StandbyTimeline:
    """Cache of the replay timeline. It is queried over the replication protocol, and
    only if it may have changed (REPL-28).
    """

    def __init__(self, server: LocalServer) -> None:
        self._server = server
        self._timeline: Timeline = 0
        self._replayed: LSN | None = None
        """Replayed LSN at the time of the last query."""

        self._next_query_at = 0.0

    def resolve(self, result: MonitorResult) -> Timeline:
        """Return the replay timeline, falling back to the WAL receiver's timeline.
        Return 0 if neither is known.
        """
        now = time.monotonic()
        if self._is_known(result):
            return self._timeline
        found = 0
        if now >= self._next_query_at:
            found = self._identify()
            if not found:
                self._next_query_at = now + RETRY_DELAY
            self._replayed = result.status.replayed_lsn
        if found:
            self._timeline = found
        elif self._timeline:
            # An outdated timeline with a current LSN would look like a divergence (RWD-21).
            self._timeline = max(self._timeline, result.receiver_timeline)
        return self._timeline or result.receiver_timeline

    def _is_known(self, result: MonitorResult) -> bool:
        if not self._timeline:
            return False
        if result.receiver_pid is None:
            return self._replayed == result.status.replayed_lsn
        # While streaming, replay can switch only to the receiver's timeline, so keep
        # querying until it has.
        return self._timeline == result.receiver_timeline

    def _identify(self) -> Timeline:
        """Return the timeline from IDENTIFY_SYSTEM, or 0 on failure."""
        parameters = replication_parameters(
            self._server.options, libpq_version=libpq_version()
        )
        try:
            session = connect(
                {**parameters, "options": "-c datestyle=ISO"},
                application_name=APPLICATION_NAME,
                timeout=QUERY_TIMEOUT,
            )
        except SessionFailed as error:
            logger.warning(
                "Could not open a replication connection to the local server; "
                "check pg_hba.conf.",
                extra={"error": str(error)},
            )
            return 0
        try:
            rows = session.query("IDENTIFY_SYSTEM", timeout=QUERY_TIMEOUT)
            return int(rows[0][1])
        except (SessionFailed, StatementFailed) as error:
            logger.warning("IDENTIFY_SYSTEM failed.", extra={"error": str(error)})
            return 0
        finally:
            session.close()
