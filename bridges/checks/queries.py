"""The session of a check, and the parameters that several checks read through it."""

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import PostgresSession, Row
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

MAX_NAMES = 5
"""Number of names in a risk's text, which becomes part of the member key."""

CURRENT_SETTINGS_QUERY = """
SELECT name, setting FROM pg_settings
 WHERE name IN ('ssl', 'ssl_cert_file', 'dynamic_library_path', 'shared_buffers', 'block_size',
                'huge_pages', 'huge_page_size', 'shared_memory_size',
                'fsync', 'synchronous_commit', 'synchronous_standby_names')
    OR name ~ '_preload_libraries$'"""

FILE_SETTINGS_QUERY = """
SELECT lower(name), setting FROM pg_file_settings
 WHERE lower(name) IN ('huge_pages', 'huge_page_size', 'shared_buffers', 'shared_preload_libraries')
 ORDER BY seqno"""


@frozen
class Queries:
    session: PostgresSession
    timeout: Seconds
    cancel: CancelToken

    @property
    def version(self) -> int:
        """Return the server's major version, which is 9 for 9.6."""
        return self.session.server_version // 10000

    def rows(self, statement: str) -> list[Row]:
        """Raises SessionFailed, StatementFailed and Cancelled."""
        return self.session.query(statement, timeout=self.timeout, cancel=self.cancel)


def read_current_settings(queries: Queries) -> dict[str, str]:
    """Return the parameters of the checks. One that this version lacks is omitted."""
    return {row[0]: row[1] for row in queries.rows(CURRENT_SETTINGS_QUERY)}


def read_file_settings(queries: Queries) -> dict[str, str]:
    """Return the parameters that can prevent the next start, as the files spell them."""
    return {row[0]: row[1] for row in queries.rows(FILE_SETTINGS_QUERY)}


def list_names(names: set[str]) -> str:
    shown = ", ".join(sorted(names)[:MAX_NAMES])
    more = len(names) - MAX_NAMES
    return f"{shown} and {more} more" if more > 0 else shown
