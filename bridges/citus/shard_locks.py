"""Lock a group's shards without a deadlock with running transactions.

`citus_update_node()` waits for one shard while it holds others. A transaction that has written to
the one and then writes to another is aborted as a deadlock. This module takes either all of the
locks or none. So that they become free at the same time, new transactions wait meanwhile.

Every distributed transaction first takes a shared lock on `pg_dist_node`. A second session stops
new ones by requesting an exclusive lock. That request is never granted, because the first session
has a shared lock too. It therefore does not reach the standbys, where it would cancel queries.
"""

from collections.abc import Callable
from contextlib import closing

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.postgres.server.connections import PostgresSession, SessionFailed
from regnal.messages.base import Seconds

TRY_TO_LOCK = """
DO $$
DECLARE
  deadline timestamptz := clock_timestamp() + make_interval(secs => %s);
  shards bigint[] := array(SELECT shardid FROM pg_dist_placement WHERE groupid = %s ORDER BY 1);
  previous text := current_setting('lock_timeout');
BEGIN
  SET LOCAL lock_timeout = '2ms';
  WHILE shards <> '{}' AND clock_timestamp() < deadline LOOP
    BEGIN
      PERFORM lock_shard_metadata(7, shards);
      PERFORM pg_sleep(0);
      EXIT;
    EXCEPTION WHEN lock_not_available OR query_canceled THEN
      PERFORM pg_sleep(0.005);
    END;
  END LOOP;
  PERFORM set_config('lock_timeout', previous, true);
END $$"""
"""Mode 7 excludes all writers. A timeout that expires just as a lock is granted is raised later,
and can then be reported as a cancel request. `pg_sleep(0)` raises it inside the block.
"""


def lock_shards(
    query: Query, connect: Callable[[], PostgresSession], group: int, timeout: Seconds
) -> None:
    """Lock the shards in the open transaction, or lock none if that takes too long or no second
    session can be opened.
    """
    try:
        gate = connect()
    except SessionFailed:
        return
    with closing(gate):
        query("LOCK pg_dist_node IN ACCESS SHARE MODE", ())
        pid = gate.backend_pid
        gate.send(
            f"SET lock_timeout = {round(timeout * 1000)};"
            " LOCK pg_dist_node IN ACCESS EXCLUSIVE MODE"
        )
        query(TRY_TO_LOCK, [timeout, group])
        query("SELECT pg_terminate_backend(%s)", [pid])
