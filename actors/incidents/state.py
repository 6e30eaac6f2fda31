"""What the incidents actor knows."""

from dataclasses import field

from regnal.actors.facts import Facts
from regnal.actors.incidents.memory import Memory
from regnal.actors.known.wall_time import iso_text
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
    IncidentWhat,
)
from regnal.messages.reigns import Reigns
from regnal.messages.requests import AcknowledgementRequested

LATEST_US = 253_402_300_799_000_000.0
"""The last second that ISO 8601 has four digits for, in microseconds since 1970."""

HEARTBEAT_BEFORE_SETTINGS: Seconds = 10.0
"""As long as no settings are known; their default."""


@frozen
class Key:
    """The leader key as last seen in somebody's hands."""

    leader: LeaderView
    request: FailoverRequest | None
    """The failover key meanwhile; with the change it may be cleared."""

    left_at: Instant | None = None
    """When our journal ended, if the key is remembered from there."""


@frozen
class Happening:
    """What the message just heard tells of this member."""

    what: IncidentWhat
    text: str
    lasted: Seconds = 0.0
    """For how long it had been going on when it was noticed."""


@frozen
class Hearing:
    """The message just heard: forgotten with the end of the step."""

    id: MessageId
    wall_us: int
    happening: Happening | None = None
    request: AcknowledgementRequested | None = None
    recalled: bool = False
    ended_unasked: bool = False
    """Whether it tells of an unasked end of PostgreSQL, whatever it was."""

    former: Key | None = None
    """Of the reign that it shows to have ended with the beginning of another."""

    gone_at: Instant | None = None
    """Since when nobody had held the key before that; None: there was no such time."""

    back: tuple[MemberName, ...] = ()
    """Members that stream, and did not when the cluster was observed before."""

    def wall_before(self, span: Seconds) -> WallTime:
        """So long before it was heard; negative: after.  Within what can be written."""
        then = min(max(self.wall_us - span * 1e6, 0.0), LATEST_US)
        return iso_text(int(then))


@frozen
class Explaining:
    """The explanation that the bridge works on, or that is to be tried again."""

    incident: IncidentName
    attempt: int
    retry_at: Instant | None = None
    """None: it is under way."""


@frozen
class Incidents(Facts):
    """The memory of incidents, and how cluster and member are just now."""

    memory: Memory = field(default_factory=Memory)
    reigns: Reigns = field(default_factory=Reigns)
    request: FailoverRequest | None = None
    """The failover key when somebody was last seen to lead."""

    left_at: Instant | None = None
    """When our journal ended, if the last key is remembered from there."""

    gone_told: bool = False
    """Whether it is an incident already that nobody holds the key."""

    handed_over: bool = False
    """Whether we gave the key away in order, since we had it last."""

    was_primary: bool = False
    """Whether PostgreSQL, as it runs or ran last, was a primary."""

    silent_since: Instant | None = None
    """When the store answered last; None while it answers."""

    store_told: bool = False
    """Whether that it does not answer is an incident already."""

    well_since: Instant | None = None
    """Since when nothing is wrong; None: something is."""

    unexplained: tuple[IncidentName, ...] = ()
    """Settled while we led; in their order."""

    explaining: Explaining | None = None
    held: IncidentName | None = None
    """By which incident election was told to hold failovers up."""

    held_until: Instant | None = None
    barred: IncidentName | None = None
    """By which incident election was told that we must not lead."""

    wake_at: Instant | None = None
    """What our timer is set to."""

    hearing: Hearing | None = None

    @property
    def heartbeat(self) -> Seconds:
        settings = self.settings
        return settings.loop_wait if settings else HEARTBEAT_BEFORE_SETTINGS

    @property
    def leader(self) -> MemberName | None:
        """By `reigns`, which a view that is late does not change."""
        key = self.reigns.key
        is_led = self.cluster is not None and self.reigns.is_led
        return key.name if key is not None and is_led else None

    @property
    def key(self) -> Key | None:
        """None: nobody was ever seen to lead."""
        key = self.reigns.key
        return None if key is None else Key(key, self.request, self.left_at)

    @property
    def leads(self) -> bool:
        return self.leader == self.member and self.store_lost_at is None

    @property
    def heard(self) -> Hearing:
        assert self.hearing is not None
        return self.hearing

    @property
    def is_well(self) -> bool:
        """Whether somebody leads, and our PostgreSQL is as it should be."""
        cluster = self.cluster
        if cluster is None or self.store_lost_at is not None or not self.leader:
            return False
        if self.runs == "absent":
            return False
        if self.leader == self.member:
            standby = self.settings is not None and self.settings.is_standby_cluster
            return self.phase == ("standby" if standby else "primary")
        return self.phase == "standby" and _leads_well(cluster) and self._streams

    @property
    def _streams(self) -> bool:
        own = self.cluster.member(self.member) if self.cluster else None
        if own is None:
            return False
        return own.replication_state == "streaming" or own.tags.nostream


def _leads_well(cluster: ClusterView) -> bool:
    leader = cluster.leader_member
    if leader is None:
        return False
    return leader.is_running and leader.role in ("primary", "standby_leader")
