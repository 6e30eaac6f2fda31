"""Observations of the local PostgreSQL server, commands that control it, and their
outcomes.

The *monitor* polls the server on its own connection. The *operator* executes one
cancelable command at a time. Neither waits for the other.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal, TypeAlias

from regnal.messages.base import (
    LSN,
    Bytes,
    Command,
    Instant,
    JsonText,
    LogLine,
    MemberName,
    Observation,
    Outcome,
    Seconds,
    Timeline,
    Value,
    WallTime,
)
from regnal.messages.citus import NotifyCoordinator
from regnal.messages.cluster import HistoryLine
from regnal.messages.diverged_wal import DivergedWal
from regnal.messages.host import DiskSpace
from regnal.messages.reasons import Reason


class WalSender(Value):
    """A row of pg_stat_replication; positions may be NULL there."""

    pid: int
    username: str | None
    application_name: str
    client_addr: str | None
    state: str
    sync_state: str
    sync_priority: int
    write_lsn: LSN | None
    flush_lsn: LSN | None
    replay_lsn: LSN | None
    sent_lsn: LSN | None = None
    """End of the WAL sent to this standby, or None in journals that did not record it."""


class WalReceiver(Value):
    """The row of pg_stat_wal_receiver on a standby that is streaming or trying to
    connect.
    """

    status: str
    sender_host: str | None
    sender_port: int | None
    slot_name: str | None
    latest_end_lsn: LSN | None
    """The last WAL position that the upstream reported."""


SlotChange: TypeAlias = Literal["created", "dropped", "advanced", "copied", "altered"]


class SlotView(Value):
    """A row of pg_replication_slots; temporary slots are left out."""

    name: str
    type: Literal["physical", "logical"]
    database: str | None
    plugin: str | None
    active: bool
    restart_lsn: LSN | None
    confirmed_flush_lsn: LSN | None
    has_xmin: bool
    wal_status: str | None
    failover: bool = False
    synced: bool = False
    """True if PostgreSQL synchronizes the slot from the primary (version 17 and later)."""

    catalog_xmin: int | None = None
    """The oldest transaction whose catalog rows the slot needs. None if it needs none,
    or in journals that did not record it.
    """


class ControlData(Value):
    """The output of pg_controldata for a data directory."""

    system_identifier: str
    state: str
    """The database cluster state as printed, such as `in production` or `shut down`."""

    timeline: Timeline
    checkpoint_lsn: LSN
    """Start of the last checkpoint record."""

    redo_lsn: LSN
    wal_log_hints: bool
    checksums: bool
    min_recovery_end_lsn: LSN = 0
    min_recovery_end_timeline: Timeline = 0
    checkpoint_end_lsn: LSN = 0
    """End of the last checkpoint record, or 0 if unknown. After a clean shutdown this
    is the end of the WAL, so a standby that has reached it has all the data.
    """

    switch_lsn: LSN | None = None
    """Start of the WAL switch that directly precedes the last checkpoint, or None if there
    is none or it is unknown. A server that archives writes one at its shutdown.
    """

    @property
    def was_shut_down_cleanly(self) -> bool:
        return self.state in ("shut down", "shut down in recovery")

    @property
    def was_standby(self) -> bool:
        """Return True if PostgreSQL was running as a standby when it stopped."""
        return self.state in ("shut down in recovery", "in archive recovery")

    @property
    def was_crashed_primary(self) -> bool:
        return self.state in ("in production", "shutting down", "in crash recovery")

    @property
    def can_rewind(self) -> bool:
        """Return True if `wal_log_hints` or data checksums are enabled, as pg_rewind
        requires.
        """
        return self.wal_log_hints or self.checksums


class PostgresStatus(Value):
    """A snapshot of the status of the local PostgreSQL server."""

    process: Literal["absent", "starting", "accepting", "unresponsive"]
    """The state of the server process.

    - `absent`: No postmaster is running.
    - `starting`: The server does not accept connections yet.
    - `unresponsive`: The monitor's query received no response. The other fields then
      hold the last observed values.
    """

    data_directory: Literal["missing", "empty", "valid", "invalid", "unreadable"]
    """The state of the data directory. `invalid` means that it is not empty but
    pg_controldata finds no system identifier.
    """

    is_half_rewound: bool = False
    """True if an unfinished rewind or clone has left the data directory unusable."""

    has_diverged: bool = False
    """True if the data directory was found to have diverged from the cluster's history
    and has not been rewound or reinitialized since. False if not reported (KNOW-09).
    """

    postmaster_pid: int | None = None
    postmaster_started_at: WallTime | None = None
    server_version: int = 0
    """The version in `server_version_num` format, such as 150018, or 0 if unknown."""

    system_identifier: str | None = None
    """The system identifier of the data directory, or None if unknown."""

    in_recovery: bool | None = None
    """True if the server is in recovery, or None if it has not reported its state."""

    role_on_disk: Literal["primary", "standby"] | None = None
    """The role according to pg_control, if the server has finished starting but the daemon has
    never been able to query it. None otherwise, or if pg_control does not show it.
    """

    timeline: Timeline = 0
    """The current timeline, or 0 if unknown."""

    timeline_start: LSN = 0
    """On a primary, the LSN at which `timeline` began; 0 for timeline 1 or if unknown."""

    write_lsn: LSN | None = None
    """On a primary, the LSN up to which WAL has been flushed."""

    received_lsn: LSN | None = None
    replayed_lsn: LSN | None = None
    disk_lsn: LSN | None = None
    """End of the last complete WAL record on disk, while the server does not report a
    received LSN. The server replays up to here before it streams. None if the server
    reports a received LSN or the WAL has not been scanned yet.
    """

    disk_timeline: Timeline = 0
    """Timeline of `disk_lsn`, or 0 if `disk_lsn` is None."""

    end_is_unknown: bool = False
    """True if the WAL on disk has not been scanned yet and might extend beyond
    `position`. False in journals that did not record it.
    """

    replayed_at: WallTime | None = None
    has_apply_delay: bool = False
    """True if this standby has a `recovery_min_apply_delay`. False in journals that did not
    record it.
    """

    replay_paused: bool = False
    replay_blocker_pid: int | None = None
    """The backend that WAL replay waits for, or None if there is none or it is unknown."""

    replay_needs_restart: bool = False
    """True if replay is paused because a parameter is lower than on the primary, or at a
    recovery target, so that resuming would shut down or promote the server. False in journals that did not record it.
    """

    receiver: WalReceiver | None = None
    has_archive: bool = True
    """True if a standby that is not streaming can fetch WAL with `restore_command`.
    True in journals that did not record it.
    """

    senders: tuple[WalSender, ...] = ()
    slots: tuple[SlotView, ...] = ()
    waiting_commits: int = 0
    """Number of sessions on a primary whose commit is waiting for a synchronous
    standby.
    """

    synchronous_standby_names: str | None = None
    """The effective value of the setting, or None if unknown."""

    allows_local_commits: bool = False
    """True if this is a primary whose own `synchronous_commit` is `off` or `local`. False in
    journals that did not record it.
    """

    pending_restart: bool = False
    pending_restart_reason: JsonText | None = None
    control: ControlData | None = None
    """The output of pg_controldata. It is read when the postmaster exits, and is set
    only while none is running.
    """

    primary_conninfo_host: str | None = None
    """The host in a standby's `primary_conninfo`, or None if it has no upstream."""

    primary_conninfo_port: str | None = None

    unarchived: str | None = None
    """The WAL file on which the last `archive_command` failed or is hanging. Empty if
    archiving works or does not run on this server, and None if not reported.
    """

    full_disk: str | None = None
    """A data, WAL or tablespace directory whose file system is full. Writes there fail
    although the server keeps running. None if no file system is full or none was
    checked.
    """

    wal_disk: DiskSpace | None = None
    """The space on the WAL volume, where recycled segments count as free. None if the server
    has no logical slot, or if it could not be measured.
    """

    lacks_promotion_space: bool = False
    """True if the WAL volume is known to have no space for the segment that a promotion
    creates. It is not measured on a primary that accepts connections.
    """

    @property
    def is_accepting(self) -> bool:
        return self.process == "accepting"

    @property
    def is_primary(self) -> bool:
        """Return True if the server is running and was last known to accept writes."""
        return self.process != "absent" and self.in_recovery is False

    @property
    def is_standby(self) -> bool:
        return self.process != "absent" and self.in_recovery is True

    @property
    def position(self) -> LSN:
        """Return the highest known LSN of this server, which elections compare. It
        includes WAL on disk that has not been replayed. See also `end_is_unknown`.
        """
        positions = (
            self.write_lsn,
            self.received_lsn,
            self.replayed_lsn,
            self.disk_lsn,
        )
        return max(lsn or 0 for lsn in positions)

    @property
    def wal_retained_by_slots(self) -> dict[str, Bytes]:
        """Return the WAL that each slot retains. It is empty unless the server responds."""
        return {
            slot.name: max(0, self.position - slot.restart_lsn)
            for slot in self.slots
            if self.is_accepting and slot.restart_lsn and slot.wal_status != "lost"
        }

    @property
    def end_timeline(self) -> Timeline:
        """Return the timeline of `position`. Replay may still be on an earlier
        timeline.
        """
        return max(self.timeline, self.disk_timeline)

    @property
    def replication_state(self) -> str | None:
        """Return `streaming` or `in archive recovery` for a standby. Return None for a
        primary or a standby that has no source of WAL.
        """
        if not self.in_recovery:
            return None
        if self.receiver is not None and self.receiver.status == "streaming":
            return "streaming"
        return "in archive recovery" if self.has_archive else None


