"""`switchover` transfers leadership away from a healthy leader, and `failover` promotes
a named candidate.

The request is sent to the leader's REST API, or to the candidate's if there is no
leader. If that member does not respond, the request is written to the `failover` key in
the DCS, which the daemons watch.
"""

from typing import Literal

import click

from regnal.actors.shared.collation_consent import reason_for_consent
from regnal.actors.shared.sites import best_at_site, describe_missing_candidate
from regnal.bridges.dcs.interface import FailoverDraft
from regnal.cli.ctl.completion import complete_members
from regnal.cli.ctl.invocation import is_patronictl, print_hint
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import (
    cluster_argument,
    force_option,
    group_option,
    hold_option,
)
from regnal.cli.ctl.rest import report_rejection
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.ctl.times import NOW, example_time, parse_scheduled
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import frozen, replace
from regnal.operations.errors import CommandError
from regnal.operations.groups import GROUP_REQUIRED
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.poolers import (
    HoldMode,
    check_pooler_clients,
    describe_unconfirmed_poolers,
    wait_for_poolers,
)
from regnal.operations.rest_client import MemberUnreachable, RestResponse
from regnal.operations.session import ClusterHandle, is_absent
from regnal.operations.settings import ClusterSettings
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import on_change, wait_while

Action = Literal["switchover", "failover"]

POLL_INTERVAL: Seconds = 0.3
TIMEOUT_MARGIN: Seconds = 15.0
"""Margin added to the time within which a member is guaranteed to respond."""


@frozen
class LeaderChangeRequest:
    """A switchover or failover request, after all prompts have been answered."""

    action: Action
    leader: MemberName | None
    """The leader that must step down in a switchover, or None for a failover."""

    candidate: MemberName | None
    scheduled_at: str | None
    accept_collations: bool = False

    def body(self) -> dict[str, object]:
        fields = {
            "leader": self.leader,
            "candidate": self.candidate,
            "scheduled_at": self.scheduled_at,
            "accept_collations": self.accept_collations or None,
        }
        return {key: value for key, value in fields.items() if value is not None}


class _LeaderChangeCommand(click.Command):
    """A command that suggests `--candidate` if the new leader is named in another way."""

    allow_extra_args = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            extra = super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name in ("--to", "--target", "--member", "--new-leader"):
                ctx.fail(f"{error.message} Name the new leader with --candidate.")
            raise
        if extra and not ctx.resilient_parsing:
            ctx.fail(
                f"Got unexpected extra argument ({' '.join(extra)}). "
                "Name the new leader with --candidate."
            )
        return extra


site_option = click.option("--site", help="Choose the best candidate at this site")


@click.command("switchover", cls=_LeaderChangeCommand)
@cluster_argument
@group_option
@click.option(
    "--leader",
    "--primary",
    "--master",
    "leader",
    shell_complete=complete_members,
    help="The name of the current leader",
)
@click.option(
    "--candidate", shell_complete=complete_members, help="The name of the candidate"
)
@click.option(
    "--scheduled",
    help="Timestamp of a scheduled switchover in unambiguous format (e.g. ISO 8601)",
)
@site_option
@click.option(
    "--accept-collations",
    is_flag=True,
    help="Consent to a candidate whose collations differ from those of the databases",
)
@hold_option
@force_option
@pass_session
def switchover_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    leader: str | None,
    candidate: str | None,
    scheduled: str | None,
    site: str | None,
    accept_collations: bool,
    hold: HoldMode,
    force: bool,
) -> None:
    """Switchover to a replica"""
    cluster, view = _show_topology(session, session.scope(cluster_name), group, force)
    poolers = (
        check_pooler_clients(session, view, hold) if scheduled in (None, NOW) else ()
    )
    candidate = _candidate_for_site(view, "switchover", candidate, site)
    request = _prepare_switchover(
        cluster.scope, view, leader, candidate, scheduled, force
    )
    request = replace(request, accept_collations=accept_collations)
    if hold == "must" and request.scheduled_at is not None:
        click.echo(
            "Warning: --hold must does not apply to a scheduled switchover, which takes "
            "place even if clients cannot be paused",
            err=True,
        )
    is_accepted = _perform(session, cluster, view, request)
    if is_accepted and hold == "must" and request.scheduled_at is None:
        obstacle = wait_for_poolers(session, cluster, poolers, request.leader)
        if obstacle is not None:
            raise click.ClickException(
                f"The switchover was accepted, but {describe_unconfirmed_poolers(obstacle)}"
            )


