"""Query the open transactions of the local server's clients."""

import contextlib

from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.messages.base import Seconds

QUERY_TIMEOUT: Seconds = 2.0

_QUERY = """
SELECT pid, extract(epoch FROM pg_catalog.clock_timestamp() - xact_start)
FROM pg_catalog.pg_stat_activity
WHERE xact_start IS NOT NULL AND client_port IS NOT NULL
  AND pid <> pg_catalog.pg_backend_pid()
"""


def transaction_ages(server: LocalServer) -> dict[int, Seconds] | None:
    """Return the age of each open transaction by backend PID, or None if the server
    could not be queried.
    """
    try:
        session = server.connect(
            APPLICATION_NAME,
            statement_timeout=QUERY_TIMEOUT,
            timeout=QUERY_TIMEOUT,
            may_repair=False,
        )
        with contextlib.closing(session):
            rows = session.query(_QUERY, timeout=QUERY_TIMEOUT)
    except SessionFailed, StatementFailed:
        return None
    return {int(pid): float(age) for pid, age in rows}
