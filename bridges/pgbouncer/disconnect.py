"""End single server connections of PgBouncer, and leave its other clients alone.

`KILL` would also disconnect the clients that are idle or waiting. `KILL_CLIENT` exists
since PgBouncer 1.24. With earlier versions, this module shuts down PgBouncer's socket,
which Linux allows a process of the same user to do unless tracing is restricted.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Sequence

import psutil

from regnal.bridges.host.pidfd import copy_descriptor, open_process
from regnal.bridges.pgbouncer.console import Console, ConsoleFailed, Row

CLIENT_IS_GONE = "client not found"


def disconnect(console: Console, servers: Sequence[Row]) -> None:
    """End the connections in these rows of `SHOW SERVERS`, and their clients' sessions.

    Raises ConsoleFailed, and OSError if PgBouncer's sockets are out of reach.
    """
    if any("id" not in row for row in servers):
        _shut_down_sockets(console, servers)
    elif servers:
        _kill_clients(console, servers)


def _kill_clients(console: Console, servers: Sequence[Row]) -> None:
    linked = {(row["link"], row["ptr"]) for row in servers}
    for client in console.show("SHOW CLIENTS"):
        if (client["ptr"], client["link"]) in linked:
            try:
                console.execute(f"KILL_CLIENT {client['id']}")
            except ConsoleFailed as error:
                if CLIENT_IS_GONE not in str(error):
                    raise


def _shut_down_sockets(console: Console, servers: Sequence[Row]) -> None:
    remaining = set(map(_endpoints, servers))
    for one in psutil.net_connections("tcp"):
        endpoints = tuple(map(str, (*one.laddr, *one.raddr)))
        if one.pid is not None and endpoints in remaining:
            _shut_down(one.pid, one.fd, endpoints)
            remaining.remove(endpoints)
    if remaining and remaining & set(map(_endpoints, console.show("SHOW SERVERS"))):
        raise PermissionError("PgBouncer's process is not accessible")


def _endpoints(row: Row) -> tuple[str | None, ...]:
    return (row["local_addr"], row["local_port"], row["addr"], row["port"])


def _shut_down(pid: int, descriptor: int, endpoints: tuple[str, ...]) -> None:
    process = open_process(pid)
    try:
        duplicate = copy_descriptor(process, descriptor)
    except OSError as error:
        if error.errno == errno.EBADF:
            return
        raise
    finally:
        os.close(process)
    # PgBouncer may have closed the connection meanwhile, and reused its descriptor.
    with contextlib.suppress(OSError), socket.socket(fileno=duplicate) as link:
        found = (*link.getsockname()[:2], *link.getpeername()[:2])
        if tuple(map(str, found)) == endpoints:
            link.shutdown(socket.SHUT_RDWR)
