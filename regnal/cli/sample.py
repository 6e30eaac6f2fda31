"""`regnal generate-sample-config`: generate a sample configuration (P-CFG-04)."""

import os
import secrets
import shutil
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from regnal.cli.configuration_text import format_configuration, write_configuration
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.environment import consume_environment
from regnal.configuration.legacy_names import convert_legacy_local
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.tree import ConfigurationTree, overlay
from regnal.demo.binaries import newest_debian_bin_dir

LAG_LIMIT_COMMENT = """\
#
# maximum_lag_on_failover is so high that it sets no limit, and a bulk load cannot prevent a
# failover. A synchronous standby has every commit that waited for it, but a failover can lose
# any number of those that did not (synchronous_commit = local or off). If you use such commits
# or turn synchronous_mode off, set a limit such as 1048576 (bytes).
"""

_HEADER = f"""\
# Sample configuration. docs/options.md describes all options, and
# `regnal validate-config FILE` checks the result.
#
# The passwords are random. All members need the same ones, so copy this file to the other hosts,
# and change name and both connect_address values there. Keep every copy private.
#
# max_slot_wal_keep_size limits the WAL that a replication slot retains. A member that falls
# further behind needs the archive or a new copy, and a logical consumer must be resynchronized.
# Set it as high as the disk allows. Remove it for PostgreSQL 12 and older, which lack it.
{LAG_LIMIT_COMMENT}"""
_DEFAULT_DCS = "etcd3"
"""The DCS section of the sample, unless an environment variable selects another DCS."""

TAKEOVER_AFTER = 2

NO_LAG_LIMIT = 10**15
"""A lag that no standby reaches. Patroni accepts only an integer, and this one stays exact in
tools that read JSON numbers as floats.
"""

RECOMMENDED_SETTINGS: Mapping[str, Any] = {
    "synchronous_mode": "quorum",
    "takeover_after": TAKEOVER_AFTER,
    "failsafe_mode": True,
    "maximum_lag_on_failover": NO_LAG_LIMIT,
}
"""Recommended settings for a new cluster: a failover loses no acknowledged commit,
standbys replace a failed leader without waiting for its lease to expire, even during a bulk
load, and a DCS outage alone stops no writes.
"""


@click.command("generate-sample-config")
@click.argument("file", required=False, type=click.Path(path_type=Path))
def generate_sample_config_command(file: Path | None) -> None:
    """Write a sample configuration to FILE, or to standard output.

    Its passwords are random. All members need the same ones, so generate it once and copy it.
    Any PATRONI_* environment variables are merged into it.
    """
    write_configuration(_HEADER + format_configuration(sample()), file)


def sample(environ: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Return the sample configuration, merged with `environ`, which defaults to the
    process environment.
    """
    document = sample_document(socket.gethostname())
    return with_variables(document, os.environ if environ is None else environ)


def with_variables(
    document: dict[str, Any], environ: Mapping[str, str]
) -> dict[str, Any]:
    """Merge the environment variables into the document. If they configure a DCS, it
    replaces the sample's DCS.
    """
    tree = ConfigurationTree(document)
    try:
        overrides, _ = consume_environment(dict(environ))
    except ConfigurationError as error:
        raise click.ClickException(str(error)) from error
    if any(name in overrides.data for name in DCS_TYPES):
        tree.drop((_DEFAULT_DCS,))
    merged = overlay(tree, overrides)
    convert_legacy_local(merged)
    dcs = selected_dcs(merged.data)
    if dcs is None or not DCS_TYPES[dcs].supports_takeover:
        merged.drop(("bootstrap", "dcs", "takeover_after"))
    return merged.data


def sample_document(host: str) -> dict[str, Any]:
    return {
        "scope": "demo",
        "name": host,
        "restapi": {
            "listen": "0.0.0.0:8008",
            "connect_address": f"{host}:8008",
            "authentication": _new_account("admin"),
        },
        _DEFAULT_DCS: {"host": "127.0.0.1:2379"},
        "bootstrap": {
            "dcs": {
                "ttl": 30,
                "loop_wait": 10,
                "retry_timeout": 10,
                **RECOMMENDED_SETTINGS,
                "postgresql": {
                    "use_pg_rewind": True,
                    "use_slots": True,
                    "parameters": {"max_slot_wal_keep_size": "10GB"},
                },
            },
            "initdb": [{"encoding": "UTF8"}, "data-checksums"],
        },
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{host}:5432",
            "data_dir": "/var/lib/postgresql/data",
            "bin_dir": _default_bin_dir(),
            "authentication": {
                "superuser": _new_account("postgres"),
                "replication": _new_account("replicator"),
                "rewind": _new_account("rewind_user"),
            },
            "pg_hba": [
                "local all all peer",
                "host replication replicator all scram-sha-256",
                "host all all all scram-sha-256",
            ],
        },
    }


def _new_account(username: str) -> dict[str, str]:
    return {"username": username, "password": secrets.token_hex(16)}


def _default_bin_dir() -> str:
    """Return the `bin_dir` of the newest Debian PostgreSQL package, or an empty string
    if the programs are on the PATH or no package is found.
    """
    newest = None if shutil.which("pg_controldata") else newest_debian_bin_dir()
    return str(newest or "")
