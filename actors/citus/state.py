"""The state of the Citus actor."""

from dataclasses import field
from typing import Literal

from regnal.actors.citus.plan import DesiredGroup, desired_group
from regnal.actors.facts import Facts
from regnal.actors.shared.citus_notices import build_notice
from regnal.messages.base import Instant, MemberName, RequestId, Seconds
from regnal.messages.citus import (
    CitusNode,
    CitusNotice,
    CitusObserved,
    GroupStatus,
    NodeAddress,
    NoticeType,
    NotifyCoordinator,
    RunCitusStatements,
)
from regnal.messages.frozen import frozen
from regnal.messages.reasons import Reason, because


@frozen
class ReceivedNotice:
    """A worker's notice that has not been dealt with completely."""

    request: RequestId | None
    """None once the response has been sent."""

    notice: CitusNotice
    at: Instant
    """Time of its arrival, or of the end of the hold for which it had to wait."""

    stage: Literal["new", "reading", "read", "verified"] = "new"
    """Progress of the check, by a DCS read that begins after the notice, that the sender is the
    leader of its group.
    """

    attempts: int = 0
    """Number of failed attempts to start the hold."""

    @property
    def is_verified(self) -> bool:
        return self.stage == "verified"

    @property
    def deadline(self) -> Instant:
        return self.at + self.notice.timeout


@frozen
class Hold:
    """The open transaction whose locks make the writes to one group wait."""

    cause: ReceivedNotice
    row: CitusNode
    """The committed row of the group's primary."""

    since: Instant
    is_locked: bool = False
    was_down: bool = False
    """True if the DCS has shown the group without a running primary since the notice."""


@frozen
class FormerPrimary:
    """A replaced primary whose row is being changed."""

    address: NodeAddress
    disconnect_at: Instant
    """The next time at which to close the connections to it."""


@frozen
class Failure:
    """The last failure of the statements for one group, or for none."""

    group: int | None
    what: str
    error: str
    retry_at: Instant

    @property
    def reason(self) -> Reason:
        return because("CITUS_STATEMENT_FAILED", what=self.what, error=self.error)


@frozen
class Duty:
    """What the member knows and has started since it became the primary of its group."""

    observed: CitusObserved | None = None
    """The metadata, with the rows after the last statements, or None if they are unknown."""

    observed_at: Instant = 0.0
    observe_at: Instant | None = None
    """Time of an observation that is needed before the next periodic one, or None."""

    rows_removed_at: Instant = 0.0
    """The last time at which a row was, or may have been, found missing. Only a later read of the
    groups shows that its node should be added again.
    """

    observation_error: str | None = None
    out_of_sync_since: Instant | None = None
    failures: tuple[Failure, ...] = ()

    groups: tuple[GroupStatus, ...] | None = None
    groups_error: str | None = None
    groups_read_at: Instant | None = None
    """Time at which the last completed read of the groups began, or None if there was none."""

    notices: tuple[ReceivedNotice, ...] = ()
    promoted: tuple[tuple[int, MemberName], ...] = ()
    """The groups and leaders that have sent `after_promote`, until their member keys agree."""

    new_leaders: tuple[int, ...] = ()
    """The groups whose leader has changed since their primary row was last right, or whose new
    address could not be set because backends still wait for the old one.
    """

    former_primary: FormerPrimary | None = None
    disconnections: tuple[tuple[Instant, NodeAddress], ...] = ()
    """The times at which to close the connections of a canceled statement, in order."""

    hold: Hold | None = None
    recover_at: tuple[Instant, ...] = ()
    """The times at which to resolve the transactions that a change of primary has left."""

    routine_recovery_at: Instant = 0.0
    kept_records: tuple[tuple[Reason, Instant], ...] = ()
    """The reasons why the last recovery kept commit records, each with the time it was first given."""

    records_kept_at: Instant = 0.0
    """Time of the last recovery, if it kept any."""

    known_primaries: tuple[NodeAddress, ...] = ()
    """On a worker, the addresses of the primary rows when they were last read."""

    announce_at: Instant | None = None
    """On a worker, the time at which to send `after_promote`, or None if none is due."""

    announce_until: Instant = 0.0


@frozen
class CitusState(Facts):
    is_active: bool = False
    """True if `duty` has been started."""

    duty: Duty = field(default_factory=Duty)
    is_session_busy: bool = False
    """True from a command for the SQL session until its outcome."""

    running: RunCitusStatements | None = None
    """The statements in progress, or None during an observation or after a cancellation."""

    is_canceled: bool = False
    """True if the next outcome of the SQL session is that of a canceled command."""

    reading_since: Instant | None = None
    """Time at which the read of the groups that is in progress began."""

    is_copy: bool = False
    """True from the discovery that the data are a copy, until no node of the original responds."""

    problems: tuple[Reason, ...] = ()
    wake_at: Instant | None = None

    @property
    def is_primary(self) -> bool:
        """Return True if this member is the leader of a Citus group and accepts writes."""
        is_citus = self.settings is not None and self.settings.citus is not None
        return is_citus and self.has_lease and self.phase == "primary"

    @property
    def group(self) -> int | None:
        return self.settings.identity.group if self.settings else None

    @property
    def is_coordinator(self) -> bool:
        return self.settings is not None and self.settings.is_citus_coordinator

    @property
    def retry_timeout(self) -> Seconds:
        assert (
            self.settings is not None
        )  # no rule applies before the settings are known
        return self.settings.retry_timeout

    @property
    def loop_wait(self) -> Seconds:
        assert self.settings is not None
        return self.settings.loop_wait

    @property
    def nodes(self) -> tuple[CitusNode, ...] | None:
        """Return the rows of `pg_dist_node` if they are known and this member maintains them.

        A worker's data that is configured as the coordinator by mistake is left alone.
        """
        observed = self.duty.observed
        if (
            observed is None
            or not self.is_coordinator
            or observed.local_group != self.group
        ):
            return None
        return observed.nodes

    @property
    def desired(self) -> tuple[DesiredGroup, ...]:
        """Return the desired rows of every group, beginning with the coordinator."""
        promoted = (*self.duty.promoted, (self.group, self.member))
        return tuple(
            desired_group(status, is_promoted=(status.group, status.leader) in promoted)
            for status in self.duty.groups or ()
        )

    @property
    def are_groups_outdated(self) -> bool:
        read_at = self.duty.groups_read_at
        return read_at is None or read_at < self.duty.rows_removed_at

    @property
    def next_notice(self) -> ReceivedNotice | None:
        """Return the notice that gets the next hold."""
        return next((one for one in self.duty.notices if one.is_verified), None)

    def build_notice(self, notice_type: NoticeType) -> NotifyCoordinator | None:
        return build_notice(self.settings, notice_type) if self.settings else None

    def desired_for(self, group: int) -> DesiredGroup:
        found = (one for one in self.desired if one.group == group)
        return next(found, DesiredGroup(group, None))

    def leader_of(self, group: int) -> MemberName | None:
        return next(
            (g.leader for g in self.duty.groups or () if g.group == group), None
        )

    def failure_of(self, group: int | None) -> Failure | None:
        return next((one for one in self.duty.failures if one.group == group), None)

    def may_try(self, group: int | None, now: Instant) -> bool:
        failure = self.failure_of(group)
        return failure is None or now >= failure.retry_at
