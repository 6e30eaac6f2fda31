"""Side-effect-free checks of the listen addresses, the advertised addresses and DCS
connectivity.
"""

import errno
import os
import socket
from collections.abc import Iterator

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
)
from regnal.bridges.schema.addresses import HostPort, parse_address, parse_addresses
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.problems import ConfigurationProblem
from regnal.configuration.tree import Document
from regnal.messages.base import Seconds
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.open_dcs import open_dcs

CONNECT_TIMEOUT = 2.0
"""Connection timeout for one DCS address. A DCS that needs longer is too slow to use."""

_WILDCARDS = ("", "*")
_PROTECTED_PORTS = 1024

SMALLEST_ENSEMBLE = 3
"""A shorter list of servers can name proxies, or only some of the servers."""


def listen_problems(
    document: Document, *, with_postgresql: bool
) -> Iterator[ConfigurationProblem]:
    """Yield the problems with the REST API's listen addresses, and with PostgreSQL's if
    `with_postgresql` is set.
    """
    for section in ("restapi", "postgresql") if with_postgresql else ("restapi",):
        yield from listen_problems_by_host(document, section).values()


def listen_problems_by_host(
    document: Document, section: str
) -> dict[str, ConfigurationProblem]:
    """Return the problem of each host in the section's `listen` option that is in use,
    is not local or requires privileges.
    """
    hosts, port = parse_addresses(document[section]["listen"])
    found = {
        host: _listen_problem(f"{section}.listen", HostPort(host, port))
        for host in hosts
    }
    return {host: problem for host, problem in found.items() if problem is not None}


def can_listen(document: Document, section: str) -> bool:
    """Return True if at least one address in the section's `listen` option is free."""
    hosts, port = parse_addresses(document[section]["listen"])
    return any(None in _bind_errors(HostPort(host, port)) for host in hosts)


def _bind_errors(address: HostPort) -> list[OSError | None]:
    """Try to bind each IP address of the host. Return the errors, with None for success."""
    try:
        found = socket.getaddrinfo(
            None if address.host in _WILDCARDS else address.host,
            address.port,
            type=socket.SOCK_STREAM,
            flags=socket.AI_PASSIVE,
        )
    except OSError as error:
        return [error]
    errors: list[OSError | None] = []
    for family, kind, protocol, _, sockaddr in found:
        try:
            with socket.socket(family, kind, protocol) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                if family == socket.AF_INET6:
                    probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                probe.bind(sockaddr)
        except OSError as error:
            errors.append(error)
        else:
            errors.append(None)
    return errors


def _listen_problem(path: str, address: HostPort) -> ConfigurationProblem | None:
    errors = _bind_errors(address)
    for error in filter(None, errors):
        if isinstance(error, socket.gaierror):
            reason = f"{address} could not be resolved: {error.strerror}"
            return ConfigurationProblem(path, reason, "use an address of this host")
        # A name such as localhost may have an IPv6 address that this host lacks.
        if error.errno == errno.EADDRNOTAVAIL and None in errors:
            continue
        if (problem := _bind_problem(path, address, error)) is not None:
            return problem
    return None


def _bind_problem(
    path: str, address: HostPort, error: OSError
) -> ConfigurationProblem | None:
    if error.errno == errno.EADDRINUSE:
        return ConfigurationProblem(
            path,
            f"{address} is in use by another program",
            "stop it (`ss -ltnp` shows it), or choose another port",
        )
    if error.errno == errno.EADDRNOTAVAIL:
        return ConfigurationProblem(
            path,
            f"{address} is not an address of this host",
            "use a local address (`ip address` lists them), or 0.0.0.0",
        )
    if error.errno == errno.EAFNOSUPPORT:
        return None  # no IPv6 here; other addresses suffice
    if error.errno == errno.EACCES and address.port < _PROTECTED_PORTS:
        return ConfigurationProblem(
            path,
            f"this user may not listen on port {address.port}",
            f"choose a port of {_PROTECTED_PORTS} or more",
        )
    return ConfigurationProblem(
        path, f"{address}: {os.strerror(error.errno or 0)}", "change it"
    )


def connect_problems(document: Document) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each `connect_address` that other hosts cannot use, such as a
    loopback address.
    """
    for name in ("postgresql", "restapi"):
        text = document[name].get("connect_address")
        if text is None:
            continue
        host = parse_address(text, 1).host
        if host in ("", "*", "0.0.0.0", "::", "localhost", "::1") or host.startswith(  # noqa: S104 - compared with
            "127."
        ):
            yield ConfigurationProblem(
                f"{name}.connect_address",
                f"{text!r} is not reachable from other hosts",
                "use the address at which other members reach this one",
            )


def dcs_endpoints(dcs: DCSOptions) -> list[HostPort]:
    """Return the DCS endpoints that the configuration lists.

    Raise ValueError for a malformed address.
    """
    kind = DCS_TYPES[dcs.section]
    return kind.servers(dcs.options, kind.port)


def dcs_ensemble(dcs: DCSOptions) -> list[HostPort]:
    """Return the DCS servers, or nothing if the configuration does not show all of them."""
    if dcs.section == "raft":
        names = {dcs.options.get("self_addr"), *dcs.options.get("partner_addrs", ())}
        servers = [parse_address(name, None) for name in sorted(filter(None, names))]
    else:
        servers = dcs_endpoints(dcs)
    return servers if len(servers) >= SMALLEST_ENSEMBLE else []


def dcs_connection_problems(dcs: DCSOptions) -> Iterator[ConfigurationProblem]:
    """Yield the problems with the DCS.

    Invalid options and denied access are fatal, because the daemon would exit. If no
    address is reachable, the problem is not fatal, because the daemon would wait.
    """
    try:
        client = open_dcs(
            dcs.section,
            dcs.options,
            namespace=dcs.namespace,
            scope=dcs.scope,
            group=dcs.group,
            member=None,
            ttl=CONNECT_TIMEOUT,
        )
        endpoints = dcs_endpoints(dcs)
    except DCSMisconfigured as error:
        yield _fatal_dcs_problem(error)
        return
    except ValueError as error:
        yield ConfigurationProblem(dcs.section, str(error), "use the form host:port")
        return
    try:
        failures = []
        for endpoint in endpoints:
            failure = connect_failure(endpoint)
            if failure is None:
                client.read(boottime() + CONNECT_TIMEOUT)
                return
            failures.append(f"{endpoint} ({failure})")
        if failures:
            yield ConfigurationProblem(
                dcs.section,
                f"no response from {', '.join(failures)}",
                "start the DCS, or correct its address",
                is_fatal=False,
            )
    except DCSDenied as error:
        yield _fatal_dcs_problem(error)
    except DCSUnavailable:
        return  # reachable; the daemon would keep waiting
    finally:
        client.close()


def _fatal_dcs_problem(error: Exception) -> ConfigurationProblem:
    """Convert a DCS error, whose text has the form `option: reason and remedy`, to a
    problem.
    """
    option, _, reason = str(error).partition(": ")
    return ConfigurationProblem(
        option, reason, "the daemon cannot run until this is fixed"
    )


def connect_failure(
    endpoint: HostPort, timeout: Seconds = CONNECT_TIMEOUT
) -> str | None:
    """Return the reason why a TCP connection to the endpoint fails, or None if it
    succeeds.
    """
    try:
        with socket.create_connection((endpoint.host, endpoint.port), timeout):
            return None
    except OSError as error:
        return error.strerror or str(error)
