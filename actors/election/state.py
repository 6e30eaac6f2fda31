"""The immutable state of the election actor, on which its rules are evaluated."""

from dataclasses import field
from typing import TypeGuard

from regnal.actors.election.substates import (
    BootstrapState,
    DCSRead,
    FailsafeState,
    FencingState,
    LastFailure,
    LeaseState,
    PendingRequests,
    PolicyRestrictions,
    Promotion,
    RaceState,
    ReplicationState,
    Responsiveness,
    ShutdownState,
    SyncStandbyStop,
    TakeoverStatus,
    UpgradeState,
)
from regnal.actors.facts import Facts
from regnal.actors.foreign.state import ForeignState
from regnal.actors.shared.candidates import running_primary
from regnal.actors.shared.lease_margins import step_down_margin
from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.standby_clusters import defines_standby_cluster
from regnal.actors.shared.upgrade import explain_obsolete_data, runs_upgraded_data
from regnal.actors.shared.upstreams import source_to_clone
from regnal.messages.base import Instant, MemberName, Seconds, Timeline
from regnal.messages.cluster import ClusterView, MemberView, Revision
from regnal.messages.frozen import frozen
from regnal.messages.operations import Phase
from regnal.messages.postgres import ControlData, PostgresStatus, Upstream
from regnal.messages.reasons import Reason
from regnal.messages.restore import RestoreRecord
from regnal.messages.settings import Settings
from regnal.messages.term_record import Term

PROMOTION_RESERVE = 2.0
"""Seconds of lease, beyond the safety margin, that must remain for a promotion to
start.
"""

PROBE_VALIDITY = 3.0
"""Seconds for which other members' status responses are valid in an election.

Once the primary is gone, the standbys' LSNs change very little.
"""

PRIMARY_PROBE_VALIDITY = 0.25
"""Initial validity, in seconds, of a response from a primary that has no leader key."""

STREAM_TIMEOUT = 3.0
"""Seconds within which a redirected standby should stream before it is checked for
divergence.
"""

POLL_INTERVAL = 0.25
"""Seconds between polls of a standby that is about to stream."""

CRASH_COUNT_TIMEOUT = 2.0
"""Timeout in seconds for the incidents actor to count a crash.

Counting is nearly instant. A failed actor must not keep a primary down.
"""

STANDBY_START_INTENTS = ("follow_leader", "clone_member", "reinitialize_member")
"""Kinds of the intents that start PostgreSQL as a standby."""

WRITABLE_PHASES: tuple[Phase, ...] = ("primary", "promoting", "checkpointing")

START_AFTER_UPGRADE: Seconds = 60.0
"""Minimum time that the primary gets to start after an upgrade has stopped it."""


