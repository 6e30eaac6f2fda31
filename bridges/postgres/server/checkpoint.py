"""Run CHECKPOINT with the syntax of the server's version, and switch WAL segments."""

from pathlib import Path

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.messages.base import Seconds

FLUSHES_UNLOGGED_SINCE = 190000

SPARE_SEGMENTS = 8
"""Number of WAL segments that must fit on the volume for a WAL switch."""


def switch_wal_segment(
    session: PostgresSession, wal_dir: Path, timeout: Seconds, cancel: CancelToken
) -> None:
    """Make a primary continue in a new WAL segment, unless its volume is nearly full.

    PostgreSQL stops with a PANIC if it cannot create the segment. A server that archives
    is left alone, because it switches at its shutdown. Raises StatementFailed,
    SessionFailed and Cancelled.
    """
    free = next((disk.free for disk in measure_free_space([wal_dir])), 0)
    session.query(
        "SELECT pg_catalog.pg_switch_wal() WHERE NOT pg_catalog.pg_is_in_recovery()"
        " AND current_setting('archive_mode') = 'off'"
        " AND pg_catalog.pg_size_bytes(current_setting('wal_segment_size')) <= %s",
        [free // SPARE_SEGMENTS],
        timeout=timeout,
        cancel=cancel,
    )


def write_checkpoint(
    session: PostgresSession, timeout: Seconds, cancel: CancelToken
) -> None:
    """Flush the data that the next shutdown would otherwise have to write.

    Raises StatementFailed, SessionFailed and Cancelled.
    """
    statement = checkpoint_statement(session.server_version)
    session.query(statement, timeout=timeout, cancel=cancel)


def checkpoint_statement(server_version: int) -> str:
    """Return a CHECKPOINT statement that also flushes unlogged tables, if the server
    supports that.

    A plain checkpoint leaves them to the shutdown, during which clients cannot write
    (P-PG-20).
    """
    if server_version >= FLUSHES_UNLOGGED_SINCE:
        return "CHECKPOINT (FLUSH_UNLOGGED)"
    return "CHECKPOINT"
