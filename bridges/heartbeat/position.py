"""Announce the leader's WAL position to the standbys that get its heartbeats.

The position has a datagram of its own. The daemon sends it,
because the guard does not query PostgreSQL.
"""

import contextlib
import socket

from regnal.bridges.guard.guard_process import sign_datagram
from regnal.bridges.heartbeat.addresses import Sender
from regnal.messages.base import LSN, MemberName


def send_position(member: MemberName, lsn: LSN, key: bytes, recipient: Sender) -> None:
    """Send one datagram without blocking. A failure is the same as its loss."""
    family = socket.AF_INET6 if ":" in recipient[0] else socket.AF_INET
    packet = sign_datagram(key, f"wal {lsn} {member.encode().hex()}")
    with (
        contextlib.suppress(OSError),
        socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as one,
    ):
        one.connect(recipient)  # an unconnected socket would listen on every address
        one.send(packet)
