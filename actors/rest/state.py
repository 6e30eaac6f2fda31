"""What the `rest` actor knows: this member, the cluster, and who waits for an answer."""

from dataclasses import field
from typing import Literal

from regnal.actors.known.lease import OwnLease
from regnal.actors.known.lease_margins import step_down_lead
from regnal.actors.known.own_member import OwnMember
from regnal.messages.base import (
    LSN,
    Instant,
    JsonText,
    MemberName,
    RequestId,
    WallTime,
)
from regnal.messages.frozen import frozen
from regnal.messages.status import StatusSnapshot

MAXIMUM_PENDING = 100
"""Requests that wait at once; a person or a script has a few."""


@frozen
class ConfigWrite:
    """`PATCH` or `PUT /config`: the store has been asked."""

    request: RequestId
    document: JsonText
    """What is to be written."""

    method: Literal["PATCH", "PUT"]
    patch: JsonText = "{}"
    """What `PATCH` changes."""

    is_reading: bool = False
    """Whether the store is read first: we may know an older configuration."""

    refused: int = 0
    """How often somebody else was quicker."""

    kind: Literal["config_write"] = "config_write"


@frozen
class RestartUnderWay:
    """`POST /restart`: PostgreSQL restarts."""

    request: RequestId
    kind: Literal["restart_under_way"] = "restart_under_way"


@frozen
class ReinitializeAsked:
    """`POST /reinitialize`: it has not begun yet."""

    request: RequestId
    kind: Literal["reinitialize_asked"] = "reinitialize_asked"


@frozen
class SwitchoverCancelled:
    """`DELETE /switchover`: the store has been asked."""

    request: RequestId
    kind: Literal["switchover_cancelled"] = "switchover_cancelled"


@frozen
class StatusWanted:
    """`GET /patroni?now`: PostgreSQL is being looked at."""

    request: RequestId
    kind: Literal["status_wanted"] = "status_wanted"


@frozen
class CandidatesWanted:
    """`GET /candidates`: the members are being asked."""

    request: RequestId
    kind: Literal["candidates_wanted"] = "candidates_wanted"


@frozen
class LeaderChange:
    """`POST /switchover` or `/failover`, as far as it has come."""

    request: RequestId
    action: Literal["switchover", "failover"]
    leader: MemberName | None
    """Who must be leader now; None: anybody or nobody (a failover)."""

    candidate: MemberName | None
    """None: the best."""

    scheduled_at: WallTime | None
    """ISO 8601; None: now."""

    stage: Literal["probing", "writing", "waiting"]
    former: MemberName | None
    """Who was leader when it was asked for; None: nobody."""

    seen: bool = False
    """Whether our failover key was in a view of the cluster since it was written."""

    kind: Literal["leader_change"] = "leader_change"


Pending = (
    ConfigWrite
    | RestartUnderWay
    | ReinitializeAsked
    | SwitchoverCancelled
    | StatusWanted
    | CandidatesWanted
    | LeaderChange
)


@frozen
class RestartFilters:
    """When a restart is wanted; None and False: in any case."""

    role: str | None = None
    postgres_version: str | None = None
    """Only a server older than this, as the person wrote it."""

    restart_pending: bool = False


@frozen
class ScheduledRestart:
    """The one restart that this member keeps for later (SCHED-04)."""

    at: WallTime
    due_us: int
    """`at` in microseconds since 1970."""

    filters: RestartFilters
    timeout: float | None
    """Seconds; None: primary_start_timeout."""

    postmaster_started_at: WallTime | None
    """Of the postmaster that is meant: another one has been restarted already."""


@frozen
class Documents:
    """Bodies that are made anew only when what they show has changed."""

    status: JsonText = "{}"
    metrics: JsonText = "{}"
    cluster: JsonText = '{"members": []}'
    cluster_is_known: bool = False
    """Whether `cluster` tells who leads."""

    history: JsonText = "[]"
    failsafe: JsonText | None = None
    config: JsonText | None = None


@frozen
class Rest(OwnMember):
    """Everything that the REST API shows or depends on."""

    store_known: bool = False
    """Whether the store has answered, and not been silent too long since."""

    served_lease: OwnLease = field(default_factory=OwnLease)
    """As the API goes by it: until it ends, also when the key is gone and nobody's."""

    stored_lsn: LSN | None = None
    """The leader's position by the store, as it was known when our own was observed: a
    newer one would show a lag that there is not.  None: not observed since there was one."""

    failsafe_active: bool = False
    """Whether members keep the primary without the store (P-FSAFE-10)."""

    failsafe_until: Instant = 0.0
    """When that ends, unless it is heard of again."""

    watchdog_failed: bool = False
    """Whether what takes writes here could not be ended with the lease; of the peer's
    words the nearest, and by it other members pass over us."""

    heartbeat_at: Instant = 0.0
    dcs_last_seen: int = 0
    """Unix time in seconds; 0: never."""

    scheduled: ScheduledRestart | None = None
    pending: tuple[Pending, ...] = ()
    documents: Documents = field(default_factory=Documents)
    published: StatusSnapshot | None = None

    @property
    def accepts_writes(self) -> bool:
        """PostgreSQL runs out of recovery as far as known, and will go on."""
        return (
            self.role == "primary"
            and self.phase not in ("stopping", "stopped", "restarting", "starting")
            and not self.demoting
            and self.clients_miss is None
            and self.postgres is not None
            and self.postgres.process in ("accepting", "unresponsive")
        )

    @property
    def optime(self) -> LSN:
        """The leader's position, as the store has it; 0: not known."""
        status = self.cluster.status if self.cluster is not None else None
        return status.optime if status is not None else 0

    @property
    def lease_until(self) -> Instant:
        """End of our lease, prolonged by failsafe mode; 0: we have none."""
        return (self.served_lease.until or 0.0) if self.served_lease.is_ours else 0.0

    @property
    def leader_until(self) -> Instant:
        """Until when we may say that we lead; 0: we may not (REST-26).

        Where writes end with the lease that is when we must begin to stop: whoever
        asks later, while we may be stuck, must not be sent here (law 6).
        """
        settings = self.settings
        if self.demoting or self.lease_until == 0:
            return 0.0
        if settings is None or settings.paused or settings.is_standby_cluster:
            return self.lease_until
        lead = step_down_lead(settings, self.watchdog_timeout, self.served_lease.ttl)
        return self.lease_until - lead

    def leads(self, now: Instant) -> bool:
        return now < self.leader_until

    def knows_who_leads(self, now: Instant) -> bool:
        """Whether the last view still tells it: the store answers, or the leader goes on
        without it."""
        goes_on = self.leads(now) or self.failsafe_active or self.paused
        return self.cluster is not None and (self.store_known or goes_on)

    def serves_writes(self, now: Instant) -> bool:
        """Whether `GET /primary` may say yes (law 6)."""
        standby = self.settings is None or self.settings.is_standby_cluster
        return self.leads(now) and self.accepts_writes and not standby

    def waiting(self, request: str | None) -> Pending | None:
        """Who waits under this id; None: nobody, or not a request of ours."""
        if request is None:
            return None
        for pending in self.pending:
            if pending.request == request:
                return pending
        return None
