"""Maintain the password file, which passes passwords to PostgreSQL and its tools
without exposing them.

One file serves the WAL receiver, pg_basebackup, pg_rewind and the administrator's
scripts, so it always contains every account that they might use (PostgreSQL manual,
33.16 "The Password File"). The file can be the user's own `~/.pgpass`, or be shared by
the members on a host, so each member replaces only the lines between its own two
comments.
"""

import errno
import logging
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import field
from pathlib import Path
from urllib.parse import quote

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, replace_file
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.connection_string import (
    is_socket_directory,
    split_hosts,
)
from regnal.bridges.postgres.pgdata.conninfo import (
    KEYWORD_MIN_VERSIONS,
    Account,
    credentials_of,
    local_parameters,
    sslpassword_of,
)
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

ACCOUNTS: tuple[Account, ...] = ("replication", "rewind", "superuser")


@frozen
class PassfileEntry:
    """The password of one user on one host. An empty host, port or user name matches
    any value.
    """

    host: str
    port: str
    username: str
    password: str = field(repr=False)


def needs_passfile(options: PostgresOptions) -> bool:
    """Return True if any account has a password. Kerberos, certificates and trust need
    no password file.
    """
    return any(credentials_of(options, account).password for account in ACCOUNTS)


def write_passfile(
    options: PostgresOptions,
    upstream: Upstream | None,
    account: Account = "replication",
    *,
    local: bool = False,
) -> dict[str, str]:
    """Write the passwords for the upstream server and, if `local` is True, for the
    local server.

    Return the environment variables with which a program that connects as `account`
    finds them. The result is empty if no password is configured. Raises OperationError.
    """
    environment: dict[str, str] = {}
    if needs_passfile(options):
        entries: list[PassfileEntry] = []
        if upstream is not None:
            entries += upstream_entries(options, upstream)
        if local:
            entries += local_entries(options)
        with _io_errors(options.pgpass):
            text = _merge_with_existing(options, passfile_text(entries))
            replace_file(options.pgpass, text, OWNER_ONLY)
        environment["PGPASSFILE"] = str(options.pgpass)
    password = credentials_of(options, account).password
    if password and has_line_break(password):
        environment["PGPASSWORD"] = password
    sslpassword = sslpassword_of(credentials_of(options, account))
    if sslpassword and binary_version(options) >= KEYWORD_MIN_VERSIONS["sslpassword"]:
        # libpq has no password file or environment variable for sslpassword, but reads
        # it from a service file.
        service_file = options.pgpass.with_name(f"{options.pgpass.name}.service")
        with _io_errors(service_file):
            text = f"[{account}]\nsslpassword={sslpassword}\n"
            replace_file(service_file, text, OWNER_ONLY)
        environment |= {"PGSERVICEFILE": str(service_file), "PGSERVICE": account}
    return environment


def check_passfile(options: PostgresOptions) -> None:
    """Raise OperationError if `write_passfile` would fail. The entries are not changed,
    because a running standby uses them.
    """
    if not needs_passfile(options):
        return
    with _io_errors(options.pgpass):
        replace_file(options.pgpass, read_file(options.pgpass) or "", OWNER_ONLY)
        directory = options.pgpass.resolve().parent
        if not os.access(directory, os.W_OK):
            raise OSError(errno.EACCES, os.strerror(errno.EACCES), str(directory))


def is_passfile_damaged(options: PostgresOptions) -> bool:
    """Return True if libpq cannot find this member's passwords, because the file was removed
    or overwritten, or because its mode makes libpq ignore it. A file that cannot be read
    does not count, because it would not be replaced.
    """
    if not needs_passfile(options):
        return False
    start, _ = _markers(options)
    try:
        if start not in (read_file(options.pgpass) or ""):
            return True
        return bool(options.pgpass.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO))
    except OSError:
        return False


def _markers(options: PostgresOptions) -> tuple[str, str]:
    """Return the comment lines before and after this member's entries."""
    member = quote(f"{options.scope}/{options.name}")
    return f"# Start of Regnal member {member}\n", f"# End of Regnal member {member}\n"


def _merge_with_existing(options: PostgresOptions, member_lines: str) -> str:
    """Return this member's lines followed by the file's other lines. Raises OSError.

    libpq uses the first matching line, so an outdated line further down has no effect.
    """
    start, end = _markers(options)
    others = read_file(options.pgpass) or ""
    before, _, rest = others.partition(start)
    if end in rest:
        others = before + rest.partition(end)[2]
    return start + member_lines + end + others


@contextmanager
def _io_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OperationError(
            because("IO_ERROR", path=str(path), error=str(error))
        ) from error


def upstream_entries(
    options: PostgresOptions, upstream: Upstream
) -> tuple[PassfileEntry, ...]:
    pairs = split_hosts(upstream.host, upstream.port)
    return tuple(_entries(options, pairs))


def local_entries(options: PostgresOptions) -> tuple[PassfileEntry, ...]:
    """Return the entries for the local server, for every address by which it is
    reached.
    """
    pairs = [("localhost", options.port)]
    for account in ACCOUNTS:
        # Only the host is used here, so the libpq version does not matter.
        parameters = local_parameters(options, account, libpq_version=0)
        pairs.append((parameters.get("host", "localhost"), options.port))
    return tuple(_entries(options, tuple(dict.fromkeys(pairs))))


def passfile_text(entries: Sequence[PassfileEntry]) -> str:
    lines: dict[str, None] = {}
    for entry in entries:
        if has_line_break(entry.password):
            continue  # passed in the environment instead
        if has_line_break(entry.host + entry.port + entry.username):
            # A member's address comes from the DCS and is untrusted. It must not be
            # able to inject a line that sends passwords to another host.
            logger.error(
                "Omitting address %r from the password file: it contains a line break.",
                entry.host,
            )
            continue
        for host in _host_aliases(entry.host):
            location = [host or "*", entry.port or "*", "*", entry.username or "*"]
            lines[":".join(_escape(part) for part in (*location, entry.password))] = (
                None
            )
    return "".join(f"{line}\n" for line in lines)


def has_line_break(text: str) -> bool:
    """Return True if the password files of libpq and initdb cannot hold the text."""
    return "\n" in text or "\r" in text


def _host_aliases(host: str) -> tuple[str, ...]:
    """Return the names to list for a host. libpq looks up the default socket directory
    as localhost.
    """
    return (host, "localhost") if is_socket_directory(host) else (host,)


def _escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace(":", "\\:")


def _entries(
    options: PostgresOptions, pairs: Sequence[tuple[str, str]]
) -> Iterator[PassfileEntry]:
    for host, port in pairs:
        for account in ACCOUNTS:
            credentials = credentials_of(options, account)
            if credentials.password:
                yield PassfileEntry(
                    host, port, credentials.username or "", credentials.password
                )