class ObservePostgres(Command):
    """Make the monitor poll PostgreSQL immediately and emit `PostgresObserved`."""

    kind: Literal["observe_postgres"] = "observe_postgres"
    is_noticed: ClassVar[bool] = False
    routine: ClassVar[bool] = True


class PostgresObserved(Observation):
    kind: Literal["postgres_observed"] = "postgres_observed"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset(
        {
            "status.disk_lsn",
            "status.receiver.latest_end_lsn",
            "status.received_lsn",
            "status.replayed_at",
            "status.replayed_lsn",
            "status.senders.*.flush_lsn",
            "status.senders.*.replay_lsn",
            "status.senders.*.sent_lsn",
            "status.senders.*.write_lsn",
            "status.slots.*.catalog_xmin",
            "status.slots.*.confirmed_flush_lsn",
            "status.slots.*.restart_lsn",
            "status.waiting_commits",
            "status.wal_disk.free",
            "status.wal_disk.free_files",
            "status.write_lsn",
        }
    )
    status: PostgresStatus
    oom_killed: bool | None = None
    """For a server that is unresponsive or in crash recovery, True if the OOM killer
    has terminated one of its processes since its last response. None if the server
    responds or this cannot be determined.
    """


class PostmasterExited(Observation):
    """The postmaster exited. A pidfd detects this within milliseconds."""

    kind: Literal["postmaster_exited"] = "postmaster_exited"
    version: ClassVar[int] = 2
    pid: int
    exit_status: int | None
    """The exit status, or None if it is unavailable because the postmaster was not a
    child of the daemon.
    """

    signal: int | None
    expected: bool
    """True if the daemon was stopping the server, or if it ran in single-user mode."""

    control: ControlData | None
    oom_killed: bool | None = None
    """True if the OOM killer terminated the postmaster or one of its children, or None
    if this cannot be determined.
    """

    disks: tuple[DiskSpace, ...] = ()
    """Free space just after the exit, for the data directory and for the WAL if it is
    on a separate file system. Tablespaces are omitted, because a full tablespace does
    not stop the server.
    """


