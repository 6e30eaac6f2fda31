"""An immutable snapshot of all the cluster's keys in the DCS, and related messages.

Each DCS bridge converts its keys to these values, so this module is independent of the
DCS type. docs/contracts.md specifies the key layout and the values.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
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
from regnal.messages.contacts import DCSServers, UnreachableMember
from regnal.messages.released_troubles import find_released_code
from regnal.messages.service import Obstacle
from regnal.messages.term_record import Term

Revision = int | str
"""A version of a DCS key. The value is opaque and is compared for equality."""

PRIORITY_TAGS = {"nofailover": "failover_priority", "nosync": "sync_priority"}
"""The flags for which a priority of 0 or less is equivalent. If both are set, the flag wins."""

SERVICE_PROTOCOL = 7
"""The first protocol in which a primary publishes `obstacle` and `unconfirmed_standbys`."""

_BLOCKING_OBSTACLES: tuple[Obstacle, ...] = (
    "data_directory",
    "server_files",
    "shutdown",
    "recovery",
    "standbys",
    "read_only",
    "hang",
)
"""The obstacles with which no client can connect or commit. Any other leaves that open."""

DATABASE_REFUSED = "DATABASE_REFUSED"
"""The code of the risk that a member refuses connections to a database."""

VERSION_CHANGE = "server_version"
"""The name in `pending_restart_reason` of a minor release that is installed but does not run."""


class Tags(Value):
    """The tags from a member's configuration."""

    nofailover: bool = False
    failover_priority: int = 1
    """Tiebreaker between members at the same LSN. The higher priority wins."""

    clonefrom: bool = False
    noloadbalance: bool = False
    replicatefrom: MemberName | None = None
    """The member to replicate from, or None to replicate from the leader."""

    nosync: bool = False
    sync_priority: int = 1
    nostream: bool = False
    document: JsonText = "{}"
    """All tags as published, custom ones included."""

    @property
    def may_lead(self) -> bool:
        """Return True if the tags allow the member to be promoted."""
        return not self.nofailover and self.failover_priority > 0

    @property
    def may_be_synchronous(self) -> bool:
        """Return True if the tags allow the member to be a synchronous standby."""
        return not self.nosync and self.sync_priority > 0 and not self.nostream


class SlotAtRisk(Value):
    """A logical replication slot whose consumer could not resume after a failover."""

    name: str
    why: str


class MemberRisk(Value):
    """A condition of a member that will stop writes, or make it a bad leader."""

    code: str
    text: str
    """One short sentence without the member's name, such as "its certificate expires on 1 May"."""

    remedy: str


