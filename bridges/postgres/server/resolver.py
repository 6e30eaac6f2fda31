"""Resolve the host names of PostgreSQL servers before calling the driver.

libpq would resolve them while the driver holds the GIL, so an unresponsive DNS server
would block every thread of the daemon. The addresses are therefore passed in
`hostaddr`. `host` is still passed, because certificate verification and the password
file use it.
"""

import time
from collections.abc import Iterator, Mapping

from regnal.bridges.dns import cached_addresses, find_addresses, wait_for_addresses
from regnal.bridges.postgres.pgdata.connection_string import (
    DEFAULTS,
    Parameters,
    is_socket_directory,
    split_hosts,
)
from regnal.messages.base import Seconds

CACHED_LOOKUP_TIMEOUT: Seconds = 1.0
"""Time to wait for DNS if a previous result is cached. A lookup normally takes
milliseconds.
"""


def with_addresses(parameters: Mapping[str, str], timeout: Seconds) -> Parameters:
    """Return the connection parameters with `hostaddr` added, so that libpq needs no
    DNS lookup.

    A name with several addresses is expanded to one host per address, which libpq tries
    in order. Raises OSError if no name can be resolved in time.
    """
    host = parameters.get("host", "")
    if not host or parameters.get("hostaddr"):
        return dict(parameters)
    servers = split_hosts(host, parameters.get("port") or DEFAULTS["port"])
    if all(is_socket_directory(name) for name, _ in servers):
        return dict(parameters)
    found = tuple(_resolve_servers(servers, time.monotonic() + timeout))
    hosts, addresses, ports = zip(*found, strict=True)
    return {
        **parameters,
        "host": ",".join(hosts),
        "hostaddr": ",".join(addresses),
        "port": ",".join(ports),
    }


def _resolve_servers(
    servers: tuple[tuple[str, str], ...], deadline: float
) -> Iterator[tuple[str, str, str]]:
    """Yield the host, address and port of each endpoint. Raises OSError if no host can
    be resolved.
    """
    problem: OSError | None = None
    has_resolved = False
    for host, port in servers:
        try:
            is_name = bool(host) and not is_socket_directory(host)
            addresses = _resolve(host, deadline) if is_name else ("",)
        except OSError as error:
            problem = error
            continue
        has_resolved = True
        yield from ((host, address, port) for address in addresses)
    if problem is not None and not has_resolved:
        raise problem


def _resolve(host: str, deadline: float) -> tuple[str, ...]:
    """Resolve a host name, and use the cached addresses if DNS does not respond. Raises
    OSError.
    """
    timeout = deadline - time.monotonic()
    if host == "localhost":  # does not move, and a primary is probed every second
        return find_addresses(host, timeout)
    if cached_addresses(host):
        timeout = min(timeout, CACHED_LOOKUP_TIMEOUT)
    return wait_for_addresses(host, timeout, strict=True)
