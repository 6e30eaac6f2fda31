"""What election knows: one immutable view on which its rules look."""

from dataclasses import field

from regnal.actors.election.knowledge import (
    Creation,
    Failsafe,
    Failure,
    Fencing,
    Following,
    Lease,
    Leaving,
    Policy,
    Race,
    Reading,
    Requests,
    Service,
    Shutdown,
    Takeover,
)
from regnal.actors.facts import Facts
from regnal.actors.known.candidates import running_primary
from regnal.actors.known.cluster_memory import Memory
from regnal.actors.known.lease_margins import step_down_lead
from regnal.actors.known.restores import Restore, restore_of
from regnal.actors.known.standby_clusters import is_of_a_standby_cluster
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView, MemberView, Revision
from regnal.messages.frozen import frozen
from regnal.messages.operations import Phase
from regnal.messages.postgres import ControlData

PROMOTION_RESERVE = 2.0
"""Seconds of lease that must be left beyond the margin before a promotion."""

PROBE_FRESH_FOR = 3.0
"""Seconds for which the answers of other members count in a race.  Once the
primary is gone, positions only settle."""

PRIMARY_FRESH_FOR = 0.25
"""The same for the answer of a member that runs as primary without the key."""

STREAM_WITHIN = 3.0
"""Seconds in which a standby that was told to follow should stream; then its
history is compared with the leader's."""

LOOK_EVERY = 0.25
"""Seconds between two looks at a standby that is about to stream."""

COUNTED_WITHIN = 2.0
"""Seconds in which the incidents actor counts an unasked end; it takes a moment.  An actor
that is broken must not keep a primary down."""

TO_FOLLOW = ("follow_leader", "clone_member", "reinitialize_member")
"""Kinds of the intents that start PostgreSQL as a standby."""

WRITABLE_PHASES: tuple[Phase, ...] = ("primary", "promoting", "checkpointing")


