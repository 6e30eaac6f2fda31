"""End the connections that a change of PgBouncer's targets has left on a lost server.

PgBouncer closes such a connection only after its transaction, which never finishes if the
server's host has lost power.
"""

import asyncio
import contextlib
import logging
from collections.abc import Collection, Iterator, Sequence

from regnal.bridges.pgbouncer.console import Console, ConsoleFailed, Row
from regnal.bridges.pgbouncer.disconnect import disconnect
from regnal.bridges.pgbouncer.include_file import WILDCARD
from regnal.bridges.pgbouncer.sessions import ServerAddress, linked_servers
from regnal.messages.base import Seconds
from regnal.pooler.health_checks import is_listening
from regnal.pooler.routing import PRIMARY, MemberAddress, PoolerDatabase

logger = logging.getLogger(__name__)

SILENCE: Seconds = 3.5
"""Time for which a readers' server may ignore a connection request. TCP sends three in it."""

FAILURE = "Could not end the transactions on a former target, so their clients may hang"


class StaleConnections:
    """Call its methods after PgBouncer has loaded new targets. They log their errors."""

    def __init__(self, console: Console, databases: Collection[PoolerDatabase]) -> None:
        self._console = console
        self._writers = {one.name for one in databases if one.check == PRIMARY}
        self._readers = {one.name for one in databases} - self._writers

    async def end_writers(self, primary: MemberAddress) -> None:
        """End the writers' connections to the members that `primary` has replaced."""
        with _logging_failures():
            await asyncio.to_thread(lambda: self._end(self._find_writers(primary)))

    async def end_readers(self) -> None:
        """End the readers' connections to servers that are no longer a target and do not
        respond. A query on a standby that only lags or is drained continues.
        """
        with _logging_failures():
            rows = await asyncio.to_thread(self._find_obsolete, self._readers)
            for server in set(map(_server, rows)):
                if not await is_listening(server, SILENCE):
                    await asyncio.to_thread(self._end_readers_on, server)

    def _end_readers_on(self, server: ServerAddress) -> None:
        rows = self._find_obsolete(self._readers)
        self._end([row for row in rows if _server(row) == server])

    def _find_writers(self, primary: MemberAddress) -> list[Row]:
        # The wildcard also matches the databases of readers and of other clusters.
        redirected = {
            row["name"] or ""
            for row in self._console.show("SHOW DATABASES")
            if (row["host"], row["port"]) == (primary.host, str(primary.port))
        } - self._readers
        rows = self._find_obsolete(self._writers)
        # With TLS, a reload of PgBouncer 1.18 also makes these connections obsolete.
        current = linked_servers(self._console, redirected, primary.server)
        kept = {row["ptr"] for row in current}
        return [
            row
            for row in rows
            if row["database"] in redirected and row["ptr"] not in kept
        ]

    def _find_obsolete(self, databases: Collection[str]) -> list[Row]:
        return [
            row
            for row in self._console.show("SHOW SERVERS")
            if row["link"]
            and row["close_needed"] == "1"
            and (WILDCARD in databases or row["database"] in databases)
        ]

    def _end(self, rows: Sequence[Row]) -> None:
        if rows:
            disconnect(self._console, rows)
            hosts = ", ".join(sorted({_server(row).host for row in rows}))
            logger.info(
                "Disconnected the clients that still used %s (%d).", hosts, len(rows)
            )


@contextlib.contextmanager
def _logging_failures() -> Iterator[None]:
    try:
        yield
    except ConsoleFailed as error:
        logger.warning("%s: %s.", FAILURE, error)
    except OSError as error:
        remedy = "Use PgBouncer 1.24 or later, or set its tcp_user_timeout"
        logger.warning("%s: %s. %s.", FAILURE, error, remedy)


def _server(row: Row) -> ServerAddress:
    return ServerAddress(row["addr"] or "", int(row["port"] or 0))
