"""`demote-cluster` converts a cluster to a standby cluster, and `promote-cluster`
reverses that.

Both change `standby_cluster` in the dynamic configuration, and then wait until the
leader is running in the new role.
"""

import math
from datetime import datetime
from typing import Literal

import click

from regnal.cli.ctl.invocation import print_hint
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import cluster_argument, force_option, group_option
from regnal.cli.ctl.pause import patch_config
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.operations.frontend import confirm_or_abort
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import ClusterSettings
from regnal.operations.waiting import wait_while

Verb = Literal["demote", "promote"]

POLL_INTERVAL: Seconds = 1.0
_NOUNS: dict[Verb, str] = {"demote": "demotion", "promote": "promotion"}
_ROLES: dict[Verb, str] = {"demote": "standby_leader", "promote": "primary"}


@click.command("demote-cluster")
@cluster_argument
@group_option
@force_option
@click.option("--host", help="Address of the remote node")
@click.option("--port", type=int, help="Port of the remote node")
@click.option(
    "--restore-command", help="Command to restore WAL records from the remote primary"
)
@click.option(
    "--primary-slot-name",
    help="Name of the slot on the remote node to use for replication",
)
@pass_session
def demote_cluster_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    force: bool,
    host: str | None,
    port: int | None,
    restore_command: str | None,
    primary_slot_name: str | None,
) -> None:
    """Demote cluster to a standby cluster"""
    if not (host or port or restore_command):
        raise click.ClickException(
            "At least --host, --port or --restore-command should be specified"
        )
    source = {
        "host": host,
        "port": port,
        "primary_slot_name": primary_slot_name,
        "restore_command": restore_command,
    }
    section: dict[str, object] = {k: v for k, v in source.items() if v}
    _change_role(session, cluster_name, group, "demote", section, force)


@click.command("promote-cluster")
@cluster_argument
@group_option
@force_option
@pass_session
def promote_cluster_command(
    session: CtlSession, cluster_name: str | None, group: int | None, force: bool
) -> None:
    """Promote cluster, make it run standalone"""
    _change_role(session, cluster_name, group, "promote", None, force)


def _change_role(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    verb: Verb,
    section: dict[str, object] | None,
    force: bool,
) -> None:
    if group is None and session.is_citus:
        group = COORDINATOR_GROUP  # as in patronictl, which has no --group here
    cluster = session.cluster(session.scope(cluster_name), group)
    view = cluster.read()
    leader = view.leader_member
    if leader is None:
        raise click.ClickException(
            f"Cluster has no leader, {_NOUNS[verb]} is not possible"
        )
    if leader.role == _ROLES[verb]:
        raise click.ClickException("Cluster is already in the required state")
    if ClusterSettings.of(view).paused:
        raise click.ClickException(
            f"Cluster is paused, {_NOUNS[verb]} is not possible: resume it first"
        )
    click.echo("Current cluster topology")
    print_members(cluster.as_groups(view))
    if group is not None:
        print_hint(
            f"Hint: this {verb}s only Citus group {group}. Each group replicates separately, "
            "so repeat the command with --group for every other group."
        )
    confirm_or_abort(
        f"Are you sure you want to {verb} {cluster.scope} cluster?",
        f"Aborted cluster {_NOUNS[verb]}",
        force=force,
    )
    response = patch_config(
        CtlMemberClient(session), view, {"standby_cluster": section}
    )
    if response.status != 200:
        raise click.ClickException(
            f"Failed to {verb} {cluster.scope} cluster: "
            f"/config PATCH status code={response.status}, ({response.text})"
        )
    _wait(cluster, verb, leader.name)
    print_members(cluster.as_groups(cluster.read()))


def _wait(cluster: ClusterHandle, verb: Verb, old_leader: MemberName) -> None:
    """Print the leader's state every second until the role change is complete.

    There is no timeout. Raise ClickException if the original leader is stopped and
    reports a problem.
    """

    def describe_unfinished() -> str | None:
        view = cluster.read()
        if _is_done(view, verb, old_leader):
            return None
        member = view.member(old_leader)
        is_starting = member is not None and member.state == "starting"
        if member and member.has_failed and not is_starting:
            raise click.ClickException(
                f"{_NOUNS[verb]} is not complete. {old_leader}: {member.trouble}"
            )
        leader = view.leader_member
        return (
            f"{_now()} cluster is unlocked: {view.leader is None}, "
            f"leader role: {leader and leader.role}, "
            f"leader state: {leader and leader.state}"
        )

    wait_while(
        describe_unfinished, timeout=math.inf, interval=POLL_INTERVAL, report=click.echo
    )
    click.echo(f"{_now()} cluster is successfully {verb}d")


def _is_done(view: ClusterView, verb: Verb, old_leader: MemberName) -> bool:
    leader = view.leader_member
    if leader is None or leader.role != _ROLES[verb] or not leader.is_running:
        return False
    before = view.member(old_leader)
    return verb == "promote" or before is None or before.is_running


def _now() -> str:
    return datetime.now().astimezone().strftime("%Y-%m-%d %H:%M:%S")
