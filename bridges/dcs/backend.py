"""Static descriptions of DCS backends: their options and properties, without any client
code.

Each backend's package defines its own description. `regnal.configuration.dcs_types` lists
them all.
"""

from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any, Literal, NamedTuple
from urllib.parse import urlsplit

from regnal.bridges.schema.addresses import HostPort, parse_address
from regnal.bridges.schema.types import (
    Items,
    Node,
    Option,
    Section,
    Text,
)
from regnal.messages.frozen import frozen


@frozen
class BackendModule:
    """The module that implements a backend. It is imported only if that backend is
    configured.
    """

    module: str
    extra: str
    """The package extra that installs the backend's libraries."""

    required_modules: tuple[str, ...] = ()
    """Top-level modules that the backend requires and the extra installs."""


def configured_servers(options: Mapping[str, Any], port: int | None) -> list[HostPort]:
    """Return the servers listed in `url`, `proxy`, `host` or `hosts`.

    `port` is the default port, which the `port` option overrides. Raise ValueError for
    an invalid address.
    """
    port = options.get("port") or port
    if port is None:
        return []
    for name in ("url", "proxy"):
        if name in options:
            return [_parse_url(options[name], port)]
    hosts = [options["host"]] if "host" in options else options.get("hosts", ())
    return [
        _parse_url(text, port) if "://" in text else parse_address(text, port)
        for text in hosts
    ]


def _parse_url(url: str, port: int) -> HostPort:
    parts = urlsplit(url if "://" in url else f"http://{url}")
    if parts.hostname is None:
        raise ValueError(f"{url!r} has no host")
    return HostPort(parts.hostname, parts.port or port)


def _as_host(address: HostPort) -> dict[str, Any]:
    return {"host": str(address)}


class BackendBehavior(NamedTuple):
    """The behavior of a backend that is visible to daemons, as modeled by the
    simulator.

    In a backend whose keys never expire on their own, each member counts the `ttl` from
    the last change that it observed. This is equivalent to a key that expires slightly
    late.
    """

    has_one_lease: bool = False
    """True if all keys of a daemon expire together, so that renewing the member key
    also renews the leader key.
    """

    restarts_leases: bool = False
    """True if all leases are extended by a full `ttl` when the DCS elects a new leader
    of its own.
    """

    has_identity: bool = False
    """True if the DCS can be distinguished from another DCS, or from itself before it
    lost keys.
    """

    keeps_members: bool = False
    """True if a member key persists after its daemon has exited, and a lease after it has expired."""


class InvalidPaths(NamedTuple):
    """The key paths that a DCS cannot store or list."""

    pattern: str
    """A regular expression that is found in such a path, if a slash is appended."""

    remedy: str


@frozen
class DCSBackend:
    """The static description of one DCS backend."""

    section: Section
    """The schema of the backend's configuration section."""

    bridge: BackendModule

    addresses: tuple[str, ...] = ()
    """The options that locate the DCS, at least one of which must be set."""

    port: int | None = None
    """The default server port. If None, there is no default, and `--dcs-url` cannot
    select this backend.
    """

    servers: Callable[[Mapping[str, Any], int | None], list[HostPort]] = (
        configured_servers
    )
    """A function of the options and the default port that returns the servers to probe
    for reachability.
    """

    options_from_url: Callable[[HostPort], dict[str, Any]] = _as_host
    """A function that converts the address in `--dcs-url` to options."""

    files: tuple[str, ...] = ()
    """Options that name a file which must exist."""

    former_names: Mapping[str, str] = field(default_factory=dict)
    """Former option names, mapped to their current names."""

    namespace: str = "service"
    """The default value of `namespace`."""

    invalid_paths: InvalidPaths | None = None
    """None if a key can have any path."""

    variable_prefix: str = "PATRONI_"
    """Prefix of the backend's environment variables. It is `REGNAL_` if Patroni lacks
    the backend.
    """

    reloadable: frozenset[str] = frozenset()
    """Options that a reload applies. All others require a restart of the daemon."""

    is_observable: bool = False
    """True if the backend's package has a `reader` module for `regnal observe`."""

    behavior: BackendBehavior = field(default_factory=BackendBehavior)

    supports_takeover: bool = False
    """True if `leader` and `sync` can be changed atomically, as `takeover_after` requires."""

    takeover_protocol: int = 0
    """The `PROTOCOL` that every member needs for that change to be atomic."""

    new_cluster_mode: Literal["on", "quorum"] = "quorum"
    """The `synchronous_mode` of a new cluster whose file chooses none."""

    secret_option: str | None = None
    """The option with the secret that signs heartbeats, if the DCS cannot keep a secret."""


TEXT = Option(Text())
PASSWORD = Option(Text(), secret=True)
TEXT_LIST = Items(TEXT, from_text=True)
TLS: dict[str, Node] = {
    "cacert": Option(
        Text(), description="The CA certificate file for verifying the server."
    ),
    "cert": Option(
        Text(),
        description="The client certificate file. It must include the key unless `key` is set.",
    ),
    "key": Option(
        Text(), description="The private key file of the client certificate."
    ),
}
