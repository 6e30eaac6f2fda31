"""Start, stop and restart the local server."""

import logging
import math
import shlex
import time
from functools import partial

from regnal.bridges.citus.commit_barrier import commit_barrier
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    followed_upstream,
    write_configuration,
)
from regnal.bridges.postgres.lifecycle.archiver_stop import ArchiverStop
from regnal.bridges.postgres.lifecycle.crash_recovery import is_fresh_backup
from regnal.bridges.postgres.lifecycle.exclusive_backup import (
    cancel_interrupted_backup,
)
from regnal.bridges.postgres.lifecycle.node_connections import NodeConnections
from regnal.bridges.postgres.lifecycle.wal_senders import (
    ReplicationClients,
    find_replication_clients,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.clone_mark import reject_partial_clone
from regnal.bridges.postgres.pgdata.control_data import (
    is_in_production,
    is_shut_down,
    read_control_data,
)
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.linked_directories import cluster_entries
from regnal.bridges.postgres.pgdata.missing_tablespaces import (
    reject_missing_tablespaces,
)
from regnal.bridges.postgres.pgdata.recovery_settings import RELOADABLE_ARCHIVE_SINCE
from regnal.bridges.postgres.pgdata.restore_marker import consume_restore_marker
from regnal.bridges.postgres.pgdata.rewind_marker import reject_interrupted_rewind
from regnal.bridges.postgres.pgdata.wal import parse_lsn, wal_directory
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import run_program
from regnal.bridges.postgres.provision.archive_comparison import compare_with_archive
from regnal.bridges.postgres.provision.local_wal_end import find_local_wal_end
from regnal.bridges.postgres.replication.foreign_timeline import choose_target_timeline
from regnal.bridges.postgres.replication.synchronous import (
    hold_commits_in_strict_mode,
    reset_standbys_after_restore,
)
from regnal.bridges.postgres.replication.timeline_switch import (
    find_upstream_history,
    prepare_to_follow,
)
from regnal.bridges.postgres.server.archiving import (
    archive_final_wal,
    archive_ready_files,
)
from regnal.bridges.postgres.server.checkpoint import write_checkpoint
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.postmaster import (
    MAX_POLL_INTERVAL,
    MIN_POLL_INTERVAL,
    STOP_SIGNALS,
    PostmasterHandle,
    describe_exit,
    kill_orphans,
    wait_until_ready,
)
from regnal.bridges.postgres.server.recovery_failure import find_recovery_error
from regnal.bridges.postgres.server.restore_command_watch import (
    ArchiveHangs,
    is_waiting_for_archive,
)
from regnal.bridges.postgres.server.shared_state import Role
from regnal.bridges.postgres.server.start_progress import StartProgress
from regnal.bridges.postgres.upgrade.workspace import Workspace, discard_staged
from regnal.messages.base import LSN, Seconds, Timeline
from regnal.messages.citus import NotifyCoordinator
from regnal.messages.poolers import PoolersHeld
from regnal.messages.postgres import (
    ControlData,
    PostgresStarted,
    PostgresStopped,
    RestartPostgres,
    ShutdownCheckpointed,
    StartPostgres,
    StopPostgres,
    Upstream,
)
from regnal.messages.reasons import because

END_TRANSACTIONS_SQL = """SELECT pg_terminate_backend(pid) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
   AND xact_start < now() - interval '0.2 s'"""

logger = logging.getLogger(__name__)

LOG_DELAY: Seconds = 0.05

REPLAY_STALL_TIMEOUT: Seconds = 35.0
"""Longer than the default `max_standby_streaming_delay`, for which a query can block replay."""

IMMEDIATE_STOP = StopPostgres(
    mode="immediate", checkpoint_first=False, timeout=30.0, kill_after=5.0
)


def start(operation: OperationContext, command: StartPostgres) -> PostgresStarted:
    """Start the server, or wait for one that is already running, and report its actual
    role.

    If `restore_command` hangs, the server is restarted without it (WAIT-03).
    """
    try:
        return _start(operation, command)
    except ArchiveHangs:
        logger.warning("Restarting PostgreSQL, because restore_command hangs.")
        operation.server.archive_hangs = True
        stop(operation, IMMEDIATE_STOP)
        return _start(operation, command)


def _start(operation: OperationContext, command: StartPostgres) -> PostgresStarted:
    """Start the server once. Raises ArchiveHangs, but only while the archive is in use."""
    running = operation.server.postmaster()
    if running is not None:
        try:
            return _wait_for_start(operation, running, command)
        except OperationError:
            if running.is_running:
                raise
            # The running postmaster was about to exit, so start a new one.
    postmaster = _launch(operation, command)
    try:
        return _wait_for_start(operation, postmaster, command)
    except OperationError as failure:
        has_failed_itself = (postmaster.exit_status() or 0) > 0
        error = has_failed_itself and _find_start_error(operation, postmaster)
        if not error:
            raise
        raise OperationError(because("START_REFUSED", error=error)) from failure


def _find_start_error(
    operation: OperationContext, postmaster: PostmasterHandle
) -> str | None:
    """Return PostgreSQL's reason for a failed start, or None if it is unknown."""
    # The logging collector may still be writing the last lines.
    operation.cancel.wait(LOG_DELAY)
    logged = find_recovery_error(postmaster.data_dir, postmaster.pid)
    return logged or operation.server.find_start_error(operation.cancel)


def stop(operation: OperationContext, command: StopPostgres) -> PostgresStopped:
    """Stop the server. Raises OperationError on a timeout, in which case PostgreSQL is
    still stopping.
    """
    postmaster = operation.server.postmaster()
    if postmaster is None:
        return _finish_stop(operation, None)
    if command.replay_until is not None:
        _wait_for_replay(operation, command.replay_until)
    deadline = time.monotonic() + command.timeout
    is_orderly = command.mode != "immediate"
    if command.checkpoint_first and is_orderly:
        _checkpoint(operation, command.timeout)
    operation.sessions.release()
    if is_orderly:
        _run_before_stop(operation, command.timeout)
        if command.notice is not None:
            notify = operation.server.notify_coordinator
            assert notify is not None  # a member of a Citus group always has the bridge
            notified = notify(command.notice, operation.cancel.wait)
            operation.emit(notified)
            deadline += notified.took
        _hold_clients(operation, command.hold_for)
    with commit_barrier(operation, command) as safe:
        clients = ReplicationClients(operation.options)
        if safe.mode == "fast":
            clients = find_replication_clients(operation.server, operation.cancel)
        postmaster.stop_expected = True
        operation.server.expect_receiver_exit(command.timeout)
        postmaster.send(STOP_SIGNALS[safe.mode])
        control = _wait_for_stop(operation, postmaster, deadline, safe, clients)
    stopped = _finish_stop(operation, control)
    end = stopped.control if command.archive_the_end else None
    if end is not None and end.state == "shut down":
        archive_final_wal(operation.options, end, operation.cancel)
    return stopped


def restart(operation: OperationContext, command: RestartPostgres) -> PostgresStarted:
    """Restart the server. A standby keeps its upstream unless the command names one."""
    upstream = command.upstream
    if command.role == "standby" and upstream is None:
        upstream = _current_upstream(operation)
    return restart_as(
        operation,
        StartPostgres(role=command.role, upstream=upstream, timeout=command.timeout),
        command.notice,
    )


def restart_as(
    operation: OperationContext,
    command: StartPostgres,
    notice: NotifyCoordinator | None = None,
) -> PostgresStarted:
    """Stop the server and start it as `command` says. Its timeout covers both steps."""
    started_at = time.monotonic()
    stop(
        operation,
        StopPostgres(
            mode="fast", checkpoint_first=True, timeout=command.timeout, notice=notice
        ),
    )
    remaining = max(0.0, command.timeout - (time.monotonic() - started_at))
    return start(operation, command.model_copy(update={"timeout": remaining}))


def _current_upstream(operation: OperationContext) -> Upstream | None:
    """Return the running standby's upstream. If the query fails, use the recorded one,
    because an unresponsive standby must be restarted too.
    """
    try:
        session = operation.sessions.get(operation.cancel)
        return followed_upstream(operation.server, session, operation.cancel)
    except (SessionFailed, StatementFailed) as error:
        logger.warning("Could not query the standby's upstream: %s.", error)
        return operation.server.intent.upstream


def _wait_for_start(
    operation: OperationContext, postmaster: PostmasterHandle, command: StartPostgres
) -> PostgresStarted:
    progress = StartProgress(postmaster.data_dir, postmaster.pid, operation.emit)

    def check() -> None:
        progress.check()
        if command.role == "standby" and may_skip_archive(operation):
            # WAL that is not in pg_wal may be available only from the archive, so wait
            # for it indefinitely.
            is_waiting_for_archive(
                operation.options, postmaster.pid, new_wal_timeout=math.inf
            )

    wait_until_ready(postmaster, operation.cancel, command.timeout, check)
    role = _actual_role(operation, command.role)
    if not postmaster.is_running:
        reason = because("START_FAILED", **describe_exit(postmaster.exit_status()))
        raise OperationError(reason)
    return PostgresStarted(role=role, postmaster_pid=postmaster.pid)


def _reject_missing_wal_directory(options: PostgresOptions) -> None:
    """Raise OperationError if pg_wal is missing or empty, unless the data are a backup.

    A standby would fill the empty mount point from the archive, and could then be promoted without
    the commits that it has confirmed.
    """
    data_dir = options.data_dir
    with reporting_errors(data_dir):
        wal = wal_directory(data_dir)
        is_backup = path_exists(data_dir / "backup_label")
        if not is_backup and not cluster_entries(wal, major_version(options)):
            raise OperationError(
                because("WAL_VOLUME_MISSING", directory=str(wal.resolve()))
            )


def _launch(operation: OperationContext, command: StartPostgres) -> PostmasterHandle:
    server = operation.server
    with reporting_errors(operation.options.data_dir):
        discard_staged(Workspace(operation.options.data_dir))
    reject_interrupted_rewind(operation.options)
    reject_partial_clone(operation.options)
    _reject_missing_wal_directory(operation.options)
    reject_missing_tablespaces(operation.options, as_primary=command.role == "primary")
    if not kill_orphans(operation.options.data_dir):
        raise OperationError(because("CHILDREN_LEFT"))
    if command.upstream is None:  # otherwise the divergence check has decided
        cancel_interrupted_backup(operation.options, operation.cancel)
    if command.role == "standby":
        _archive_wal_of_former_primary(operation, command)
    else:
        reset_standbys_after_restore(operation)
    hold_commits_in_strict_mode(server, command.role)
    server.archive_differs, server.target_timeline = False, None
    server.prepared_history = None
    server.is_just_restored = _is_just_restored(operation)
    arguments = write_configuration(server, command.role, command.upstream)
    if server.is_just_restored:
        logger.info("Starting the restored data without restore_command.")
    if command.role == "standby":
        # These checks read restore_command from the files that were just written.
        server.archive_differs = _archive_differs(operation)
        upstream, server.target_timeline = _prepare_replay(operation, command.upstream)
        if (
            server.archive_differs
            or server.target_timeline is not None
            or upstream != command.upstream
        ):
            arguments = write_configuration(server, command.role, upstream)
    server.expect_receiver_exit(0)
    return server.launch(arguments)


def _prepare_replay(
    operation: OperationContext, upstream: Upstream | None
) -> tuple[Upstream | None, Timeline | None]:
    """Return the upstream and the target timeline with which the standby may start."""
    local_end = find_local_wal_end(operation)
    if local_end is None:
        return upstream, None
    history = find_upstream_history(operation, upstream)
    if (
        upstream is not None
        and history is not None
        and not prepare_to_follow(operation, upstream, local_end, history)
    ):
        upstream, history = None, None
    return upstream, choose_target_timeline(operation, local_end, history)


def may_skip_archive(operation: OperationContext) -> bool:
    """Return True if the archive can be given up: it has not already hung, and this is
    not a standby cluster, for which it may be the WAL source.
    """
    return operation.options.remote is None and not operation.server.archive_hangs


def _is_just_restored(operation: OperationContext) -> bool:
    """Return True if this start can omit the archive. Older versions would need a restart
    to get `restore_command` back.
    """
    return (
        consume_restore_marker(operation.options.data_dir)
        and may_skip_archive(operation)
        and major_version(operation.options) >= RELOADABLE_ARCHIVE_SINCE
    )


def _archive_differs(operation: OperationContext) -> bool:
    """Return True if the archive has a different history, which PostgreSQL would
    mistake for its own.
    """
    if operation.server.is_just_restored or not may_skip_archive(operation):
        return False
    difference = compare_with_archive(operation)
    if difference is not None:
        logger.warning(
            "Starting PostgreSQL without restore_command, because the archive has a "
            "different history: %s. Give this cluster its own archive.",
            difference,
        )
    return difference is not None


def _archive_wal_of_former_primary(
    operation: OperationContext, command: StartPostgres
) -> None:
    """Archive a primary's pending WAL before it starts as a standby. A standby does not
    archive, and would remove segments that the archive lacks (P-RWD-07).

    Even a clean shutdown can leave some, if it was cut short or `archive_command` failed. Without
    an upstream, such a server is about to be promoted again, and then archives them itself.
    """
    options = operation.options
    control = read_control_data(options)
    if control is None or control.was_standby or is_fresh_backup(options):
        return
    if control.was_crashed_primary or command.upstream is not None:
        archive_ready_files(options, operation.cancel)


def _actual_role(operation: OperationContext, requested: Role) -> Role:
    """Query the role of the started server. If the query fails, assume the requested
    role, because the start itself has succeeded.
    """
    if requested == "primary" and is_in_production(operation.options.data_dir):
        # A login would delay the member key, which makes the standbys reconnect (REPL-32).
        return "primary"
    try:
        session = operation.sessions.get(operation.cancel)
        rows = session.query(
            "SELECT pg_is_in_recovery()", timeout=5.0, cancel=operation.cancel
        )
    except (SessionFailed, StatementFailed) as error:
        logger.warning(
            "PostgreSQL started, but its role could not be queried: %s.", error
        )
        return requested
    return "standby" if rows[0][0] else "primary"


def _wait_for_replay(operation: OperationContext, lsn: LSN) -> None:
    """Wait until the standby has replayed `lsn`, or its replay has stopped advancing.

    Clients are disconnected as soon as replay stalls, because a query may block it. The stop
    would disconnect them anyway.
    """
    replayed, deadline = -1, 0.0
    try:
        while replayed < lsn:
            session = operation.sessions.get(operation.cancel)
            query = partial(session.query, timeout=5.0, cancel=operation.cancel)
            ((text,),) = query("SELECT pg_last_wal_replay_lsn()::text")
            position = parse_lsn(text or "0/0")
            if position > replayed:
                replayed, deadline = position, time.monotonic() + REPLAY_STALL_TIMEOUT
            elif time.monotonic() > deadline:
                return
            else:
                query(END_TRANSACTIONS_SQL)
                operation.cancel.wait(LOG_DELAY)
    except (SessionFailed, StatementFailed) as error:
        logger.info("Could not wait for WAL replay before the stop: %s.", error)


def _checkpoint(operation: OperationContext, timeout: Seconds) -> None:
    """Run a checkpoint to shorten the shutdown. A failure is harmless, because the
    shutdown writes everything anyway.
    """
    try:
        session = operation.sessions.get(operation.cancel)
        write_checkpoint(session, timeout, operation.cancel)
    except (SessionFailed, StatementFailed) as error:
        logger.info("Could not run CHECKPOINT before the stop: %s.", error)


def _run_before_stop(operation: OperationContext, timeout: Seconds) -> None:
    """Run the `before_stop` hook and ignore its exit status. An immediate stop skips
    the hook.
    """
    hook = operation.options.before_stop
    if not hook:
        return
    try:
        result = run_program(
            shlex.split(hook),
            cancel=operation.cancel,
            timeout=timeout,
            on_output=OutputLog("before_stop").read,
        )
        logger.info("before_stop exited.", extra={"status": result.exit_status})
    except OperationError as error:
        logger.warning("before_stop failed: %s.", error)


def _hold_clients(operation: OperationContext, hold_for: Seconds) -> None:
    """Ask the poolers to pause their clients, so that these see no error. A pooler that
    cannot do so does not block the stop.
    """
    started_at = time.monotonic()
    held = operation.server.hold_clients(operation.cancel.wait, hold_for)
    if held:
        duration = round(time.monotonic() - started_at, 3)
        operation.emit(PoolersHeld(poolers=held, took=duration))


def _wait_for_stop(
    operation: OperationContext,
    postmaster: PostmasterHandle,
    deadline: float,
    command: StopPostgres,
    clients: ReplicationClients,
) -> ControlData | None:
    """Wait for the postmaster to exit, and report the shutdown checkpoint as soon as it
    is written.

    Archiving or a slow standby can keep the postmaster running long after that.
    """
    control: ControlData | None = None
    kill_at = _kill_time(command)
    interval = MIN_POLL_INTERVAL
    nodes = NodeConnections(operation.options, postmaster.data_dir, command)
    archiver = ArchiverStop(postmaster, command)
    while not operation.cancel.wait(interval, postmaster.descriptor):
        now = time.monotonic()
        if control is None:
            nodes.shut_down_if_overdue()
        elif control.was_shut_down_cleanly:
            archiver.enforce()
        if control is None and is_shut_down(postmaster.data_dir):
            control = read_control_data(operation.options)
            if control is not None and control.was_shut_down_cleanly:
                operation.emit(ShutdownCheckpointed(control=control))
        for disconnected in clients.disconnect_overdue(
            is_shut_down=control is not None
        ):
            operation.emit(disconnected)
        if kill_at is not None and now >= kill_at:
            why = (
                "did not stop in time"
                if command.kill_after
                else "is hung (frozen_after)"
            )
            logger.warning("Killing PostgreSQL, because it %s.", why)
            postmaster.kill_with_children()
            operation.server.on_killed(postmaster)
            kill_at = None
        if now >= deadline:
            raise OperationError(because("STOP_TIMEOUT", seconds=command.timeout))
        interval = min(interval * 1.2, MAX_POLL_INTERVAL)
    return control


def _kill_time(command: StopPostgres) -> float | None:
    if command.kill_after is None:
        return None
    return time.monotonic() + command.kill_after


def _finish_stop(
    operation: OperationContext, control: ControlData | None
) -> PostgresStopped:
    operation.sessions.close()
    if not kill_orphans(operation.options.data_dir):
        raise OperationError(because("CHILDREN_LEFT"))
    return PostgresStopped(control=control or read_control_data(operation.options))
