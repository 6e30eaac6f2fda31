"""`reinit`: discard a replica's data directory and clone it again."""

import shutil
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import click

from regnal.actors.shared.upgrade import is_held_back
from regnal.bridges.error_text import without_errno
from regnal.cli.ctl.backups.progress import LINE_INTERVAL, format_bar
from regnal.cli.ctl.copy_progress import ask_copy_status
from regnal.cli.ctl.invocation import failures, is_patronictl, print_hint
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import (
    confirm_members,
    force_option,
    group_members_with_role,
    group_option,
    members_argument,
    one_cluster_argument,
)
from regnal.cli.ctl.rest import report_rejection, report_response
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.terminal import CLEAR_LINE
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.groups import GroupMember, Groups
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable, RestResponse

POLL_INTERVAL: Seconds = 2.0
RESPONSE_TIMEOUT: Seconds = 65.0
"""Timeout for the request. Before it responds, the member spends up to 60 s checking
that it can be cloned.
"""

CLONING = "creating replica"
UNFINISHED = ("stopping", CLONING, "starting", "restarting")
"""States in which a member is working on its reinitialization."""

IDLE_TIMEOUT: Seconds = 300.0
"""How long to wait for a member that is unreachable, or that is neither replicating nor in
an `UNFINISHED` state. It is `stopped` while its data directory is being deleted.
"""

IN_PROGRESS = "already in progress"


@click.command("reinit")
@one_cluster_argument
@members_argument
@group_option
@force_option
@click.option("--from-leader", is_flag=True, help="Get basebackup from leader")
@click.option("--wait", is_flag=True, help="Wait until reinitialization completes")
@pass_session
def reinit_command(
    session: CtlSession,
    cluster_name: str,
    member_names: tuple[str, ...],
    group: int | None,
    force: bool,
    from_leader: bool,
    wait: bool,
) -> None:
    """Reinitialize cluster member"""
    groups = session.groups(cluster_name, group).read()
    if not groups.members:
        raise click.ClickException(f"{cluster_name} cluster doesn't have any members")
    print_members(groups)
    members = _select_replicas(
        group_members_with_role(groups, "replica"), member_names, force
    )
    if not members:
        return
    if not is_patronictl():
        _reject_ambiguous_names(groups, members)
    for _, view, member in members:
        if is_held_back(view, member.name):
            click.echo(
                f"Warning: {member.name} is held back with the data from before the "
                "upgrade. Reinitializing it makes `upgrade --undo` impossible.",
                err=True,
            )
    confirm_members("reinitialize", members, force=force)
    client = CtlMemberClient(session)
    started = []
    for _, _, member in members:
        before = _status(client, member) if wait else {}
        if _reinitialize(client, member, force, from_leader):
            started.append((member, before.get("postmaster_start_time")))
    if wait:
        _wait(client, started)
    client.finish()


def _select_replicas(
    replicas: Sequence[GroupMember], names: Sequence[str], force: bool
) -> list[GroupMember]:
    """Return the replicas to reinitialize. If no names are given, prompt for one, or
    return an empty list with `--force`.
    """
    if not names:
        if force:
            click.echo("Nothing to do: specify the members to reinitialize", err=True)
            failures().add("no member")
            return []
        known = ", ".join(sorted({one.member.name for one in replicas}))
        name = click.prompt(
            f"Which member do you want to reinitialize [{known}]?", default=""
        )
        if all(name != one.member.name for one in replicas):
            raise click.ClickException(f"{name} is not a member of cluster")
        names = (name,)
    found = [one for one in replicas if one.member.name in names]
    if not found:
        raise click.ClickException("No replica among provided members")
    for name in names:
        if all(name != one.member.name for one in found):
            click.echo(f"Warning: {name} is not a replica, skipped", err=True)
            failures().add(name)
    return found


def _reject_ambiguous_names(groups: Groups, members: Sequence[GroupMember]) -> None:
    """Raise ClickException if a name occurs in several Citus groups, because the data of a
    member that the user did not mean would be deleted.
    """
    for _, _, member in members:
        found = [
            str(one.group) for one in groups.members if one.member.name == member.name
        ]
        if len(found) > 1:
            raise click.ClickException(
                f"The Citus groups {', '.join(found)} each have a member named "
                f"{member.name}: choose one with --group"
            )


def _reinitialize(
    client: CtlMemberClient, member: MemberView, force: bool, from_leader: bool
) -> bool:
    """Request the reinitialization of a member, and return True if it has started."""
    while True:
        body: dict[str, object] = {"force": force, "from_leader": from_leader}
        response = client.request_or_report(
            member,
            "POST",
            "reinitialize",
            body,
            "reinitialize",
            timeout=RESPONSE_TIMEOUT,
        )
        if response is None:
            return False
        if report_response(response, "reinitialize", member):
            return True
        if force or not _confirm_cancellation(response):
            return False
        force = True


def _confirm_cancellation(response: RestResponse) -> bool:
    """Return True if another operation is in progress on the member and the user agrees
    to cancel it.
    """
    return response.text.endswith(IN_PROGRESS) and click.confirm(
        "Do you want to cancel it and reinitialize anyway?"
    )


