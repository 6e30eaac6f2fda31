"""Find the UDP addresses of other members, and bind this member's, without waiting for
DNS.

The name of a lost host often disappears with it, and the name server may have been on
that host. Heartbeats and votes therefore use the last address that was found for a name.
"""

import contextlib
import functools
import ipaddress
import socket
import struct
from collections.abc import Iterable
from typing import NamedTuple, TypeAlias
from urllib.parse import urlsplit

from regnal.bridges.dns import find_addresses, invalidate
from regnal.bridges.guard.guard_process import MAX_PACKET_SIZE
from regnal.messages.probes import ProbeTarget

Sender: TypeAlias = tuple[str, int]

DEFAULT_PORT = 8008
CONTROL_SIZE = 128
"""Space in bytes for the destination address of a received datagram."""


class HeartbeatAddress(NamedTuple):
    """Address of the REST API, which is also used to receive heartbeats."""

    listen_host: str
    """Listen address, or "" for all addresses."""

    connect_host: str
    port: int


def find_member_address(target: ProbeTarget) -> Sender | None:
    """Return the numeric address of a member's REST API, where it also receives
    datagrams. Return None if its name has not been resolved yet.
    """
    try:
        host, port = _host_and_port(target.api_url)
        return find_addresses(host, 0.0)[0], port
    except OSError, ValueError:
        return None


def refresh_member_addresses(targets: Iterable[ProbeTarget]) -> None:
    """Look the names up again in the background, because a member may have moved."""
    for target in targets:
        with contextlib.suppress(ValueError):
            host, _ = _host_and_port(target.api_url)
            invalidate(host)
        find_member_address(target)


@functools.lru_cache(maxsize=256)
def _host_and_port(api_url: str) -> tuple[str, int]:
    """Raises ValueError. The leader needs the result several times per second."""
    parts = urlsplit(api_url)
    return parts.hostname or "", parts.port or DEFAULT_PORT


class Datagram(NamedTuple):
    packet: bytes
    sender: Sender
    reply_source: list[tuple[int, int, bytes]]
    """Control data that makes a reply come from the address to which this was sent."""


class HeartbeatSocket:
    """The non-blocking UDP socket of a standby."""

    def __init__(self, address: HeartbeatAddress) -> None:
        """Bind to the advertised address if other hosts can reach it there, and
        otherwise to the listen address. Raises OSError.
        """
        try:
            self._socket = _bind(address.connect_host, address.port, is_advertised=True)
        except OSError:
            self._socket = _bind(address.listen_host, address.port, is_advertised=False)

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def receive(self) -> Datagram | None:
        """Return the next datagram, or None if none is waiting."""
        while True:
            try:
                packet, control, _, sender = self._socket.recvmsg(
                    MAX_PACKET_SIZE, CONTROL_SIZE
                )
            except BlockingIOError:
                return None
            except OSError:
                continue  # the receiver of an earlier datagram is unreachable
            return Datagram(packet, sender, [_any_interface(*one) for one in control])

    def reply(self, request: Datagram, packet: bytes) -> None:
        """Reply from the address that the guard sent to, because it accepts no other."""
        with contextlib.suppress(OSError):
            self._socket.sendmsg([packet], request.reply_source, 0, request.sender)

    def send(self, packet: bytes, recipient: Sender) -> None:
        host, port = recipient
        if self._socket.family == socket.AF_INET6 and ":" not in host:
            host = f"::ffff:{host}"
        with contextlib.suppress(OSError):
            self._socket.sendto(packet, (host, port))


def _bind(host: str, port: int, *, is_advertised: bool) -> socket.socket:
    """Raises OSError."""
    family, kind, _, _, address = socket.getaddrinfo(
        host or None, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE
    )[0]
    is_ipv4 = family == socket.AF_INET
    if is_advertised and is_ipv4 and ipaddress.ip_address(address[0]).is_loopback:
        # Debian maps the host's own name to 127.0.1.1. Other hosts use its real address.
        raise OSError(f"{host} is a loopback address on this host")
    bound = socket.socket(family, kind | socket.SOCK_NONBLOCK)
    try:
        if is_ipv4:
            bound.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
        else:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def _any_interface(level: int, kind: int, info: bytes) -> tuple[int, int, bytes]:
    """Clear the interface index in packet information, so that routing chooses it."""
    index = struct.pack("I", 0)
    if level == socket.IPPROTO_IP:
        return level, kind, index + info[len(index) :]
    return level, kind, info[: -len(index)] + index
