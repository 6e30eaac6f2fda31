"""The parts of the election actor's state, one class per subject.

`state.py` combines them, as in `state.lease.until` or `state.race.peers`. Field names are
stored in journals and cannot change. `race` means the leader election.
"""

from typing import Literal

from regnal.actors.shared.lease import OwnLease
from regnal.messages.availability import ClientOperation
from regnal.messages.base import (
    LSN,
    Instant,
    JsonText,
    MemberName,
    RequestId,
    Seconds,
    WallTime,
)
from regnal.messages.cluster import FirstStandbys, Revision
from regnal.messages.frozen import frozen, replace
from regnal.messages.incidents import IncidentName
from regnal.messages.lease import LeaseAction
from regnal.messages.postgres import BootstrapEnd, Upstream, WalSender
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason
from regnal.messages.takeover import TakeoverDue
from regnal.messages.upgrade import (
    UpgradeRecord,
    UpgradeStaged,
    UpgradeTask,
    UpgradeTaskResult,
)


@frozen
class SwitchoverState:
    """A request from the `failover` key that this leader is executing."""

    candidate: MemberName | None
    """The requested successor, or None to choose the best candidate."""

    asked_by_failover: bool
    """True for a manual failover, which unlike a switchover may choose an asynchronous
    member.
    """

    stopping: bool = False
    """True if PostgreSQL has been told to stop for this switchover."""


@frozen
class PendingRestart:
    """A pending request to restart PostgreSQL."""

    request: RequestId | None
    timeout: float | None


@frozen
class FailoverHold:
    """A suspension of automatic failover that the incident policy imposes after a
    failover.
    """

    incident: IncidentName
    leader: MemberName
    """The member that the last failover promoted. It may still reacquire the lease."""

    until: Instant


@frozen
class AwaitedRecord:
    """The end of the former leader's WAL, which this standby may still be receiving."""

    wanted: LSN
    position: LSN
    """The LSN that this standby has reached."""

    since: Instant
    """Time at which the standby reached `position`."""


@frozen
class PendingReinitialize:
    """A pending request to reinitialize this member."""

    request: RequestId
    force: bool
    from_leader: bool
    until: Instant | None = None
    """Time at which the request expires, or None in the state of an earlier release."""

    awaits_sync: bool = False
    """True if the member has asked to be removed from `sync` for this request."""


@frozen
class UnclaimedLease:
    """A lease that this member handed over to a successor that has not claimed `sync`
    yet.

    The `sync` key still names this member as leader, so no member has been promoted
    since.
    """

    to: MemberName
    sync_revision: Revision
    until: Instant
    """Time after which this member may take the lease back."""


@frozen
class LeaseState(OwnLease):
    """The election actor's detailed state of this member's current or former leader
    lease.
    """

    refused: bool = False
    """True if the DCS has definitely rejected this member's claim to the lease."""

    disowned: bool = False
    """True if the DCS reported that this member lost the key, and no snapshot shows
    that yet.

    A snapshot that still names this member is then out of date.
    """

    is_unseen: bool = False
    """True if the DCS granted the lease and no snapshot has arrived since.

    A snapshot that does not name this member is then out of date.
    """

    is_over: bool = False
    """True if the lease has expired and its release has not been sent to the DCS yet."""

    must_lead_by: Instant | None = None
    """Deadline by which a writable PostgreSQL must have a lease or be demoted.

    None if this member holds the lease or PostgreSQL accepts no writes.
    """

    asking: LeaseAction | None = None
    """The lease request that is awaiting a DCS response, or None."""

    answer_by: Instant | None = None
    """Time after which the response to `asking` is considered lost."""

    renewal_failed: bool = False
    """True if the last renewal got no response."""

    renewal_due: bool = False
    """True if the lease must be renewed as soon as no other lease request is pending."""

    handed_to: MemberName | None = None
    handed_at: Instant | None = None
    hand_over_took: Seconds = 0.0
    """Time that the DCS needed to confirm the last handover."""

    own_session: str | None = None
    """The DCS session that owned the leader key directly after this member's handover."""