@click.command("failover", cls=_LeaderChangeCommand)
@cluster_argument
@group_option
@click.option("--leader", "--primary", "--master", "leader", hidden=True)
@click.option(
    "--candidate", shell_complete=complete_members, help="The name of the candidate"
)
@site_option
@force_option
@pass_session
def failover_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    leader: str | None,
    candidate: str | None,
    site: str | None,
    force: bool,
) -> None:
    """Failover to a replica"""
    cluster, view = _show_topology(session, session.scope(cluster_name), group, force)
    candidate = _candidate_for_site(view, "failover", candidate, site)
    if leader is not None:
        click.echo(
            "Warning: a failover from a named leader is a switchover: doing that",
            err=True,
        )
        request = _prepare_switchover(
            cluster.scope, view, leader, candidate, NOW, force
        )
    else:
        request = _prepare_failover(cluster.scope, view, candidate, force)
        if not force:
            _reject_new_leader(view, cluster.read())
    _perform(session, cluster, view, request)


def _reject_new_leader(shown: ClusterView, current: ClusterView) -> None:
    """Raise ClickException if a leader was elected during the prompts. Unlike a
    switchover, a failover would demote it.
    """
    if current.leader_name not in (None, shown.leader_name):
        raise click.ClickException(
            f"Aborting failover: {current.leader_name} has become the leader in the "
            "meantime; run `regnalctl list` to see whether a change is still needed"
        )


def _show_topology(
    session: CtlSession, scope: str, group: int | None, force: bool
) -> tuple[ClusterHandle, ClusterView]:
    """Print the members, and return the cluster to change with its snapshot. For a Citus
    cluster, prompt for the group if none is given.
    """
    groups = session.groups(scope, group).read()
    if all(map(is_absent, groups.views.values())) and not is_patronictl():
        what = "cluster" if group is None else f"group {group} in a cluster"
        raise click.ClickException(f"The DCS has no {what} named {scope}")
    click.echo("Current cluster topology")
    print_members(groups)
    if not groups.spans_all:
        return session.cluster(scope, group), groups.views[group]
    if force:
        raise click.ClickException(GROUP_REQUIRED)
    group = click.prompt("Citus group", type=int)
    cluster = session.cluster(scope, group)
    # Use the snapshot that the user saw, so that a change during the prompt is detected.
    return cluster, groups.views.get(group) or cluster.read()


def _candidate_for_site(
    view: ClusterView, action: Action, candidate: str | None, site: str | None
) -> MemberName | None:
    """Return the best candidate at `site`, or `candidate` unchanged if no site was
    given.
    """
    if site is None:
        return candidate
    if candidate is not None:
        raise click.UsageError("Give --candidate or --site, not both")
    settings = ClusterSettings.of(view)
    needs_sync = settings.synchronous_mode and not settings.is_quorum_mode
    chosen = best_at_site(
        view, site, view.sync if needs_sync and action == "switchover" else None
    )
    if chosen is None:
        raise click.ClickException(describe_missing_candidate(action, view, site))
    return chosen


def _prepare_switchover(
    scope: str,
    view: ClusterView,
    leader: str | None,
    candidate: str | None,
    scheduled: str | None,
    force: bool,
) -> LeaderChangeRequest:
    settings = ClusterSettings.of(view)
    if view.leader_name is None:
        raise click.ClickException("This cluster has no leader")
    if leader is None:
        if force:
            leader = view.leader_name
        else:
            title = "Standby Leader" if settings.is_standby_cluster else "Primary"
            leader = click.prompt(title, default=view.leader_name)
    if leader != view.leader_name:
        raise click.ClickException(
            f"Member {leader} is not the leader of cluster {scope}"
        )
    candidate = _choose_candidate(scope, view, "switchover", candidate, force)
    if scheduled is None and not force:
        scheduled = click.prompt(
            f"When should the switchover take place (e.g. {example_time()} ) ",
            default=NOW,
        )
    scheduled_at = parse_scheduled(scheduled)
    if scheduled_at is not None and settings.paused:
        raise click.ClickException("Can't schedule switchover in the paused state")
    request = LeaderChangeRequest(
        "switchover",
        leader,
        candidate,
        scheduled_at.isoformat() if scheduled_at else None,
    )
    _confirm(scope, view, request, force)
    return request


