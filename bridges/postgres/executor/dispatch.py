"""Dispatch each long-running PostgreSQL command to the function that executes it."""

import logging
import shlex
import time
from typing import assert_never

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.executor.follow import follow, reload
from regnal.bridges.postgres.lifecycle.crash_recovery import (
    check_not_running,
    recover_crashed,
)
from regnal.bridges.postgres.lifecycle.start_stop import restart, start, stop
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.kept_files import remove_marks
from regnal.bridges.postgres.pgdata.linked_directories import PG_CONTROL
from regnal.bridges.postgres.pgdata.rewind_marker import remove_rewind_marker
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import run_program
from regnal.bridges.postgres.provision.bootstrap import initialize_database
from regnal.bridges.postgres.provision.clone import clone
from regnal.bridges.postgres.provision.clone_check import check_clone
from regnal.bridges.postgres.provision.clone_cleanup import (
    CloneLeftovers,
    release_if_nothing_is_left,
)
from regnal.bridges.postgres.provision.divergence import check_divergence
from regnal.bridges.postgres.provision.rewind import rewind
from regnal.bridges.postgres.provision.tls_files import mark_tls_files
from regnal.bridges.postgres.replication.catch_up import wait_for_catch_up
from regnal.bridges.postgres.replication.promotion import promote
from regnal.bridges.postgres.server.checkpoint import write_checkpoint
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.upgrade import primary
from regnal.bridges.postgres.upgrade.install import install
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Outcome, Seconds
from regnal.messages.postgres import (
    CheckClone,
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    ClonePostgres,
    DatabaseInitialised,
    DataDirectoryRemoved,
    FollowUpstream,
    InitialiseDatabase,
    OperatorCommand,
    PrePromoteEnded,
    PromotePostgres,
    RecoverCrashed,
    ReloadPostgres,
    RemoveDataDirectory,
    RestartPostgres,
    RewindPostgres,
    RunPrePromote,
    StartPostgres,
    StopPostgres,
)
from regnal.messages.reasons import because
from regnal.messages.upgrade import (
    InstallUpgrade,
    PrepareUpgrade,
    StageUpgrade,
    UpgradeCommand,
)

POLL_INTERVAL: Seconds = 0.05

logger = logging.getLogger(__name__)


def perform(
    command: OperatorCommand | UpgradeCommand, operation: OperationContext
) -> Outcome:
    """Execute a command and return its outcome. Raises OperationError, Cancelled,
    SessionFailed and StatementFailed.
    """
    if isinstance(command, StartPostgres | PromotePostgres):
        _check_deadline(command)
    match command:
        case StartPostgres():
            # Try the archive again: it may have recovered, and may have WAL that the
            # upstream has removed.
            operation.server.archive_hangs = False
            if command.role == "primary":
                data_directory.prepare_as_source(operation.options)
            started = start(operation, command)
            _remove_clone_marker(operation)
            return started
        case StopPostgres():
            return stop(operation, command)
        case RestartPostgres():
            return restart(operation, command)
        case PromotePostgres():
            data_directory.prepare_as_source(operation.options)
            return promote(operation, command)
        case FollowUpstream():
            return follow(operation, command)
        case ReloadPostgres():
            return reload(operation, command)
        case CheckpointPostgres():
            return checkpoint(operation, command)
        case RunPrePromote():
            return run_pre_promote(operation)
        case CheckDivergence():
            return check_divergence(operation, command)
        case RecoverCrashed():
            return recover_crashed(operation, command)
        case RewindPostgres():
            return rewind(operation, command)
        case InitialiseDatabase():
            return bootstrap(operation)
        case CheckClone():
            return check_clone(operation, command)
        case ClonePostgres():
            return clone(operation, command)
        case RemoveDataDirectory():
            return remove_data_directory(operation, command)
        case PrepareUpgrade():
            return primary.prepare(operation, command)
        case StageUpgrade():
            return primary.stage(operation, command)
        case InstallUpgrade():
            return install(operation, command)
        case _:
            assert_never(command)


