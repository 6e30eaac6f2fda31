"""Find the member's own TLS files in its data directory, and mark them to be kept (RWD-22).

A rewind or a clone would replace them with the source's, whose certificate names another host.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.clone_mark import is_partial_clone
from regnal.bridges.postgres.pgdata.config_paths import assigned_values, read_file
from regnal.bridges.postgres.pgdata.data_directory import (
    is_being_rebuilt,
    reporting_errors,
)
from regnal.bridges.postgres.pgdata.hosts_file import files_of_hosts
from regnal.bridges.postgres.pgdata.kept_files import mark_kept
from regnal.bridges.postgres.pgdata.rewind_marker import has_rewind_marker
from regnal.bridges.postgres.pgdata.staging import CLUSTER_ENTRY
from regnal.bridges.postgres.server.postmaster import config_file
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF

SERVER_PARAMETERS = (
    "ssl_ca_file",
    "ssl_cert_file",
    "ssl_crl_dir",
    "ssl_crl_file",
    "ssl_dh_params_file",
    "ssl_key_file",
)
SERVER_DEFAULTS = ("server.crt", "server.key")
CLIENT_KEYWORDS = ("sslcert", "sslcrl", "sslcrldir", "sslkey", "sslrootcert")

HASHED_CRL = "*.r[0-9]*"
"""The names under which OpenSSL looks for revocation lists in a directory, usually links."""


def mark_tls_files(options: PostgresOptions) -> None:
    """Mark the TLS files before a rewind or a rebuild. Raises OperationError.

    After an interrupted one, only its marks count. Any other file may be a partial copy of the
    source's.
    """
    with reporting_errors(options.data_dir):
        if (
            has_rewind_marker(options)
            or is_partial_clone(options)
            or is_being_rebuilt(options)
        ):
            return
        for name in find_tls_files(options):
            mark_kept(options.data_dir, name)


def find_tls_files(options: PostgresOptions) -> set[Path]:
    """Return the relative names of the TLS files and of the links to them. Raises OSError."""
    paths = {options.data_dir / name for name in _configured_names(options) if name}
    for directory in list(filter(_is_readable, paths)):
        paths.update(directory.glob(HASHED_CRL))
    return {name for path in paths for name in names_to_keep(options.data_dir, path)}


def names_to_keep(data_dir: Path, path: Path) -> list[Path]:
    """Return the relative names of what `path` needs in the data directory, or nothing if it
    cannot be read. Nothing is kept in PostgreSQL's own subdirectories. Raises OSError.
    """
    if not _is_readable(path):
        return []
    top = data_dir.resolve()
    needed = (*_links_on_the_way(path), path.resolve())
    names = (one.relative_to(top) for one in needed if top in one.parents)
    return [name for name in names if not CLUSTER_ENTRY.fullmatch(name.parts[0])]


def _configured_names(options: PostgresOptions) -> Iterator[str | Path]:
    """Yield the names that are or may become effective. The source's configuration files
    replace the local ones, so an overridden setting or a default can apply afterwards.
    """
    yield from SERVER_DEFAULTS
    yield from options.daemon_tls_files
    for file in (config_file(options), options.data_dir / AUTO_CONF):
        for parameter in SERVER_PARAMETERS:
            yield from assigned_values(file, parameter)
    for parameters in (
        options.parameters,
        *(one.parameters for one in options.by_role.values()),
    ):
        for name, value in parameters.items():
            if name.lower() in SERVER_PARAMETERS and isinstance(value, str):
                yield value
    for account in (options.superuser, options.replication, options.rewind):
        for keyword in CLIENT_KEYWORDS:
            yield account.connection_parameters.get(keyword, "")
    installed = read_file(options.config_dir / "pg_hosts.conf") or ""
    yield from files_of_hosts(installed.splitlines())
    for hosts in (
        options.pg_hosts,
        *(one.pg_hosts for one in options.by_role.values()),
    ):
        yield from files_of_hosts(hosts or ())


def _is_readable(path: Path) -> bool:
    """Never raise: the configuration can name a file in another user's directory."""
    return "\0" not in str(path) and os.access(path, os.R_OK)


def _links_on_the_way(path: Path) -> Iterator[Path]:
    for one in (path, *path.parents):
        link = one.parent.resolve() / one.name
        if link.is_symlink():
            yield link
            yield from _links_on_the_way(link.parent / link.readlink())