def _prepare_failover(
    scope: str, view: ClusterView, candidate: str | None, force: bool
) -> LeaderChangeRequest:
    candidate = _choose_candidate(scope, view, "failover", candidate, force)
    if candidate is None:
        raise click.ClickException(
            "Failover could be performed only to a specific candidate"
        )
    request = LeaderChangeRequest("failover", None, candidate, None)
    if not force and _is_asynchronous(view, candidate):
        _confirm_or_abort(
            f"Are you sure you want to failover to the asynchronous node {candidate}?",
            request,
        )
    _confirm(scope, view, request, force)
    return request


def _choose_candidate(
    scope: str,
    view: ClusterView,
    action: Action,
    candidate: str | None,
    force: bool,
) -> MemberName | None:
    """Return the validated candidate, prompting for one if necessary. None means that
    the cluster chooses the best one.
    """
    names = [
        one.name
        for one in view.members
        if one.name != view.leader_name and one.tags.may_lead
    ]
    if not names:
        raise click.ClickException(f"No candidates found to {action} to")
    if candidate is None and not force:
        candidate = click.prompt(f"Candidate {names}", default="")
    if not candidate:
        return None
    if candidate == view.leader_name:
        raise click.ClickException(
            f"Member {candidate} is already the leader of cluster {scope}"
        )
    if candidate not in names:
        raise click.ClickException(
            f"Member {candidate} does not exist in cluster {scope} "
            "or is tagged as nofailover"
        )
    return candidate


def _is_asynchronous(view: ClusterView, candidate: MemberName) -> bool:
    """Return True if synchronous mode is active and the `sync` key does not list the
    candidate.
    """
    sync = view.sync
    if sync is None or not sync.leader or not ClusterSettings.of(view).synchronous_mode:
        return False
    return not sync.allows(candidate)


def _confirm(
    scope: str, view: ClusterView, request: LeaderChangeRequest, force: bool
) -> None:
    if force:
        return
    question = f"Are you sure you want to {request.action} cluster {scope}"
    if request.scheduled_at is not None:
        question = (
            f"Are you sure you want to schedule {request.action} of cluster {scope} "
            f"at {request.scheduled_at}"
        )
    if view.leader_name is not None:
        question += f", demoting current leader {view.leader_name}"
    _confirm_or_abort(f"{question}?", request)


def _confirm_or_abort(question: str, request: LeaderChangeRequest) -> None:
    if not click.confirm(question):
        kind = "scheduled " if request.scheduled_at is not None else ""
        raise click.ClickException(f"Aborting {kind}{request.action}")


def _check_collations(view: ClusterView, request: LeaderChangeRequest) -> None:
    """Raise ClickException if a switchover lacks the consent that it needs.

    The REST API checks that too, but the request may go to Patroni or to the DCS.
    """
    if request.action == "switchover" and not request.accept_collations:
        reason = reason_for_consent(view, request.candidate)
        if reason is not None:
            raise click.ClickException(f"Switchover is not possible: {reason}")


def _perform(
    session: CtlSession,
    cluster: ClusterHandle,
    view: ClusterView,
    request: LeaderChangeRequest,
) -> bool:
    """Submit the request, and return False if it was rejected or failed."""
    _check_collations(view, request)
    try:
        response = _send_request(session, view, request)
    except MemberUnreachable as error:
        click.echo(f"Warning: {error}", err=True)
        click.echo(
            f"{log_timestamp()} Could not {request.action} using Patroni api, "
            "falling back to DCS"
        )
        _write_failover_key(cluster, view, request)
    else:
        if response.status not in (200, 202):
            _report_failure(request, response)
            if response.status == 503 and not is_patronictl():
                print_hint(_describe_state_after_failure(cluster))
            return False
        click.echo(f"{log_timestamp()} {response.text}")
    # The exit status of patronictl does not depend on the outcome, so it does not wait.
    is_done = (
        request.scheduled_at is not None
        or is_patronictl()
        or _wait_for_successor(cluster, view, request)
    )
    print_members(cluster.as_groups(cluster.read()))
    return is_done