def _check_deadline(command: StartPostgres | PromotePostgres) -> None:
    """Reject a command whose deadline has passed, so that a delayed command cannot
    create a primary without a lease (safety invariant 1).
    """
    now = time.clock_gettime(time.CLOCK_BOOTTIME)
    if command.not_after is not None and now > command.not_after:
        raise OperationError(because("LEASE_ENDING", seconds=0.0))


def bootstrap(operation: OperationContext) -> DatabaseInitialised:
    """Initialize a new cluster in a missing or empty data directory. Raises
    OperationError and Cancelled.
    """
    options = operation.options
    if data_directory.examine(options) not in ("missing", "empty"):
        # With this reason the supervisor does not move the directory aside.
        raise OperationError(
            because("DATA_DIRECTORY_OCCUPIED", directory=str(options.data_dir))
        )
    remove_rewind_marker(options)
    initialized = initialize_database(operation)
    data_directory.prepare_as_source(options)
    _remove_clone_marker(operation)
    return initialized


def _remove_clone_marker(operation: OperationContext) -> None:
    """Remove the marker of an unfinished clone. It permits deleting the data directory,
    so it must not survive a successful start. The marks of the kept files end with it.
    """
    try:
        CloneLeftovers(operation.options).remove_marker()
        remove_marks(operation.options.data_dir)
    except (OSError, OperationError) as error:
        logger.warning("Could not remove the marker of an unfinished clone: %s.", error)


def checkpoint(
    operation: OperationContext, command: CheckpointPostgres
) -> CheckpointDone:
    started_at = time.monotonic()
    while not _has_synchronous_standbys(operation):
        if time.monotonic() - started_at >= command.standbys_first:
            break
        operation.cancel.wait(POLL_INTERVAL)
    session = operation.sessions.get_separate(operation.cancel)
    started_at = time.monotonic()
    write_checkpoint(session, command.timeout, operation.cancel)
    if command.successor is not None:
        deadline = started_at + command.catch_up_within
        wait_for_catch_up(session, command.successor, deadline, operation.cancel)
    duration = time.monotonic() - started_at
    rows = session.query(
        "SELECT timeline_id FROM pg_control_checkpoint()",
        timeout=command.timeout,
        cancel=operation.cancel,
    )
    return CheckpointDone(timeline=rows[0][0], took=duration)


def _has_synchronous_standbys(operation: OperationContext) -> bool:
    """Return True if commits wait for standbys, and not merely for standbys to be named.

    In strict mode, the only standby may need the checkpoint for its rewind.
    """
    server = operation.server
    is_named = server.intent.synchronous_standby_names != PLACEHOLDER
    return server.commits_wait and (is_named or operation.options.is_strict)


def remove_data_directory(
    operation: OperationContext, command: RemoveDataDirectory
) -> DataDirectoryRemoved:
    """Remove the data directory or move it aside. Raises OperationError."""
    options = operation.options
    check_not_running(operation)
    with data_directory.reporting_errors(options.data_dir):
        if command.only_remains and path_exists(options.data_dir / PG_CONTROL):
            raise OperationError(
                because("DATA_DIRECTORY_OCCUPIED", directory=str(options.data_dir))
            )
    if command.move_aside:
        data_directory.move_aside(options)
    else:
        data_directory.check_removable(options)
        logger.info("Deleting the data in %s, to clone it again.", options.data_dir)
        mark_tls_files(options)
        leftovers = CloneLeftovers(options)
        leftovers.note_links()
        leftovers.write_marker()  # first, so that an interrupted removal is resumed
        data_directory.remove(options)
        release_if_nothing_is_left(operation.server)
    remove_rewind_marker(options)
    return DataDirectoryRemoved()


def run_pre_promote(operation: OperationContext) -> PrePromoteEnded:
    """Run the `pre_promote` hook and return its exit status, or 0 if none is
    configured. It has no timeout but can be canceled (CB-08).
    """
    hook = operation.options.pre_promote
    if not hook:
        return PrePromoteEnded(exit_status=0)
    result = run_program(
        shlex.split(hook),
        cancel=operation.cancel,
        timeout=None,
        on_output=OutputLog("pre_promote").read,
    )
    return PrePromoteEnded(exit_status=result.exit_status)