class MemberView(Value):
    """The status that a member published in its member key."""

    name: MemberName
    conn_url: str | None
    api_url: str | None
    state: str
    """One of the states of docs/wire-contract.md 1.1, such as `running`."""

    role: str
    """One of `primary`, `replica`, `standby_leader`, `demoted`, `uninitialized` and
    `promoted`. The legacy value `master` has already been converted to `primary`.
    """

    version: str | None
    """The published software version, or None for very old releases that publish none."""

    proxy_url: str | None = None
    site: str | None = None
    """The member's location, such as a data center, or None if it publishes none."""

    xlog_location: LSN | None = None
    receive_lsn: LSN | None = None
    replay_lsn: LSN | None = None
    replication_state: str | None = None
    timeline: Timeline | None = None
    tags: Tags = Tags()
    pending_restart: bool = False
    pending_restart_reason: JsonText | None = None
    scheduled_restart: JsonText | None = None
    paused: bool = False
    checkpoint_after_promote: bool | None = None
    """False until a promoted member has completed its first checkpoint. None if the
    member does not publish the field, because it is a replica or the checkpoint is
    complete.
    """

    hlc: str | None = None
    """The member's hybrid logical clock when it wrote the key (Regnal extension)."""

    barred: bool = False
    """True if repeated crashes made the member ineligible as leader (Regnal extension)."""

    refuses_clients: bool = False
    """True if the member's PostgreSQL refuses every new session (Regnal extension)."""

    obstacle: str | None = None
    """On a primary, the lasting `Obstacle` to its clients. None if there is none, or the member's
    protocol is older than `SERVICE_PROTOCOL` (Regnal extension).
    """

    unconfirmed_standbys: tuple[MemberName, ...] = ()
    """On the leader, the members that claim to stream from it, but confirm no WAL to it (Regnal
    extension).
    """

    disk_full: bool = False
    """True if a volume of the member's PostgreSQL is full (Regnal extension)."""

    replay_stalled: bool = False
    """True if the member's standby has received WAL that it does not replay (Regnal extension)."""

    trouble: str | None = None
    """A problem that needs the administrator's attention, or None (Regnal extension)."""

    trouble_code: str | None = None
    """The reason code that was published with `trouble`. Compare `problem` instead."""

    slots_at_risk: tuple[SlotAtRisk, ...] = ()
    """Logical slots that a failover to this member would lose. On the leader, the slots
    that any failover would lose (Regnal extension).
    """

    local_commits: bool = False
    """True if this primary's `synchronous_commit` waits for no standby (Regnal extension)."""

    risks: tuple[MemberRisk, ...] = ()
    """The results of the member's periodic checks (Regnal extension)."""

    dcs_servers: DCSServers | None = None
    """The DCS servers as this member finds them, or None if it reports none (Regnal extension)."""

    unreachable: tuple[UnreachableMember, ...] = ()
    """The members whose REST API this member could not use (Regnal extension)."""

    other_collations: str | None = None
    """The names and local versions of the collations whose versions differ from those that the
    databases have recorded, or None if none is known to differ (Regnal extension).
    """

    citus_problems: tuple[str, ...] = ()
    """On the leader of a Citus group, what is wrong with the metadata of Citus (Regnal
    extension).
    """

    no_takeover: str | None = None
    """On a leader, the reason why early takeover is unavailable although it is
    configured. None if it is available, not configured or not yet evaluated (Regnal
    extension).
    """

    no_failover: str | None = None
    """On a standby, the reason why its fencing, its lag or the incident policy forbids it to
    replace a lost leader. None if nothing does (Regnal extension).
    """

    last_words: JsonText | None = None
    """The code and parameters of the reason why this primary is stepping down or has
    exited. None if neither is the case (Regnal extension).
    """

    synchronous_standby_names: str | None = None
    """The effective setting on a primary in synchronous mode, or None if it is not
    published (Regnal extension).
    """

    journal_head: str | None = None
    """Number and hash of a recent record in the member's journal, such as `812:8a1f…`.
    Other members record it, so that their journals attest to this one (Regnal
    extension).
    """

    timeline_start: LSN | None = None
    """On a primary, the LSN at which its timeline began. None on timeline 1 or if the member does
    not publish it (Regnal extension).
    """

    protocol: int = 0
    """The member's `Settings.protocol`, or 0 for Patroni (Regnal extension)."""

    detached: str | None = None
    """The revision of `sync` whose leader this standby has stopped streaming from,
    because another member holds the leader key. Otherwise None (Regnal extension).
    """

    skipped_recovery: bool = False
    """Never set. Journals and saved DCS snapshots up to 0.4.0 can contain it."""

    disputes: str | None = None
    """The revision of `sync` if this member has stored a later term record than that key has, and
    the DCS may have gone back. Otherwise None (Regnal extension).
    """

    document: JsonText = "{}"
    """The unparsed value of the member key."""

    @property
    def refuses_a_database(self) -> bool:
        """Return True if the member's checks found that, as on a host without a locale."""
        return any(risk.code == DATABASE_REFUSED for risk in self.risks)

    @property
    def is_last_choice(self) -> bool:
        """Return True if the member's host does not suit the databases."""
        return self.other_collations is not None or self.refuses_a_database

    @property
    def is_impaired(self) -> bool:
        """Return True if the member should lead only if no equal member can."""
        is_unfit = self.refuses_clients or self.disk_full or self.replay_stalled
        return is_unfit or self.is_last_choice

    @property
    def is_running(self) -> bool:
        return self.state == "running"

    @property
    def problem(self) -> str | None:
        """Return the reason code of `trouble`, or None if there is none or it is unknown."""
        if self.trouble is None:
            return None
        return self.trouble_code or find_released_code(self.trouble)

    @property
    def is_hanging(self) -> bool:
        return self.problem == "CLIENTS_WAIT"

    @property
    def has_failed(self) -> bool:
        """Return True if PostgreSQL is not running and the member reports a problem other
        than a slow command.
        """
        if not self.trouble or self.is_running:
            return False
        return not (self.problem or "").startswith("SLOW_")

    @property
    def blocks_writes(self) -> bool:
        """Return True if the member reports that its clients cannot connect or commit."""
        # Before `SERVICE_PROTOCOL`, only the problem showed that commits wait.
        codes = "COMMITS_WAIT", "UPGRADE_COMMITS_WAIT", "CLIENTS_WAIT", "WRAPAROUND"
        is_blocked = self.refuses_clients or self.obstacle in _BLOCKING_OBSTACLES
        return is_blocked or self.problem in codes

    def cannot_query(self, name: MemberName) -> bool:
        """Return True if this member would get no status from the other one in an election."""
        return any(
            one.name == name and one.failure != "password" for one in self.unreachable
        )

    @property
    def runs_regnal(self) -> bool:
        """Return True if the member runs Regnal and thus accepts a direct transfer of
        the leader key.
        """
        return self.hlc is not None

    @property
    def position(self) -> LSN:
        """Return the member's highest published LSN, or 0 if it published none."""
        return max(self.xlog_location or 0, self.receive_lsn or 0, self.replay_lsn or 0)