@dataclass
class _Progress:
    """The observed progress of one member's reinitialization."""

    member: MemberView
    active_at: float
    """Monotonic time at which the member was last seen to be working on the
    reinitialization.
    """

    old_start_time: str | None
    """The start time of the postmaster that ran before the request, if it is known."""

    is_reported: bool = False
    """True if the member is known to report its progress, which Patroni does not do."""

    is_unreachable: bool = False
    reported_problems: set[str] = field(default_factory=set)


class _NotCompleted(Exception):
    """A reinitialization has failed, or its outcome is unknown."""


def _wait(
    client: CtlMemberClient, members: Sequence[tuple[MemberView, str | None]]
) -> None:
    """Wait until the reinitialization of every member has ended, and print each
    outcome. Each member is paired with the start time of its old postmaster.
    """
    sleeper = threading.Event()
    remaining = [
        _Progress(member, time.monotonic(), start_time, is_reported=member.protocol > 0)
        for member, start_time in members
    ]
    _print_waiting(remaining)
    display = _CopyDisplay(client)
    while remaining:
        with display.showing([one.member for one in remaining]):
            sleeper.wait(POLL_INTERVAL)
        for progress in list(remaining):
            name = progress.member.name
            try:
                if not _is_done(client, progress):
                    continue
                click.echo(f"Reinitialize is completed on: {name}")
            except _NotCompleted as error:
                report_rejection(
                    f"Failed: reinitialize for member {name}, {error}; "
                    "its log has the details, and regnalctl list shows its current state",
                    progress.member,
                )
            remaining.remove(progress)
            _print_waiting(remaining)


class _CopyDisplay:
    """The progress on standard error: a bar on a terminal, and an occasional line
    elsewhere.
    """

    def __init__(self, client: CtlMemberClient) -> None:
        self._client = client
        self._next_line_at = 0.0

    @contextmanager
    def showing(self, members: Sequence[MemberView]) -> Iterator[None]:
        """Show the current progress while the context is active."""
        is_terminal = sys.stderr.isatty()
        is_due = is_terminal or time.monotonic() >= self._next_line_at
        copies = [
            (member.name, status)
            for member in (members if is_due else ())
            if (status := ask_copy_status(self._client, member)) is not None
        ]
        text = "; ".join(f"{name}: {status}" for name, status in copies)
        if copies and is_terminal:
            done = sum(status.done for _, status in copies)
            total = sum(status.total for _, status in copies)
            # A line that wraps cannot be erased.
            width = shutil.get_terminal_size().columns - 1
            click.echo(f"{format_bar(done, total)}{text}"[:width], err=True, nl=False)
        elif copies:
            print_hint(text)
            self._next_line_at = time.monotonic() + LINE_INTERVAL
        try:
            yield
        finally:
            if copies and is_terminal:
                click.echo(CLEAR_LINE, err=True, nl=False, color=True)


def _print_waiting(remaining: Sequence[_Progress]) -> None:
    if remaining:
        names = ", ".join(one.member.name for one in remaining)
        click.echo(f"Waiting for reinitialize to complete on: {names}")


def _status(client: CtlMemberClient, member: MemberView) -> dict[str, Any]:
    """Return the member's status document, which is empty if it does not respond."""
    try:
        return client.request(member, "GET", "patroni").document()
    except MemberUnreachable:
        return {}


def _is_done(client: CtlMemberClient, progress: _Progress) -> bool:
    """Poll the member, print a new problem that it reports, and return True if it runs on
    the clone. Raises _NotCompleted.
    """
    document = _status(client, progress.member)
    if not document and not progress.is_unreachable:
        click.echo(
            f"{progress.member.name} does not respond; waiting up to {IDLE_TIMEOUT:.0f} s for it",
            err=True,
        )
    progress.is_unreachable = not document
    problem, state = document.get("trouble"), document.get("state")
    if problem and problem not in progress.reported_problems:
        progress.reported_problems.add(problem)
        click.echo(
            f"{progress.member.name} reports: {without_errno(str(problem))}", err=True
        )
    obstacle = f"its state has been '{state or 'unreachable'}'"
    match document.get("reinitialize"):
        case {"state": "completed"} if state == "running":
            if document.get("replication_state"):
                return True
            obstacle = "it was cloned, but has not replicated"
        case {"state": "completed"}:
            obstacle = f"it was cloned, but {obstacle}"
        case {"state": "failed", "error": error}:
            raise _NotCompleted(error)
        case {"state": "running"}:
            progress.is_reported, progress.active_at = True, time.monotonic()
            return False
        case _ if state is not None and progress.is_reported:
            raise _NotCompleted("its daemon was restarted, so the outcome is unknown")
        case _ if state == "running":
            old = progress.old_start_time
            if old is None or old != document.get("postmaster_start_time"):
                return True
            obstacle = "its old server has kept running"
    if state in UNFINISHED:
        progress.active_at = time.monotonic()
    elif time.monotonic() - progress.active_at >= IDLE_TIMEOUT:
        raise _NotCompleted(f"{obstacle} for {IDLE_TIMEOUT:.0f} s")
    return False
