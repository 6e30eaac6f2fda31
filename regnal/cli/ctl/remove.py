"""`remove`: delete a cluster's keys from the DCS. No PostgreSQL server is contacted."""

import click

from regnal.cli.ctl.invocation import print_hint
from regnal.cli.ctl.list import format_option, print_members
from regnal.cli.ctl.member_selection import group_option, one_cluster_argument
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import Format
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.operations.groups import GROUP_REQUIRED

CONFIRMATION_PHRASE = "Yes I am aware"


@click.command("remove")
@one_cluster_argument
@group_option
@format_option
@pass_session
def remove_command(
    session: CtlSession, cluster_name: str, group: int | None, output: Format
) -> None:
    """Remove cluster from DCS"""
    cluster = session.cluster(cluster_name, group)
    # The keys of all groups lie below the scope, so removing it would delete them unseen.
    if group is None and (session.is_citus or cluster.dcs.read_groups()):
        raise click.ClickException(GROUP_REQUIRED)
    view = cluster.read()
    print_members(cluster.as_groups(view), output)
    if group not in (None, COORDINATOR_GROUP):
        print_hint(
            f"Hint: this removes only the keys of group {group}. To retire a worker, first "
            "run citus_drain_node() and citus_remove_node() on the coordinator."
        )
    # There is deliberately no --force option: the user must type every confirmation.
    if click.prompt("Please confirm the cluster name to remove") != cluster_name:
        raise click.ClickException("Cluster names specified do not match")
    typed = click.prompt(
        "You are about to remove all information in DCS for "
        f'{cluster_name}, please type: "{CONFIRMATION_PHRASE}"'
    )
    if typed != CONFIRMATION_PHRASE:
        raise click.ClickException(f'You did not exactly type "{CONFIRMATION_PHRASE}"')
    if view.leader_name is not None:
        typed = click.prompt(
            "This cluster currently is healthy. "
            "Please specify the leader name to continue"
        )
        if typed != view.leader_name:
            raise click.ClickException(
                "You did not specify the current leader of the cluster"
            )
    cluster.dcs.delete_cluster()
