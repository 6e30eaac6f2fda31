"""`roll`: restart, reload or run a command on all members, one at a time."""

import shlex
from collections.abc import Sequence
from dataclasses import replace

import click

from regnal.cli.ctl.completion import completer
from regnal.cli.ctl.incident_lists import gather_incidents, read_outage
from regnal.cli.ctl.list import print_members
from regnal.cli.ctl.member_selection import force_option, group_option, hold_option
from regnal.cli.ctl.modes import reject_unused
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.incidents import format_outage_duration
from regnal.operations.exclusion import check_roll_may_run, reject_during_local_restore
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.pending_restarts import with_current_restarts
from regnal.operations.poolers import HoldMode
from regnal.operations.roll.execution import RollExecution, RollOptions, RollTiming
from regnal.operations.roll.start import check_runner, new_roll, resumed_roll
from regnal.operations.roll.state import (
    read_roll,
    write_roll,
)
from regnal.operations.roll.task import EXPECTATIONS, MAYBE, RESTART, RollTask
from regnal.operations.session import ClusterHandle

ACTIONS = ("restart", "reload")
POLL_INTERVAL: Seconds = 1.0
RECOVERY_TIMEOUT: Seconds = 600.0
"""Timeout for a member to become healthy again. It allows for a reboot."""

STABLE_PERIOD: Seconds = 3.0
"""How long the cluster must stay healthy before the next step. A member that has just
returned might not have published its full state yet.
"""

WATCH_PERIOD: Seconds = 30.0
"""Minimum time between the end of a command and the next step. A host needs some time to stop
its services after `reboot` returns."""

DISCONNECT_TIMEOUT: Seconds = 120.0
"""If a member is still up this long after ssh lost its connection, the command has failed."""

DRAIN_TIMEOUT = 30
"""Default of `--drain-timeout`, in seconds."""

COMMAND_META_KEY = "regnal.after_dashes"


