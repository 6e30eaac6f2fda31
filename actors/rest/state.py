"""The `rest` actor's state: this member, the cluster and the pending requests."""

from dataclasses import field
from typing import Literal

from regnal.actors.shared.lease import OwnLease
from regnal.actors.shared.lease_margins import step_down_margin
from regnal.actors.shared.member_status import MemberStatus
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
"""Limit on concurrently pending requests, far above what a user or script needs."""


@frozen
class ConfigWrite:
    """A `PATCH` or `PUT /config` request that is waiting for the DCS."""

    request: RequestId
    document: JsonText
    """The complete configuration to write."""

    method: Literal["PATCH", "PUT"]
    patch: JsonText = "{}"
    """The body of the `PATCH` request."""

    is_reading: bool = False
    """True while waiting for a DCS read, because the known configuration may be
    outdated.
    """

    refused: int = 0
    """Number of attempts that failed because of a concurrent write."""

    by: str = ""
    """The caller, as the record of the change's author names it."""

    kind: Literal["config_write"] = "config_write"


@frozen
class PendingRestartRequest:
    """A `POST /restart` request that is waiting for the restart to finish."""

    request: RequestId
    kind: Literal["restart_under_way"] = "restart_under_way"


@frozen
class PendingReinitializeRequest:
    """A `POST /reinitialize` request that is waiting for the reinitialization to start."""

    request: RequestId
    kind: Literal["reinitialize_asked"] = "reinitialize_asked"


@frozen
class PendingSwitchoverCancel:
    """A `DELETE /switchover` request that is waiting for the DCS."""

    request: RequestId
    kind: Literal["switchover_cancelled"] = "switchover_cancelled"


@frozen
class PendingStatusRequest:
    """A `GET /patroni?now` request that is waiting for a poll of PostgreSQL."""

    request: RequestId
    kind: Literal["status_wanted"] = "status_wanted"


@frozen
class PendingCandidatesRequest:
    """A `GET /candidates` request that is waiting for the members' responses."""

    request: RequestId
    kind: Literal["candidates_wanted"] = "candidates_wanted"


@frozen
class LeaderChange:
    """A `POST /switchover` or `/failover` request in progress."""

    request: RequestId
    action: Literal["switchover", "failover"]
    leader: MemberName | None
    """The member that must be the current leader, or None for a failover."""

    candidate: MemberName | None
    """The requested new leader, or None to choose the best candidate."""

    scheduled_at: WallTime | None
    """The scheduled time in ISO 8601 format, or None for an immediate change."""

    stage: Literal["probing", "writing", "waiting"]
    former: MemberName | None
    """The leader at the time of the request, or None if there was none."""

    seen: bool = False
    """True once a DCS snapshot has shown the `failover` key after it was written."""

    kind: Literal["leader_change"] = "leader_change"


Pending = (
    ConfigWrite
    | PendingRestartRequest
    | PendingReinitializeRequest
    | PendingSwitchoverCancel
    | PendingStatusRequest
    | PendingCandidatesRequest
    | LeaderChange
)


@frozen
class RestartFilters:
    """The conditions of a restart request. None or False means no condition."""

    role: str | None = None
    postgres_version: str | None = None
    """Restart only if the server is older than this version, given as in the request."""

    restart_pending: bool = False


@frozen
class ScheduledRestart:
    """This member's scheduled restart, of which there is at most one (SCHED-04)."""

    at: WallTime
    due_us: int
    """The scheduled time in microseconds since the Unix epoch."""

    filters: RestartFilters
    timeout: float | None
    """Restart timeout in seconds, or None for `primary_start_timeout`."""

    postmaster_started_at: WallTime | None
    """Start time of the postmaster to restart. If that changes, the restart is dropped."""


@frozen
class Reinitialization:
    """The progress of a reinitialization that was requested and has started."""

    state: Literal["running", "completed", "failed"]
    error: str | None = None
    """The reason for the failure, or None in the other states."""


@frozen
class Documents:
    """Cached response bodies, which are rebuilt only when their inputs change."""

    status: JsonText = "{}"
    metrics: JsonText = "{}"
    cluster: JsonText = '{"members": []}'
    cluster_is_known: bool = False
    """True if `cluster` includes the leader and the member states."""

    history: JsonText = "[]"
    failsafe: JsonText | None = None
    config: JsonText | None = None


