"""The state of the incidents actor."""

from dataclasses import field

from regnal.actors.facts import Facts
from regnal.actors.incidents.history import IncidentHistory
from regnal.actors.shared.wall_time import format_iso_time
from regnal.messages.base import Instant, MemberName, Seconds, WallTime
from regnal.messages.cluster import (
    ClusterView,
    FailoverRequest,
    LeaderView,
)
from regnal.messages.envelope import MessageId
from regnal.messages.frozen import frozen
from regnal.messages.incidents import (
    IncidentName,
    IncidentType,
    OwnTerm,
)
from regnal.messages.requests import AcknowledgementRequested
from regnal.messages.restore import RestoreRecord
from regnal.messages.terms import TermTracker

LATEST_US = 253_402_300_799_000_000.0
"""The last second of the year 9999, in microseconds since the Unix epoch."""

DEFAULT_LOOP_WAIT: Seconds = 10.0
"""The default `loop_wait`, used until the settings are known."""

BLOCKED_COMMITS_LIMIT: Seconds = 5.0
"""Time for which commits must be blocked to open an incident. A promotion or the restart of
a standby usually blocks them for less.
"""


@frozen
class LastLeaderKey:
    """The leader key as last seen with a holder."""

    leader: LeaderView
    request: FailoverRequest | None
    """The `failover` key at that time. It may have been cleared with the leader change."""

    left_at: Instant | None = None
    """Time at which the local journal ended, if the key was recovered from the journal."""

    is_restoring: bool = False
    """True if a restore of the cluster has been in progress since that time."""


@frozen
class IncidentTrigger:
    """A local event, reported by the current message, that can open an incident."""

    what: IncidentType
    text: str
    lasted: Seconds = 0.0
    """How long the event had lasted when it was detected."""

    name: IncidentName | None = None
    """The ID of the incident, or None if it is derived from the message."""


@frozen
class MessageContext:
    """Data derived from the current message, which is discarded at the end of the step."""

    id: MessageId
    wall_us: int
    happening: IncidentTrigger | None = None
    request: AcknowledgementRequested | None = None
    recalled: bool = False
    resumed_at: Instant | None = None
    """The value of `Incidents.resumed_at` before the message. When the history is
    recalled, it is the corresponding time in the previous daemon run.
    """

    ended_unasked: bool = False
    """True if the message reports an unexpected exit of PostgreSQL, in any role."""

    is_stopping: bool = False
    """True if the message reports that the daemon begins to stop PostgreSQL."""

    was_promoted_outside: bool = False
    """True if the message reports a promotion that the daemon did not perform."""

    former: LastLeaderKey | None = None
    """The previous term's leader key, if the message shows that a new term has started."""

    gone_at: Instant | None = None
    """Time since which there was no leader before the new term, or None if there was no
    gap.
    """

    accepted_restore: RestoreRecord | None = None
    """The restore that the message shows to have been accepted just now, or None."""

    back: tuple[MemberName, ...] = ()
    """Members that stream now and did not in the previous DCS snapshot."""

    def wall_before(self, seconds: Seconds) -> WallTime:
        """Return the wall-clock time `seconds` seconds before the message, clamped to a
        valid date.
        """
        then = min(max(self.wall_us - seconds * 1e6, 0.0), LATEST_US)
        return format_iso_time(int(then))


@frozen
class PendingExplanation:
    """An explanation that is in progress or waiting to be retried."""

    incident: IncidentName
    attempt: int
    retry_at: Instant | None = None
    """Time of the next attempt, or None while one is in progress."""


