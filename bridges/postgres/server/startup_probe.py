"""Check that a server responds to a new connection, and disconnect after the first
byte.

The server sends that byte before authentication and before checking connection limits,
so a full or busy server still responds. The response needs a new backend, so a hung
postmaster does not. The attempt is logged only if `log_connections` is on.
"""

import errno
import select
import socket
import struct
import time
from contextlib import suppress

from regnal.bridges.postgres.process.pid_file import PidFile
from regnal.messages.base import Seconds

SSL_REQUEST = struct.pack("!ii", 8, 80877103)
"""The SSLRequest message, to which every server responds with one byte (PostgreSQL
manual, 55.2.10).
"""

NO_BACKEND = b"E"
"""The response of a postmaster that could not start a process for the connection."""

LOOPBACK_ADDRESSES = {
    "*": "127.0.0.1",
    "0.0.0.0": "127.0.0.1",  # noqa: S104 - a value to recognize; nothing is bound
    "localhost": "127.0.0.1",
}
RETRY_DELAY: Seconds = 0.25
"""Delay between connection attempts while the server's listen queue is full."""


def read_first_response(file: PidFile, timeout: Seconds) -> bytes | None:
    """Return the first byte of the response to a new connection, or None after `timeout`.

    The result is empty if the connection is closed or cannot be attempted, for example because
    the socket file was removed. That is no evidence of a hang.
    """
    deadline = time.monotonic() + timeout
    for family, endpoint in _list_endpoints(file):
        with socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
            error_number = _connect(client, endpoint, deadline)
            if error_number in (errno.ETIMEDOUT, errno.EAGAIN):
                return None
            if error_number == 0:
                return _request_ssl(client, deadline)
    return b""


def _list_endpoints(file: PidFile) -> list[tuple[socket.AddressFamily, object]]:
    """Return the listen addresses from postmaster.pid that need no DNS lookup."""
    endpoints: list[tuple[socket.AddressFamily, object]] = []
    if file.socket_directory:
        path = f"{file.socket_directory}/.s.PGSQL.{file.port}"
        endpoints.append((socket.AF_UNIX, path.replace("@", "\0", 1)))
    address = LOOPBACK_ADDRESSES.get(file.address, file.address)
    if address.replace(".", "").isdecimal() and file.port.isdecimal():
        endpoints.append((socket.AF_INET, (address, int(file.port))))
    return endpoints


def _connect(client: socket.socket, endpoint: object, deadline: float) -> int:
    """Connect the socket. Return 0 on success, or the error number."""
    while True:
        error_number = client.connect_ex(endpoint)  # type: ignore[arg-type]  # one for each family
        if error_number == errno.EINPROGRESS:
            if not _is_ready(client, select.POLLOUT, deadline):
                return errno.ETIMEDOUT
            return client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error_number != errno.EAGAIN or time.monotonic() >= deadline:
            return error_number
        time.sleep(RETRY_DELAY)


def _request_ssl(client: socket.socket, deadline: float) -> bytes | None:
    with suppress(OSError):  # a refusal can precede the request
        client.send(SSL_REQUEST)
    if not _is_ready(client, select.POLLIN, deadline):
        return None
    with suppress(OSError):
        return client.recv(1)  # unread data would make the server log an error on close
    return b""


def _is_ready(client: socket.socket, event: int, deadline: float) -> bool:
    poll = select.poll()
    poll.register(client, event)
    return bool(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))
