"""Run CHECKPOINT with the syntax of the server's version."""

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.messages.base import Seconds

FLUSHES_UNLOGGED_SINCE = 190000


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
