"""`restart` restarts PostgreSQL on members, now or at a scheduled time. `reload`
reloads their configuration.
"""

import random
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import click

from regnal.cli.ctl.invocation import is_patronictl
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import (
    cluster_argument,
    confirm_members,
    force_option,
    group_option,
    members_argument,
    role_option,
    select_members,
)
from regnal.cli.ctl.rest import (
    CONDITIONS_NOT_SATISFIED,
    report_rejection,
    report_response,
)
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.ctl.times import NOW, example_time, parse_scheduled
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.frontend import confirm_or_abort
from regnal.operations.groups import GroupMember, Groups
from regnal.operations.member_client import RESTART_TIMEOUT, CtlMemberClient
from regnal.operations.pending_restarts import with_current_restarts
from regnal.operations.rest_client import READ_TIMEOUT, MemberUnreachable
from regnal.operations.settings import ClusterSettings
from regnal.operations.waiting import wait_while

SELF_RESTART_TIMEOUT: Seconds = 60.0
POLL_INTERVAL: Seconds = 0.5
"""Polling interval for a member that is restarting on its own initiative."""

_VERSION = re.compile(r"([1-9][0-9]*)(\.[0-9]+)*")
_PARTS_BEFORE_10 = 3
"""The number of components in a version before PostgreSQL 10, whose major version had
two.
"""


@click.command("restart")
@cluster_argument
@members_argument
@group_option
@role_option("Restart only members with this role")
@click.option("--any", "any_one", is_flag=True, help="Restart a single member only")
@click.option(
    "--scheduled",
    help="Timestamp of a scheduled restart in unambiguous format (e.g. ISO 8601)",
)
@click.option(
    "--pg-version",
    "postgres_version",
    help="Restart if the PostgreSQL version is less than provided (e.g. 9.5.2)",
)
@click.option("--pending", is_flag=True, help="Restart if pending")
@click.option(
    "--timeout",
    help="Return error and fail over if necessary when restarting takes longer than this.",
)
@force_option
@pass_session
def restart_command(
    session: CtlSession,
    cluster_name: str | None,
    member_names: tuple[str, ...],
    group: int | None,
    role: str | None,
    any_one: bool,
    scheduled: str | None,
    postgres_version: str | None,
    pending: bool,
    timeout: str | None,
    force: bool,
) -> None:
    """Restart cluster member"""
    groups = _read_groups(session, cluster_name, group)
    client = CtlMemberClient(session)
    if pending:
        views = {
            number: with_current_restarts(client, view)
            for number, view in groups.views.items()
        }
        groups = groups._replace(views=views)
    select_members(groups, (), role)
    print_members(groups)
    members = select_members(groups, member_names, role)
    scheduled_at = _scheduled_time(members, scheduled, force)
    if pending and scheduled_at is None:
        members = [one for one in members if one.member.pending_restart]
        if not members:
            click.echo("No restart is pending on these members", err=True)
            return
    if any_one:
        members = random.sample(members, k=1)
    if not force:
        _confirm(members, scheduled_at, pending)
    body = _request_body(scheduled_at, postgres_version, pending, timeout, force)
    for done, (_, _, member) in enumerate(members, 1):
        has_failed = _restart(client, member, body, force)
        if has_failed and members[done:] and not is_patronictl():
            names = ", ".join(one.member.name for one in members[done:])
            raise click.ClickException(
                f"Stopped, because the restart of {member.name} failed. Not restarted: {names}. "
                "Correct the cause, which could stop them too, or restart them by name"
            )
    client.finish()


def _read_groups(
    session: CtlSession, cluster_name: str | None, group: int | None
) -> Groups:
    """Under the name `patronictl`, the cluster must be named, as Patroni requires."""
    if cluster_name is None and is_patronictl():
        raise click.UsageError("Missing argument 'CLUSTER_NAME'.")
    return session.groups(session.scope(cluster_name), group).read()


def _scheduled_time(
    members: Sequence[GroupMember], scheduled: str | None, force: bool
) -> datetime | None:
    """Return the scheduled time of the restart, prompting for it if necessary. None
    means immediately.
    """
    if scheduled is None and not force:
        question = f"When should the restart take place (e.g. {example_time()}) "
        scheduled = click.prompt(question, default=NOW)
    scheduled_at = parse_scheduled(scheduled)
    is_paused = any(ClusterSettings.of(one.view).paused for one in members)
    if scheduled_at is not None and is_paused:
        raise click.ClickException("Can't schedule restart in the paused state")
    return scheduled_at


