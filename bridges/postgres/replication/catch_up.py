"""Let the standbys replay their WAL before a switchover, while clients can still write.

The successor must replay all WAL before its promotion. The other synchronous standbys must do
so before they can stream its new timeline, for which its first commit waits.
"""

import logging
import time

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.bridges.postgres.server.replication_view import WAL_SENDERS
from regnal.messages.application_name import sender_key
from regnal.messages.base import Bytes, MemberName, Seconds

NEGLIGIBLE_BACKLOG: Bytes = 4 << 20
"""WAL that a standby typically replays while the primary shuts down."""

MAX_GROWTH: Bytes = 16 << 20
"""Growth of the backlog that ends the wait, because waiting then lengthens the outage."""

POLL_INTERVAL: Seconds = 0.05
QUERY_TIMEOUT: Seconds = 5.0

BACKLOGS_QUERY = f"""
SELECT application_name, sync_priority > 0,
       pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_flush_lsn(), replay_lsn)::bigint
 FROM {WAL_SENDERS} AS sender WHERE replay_lsn IS NOT NULL"""  # noqa: S608 - no user input

logger = logging.getLogger(__name__)


def wait_for_catch_up(
    session: PostgresSession,
    successor: MemberName,
    deadline: float,
    cancel: CancelToken,
) -> None:
    """Wait until the backlog is negligible or has grown, or until the deadline.

    Raises SessionFailed, StatementFailed and Cancelled.
    """
    backlog = _largest_backlog(session, successor, cancel)
    limit = backlog + MAX_GROWTH
    if backlog > NEGLIGIBLE_BACKLOG:
        logger.info(
            "Waiting for a standby to replay %d MB of WAL before the switchover.",
            backlog >> 20,
        )
    while NEGLIGIBLE_BACKLOG < backlog <= limit and time.monotonic() < deadline:
        cancel.wait(POLL_INTERVAL)
        backlog = _largest_backlog(session, successor, cancel)
    if backlog > NEGLIGIBLE_BACKLOG:
        logger.info(
            "Continuing the switchover, although a standby has %d MB of WAL to replay.",
            backlog >> 20,
        )


def _largest_backlog(
    session: PostgresSession, successor: MemberName, cancel: CancelToken
) -> Bytes:
    rows = session.query(BACKLOGS_QUERY, timeout=QUERY_TIMEOUT, cancel=cancel)
    return max(
        (
            int(backlog)
            for name, is_synchronous, backlog in rows
            if is_synchronous or sender_key(name) == sender_key(successor)
        ),
        default=0,
    )
