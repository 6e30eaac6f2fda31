"""`--dcs-url`: a store named on the command line instead of in a file."""

from typing import Any
from urllib.parse import urlsplit

from regnal.bridges.schema.addresses import HostPort
from regnal.configuration.stores import STORES
from regnal.messages.frozen import frozen

_DEFAULT_SECTION = "etcd"


@frozen
class NamedStore:
    section: str
    options: dict[str, Any]
    namespace: str | None
    """None: the URL has no path, the configured namespace stays."""


def parse_dcs_url(text: str) -> NamedStore:
    """`[scheme://]host[:port][/namespace]`; without scheme the port decides.

    ValueError says what is wrong.
    """
    # The library knows no schemes with an underscore.
    scheme, _, rest = text.rpartition("://")
    parts = urlsplit(f"//{rest}")
    host = parts.hostname or "127.0.0.1"
    try:
        port = parts.port
    except ValueError as error:
        raise ValueError(f"{text!r} has no usable port: {error}") from error
    ports = {name: store.port for name, store in STORES.items() if store.port}
    if scheme:
        section = scheme.lower()
    else:
        section = next((n for n in ports if ports[n] == port), _DEFAULT_SECTION)
    if section not in ports:
        known = ", ".join(ports)
        raise ValueError(f"Unknown dcs scheme: {section} (known are {known})")
    address = HostPort(host, port or ports[section])
    namespace = parts.path.strip("/") or None
    return NamedStore(section, STORES[section].options_of_url(address), namespace)
