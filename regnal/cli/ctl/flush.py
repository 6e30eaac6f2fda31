"""`flush`: cancel a scheduled restart or switchover."""

from typing import Literal

import click

from regnal.bridges.dcs.interface import FailoverDraft
from regnal.cli.ctl.invocation import print_hint
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import (
    confirm_members,
    force_option,
    group_option,
    members_argument,
    one_cluster_argument,
    role_option,
    select_members,
)
from regnal.cli.ctl.pause import leader_first
from regnal.cli.ctl.rest import report_response
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.messages.cluster import ClusterView, Revision
from regnal.operations.groups import Groups
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.session import ClusterHandle
from regnal.operations.timestamps import log_timestamp


@click.command("flush")
@one_cluster_argument
@members_argument
@click.argument("target", type=click.Choice(["restart", "switchover"]))
@group_option
@role_option("Flush only members with this role")
@force_option
@pass_session
def flush_command(
    session: CtlSession,
    cluster_name: str,
    member_names: tuple[str, ...],
    target: Literal["restart", "switchover"],
    group: int | None,
    role: str | None,
    force: bool,
) -> None:
    """Discard scheduled events"""
    groups = session.groups(cluster_name, group).read()
    if target == "switchover":
        _flush_switchovers(session, groups)
    else:
        _flush_restarts(session, groups, member_names, role, force)


def _flush_restarts(
    session: CtlSession,
    groups: Groups,
    member_names: tuple[str, ...],
    role: str | None,
    force: bool,
) -> None:
    select_members(groups, (), role)
    print_members(groups)
    members = select_members(groups, member_names, role)
    confirm_members("flush", members, force=force)
    client = CtlMemberClient(session)
    for _, _, member in members:
        if not member.scheduled_restart:
            click.echo(f"No scheduled restart for member {member.name}")
            continue
        action = "flush scheduled restart"
        response = client.request_or_report(member, "DELETE", "restart", None, action)
        if response is not None:
            report_response(response, action, member)
    client.finish()


def _flush_switchovers(session: CtlSession, groups: Groups) -> None:
    scheduled = [
        (group, view, view.failover.revision)
        for group, view in groups.views.items()
        if view.failover is not None and view.failover.scheduled_at
    ]
    if not scheduled:
        click.echo("No pending scheduled switchover")
    for group, view, revision in scheduled:
        if groups.spans_all:
            print_hint(f"Citus group: {group}")
        _flush_switchover(session, session.cluster(groups.scope, group), view, revision)


def _flush_switchover(
    session: CtlSession,
    cluster: ClusterHandle,
    view: ClusterView,
    revision: Revision | None,
) -> None:
    client = CtlMemberClient(session)
    for member in leader_first(view):
        try:
            response = client.request(member, "DELETE", "switchover")
        except MemberUnreachable as error:
            click.echo(f"Failed: member={member.name}, {error}")
            continue
        if response.status in (200, 404):
            prefix = "Success" if response.status == 200 else "Failed"
            click.echo(f"{prefix}: {response.text}")
            return
        click.echo(
            f"Failed: member={member.name}, status_code={response.status}, ({response.text})"
        )
    click.echo(
        f"{log_timestamp()} Could not find any accessible member of cluster {cluster.scope}"
    )
    click.echo("Warning: clearing the request directly in the DCS", err=True)
    cluster.dcs.write_failover(FailoverDraft(None, None, None), revision)