@frozen
class FailsafeState:
    """State of failsafe mode, in which the members keep a primary running without the
    DCS.
    """

    active: bool = False
    asked: bool = False
    has_failed: bool = False
    """True if a member did not accept the early repetition of an extension. The leader asks
    once more, just before it must stop.
    """

    promised_until: Instant | None = None
    """Time until which this member must not request the lease, because it allowed a
    primary to continue in failsafe mode (P-FSAFE-06).
    """

    promised_at: Instant | None = None
    """The start of that promise, which also lasts for the lease that the primary has published."""

    promise_is_known: bool = True
    """False after daemon startup, when it is unknown whether the previous run allowed a
    primary to continue in failsafe mode.
    """

    is_handed_over: bool = False
    """True if a snapshot since the last grant showed that the leader had handed its key
    to this member.

    That snapshot could be older than the grant. The grant therefore ends only when the
    DCS confirms that the key still names this member: its previous holder has then
    stopped, and no other member has held it since.
    """

    has_requested_takeover: bool = False
    """True if this member has requested an early takeover since the last grant.

    The request may have succeeded although its response was lost.
    """


@frozen
class RaceState:
    """State of the election that replaces a lost leader."""

    probing: bool = False
    peers: tuple[PeerStatus, ...] = ()
    peers_at: Instant = float("-inf")
    looked_for_at: Instant = float("-inf")
    """Time at which the local server was last polled for an election."""

    suspicious_since: Instant | None = None
    """Time since which the leader has been suspected to be down."""

    may_try_at: Instant | None = None
    """Time at which a candidate that is not the best may try to acquire the lease."""

    stand_back_until: Instant = 0.0
    """End of the backoff during which this member leaves the lease to others."""

    awaits_since: Instant | None = None
    """Start of the wait for members that may have more WAL; None if this election has
    not waited.
    """

    pending_claim: str | None = None
    """The request ID of the write to `sync` that claims or gives back a term, until its effect is
    known. None if there is no such write.
    """

    poll_at: Instant | None = None
    """Time of the next poll while waiting for an LSN to settle or a standby to stream."""

    leader_gone_at: Instant | None = None
    """Time at which the leader key was first seen to be missing."""

    unfit: Reason | None = None
    """The last published reason why this member does not replace a lost leader."""

    has_tried_to_resume: bool = False
    """True if this daemon has requested the lease to restart a cleanly stopped primary."""


@frozen
class Promotion:
    """One attempt at promotion, from the request for the lease on (`update_promotion.py`).

    A value that outlived its attempt could permit a promotion that loses commits.
    """

    is_elected: bool = False
    """True if the lease was requested as the result of an election among all
    candidates, or if a previous daemon run may have acquired it that way.
    """

    sync_is_claimed: bool = False
    """True if `sync` was written after this member claimed it.

    An unconfirmed write from an earlier term of this member can then no longer change
    the key.
    """

    awaited: AwaitedRecord | None = None
    """The former leader's last WAL record, or None if it was not awaited."""

    detach_by: Instant | None = None
    """Deadline for the voters to disconnect from the old primary, or None if the promotion has
    not waited for them.
    """

    first_standbys: FirstStandbys | None = None
    """The standbys to name in the claim of `sync` as able to take over at once, or
    None.
    """

    first_standbys_by: Instant | None = None
    """Time until which the claim of `sync` waits for `first_standbys`; None if not
    waiting.
    """


@frozen
class MissedHeartbeats:
    """The heartbeats of `leader` have stopped while `sync` had `revision`."""

    leader: MemberName
    revision: Revision
    report_at: Instant
    """Time from which this member publishes that it is waiting."""