class LeaderView(Value):
    """The leader key."""

    name: MemberName
    revision: Revision
    session: str | None = None
    """The lease, session or owner to which the key is bound, if the DCS has that
    concept.
    """


class FailoverRequest(Value):
    """The `failover` key: a switchover (names the leader) or a failover."""

    leader: MemberName | None
    candidate: MemberName | None
    scheduled_at: WallTime | None
    revision: Revision

    @property
    def due(self) -> float | None:
        """Return the scheduled time in seconds since the Unix epoch.

        Return None if the request is not scheduled, or the timestamp is invalid or
        lacks a time zone. Members could interpret a timestamp without a time zone
        differently.
        """
        try:
            due = datetime.fromisoformat(self.scheduled_at or "")
        except ValueError:
            return None
        return due.timestamp() if due.tzinfo is not None else None

    def is_due(self, wall_us: int) -> bool:
        """Return True if the request is due at `wall_us`. An unscheduled request is
        always due.
        """
        if self.scheduled_at is None:
            return True
        return self.due is not None and self.due <= wall_us / 1e6


class FirstStandbys(Value):
    """The standbys that must all confirm a new leader's commits, starting with its
    first commit.

    They need not have streamed from the new leader yet. Any of them that has the WAL
    with which the leader started may perform an early takeover.
    """

    names: tuple[MemberName, ...]
    takeover_after: Seconds
    former_leader: MemberName | None
    """The leader whose WAL history the new leader continues, or None if it continues
    its own.
    """

    timeline: Timeline
    lsn: LSN
    """The LSN up to which the WAL contains every commit acknowledged before the
    promotion.
    """


class SyncState(Value):
    """The `sync` key. If it names no leader, it does not restrict failover candidates."""

    leader: MemberName | None
    standbys: tuple[MemberName, ...]
    quorum: int
    revision: Revision
    takeover_after: Seconds | None = None
    """Time without heartbeats from the leader after which the standbys may take over.
    If None, they must wait for the lease to expire (Regnal extension).
    """

    first_standbys: FirstStandbys | None = None
    """The initial synchronous standbys. Set from before a promotion until `standbys` is
    no longer empty (Regnal extension).
    """

    term: Term | None = None
    """The term record, or None if the key's last writer keeps none (Regnal extension)."""

    @property
    def takeover_state(self) -> SyncState | None:
        """Return the sync state that governs an early takeover, or None if the key
        allows none.
        """
        first = self.first_standbys
        if first is None:
            return self if self.takeover_after is not None else None
        after = first.takeover_after
        return self.model_copy(
            update={"standbys": first.names, "quorum": 0, "takeover_after": after}
        )

    def allows(self, member: MemberName) -> bool:
        """Return True if an automatic failover may promote `member`."""
        return member.lower() == (self.leader or "").lower() or self.lists(member)

    def lists(self, member: MemberName) -> bool:
        """Return True if `member` is one of the standbys (SYNC-10).

        Only case is ignored. Another member whose name PostgreSQL would shorten to the
        same `application_name` does not have the listed member's WAL.
        """
        return any(name.lower() == member.lower() for name in self.standbys)


class SlotPosition(Value):
    name: str
    lsn: LSN


class KnownMember(Value):
    """A member that has belonged to the cluster, whether or not it has a key now."""

    name: MemberName
    api_url: str | None = None
    site: str | None = None


class LeaderStatus(Value):
    """The `status` key, which holds the leader's last published LSN and its slots."""

    optime: LSN
    slots: tuple[SlotPosition, ...] = ()
    retain_slots: tuple[str, ...] = ()
    roster: tuple[KnownMember, ...] = ()
    """The members that the leaders have seen, except for retired ones (Regnal extension)."""

    left_by: MemberName | None = None
    """The leader that shut down cleanly at `optime` and might return with commits that
    no other member has. None if the key's writer still leads or did not shut down
    cleanly (Regnal extension).
    """

    switch_lsn: LSN | None = None
    """Start of the WAL switch that directly precedes that leader's shutdown checkpoint, if
    any (Regnal extension). No changes follow it, so the lag is measured from it.
    """


