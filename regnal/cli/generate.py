"""`regnal generate-config`: generate a configuration for managing an existing
PostgreSQL server (P-CFG-04).
"""

import os
import re
import socket
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click
from psycopg2 import ProgrammingError, extensions

from regnal.bridges.placeholder import PLACEHOLDER
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    CONTROLLED_NAMES,
    controlled_values,
)
from regnal.bridges.postgres.pgdata.parameters import NOT_SETTABLE
from regnal.bridges.postgres.server.adopt_settings import KEPT_RECOVERY
from regnal.bridges.postgres.server.introspection import (
    IntrospectionFailed,
    PasswordNeeded,
    ServerInventory,
    inspect_server,
)
from regnal.bridges.schema.addresses import HostPort, bracket_ipv6
from regnal.cli.configuration_text import format_configuration, write_configuration
from regnal.cli.sample import LAG_LIMIT_COMMENT, sample_document, with_variables
from regnal.configuration.schema_postgresql import CONNECTION_PARAMETERS
from regnal.messages.masking import masked_text

_HEADER = f"""\
# Generated from the running server. Replace every {PLACEHOLDER}. The roles in
# postgresql.authentication must exist, and pg_hba must allow the other members to connect.
#
# The password in restapi.authentication is random. All members need the same one, so copy it
# into their files, or replace it with theirs.
{LAG_LIMIT_COMMENT}"""

_FILES = frozenset({"hba_file", "ident_file"})
_LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})
_STANDBY_PREFIXES = ("primary_", "recovery_", "promote_trigger_file")
"""Prefixes of the parameters that describe the server's current recovery state. They
are not copied.
"""


@click.command("generate-config")
@click.argument("file", required=False, type=click.Path(path_type=Path))
@click.option(
    "--dsn",
    default="",
    help="Connection string for a superuser. The defaults are the same as for psql.",
)
def generate_config_command(file: Path | None, dsn: str) -> None:
    """Generate a configuration from the PostgreSQL server that runs on this host.

    The result is written to FILE, or to standard output. Any PATRONI_* environment
    variables are merged into it.
    """
    extra = _parse_dsn(dsn)
    try:
        inventory = _inspect_server(dsn)
    except IntrospectionFailed as error:
        raise click.ClickException(masked_text(str(error))) from error
    warnings: list[str] = []
    document = build_configuration(inventory, socket.gethostname(), warnings)
    superuser = document["postgresql"]["authentication"]["superuser"]
    superuser |= {name: extra[name] for name in CONNECTION_PARAMETERS if name in extra}
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    document = with_variables(document, os.environ)
    write_configuration(_HEADER + format_configuration(document), file)


def _parse_dsn(dsn: str) -> dict[str, str]:
    """Return the connection parameters. Raises click.ClickException.

    libpq's messages quote the text that it rejects, which can be the password. A password with
    an unescaped `@` or `/` in a URI is parsed as part of the host, port or database name.
    """
    invalid = click.ClickException(
        "--dsn is not a valid connection string. Write it as `host=HOST port=PORT "
        "user=USER`; the password is prompted for. In a URI, percent-encode special characters"
    )
    try:
        parameters: dict[str, str] = extensions.parse_dsn(dsn)
    except ProgrammingError:
        raise invalid from None
    hosts = parameters.get("host", "").split(",")
    if (
        re.search(r"[^\d,\s]", parameters.get("port", ""))
        or any(re.match(r"[^/@].*[@=]", host) for host in hosts)
        or re.match(r"postgres(?:ql)?://[^/@]*:[^/@]*/[^?]*@", dsn)
    ):
        raise invalid
    return parameters


def _inspect_server(dsn: str) -> ServerInventory:
    try:
        return inspect_server(dsn, None)
    except PasswordNeeded:
        password = click.prompt("Password", hide_input=True, err=True)
        return inspect_server(dsn, password)