@frozen
class Election(Facts):
    """The cluster, our PostgreSQL, our lease and what was asked for."""

    cluster: ClusterView | None = None
    """What the store has lost of it is as we remember it."""

    memory: Memory = field(default_factory=Memory)
    known_members: tuple[MemberView, ...] = ()
    """Members as last seen, those included whose key went with the leader's."""

    control: ControlData | None = None
    shutdown_lsn: int | None = None
    """Of the shutdown checkpoint, once pg_control shows a clean stop."""

    busy: str | None = None
    """`kind` of the intent that the supervisor carries out."""

    starting_since: Instant | None = None
    """When we began to start the primary again; None: PostgreSQL has run since."""

    stepping_down: bool = False
    """Whether PostgreSQL was told to stop at once, and has not stopped yet."""

    last_lsn: int | None = None
    """Our position when PostgreSQL was last seen as a healthy primary."""

    observed_at: Instant = float("-inf")
    """When PostgreSQL was last observed."""

    heartbeat_at: Instant | None = None
    """When the heartbeat is due next; None: it was not begun."""

    wake_at: Instant | None = None
    """What our timer is set to."""

    lease: Lease = field(default_factory=Lease)
    """Who asks the store knows more of it than others do."""

    failsafe: Failsafe = field(default_factory=Failsafe)
    race: Race = field(default_factory=Race)
    takeover: Takeover = field(default_factory=Takeover)
    requests: Requests = field(default_factory=Requests)
    reading: Reading = field(default_factory=Reading)
    shutdown: Shutdown = field(default_factory=Shutdown)
    leaving: Leaving = field(default_factory=Leaving)
    creation: Creation = field(default_factory=Creation)
    fencing: Fencing = field(default_factory=Fencing)
    service: Service = field(default_factory=Service)
    following: Following = field(default_factory=Following)
    policy: Policy = field(default_factory=Policy)
    failed: Failure = field(default_factory=Failure)

    @property
    def is_informed(self) -> bool:
        """Whether settings, store and PostgreSQL are known."""
        return (
            self.settings is not None
            and self.cluster is not None
            and self.postgres is not None
            and self.phase != "unknown"
        )

    @property
    def is_writable(self) -> bool:
        """Whether PostgreSQL takes writes, or is about to."""
        if self.phase in WRITABLE_PHASES:
            return True
        # What starts to follow is in recovery; its last observation may be of before.
        restarting = (
            self.phase in ("starting", "restarting") and self.busy not in TO_FOLLOW
        )
        return restarting and (
            self.busy == "start_as_primary"
            or (self.postgres is not None and self.postgres.is_primary)
        )

    @property
    def is_standby(self) -> bool:
        """Whether PostgreSQL runs as a standby that could be promoted now."""
        return (
            self.phase in ("standby", "following", "checking")
            and self.busy in (None, "follow_leader")
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.postgres.is_standby
            and self.service.misses is None
        )

    @property
    def is_standby_cluster(self) -> bool:
        """Whether none of our members may take writes.  Until it is in force a new
        configuration counts, too: it may have been written while we were away."""
        if self.settings is not None and self.settings.is_standby_cluster:
            return True
        config = self.cluster.config if self.cluster is not None else None
        return is_of_a_standby_cluster(config)

    @property
    def restore(self) -> Restore | None:
        """Of the whole cluster, the last that there was; None: there was none.

        Where the store has lost its configuration, that in force says which data are old; but
        who is to accept or undo a restore cannot say so any more, and the cluster goes on with
        what it has.
        """
        stored = self.cluster.config if self.cluster is not None else None
        if stored is not None:
            return restore_of(stored)
        known = restore_of(self.reading.dynamic)
        return known if known is not None and known.is_accepted else None

    @property
    def leading_phase(self) -> Phase:
        """Where PostgreSQL is if this member leads and all is well."""
        return "standby" if self.is_standby_cluster else "primary"

    @property
    def is_running(self) -> bool:
        return self.phase in ("primary", "standby", "following", "checkpointing")

    @property
    def has_lease(self) -> bool:
        return self.lease.until is not None

    @property
    def may_be_told_late(self) -> bool:
        """Whether the lease is ours though the view does not show it yet."""
        return self.has_lease and self.lease.is_unseen

    def has_promised(self, now: Instant) -> bool:
        """Whether a primary may go on without a store because we let it.

        After a start every member that the primary must ask has to say that it is not
        that primary, or the longest time of a promise has to pass.
        """
        if self.failsafe.promised_until is None or now >= self.failsafe.promised_until:
            return False
        if self.failsafe.promise_is_known or self.cluster is None:
            return True
        answered = {peer.name for peer in self.race.peers if peer.answered}
        listed = [member.name for member in self.cluster.failsafe or ()]
        listed += [member.name for member in self.known_members]
        return any(n not in answered for n in listed if n != self.member)

    @property
    def margin(self) -> float:
        """Seconds before the end of the lease at which a primary steps down."""
        assert self.settings is not None
        return step_down_lead(self.settings, self.watchdog_timeout, self.lease.ttl)

    @property
    def last_moment(self) -> Instant | None:
        """When a primary must have begun to stop; None: the lease is not ours."""
        return None if self.lease.until is None else self.lease.until - self.margin

    def lease_left(self, now: Instant) -> float:
        """Seconds; 0 without a lease."""
        return max(0.0, self.lease.until - now) if self.lease.until is not None else 0.0

    def lease_is_safe(self, now: Instant) -> bool:
        """Whether PostgreSQL could still be stopped before the lease ends."""
        return self.lease_left(now) > self.margin

    def awaits_fencing(self, now: Instant) -> bool:
        """Whether the watchdog actor may yet say that fencing stands."""
        if self.fencing.answer != "wanted" or self.fencing.answer_by is None:
            return False
        return now < self.fencing.answer_by

    @property
    def is_barred(self) -> bool:
        """Whether policy forbids that we lead.  In pause there is no policy, and a
        standby cluster has no primary that could crash."""
        if self.policy.barred is None or self.settings is None or self.paused:
            return False
        return not self.settings.is_standby_cluster

    def failover_is_held(self, now: Instant) -> bool:
        """Whether policy forbids that we take over by ourselves: unless we led before,
        or a person asked for us, or for anybody."""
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

    def awaits_the_count(self, now: Instant) -> bool:
        """Whether an unasked end is being counted, of which policy may follow."""
        return (
            self.policy.crashed_at is not None
            and now < self.policy.crashed_at + COUNTED_WITHIN
        )

    @property
    def candidates_stand_by(self) -> bool:
        """Whether another member could lead at once."""
        return bool(self.candidates)

    @property
    def candidates(self) -> tuple[MemberView, ...]:
        """The other members that could lead at once, as far as they published.  Whether
        one streams does not count: it does not from a primary that is down."""
        if self.cluster is None or self.settings is None:
            return ()
        sync = self.cluster.sync if self.settings.is_synchronous else None
        return tuple(
            member
            for member in self.cluster.members
            if member.name != self.member
            and member.is_running
            and member.tags.may_lead
            and not member.barred
            and (sync is None or sync.leader is None or sync.allows(member.name))
        )

    @property
    def request_is_due(self) -> bool:
        """Whether the failover key asks for another leader than us, now.  In pause only
        a named candidate, and nothing that was scheduled (PAUSE-02)."""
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
    def is_outside_the_sync_key(self) -> bool:
        """Whether synchronous mode forbids that we lead (SYNC-01)."""
        if self.cluster is None or self.settings is None:
            return False
        sync = self.cluster.sync if self.settings.is_synchronous else None
        return (
            sync is not None
            and sync.leader is not None
            and not sync.allows(self.member)
        )

    @property
    def sync_revision(self) -> Revision | None:
        """What whoever writes `sync` has to name; None: the store has no such key, though
        we may remember one."""
        if self.memory.lost_at is not None:
            return self.memory.sync_revision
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
        """Until when the answers of the members count.

        A member that said it runs as primary may have stopped since, once the key is
        free: it is asked anew, first soon and then ever later.  So is a leader that answered
        as a standby: it may have been promoted since, and lost the key without knowing.
        """
        asked_at, gone_at = self.race.peers_at, self.race.leader_gone_at
        if gone_at is not None and asked_at < gone_at and self._leader_was_a_standby:
            return gone_at
        if gone_at is None or running_primary(self.race.peers, self.member) is None:
            return asked_at + PROBE_FRESH_FOR
        if asked_at < gone_at:
            return gone_at
        patience = max(PRIMARY_FRESH_FOR, asked_at - gone_at)
        return asked_at + min(patience, PROBE_FRESH_FOR)

    @property
    def _leader_was_a_standby(self) -> bool:
        """When the members were asked last."""
        return any(
            peer.name == self.last_leader and peer.answered and peer.role == "replica"
            for peer in self.race.peers
        )

    def peers_are_fresh(self, now: Instant) -> bool:
        return now < self.peers_are_fresh_until