@frozen
class TakeoverStatus:
    """State of early takeover, in which standbys replace the leader before its lease
    expires.
    """

    write_until: Instant | None = None
    """Deadline for stopping the primary unless enough standbys acknowledge its
    heartbeats.

    None if no standby can take over from this member.
    """

    revocation: str | None = None
    """The request ID of the last write to `sync` if it permits no takeover and has not
    been confirmed, otherwise None.
    """

    has_promised: bool = False
    """True if the local standby has promised to receive no more WAL from the old
    primary.
    """

    due: TakeoverDue | None = None
    """The takeover that the standbys have agreed this member may perform, or None."""

    missed: MissedHeartbeats | None = None
    """The heartbeats that this standby misses, or None. No decision depends on this."""

    is_heard: bool = False
    """True if enough standbys acknowledge the heartbeats that this daemon process
    started.
    """

    unclaimed: UnclaimedLease | None = None
    """The handed-over lease that this member could take back, or None."""


@frozen
class PendingRequests:
    """Pending switchover, restart and reinitialize requests."""

    switchover: SwitchoverState | None = None
    restart: PendingRestart | None = None
    reinitialize: PendingReinitialize | None = None
    clearing_failover: bool = False
    schedule_is_due: bool = False
    """True if the time of a scheduled switchover has been reached."""

    awaits_stream_since: Instant | None = None
    """Time since which a switchover has waited for a candidate to stream; None if not
    waiting.
    """

    schedule_at: Instant | None = None
    """Time of the scheduled switchover, or None if none is scheduled."""


@frozen
class ShutdownState:
    """Progress of the daemon's shutdown. `said` is True once its completion was
    emitted.
    """

    asked: bool = False
    said: bool = False
    waits_since: Instant | None = None
    """Time of the request, or of PostgreSQL's stop if that was later; None before the request."""

    senders: tuple[WalSender, ...] = ()
    """The WAL senders last seen before the server stopped accepting connections."""

    stop_by: Instant | None = None
    """End of the wait for another cluster's primary to stop, or None if there is no such wait."""


@frozen
class DCSRead:
    """State of a direct DCS read, for decisions that must not rely on a delayed watch."""

    is_due: bool = False
    """True if PostgreSQL exited unexpectedly and the DCS has not been read since."""

    answer_by: Instant | None = None
    """Deadline for the response, or None if no read was requested."""

    is_answered: bool = False
    dynamic: JsonText | None = None
    """The dynamic configuration in effect, or None if it is unknown."""


@frozen
class SyncStandbyStop:
    """State of a standby that waits to be replaced as a synchronous standby before it
    stops.
    """

    until: Instant | None = None
    """Time at which the standby stops in any case, or None if no stop is pending."""

    released_at: Instant | None = None
    """Time at which the `sync` key was first seen without this member."""


@frozen
class BootstrapState:
    """Progress of bootstrapping a new cluster."""

    initialize: Literal[
        "no", "asked", "ours", "created", "confirming", "given_up", "failed"
    ] = "no"
    """The current bootstrap step.

    `given_up` means that removal of the `initialize` key was requested after a failure,
    and `failed` that the DCS has responded to that request.
    """

    new_identifier: str | None = None

    unrecorded_end: BootstrapEnd | None = None
    """The end of this member's bootstrap from a backup, until the DCS is seen to have it."""

    record_at: Instant = 0.0
    """The earliest time for the next attempt to write `unrecorded_end`."""

    seen_initialized: bool = False
    """True if the cluster was ever seen initialized, so that an empty DCS means data
    loss.
    """

    was_member: bool = False
    """True if the data directory has a saved snapshot of this cluster."""


@frozen
class FencingState:
    """Status of the guard and watchdog, which stop PostgreSQL if the daemon cannot."""

    answer: Literal["idle", "wanted", "stands", "failed"] = "idle"
    """The watchdog actor's last verdict: `stands` means armed, `wanted` that one is
    pending.
    """

    failure: Reason | None = None
    """The reason why fencing failed, if `answer` is `failed`."""

    answer_by: Instant | None = None
    """Deadline for the watchdog actor's verdict."""


