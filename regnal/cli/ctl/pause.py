"""`pause` and `resume`: disable and re-enable automatic failover."""

from typing import Literal

import click

from regnal.cli.ctl.invocation import is_patronictl, print_hint
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.rest import report_rejection
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable, RestResponse
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import ClusterSettings, dynamic_configuration
from regnal.operations.waiting import wait_while

Verb = Literal["pause", "resume"]

POLL_INTERVAL: Seconds = 0.3
WAIT_MARGIN: Seconds = 5.0
"""Time for a member to publish the change, after up to `loop_wait` to notice it."""


@click.command("pause")
@cluster_argument
@group_option
@click.option("--wait", is_flag=True, help="Wait until pause is applied on all nodes")
@pass_session
def pause_command(
    session: CtlSession, cluster_name: str | None, group: int | None, wait: bool
) -> None:
    """Disable auto failover"""
    _toggle(session, cluster_name, group, "pause", wait)


@click.command("resume")
@cluster_argument
@group_option
@click.option("--wait", is_flag=True, help="Wait until pause is cleared on all nodes")
@pass_session
def resume_command(
    session: CtlSession, cluster_name: str | None, group: int | None, wait: bool
) -> None:
    """Resume auto failover"""
    _toggle(session, cluster_name, group, "resume", wait)


def _toggle(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    verb: Verb,
    wait: bool,
) -> None:
    cluster = session.cluster(session.scope(cluster_name), group)
    view = cluster.read()
    should_pause = verb == "pause"
    if ClusterSettings.of(view).paused == should_pause:
        outcome = f"Cluster is {'already' if should_pause else 'not'} paused"
        # Without a configuration, the name may be wrong, or the members may still be paused.
        if is_patronictl() or dynamic_configuration(view) is None:
            raise click.ClickException(outcome)
        outcome += ": nothing was changed"
    elif _request(session, view, verb):
        outcome = f"Success: cluster management is {verb}d"
        if wait:
            click.echo(
                f"'{verb}' request sent, waiting until it is recognized by all nodes"
            )
    else:
        return
    if wait:
        timeout = ClusterSettings.of(view).loop_wait + WAIT_MARGIN
        if pending := _wait(cluster, view, should_pause, timeout):
            report_rejection(
                f"Failed: '{verb}' is stored in the DCS, but was not confirmed by "
                f"{', '.join(pending)} within {timeout:g} s. It need not be repeated"
            )
            return
    click.echo(outcome)
    if group is None and cluster.group is not None:
        print_hint(
            f"Hint: this applies only to Citus group {cluster.group}; see --group."
        )


def _request(session: CtlSession, view: ClusterView, verb: Verb) -> bool:
    """Return True if a member has stored the change."""
    response = patch_config(
        CtlMemberClient(session), view, {"pause": True if verb == "pause" else None}
    )
    if response.status != 200:
        report_rejection(
            f"Failed: {verb} cluster management status code={response.status}, "
            f"({response.text})"
        )
        return False
    if verb == "resume" and view.leader is None:
        click.echo(
            "Warning: the cluster has no leader. If a primary runs without its daemon, start that "
            "daemon now, or another member may be promoted",
            err=True,
        )
    return True


def patch_config(
    client: CtlMemberClient, view: ClusterView, patch: dict[str, object]
) -> RestResponse:
    """Send `PATCH /config` to the leader or, if it is unreachable, to the first other
    member that responds.
    """
    reasons = []
    for member in leader_first(view):
        try:
            return client.request(member, "PATCH", "config", patch)
        except MemberUnreachable as error:
            reasons.append(str(error))
    raise click.ClickException(
        "\n".join(["Can not find accessible cluster member", *reasons])
    )


def leader_first(view: ClusterView) -> list[MemberView]:
    """Return all members, with the leader first."""
    return sorted(view.members, key=lambda one: one.name != view.leader_name)


def _wait(
    cluster: ClusterHandle, before: ClusterView, should_pause: bool, timeout: Seconds
) -> list[MemberName]:
    """Wait until every member's key shows the requested pause state, and return the members
    that remain after `timeout`. These include a leader without a member key, and a member
    whose key has disappeared.
    """
    expected = {one.name for one in before.members}
    if before.leader_name is not None:
        expected.add(before.leader_name)

    def find_pending() -> set[MemberName]:
        members = cluster.read().members
        expected.update(one.name for one in members)
        return expected - {one.name for one in members if one.paused == should_pause}

    return sorted(
        wait_while(find_pending, timeout=timeout, interval=POLL_INTERVAL) or ()
    )
