"""`scaffold`: create DCS keys for an external primary, so that members can join it as
replicas.

The command writes the `initialize` key, a member key for the primary (built from the
configuration), and the leader key with the primary's name. The keys effectively never
expire. Deleting the leader key manually allows a member to be promoted.
"""

import json
from typing import Any

import click

from regnal.bridges.schema.addresses import postgres_url
from regnal.cli.ctl.member_selection import group_option, one_cluster_argument
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.configuration.connect_addresses import api_url, postgres_address
from regnal.configuration.settings import PATRONI_VERSION
from regnal.messages.base import Seconds
from regnal.operations.errors import CommandError

PERMANENT_TTL: Seconds = 10 * 365.25 * 86400
"""A TTL of ten years, because a DCS lease must be finite."""


@click.command("scaffold")
@one_cluster_argument
@click.option(
    "--sysid",
    "-s",
    required=True,
    help="Database system identifier of the external primary",
)
@group_option
@pass_session
def scaffold_command(
    session: CtlSession, cluster_name: str, sysid: str, group: int | None
) -> None:
    """Create the DCS keys of a cluster with an external primary"""
    cluster = session.cluster(cluster_name, group)
    if cluster.read().initialize is not None:
        raise click.ClickException("This cluster is already initialized")
    name, document = _external_member(session.document)
    dcs = cluster.dcs
    if not dcs.take_initialize(sysid):
        raise click.ClickException("This cluster is already initialized")
    try:
        is_done = dcs.take_leader(name, document, PERMANENT_TTL)
    except CommandError as error:
        dcs.delete_cluster()
        raise click.ClickException(
            f"{error}; the keys written so far were removed"
        ) from error
    if not is_done:
        raise click.ClickException(
            f"Another member has become the leader of {cluster_name} meanwhile"
        )
    click.echo(f"Cluster {cluster_name} has been created successfully")


def _external_member(document: dict[str, Any]) -> tuple[str, str]:
    """Return the external primary's name and the content of its member key, both
    derived from the configuration.
    """
    name = document.get("name")
    postgresql = document.get("postgresql", {})
    restapi = document.get("restapi", {})
    if not name or "listen" not in postgresql or "listen" not in restapi:
        raise click.ClickException(
            "The configuration must specify the primary's address: "
            "set name, postgresql.listen and restapi.listen (or the connect_address)"
        )
    database = postgresql.get("database", "postgres")
    fields = {
        "conn_url": postgres_url(postgres_address(postgresql), database),
        "api_url": api_url(restapi),
        "state": "running",
        "role": "primary",
        "version": PATRONI_VERSION,
    }
    return str(name), json.dumps(fields, separators=(",", ":"))