class BackendCrashSurvived(Observation):
    """A child process of the postmaster crashed. PostgreSQL closed all connections,
    performed crash recovery, and accepts connections again.
    """

    kind: Literal["backend_crash_survived"] = "backend_crash_survived"
    report_template: ClassVar[str] = "PostgreSQL finished its crash recovery"
    lasted: Seconds
    """Time from the first failed status query to the first successful one."""

    oom_killed: bool | None
    """True if the OOM killer terminated the process, or None if that is unknown."""


class ReplicationEnded(Observation):
    """The WAL receiver of this standby lost its upstream."""

    kind: Literal["replication_ended"] = "replication_ended"
    report_template: ClassVar[str] = "streaming replication ended at {received_lsn}"
    received_lsn: LSN | None


class Upstream(Value):
    """The server from which a standby streams."""

    member: MemberName | None
    """The upstream member, or None for the remote server that a standby cluster
    follows.
    """

    host: str
    port: str
    slot: str | None
    """The replication slot to use, or None to stream without one."""

    is_leader: bool


# Commands for the operator. Each produces exactly one outcome, whose cause is the
# command. `timeout` limits how long the operator may try.


class InitialiseDatabase(Command):
    """Create a new cluster: run initdb or the custom method, start the server, create
    users and run hooks.
    """

    kind: Literal["initialise_database"] = "initialise_database"
    decides_who_writes: ClassVar[bool] = True


