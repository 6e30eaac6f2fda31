"""Ask the leader whether its WAL reaches the archive."""

from collections.abc import Iterator

from regnal.messages.application_name import sender_name
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.timestamps import local_time

FAILURE_SQL = """SELECT last_failed_wal, last_failed_time FROM pg_stat_archiver
 WHERE last_failed_time > coalesce(last_archived_time, '-infinity')"""

WAITING_SQL = """SELECT left(name, -6), modification
  FROM pg_stat_archiver, pg_ls_dir('pg_wal/archive_status') AS name,
       pg_stat_file('pg_wal/archive_status/' || name, true)
 WHERE right(name, 6) = '.ready' AND current_setting('archive_mode') <> 'off'
   AND greatest(modification, last_archived_time) < now() - interval '10 s'
   AND modification IS NOT NULL
 ORDER BY name LIMIT 1"""
"""Query for a file that waits although nothing has been archived recently. PostgreSQL counts
no failure for a command that hangs, is not found or is killed.
"""

LAST_ARCHIVED_SQL = """SELECT last_archived_wal, last_archived_time FROM pg_stat_archiver
 WHERE last_archived_wal ~ '^[0-9A-F]{24}$' AND last_archived_time < now() - interval '1 min'"""
"""Query for the last archived segment, once the backup tool has had time to list it."""

STREAMS_WITHOUT_ARCHIVER_SQL = """SELECT ARRAY(SELECT application_name FROM pg_stat_replication)
 WHERE current_setting('archive_mode') = 'off'"""


def archiving_problems(local: LocalMember, last_listed: str | None) -> Iterator[str]:
    """Yield a sentence for each problem. `last_listed` is the last WAL file in the archive, or
    None if that is unknown.
    """
    if row := local.query_leader(FAILURE_SQL):
        yield f"Archiving does not work: {row[0]} failed last at {local_time(row[1])}"
    elif row := local.query_leader(WAITING_SQL):
        yield (
            f"WARNING: {row[0]} has been waiting to be archived since {local_time(row[1])}. "
            "archive_command may be hung or missing; see the leader's server log"
        )
    row = local.query_leader(LAST_ARCHIVED_SQL) if last_listed else None
    if row and last_listed and row[0][8:] > last_listed[8:]:
        yield (
            f"WARNING: archive_command reported success for {row[0]} at {local_time(row[1])}, "
            "but the backup tool does not list that file. If it does not appear soon, "
            "WAL is being discarded; check the tool's log, and take a new backup"
        )
    row = local.query_leader(STREAMS_WITHOUT_ARCHIVER_SQL)
    if row is not None and set(row[0]) <= set(map(sender_name, local.member_names)):
        yield (
            "WARNING: archive_mode is off, and no backup tool streams from the leader. Unless "
            "the tool streams from a standby, new WAL is not archived. See docs/backups.md"
        )
