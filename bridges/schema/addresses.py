"""Parse configured hosts and ports. IPv6 addresses may be written with or without
brackets.
"""

import ipaddress
import re
from urllib.parse import quote

from regnal.messages.frozen import frozen


@frozen
class HostPort:
    host: str
    """The host, without brackets. An empty string or `*` means all addresses."""

    port: int

    def __str__(self) -> str:
        return f"{bracket_ipv6(self.host)}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        return self.host in WILDCARDS


WILDCARDS = frozenset({"", "*", "0.0.0.0", "::"})  # noqa: S104 - compared with, never bound


def bracket_ipv6(host: str) -> str:
    """Enclose an IPv6 address in brackets, as URLs require. Return other hosts
    unchanged.
    """
    return f"[{host}]" if ":" in host else host


def postgres_url(address: HostPort, database: str) -> str:
    """Return a URL for a member key. Only the characters that would break the URL are
    encoded, because Patroni's readers may take the name literally.
    """
    path = re.sub(r"[%?#\x00-\x1f]", lambda found: quote(found[0]), database)
    return f"postgres://{address}/{path}"


def parse_port(text: str) -> int:
    """Parse a port from 1 to 65535. Raise ValueError with the reason if it is invalid."""
    if not (text.isascii() and text.isdigit()) or not 0 < int(text[:6]) < 65536:
        raise ValueError(f"{text!r} is not a port between 1 and 65535")
    return int(text)


def parse_address(text: str, default_port: int | None = None) -> HostPort:
    """Parse `host:port`, `[::1]:port`, `::1:port`, `*:port` or `:port`.

    The port may be omitted if there is a default, in which case an IPv6 address needs
    brackets. Raise ValueError with the reason if the text is invalid.
    """
    if "@" in text:
        raise ValueError("a user name or password is not allowed in an address")
    host, port = _split(text.strip(), default_port)
    host = host.removeprefix("[").removesuffix("]")
    if any(letter.isspace() or letter in "[]/@," for letter in host):
        raise ValueError(f"{host!r} is not a host")
    return HostPort(host, parse_port(port))


def format_addresses(hosts: tuple[str, ...], port: int) -> str:
    """Format hosts and a port in the notation that `parse_addresses` reads."""
    return f"{','.join(map(bracket_ipv6, hosts))}:{port}"


def parse_addresses(
    text: str, default_port: int | None = None
) -> tuple[tuple[str, ...], int]:
    """Parse `addr[,addr...]:port` into the hosts, without brackets, and their common
    port. The port may be repeated after each host.
    """
    *others, last = text.split(",")
    final = parse_address(last, default_port)
    hosts = [
        part.strip().removesuffix(f":{final.port}").removeprefix("[").removesuffix("]")
        for part in others
    ]
    hosts.append(final.host)
    for host in hosts[:-1]:
        if not host or any(letter.isspace() or letter in "[]/@" for letter in host):
            raise ValueError(f"{host!r} is not a host")
    return tuple(hosts), final.port


def _split(text: str, default_port: int | None) -> tuple[str, str]:
    if text.endswith("]") or ":" not in text:
        if default_port is None:
            raise ValueError("the port is missing")
        return text, str(default_port)
    host, _, port = text.rpartition(":")
    return host, port


def parse_ip_address(
    address: str,
) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP address without its zone, or return None. IPv4-mapped addresses from
    a dual-stack listener become IPv4.
    """
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return None
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.ipv4_mapped is not None:
        return parsed.ipv4_mapped
    return parsed


def is_loopback(host: str) -> bool:
    address = parse_ip_address(host)
    return host == "localhost" or (address is not None and address.is_loopback)