class StartPostgres(Command):
    kind: Literal["start_postgres"] = "start_postgres"
    decides_who_writes: ClassVar[bool] = True
    role: Literal["primary", "standby"]
    upstream: Upstream | None
    """The upstream of a standby, or None to start without streaming."""

    timeout: Seconds
    not_after: Instant | None = None
    """For a primary that depends on the lease, the latest time at which it may start,
    even if the command is delayed. None if no lease applies, as for a standby or a
    bootstrap.
    """


class StopPostgres(Command):
    kind: Literal["stop_postgres"] = "stop_postgres"
    report_template: ClassVar[str] = "stopping PostgreSQL ({mode})"
    decides_who_writes: ClassVar[bool] = True
    mode: Literal["smart", "fast", "immediate"]
    checkpoint_first: bool
    """If True, run CHECKPOINT first to shorten the shutdown. Never used with an
    immediate shutdown.
    """

    timeout: Seconds
    kill_after: Seconds | None = None
    """Time after which the postmaster and its children receive SIGKILL, or None to
    never send it.
    """

    archive_the_end: bool = False
    """If True, archive the segment that contains the shutdown checkpoint, so that a
    cluster which follows the archive receives all WAL. PostgreSQL itself would archive
    it only after its next start as primary.
    """

    leaves_wal_unarchived: bool = False
    """If True, the archiver gets only a few seconds after the shutdown checkpoint. The WAL
    that it has not archived stays in pg_wal.
    """

    replay_until: LSN | None = None
    """The LSN that a standby replays before it stops, provided that it has received that WAL
    and its replay advances. If None, it stops at once.
    """

    hold_for: Seconds = 0.0
    """Minimum time for which the poolers keep their clients paused if no primary returns."""

    notice: NotifyCoordinator | None = None
    """On the primary of a Citus worker, the notice that makes the coordinator hold the writes."""


class RestartPostgres(Command):
    """Perform a fast shutdown and start the server again in the same role."""

    kind: Literal["restart_postgres"] = "restart_postgres"
    decides_who_writes: ClassVar[bool] = True
    role: Literal["primary", "standby"]
    upstream: Upstream | None
    """The upstream of a standby, or None to keep the current one."""

    timeout: Seconds
    notice: NotifyCoordinator | None = None
    """See `StopPostgres`."""


class PromotePostgres(Command):
    """Promote the standby and wait until it accepts writes."""

    kind: Literal["promote_postgres"] = "promote_postgres"
    report_template: ClassVar[str] = "promoting PostgreSQL (deadline: {not_after})"
    decides_who_writes: ClassVar[bool] = True
    timeout: Seconds
    not_after: Instant | None = None
    """The latest time at which the promotion may start, given the lease's expiration.
    None while the cluster is paused, because fencing is then disabled.
    """

    above: Timeline = 0
    """The new timeline must be higher than this one, which other data have used."""


class FollowUpstream(Command):
    """Point the running standby at `upstream`, with a reload if the PostgreSQL version
    allows it and otherwise with a restart.
    """

    kind: Literal["follow_upstream"] = "follow_upstream"
    upstream: Upstream | None
    timeout: Seconds