class _TrailingCommand(click.Command):
    """A click command that stores the arguments after `--` separately, as the command
    to run for each member.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            index = args.index("--")
            ctx.meta[COMMAND_META_KEY] = tuple(args[index + 1 :])
            args = args[:index]
        return super().parse_args(ctx, args)


@click.command(
    "roll",
    cls=_TrailingCommand,
    epilog="Examples:  regnalctl roll restart  |  regnalctl roll -- ssh {host} reboot",
)
@click.argument(
    "words",
    nargs=-1,
    metavar="[CLUSTER_NAME] [restart|reload | -- COMMAND]",
    shell_complete=completer(lambda context: ACTIONS),
)
@group_option
@click.option("--pending", is_flag=True, help="Only members with a pending restart")
@click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing")
@click.option("--abandon", is_flag=True, help="Cancel the roll in progress")
@click.option(
    "--expect",
    type=click.Choice(EXPECTATIONS),
    help="Whether COMMAND restarts PostgreSQL  [default: restart if it mentions a reboot "
    "or shutdown, otherwise maybe]",
)
@click.option(
    "--ignore-missing",
    metavar="MEMBER",
    multiple=True,
    help="Do not wait for this member if it is missing from the DCS",
)
@click.option(
    "--allow-outage",
    is_flag=True,
    help="Reboot a member even if the others cannot accept writes without it",
)
@click.option(
    "--take-over",
    is_flag=True,
    help="Resume a roll whose process was lost on another host",
)
@click.option(
    "--drain-timeout",
    metavar="SECONDS",
    type=click.IntRange(min=0),
    help="How long to wait for a pooler's readers to leave a standby  "
    f"[default: {DRAIN_TIMEOUT}]",
)
@hold_option
@force_option
@pass_session
def roll_command(
    session: CtlSession,
    words: tuple[str, ...],
    group: int | None,
    pending: bool,
    dry_run: bool,
    abandon: bool,
    expect: str | None,
    ignore_missing: tuple[str, ...],
    allow_outage: bool,
    take_over: bool,
    drain_timeout: int | None,
    hold: HoldMode,
    force: bool,
) -> None:
    """Restart, reload or maintain all members, one at a time

    The standbys come first, then a switchover, and then the former leader. COMMAND runs
    on this host once for each member, with {name} and {host} replaced by the member's
    values. Without restart, reload or COMMAND, you are prompted to work on each member
    manually.
    """
    command: tuple[str, ...] = click.get_current_context().meta.get(
        COMMAND_META_KEY, ()
    )
    name, action = _parse_arguments(words, command)
    cluster = session.cluster(session.scope(name), group)
    if abandon:
        unused = {
            "--expect": expect,
            "--ignore-missing": ignore_missing,
            "--allow-outage": allow_outage,
            "--take-over": take_over,
            "--drain-timeout": drain_timeout is not None,
        }
        reject_unused("--abandon", unused)
        _abandon(cluster, dry_run=dry_run)
        return
    if action in ACTIONS and not command:
        reject_unused(action, {"--expect": expect, "--allow-outage": allow_outage})
    task, view = RollTask(action, command), cluster.read()
    if view.config is None and not view.members:
        raise click.ClickException(
            f"There is no cluster {cluster.scope!r} in the DCS. The actions are restart and reload"
        )
    check_roll_may_run(view)
    reject_during_local_restore(session, cluster.scope)
    if pending:
        view = with_current_restarts(CtlMemberClient(session), view)
    print_members(cluster.as_groups(view))
    found = read_roll(view)
    if found is None:
        roll = new_roll(view, task, pending=pending)
    else:
        roll = resumed_roll(found, view, task, pending=pending)
        if not take_over:
            check_runner(found, dry_run=dry_run)
        done = ", ".join(one for one in roll.done if one not in roll.skipped) or "none"
        click.echo(
            f"Resuming the roll that {roll.by} started at {roll.began}; done: {done}"
        )
    roll = roll.with_action(task.action).with_members_of(view)
    roll = replace(roll, expect=expect or roll.expect)
    for member in view.members:
        if member.name not in roll.done:
            task.arguments_for(member)  # Reject an unsafe name before the first step.
    timing = RollTiming(
        POLL_INTERVAL, RECOVERY_TIMEOUT, STABLE_PERIOD, WATCH_PERIOD, DISCONNECT_TIMEOUT
    )
    choices = RollOptions(
        hold,
        ignore_missing,
        allow_outage,
        DRAIN_TIMEOUT if drain_timeout is None else drain_timeout,
    )
    execution = RollExecution(session, cluster, task, roll, choices, timing)
    if len(view.members) > 1:
        task.reject_local_restart()
    if execution.expectation == RESTART and not allow_outage:
        task.reject_shared_hosts(view.members)
    _print_plan(session, view, execution)
    if task.names_no_member:
        click.echo(
            "The command has neither {name} nor {host}. It runs on this host, and must read "
            "$REGNAL_MEMBER or $REGNAL_HOST to act on each member"
        )
    if dry_run:
        return
    has_work = execution.remaining_steps(view) or execution.blocker(view)
    if has_work and not force and not click.confirm("Begin?"):
        raise click.ClickException("Nothing was changed")
    execution.run(found)


def _abandon(cluster: ClusterHandle, *, dry_run: bool) -> None:
    if dry_run:
        roll = read_roll(cluster.read())
        click.echo(
            f"Would abandon the roll `{roll.action}` that {roll.by} started at {roll.began}"
            if roll is not None
            else "No roll is in progress"
        )
        return
    write_roll(cluster, None)
    click.echo("No roll is in progress any more")


def _parse_arguments(
    arguments: Sequence[str], command: Sequence[str]
) -> tuple[str | None, str]:
    """Return the cluster name and the action from the arguments. A name of None means
    the configured cluster.
    """
    arguments = list(arguments)
    action = shlex.join(command)
    if not command:
        action = (
            arguments.pop() if arguments and arguments[-1] in ACTIONS else "by hand"
        )
    if len(arguments) > 1 and command:
        raise click.UsageError(f"Give either {arguments[-1]!r} or a command, not both")
    if len(arguments) > 1:
        raise click.UsageError(
            f"{arguments[-1]!r} is neither restart nor reload. The cluster's name comes first"
        )
    return (arguments[0] if arguments else None), action


def _print_plan(
    session: CtlSession, view: ClusterView, execution: RollExecution
) -> None:
    remaining = execution.remaining_steps(view)
    reason = execution.blocker(view)
    for step in remaining:
        outage_reason = execution.check_outage(view, step)
        if outage_reason is not None:
            click.echo(
                f"Warning: writes stop while {step.member} is down: {outage_reason}"
            )
    if not remaining and reason is None:
        click.echo("Nothing is left to do")
    for number, step in enumerate(remaining, 1):
        click.echo(f"{number:3}. {execution.describe(step)}")
    if len(remaining) > 1:
        click.echo(
            "Each step waits until all members are running, streaming and caught up"
        )
    if execution.expectation == RESTART:
        click.echo("A member is done only after its PostgreSQL has restarted")
    elif execution.expectation == MAYBE:
        click.echo(
            f"A member that is still up {WATCH_PERIOD:g} s after the command is assumed to stay "
            "up. If it can restart later, use --expect restart"
        )
    if any(step.kind == "switchover" for step in remaining):
        _print_expected_pause(session, view)
        if view.failover is not None and view.failover.scheduled_at is not None:
            click.echo("Warning: the roll's switchover cancels the scheduled one")
    if reason is not None:
        click.echo(f"The roll waits until this is resolved: {reason}")


def _print_expected_pause(session: CtlSession, view: ClusterView) -> None:
    """Print how long writes stopped during earlier switchovers."""
    planned = [
        measured
        for one in gather_incidents(CtlMemberClient(session), view).incidents
        if one.get("change") == "planned" and (measured := read_outage(one))
    ]
    if planned:
        longest, accuracy = max(planned, key=lambda one: one[0])
        if any(one == "at_least" for _, one in planned):
            accuracy = "at_least"
        length = format_outage_duration(longest, accuracy)
        sample = "the last one"
        if len(planned) > 1:
            sample = f"the longest of the last {len(planned)}"
        click.echo(f"The switchover stops writes briefly: {length} in {sample}")
