"""Resolve the host names of DCS servers in the background.

An unresponsive DNS resolver blocks for many seconds regardless of a request's deadline,
which could delay a lease renewal. Names are therefore resolved in a separate thread. A
request uses the last result, however old, and waits only for a name that has never been
resolved.
"""

import functools
import ipaddress
import math
import socket
import threading
import time
from typing import NamedTuple

from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Seconds

REFRESH_AFTER: Seconds = 30.0
"""Age of a cached result after which the next use triggers a new lookup."""


class ResolvedAddress(NamedTuple):
    family: int
    socket_address: tuple[str, int]
    """IP address and port."""


class HostResolver:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._cache: dict[str, tuple[float, tuple[tuple[int, str], ...]]] = {}
        self._errors: dict[str, str] = {}
        self._pending: set[str] = set()
        self._thread: threading.Thread | None = None

    def addresses(
        self, host: str, port: int, timeout: Seconds
    ) -> tuple[ResolvedAddress, ...]:
        """Return at least one address. Raise OSError if none is available in time."""
        number = _parse_ip(host)
        ip_addresses = (number,) if number else self._resolve(host, timeout)
        return tuple(
            ResolvedAddress(family, (text, port)) for family, text in ip_addresses
        )

    def invalidate(self, host: str) -> None:
        """Mark the addresses of an unreachable host as stale, so that the next use
        triggers a lookup.
        """
        with self._changed:
            if host in self._cache:
                self._cache[host] = (-math.inf, self._cache[host][1])

    def _resolve(self, host: str, timeout: Seconds) -> tuple[tuple[int, str], ...]:
        with self._changed:
            at, ip_addresses = self._cache.get(host, (0.0, ()))
            if ip_addresses and time.monotonic() < at + REFRESH_AFTER:
                return ip_addresses
            self._errors.pop(host, None)
            self._pending.add(host)
            self._ensure_thread()
            self._changed.notify_all()
            if not ip_addresses:
                self._changed.wait_for(
                    lambda: host in self._cache or host in self._errors, timeout
                )
                ip_addresses = self._cache.get(host, (0.0, ()))[1]
            if not ip_addresses:
                problem = self._errors.get(host, "the DNS resolver did not respond")
                raise OSError(f"{host}: {problem}")
            return ip_addresses

    def _ensure_thread(self) -> None:
        """Start the resolver thread on first use. It is not needed if only IP addresses
        are configured. If it cannot be started, the next use tries again.
        """
        if self._thread is None:
            self._thread = try_start_thread("dcs-names", self._resolve_pending)

    def _resolve_pending(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._pending)
                host = self._pending.pop()
            try:
                found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            except (OSError, UnicodeError) as error:
                with self._changed:
                    self._errors[host] = getattr(error, "strerror", "") or str(error)
                    self._changed.notify_all()
                continue
            ip_addresses = tuple(
                dict.fromkeys((int(each[0]), str(each[4][0])) for each in found)
            )
            with self._changed:
                self._cache[host] = (time.monotonic(), ip_addresses)
                self._changed.notify_all()


@functools.lru_cache(maxsize=256)
def _parse_ip(host: str) -> tuple[int, str] | None:
    try:
        address = ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))
    except ValueError:
        return None
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    return int(family), str(address)


SOCKET_OPTIONS = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    # Detect a vanished host after 5 + 3 * 2 seconds, even on an idle connection.
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 5),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
)


def connect_to_host(
    resolver: HostResolver, host: str, port: int, timeout: Seconds
) -> socket.socket:
    """Connect to the first address of `host` that accepts. Raise OSError if none does."""
    deadline = time.monotonic() + timeout
    addresses = resolver.addresses(host, port, timeout)
    problem: OSError = TimeoutError(f"{host}:{port}: connection timed out")
    for number, (family, socket_address) in enumerate(addresses):
        # Divide the remaining time among the remaining addresses.
        share = (deadline - time.monotonic()) / (len(addresses) - number)
        if share <= 0:
            break
        connection = socket.socket(family, socket.SOCK_STREAM)
        try:
            for option in SOCKET_OPTIONS:
                connection.setsockopt(*option)
            connection.settimeout(share)
            connection.connect(socket_address)
        except OSError as error:
            connection.close()
            problem = error
        else:
            return connection
    resolver.invalidate(host)
    raise problem
