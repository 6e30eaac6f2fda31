"""Find this host's addresses from its routes, without sending anything or waiting for DNS."""

import contextlib
import socket
from collections.abc import Iterable

from regnal.bridges.dns import cached_addresses
from regnal.bridges.schema.addresses import is_loopback


def source_addresses(hosts: Iterable[str]) -> list[str]:
    """Return the addresses from which this host connects to `hosts`."""
    found = set()
    for address in {one for host in hosts for one in cached_addresses(host)}:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with (
            contextlib.suppress(OSError),
            socket.socket(family, socket.SOCK_DGRAM) as udp,
        ):
            udp.connect((address, 1))
            found.add(udp.getsockname()[0])
    return sorted(found)


def is_this_host(host: str) -> bool:
    """A host connects to one of its own addresses from that same address."""
    own = source_addresses([host])
    return any(one in own or is_loopback(one) for one in cached_addresses(host))
