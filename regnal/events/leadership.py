"""Public events about changes of leader."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import LSN, Bytes, MemberName, Seconds, Timeline, WallTime


class LeaderElected(Event):
    """A member has acquired the leader key; it can be the previous leader. Its PostgreSQL might
    not accept writes until `postgres.promoted` follows.
    """

    name: ClassVar[EventName] = "leader.elected"
    of_cluster: ClassVar[bool] = True
    leader: MemberName
    previous: MemberName | None = None
    """The last observed leader, or null if none was observed."""

    conn_url: str | None = None
    """Connection URL of the leader's PostgreSQL, without a password, or null if
    unknown.
    """

    revision: str | None = None
    """The DCS revision of the leader key, which identifies this leadership term."""

    def subject_member(self) -> MemberName:
        return self.leader


class LeaderSuspected(Event):
    """This standby has lost contact with the leader, whose key still exists, or has seen it
    report a hang. The leader might have failed, or only this standby might be disconnected.
    A planned restart is not reported.
    """

    name: ClassVar[EventName] = "leader.suspected"
    leader: MemberName
    revision: str
    """The revision of the leader key. If the term ends, the incident is
    `reign-REVISION`.
    """

    symptom: str
    """`replication_ended`, `heartbeat_timeout`, or `postgres_exited` or
    `postgres_unresponsive` if the leader reported that.
    """

    def subject_member(self) -> MemberName:
        return self.leader


class LeaderRecovered(Event):
    """This standby is in contact again with the leader that it suspected."""

    name: ClassVar[EventName] = "leader.recovered"
    leader: MemberName
    revision: str
    suspected_seconds: Seconds
    """Time since the first symptom."""

    def subject_member(self) -> MemberName:
        return self.leader


class LeaderLost(Event):
    """No member holds the leader key any longer."""

    name: ClassVar[EventName] = "leader.lost"
    of_cluster: ClassVar[bool] = True
    previous: MemberName
    revision: str | None = None
    """The last observed revision of the leader key."""

    def subject_member(self) -> MemberName:
        return self.previous


class FailoverStarted(Event):
    """A leadership term ended unexpectedly. This can be up to `ttl` after the failure,
    which `leader.suspected` reports earlier.
    """

    name: ClassVar[EventName] = "failover.started"
    of_cluster: ClassVar[bool] = True
    incident: str
    """The incident ID, for `regnal explain -i`."""

    former: MemberName
    began: WallTime
    text: str
    """A one-sentence description of what was observed."""

    def subject_member(self) -> MemberName:
        return self.former


class _LeadershipMoved(Event):
    incident: str
    """The incident ID of the change, for `regnal explain -i`."""

    former: MemberName
    leader: MemberName
    conn_url: str | None = None
    timeline: Timeline
    """The new timeline."""

    lsn: LSN
    """The LSN at which the new timeline starts."""

    leaderless_seconds: Seconds | None = None
    """Time from the end of the previous term, as this member observed it, to the start
    of the new one. It excludes the time for which the key of a failed leader remained.
    """

    promoted_after_seconds: Seconds
    """Time from the end of the previous term until the new leader's PostgreSQL accepted
    writes.
    """

    unreceived_wal_bytes: Bytes | None = None
    """Number of bytes by which the former leader's last published LSN exceeds the
    promotion LSN. 0 if the new leader has all published WAL, or null if unknown.
    """

    commits_held: bool = False
    """True if commits wait for the first synchronous standby, until `commits.released`."""

    def subject_member(self) -> MemberName:
        return self.leader


class FailoverCompleted(_LeadershipMoved):
    """A failover is complete, and the new leader accepts writes. The new leader reports this.
    If it may have missed the start, the other members do, without measuring the outage.
    """

    name: ClassVar[EventName] = "failover.completed"
    of_cluster: ClassVar[bool] = True
    change: str
    """`automatic` if the members elected the new leader, or `manual` if an
    administrator chose it.
    """

    outage_seconds: Seconds | None = None
    """Time from the first symptom that the new leader observed until its PostgreSQL
    accepted writes. Null if it observed no symptom, had not seen the former leader work
    before the symptom, or if that leader kept running after it. A hang that the leader could not
    publish has no symptom, and is not included. If `commits_held` is true,
    `commits.released` has the full outage.
    """

    symptom: str | None = None
    """The symptom from which `outage_seconds` is measured, as in `leader.suspected`."""


class CommitsReleased(Event):
    """The new leader's commits no longer wait for its first synchronous standby. This
    follows a completed failover or switchover that had `commits_held`.
    """

    name: ClassVar[EventName] = "commits.released"
    of_cluster: ClassVar[bool] = True
    incident: str
    leader: MemberName
    held_seconds: Seconds
    """Time from the promotion until the release."""

    outage_seconds: Seconds | None = None
    """Time without an acknowledged commit: the `outage_seconds` of `failover.completed` or
    `switchover.completed`, extended until the release. Null if it was null there.
    """

    def subject_member(self) -> MemberName:
        return self.leader


class FailoverAverted(Event):
    """The former leader is the leader again, and no other member replaced it."""

    name: ClassVar[EventName] = "failover.averted"
    of_cluster: ClassVar[bool] = True
    incident: str
    leader: MemberName

    def subject_member(self) -> MemberName:
        return self.leader


class SwitchoverCompleted(_LeadershipMoved):
    """A requested switchover is complete, and the new leader accepts writes. Only the
    new leader observes this event.
    """

    name: ClassVar[EventName] = "switchover.completed"
    of_cluster: ClassVar[bool] = True
    outage_seconds: Seconds | None = None
    """Time from the first sign that the former leader was stopping until the new leader's
    PostgreSQL accepted writes. Null if the new leader observed no such sign. If
    `commits_held` is true, `commits.released` has the full outage.
    """
