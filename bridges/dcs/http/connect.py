"""Connect to a DCS server without waiting for DNS, unless its name has never been resolved."""

import socket
import time

from regnal.bridges.dns import find_addresses, invalidate
from regnal.messages.base import Seconds

SOCKET_OPTIONS = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    # Detect a vanished host after 5 + 3 * 2 seconds, even on an idle connection.
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 5),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
)


def connect_to_host(host: str, port: int, timeout: Seconds) -> socket.socket:
    """Connect to the first address of `host` that accepts. Raise OSError if none does."""
    deadline = time.monotonic() + timeout
    addresses = find_addresses(host, timeout)
    problem: OSError = TimeoutError(f"{host}:{port}: connection timed out")
    for number, address in enumerate(addresses):
        # Divide the remaining time among the remaining addresses.
        share = (deadline - time.monotonic()) / (len(addresses) - number)
        if share <= 0:
            break
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        connection = socket.socket(family, socket.SOCK_STREAM)
        try:
            for option in SOCKET_OPTIONS:
                connection.setsockopt(*option)
            connection.settimeout(share)
            connection.connect((address, port))
        except OSError as error:
            connection.close()
            problem = error
        else:
            return connection
    invalidate(host)
    raise problem
