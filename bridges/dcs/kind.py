"""What there is to know of a kind of store, but how to speak to it.

Each store says it in its folder; `regnal.configuration.stores` names them all.
"""

from collections.abc import Callable, Mapping
from dataclasses import field
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from regnal.bridges.schema.addresses import HostPort, parse_address
from regnal.bridges.schema.kinds import (
    Items,
    Node,
    Option,
    Section,
    Text,
)
from regnal.messages.frozen import frozen


@frozen
class StoreBridge:
    """The code that speaks to a store; it is loaded only where that store is chosen."""

    module: str
    extra: str
    """The optional extra of the package that brings its libraries."""

    needs: tuple[str, ...] = ()
    """Top-level modules that the extra installs and the store cannot do without."""


def written_servers(options: Mapping[str, Any], port: int | None) -> list[HostPort]:
    """The servers that `url`, `proxy`, `host` or `hosts` name; `port` is that of an
    address without one, unless the option `port` says otherwise.

    Raises ValueError for an address that cannot be read.
    """
    port = options.get("port") or port
    if port is None:
        return []
    for name in ("url", "proxy"):
        if name in options:
            return [_of_url(options[name], port)]
    hosts = [options["host"]] if "host" in options else options.get("hosts", ())
    return [
        _of_url(text, port) if "://" in text else parse_address(text, port)
        for text in hosts
    ]


def _of_url(url: str, port: int) -> HostPort:
    parts = urlsplit(url if "://" in url else f"http://{url}")
    if parts.hostname is None:
        raise ValueError(f"{url!r} has no host")
    return HostPort(parts.hostname, parts.port or port)


def _as_host(address: HostPort) -> dict[str, Any]:
    return {"host": str(address)}


class StoreConduct(NamedTuple):
    """How it behaves, as far as daemons notice: simulated clusters go by it.

    Where a key never ends by itself, each member counts from the last change that it saw;
    that comes to the same as a key which ends a moment late.
    """

    has_one_lease: bool = False
    """Whether all keys that a daemon has written end together, so that each heartbeat of
    its member prolongs the leader key, too."""

    begins_leases_anew: bool = False
    """Whether they all last for another ttl when the store itself has a new leader."""

    says_who_it_is: bool = False
    """Whether it can be told from another one, or from itself before it lost keys."""

    keeps_members: bool = False
    """Whether the key of a member outlives its daemon."""


@frozen
class StoreKind:
    """What there is to know of one kind of store."""

    section: Section
    """Its options."""

    bridge: StoreBridge

    addresses: tuple[str, ...] = ()
    """Options that say where the store is: one of them must be written."""

    port: int | None = None
    """Where its servers listen unless something else is written.  None: there is no
    such port, and `--dcs-url` cannot name the store."""

    servers: Callable[[Mapping[str, Any], int | None], list[HostPort]] = written_servers
    """From the options and the port above: whom to ask whether the store is there."""

    options_of_url: Callable[[HostPort], dict[str, Any]] = _as_host
    """The options that stand for the address in a `--dcs-url`."""

    files: tuple[str, ...] = ()
    """Options that name a file which must be there."""

    former_names: Mapping[str, str] = field(default_factory=dict)
    """Of options, and what they are called today."""

    namespace: str = "service"
    """Where the keys are unless `namespace` is written."""

    variables: str = "PATRONI_"
    """What the names of its variables begin with: `REGNAL_` if the peer lacks it."""

    changeable: frozenset[str] = frozenset()
    """Options that a reload changes; the others stay until the daemon is restarted."""

    is_observable: bool = False
    """Whether the bridge's folder has a `reader`, for `regnal observe`."""

    conduct: StoreConduct = field(default_factory=StoreConduct)

    takes_over: bool = False
    """Whether `leader` and `sync` change in one transaction (`takeover_after`)."""


TEXT = Option(Text())
PASSWORD = Option(Text(), secret=True)
TEXT_LIST = Items(TEXT, from_text=True)
TLS: dict[str, Node] = {
    "cacert": Option(
        Text(), does="Who vouches for the server: a file of certificates."
    ),
    "cert": Option(
        Text(), does="Our certificate, a file; with its key where `key` names none."
    ),
    "key": Option(Text(), does="The key of our certificate, a file."),
}
