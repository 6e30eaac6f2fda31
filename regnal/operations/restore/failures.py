"""Complete every failure of a restore with the cluster's state, the log and the way on."""

import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Literal

import psycopg2

from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.side_instance import MARKER_FILE, SideInstance
from regnal.operations.errors import CommandError, PromptAborted
from regnal.operations.frontend import current_command, suggested_command
from regnal.operations.interruption import interrupting_on_termination
from regnal.operations.restore.host import RestoreHost
from regnal.operations.restore.state import read_record

RestoreAction = Literal["restore", "accept", "undo"]

FAILURES = (
    CommandError,
    BackupToolFailed,
    RestoreError,
    OperationError,
    OSError,
    psycopg2.Error,
)


@contextmanager
def explaining_failure(describe_state: Callable[[], list[str]]) -> Iterator[None]:
    """Turn a failure or an interruption into a CommandError that ends with the lines
    from `describe_state`.
    """
    with interrupting_on_termination():
        try:
            yield
        except PromptAborted, BrokenPipeError:
            raise
        except (KeyboardInterrupt, Exception) as error:
            lines = describe_state()
            if not lines:
                raise
            if not isinstance(error, (KeyboardInterrupt, *FAILURES)):
                traceback.print_exception(error)
            cause = str(error).strip() or "Interrupted"
            raise CommandError("\n".join([cause, *lines])) from error


def cluster_restore_state(host: RestoreHost, action: RestoreAction) -> list[str]:
    """Describe a restore of the whole cluster, or return nothing if this command has not
    changed anything.
    """
    if not host.has_acted:
        return []
    logs = _log_lines(host.instance)
    try:
        view = host.cluster.read()
    except CommandError:
        state = "The state of the cluster is unknown, because the DCS does not respond."
        return [state, *logs, "When it responds, `regnalctl list` shows the state."]
    record = read_record(view)
    # Repeating --undo does not resume the opening of kept data, but cancels it.
    resume = [] if action == "undo" else [f"To resume: {current_command()}"]
    daemon = f"Daemon log: that of {host.member}, for example `journalctl -u regnal`"
    if record is not None and not record.is_accepted:
        state = "The cluster is stopped or stopping, and its data are unchanged."
        if host.directories(record).has_begun:
            state = (
                "The cluster is stopped, and the swap has begun. The old data are kept."
            )
        undo = f"To cancel, and restart the cluster with its data: {suggested_command('restore', '--undo')}"
        return [state, *logs, daemon, *resume, undo]
    leader = f"{view.leader_name} is the leader" if view.leader else "it has no leader"
    if host.pending is not None:
        state = f"The cluster was not stopped or changed, and {leader}."
        return [
            state,
            *logs,
            *resume,
            f"To cancel: {suggested_command('restore', '--undo')}",
        ]
    if action == "accept":
        state = f"The cluster has the accepted data, and {leader}."
        return [
            state,
            daemon,
            *resume,
            f"To return to the data that they replaced: {suggested_command('restore', '--undo')}",
        ]
    state = (
        f"No restore is in progress. The cluster's data are unchanged, and {leader}."
    )
    # Another `--undo` would revert the restore that was accepted before this one.
    advice = resume or ["Do not repeat --undo. `regnalctl list` shows the members."]
    return [state, daemon, *advice]


def side_restore_state(instance: SideInstance) -> list[str]:
    """Describe a failed `--beside`."""
    if not path_exists(instance.folder / MARKER_FILE):
        return []
    remove = f"To start over, first run: {instance.remove_command}"
    return ["The cluster was not changed.", *_log_lines(instance), remove]


def _log_lines(instance: SideInstance) -> list[str]:
    if not path_exists(instance.log_file):
        return []
    return [f"Log of the restored server: {instance.log_file}"]