@frozen
class RestState(MemberStatus):
    """State of the `rest` actor: everything that the REST API serves or depends on."""

    store_known: bool = False
    """True if the DCS has responded and has not been unresponsive for too long since."""

    served_lease: OwnLease = field(default_factory=OwnLease)
    """The lease as the API treats it: valid until it expires, even if the key was
    deleted.
    """

    awaits_claim: bool = False
    """True from the start of `served_lease` until the term is claimed. A restored DCS can grant
    the lease to a replaced primary.
    """

    stored_lsn: LSN | None = None
    """The leader's LSN in the DCS at the time of the last local observation.

    A newer value would overstate the lag. None if no observation was made since the DCS
    has had a value.
    """

    failsafe_active: bool = False
    """True if the members keep the primary running without the DCS (P-FSAFE-10)."""

    failsafe_until: Instant = 0.0
    """Time at which failsafe mode ends unless it is extended."""

    watchdog_failed: bool = False
    """True if fencing has failed, so that other members do not elect this one.

    The name is that of the closest Patroni field; it also covers the guard.
    """

    heartbeat_at: Instant = 0.0
    dcs_last_seen: int = 0
    """Unix time in seconds of the last DCS response, or 0 if there was none."""

    reinitialization: Reinitialization | None = None
    """The last reinitialization since the daemon started, or None if there was none."""

    scheduled: ScheduledRestart | None = None
    pending: tuple[Pending, ...] = ()
    documents: Documents = field(default_factory=Documents)
    published: StatusSnapshot | None = None

    @property
    def is_unusable(self) -> bool:
        """Return True if the health checks must fail although the server runs.

        A load balancer then ends the server's sessions. Those of a primary have no other server
        to go to, so a refusal of new ones counts only if the open ones cannot work either.
        """
        if self.clients_miss is not None:
            return True
        if self.role == "primary":
            return self.obstacle == "data_directory"
        return self.refuses_every_client

    @property
    def accepts_writes(self) -> bool:
        """Return True if PostgreSQL is a running primary that is not hung or being
        stopped.
        """
        return (
            self.role == "primary"
            and self.phase
            not in ("stopping", "stopped", "restarting", "starting", "upgrading")
            and not self.demoting
            and not self.is_unusable
            and self.postgres is not None
            and self.postgres.process in ("accepting", "unresponsive")
        )

    @property
    def has_dcs_lost_data(self) -> bool:
        return self.dcs_memory.lost_at is not None

    @property
    def trusted_sync_revision(self) -> int | None:
        """Return the revision of the last trusted `sync` key, or None if it has no
        numeric one.
        """
        sync = self.dcs_memory.past.sync if self.dcs_memory.past else None
        if sync is None or sync.leader is None or not isinstance(sync.revision, int):
            return None
        return sync.revision

    @property
    def optime(self) -> LSN:
        """Return the leader's LSN according to the DCS, or 0 if it is unknown."""
        status = self.cluster.status if self.cluster is not None else None
        return status.optime if status is not None else 0

    @property
    def lease_until(self) -> Instant:
        """Return the lease expiry, including failsafe extensions, or 0 without the
        lease.
        """
        return (self.served_lease.until or 0.0) if self.served_lease.is_held else 0.0

    @property
    def leader_until(self) -> Instant:
        """Return the time until which the API may report this member as leader, or 0
        (REST-26).

        If writes depend on the lease, this is the demotion deadline. Later health
        checks must fail even if the actors are stuck (invariant 6).
        """
        settings = self.settings
        if self.demoting or self.awaits_claim or self.lease_until == 0:
            return 0.0
        if settings is None or settings.paused or settings.is_standby_cluster:
            return self.lease_until
        margin = step_down_margin(
            settings, self.watchdog_timeout, self.served_lease.ttl
        )
        return self.lease_until - margin

    def is_leader(self, now: Instant) -> bool:
        return now < self.leader_until

    def is_leader_known(self, now: Instant) -> bool:
        """Return True if the last DCS snapshot can still be trusted to name the leader.

        That holds while the DCS responds or the leader continues without it.
        """
        continues = self.is_leader(now) or self.failsafe_active or self.paused
        return self.cluster is not None and (self.store_known or continues)

    def serves_writes(self, now: Instant) -> bool:
        """Return True if `GET /primary` may respond with 200 (invariant 6)."""
        standby = self.settings is None or self.settings.is_standby_cluster
        return self.is_leader(now) and self.accepts_writes and not standby

    def find_pending(self, request: str | None) -> Pending | None:
        """Return the pending request with this ID, or None."""
        if request is None:
            return None
        for pending in self.pending:
            if pending.request == request:
                return pending
        return None
