"""Discover etcd servers through DNS SRV records (RFC 2782)."""

from importlib import import_module
from importlib.util import find_spec
from typing import Any, NamedTuple

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.extras import install_command
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

SERVICES = (
    "_etcd-client-ssl",
    "_etcd-client",
    "_etcd-ssl",
    "_etcd",
    "_etcd-server-ssl",
    "_etcd-server",
)
"""Service names, queried in this order until one has records (docs/wire-contract.md,
section 3.1).
"""


class SrvServers(NamedTuple):
    urls: tuple[str, ...]
    are_peers: bool
    """True if the URLs are etcd peer URLs, whose `/members` endpoint lists the client
    URLs.
    """


@frozen
class SrvDomain:
    name: str
    suffix: str | None
    """A suffix of the service name that selects one of several clusters in the domain."""

    def services(self) -> tuple[str, ...]:
        suffix = f"-{self.suffix}" if self.suffix else ""
        return tuple(f"{service}{suffix}._tcp.{self.name}" for service in SERVICES)

    def look_up(self, timeout: Seconds, resolver: Any = None) -> SrvServers:
        """Query the SRV records. The result is empty if there are none or DNS does not
        respond.

        If `resolver` is None, use the host's resolv.conf.
        """
        require_resolver(self.name)
        # Import on demand: dnspython needs 3 MiB, and few clusters use SRV records.
        dns_error: Any = import_module("dns.exception").DNSException
        resolver = resolver or import_module("dns.resolver").Resolver()
        for service, query_name in zip(SERVICES, self.services(), strict=True):
            try:
                response = resolver.resolve(query_name, "SRV", lifetime=timeout)
            except dns_error:
                continue
            protocol = "https" if service.endswith("-ssl") else "http"
            records = sorted(response, key=lambda each: (each.priority, -each.weight))
            urls = tuple(
                f"{protocol}://{each.target.to_text(omit_final_dot=True)}:{each.port}"
                for each in records
            )
            return SrvServers(urls, "-server" in service)
        return SrvServers((), False)


def require_resolver(name: str) -> None:
    """Raise DCSMisconfigured if dnspython is not installed."""
    if find_spec("dns") is None:
        raise DCSMisconfigured(
            f"srv: {name!r}: needs the Python package dnspython: "
            f"{install_command('etcd3')}"
        )
