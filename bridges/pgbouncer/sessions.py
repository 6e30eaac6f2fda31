"""List the PgBouncer clients that currently hold a server connection."""

import socket
from collections.abc import Collection, Iterable
from datetime import datetime

from regnal.bridges.pgbouncer.console import Console, Row
from regnal.bridges.pgbouncer.include_file import WILDCARD
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

MAX_DESCRIPTION_LENGTH = 250
"""In characters. The leader rejects a report with a text of more than 300."""


@frozen
class ServerAddress:
    """The address of a PostgreSQL server, as in a database definition."""

    host: str
    port: int


@frozen
class PooledSession:
    """A client that holds a server connection."""

    description: str
    backend_pid: int
    is_dedicated: bool
    """True if the client keeps the server connection until it disconnects."""

    request_age: Seconds
    """Time since the client last sent data. PgBouncer does not report when a
    transaction began, so this is only a lower bound of the transaction's age.
    """


def linked_servers(
    console: Console, databases: Collection[str], server: ServerAddress
) -> list[Row]:
    """Return the rows of `SHOW SERVERS` for the connections to `server` that clients of
    the databases hold. Raises ConsoleFailed.
    """
    rows = [
        row
        for row in console.show("SHOW SERVERS")
        if row["link"]
        and row["port"] == str(server.port)
        and (WILDCARD in databases or row["database"] in databases)
    ]
    # PgBouncer shows IP addresses. If the name cannot be resolved, any row may match.
    addresses = _resolve(server.host) if rows else set()
    return [row for row in rows if not addresses or row["addr"] in addresses]


def sessions_in_use(console: Console, servers: list[Row]) -> tuple[PooledSession, ...]:
    """Return the clients of the connections that `linked_servers` found. Raises
    ConsoleFailed.
    """
    if not servers:
        return ()
    # The mode of a pool reflects the settings of the user as well as the database.
    session_pools = {
        (row["database"], row["user"])
        for row in console.show("SHOW POOLS")
        if row["pool_mode"] == "session"
    }
    clients = {row["ptr"]: row for row in console.show("SHOW CLIENTS")}
    # The latest request is this `SHOW CLIENTS`. It gives the current time in PgBouncer's
    # time zone, which can differ from that of this process.
    now = max(_request_times(clients.values()), default=datetime.min)  # noqa: DTZ901 - local time
    return tuple(
        PooledSession(
            _describe(client),
            int(server["remote_pid"] or 0),
            (server["database"], server["user"]) in session_pools
            or client.get("replication", "none") != "none",
            (now - max(_request_times([client]), default=now)).total_seconds(),
        )
        for server in servers
        if (client := clients.get(server["link"])) is not None
    )


def _resolve(host: str) -> set[str]:
    try:
        return {str(one[4][0]) for one in socket.getaddrinfo(host, None)}
    except OSError, UnicodeError:
        return set()


def _describe(client: Row) -> str:
    program = client.get("application_name")
    text = (
        f"{client['database']}: {client['user']} at {client['addr']}:{client['port']}"
    )
    return (f"{text} ({program})" if program else text)[:MAX_DESCRIPTION_LENGTH]


def _request_times(clients: Iterable[Row]) -> Iterable[datetime]:
    """Yield each valid `request_time`, such as `2026-12-24 13:53:37 CET`, without its
    time zone.
    """
    for client in clients:
        try:
            yield datetime.fromisoformat((client["request_time"] or "")[:19])
        except ValueError:
            continue
