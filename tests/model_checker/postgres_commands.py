"""Execution of PostgreSQL commands in the model.

A start, restart or promotion has two phases: the command is issued, and PostgreSQL then
completes it on its own, even if the daemon no longer waits. Every other command takes
effect in the same transition as its response.
"""

from regnal.messages.base import Command, Message
from regnal.messages.postgres import (
    CheckClone,
    CheckDivergence,
    CheckpointPostgres,
    ClonePostgres,
    FollowUpstream,
    InitialiseDatabase,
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
from regnal.replay.fakes import postgres_transitions
from regnal.replay.fakes.command_results import (
    build_divergence_outcome,
    build_failure,
    build_outcome,
    is_possible,
)
from tests.model_checker.postgres import (
    ModelServer,
    copy_from,
    has_diverged,
    promotion_record,
    shutdown_record,
    stop_server,
)

TWO_PHASE_COMMANDS: tuple[type[Command], ...] = (
    StartPostgres,
    RestartPostgres,
    PromotePostgres,
)
"""Commands that PostgreSQL completes on its own once they are issued."""

OPERATIONS: tuple[type[Command], ...] = (
    *TWO_PHASE_COMMANDS,
    InitialiseDatabase,
    StopPostgres,
    FollowUpstream,
    ReloadPostgres,
    CheckpointPostgres,
    RunPrePromote,
    CheckDivergence,
    RewindPostgres,
    RecoverCrashed,
    ClonePostgres,
    CheckClone,
    RemoveDataDirectory,
)


def issue_command(server: ModelServer, command: Command) -> ModelServer | None:
    """Return the server's state just after the command is issued, or None if the
    command cannot be issued.
    """
    match command:
        case StartPostgres(role=role, upstream=upstream):
            if not server.exists:
                return None
            if server.phase != "down":
                return server  # already running; its current role is reported
            configured = server._replace(**postgres_transitions.after_follow(upstream))
            return _launch(configured, role)
        case RestartPostgres(role=role):
            return _launch(stop_server(server, cleanly=True), role)
        case PromotePostgres():
            if server.phase != "up":
                return None
            # A server that is already a primary is reported as promoted.
            return server._replace(promoting=server.role == "standby")
    raise AssertionError(command)


def _launch(server: ModelServer, role: postgres_transitions.Role) -> ModelServer:
    return server._replace(
        **postgres_transitions.after_start(role), phase="starting", pid=3 - server.pid
    )


def is_promotion_lost(server: ModelServer, command: Command) -> bool:
    """Return True if PostgreSQL has restarted since a promotion was requested, so that
    the request must be repeated.
    """
    is_promotion = isinstance(command, PromotePostgres)
    return is_promotion and server.phase == "up" and not server.promoting


def poll_outcome(server: ModelServer, command: Command) -> Message | None:
    """Return the outcome of an issued command, or None if it is still in progress."""
    if server.phase == "down":
        return build_failure(command)
    is_done = server.role == "primary" if isinstance(command, PromotePostgres) else True
    return build_outcome(command, server) if server.is_open and is_done else None


def execute_command(
    server: ModelServer,
    command: Command,
    source: ModelServer | None,
    member: int,
    *,
    is_wal_end_readable: bool,
) -> tuple[ModelServer, Message]:
    """Execute a command on the server of `member`, and return the new server state and
    the response.

    `source` is the remote server that the command refers to, or None if it does not
    accept connections from this member. `is_wal_end_readable` is as in `build_divergence_outcome`.
    """
    if isinstance(command, CheckDivergence):
        diverged = source is not None and has_diverged(server, source)
        compared = build_divergence_outcome(
            server,
            source,
            has_diverged=diverged,
            is_wal_end_readable=is_wal_end_readable,
        )
        return server, compared
    if not is_possible(command, server, source):
        return server, build_failure(command)
    changed = _apply(server, command, source, member)
    return changed, build_outcome(command, changed)


def _apply(
    server: ModelServer, command: Command, source: ModelServer | None, member: int
) -> ModelServer:
    match command:
        case InitialiseDatabase():
            first = promotion_record(1, 0)
            return server._replace(
                **postgres_transitions.after_initdb(), phase="up", log=(first,)
            )
        case StopPostgres(mode=mode):
            return stop_server(server, cleanly=mode != "immediate")
        case FollowUpstream(upstream=upstream):
            return server._replace(**postgres_transitions.after_follow(upstream))
        case RecoverCrashed():
            last = shutdown_record(server.timeline, member)
            return server._replace(clean=True, log=(*server.log, last))
        case RemoveDataDirectory():
            return server._replace(exists=False, log=(), timeline=1)
        case RewindPostgres() | ClonePostgres() if source is not None:
            return copy_from(server, source)
        case _:
            return server