class ReloadPostgres(Command):
    """Rewrite the configuration files and reload PostgreSQL."""

    kind: Literal["reload_postgres"] = "reload_postgres"


class CheckpointPostgres(Command):
    """Run CHECKPOINT. This is also required after a promotion, before other members can
    rewind.
    """

    kind: Literal["checkpoint_postgres"] = "checkpoint_postgres"
    timeout: Seconds
    standbys_first: Seconds = 0.0
    """Maximum time to wait, before the checkpoint, for commits to start waiting for
    named synchronous standbys. PostgreSQL does not activate synchronous replication during an
    immediate checkpoint. 0 disables the wait.
    """

    successor: MemberName | None = None
    """In a switchover, the candidate. After the checkpoint, the command waits for WAL replay on
    that member and on the synchronous standbys.
    """

    catch_up_within: Seconds = 0.0
    """Time from the start of the checkpoint after which that wait ends."""


class RunPrePromote(Command):
    """Run the `pre_promote` hook, whose exit status determines whether the promotion
    proceeds.
    """

    kind: Literal["run_pre_promote"] = "run_pre_promote"


class CheckDivergence(Command):
    """Check whether the local server, stopped or running as a standby, has diverged
    from the upstream.
    """

    kind: Literal["check_divergence"] = "check_divergence"
    upstream: Upstream
    timeout: Seconds


class BootstrapEnd(Value):
    """The position at which the WAL of a cluster's bootstrap from a backup has ended."""

    system: str
    timeline: Timeline
    lsn: LSN


class RewindPostgres(Command):
    kind: Literal["rewind_postgres"] = "rewind_postgres"
    upstream: Upstream
    timeout: Seconds
    bootstrap_end: BootstrapEnd | None = None
    """If given, data with commits that this bootstrap did not recover are not rewound."""

    diverged_wal: DivergedWal | None = None
    """If given, the rewind begins only when this WAL is kept."""


class RecoverCrashed(Command):
    """Run crash recovery in single-user mode, so that a crashed primary's data
    directory is cleanly shut down.
    """

    kind: Literal["recover_crashed"] = "recover_crashed"
    timeout: Seconds


class ClonePostgres(Command):
    """Empty the data directory and create a replica, trying each creation method in
    turn.
    """

    kind: Literal["clone_postgres"] = "clone_postgres"
    source: Upstream | None
    """The server to clone. If None, only methods that need no source are tried."""

    remote: bool = False
    """If True, use the methods of the `standby_cluster` section."""

    replace_data: bool = False
    """True if a reinitialization has left files in the directory: the data for a method
    with `keep_data`, or files that are not a valid data directory.
    """

    is_requested: bool = False
    """True for an administrator's reinitialization, whose method may delete kept WAL."""


class CheckClone(Command):
    """Verify, without changing the data, that `ClonePostgres` with the same `source` and
    `remote` can work once the data directory has been removed."""

    kind: Literal["check_clone"] = "check_clone"
    source: Upstream | None
    remote: bool = False
    system_identifier: str | None = None
    """The system identifier that the source must have; None if it is not known."""

    diverged_from: Upstream | None = None
    """The upstream, if the member is rebuilt automatically because it has diverged."""

    bootstrap_end: BootstrapEnd | None = None
    """If given with `diverged_from`, data with commits that this bootstrap did not recover are kept."""

    is_fork_recorded: bool = True
    """False if the WAL may differ before the fork that the timeline histories name."""

    diverged_wal: DivergedWal | None = None
    """If given, the check passes only when this WAL is kept."""

    is_requested: bool = False
    """As in `ClonePostgres`."""


class RemoveDataDirectory(Command):
    """Remove the data directory or, if `move_aside` is set, rename it with the suffix
    `.failed`.
    """

    kind: Literal["remove_data_directory"] = "remove_data_directory"
    move_aside: bool
    only_remains: bool = False
    """True if the command must be rejected unless pg_control is known to be missing."""


