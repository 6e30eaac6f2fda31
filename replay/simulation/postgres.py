"""A simulated PostgreSQL server: WAL, timelines, replication and crashes.

The WAL is a list of records, and an LSN is a byte offset into it. Two servers have
diverged if neither WAL is a prefix of the other.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import inf
from typing import Literal

from regnal.messages.base import (
    LSN,
    Bytes,
    Instant,
    JsonText,
    MemberName,
    Seconds,
    Timeline,
)
from regnal.messages.cluster import ClusterView, HistoryLine
from regnal.messages.postgres import PostgresStatus, SlotView
from regnal.replay.fakes.postgres import (
    BYTES_PER_RECORD,
    SYSTEM_IDENTIFIER,
    ReplicationFence,
    build_status,
)
from regnal.replay.fakes.postgres_transitions import (
    VOLATILE_STATE,
    ServerUpdate,
    after_copy,
    after_exit,
    after_promotion,
)

FIRST_LSN: LSN = 1000

FIRST_DRILL_ROW = 10**9
"""Rows above this number were written in a drill."""


@dataclass(frozen=True)
class SimulatedWalRecord:
    timeline: Timeline
    writer: MemberName
    """The member that wrote the record. It distinguishes two timelines that have the
    same number.
    """

    row: int | None
    """The client row that the record commits, or None for an internal record."""

    size: Bytes = BYTES_PER_RECORD


@dataclass
class SimulatedUpgrade:
    """The result of pg_upgrade."""

    system: str
    old_wal: list[SimulatedWalRecord]
    """The WAL up to the old primary's shutdown checkpoint."""

    first: SimulatedWalRecord
    is_installed: bool = False
    is_discarded: bool = False
    """True if the old data, which share their files with it, were started since."""


