"""Responses of the simulated PostgreSQL bridge to commands, given the current server
state.

The simulator and the model checker each decide how long a command takes, what can
happen in the meantime, and how their servers change.
"""

from typing import Literal

from regnal.messages.base import Command, Message, kind_of
from regnal.messages.postgres import (
    CheckClone,
    CheckpointDone,
    CheckpointPostgres,
    CloneChecked,
    ClonePostgres,
    CrashRecovered,
    DatabaseInitialised,
    DataDirectoryRemoved,
    DivergenceChecked,
    FollowUpstream,
    InitialiseDatabase,
    OperationFailed,
    PostgresCloned,
    PostgresPromoted,
    PostgresReloaded,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    PrePromoteEnded,
    PromotePostgres,
    RecoverCrashed,
    ReloadPostgres,
    RemoveDataDirectory,
    RestartPostgres,
    RewindPostgres,
    RunPrePromote,
    SetSynchronousStandbys,
    StartPostgres,
    StopPostgres,
    SynchronousStandbysSet,
    UpstreamFollowed,
)
from regnal.messages.reasons import Reason, because
from regnal.replay.fakes.postgres import (
    SYSTEM_IDENTIFIER,
    ServerModel,
    build_control_data,
)

SELF_COMPLETING_COMMANDS: tuple[type[Command], ...] = (
    StartPostgres,
    RestartPostgres,
    StopPostgres,
    PromotePostgres,
)
"""Commands that PostgreSQL completes on its own once issued, even if the daemon dies."""


def get_source_host(command: Command) -> str | None:
    """Return the host of the remote server that the command refers to, or None if there
    is none.
    """
    upstream = getattr(command, "upstream", None) or getattr(command, "source", None)
    return upstream.host if upstream else None


def is_possible(
    command: Command, server: ServerModel, source: ServerModel | None
) -> bool:
    """Return True if the command can be executed in the server's current state.

    `source` is the remote server that the command refers to, or None if it is
    unreachable or does not accept connections.
    """
    match command:
        case FollowUpstream():
            return server.is_open and server.role == "standby"
        case CheckpointPostgres():
            return server.is_open
        case RecoverCrashed():
            return not server.running
        case CheckClone(system_identifier=system):
            return source is not None and system in (None, source.system_identifier)
        case RewindPostgres() if source is not None:
            is_related = source.system_identifier == server.system_identifier
            return is_related and not server.running
        case RewindPostgres() | ClonePostgres():
            return source is not None and not server.running
        case _:
            return True


def is_upstream_withheld(
    command: Command,
    server: ServerModel,
    source: ServerModel | None,
    *,
    has_diverged: bool,
    is_standby_cluster: bool = False,
) -> bool:
    """Return True if the PostgreSQL bridge leaves primary_conninfo empty instead of
    using `source`.

    A standby that is ahead of its upstream must not connect to it. A running standby
    also stays disconnected if the upstream's history cannot be read, and its command
    then fails with `NOT_VERIFIED`. `source` is the upstream server, or None if it does
    not accept connections.
    """
    if not isinstance(command, FollowUpstream | StartPostgres) or not command.upstream:
        return False
    if source is None:
        return isinstance(command, FollowUpstream) and not is_standby_cluster
    is_lagging_standby = source.role == "standby" and not is_standby_cluster
    return has_diverged and (server.timeline < source.timeline or is_lagging_standby)


def build_outcome(command: Command, server: ServerModel) -> Message:
    """Return the outcome message of a completed command. `server` is the state after
    the command.
    """
    match command:
        case InitialiseDatabase():
            return DatabaseInitialised(system_identifier=SYSTEM_IDENTIFIER)
        case StartPostgres() | RestartPostgres():
            if not server.is_open:
                return build_failure(command)
            return PostgresStarted(role=server.role, postmaster_pid=server.pid)
        case StopPostgres():
            return PostgresStopped(control=build_control_data(server))
        case PromotePostgres():
            if not server.running or server.role != "primary":
                return build_failure(command)
            return PostgresPromoted(
                timeline=server.timeline, lsn=server.lsn, history=server.history
            )
        case FollowUpstream():
            return UpstreamFollowed(restarted=False)
        case ReloadPostgres():
            return PostgresReloaded()
        case CheckpointPostgres():
            return CheckpointDone(timeline=server.timeline, took=0.1)
        case RunPrePromote():
            return PrePromoteEnded(exit_status=0)
        case RecoverCrashed():
            return CrashRecovered(control=build_control_data(server))
        case CheckClone():
            return CloneChecked()
        case RemoveDataDirectory():
            return DataDirectoryRemoved()
        case RewindPostgres():
            return PostgresRewound()
        case ClonePostgres():
            return PostgresCloned(method="basebackup")
    raise AssertionError(command)


def build_standbys_outcome(
    command: SetSynchronousStandbys, server: ServerModel
) -> SynchronousStandbysSet:
    """Return the outcome of setting `synchronous_standby_names`, after the
    configuration reload was requested.
    """
    waits = None
    if command.value and server.role == "primary":
        waits = server.commits_wait
    elif command.before_promotion and server.received_lsn is not None:
        waits = server.commits_wait or None
    return SynchronousStandbysSet(
        value=command.value, lsn=server.lsn, commits_wait=waits
    )


def build_divergence_outcome(
    server: ServerModel,
    source: ServerModel | None,
    *,
    has_diverged: bool,
    is_wal_end_readable: bool = True,
) -> DivergenceChecked:
    """Return the outcome of `CheckDivergence`. `source` is as in `is_possible`.

    `is_wal_end_readable` is True if the end of a crashed primary's WAL can be read without
    crash recovery. The control file is not enough for that, because it records only the
    last checkpoint.
    """
    control = build_control_data(server)
    crashed = control is not None and control.state == "in production"
    needs_recovery = (
        source is not None
        and crashed
        and not server.running
        and not is_wal_end_readable
    )
    verdict: Literal["can_follow", "diverged", "upstream_not_ready", "unknown"]
    is_certain = False
    if source is None or needs_recovery:
        verdict = "unknown"
    elif source.role != "primary":
        verdict = "upstream_not_ready"
        # A standby on a later timeline cannot simply be behind.
        is_certain = has_diverged and server.timeline < source.timeline
    else:
        verdict = "diverged" if has_diverged else "can_follow"
    return DivergenceChecked(
        verdict=verdict,
        local_timeline=server.timeline,
        local_lsn=server.lsn,
        upstream_timeline=source.timeline if source else 0,
        switch_lsn=None,
        recovery_is_due=needs_recovery,
        is_certain=is_certain,
    )


NOT_CONNECTED = because("CONNECTION_FAILED", error="imagined")
NOT_VERIFIED = because("HISTORY_NOT_VERIFIED", upstream="the upstream", why="simulated")


def build_failure(command: Command, reason: Reason = NOT_CONNECTED) -> OperationFailed:
    return OperationFailed(command=kind_of(type(command)), reason=reason)