@frozen
class Responsiveness:
    """The responsiveness of the local PostgreSQL to clients."""

    misses: ClientOperation | None = None
    """The client operation (such as connecting or querying) that hangs, or None if no
    hang is known.
    """

    silent_for: Seconds = 0.0
    heard_at: Instant = float("-inf")
    replace_at: Instant | None = None
    """When to replace the primary, which cannot read its data directory, or None if the record
    shows no such fault.
    """

    replaced: Literal["no", "ending", "ended"] = "no"
    """Progress of stopping an unusable server so that another member can become the leader.

    `ended` means that none of its processes can run again, although one may be stuck in
    the kernel.
    """


@frozen
class ReplicationState:
    """The local standby's upstream and streaming status."""

    upstream: Upstream | None = None
    """The upstream that the supervisor was last told to follow."""

    timeline: int = 0
    """The leader's timeline at the time when `upstream` was set."""

    told_at: Instant = float("-inf")
    look_due: bool = False
    """True if the DCS shows replication progress that the last local observation lacks."""

    reconnect_due: bool = False
    """True if the DCS shows that the upstream runs again, and the standby does not stream."""

    looked_at: Instant = float("-inf")
    """Time of the last poll to check whether the standby streams."""

    without_stream_since: Instant | None = None
    """Time since which the standby has been seen not to stream, or None if it streams."""

    paused_since: Instant | None = None
    """Time since which WAL replay has been seen paused, or None if it is not paused."""

    resumed_at: Instant = float("-inf")
    """Time of the last attempt to resume paused WAL replay."""

    was_primary: bool = True
    """True if the data directory may have diverged.

    It may have been a primary's, and has not been compared with a leader's history
    since.
    """

    start_by: Instant = 0.0
    """Time until which starting as a standby waits for the successor's promotion."""


@frozen
class PolicyRestrictions:
    """Restrictions that the incident policy imposes after crashes and failovers."""

    hold: FailoverHold | None = None
    barred: Reason | None = None
    """The reason why the policy forbids this member to become a primary, or None if it does not."""

    crashed_at: Instant | None = None
    """Time of a crash that the incidents actor has yet to count, or None."""


@frozen
class UpgradeState:
    """The cluster's latest major version upgrade, and this member's part in it."""

    record: UpgradeRecord | None = None
    """The record in the DCS, or a later one that the DCS has lost."""

    attempt: WallTime | None = None
    """The `began` of the upgrade for which this daemon has started pg_upgrade, or None."""

    staged: UpgradeStaged | None = None
    """The result of pg_upgrade, for as long as the old data remain untouched."""

    has_stopped_primary: bool = False
    """True from the upgrade's stop of the primary until PostgreSQL runs again."""

    needs_clone: bool = False
    """True if the obsolete data cannot be upgraded in place."""

    running_task: UpgradeTask | None = None
    result: UpgradeTaskResult | None = None
    """The result of a task that the record does not contain yet."""

    task_failed_at: Instant | None = None
    """Time of the current task's first failure, or None if it has not failed."""

    task_retry_at: Instant = 0.0
    is_bundle_discarded: bool = False
    retry_at: Instant = 0.0
    """Time until which no further DCS write is sent, unless a snapshot shows a change."""


@frozen
class LastFailure:
    """The most recent failed operation and its retry backoff."""

    intent: str | None = None
    reason: Reason | None = None
    """The reason why the last intent failed."""

    retry_at: Instant = 0.0
    """Earliest time at which the failed operation is retried."""

    times: int = 0
    """Number of consecutive failures for a reason that only an administrator can fix."""

    def reset_backoff(self, now: Instant) -> LastFailure:
        """Reset the backoff, because a change may have fixed the cause of the failure."""
        if not self.times:
            return self
        return replace(self, retry_at=min(self.retry_at, now), times=0)
