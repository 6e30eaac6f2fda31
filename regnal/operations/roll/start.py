"""Prepare the record with which a roll begins or resumes."""

from dataclasses import replace
from datetime import UTC, datetime

from regnal.messages.cluster import ClusterView
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.operator import operator_name
from regnal.operations.roll.plan import standby_limit_changes
from regnal.operations.roll.state import (
    FINISHED,
    MemberWork,
    Roll,
)
from regnal.operations.roll.task import RollTask


def new_roll(view: ClusterView, task: RollTask, *, pending: bool) -> Roll:
    if task.action != "reload":
        _reject_opposite_changes(view)
    skipped = tuple(
        one.name for one in view.members if pending and not one.pending_restart
    )
    started = datetime.now(UTC).isoformat(timespec="seconds")
    by = operator_name()
    return Roll(task.action, started, by, skipped, pending=pending, skipped=skipped)


def resumed_roll(
    roll: Roll, view: ClusterView, task: RollTask, *, pending: bool
) -> Roll:
    """Return the record of an interrupted roll, updated so that it can be resumed.
    Raises CommandError if this invocation requests different work.
    """
    adds_pending = pending and not roll.pending and bool(roll.members)
    if not roll.has_action(task.action) or adds_pending:
        without = " without --pending" if adds_pending else ""
        raise CommandError(
            f"{roll.by} started the roll `{roll.action}`{without} at {roll.began}: rerun that "
            "command to finish it, or cancel it with --abandon"
        )
    if not roll.members and roll.done and task.command:
        # Earlier releases recorded a member as done as soon as the command returned.
        work = MemberWork(roll.done[-1], None, FINISHED)
        roll = replace(roll, members=roll.done, done=roll.done[:-1], current=work)
    if not roll.pending:
        return roll
    # The configuration can have changed since the roll began.
    due = {one.name for one in view.members if one.pending_restart}
    if task.command or task.action != "restart":
        due &= set(roll.skipped)  # Other work is not necessarily safe to repeat.
    if not pending:
        due |= set(roll.skipped)
    return replace(
        roll,
        done=tuple(name for name in roll.done if name not in due),
        skipped=tuple(name for name in roll.skipped if name not in due),
        pending=pending,
    )


def check_runner(roll: Roll, *, dry_run: bool) -> None:
    """Raise CommandError if another process runs `roll`. A dry run only warns."""
    runner = roll.runner
    if runner is None or runner.has_exited:
        return
    message = (
        f"Process {runner.pid} on {runner.host} is running this roll. If that process no "
        "longer exists, resume the roll with --take-over, or cancel it with --abandon"
    )
    if not dry_run:
        raise CommandError(message)
    notify(f"Warning: {message}")


def _reject_opposite_changes(view: ClusterView) -> None:
    """A higher limit needs the standbys to restart first, and a lower one the leader."""
    leader = view.leader_member
    changes = standby_limit_changes(leader) if leader and len(view.members) > 1 else {}
    lowered = [name for name, change in changes.items() if change < 0]
    raised = [name for name, change in changes.items() if change > 0]
    if lowered and raised:
        raise CommandError(
            f"The restart lowers {', '.join(lowered)} and raises {', '.join(raised)}, which "
            "would restart all standbys at once. Nothing was changed. Set one kind of change "
            "back, roll, and then apply it in a second roll"
        )
