"""`version`: print the version of regnalctl and, for a named cluster, of each member's
daemon and PostgreSQL.
"""

import click

from regnal.cli.ctl.member_selection import (
    group_option,
    members_argument,
    select_members,
)
from regnal.cli.ctl.session import create_session
from regnal.cli.version import version_text
from regnal.messages.cluster import MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

FIRST_TWO_PART_VERSION = 100000
"""The `server_version` number of PostgreSQL 10, the first release with a two-part
version. For example, 150010 is 15.10, whereas 90603 is 9.6.3.
"""


@click.command("version")
@click.argument("cluster_name", required=False)
@members_argument
@group_option
@click.pass_context
def version_command(
    context: click.Context,
    cluster_name: str | None,
    member_names: tuple[str, ...],
    group: int | None,
) -> None:
    """Output version of this command or a running cluster"""
    program = context.find_root().info_name or "regnalctl"
    click.echo(f"{program} version {version_text(program)}")
    if cluster_name is None:
        return
    session = create_session(context)
    groups = session.groups(cluster_name, group).read()
    click.echo()
    if not groups.members:
        return
    client = CtlMemberClient(session)
    for _, _, member in select_members(groups, member_names, None):
        click.echo(f"{member.name}: {_versions(client, member)}")


def _versions(client: CtlMemberClient, member: MemberView) -> str:
    try:
        response = client.request(member, "GET", "patroni")
    except MemberUnreachable as error:
        return f"failed to get version: {error}"
    document = response.document()
    daemon = document.get("patroni")
    text = f"Patroni {daemon.get('version')}" if isinstance(daemon, dict) else "unknown"
    server = document.get("server_version")
    if isinstance(server, int):
        text += f" PostgreSQL {postgres_version(server)}"
    # A Regnal daemon reports the Patroni version that it is compatible with. Its own
    # version is in the `Server` header.
    product, _, version = response.server.partition(" ")[0].partition("/")
    return f"{text} (regnal {version})" if product == "Regnal" else text


def postgres_version(number: int) -> str:
    """Format a `server_version` number: 150010 is `15.10`, and 90603 is `9.6.3`."""
    if number >= FIRST_TWO_PART_VERSION:
        return f"{number // 10000}.{number % 10000}"
    return f"{number // 10000}.{number // 100 % 100}.{number % 100}"
