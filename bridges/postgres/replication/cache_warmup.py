"""Keep the catalog entries that a failover needs in the caches of the shared session.

A standby replays the primary's exclusive locks, for example those of VACUUM FULL, and keeps them
until its promotion if the primary is lost. A backend reads a catalog only for entries that it has
not cached. The shared session therefore uses the functions, operators and views of a promotion,
a change of upstream and a change of the synchronous standbys before any of them is urgent.
"""

import logging
import time

from regnal.bridges.postgres.replication.checkpointer import CHECKPOINTER_QUERY
from regnal.bridges.postgres.replication.replay_blockers import (
    REPLAY_STATE_QUERY,
    TERMINATE_LOCK_HOLDERS,
    TERMINATE_OLDEST_READERS,
)
from regnal.bridges.postgres.replication.synchronous import TERMINATE_IMPOSTORS
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.bridges.postgres.server.recovery_target import RESUME_REPLAY
from regnal.bridges.postgres.server.replication_view import WAL_SENDERS
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Seconds

TICK: Seconds = 2.0
REPEAT_INTERVAL: Seconds = 60.0
"""Interval between warm-ups of one session. Catalog changes remove entries from its caches."""

QUERY_TIMEOUT: Seconds = 5.0
PROMOTE_FUNCTION_SINCE = 120000

EXPRESSIONS_QUERY = f"""
SELECT pg_conf_load_time(), pg_last_wal_receive_lsn() IS NOT NULL,
 CASE WHEN pg_is_in_recovery() THEN '0' ELSE left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
 CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
  ELSE pg_current_wal_flush_lsn() END::text,
 concat_ws(' ', current_setting('port'), current_setting('port', true)) <> '',
 (SELECT status = 'streaming' AND status <> 'connecting' FROM pg_stat_wal_receiver),
 (SELECT setting FROM pg_settings WHERE name = ANY(ARRAY['port'])),
 EXISTS (SELECT FROM {WAL_SENDERS} AS s WHERE state IN ('streaming', 'catchup'))"""  # noqa: S608 - no user input
"""Query that uses the expressions of the short statements in those operations."""

STATEMENTS: tuple[tuple[str, tuple[object, ...]], ...] = (
    (EXPRESSIONS_QUERY, ()),
    (REPLAY_STATE_QUERY, ()),
    (CHECKPOINTER_QUERY, ()),
    # These arguments match no session. The names are compared in lowercase.
    (TERMINATE_IMPOSTORS, (["NONE"],)),
    (TERMINATE_LOCK_HOLDERS, (0,)),
    (TERMINATE_OLDEST_READERS, (0,)),
    # EXPLAIN resolves a statement without executing it.
    (f"EXPLAIN {RESUME_REPLAY}", ()),
)

logger = logging.getLogger(__name__)


class CacheWarmup(PeriodicCheck):
    def __init__(self, server: LocalServer) -> None:
        super().__init__(
            "postgres-cache-warmup",
            logger,
            "Could not prepare the daemon's session for a failover.",
        )
        self._server = server
        self._session: PostgresSession | None = None
        """The session of the last warm-up, or None before the first."""

        self._due_at = 0.0
        self._has_found_session = False
        server.shared_session.on_returned = self._note_session

    def _note_session(self, session: PostgresSession) -> None:
        if session is not self._session:
            self._has_work.set()

    def _idle_time(self) -> Seconds:
        remaining = self._due_at - time.monotonic()
        return max(0.0, remaining) if self._has_found_session else 0.0

    def _tick(self) -> Seconds:
        return TICK * self._server.options.pace

    def _check_if_due(self) -> None:
        shared = self._server.shared_session
        session = shared.take_open()
        self._has_found_session = session is not None
        if session is None:
            return
        try:
            if session is not self._session or time.monotonic() >= self._due_at:
                self._session = session
                self._due_at = time.monotonic() + REPEAT_INTERVAL
                self._warm_up(session)
        except (SessionFailed, StatementFailed) as error:
            # An immediate retry would keep the session waiting for the same lock.
            logger.debug("Could not warm up the catalog caches: %s.", error)
        finally:
            shared.give_back(session)

    def _warm_up(self, session: PostgresSession) -> None:
        statements = STATEMENTS
        if session.server_version >= PROMOTE_FUNCTION_SINCE:
            statements += (("EXPLAIN SELECT pg_promote(wait => false)", ()),)
        for statement, arguments in statements:
            session.query(
                statement, arguments, timeout=QUERY_TIMEOUT, cancel=self._cancel
            )
        logger.debug("Warmed up the catalog caches of backend %d.", session.backend_pid)