def build_configuration(
    inventory: ServerInventory, host: str, warnings: list[str]
) -> dict[str, Any]:
    """Return the configuration for the inspected server. A message is appended to
    `warnings` for each setting that a cluster cannot keep as it is.
    """
    settings = inventory.settings
    document = sample_document(host)
    document["scope"] = settings.get("cluster_name") or PLACEHOLDER
    if (citus := _citus_section(inventory, warnings)) is not None:
        document["citus"] = citus
    parameters = controlled_values(
        {name: settings[name] for name in CONTROLLED_NAMES if name in settings},
        inventory.version,
        warnings,
    )
    document["bootstrap"] = {
        "dcs": document["bootstrap"]["dcs"]
        | {
            "postgresql": {
                "use_pg_rewind": True,
                "use_slots": True,
                "parameters": parameters,
            }
        }
    }
    postgresql = document["postgresql"]
    postgresql |= _addresses_and_paths(inventory, host)
    authentication = postgresql["authentication"]
    authentication["superuser"] = {
        "username": inventory.user,
        "password": inventory.password or PLACEHOLDER,
    }
    # Nothing creates this role in an existing cluster, so a random password would be wrong.
    authentication["replication"] = {
        "username": inventory.replication_user or PLACEHOLDER,
        "password": PLACEHOLDER,
    }
    # Without a dedicated role, pg_rewind connects as the superuser.
    del authentication["rewind"]
    if inventory.uses_socket:
        postgresql["use_unix_socket"] = True
    postgresql["parameters"] = _parameters(inventory)
    recovery_settings = {
        n: settings[n] for n in KEPT_RECOVERY & inventory.explicit_names
    }
    if recovery_settings:
        postgresql["recovery_conf"] = recovery_settings
    postgresql["pg_hba"] = list(inventory.pg_hba)
    if inventory.pg_ident:
        postgresql["pg_ident"] = list(inventory.pg_ident)
    return document


def _citus_section(
    inventory: ServerInventory, warnings: list[str]
) -> dict[str, Any] | None:
    """Return the `citus` section, or None if the server does not load Citus."""
    if inventory.citus is not None:
        return {"group": inventory.citus.group, "database": inventory.citus.database}
    libraries = inventory.settings.get("shared_preload_libraries", "").split(",")
    if all(name.strip(' "') != "citus" for name in libraries):
        return None
    warnings.append(
        "the server loads Citus, but this database does not have the extension: name the "
        "Citus database in --dsn, complete the `citus` section, or remove it"
    )
    return {"group": PLACEHOLDER, "database": PLACEHOLDER}


def _addresses_and_paths(inventory: ServerInventory, host: str) -> Mapping[str, str]:
    settings = inventory.settings
    port = settings["port"]
    # A member must be reachable over TCP, so add an address if the server has only Unix
    # sockets.
    addresses = [
        address.strip()
        for address in settings["listen_addresses"].split(",")
        if address.strip()
    ] or ["127.0.0.1"]
    options = {
        "listen": f"{','.join(map(bracket_ipv6, addresses))}:{port}",
        "connect_address": f"{bracket_ipv6(_connect_host(addresses, host))}:{port}",
        "data_dir": settings["data_directory"],
        "bin_dir": inventory.bin_dir,
    }
    config_file = Path(settings["config_file"])
    if config_file.parent != Path(settings["data_directory"]):
        options["config_dir"] = str(config_file.parent)
    if config_file.stem != "postgresql":
        options["config_base_name"] = config_file.stem
    return options


def _connect_host(addresses: Sequence[str], host: str) -> str:
    """Return the address at which other hosts can reach a server that listens on
    `addresses`. A non-loopback address is preferred.
    """
    if any(HostPort(address, 0).is_wildcard for address in addresses):
        return host
    return next((one for one in addresses if one not in _LOOPBACK), addresses[0])


def _parameters(inventory: ServerInventory) -> dict[str, str]:
    """Return the explicitly set parameters, except those that belong elsewhere in the
    configuration or must not be copied.
    """
    excluded = CONTROLLED_NAMES | NOT_SETTABLE | KEPT_RECOVERY | _FILES
    return {
        name: inventory.settings[name]
        for name in sorted(inventory.explicit_names - excluded)
        if not name.startswith(_STANDBY_PREFIXES)
    }
