"""Ports for servers that are started a moment later.

A port that the kernel chooses is the next one's as soon as it is let go: another program, or
another member, may get it before our server listens, or while that is down.  These lie below
the kernel's choices, and none is given twice.
"""

import errno
import itertools
import socket
import threading
from collections.abc import Iterator

FIRST = 11_000
KERNELS_FIRST = 32_768
"""Linux's default for net.ipv4.ip_local_port_range."""

BLOCK = 64


def free_ports(count: int) -> list[int]:
    """Ports of the loopback that nobody uses.  Raises OSError if there are none left."""
    with _lock:
        ports = list(itertools.islice(_ours, count))
    if len(ports) < count:
        reason = f"no port from {FIRST} to {KERNELS_FIRST - 1} is free"
        raise OSError(errno.EADDRINUSE, reason)
    return ports


def _unused_ports() -> Iterator[int]:
    """A block belongs to the process that holds its first port, until that process ends."""
    for first in range(FIRST, KERNELS_FIRST - BLOCK, BLOCK):
        if _can_bind(first, keep=True):
            others = range(first + 1, first + BLOCK)
            yield from (port for port in others if _can_bind(port, keep=False))


def _can_bind(port: int, *, keep: bool) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        if keep:
            probe.detach()
        return True


_lock = threading.Lock()
_ours = _unused_ports()
