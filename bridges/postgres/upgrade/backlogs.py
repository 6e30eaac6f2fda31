"""Find the work that the archiver and the standbys would have to finish while clients wait."""

import logging
import time
from collections.abc import Iterator

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.server.archiving import count_ready_files
from regnal.bridges.postgres.server.replication_view import REQUIRED_STANDBY_COUNT
from regnal.bridges.postgres.upgrade.programs import step_error
from regnal.bridges.postgres.upgrade.source import LocalQueries
from regnal.messages.base import Bytes, MemberName, Seconds

CATCH_UP_TIMEOUT: Seconds = 60.0
"""Time that the backlogs get to disappear while the primary still runs."""

MAX_LAG: Seconds = 2.0
NEGLIGIBLE_LAG: Bytes = 1 << 17
POLL_INTERVAL: Seconds = 0.1

REQUIRED_STANDBYS = f"SELECT {REQUIRED_STANDBY_COUNT}, pg_current_wal_flush_lsn()::text"

UNSENT = """
SELECT application_name, pg_wal_lsn_diff(%s::pg_lsn, sent_lsn)::bigint FROM pg_stat_replication
 WHERE sent_lsn IS NOT NULL ORDER BY 1"""

STANDBYS = """
SELECT application_name, pg_wal_lsn_diff(%s::pg_lsn, replay_lsn)::bigint FROM pg_stat_replication
 WHERE replay_lsn IS NOT NULL AND lower(application_name) <> lower(%s)
   AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')
 ORDER BY 1"""

logger = logging.getLogger(__name__)


def find_backlogs(
    options: PostgresOptions, queries: LocalQueries, held: MemberName | None = None
) -> list[str]:
    """Describe each backlog. `held` is the standby that will not be upgraded."""
    return [
        *_find_standby_backlogs(queries, held),
        *_find_archive_backlog(options, queries),
    ]


def wait_for_backlogs(
    options: PostgresOptions, queries: LocalQueries, held: MemberName | None
) -> None:
    """Wait until there is no backlog. Raises OperationError if one remains."""
    deadline, is_logged = time.monotonic() + CATCH_UP_TIMEOUT, False
    while backlogs := " and ".join(find_backlogs(options, queries, held)):
        if time.monotonic() > deadline:
            raise step_error(
                f"the wait of {CATCH_UP_TIMEOUT:.0f} s before the stop",
                f"{backlogs}; repeat the upgrade when that has changed",
            )
        if not is_logged:
            logger.info(
                "Waiting before the stop for the upgrade, because %s.", backlogs
            )
            is_logged = True
        queries.cancel.wait(POLL_INTERVAL)


def _find_archive_backlog(
    options: PostgresOptions, queries: LocalQueries
) -> Iterator[str]:
    """The shutdown waits until every file has been archived."""
    count = count_ready_files(options)
    if count > 1 and queries.values("SHOW archive_mode") != ["off"]:
        yield f"{count} WAL files wait to be archived"


def _find_standby_backlogs(queries: LocalQueries, held: MemberName | None) -> list[str]:
    """Describe the WAL that exists now, and is still not sent or replayed after `MAX_LAG`.

    The shutdown waits until all WAL has been sent. A standby replays it before it is upgraded,
    and synchronous commits wait for that.
    """
    ((required, lsn),) = queries.rows(REQUIRED_STANDBYS)
    deadline = time.monotonic() + MAX_LAG
    while True:
        found = [
            f"{lag / 2**20:.1f} MB of WAL have not been sent to {name}"
            for name, lag in queries.rows(UNSENT, [lsn])
            if lag > NEGLIGIBLE_LAG
        ]
        standbys = queries.rows(STANDBYS, [lsn, held or ""])
        behind = [(name, lag) for name, lag in standbys if lag > NEGLIGIBLE_LAG]
        if len(standbys) - len(behind) < min(required, len(standbys)):
            found += (
                f"the replay on {name} is {lag / 2**20:.1f} MB behind"
                for name, lag in behind
            )
        if not found or time.monotonic() > deadline:
            return found
        queries.cancel.wait(POLL_INTERVAL)
