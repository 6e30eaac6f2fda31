"""Perform the steps that `next_step` chooses."""

from collections.abc import Callable, Mapping
from functools import cached_property

from regnal.actors.shared.restore_steps import (
    Action,
    Goal,
    Refusal,
    next_step,
)
from regnal.bridges.postgres.restore.route import RecoveryRoute, try_backups
from regnal.bridges.postgres.restore.server import OTHER_TARGET
from regnal.messages.base import LSN
from regnal.operations.backups.coverage import route_wal
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify, suggested_command
from regnal.operations.restore.host import RestoreHost

DescribeSource = Callable[[], Mapping[str, object]]
"""Return what the journal records about the source of a recovery that is about to begin."""


def run_steps(
    host: RestoreHost,
    goal: Goal,
    to: str,
    actions: Mapping[Action, Callable[[], object]],
    describe_source: DescribeSource = dict,
) -> None:
    """Work toward the goal from `host.record`. `to` describes the recovery target."""
    done = set[Action]()
    while step := next_step(goal, host.record, files := host.observe_files(), done):
        if isinstance(step, Refusal):
            raise CommandError(_describe_refusal(host, step, to))
        facts = describe_source() if step == Action.RECOVER else {}
        host.begin_step(step, to, files, **facts)
        actions[step]()
        done.add(step)


class BackupAttempts:
    """The backups that a recovery tries: that of `route`, and older ones if it is unsuitable."""

    def __init__(self, host: RestoreHost, route: RecoveryRoute, to: str) -> None:
        self._host, self._route, self._to = host, route, to

    def describe_first(self) -> Mapping[str, object]:
        return _describe_source(self._route, self._first_end)

    def run(
        self, fetch: Callable[[RecoveryRoute, LSN], None], replay: Callable[[], None]
    ) -> None:
        """Fetch and replay backups until one is suitable. `fetch` also gets the end of the
        archive, and is skipped if earlier data can be resumed.
        """
        host, to = self._host, self._to

        def attempt(chosen: RecoveryRoute) -> None:
            if chosen is not self._route:  # `run_steps` has journaled only the first.
                end = route_wal(host.local, chosen).end
                facts = _describe_source(chosen, end)
                host.begin_step(Action.RECOVER, to, host.observe_files(), **facts)
                fetch(chosen, end)
            elif not host.server.can_resume(to, chosen, self._first_end):
                fetch(chosen, self._first_end)
            replay()

        try_backups(host.local.tool, self._route, to, attempt, OTHER_TARGET, notify)

    @cached_property
    def _first_end(self) -> LSN:
        """Read when the recovery begins, because stopping the cluster archives more WAL."""
        return route_wal(self._host.local, self._route).end


def _describe_source(route: RecoveryRoute, archive_end: LSN) -> Mapping[str, object]:
    return {
        "source": route.backup.label,
        "timeline": route.timeline,
        "archive_end": archive_end,
    }


def cancel_restore(host: RestoreHost, to: str) -> None:
    """Put the old data back, delete the restored ones, and release the daemons."""
    actions = {
        Action.SWAP_BACK: lambda: host.server.swap_back(host.directories(host.current)),
        Action.DELETE: host.server.abandon,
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
