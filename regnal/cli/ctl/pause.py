"""`pause` and `resume`: disable and re-enable automatic failover."""

from typing import Literal

import click

from regnal.cli.ctl.invocation import is_patronictl, print_hint, suggested_command
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.rest import report_rejection
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable, RestResponse
from regnal.operations.roll.plan import missing_members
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
    elif _request(session, cluster, view, verb):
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


def _request(
    session: CtlSession, cluster: ClusterHandle, view: ClusterView, verb: Verb
) -> bool:
    """Return True if a member has stored the change."""
    client = CtlMemberClient(session)
    if verb == "pause":
        response = patch_config(client, view, {"pause": True})
    elif is_patronictl() or ClusterSettings.of(view).is_standby_cluster:
        response = patch_config(client, view, {"pause": None})
    else:
        response = _resume_through_last_leader(client, cluster, view)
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


def _resume_through_last_leader(
    client: CtlMemberClient, cluster: ClusterHandle, view: ClusterView
) -> RestResponse:
    """Raise ClickException if the last leader's daemon may be down.

    A pause disables fencing, and only that daemon can enable it again.
    """
    name = _last_leader(view)
    reason = "it is missing from the DCS"
    if name is None:
        name = " or ".join(missing_members(view, (), (), from_dcs=True))
        if not name:
            return patch_config(client, view, {"pause": None})
    elif (member := view.member(name)) is not None:
        try:
            return client.request(member, "PATCH", "config", {"pause": None})
        except MemberUnreachable as error:
            reason = str(error)
    group = () if cluster.group is None else ("--group", str(cluster.group))
    command = suggested_command(
        "edit-config", cluster.scope, *group, "-s", "pause=null"
    )
    raise click.ClickException(
        f"Cannot resume without the daemon of {name}, whose PostgreSQL may still run as a "
        f"primary while another member is promoted ({reason}). Start that daemon, or make sure "
        f"that its PostgreSQL is stopped and run `{command}`"
    )


def _last_leader(view: ClusterView) -> MemberName | None:
    """Return the current or last leader, or None if the DCS does not show it."""
    if view.leader_name is not None:
        return view.leader_name
    # The history lacks the first leader, and a standby that was promoted manually.
    newest = max((one.timeline or 0 for one in view.members), default=0)
    if view.history and newest <= view.timeline:
        return view.history[-1].leader
    primaries = (one for one in view.members if one.role == "primary")
    return next((one.name for one in primaries if one.timeline in (None, newest)), None)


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