class HistoryLine(Value):
    """One change of timeline, as kept in the `history` key."""

    timeline: Timeline
    lsn: LSN
    reason: str
    at: WallTime | None = None
    leader: MemberName | None = None


class FailsafeMember(Value):
    name: MemberName
    api_url: str


class StorePosition(Value):
    """The global revision of the DCS at which a cluster snapshot was read.

    Positions from the same DCS are ordered; positions from different ones are not
    comparable. The numbering depends on the DCS type, so never compare a position with
    a key's revision.
    """

    revision: int
    """The revision up to which the snapshot includes every change. It increases with
    each change, including changes to unrelated keys, unless the DCS loses data.
    """

    newest: int | None = None
    """If the keys were read one by one, the highest revision whose changes the snapshot
    might include. None if the keys were read atomically.
    """

    store: str | None = None
    """Identity of the DCS, or None if it reports none. The identity changes when the
    DCS is recreated and, for some types, when it is restored from a backup.
    """

    def is_from_another_dcs(self, other: StorePosition) -> bool:
        """Return True if both positions have a DCS identity and the identities differ."""
        return None not in (self.store, other.store) and self.store != other.store

    def is_behind(self, previous: StorePosition) -> bool:
        """Return True if this snapshot might lack a change that the snapshot at `previous`
        included.
        """
        reached = previous.revision if previous.newest is None else previous.newest
        return self.revision < reached


class ClusterView(Value):
    """A snapshot of all the cluster's keys in the DCS."""

    initialize: str | None
    """The cluster's system identifier. Empty while a member is bootstrapping the
    cluster, and None if the key does not exist.
    """

    leader: LeaderView | None
    members: tuple[MemberView, ...]
    """The members, sorted by name."""

    config: JsonText | None
    """The dynamic configuration, or None if the key does not exist."""

    config_revision: Revision | None
    failover: FailoverRequest | None
    sync: SyncState | None
    history: tuple[HistoryLine, ...] | None
    """The timeline history, or None if the key does not exist."""

    status: LeaderStatus | None
    failsafe: tuple[FailsafeMember, ...] | None
    cluster_key_fingerprint: str | None = None
    """Fingerprint of the secret in `cluster_key`, or None if the key does not exist
    (Regnal extension).
    """

    has_expired_lease: bool = False
    """True if the DCS still stores a lease that has expired. Most delete it instead."""

    position: StorePosition | None = None
    """The DCS position of this snapshot, or None if the DCS reports none or an older
    release recorded the snapshot.
    """

    def has_same_content(self, other: ClusterView | None) -> bool:
        """Return True if both snapshots are equal, ignoring their DCS positions."""
        if other is None or self.position == other.position:
            return self == other
        return self == other.model_copy(update={"position": self.position})

    def may_follow(self, previous: ClusterView) -> bool:
        """Return False if this snapshot is known to be older than `previous` or from a
        different DCS.
        """
        local, other = self.position, previous.position
        if (
            local is not None
            and other is not None
            and (local.is_from_another_dcs(other) or local.is_behind(other))
        ):
            return False
        # Also compare key revisions. A DCS that was restored from a backup may have
        # passed its old position since, and some DCS types report no position.
        leader, sync = previous.leader, previous.sync
        return not (
            _is_older(self.leader, leader.revision if leader else None)
            or self.has_sync_before(sync.revision if sync else None)
        )

    def has_sync_before(self, revision: Revision | None) -> bool:
        """Return True if the `sync` key is known to be older than `revision` of it."""
        return _is_older(self.sync, revision)

    def member(self, name: MemberName) -> MemberView | None:
        """Return the member with this name, or None if it has no member key."""
        for member in self.members:
            if member.name == name:
                return member
        return None

    @property
    def leader_name(self) -> MemberName | None:
        return self.leader.name if self.leader else None

    @property
    def leader_member(self) -> MemberView | None:
        """Return the leader's member status, or None if there is no leader or it has no
        member key.
        """
        return self.member(self.leader.name) if self.leader else None

    @property
    def term(self) -> Term | None:
        return self.sync.term if self.sync else None

    @property
    def disputants(self) -> tuple[MemberName, ...]:
        """Return the members that dispute the present term record."""
        revision = str(self.sync.revision) if self.sync else ""
        return tuple(one.name for one in self.members if one.disputes == revision)

    @property
    def is_initialized(self) -> bool:
        return bool(self.initialize)

    @property
    def timeline(self) -> Timeline:
        """Return the current timeline according to the `history` key, or 0 if it is
        unknown.
        """
        if self.history is None:
            return 0
        return self.history[-1].timeline + 1 if self.history else 1