class CancelOperation(Command):
    """Cancel the operator's current command, killing child processes if necessary."""

    kind: Literal["cancel_operation"] = "cancel_operation"
    reason: str


OperatorCommand = (
    InitialiseDatabase
    | StartPostgres
    | StopPostgres
    | RestartPostgres
    | PromotePostgres
    | FollowUpstream
    | ReloadPostgres
    | CheckpointPostgres
    | RunPrePromote
    | CheckDivergence
    | RewindPostgres
    | RecoverCrashed
    | ClonePostgres
    | CheckClone
    | RemoveDataDirectory
)


class DatabaseInitialised(Outcome):
    """A new cluster runs as primary, users exist, hooks have run."""

    kind: Literal["database_initialised"] = "database_initialised"
    system_identifier: str
    bootstrap_end: BootstrapEnd | None = None
    """None unless a custom method has restored a backup without a recovery target."""


class PostgresStarted(Outcome):
    """PostgreSQL has started and accepts connections."""

    kind: Literal["postgres_started"] = "postgres_started"
    report_template: ClassVar[str] = "PostgreSQL started as {role}"
    role: Literal["primary", "standby"]
    postmaster_pid: int


class PostgresStopped(Outcome):
    """The postmaster and all its children have exited."""

    kind: Literal["postgres_stopped"] = "postgres_stopped"
    report_template: ClassVar[str] = "PostgreSQL stopped"
    control: ControlData | None
    """The output of pg_controldata, or None if it failed."""


class ShutdownCheckpointed(Observation):
    """During a shutdown, pg_control has reached the state `shut down`, although
    archiving or clients keep the postmaster running.
    """

    kind: Literal["shutdown_checkpointed"] = "shutdown_checkpointed"
    control: ControlData


class PostgresPromoted(Outcome):
    """The promotion is complete, and PostgreSQL accepts writes on a new timeline."""

    kind: Literal["postgres_promoted"] = "postgres_promoted"
    report_template: ClassVar[str] = (
        "PostgreSQL accepts writes on timeline {timeline} from {lsn}"
    )
    timeline: Timeline
    lsn: LSN
    history: tuple[HistoryLine, ...]
    """The lines of the new timeline's history file, oldest first."""


class UpstreamFollowed(Outcome):
    """The standby is configured for the new upstream. Later observations show whether
    it streams.
    """

    kind: Literal["upstream_followed"] = "upstream_followed"
    restarted: bool


class PostgresReloaded(Outcome):
    kind: Literal["postgres_reloaded"] = "postgres_reloaded"


class CheckpointDone(Outcome):
    kind: Literal["checkpoint_done"] = "checkpoint_done"
    timeline: Timeline
    took: Seconds
    """Time since the checkpoint started. Changes made in that time may not be flushed."""


class PrePromoteEnded(Outcome):
    kind: Literal["pre_promote_ended"] = "pre_promote_ended"
    report_template: ClassVar[str] = "pre_promote exited with status {exit_status}"
    exit_status: int


class DivergenceChecked(Outcome):
    """The result of checking whether the local data directory can follow the upstream
    without a rewind.
    """

    kind: Literal["divergence_checked"] = "divergence_checked"
    version: ClassVar[int] = 2
    verdict: Literal["can_follow", "diverged", "upstream_not_ready", "unknown"]
    """The result of the check.

    - `upstream_not_ready`: The upstream is in recovery or has no checkpoint on its
      timeline yet. The check must be repeated.
    - `unknown`: The upstream did not respond, or the local data is inconclusive.
    """

    local_timeline: Timeline
    local_lsn: LSN
    upstream_timeline: Timeline
    switch_lsn: LSN | None
    """The LSN at which the upstream's history forked from the local timeline, or None
    if it did not.
    """

    explanation: str = ""
    lost_commits: int | None = None
    """Number of commit records in the local WAL after `switch_lsn`, which the upstream
    lacks. None if there is no divergence or they could not be counted.
    """

    lost_wal: Bytes | None = None
    """Size of the WAL from `switch_lsn` to the last record of a transaction that the
    upstream lacks. None in the same cases as `lost_commits`.
    """

    diverged_wal: DivergedWal | None = None
    """With `diverged`: what a rewind or a rebuild would discard. None in journals that did not
    record it.
    """

    kept_wal_directory: str | None = None
    """Where that WAL is kept before it is discarded. None if it has no commit."""

    recovery_is_due: bool = False
    """With `unknown`: True if the end of the local WAL can be determined only after
    crash recovery. False in journals that did not record it.
    """

    rewind_sees_it: bool = True
    """With `diverged`: False if the histories diverge on timelines with the same ID.
    pg_rewind compares timeline IDs and cannot detect that case. Also False if the upstream's
    history file records the fork too late.
    """

    is_certain: bool = False
    """With `upstream_not_ready` or `unknown`: True if divergence is already certain, and only
    the rewind has to wait, for the upstream's checkpoint or for its WAL before the fork.
    """


