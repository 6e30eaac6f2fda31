"""The lines of pg_hba.conf, read as PostgreSQL does, and those by which the daemon itself
gets in.

Whoever writes these lines thinks of applications.  Without one for the daemon it would be
blind, and could not even mend them (WAIT-07); so ours are added where none lets us in.
(PostgreSQL manual, 21.1 "The pg_hba.conf File".)
"""

import getpass
import ipaddress
import re
from collections.abc import Iterator, Sequence

from regnal.bridges.postgres.disk.conninfo import (
    Account,
    credentials_of,
    local_parameters,
)
from regnal.bridges.postgres.guc.values import as_text, parse_boolean
from regnal.bridges.postgres.programs.options import PostgresOptions
from regnal.bridges.postgres.server.accounts import quote_identifier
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
REPLICATION = "replication"
ACCOUNTS: tuple[Account, ...] = ("superuser", "replication")

_WORD = re.compile(r'(?:"(?:[^"]|"")*"|[^\s,"#])+')
_FIELD = re.compile(rf"{_WORD.pattern}(?:,[\s,]*{_WORD.pattern})*")


class UnusableLine(ValueError):
    """PostgreSQL would not load the file for this line."""


@frozen
class Line:
    kind: str
    databases: tuple[str, ...]
    """Words as they are written, quotes included: a quoted keyword is a plain name."""

    users: tuple[str, ...]
    address: str
    """Empty for sockets; a network with its mask, a name or a keyword."""

    method: str
    options: tuple[str, ...] = ()


@frozen
class Way:
    """One connection of the daemon to its own server."""

    account: Account
    user: str
    database: str
    """`replication` for the protocol of that name."""

    address: str | None
    """None: by a socket.  Else where it comes from, or a name."""

    uses_ssl: bool
    has_password: bool

    @property
    def line(self) -> str | None:
        """What lets it in and nobody else; None: there is none without a password."""
        user = quote_identifier(self.user)
        database = REPLICATION if self.account == "replication" else "all"
        if self.has_password:
            method = "md5"  # it takes SCRAM, too, where the password is kept as that
        elif self.address is None and self.user == getpass.getuser():
            method = "peer"
        else:
            return None
        if self.address is None:
            return f"local {database} {user} {method}"
        return f"host {database} {user} samehost {method}"


def parse_line(text: str) -> Line | None:
    """None: a comment, or an include.  Raises UnusableLine."""
    fields = [
        tuple(_WORD.findall(field)) for field in _FIELD.findall(_without_comment(text))
    ]
    if not fields or fields[0][0] in INCLUDES:
        return None
    kind = fields[0][0]
    if kind not in KINDS:
        raise UnusableLine(f"{kind} is no kind of connection")
    wanted = 4 if kind == "local" else 5
    if len(fields) < wanted:
        raise UnusableLine("something is missing at its end")
    _, databases, users, *rest = fields
    address = "" if kind == "local" else _read_address(rest)
    if not rest:
        raise UnusableLine("it has no method")
    method = rest[0][0]
    if method not in METHODS:
        raise UnusableLine(f"{method} is no method")
    options = tuple(word for field in rest[1:] for word in field)
    return Line(kind, databases, users, address, method, options)


def with_own_lines(
    lines: Sequence[str], options: PostgresOptions
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The lines with ours where none lets us in, and what was added.  Raises
    UnusableLine."""
    added: list[str] = []
    text = "\n".join(lines).replace("\\\n", " ")
    result = text.split("\n") if text else []
    for way in own_ways(options):
        parsed = [parse_line(line) for line in result]
        decides = next(
            ((i, line) for i, line in enumerate(parsed) if line and _fits(line, way)),
            None,
        )
        if way.line is None or (decides is not None and _lets_in(decides[1], way)):
            continue
        # Behind all others, or else just before the one that keeps us out.
        result.insert(len(result) if decides is None else decides[0], way.line)
        added.append(way.line)
    return (tuple(result) if added else tuple(lines)), tuple(added)


def own_ways(options: PostgresOptions) -> Iterator[Way]:
    given = {name.lower(): value for name, value in options.parameters.items()}
    server_has_ssl = parse_boolean(as_text(given.get("ssl")) or "off") or False
    for account in ACCOUNTS:
        where = local_parameters(options, account, libpq_version=0)
        host = where.get("hostaddr") or where.get("host", "/")
        credentials = credentials_of(options, account)
        yield Way(
            account=account,
            user=credentials.username or getpass.getuser(),
            database=REPLICATION if account == "replication" else where["dbname"],
            address=None if host.startswith(("/", "@")) else host,
            uses_ssl=server_has_ssl and where.get("sslmode") != "disable",
            has_password=bool(credentials.password),
        )


def _lets_in(line: Line, way: Way) -> bool:
    """As far as can be told: whether the password is right, only the server knows."""
    if line.method in ("peer", "ident") and line.kind == "local":
        is_mapped = any(option.startswith("map=") for option in line.options)
        return is_mapped or way.user == getpass.getuser()
    return line.method != "reject"


def _fits(line: Line, way: Way) -> bool:
    """Whether the line surely decides about this connection."""
    if (line.kind == "local") != (way.address is None):
        return False
    if line.kind in ("hostssl", "hostnossl") and way.uses_ssl != (
        line.kind == "hostssl"
    ):
        return False
    if line.kind == "hostgssenc":
        return False
    return (
        any(_is_database(word, way) for word in line.databases)
        and any(word == "all" or _name(word) == way.user for word in line.users)
        and (way.address is None or _comes_from(way.address, line.address))
    )


def _is_database(word: str, way: Way) -> bool:
    if way.account == "replication":
        return word == REPLICATION
    if word == "sameuser":
        return way.user == way.database
    return word == "all" or (word != REPLICATION and _name(word) == way.database)


def _comes_from(host: str, address: str) -> bool:
    if address in ("all", "samehost", "samenet") or address == host:
        return True
    try:
        network = ipaddress.ip_network(address, strict=False)
        own = ipaddress.ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:  # a name, of which nobody knows without asking
        return False
    return own in network


def _read_address(rest: list[tuple[str, ...]]) -> str:
    """Take the address, and its mask, from the beginning of `rest`."""
    address = _name(rest.pop(0)[0])
    if "/" in address:
        return _network(address)
    try:
        ipaddress.ip_address(address)
    except ValueError:
        return address
    if not rest:
        raise UnusableLine("it has an address without a mask")
    return _network(f"{address}/{rest.pop(0)[0]}")


def _network(text: str) -> str:
    address, _, mask = text.partition("/")
    try:
        if ":" in mask:  # a mask of IPv6, which the library does not read
            mask = str(int(ipaddress.IPv6Address(mask)).bit_count())
        return str(ipaddress.ip_network(f"{address}/{mask}", strict=False))
    except ValueError as error:
        raise UnusableLine(f"{text} is no network") from error


def _name(word: str) -> str:
    return word[1:-1].replace('""', '"') if word.startswith('"') else word


def _without_comment(text: str) -> str:
    quoted = False
    for position, character in enumerate(text):
        if character == '"':
            quoted = not quoted
        elif character == "#" and not quoted:
            return text[:position]
    return text