@frozen
class Incidents(Facts):
    """State of the incidents actor: known incidents and the current health of the
    cluster.
    """

    memory: IncidentHistory = field(default_factory=IncidentHistory)
    reigns: TermTracker = field(default_factory=TermTracker)
    request: FailoverRequest | None = None
    """The `failover` key in the last snapshot that had a leader."""

    is_restoring: bool = False
    """True if that snapshot or a later one has shown a restore in progress."""

    left_at: Instant | None = None
    """Time at which the local journal ended, if the last leader key was recovered from
    it.
    """

    gone_told: bool = False
    """True if an incident has already been opened for the missing leader key."""

    released_term: OwnTerm | None = None
    """The term that ended with the previous run's shutdown, until the DCS has been read."""

    stepped_down_at: Instant | None = None
    """Time at which the daemon stopped its primary unplanned, until any member leads again."""

    left_primary_at: Instant | None = None
    """Time at which the previous run ended while it led with a running primary, until both
    PostgreSQL and the DCS have been observed.
    """

    upgrading_since: Instant | None = None
    """Time since which the primary is stopped for an upgrade, until any member leads again."""

    left_stopped_at: Instant | None = None
    """Like `left_primary_at`, if the journal does not show that the primary was running."""

    handed_over: bool = False
    """True if this member handed the leader key over at the end of its last term."""

    was_primary: bool = False
    """True if the current or most recent PostgreSQL server was a primary."""

    is_unresponsive: bool = False
    """True while the local primary is running but does not serve clients."""

    has_replicated: bool = False
    """True once the local server has followed a leader or has had a synchronous standby."""

    blocked_since: Instant | None = None
    """Time since which `blocks_commits` has been true, or None if it is false.

    The actor does not handle every poll of PostgreSQL. It notices a change in the next DCS
    snapshot, which follows at once because the member publishes its standby names.
    """

    unblocked_at: Instant | None = None
    """Time at which `blocks_commits` last became false."""

    resumed_at: Instant | None = None
    """Time at which the local primary last began to accept writes, or None if it has
    exited, hung, been fenced or become a standby since then.
    """

    silent_since: Instant | None = None
    """Time of the last DCS response before the current outage, or None if it is
    reachable.
    """

    store_told: bool = False
    """True if an incident has already been opened for the current DCS outage."""

    well_since: Instant | None = None
    """Time since which the cluster has been healthy, or None if it is not."""

    unexplained: tuple[IncidentName, ...] = ()
    """Settled incidents that this member has yet to explain, in order."""

    explaining: PendingExplanation | None = None
    held: IncidentName | None = None
    """The incident for which the election actor was asked to suspend automatic failover."""

    held_until: Instant | None = None
    barred: IncidentName | None = None
    """The incident for which the election actor was notified that this member is
    ineligible.
    """

    wake_at: Instant | None = None
    """Time for which the actor's wakeup timer is set."""

    hearing: MessageContext | None = None

    @property
    def loop_wait(self) -> Seconds:
        settings = self.settings
        return settings.loop_wait if settings else DEFAULT_LOOP_WAIT

    @property
    def leader(self) -> MemberName | None:
        """Return the current leader according to `reigns`, which ignores late
        snapshots.
        """
        key = self.reigns.key
        is_led = self.cluster is not None and self.reigns.is_led
        return key.name if key is not None and is_led else None

    @property
    def key(self) -> LastLeaderKey | None:
        """Return the last leader key that was seen, or None if there has been none."""
        key = self.reigns.key
        return (
            None
            if key is None
            else LastLeaderKey(key, self.request, self.left_at, self.is_restoring)
        )

    @property
    def is_leader(self) -> bool:
        return self.leader == self.member and self.store_lost_at is None

    @property
    def context(self) -> MessageContext:
        assert self.hearing is not None
        return self.hearing

    @property
    def is_healthy(self) -> bool:
        """Return True if the cluster has a leader and the local PostgreSQL is healthy
        in its role.
        """
        cluster = self.cluster
        if cluster is None or self.store_lost_at is not None or not self.leader:
            return False
        if self.runs == "absent" or self.is_unresponsive:
            return False
        if self.leader == self.member:
            standby = self.settings is not None and self.settings.is_standby_cluster
            return self.phase == ("standby" if standby else "primary")
        return (
            self.phase == "standby"
            and _is_leader_healthy(cluster)
            and self._is_streaming
        )

    @property
    def open_blocked_commits_at(self) -> Instant | None:
        """Return the time at which the blocked commits become an incident, or None.

        A new cluster that waits for its first standby has no incident.
        """
        since = self.blocked_since
        if since is None or not self.has_replicated or self.memory.blocked_commits:
            return None
        return since + BLOCKED_COMMITS_LIMIT

    @property
    def settle_blocked_commits_at(self) -> Instant | None:
        """Return the time at which the incident of blocked commits settles, or None."""
        since = self.well_since
        if since is None or self.blocks_commits or not self.memory.blocked_commits:
            return None
        return max(since, self.unblocked_at or since) + self.loop_wait

    @property
    def _is_streaming(self) -> bool:
        own = self.cluster.member(self.member) if self.cluster else None
        if own is None:
            return False
        return own.replication_state == "streaming" or own.tags.nostream


def _is_leader_healthy(cluster: ClusterView) -> bool:
    leader = cluster.leader_member
    if leader is None:
        return False
    return leader.is_running and leader.role in ("primary", "standby_leader")