class PostgresRewound(Outcome):
    kind: Literal["postgres_rewound"] = "postgres_rewound"
    report_template: ClassVar[str] = "the data directory was rewound with pg_rewind"


class CrashRecovered(Outcome):
    kind: Literal["crash_recovered"] = "crash_recovered"
    report_template: ClassVar[str] = "crash recovery finished"
    control: ControlData | None


class PostgresCloned(Outcome):
    kind: Literal["postgres_cloned"] = "postgres_cloned"
    report_template: ClassVar[str] = "the data directory was cloned ({method})"
    method: str


class CloneChecked(Outcome):
    """At least one replica creation method meets its preconditions."""

    kind: Literal["clone_checked"] = "clone_checked"
    keeps_data: bool = False
    """True if the first such method reuses the existing files (`keep_data`)."""


class DataDirectoryRemoved(Outcome):
    kind: Literal["data_directory_removed"] = "data_directory_removed"


LOGGED_OUTPUT_LENGTH = 500
"""Number of trailing characters of a failed program's output that are logged. The
journal stores more.
"""


_PATRONI_FAILURES = {
    "start_postgres": "failed to start postgres",
    "rewind_postgres": "Failed to rewind from the upstream",
    "clone_postgres": "failed to bootstrap from the clone source",
}
"""Log texts by command, which begin with the words that alerts for Patroni match."""


class OperationFailed(Outcome):
    """The command could not be performed."""

    kind: Literal["operation_failed"] = "operation_failed"
    report_template: ClassVar[str] = "{command} failed: {reason}"
    command: str
    """The `kind` of the failed command."""

    reason: Reason
    output: str = ""
    """The end of the program's output, for diagnosis."""

    def log_lines(self) -> Iterable[LogLine]:
        output = (
            f"; output: {self.output.strip()[-LOGGED_OUTPUT_LENGTH:]}"
            if self.output
            else ""
        )
        command = self.command.replace("_", " ")
        failure = _PATRONI_FAILURES.get(self.command, f"{command} failed")
        yield LogLine("warning", f"{failure}: {self.reason}{output}")


class OperationCancelled(Outcome):
    kind: Literal["operation_cancelled"] = "operation_cancelled"
    command: str


class CustomBootstrapProgressed(Observation):
    """A custom bootstrap method reached a new stage. Either its program has started, or
    the program has finished and PostgreSQL is starting, which can involve hours of
    recovery.
    """

    kind: Literal["custom_bootstrap_progressed"] = "custom_bootstrap_progressed"
    stage: Literal["running", "starting"]


class OperationProgressed(Observation):
    """A progress report of a long operation, such as a base backup."""

    kind: Literal["operation_progressed"] = "operation_progressed"
    command: str
    done: int
    total: int | None
    unit: str


OperatorOutcome = (
    DatabaseInitialised
    | PostgresStarted
    | PostgresStopped
    | PostgresPromoted
    | UpstreamFollowed
    | PostgresReloaded
    | CheckpointDone
    | PrePromoteEnded
    | DivergenceChecked
    | PostgresRewound
    | CrashRecovered
    | PostgresCloned
    | CloneChecked
    | DataDirectoryRemoved
    | OperationFailed
    | OperationCancelled
)


