"""What the sections `zookeeper` and `exhibitor` have in common: where servers are."""

from collections.abc import Mapping
from dataclasses import field
from typing import NamedTuple
from urllib.parse import urlsplit

from kazoo.security import ACL

from regnal.bridges.dcs.options import Section
from regnal.bridges.renewed_context import RenewedContext
from regnal.messages.frozen import frozen

ZOOKEEPER_PORT = 2181


class Server(NamedTuple):
    host: str
    """Without brackets."""

    port: int

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"


@frozen
class ZooKeeperSettings:
    section: str
    servers: tuple[Server, ...]
    """Of ZooKeeper or, with the section `exhibitor`, of Exhibitor."""

    root: str = ""
    """The path that all our paths begin with ("chroot"): `/apps`, or empty."""

    tls: RenewedContext | None = None
    acl: tuple[ACL, ...] | None = None
    """Of the nodes that we make; None: everybody may do everything."""

    auth: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """Schemes with their credentials."""

    sasl: Mapping[str, str] | None = field(default=None, repr=False)


def server_in(section: Section, text: str, port: int) -> Server:
    """From `host`, `host:port` or `[address]:port`."""
    try:
        parts = urlsplit(f"//{text}")
        host, port = parts.hostname or "", parts.port or port
    except ValueError as error:
        raise section.wrong("hosts", text, str(error)) from None
    if not host or parts.path or "@" in text:
        raise section.wrong("hosts", text, "expected host or host:port")
    return Server(host, port)