def _confirm(
    members: Sequence[GroupMember], scheduled_at: datetime | None, pending: bool
) -> None:
    if scheduled_at is None:
        confirm_members("restart", members, force=False)
        return
    names = ", ".join(one.member.name for one in members)
    question = f"Are you sure you want to schedule restart of members {names} at {scheduled_at}?"
    if pending:
        question = (
            "The nodes needing a restart will be identified at the scheduled time, and "
            "might be different from the ones showing pending restart right now. "
            "Is this fine?"
        )
    confirm_or_abort(question, "Aborted scheduled restart", force=False)


def _request_body(
    scheduled_at: datetime | None,
    postgres_version: str | None,
    pending: bool,
    timeout: str | None,
    force: bool,
) -> dict[str, object]:
    if postgres_version is None and not force:
        question = (
            "Restart if the PostgreSQL version is less than provided (e.g. 9.5.2) "
        )
        postgres_version = click.prompt(question, default="")
    body: dict[str, object] = {}
    if pending:
        body["restart_pending"] = True
    if postgres_version:
        body["postgres_version"] = _validate_version(postgres_version)
    if timeout:
        body["timeout"] = timeout
    if scheduled_at is not None:
        body["schedule"] = scheduled_at.isoformat()
    return body


def _validate_version(text: str) -> str:
    """Validate a PostgreSQL version: `X.Y` for 10 and later, and `X.Y.Z` for earlier
    ones. Raise ClickException if it is invalid.
    """
    found = _VERSION.fullmatch(text)
    if not found:
        raise click.ClickException(f"Invalid PostgreSQL version: {text}")
    minimum_parts = 2 if int(found[1]) >= 10 else _PARTS_BEFORE_10
    if not minimum_parts <= len(text.split(".")) <= _PARTS_BEFORE_10:
        raise click.ClickException(
            f"Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: {text}"
        )
    return text


def _restart(
    client: CtlMemberClient, member: MemberView, body: dict[str, object], force: bool
) -> bool:
    """Return True if the member reports that an immediate restart has failed."""
    is_scheduled = "schedule" in body
    if is_scheduled and force and member.scheduled_restart:
        client.request_or_report(
            member, "DELETE", "restart", None, "flush scheduled restart"
        )
    timeout = READ_TIMEOUT if is_scheduled else RESTART_TIMEOUT
    response = client.request_or_report(
        member, "POST", "restart", body, "restart", timeout=timeout
    )
    if response is None:
        return False
    match response.status:
        case 200:
            click.echo(f"Success: restart on member {member.name}")
        case 202:
            click.echo(f"Success: restart scheduled on member {member.name}")
        case 409:
            report_rejection(
                f"Failed: another restart is already scheduled on member {member.name}"
            )
        case 503 if body == {"restart_pending": True} and _wait_for_self_restart(
            client, member
        ):
            click.echo(f"Success: restart on member {member.name} is no longer pending")
        case _:
            report_response(response, "restart", member)
            return not is_scheduled and response.text != CONDITIONS_NOT_SATISFIED
    return False


def _wait_for_self_restart(client: CtlMemberClient, member: MemberView) -> bool:
    """Wait for a restart that the member started itself, and return True if no restart
    is pending afterward.

    A standby restarts itself when the primary comes back with a higher
    `max_connections`.
    """
    status: dict[str, Any] = {}

    def is_restarting() -> bool:
        nonlocal status
        status = client.request(member, "GET", "patroni").document()
        return status.get("state") != "running"

    try:
        if wait_while(
            is_restarting, timeout=SELF_RESTART_TIMEOUT, interval=POLL_INTERVAL
        ):
            return False
    except MemberUnreachable:
        return False
    return not status.get("pending_restart")


@click.command("reload")
@cluster_argument
@members_argument
@group_option
@role_option("Reload only members with this role")
@force_option
@pass_session
def reload_command(
    session: CtlSession,
    cluster_name: str | None,
    member_names: tuple[str, ...],
    group: int | None,
    role: str | None,
    force: bool,
) -> None:
    """Reload cluster member configuration"""
    groups = _read_groups(session, cluster_name, group)
    select_members(groups, (), role)
    print_members(groups)
    members = select_members(groups, member_names, role)
    confirm_members("reload", members, force=force)
    client = CtlMemberClient(session)
    for _, view, member in members:
        loop_wait = ClusterSettings.of(view).loop_wait
        response = client.request_or_report(member, "POST", "reload", None, "reload")
        if response is None:
            continue
        match response.status:
            case 200:
                click.echo(f"No changes to apply on member {member.name}")
            case 202:
                click.echo(
                    f"Reload request received for member {member.name} "
                    f"and will be processed within {loop_wait:g} seconds"
                )
            case _:
                report_response(response, "reload", member)
    client.finish()
