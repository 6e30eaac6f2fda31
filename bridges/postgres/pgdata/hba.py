"""Interpret pg_hba.conf lines, and add those that the daemon needs for its own connections.

Configured lines often cover only applications. Without a line of its own, the daemon could
not monitor the server (WAIT-07). This parser never decides whether a line is valid; see
`authentication_check`. (PostgreSQL manual, "The pg_hba.conf File".)
"""

import contextlib
import getpass
import ipaddress
import os
import pwd
import re
import socket
from collections.abc import Iterator, Sequence

from regnal.bridges.postgres.guc.values import as_text, parse_boolean
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import (
    Account,
    credentials_of,
    local_parameters,
)
from regnal.bridges.postgres.server.roles import quote_identifier
from regnal.messages.frozen import frozen

KINDS = ("local", "host", "hostssl", "hostnossl", "hostgssenc", "hostnogssenc")
INCLUDES = ("include", "include_if_exists", "include_dir")
METHODS = frozenset(
    [
        "trust",
        "reject",
        "scram-sha-256",
        "md5",
        "password",
        "gss",
        "sspi",
        "ident",
        "peer",
        "ldap",
        "radius",
        "cert",
        "pam",
        "bsd",
        "oauth",
    ]
)
LOOPBACK_NETWORKS = ("127.0.0.1/32", "::1/128")
REPLICATION = "replication"
ACCOUNTS: tuple[Account, ...] = ("superuser", "replication")

_WORD = re.compile(r'(?:"(?:[^"]|"")*"|[^\s,"#])+')
_FIELD = re.compile(rf"{_WORD.pattern}(?:,[\s,]*{_WORD.pattern})*")


class UnparsableLine(ValueError):
    """This parser cannot interpret the line. PostgreSQL might still accept it."""


@frozen
class HbaRule:
    kind: str
    databases: tuple[str, ...]
    """Database names as written, including quotes, because a quoted keyword is a plain
    name.
    """

    users: tuple[str, ...]
    address: str
    """Client address: a network with its mask, a host name or a keyword. Empty for Unix
    sockets.
    """

    method: str
    options: tuple[str, ...] = ()


@frozen
class DaemonConnection:
    """One kind of connection from the daemon to the local server."""

    account: Account
    user: str
    database: str
    """Database name, or `replication` for a replication connection."""

    address: str | None
    """Client address or host name, or None for a Unix socket."""

    uses_ssl: bool
    has_password: bool

    @property
    def line(self) -> str | None:
        """Return a pg_hba.conf line that admits only this account, or None if there is
        no password and peer authentication is impossible.
        """
        user = quote_identifier(self.user)
        database = REPLICATION if self.account == "replication" else "all"
        if self.has_password:
            method = "md5"  # also uses SCRAM if the password is stored that way
        elif self.address is None and self.user == getpass.getuser():
            method = "peer"
        else:
            return None
        if self.address is None:
            return f"local {database} {user} {method}"
        return f"host {database} {user} samehost {method}"


def parse_line(text: str) -> HbaRule | None:
    """Parse a line. Return None for a comment or an include directive. Raises
    UnparsableLine.
    """
    fields = [
        tuple(_WORD.findall(field)) for field in _FIELD.findall(_without_comment(text))
    ]
    if not fields or fields[0][0] in INCLUDES:
        return None
    kind = _unquote(fields[0][0])
    if kind not in KINDS:
        raise UnparsableLine(f"invalid connection type {kind}")
    min_fields = 4 if kind == "local" else 5
    if len(fields) < min_fields:
        raise UnparsableLine("the line has too few fields")
    _, databases, users, *rest = fields
    address = "" if kind == "local" else _read_address(rest)
    if not rest:
        raise UnparsableLine("the authentication method is missing")
    method = _unquote(rest[0][0])
    if method not in METHODS:
        raise UnparsableLine(f"invalid authentication method {method}")
    options = tuple(_unquote(word) for field in rest[1:] for word in field)
    return HbaRule(kind, databases, users, address, method, options)


def split_records(lines: Sequence[str]) -> tuple[str, ...]:
    """Split pg_hba.conf lines into records. A record that is continued with a backslash
    keeps its line breaks.
    """
    if not lines:
        return ()
    text = "\n".join(lines)
    if text.rstrip("\r").endswith("\\"):
        text += "\n"  # end the continuation, or it would absorb an appended line
    return tuple(re.split(r"(?<!\\)(?<!\\\r)\n", text))


def parse_record(record: str) -> HbaRule | None:
    """Parse a pg_hba.conf record, which may span several lines. Return None for a
    comment, an include, or a record that this parser cannot read.
    """
    try:
        return parse_line(re.sub(r"\\\r?\n", "", record))
    except UnparsableLine:
        return None


def without_trust(records: Sequence[str], unless_in: Sequence[str]) -> tuple[str, ...]:
    """Return the pg_hba.conf records without their `trust` rules, except for the rules
    that are also in `unless_in`.
    """
    allowed = [parse_record(record) for record in split_records(unless_in)]
    return tuple(
        record
        for record in records
        if (line := parse_record(record)) is None
        or line.method != "trust"
        or line in allowed
    )