@dataclass
class SimulatedPostgres:
    """One server and its data directory."""

    member: MemberName
    exists: bool = False
    running: bool = False
    starting: bool = False
    stopping: bool = False
    """True during a fast shutdown, when all sessions have ended and the shutdown
    checkpoint is being written.
    """

    suspended: bool = False
    """True if the server's whole host is suspended."""

    frozen: bool = False
    """True if only the PostgreSQL processes hang, because they are stopped or blocked
    on disk I/O.
    """

    lacks_files: bool = False
    """True if a file that every session needs is missing, so that no client can write."""

    is_locked_out: bool = False
    """True if neither the server nor its daemon can read the data directory."""

    is_full: bool = False
    """True if `max_connections` is reached. The clients keep their sessions."""

    role: Literal["primary", "standby"] = "standby"
    wal: list[SimulatedWalRecord] = field(default_factory=list)
    lsn: LSN = FIRST_LSN
    """The end of the WAL."""

    timeline: Timeline = 1
    clean: bool = True
    was_standby: bool = False
    recovery: Seconds = 0.0
    """Duration of crash recovery at the next start. An interrupted start does not
    shorten it.
    """

    recovery_of_a_crash: Seconds = 0.0
    """The value that `recovery` would take if the server crashed now."""

    has_received: bool = False
    """True if the server has streamed since it started, and therefore reports a
    received LSN.
    """

    torn_bytes: int = 0
    """The received part of a record that the primary never completed."""

    restart_count: int = 0
    """A counter that increases with every start, exit and backend crash."""

    end_read_at: int = -1
    """The value of `restart_count` when the monitor last read the end of the WAL from
    disk.
    """

    replay_blocked_at: LSN | None = None
    """The LSN at which replay is held up, or None if the standby has replayed all of
    its WAL.
    """

    backlog: Seconds = 0.0
    """Time needed to replay the remaining WAL once replay is no longer blocked."""

    is_replaying_local_wal: bool = False
    """True while the standby replays the local WAL that it had at startup. It does not
    stream until then.
    """

    upstream: str | None = None
    """The configured upstream: one member, or a comma-separated list from which the
    primary is chosen.
    """

    sender: MemberName | None = None
    """The member from which the server streams, or last streamed."""

    streaming: bool = False
    is_reporting: bool = False
    """True if the server is connected to `sender` although it has diverged from it."""

    upstream_lost_at: Instant | None = None
    """The time since which the upstream has been unreachable with the connection still
    open, or None if it responds.
    """

    slot_name: str | None = None
    """The replication slot through which the server streams, or None if it uses no
    slot.
    """

    slots: dict[str, LSN] = field(default_factory=dict)
    """The restart LSN of each physical replication slot."""

    synchronous_standby_names: str = ""
    standbys_timeline: Timeline = 0
    """Timeline on which the daemon set the standby names; 0 if it did so on a standby."""

    commits_wait: bool = False
    """True if commits wait for standbys, according to the configuration that the
    checkpointer last loaded.
    """

    confirmed_lsn: LSN = 0
    """Commits up to this position do not wait, whether or not a standby has them."""

    allows_local_commits: bool = False
    """True if the server's own configuration lets commits wait for no standby."""

    checkpoints: int = 0
    """Number of immediate checkpoints in progress. The checkpointer does not reload its
    configuration during one.
    """

    promoted_at: LSN = 0
    """The LSN at which the current timeline started."""

    pid: int = 0
    generation: int = 0
    """Number of times that the whole WAL was replaced."""

    prefix_of: tuple[MemberName, int] | None = None
    """The member and WAL generation of which this WAL is known to be a prefix.

    This cache lets streaming append records without comparing both logs from the start.
    """

    own_rows: set[int] = field(default_factory=set)
    promotions: int = 0
    """Number of times that the server was promoted."""

    ended_terms: int = 0
    """Number of times that the server exited while it was a primary."""

    saved_view: ClusterView | None = None
    """The DCS snapshot that the daemon has saved on the same disk as the data
    directory.
    """

    promise: ReplicationFence | None = None
    system_identifier: str = SYSTEM_IDENTIFIER
    saved_config: JsonText | None = None
    """The saved copy of a dynamic configuration, in a cluster that has had an upgrade."""

    upgrade: SimulatedUpgrade | None = None
    """The result of this member's last pg_upgrade, from which standbys are upgraded too."""

    @property
    def has_drill_rows(self) -> bool:
        return max(self.own_rows, default=0) > FIRST_DRILL_ROW

    @property
    def is_hung(self) -> bool:
        return self.suspended or self.frozen

    @property
    def received_lsn(self) -> LSN | None:
        return self.lsn + self.torn_bytes if self.has_received else None

    @property
    def is_wal_end_read(self) -> bool:
        return self.end_read_at == self.restart_count

    @property
    def replayed_lsn(self) -> LSN:
        return self.lsn if self.replay_blocked_at is None else self.replay_blocked_at

    @property
    def accepts_writes(self) -> bool:
        return self.role == "primary" and self.is_open

    @property
    def is_open(self) -> bool:
        """Return True if the server accepts connections."""
        return self.running and not (self.starting or self.stopping or self.is_hung)

    @property
    def refuses_clients(self) -> bool:
        return self.lacks_files or self.is_locked_out

    @property
    def is_sending(self) -> bool:
        """Return True if the server's WAL senders are working, which they do until a
        shutdown completes.
        """
        return self.running and not (self.starting or self.is_hung)

    @property
    def history(self) -> tuple[HistoryLine, ...]:
        """Return the timeline history, reduced to the switch from the previous
        timeline.
        """
        before = self.timeline - 1
        return (HistoryLine(timeline=before, lsn=self.promoted_at, reason="simulated"),)

    def standbys(
        self, peers: Mapping[MemberName, SimulatedPostgres]
    ) -> dict[MemberName, SimulatedPostgres]:
        """Return the peers that have a replication connection to this server."""
        return {
            name: peer
            for name, peer in peers.items()
            if (peer.streaming or peer.is_reporting)
            and peer.sender == self.member
            and peer.running
        }

    def status(self, peers: Mapping[MemberName, SimulatedPostgres]) -> PostgresStatus:
        """Return the status that the member's monitor observes."""
        if self.is_locked_out and not self.running:
            return PostgresStatus(process="absent", data_directory="unreadable")
        status = build_status(self, self.standbys(peers), self._slots(peers))
        if self.allows_local_commits and self.accepts_writes:
            return status.model_copy(update={"allows_local_commits": True})
        return status

    def _slots(
        self, peers: Mapping[MemberName, SimulatedPostgres]
    ) -> tuple[SlotView, ...]:
        used = self.slots_in_use(peers)
        return tuple(
            SlotView(
                name=name,
                type="physical",
                database=None,
                plugin=None,
                active=name in used,
                restart_lsn=self.slots[name],
                confirmed_flush_lsn=None,
                has_xmin=False,
                wal_status="reserved",
            )
            for name in sorted(self.slots)
        )

    def slots_in_use(self, peers: Mapping[MemberName, SimulatedPostgres]) -> set[str]:
        return {
            peer.slot_name
            for peer in peers.values()
            if peer.slot_name and peer.streaming and peer.sender == self.member
        }

    def append(self, row: int | None, size: Bytes = BYTES_PER_RECORD) -> None:
        """Write one WAL record on the current timeline."""
        self.wal.append(SimulatedWalRecord(self.timeline, self.member, row, size))
        self.lsn += size
        self.prefix_of = None
        if row is not None:
            self.own_rows.add(row)

    def replace_log(self, wal: list[SimulatedWalRecord]) -> None:
        """Replace the whole WAL, as initdb, a clone, a rewind or removal of the data
        directory does.
        """
        self.wal = list(wal)
        self.lsn = FIRST_LSN + sum(record.size for record in wal)
        self.own_rows = {record.row for record in wal if record.row is not None}
        self.generation += 1
        self.prefix_of = None

    def stream_from(self, other: SimulatedPostgres, at_most: float = inf) -> None:
        """Receive the WAL that `other` has and this server lacks, in whole records of `at_most`
        bytes in all. The caller ensures that the two have not diverged.
        """
        self.has_received, self.torn_bytes = True, 0
        for record in other.wal[len(self.wal) :]:
            if (at_most := at_most - record.size) < 0:
                break
            self.wal.append(record)
            self.lsn += record.size
            self.timeline = record.timeline
            self.prefix_of = (other.member, other.generation)
            if record.row is not None:
                self.own_rows.add(record.row)
        if self.lsn == other.lsn:
            self.timeline = other.timeline
        if self.slot_name in other.slots:
            other.slots[self.slot_name] = self.lsn

    def has_diverged_from(self, other: SimulatedPostgres) -> bool:
        if self.system_identifier != other.system_identifier:
            return True
        if self.prefix_of == (other.member, other.generation):
            return False
        shorter = min(len(self.wal), len(other.wal))
        if self.wal[:shorter] != other.wal[:shorter]:
            return True
        return len(self.wal) > len(other.wal)

    def lose_disk(self) -> None:
        """Simulate the loss of the disk and everything on it."""
        self.replace_log([])
        self.exists = self.was_standby = False
        self.synchronous_standby_names = ""
        self.slots, self.promise, self.saved_view = {}, None, None
        self.recovery, self.replay_blocked_at = 0.0, None
        self.saved_config = self.upgrade = None

    def take_snapshot(self) -> SimulatedPostgres:
        """Return a copy of the disk, as the server would leave it in a crash."""
        copy = replace(self, slots=dict(self.slots), suspended=False)
        copy.replace_log(self.wal)
        copy.crash()
        return copy

    def return_to(self, snapshot: SimulatedPostgres) -> None:
        """Replace the disk of the stopped server with a snapshot."""
        counters = ("pid", "restart_count", "generation", "promotions", "ended_terms")
        kept = {name: getattr(self, name) for name in counters}
        vars(self).update(vars(snapshot), **kept, end_read_at=-1)
        self.replace_log(snapshot.wal)

    def apply(self, change: ServerUpdate) -> None:
        for name, value in change.items():
            setattr(self, name, value)

    def copy_from(self, other: SimulatedPostgres) -> None:
        """Replace this server's data with that of `other`, as a rewind or clone does."""
        self.apply(after_copy(other))
        self.replace_log(other.wal)
        self.system_identifier = other.system_identifier
        self.recovery = 0.0
        self.replay_blocked_at = self.upgrade = None

    def stage_upgrade(self, system: str, timeline: Timeline) -> None:
        """Run pg_upgrade, which starts the old server and so extends its WAL."""
        first = SimulatedWalRecord(timeline, self.member, None)
        self.upgrade = SimulatedUpgrade(system, list(self.wal), first)
        self.append(None)

    def install_upgrade(self, upgrade: SimulatedUpgrade) -> None:
        """Replace the data. Even on a standby, the result is that of a stopped primary."""
        self.replace_log([*upgrade.old_wal, upgrade.first])
        self.system_identifier, self.timeline = upgrade.system, upgrade.first.timeline
        self.promoted_at = self.lsn - upgrade.first.size
        self.was_standby, self.slots, self.replay_blocked_at = False, {}, None
        self.restart_count += 1
        upgrade.is_installed = True

    def read_standby_names(self) -> None:
        """Let the checkpointer load `synchronous_standby_names`, as at startup or
        reload, unless an immediate checkpoint is running.
        """
        if not self.checkpoints:
            self.commits_wait = bool(self.synchronous_standby_names)

    def crash(self) -> None:
        """Stop the server without a shutdown checkpoint."""
        if self.running:
            self.recovery = max(self.recovery, self.recovery_of_a_crash)
        self._exit(cleanly=False)

    def shut_down(self) -> None:
        """Stop the server cleanly."""
        self._exit(cleanly=True)

    def _exit(self, *, cleanly: bool) -> None:
        if self.running:
            self.apply(after_exit(self, cleanly=cleanly))
            self.ended_terms += self.role == "primary"
        self.running = self.starting = self.stopping = self.frozen = False
        self._clear_volatile_state()

    def accept(self) -> None:
        """Start accepting connections. A standby does so before it has replayed all of
        its WAL.
        """
        self.starting, self.recovery = False, 0.0
        self.is_replaying_local_wal = self.replay_blocked_at is not None
        self.read_standby_names()

    def catch_up(self) -> None:
        """Mark all local WAL as replayed."""
        self.replay_blocked_at, self.is_replaying_local_wal = None, False

    def crash_backend(self) -> None:
        """Simulate a backend crash: the postmaster terminates its other children and
        runs crash recovery.
        """
        self.starting = True
        self.recovery = max(self.recovery, self.recovery_of_a_crash)
        self._clear_volatile_state()

    def _clear_volatile_state(self) -> None:
        """Discard the server's in-memory state."""
        self.apply(VOLATILE_STATE)
        self.restart_count += 1
        self.has_received = self.is_replaying_local_wal = False
        self.checkpoints = 0

    def promote(self, above: Timeline = 0) -> None:
        self.promotions += 1
        self.promoted_at = self.lsn
        self.apply(after_promotion(self, above))
        self.append(None)
