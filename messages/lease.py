"""Messages for the leader lease, which is a DCS key with a time to live.

Only the member whose name is in the key may run PostgreSQL as primary.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
    Command,
    Decision,
    Instant,
    LogLine,
    MemberName,
    Outcome,
    Seconds,
)
from regnal.messages.cluster import Revision
from regnal.messages.term_record import Term

LeaseAction = Literal[
    "acquire", "renew", "release", "hand_over", "withdraw", "take_over"
]


class AcquireLeader(Command):
    """Acquire the lease if the leader key is absent or already names this member."""

    kind: Literal["acquire_leader"] = "acquire_leader"
    report_template: ClassVar[str] = "requested the lease"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    ttl: Seconds
    deadline: Instant
    only_if_ours: bool = False
    """If True, do not acquire an absent key, because another member may have been the
    leader in the meantime.
    """


class RenewLeader(Command):
    """Renew the lease. The command is rejected if the key no longer names this member."""

    kind: Literal["renew_leader"] = "renew_leader"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"deadline"})
    member: MemberName
    ttl: Seconds
    deadline: Instant
    """The time at which the bridge must stop trying, across all DCS endpoints."""


class ReleaseLeader(Command):
    """Release the lease if this member holds it."""

    kind: Literal["release_leader"] = "release_leader"
    version: ClassVar[int] = 2
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    last_lsn: LSN | None
    """The leader's final LSN, or None if it is unknown. It is written to the `status`
    key first, so that candidates can compare their positions with it.
    """

    may_return: bool = False
    """True if PostgreSQL shut down cleanly at `last_lsn` and possibly no standby has
    all its WAL. This is also written to the `status` key.
    """

    switch_lsn: LSN | None = None
    """The value for `LeaderStatus.switch_lsn`."""

    deadline: Instant


class HandOverLeader(Command):
    """Transfer the lease by atomically replacing this member's name in the leader key
    with `to`.
    """

    kind: Literal["hand_over_leader"] = "hand_over_leader"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    to: MemberName
    last_lsn: LSN
    """LSN of the leader's shutdown checkpoint, which the member `to` must have
    received.
    """

    switch_lsn: LSN | None = None
    """The value for `LeaderStatus.switch_lsn`."""

    ttl: Seconds
    deadline: Instant


class WithdrawHandOver(Command):
    """Cancel a lease transfer by deleting the leader key, provided that it still names
    `to` and is bound to this member's session. In that state, `to` cannot have claimed
    the lease.

    The outcome is `LeaderReleased` if the key was deleted, or `LeaseRefused` if it was
    claimed.
    """

    kind: Literal["withdraw_hand_over"] = "withdraw_hand_over"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    to: MemberName
    deadline: Instant


class TakeOverLeader(Command):
    """Take the lease before it expires.

    The current holder is either a leader whose standbys have promised to receive no
    more WAL, or a member that received the lease by transfer but has not claimed the
    `sync` key.

    A single transaction writes this member's name to the leader key and makes it the
    only member in `sync`. The transaction is rejected unless the leader key names
    `leader` and `sync` has the revision to which the promises refer. The outcomes are
    those of `AcquireLeader`.
    """

    kind: Literal["take_over_leader"] = "take_over_leader"
    report_template: ClassVar[str] = "requested the lease of {leader} before its expiry"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    leader: MemberName
    sync_revision: Revision
    ttl: Seconds
    deadline: Instant
    term: Term | None = None
    """The record that the transaction writes to `sync`."""


class LeaderAcquired(Outcome):
    """This member holds the lease until `valid_until`, which is never later than its
    expiration in the DCS.
    """

    kind: Literal["leader_acquired"] = "leader_acquired"
    report_template: ClassVar[str] = "acquired the lease, valid until {valid_until}"
    version: ClassVar[int] = 2
    member: MemberName
    valid_until: Instant
    ttl: Seconds | None = None
    """The TTL with which the lease was granted, or None if unknown. The configured TTL
    may have changed since.
    """


class LeaderRenewed(Outcome):
    kind: Literal["leader_renewed"] = "leader_renewed"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"valid_until"})
    version: ClassVar[int] = 2
    member: MemberName
    valid_until: Instant
    ttl: Seconds | None = None
    """The TTL with which the lease was renewed, or None if unknown."""


class LeaderReleased(Outcome):
    """The leader key no longer names this member."""

    kind: Literal["leader_released"] = "leader_released"
    report_template: ClassVar[str] = "released the lease"
    member: MemberName


class LeaderHandedOver(Outcome):
    kind: Literal["leader_handed_over"] = "leader_handed_over"
    report_template: ClassVar[str] = "the leader key was handed over to {to}"
    to: MemberName


class LeaseRefused(Outcome):
    """The DCS rejected a lease operation, because another member holds the key or the
    key to renew no longer exists.
    """

    kind: Literal["lease_refused"] = "lease_refused"
    report_template: ClassVar[str] = (
        "the DCS rejected the lease request ({action}); key holder: {holder}"
    )
    action: LeaseAction
    holder: MemberName | None
    """The current holder, or None if there is none or the DCS did not report it."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.action == "renew":
            yield LogLine("error", "failed to update leader lock")


class LeaseUnconfirmed(Outcome):
    """The DCS did not respond, so the lease operation may or may not have been applied."""

    kind: Literal["lease_unconfirmed"] = "lease_unconfirmed"
    report_template: ClassVar[str] = (
        "the lease request ({action}) was not confirmed: {error}"
    )
    action: LeaseAction
    error: str
    is_denied: bool = False
    """True if the DCS rejected the credentials or permissions."""


class LeaseLapsed(Decision):
    """The lease has expired before its renewal was sent, as it can during a pause.

    The renewal may succeed although another member has led meanwhile, if the DCS was restored.
    """

    kind: Literal["lease_lapsed"] = "lease_lapsed"


class LeaseShortened(Decision):
    """The next renewal has a lower TTL, and ends the lease sooner even if its response is lost."""

    kind: Literal["lease_shortened"] = "lease_shortened"
    valid_until: Instant
    ttl: Seconds


LeaseCommand = (
    AcquireLeader
    | RenewLeader
    | ReleaseLeader
    | HandOverLeader
    | WithdrawHandOver
    | TakeOverLeader
)
LeaseOutcome = (
    LeaderAcquired
    | LeaderRenewed
    | LeaderReleased
    | LeaderHandedOver
    | LeaseRefused
    | LeaseUnconfirmed
)