def trusts_local_clients(rule: HbaRule) -> bool:
    """Return True for a `trust` rule that covers the Unix socket or a loopback address."""
    return rule.method == "trust" and (
        rule.kind == "local"
        or any(_matches_address(host, rule.address) for host in ("localhost", "::1"))
    )


def operating_system_user() -> str:
    """Return the user name that libpq uses by default, and that peer authentication sees."""
    return pwd.getpwuid(os.geteuid()).pw_name


def add_daemon_rules(
    lines: Sequence[str], options: PostgresOptions
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Add the pg_hba.conf rules that the daemon needs for its own connections.

    Return a pair: the complete list of lines, and the lines that were added.
    """
    added: list[str] = []
    result = list(split_records(lines))
    for connection in daemon_connections(options):
        parsed = [parse_record(record) for record in result]
        first_match = next(
            (
                (i, line)
                for i, line in enumerate(parsed)
                if line and _matches(line, connection)
            ),
            None,
        )
        if connection.line is None or (
            first_match is not None and _admits(first_match[1], connection)
        ):
            continue
        # Insert the line just before the rule that rejects the daemon, or at the end if
        # no rule matches.
        result.insert(
            len(result) if first_match is None else first_match[0], connection.line
        )
        added.append(connection.line)
    return (tuple(result) if added else tuple(lines)), tuple(added)


def daemon_connections(options: PostgresOptions) -> Iterator[DaemonConnection]:
    configured = {name.lower(): value for name, value in options.parameters.items()}
    server_has_ssl = parse_boolean(as_text(configured.get("ssl")) or "off") or False
    for account in ACCOUNTS:
        parameters = local_parameters(options, account, libpq_version=0)
        host = parameters.get("hostaddr") or parameters.get("host", "/")
        credentials = credentials_of(options, account)
        yield DaemonConnection(
            account=account,
            user=credentials.username or getpass.getuser(),
            database=REPLICATION if account == "replication" else parameters["dbname"],
            address=None if host.startswith(("/", "@")) else host,
            uses_ssl=server_has_ssl and parameters.get("sslmode") != "disable",
            has_password=bool(credentials.password),
        )


def _admits(line: HbaRule, connection: DaemonConnection) -> bool:
    """Return True if the line admits the connection, assuming that the password is
    correct.
    """
    if line.method in ("peer", "ident") and line.kind == "local":
        is_mapped = any(option.startswith("map=") for option in line.options)
        return is_mapped or connection.user == getpass.getuser()
    return line.method != "reject"


def _matches(line: HbaRule, connection: DaemonConnection) -> bool:
    """Return True if the line is certain to match the connection."""
    if (line.kind == "local") != (connection.address is None):
        return False
    if line.kind in ("hostssl", "hostnossl") and connection.uses_ssl != (
        line.kind == "hostssl"
    ):
        return False
    if line.kind == "hostgssenc":
        return False
    return (
        any(_matches_database(word, connection) for word in line.databases)
        and any(
            word == "all" or _unquote(word) == connection.user for word in line.users
        )
        and (
            connection.address is None
            or _matches_address(connection.address, line.address)
        )
    )


def _matches_database(word: str, connection: DaemonConnection) -> bool:
    if connection.account == "replication":
        return word == REPLICATION
    if word == "sameuser":
        return connection.user == connection.database
    return word == "all" or (
        word != REPLICATION and _unquote(word) == connection.database
    )


def _matches_address(host: str, address: str) -> bool:
    if address in ("all", "samehost", "samenet") or address == host:
        return True
    network, _, mask = address.partition("/")
    client = _ip_address("127.0.0.1" if host == "localhost" else host)
    network_address = _ip_address(network)
    if (
        client is None
        or network_address is None
        or client.version != network_address.version
    ):
        return False  # host names are not resolved here
    return (int(client) ^ int(network_address)) & int(ipaddress.ip_address(mask)) == 0


def _read_address(rest: list[tuple[str, ...]]) -> str:
    """Remove the address and its mask from `rest`; return a network as `address/mask`."""
    word = rest.pop(0)[0]
    text, slash, length = _unquote(word).partition("/")
    address = _ip_address(text)
    if address is None and not slash:
        return word if text in ("all", "samehost", "samenet") else text
    mask = None
    if address is not None and slash:
        with contextlib.suppress(ValueError):
            mask = ipaddress.ip_network((address, int(length)), strict=False).netmask
    elif rest:
        mask = _ip_address(_unquote(rest.pop(0)[0]))
    if mask is None:
        raise UnparsableLine(f"{word} is not a network with a valid mask")
    return f"{address}/{mask}"


def _ip_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Read a numeric address with the C library, as PostgreSQL does: `127.1` is valid."""
    try:
        found = socket.getaddrinfo(text.encode(), None, flags=socket.AI_NUMERICHOST)
        return ipaddress.ip_address(found[0][4][0])
    except OSError, ValueError:
        return None


def _unquote(word: str) -> str:
    """Remove the quotes, which can enclose any part of a word."""
    return re.sub(r'"((?:[^"]|"")*)"', lambda part: part[1].replace('""', '"'), word)


def _without_comment(text: str) -> str:
    quoted = False
    for position, character in enumerate(text):
        if character == '"':
            quoted = not quoted
        elif character == "#" and not quoted:
            return text[:position]
    return text
