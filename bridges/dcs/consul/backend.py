"""Configuration options and properties of the Consul backend."""

from collections.abc import Mapping
from typing import Any

from regnal.bridges.dcs.backend import (
    TEXT,
    TLS,
    BackendBehavior,
    BackendModule,
    DCSBackend,
    InvalidPaths,
    configured_servers,
)
from regnal.bridges.schema.addresses import HostPort
from regnal.bridges.schema.types import (
    Boolean,
    Choice,
    HeaderValue,
    Integer,
    Items,
    Option,
    Section,
    Text,
)

_OPTIONS = Section(
    {
        "host": Option(
            Text(),
            description="The agent's address, as `host:port`. Defaults to 127.0.0.1:8500.",
        ),
        "url": Option(Text(), description="The agent's address, as a URL."),
        "port": Option(
            Integer(minimum=1, maximum=65535),
            description="The agent's port, if the address has none.",
        ),
        "scheme": Option(
            Choice(("http", "https")),
            default="http",
            description="The protocol, if the agent is not given as a URL.",
        ),
        "token": Option(
            HeaderValue(), secret=True, description="The Consul ACL token."
        ),
        "verify": Option(Boolean(), description="Verify the agent's certificate."),
        **TLS,
        "dc": Option(
            Text(), description="The datacenter. Defaults to that of the agent."
        ),
        "consistency": Option(
            Choice(("default", "consistent", "stale")),
            default="default",
            description="The consistency mode for reads.",
        ),
        "checks": Items(
            TEXT,
            default=(),
            from_text=True,
            description="Consul health checks whose failure invalidates the session.",
            risk="A failing check removes the member's key from the DCS.",
        ),
        "register_service": Option(
            Boolean(),
            default=False,
            description="Register a service, so that clients can find the primary through Consul DNS.",
        ),
        "service_tags": Items(
            TEXT,
            default=(),
            from_text=True,
            description="Additional tags for the registered service.",
        ),
        "service_check_interval": Option(
            Text(),
            default="5s",
            description="The interval of the service's health check.",
        ),
        "service_check_tls_server_name": Option(
            Text(), description="The TLS server name for the service's health check."
        ),
    }
)


def _servers(options: Mapping[str, Any], port: int | None) -> list[HostPort]:
    """Return the Consul agent's address, which defaults to the local host."""
    return configured_servers({"host": "127.0.0.1", **options}, port)


CONSUL = DCSBackend(
    _OPTIONS,
    BackendModule(
        "regnal.bridges.dcs.consul.store", "consul", required_modules=("consul",)
    ),
    is_observable=True,
    supports_takeover=True,
    behavior=BackendBehavior(restarts_leases=True),
    port=8500,
    invalid_paths=InvalidPaths(r"/\.\.?/", "do not use . or .. as a name"),
    servers=_servers,
    files=tuple(TLS),
    reloadable=frozenset(_OPTIONS.entries),
)