def _is_older(key: LeaderView | SyncState | None, known: Revision | None) -> bool:
    """Return True if the revision of `key` is lower than `known`. Return False if either
    is missing or not numeric.
    """
    local = key.revision if key is not None else None
    return isinstance(local, int) and isinstance(known, int) and local < known


class ClusterObserved(Observation):
    """A complete snapshot of the cluster's keys, emitted after a change or a read."""

    kind: Literal["cluster_observed"] = "cluster_observed"
    version: ClassVar[int] = 2
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset(
        {
            "view.leader.revision",
            "view.members.*.document",
            "view.members.*.hlc",
            "view.members.*.journal_head",
            "view.members.*.receive_lsn",
            "view.members.*.replay_lsn",
            "view.members.*.xlog_location",
            "view.position",
            "view.status.optime",
            "view.status.slots.*.lsn",
        }
    )
    view: ClusterView


class StoreUnreachable(Observation):
    """A DCS request was denied or received no response. The last snapshot may be stale."""

    kind: Literal["store_unreachable"] = "store_unreachable"
    report_template: ClassVar[str] = "a request to the DCS failed: {error}"
    error: str
    unanswered_for: Seconds
    """Time since the last response of the DCS to any request."""

    is_denied: bool = False
    """True if the DCS rejected the credentials or permissions."""

    def log_lines(self) -> Iterable[LogLine]:
        remedy = (
            "check this member's credentials and permissions"
            if self.is_denied
            else "check that it is running and that its configured address is correct"
        )
        yield LogLine("warning", f"DCS is not accessible: {self.error}; {remedy}")


class StoreAnswered(Observation):
    """The DCS responds again after it was unreachable."""

    kind: Literal["store_answered"] = "store_answered"
    report_template: ClassVar[str] = "the DCS responds again"

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("info", "DCS is accessible again")


class StoreLatencyChanged(Observation):
    """Lease renewals have become slower or faster, for more than a moment."""

    kind: Literal["store_latency_changed"] = "store_latency_changed"
    report_template: ClassVar[str] = "the latency of the DCS has changed"
    seconds: Seconds
    """The duration of a renewal, rounded up; 0 if it is negligible."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.seconds:
            yield LogLine(
                "warning", f"DCS is slow: a renewal takes about {self.seconds:g} s"
            )
        else:
            yield LogLine("info", "DCS is no longer slow")


class StoreWentBack(Observation):
    """The DCS has rolled back: it was restored from a backup, lost its data or was
    replaced.

    This message immediately precedes the first rolled-back snapshot. It requires a
    quorum read that started after the newer snapshot was received, so a delayed
    response never triggers it.

    A rollback is not detected if it happened while the daemon was not running. It is
    also missed if the DCS revision has passed its old value by the next read, unless
    the DCS identity has changed or the `leader` or `sync` key has an older revision.
    """

    kind: Literal["store_went_back"] = "store_went_back"
    report_template: ClassVar[str] = "the DCS was rolled back to older keys"
    before: StorePosition
    """Position of the newest snapshot emitted before the rollback."""

    now: StorePosition
    """Position of the snapshot that follows this message."""

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            (
                "DCS returned older keys than before: it was restored from a backup, "
                "lost its data, or was replaced"
            ),
        )


KeyName = Literal[
    "initialize",
    "config",
    "failover",
    "sync",
    "history",
    "status",
    "failsafe",
    "member",
]


class KeyWritten(Outcome):
    """A write to a DCS key succeeded."""

    kind: Literal["key_written"] = "key_written"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"revision"})
    key: KeyName
    revision: Revision | None
    """The key's new revision, or None if the DCS reports none or the key was removed."""

    request: str | None = None
    """The command's `request`, by which its sender recognizes the outcome."""

    is_cached: bool = False
    """True if no request was necessary. The outcome then says nothing about the DCS."""

    warning: str | None = None
    """What the DCS has rejected besides the key, such as the registration of a service."""


class KeyRefused(Outcome):
    """A compare-and-swap failed because another client had changed the key."""

    kind: Literal["key_refused"] = "key_refused"
    key: KeyName
    request: str | None = None


class KeyUnconfirmed(Outcome):
    """The DCS did not respond, so the key may or may not have been written."""

    kind: Literal["key_unconfirmed"] = "key_unconfirmed"
    key: KeyName
    error: str
    request: str | None = None
    is_denied: bool = False
    """True if the DCS rejected the credentials or permissions."""
