"""The short queries that the monitor runs on a primary between its observations."""

import logging
import time
from collections.abc import Callable
from contextlib import suppress

from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.monitor_query import POSITION_QUERY, QUERY_TIMEOUT
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.service_query import STOP_LOGGING, sample_service
from regnal.bridges.postgres.server.service_record import ServiceRecord
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.service.tracker import PROBE_INTERVAL
from regnal.messages.base import LSN, Instant
from regnal.messages.takeover import POSITION_INTERVAL

logger = logging.getLogger(__name__)

PositionListener = Callable[[Callable[[], LSN | None]], None]
"""A callback that gets a function which queries the primary's WAL position."""


class PrimaryPolls:
    """Only an observation reconnects or reports a failure, so these polls ignore one."""

    def __init__(self, server: LocalServer, record: ServiceRecord) -> None:
        self._server = server
        self._record = record
        self._position_due_at: Instant = 0.0
        self._sample_due_at: Instant = 0.0
        self._quiet_session: PostgresSession | None = None
        self.on_position_due: PositionListener = lambda read: None
        """Callback for every `POSITION_INTERVAL` while the server is a primary."""

    def request_sample(self) -> None:
        self._sample_due_at = 0.0

    def run_due(self, primary: PostmasterHandle, session: PostgresSession) -> Instant:
        """Run the polls that are due, and return when the next one is."""
        try:
            if time.monotonic() >= self._position_due_at:
                self.on_position_due(lambda: _read_position(session))
                self._position_due_at = time.monotonic() + POSITION_INTERVAL
            if time.monotonic() >= self._sample_due_at:
                self._sample(primary, session)
                self._sample_due_at = time.monotonic() + PROBE_INTERVAL
        except Exception:  # the thread must survive any error
            logger.exception("Could not poll the primary.")
            self._position_due_at = time.monotonic() + POSITION_INTERVAL
            self._sample_due_at = time.monotonic() + PROBE_INTERVAL
        return min(self._position_due_at, self._sample_due_at)

    def _sample(self, primary: PostmasterHandle, session: PostgresSession) -> None:
        if not session.is_open:
            return
        uses_slots = self._server.options.use_slots
        with suppress(StatementFailed, SessionFailed):
            if session is not self._quiet_session:
                self._quiet_session = session
                session.query(STOP_LOGGING, timeout=QUERY_TIMEOUT)
            sample = sample_service(
                session, uses_slots=uses_slots, timeout=QUERY_TIMEOUT
            )
            self._record.note_sample(primary, sample)


def _read_position(session: PostgresSession) -> LSN | None:
    """Return the flushed LSN, or None."""
    if not session.is_open:
        return None
    try:
        return int(session.query(POSITION_QUERY, timeout=QUERY_TIMEOUT)[0][0])
    except StatementFailed, SessionFailed:
        return None