# Commands for the SQL executor, which runs short statements on a running server
# independently of the operation executor's queue.


class SetSynchronousStandbys(Command):
    """Set `synchronous_standby_names` and reload. The outcome is emitted when the value
    is in effect.

    Repeating the command with the current value checks whether commits wait for these
    standbys.
    """

    kind: Literal["set_synchronous_standbys"] = "set_synchronous_standbys"
    value: str
    timeout: Seconds
    before_promotion: bool = False
    """If True, also check on a standby whether commits will wait once it is promoted."""


class SynchronousStandbysSet(Outcome):
    kind: Literal["synchronous_standbys_set"] = "synchronous_standbys_set"
    value: str
    lsn: LSN
    """The end of the local WAL when the value took effect."""

    commits_wait: bool | None = None
    """True if a commit was observed waiting for these standbys. None if unknown or if
    there are no standbys to wait for. Commits start to wait later than sessions show
    the new value; after a promotion, this can be as late as the end of the checkpoint.

    For a standby that is checked before its promotion, True means that commits are
    certain to wait and that it has no WAL after `lsn`.
    """


class CreateSlot(Command):
    kind: Literal["create_slot"] = "create_slot"
    name: str
    slot_type: Literal["physical", "logical"] = "physical"
    database: str | None = None
    plugin: str | None = None
    failover: bool = False
    """If True, PostgreSQL synchronizes the logical slot to the standbys (version 17 and
    later).
    """


class DropSlot(Command):
    """Drop the slot unless it is active (checked in the same statement)."""

    kind: Literal["drop_slot"] = "drop_slot"
    name: str
    reason: Reason | None = None
    """Why an undeclared logical slot cannot stay. None for any other slot."""

    then_checkpoint: bool = False
    """True if the slot's WAL must be removed at once, which only a checkpoint does."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is not None:
            yield LogLine(
                "warning",
                f"Dropping logical slot {self.name}, which is not in `slots`: "
                f"{self.reason}. Its consumer may miss changes; verify its data or "
                "resynchronize it",
            )


class AdvanceSlot(Command):
    kind: Literal["advance_slot"] = "advance_slot"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"lsn"})
    name: str
    lsn: LSN
    database: str | None = None


class CopyLogicalSlots(Command):
    """Copy the files of logical slots from the leader, which requires a PostgreSQL
    restart.
    """

    kind: Literal["copy_logical_slots"] = "copy_logical_slots"
    names: tuple[str, ...]
    leader_conn_url: str


class SlotChanged(Outcome):
    kind: Literal["slot_changed"] = "slot_changed"
    routine: ClassVar[bool] = True
    name: str
    change: SlotChange

    def log_lines(self) -> Iterable[LogLine]:
        if self.change != "advanced":
            yield LogLine("info", f"Replication slot {self.name}: {self.change}")


class SlotRefused(Outcome):
    """The slot could not be changed, e.g. because it is active."""

    kind: Literal["slot_refused"] = "slot_refused"
    name: str
    change: SlotChange
    error: str
    is_dead: bool = False
    """True if the slot is permanently unusable, because WAL or rows that it needs were
    removed.
    """

    cost_a_restart: bool = True
    """For a failed copy, True if PostgreSQL may have been restarted for the attempt.
    True in journals that did not record it.
    """

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            f"Replication slot {self.name} could not be {self.change}: {self.error}",
        )


class SynchronousStandbysRefused(Outcome):
    kind: Literal["synchronous_standbys_refused"] = "synchronous_standbys_refused"
    value: str
    error: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            f"Could not set synchronous_standby_names to '{self.value}': {self.error}",
        )


class ReconnectStandby(Command):
    """Make a standby that is not streaming connect to its upstream now, instead of after
    `wal_retrieve_retry_interval`. There is no outcome.
    """

    kind: Literal["reconnect_standby"] = "reconnect_standby"


class ResumeReplay(Command):
    """Call pg_wal_replay_resume() on a standby whose replay is paused."""

    kind: Literal["resume_replay"] = "resume_replay"