@frozen
class Election(Facts):
    """State of the election actor: the cluster, local PostgreSQL, lease and pending
    requests.
    """

    cluster: ClusterView | None = None
    """The newest DCS snapshot, with any keys that the DCS has lost filled in from
    `dcs_memory`.
    """

    refusing_postmaster: int | None = None
    """PID of the postmaster that was found to refuse every new session, or None."""

    known_members: tuple[MemberView, ...] = ()
    """The members as last seen, including those whose keys vanished with the leader
    key.
    """

    control: ControlData | None = None
    shutdown_lsn: int | None = None
    """End LSN of the shutdown checkpoint, set once pg_control shows a clean shutdown."""

    shutdown_switch_lsn: int | None = None
    """The WAL switch that directly precedes that checkpoint. Valid only with `shutdown_lsn`."""

    busy: str | None = None
    """Message kind of the intent that the supervisor is executing, or None if it is
    idle.
    """

    starting_since: Instant | None = None
    """Time at which the primary's restart began, or None if PostgreSQL has run since."""

    was_recovering: bool = False
    """True if the primary was last seen in its own recovery from a backend's crash."""

    stepping_down: bool = False
    """True if PostgreSQL was asked to stop immediately and has not stopped yet."""

    last_lsn: int | None = None
    """The write LSN when PostgreSQL was last seen as a healthy primary."""

    observed_at: Instant = float("-inf")
    """Time at which PostgreSQL was last observed."""

    heartbeat_at: Instant | None = None
    """Time of the next `loop_wait` cycle, or None if no cycle is scheduled."""

    wake_at: Instant | None = None
    """Time for which the actor's wakeup timer is set."""

    lease: LeaseState = field(default_factory=LeaseState)
    """The lease. This actor sends the lease requests, so it tracks more than the shared
    facts.
    """

    failsafe: FailsafeState = field(default_factory=FailsafeState)
    race: RaceState = field(default_factory=RaceState)
    promotion: Promotion = field(default_factory=Promotion)
    takeover: TakeoverStatus = field(default_factory=TakeoverStatus)
    requests: PendingRequests = field(default_factory=PendingRequests)
    reading: DCSRead = field(default_factory=DCSRead)
    shutdown: ShutdownState = field(default_factory=ShutdownState)
    leaving: SyncStandbyStop = field(default_factory=SyncStandbyStop)
    creation: BootstrapState = field(default_factory=BootstrapState)
    fencing: FencingState = field(default_factory=FencingState)
    service: Responsiveness = field(default_factory=Responsiveness)
    following: ReplicationState = field(default_factory=ReplicationState)
    policy: PolicyRestrictions = field(default_factory=PolicyRestrictions)
    upgrade: UpgradeState = field(default_factory=UpgradeState)
    failed: LastFailure = field(default_factory=LastFailure)
    foreign: ForeignState = field(default_factory=ForeignState)

    @property
    def has_replaced_leader(self) -> bool:
        """Return True if the leader must not be followed (PAUSE-03, KNOW-06).

        Without a term record, keys that are only remembered are no evidence, because the leader
        does not know them.
        """
        if self.standing == "foreign" and self.dcs_memory.lost_at is not None:
            return False
        return self.replaced_leader is not None

    @property
    def has_primary_data(self) -> bool:
        """Return True if the server is a primary, or was one when it stopped."""
        postgres = self.postgres
        if postgres is None or self.phase in ("standby", "following", "promoting"):
            return False
        if self.phase == "primary" or postgres.is_primary:
            return True
        control = self.control if self.phase == "stopped" else postgres.control
        return (
            not postgres.is_standby and control is not None and not control.was_standby
        )

    def is_unused_claim(self, record: Term) -> bool:
        """Return True if `record` is this member's claim, and the WAL shows no promotion since."""
        before = record.before
        is_own = record.holder == self.member
        return is_own and before is not None and self.own_timeline <= before.timeline

    def has_claimed(self, now: Instant) -> bool:
        """Return True if this member has claimed under its lease, or keeps no terms."""
        if not self.keeps_terms:
            return True
        if self.standing in ("current", "rolled_back"):
            return self.authority(now) == "holder"
        return self.claim.covers(self.term)

    @property
    def leader_lease(self) -> Seconds:
        """Return for how long the last leader may accept writes after a renewal or a consent."""
        assert self.settings is not None
        return max(self.settings.ttl, self.term.lease if self.term else 0.0)

    @property
    def may_have_unfenced_primary(self) -> bool:
        """Return True if a pause may have left a primary running that no guard will stop.

        A holder that has not acknowledged the current configuration may have been paused by an
        earlier one.
        """
        record = self.term
        if self.standing == "foreign" or record is None or self.cluster is None:
            return self.foreign.left_unfenced or (
                record is not None and record.unfenced
            )
        is_known = record.config == self.cluster.config_revision
        return self.paused or record.unfenced or not is_known

    @property
    def failsafe_grant_ends_at(self) -> Instant | None:
        until, since = self.failsafe.promised_until, self.failsafe.promised_at
        if until is None or since is None or self.term is None:
            return until
        return max(until, since + self.term.lease)

    @property
    def clone_source(self) -> Upstream | None:
        """Return the member to copy, or None if there is none or the leader has been replaced."""
        if self.cluster is None or self.settings is None or self.has_replaced_leader:
            return None
        return source_to_clone(self.cluster, self.settings)

    @property
    def is_writable(self) -> bool:
        """Return True if PostgreSQL accepts writes or is about to."""
        if self.phase in WRITABLE_PHASES:
            return True
        # A server starting as a standby is in recovery, whatever its last observation
        # shows.
        restarting = (
            self.phase in ("starting", "restarting")
            and self.busy not in STANDBY_START_INTENTS
        )
        return restarting and (
            self.busy == "start_as_primary"
            or (self.postgres is not None and self.postgres.is_primary)
        )

    @property
    def is_standby(self) -> bool:
        """Return True if PostgreSQL is a standby that could be promoted now."""
        return (
            self.phase in ("standby", "following", "checking")
            and self.busy in (None, "follow_leader")
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.postgres.is_standby
            and self.service.misses is None
        )

    @property
    def refuses_every_client(self) -> bool:
        """Return True if no new client can log in to the running server."""
        pid = self.postgres.postmaster_pid if self.postgres else None
        return pid is not None and pid == self.refusing_postmaster

    @property
    def is_standby_cluster(self) -> bool:
        """Return True if this is a standby cluster, in which no member may accept
        writes.

        A configuration in the DCS counts even before it is applied locally, because it
        may have been written while this member was down.
        """
        if self.settings is not None and self.settings.is_standby_cluster:
            return True
        config = self.cluster.config if self.cluster is not None else None
        return defines_standby_cluster(config)

    @property
    def restore(self) -> RestoreRecord | None:
        """Return the cluster's most recent point-in-time recovery, or None if there was
        none.

        If the DCS has lost the configuration, the one in effect still identifies
        obsolete data. A recovery in progress is then ignored, because it can no longer
        be accepted or undone, and the cluster continues with the data that it has.
        """
        stored = self.cluster.config if self.cluster is not None else None
        found = parse_restore(self.reading.dynamic if stored is None else stored)
        if found is None or (stored is None and not found.is_accepted):
            return None
        local = self.postgres.system_identifier if self.postgres else None
        return found if found.concerns(local) else None

    @property
    def obsolete_data(self) -> Reason | None:
        """Return the reason if an upgrade or its undo has made the local data obsolete."""
        record = self.upgrade.record
        if record is None or self.cluster is None or self.postgres is None:
            return None
        return explain_obsolete_data(
            record, self.cluster, self.member, self.postgres.system_identifier
        )

    @property
    def last_undone_timeline(self) -> Timeline:
        """Return the last timeline of an undone upgrade if the local data precede it, or 0."""
        record, cluster, postgres = self.upgrade.record, self.cluster, self.postgres
        if (
            record is None
            or record.step != "undone"
            or cluster is None
            or postgres is None
        ):
            return 0
        if postgres.timeline >= record.timeline:
            return 0
        return max(record.timeline, cluster.timeline)

    @property
    def leader_phase(self) -> Phase:
        """Return the phase of a healthy leader's PostgreSQL: standby or primary."""
        return "standby" if self.is_standby_cluster else "primary"

    @property
    def is_running(self) -> bool:
        return self.phase in ("primary", "standby", "following", "checkpointing")

    @property
    def has_lease(self) -> bool:
        return self.lease.until is not None

    @property
    def has_unobserved_lease(self) -> bool:
        """Return True if this member holds the lease and no DCS snapshot shows that
        yet.
        """
        return self.has_lease and self.lease.is_unseen

    def has_failsafe_grant(self, now: Instant) -> bool:
        """Return True if this member may have allowed a primary to continue in failsafe
        mode.

        After daemon startup, the answers of the previous run are unknown. True is then
        returned until every other known member has responded or `ttl` has passed.
        """
        ends_at = self.failsafe_grant_ends_at
        if ends_at is None or now >= ends_at:
            return False
        if self.failsafe.promise_is_known or self.cluster is None:
            return True
        responded = {peer.name for peer in self.race.peers if peer.answered}
        listed = [member.name for member in self.cluster.failsafe or ()]
        listed += [member.name for member in self.known_members]
        return any(n not in responded for n in listed if n != self.member)

    @property
    def margin(self) -> float:
        """Return how many seconds before lease expiry a primary is demoted."""
        assert self.settings is not None
        return step_down_margin(self.settings, self.watchdog_timeout, self.lease.ttl)

    @property
    def step_down_at(self) -> Instant | None:
        """Return the deadline for starting to stop the primary, or None without the
        lease.
        """
        return None if self.lease.until is None else self.lease.until - self.margin

    def lease_remaining(self, now: Instant) -> float:
        """Return the seconds until the lease expires, or 0 without the lease."""
        return max(0.0, self.lease.until - now) if self.lease.until is not None else 0.0

    def lease_is_safe(self, now: Instant) -> bool:
        """Return True if there is still time to stop PostgreSQL before the lease
        expires.
        """
        return self.lease_remaining(now) > self.margin

    def awaits_fencing(self, now: Instant) -> bool:
        """Return True if a request to arm fencing is pending and has not timed out."""
        if self.fencing.answer != "wanted" or self.fencing.answer_by is None:
            return False
        return now < self.fencing.answer_by

    @property
    def is_barred(self) -> bool:
        """Return True if the crash-loop policy forbids this member to be the leader.

        The policy applies neither during a pause nor in a standby cluster, which has no
        primary.
        """
        if self.policy.barred is None or self.settings is None or self.paused:
            return False
        return not self.settings.is_standby_cluster

    def failover_is_held(self, now: Instant) -> bool:
        """Return True if the policy forbids an automatic failover to this member.

        The previous leader is exempt. So is this member if a manual request names it or
        names no candidate.
        """
        if self.policy.hold is None or now >= self.policy.hold.until or self.paused:
            return False
        if self.member in (self.last_leader, self.policy.hold.leader):
            return False
        request = self.cluster.failover if self.cluster else None
        if request is None or not (request.leader or request.candidate):
            return True
        if request.scheduled_at is not None and not self.requests.schedule_is_due:
            return True
        return request.candidate not in (None, self.member)

    def awaits_crash_count(self, now: Instant) -> bool:
        """Return True while the incidents actor may still report a crash loop for the
        last crash.
        """
        return (
            self.policy.crashed_at is not None
            and now < self.policy.crashed_at + CRASH_COUNT_TIMEOUT
        )

    @property
    def primary_start_timeout(self) -> Seconds:
        """Return the time that the primary gets to start. A short configured one is meant for
        crashes, and must not turn an abandoned upgrade into a failover.
        """
        assert self.settings is not None
        least = START_AFTER_UPGRADE if self.upgrade.has_stopped_primary else 0.0
        return max(self.settings.primary_start_timeout, least)

    @property
    def has_candidates(self) -> bool:
        """Return True if another member could become the leader immediately."""
        return bool(self.candidates)

    @property
    def candidates(self) -> tuple[MemberView, ...]:
        """Return the other members whose published state allows them to become the
        leader now.

        Streaming is not required, because no standby streams from a primary that is
        down. In quorum mode, there is no candidate unless enough voters are running.
        """
        if self.cluster is None or self.settings is None:
            return ()
        sync = self.cluster.sync if self.settings.is_synchronous else None
        running = [
            m for m in self.cluster.members if m.name != self.member and m.is_running
        ]
        record = self.upgrade.record
        if record is not None and record.step == "upgraded":
            running = [m for m in running if runs_upgraded_data(m, record)]
        if sync is not None and sync.leader == self.member and sync.quorum > 0:
            voters = sum(1 for member in running if sync.lists(member.name))
            if voters <= sync.quorum:
                return ()
        return tuple(
            member
            for member in running
            if member.tags.may_lead
            and not member.barred
            and (sync is None or sync.leader is None or sync.allows(member.name))
        )

    @property
    def is_requested_candidate(self) -> bool:
        """Return True if the `failover` key asks for this member to become the leader now.

        A switchover that is scheduled for later gives its candidate no right yet.
        """
        request = self.cluster.failover if self.cluster else None
        if request is None or request.candidate != self.member:
            return False
        return request.scheduled_at is None or self.requests.schedule_is_due

    @property
    def is_forced_candidate(self) -> bool:
        """Return True if a manual failover names this member, which may then lack commits."""
        request = self.cluster.failover if self.cluster else None
        return (
            request is not None
            and request.leader is None
            and self.is_requested_candidate
        )

    @property
    def request_is_due(self) -> bool:
        """Return True if the `failover` key requests that another member become the
        leader now.

        During a pause, the request must name a candidate and must not be scheduled
        (PAUSE-02).
        """
        request = self.cluster.failover if self.cluster else None
        if request is None or self.shutdown.asked or self.requests.clearing_failover:
            return False
        if request.candidate == self.member:
            return False
        scheduled = request.scheduled_at is not None
        if scheduled and (self.paused or not self.requests.schedule_is_due):
            return False
        if self.paused and request.candidate is None:
            return False
        return request.leader in (None, self.member) and bool(
            request.leader or request.candidate
        )

    @property
    def rollback_witness(self) -> MemberName | None:
        """Return a member that reported having seen later keys than the DCS holds, or
        None (KNOW-06).
        """
        for peer in self.race.peers:
            if self.standing != "foreign" and peer.term and self.term:
                if peer.term.is_later_than(self.term):
                    return peer.name
            elif peer.dcs_lost_data or (
                self.cluster and self.cluster.has_sync_before(peer.sync_revision)
            ):
                return peer.name
        return None

    @property
    def disputant(self) -> MemberName | None:
        """Return a member that disputes a term record which this member accepts, or None."""
        is_accepted = self.standing == "current" and self.dcs_memory.lost_at is None
        names = self.cluster.disputants if self.cluster and is_accepted else ()
        return next(iter(names), None)

    @property
    def sync_revision(self) -> Revision | None:
        """Return the revision for a compare-and-swap on `sync`.

        Return None if the DCS has no such key, even if one is remembered.
        """
        if self.dcs_memory.lost_at is not None or self.dcs_memory.deleted_sync:
            return self.dcs_memory.sync_revision
        sync = self.cluster.sync if self.cluster else None
        return sync.revision if sync else None

    @property
    def position(self) -> int:
        return self.postgres.position if self.postgres else 0

    @property
    def data_is_missing(self) -> bool:
        return self.postgres is not None and self.postgres.data_directory in (
            "missing",
            "empty",
        )

    @property
    def peers_are_fresh_until(self) -> Instant:
        """Return the time until which the members' status responses are valid.

        A member that reported being a primary may have stopped since the key became
        free, so it is queried again at increasing intervals. So is a stopped leader that
        this member waits for, whose daemon may be about to exit. A leader that responded
        as a standby is also queried again, because it may have been promoted since and
        lost the key unknowingly.
        """
        asked_at, gone_at = self.race.peers_at, self.race.leader_gone_at
        if gone_at is not None and asked_at < gone_at and self._leader_was_a_standby:
            return gone_at
        if gone_at is None or not self._awaits_the_end_of_a_leader:
            return asked_at + PROBE_VALIDITY
        if asked_at < gone_at:
            return gone_at
        validity = max(PRIMARY_PROBE_VALIDITY, asked_at - gone_at)
        return asked_at + min(validity, PROBE_VALIDITY)

    @property
    def _awaits_the_end_of_a_leader(self) -> bool:
        """Return True if the last probe found a former leader that delays the election."""
        if running_primary(self.race.peers, self.member) is not None:
            return True
        return (
            self.is_synchronous_behind_stopped_leader and self.stopped_leader_responded
        )

    @property
    def is_synchronous_behind_stopped_leader(self) -> bool:
        """Return True if this member is a synchronous standby of a leader that shut down
        cleanly, and lacks that leader's last WAL.
        """
        if self.cluster is None or not self.is_synchronous:
            return False
        sync, status = self.cluster.sync, self.cluster.status
        if sync is None or status is None or status.left_by is None:
            return False
        is_listed = sync.leader == status.left_by and sync.lists(self.member)
        return is_listed and self.position < status.optime

    @property
    def stopped_leader_responded(self) -> bool:
        """Return True if the leader that shut down cleanly responded to the last probe."""
        status = self.cluster.status if self.cluster else None
        return status is not None and any(
            peer.name == status.left_by and peer.answered for peer in self.race.peers
        )

    @property
    def _leader_was_a_standby(self) -> bool:
        """Return True if the last leader reported the role `replica` in the last probe.

        A restored leader key can name another member than the term record.
        """
        leaders = (self.last_leader, self.term and self.term.holder)
        return any(
            peer.name in leaders and peer.answered and peer.role == "replica"
            for peer in self.race.peers
        )

    def peers_are_fresh(self, now: Instant) -> bool:
        return now < self.peers_are_fresh_until


class Informed(Election):
    """The state once the settings, the DCS contents and the PostgreSQL status are known.

    This class only narrows the types, and has no instances.
    """

    __slots__ = ()

    settings: Settings
    cluster: ClusterView
    postgres: PostgresStatus


def is_informed(state: Election) -> TypeGuard[Informed]:
    return (
        state.settings is not None
        and state.cluster is not None
        and state.postgres is not None
        and state.phase != "unknown"
    )
