"""Perform the steps that `next_step` chooses."""

from collections.abc import Callable, Mapping

import click

from regnal.actors.shared.restore_steps import (
    Action,
    Goal,
    Refusal,
    next_step,
)
from regnal.cli.ctl.invocation import suggested_command
from regnal.cli.ctl.restore.host import RestoreHost


def run_steps(
    host: RestoreHost,
    goal: Goal,
    to: str,
    actions: Mapping[Action, Callable[[], object]],
) -> None:
    """Work toward the goal from `host.record`. `to` describes the recovery target."""
    done = set[Action]()
    while step := next_step(goal, host.record, files := host.observe_files(), done):
        if isinstance(step, Refusal):
            raise click.ClickException(_describe_refusal(host, step, to))
        host.begin_step(step, to, files)
        actions[step]()
        done.add(step)


def cancel_restore(host: RestoreHost, to: str) -> None:
    """Put the old data back, delete the restored ones, and release the daemons."""

    def swap_back() -> None:
        host.server.stop()
        host.directories(host.current).swap_back()

    def delete() -> None:
        host.server.stop()
        host.server.discard()  # Partly deleted data must not be accepted.
        host.server.remove()

    actions = {
        Action.SWAP_BACK: swap_back,
        Action.DELETE: delete,
        Action.WITHDRAW: lambda: host.write_record(host.current.previous, host.current),
    }
    run_steps(host, "cancel", to, actions)


def describe_unrecovered(to: str) -> str:
    return (
        f"The data are not restored yet, to {to}: rerun the command that started the restore, "
        "or use --undo"
    )


def _describe_refusal(host: RestoreHost, refusal: Refusal, to: str) -> str:
    directories = host.directories(host.current)
    match refusal:
        case Refusal.NOT_RECOVERED:
            return describe_unrecovered(to)
        case Refusal.RESTORED_DATA_MISSING:
            return (
                f"The restored data are missing from {directories.restored}. Nothing was accepted. "
                f"Restore again with --to, or run `{suggested_command('restore', '--undo')}`"
            )
        case Refusal.OLD_DATA_MISSING:
            return (
                f"The old data are in neither {directories.data} nor {directories.kept}, so "
                f"{directories.restored} is not deleted. Put the old data back, or run "
                f"`{suggested_command('restore', '--accept')}`"
            )
