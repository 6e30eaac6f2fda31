"""Find out whether the primary's settings let commits wait for no standby."""

import math
import time
from collections.abc import Iterable

from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.messages.base import Seconds
from regnal.messages.postgres import WalSender

QUERY = (
    "SELECT current_setting('synchronous_commit') IN ('off', 'local')"
    " OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting"
    " WHERE setting ~* '^synchronous_commit=(off|local|false|no|0)$')"
)
"""This is not part of the status query, which must work while the catalogs are locked."""

MIN_INTERVAL: Seconds = 5.0
"""Minimum interval between queries. The status is polled much more often around a promotion."""


class LocalCommitsCheck:
    def __init__(self) -> None:
        self._are_allowed = True
        self._checked_at = -math.inf

    def are_allowed(
        self, session: PostgresSession, senders: Iterable[WalSender], timeout: Seconds
    ) -> bool:
        """Return True if they are or may be. `session` must not set `synchronous_commit`.

        The settings are not queried without a synchronous standby, because no decision
        depends on them then.
        """
        if all(one.sync_state == "async" for one in senders):
            return True
        if time.monotonic() >= self._checked_at + MIN_INTERVAL:
            self._checked_at = time.monotonic()
            try:
                self._are_allowed = bool(session.query(QUERY, timeout=timeout)[0][0])
            except (StatementFailed, SessionFailed):
                self._are_allowed = True
        return self._are_allowed