def _wait_for_successor(
    cluster: ClusterHandle, before: ClusterView, request: LeaderChangeRequest
) -> bool:
    """Return True once the requested member leads and is promoted, or report the failure.

    Status 200 does not show that: it is also the response if another member has won, and
    Patroni sends it before the promotion.
    """
    # The lease of an unreachable leader must expire first.
    timeout = ClusterSettings.of(before).ttl + _response_timeout(before)
    view = before

    def find_obstacle() -> str | None:
        nonlocal view
        view = cluster.read()
        return _obstacle_to_succession(view, before.leader_name)

    def report(reason: str) -> None:
        print_hint(f"Waiting up to {timeout:g} s: {reason}")

    if reason := wait_while(
        find_obstacle, timeout=timeout, interval=POLL_INTERVAL, report=on_change(report)
    ):
        if view.failover is not None:
            reason += ". The DCS still has a request, which may be executed later"
        report_rejection(
            f"{request.action.title()} result unknown after {timeout:g} s: {reason}"
        )
        return False
    if request.candidate in (None, view.leader_name):
        return True
    report_rejection(
        f"Failed: {view.leader_name} has become the leader instead of {request.candidate}"
    )
    return False


def _obstacle_to_succession(view: ClusterView, former: MemberName | None) -> str | None:
    if view.leader_name is None:
        return "the cluster has no leader"
    if view.leader_name == former:
        return f"{former} is the leader"
    leader = view.leader_member
    if leader and leader.is_running and leader.role in ("primary", "standby_leader"):
        return None
    return f"{view.leader_name} is the leader, but does not report that it runs in that role"


def _response_timeout(view: ClusterView) -> Seconds:
    return 2 * max(10.0, ClusterSettings.of(view).loop_wait) + TIMEOUT_MARGIN


def _write_failover_key(
    cluster: ClusterHandle, view: ClusterView, request: LeaderChangeRequest
) -> None:
    draft = FailoverDraft(request.leader, request.candidate, request.scheduled_at)
    revision = view.failover.revision if view.failover else None
    if not cluster.dcs.write_failover(draft, revision):
        raise click.ClickException(
            "The failover key was changed concurrently: check the cluster's state, "
            "then try again"
        )


def _send_request(
    session: CtlSession, view: ClusterView, request: LeaderChangeRequest
) -> RestResponse:
    """Send the request to the leader, or to the candidate if there is no leader. Raise
    MemberUnreachable if there is no response.
    """
    timeout = _response_timeout(view)
    client = CtlMemberClient(session)
    member = view.leader_member or view.member(request.candidate or "")
    if member is None:
        raise MemberUnreachable("the leader", "it publishes nothing")
    response = client.request(
        member, "POST", request.action, request.body(), timeout=timeout
    )
    if response.status == 501 and request.action == "switchover":
        # Very old Patroni versions have no /switchover endpoint.
        return client.request(
            member, "POST", "failover", request.body(), timeout=timeout
        )
    return response


def _report_failure(request: LeaderChangeRequest, response: RestResponse) -> None:
    is_unknown = "status unknown" in response.text
    outcome = "result unknown" if is_unknown else "failed"
    report_rejection(
        f"{request.action.title()} {outcome}, details: {response.status}, {response.text}"
    )


def _describe_state_after_failure(cluster: ClusterHandle) -> str:
    """Return a hint that names the current leader, which a failed request can change."""
    try:
        view = cluster.read()
    except CommandError as error:
        return f"Hint: could not read the current leader: {error}"
    if view.leader_name is None:
        text = "Hint: the cluster has no leader at the moment."
    else:
        text = f"Hint: the leader is now {view.leader_name}."
    if any(member.runs_regnal for member in view.members):
        text += " To look for the reason, run `regnalctl explain`."
    return text
