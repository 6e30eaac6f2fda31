"""The leader lease: one key in the store, with a time to live.

The member whose name is in the key may run PostgreSQL as primary.
Nobody else may.
"""

from typing import ClassVar, Literal

from regnal.messages.base import LSN, Command, Instant, MemberName, Outcome, Seconds
from regnal.messages.cluster import Revision

LeaseAction = Literal[
    "acquire", "renew", "release", "hand_over", "withdraw", "take_over"
]


class AcquireLeader(Command):
    """Take the lease if the key is free, or carries our name already."""

    kind: Literal["acquire_leader"] = "acquire_leader"
    told_as: ClassVar[str] = "the lease is asked for"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    ttl: Seconds
    deadline: Instant
    only_if_ours: bool = False
    """Whether a free key is left alone: another may have led since it was ours."""


class RenewLeader(Command):
    """Prolong our lease; refused if the key does not carry our name any more."""

    kind: Literal["renew_leader"] = "renew_leader"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"deadline"})
    member: MemberName
    ttl: Seconds
    deadline: Instant
    """When the bridge must stop trying, on whatever endpoint."""


class ReleaseLeader(Command):
    """Give the lease up, only if it is ours."""

    kind: Literal["release_leader"] = "release_leader"
    version: ClassVar[int] = 2
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    last_lsn: LSN | None
    """Written to `status` first, so that the race knows how far we were.  None:
    not known."""

    may_return: bool = False
    """Whether PostgreSQL stopped cleanly at `last_lsn`, and nobody else may have as much:
    written to `status`, too."""

    deadline: Instant


class HandOverLeader(Command):
    """Write another name into the leader key in place of ours, atomically."""

    kind: Literal["hand_over_leader"] = "hand_over_leader"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    to: MemberName
    last_lsn: LSN
    """Position of our shutdown checkpoint: what `to` must have."""

    ttl: Seconds
    deadline: Instant


class WithdrawHandOver(Command):
    """Delete the leader key if it still is as our hand-over left it: with `to` in
    it, and bound to our session.  `to` has then not taken it, and cannot have.

    Answered by `LeaderReleased` (deleted) or `LeaseRefused` (it was taken).
    """

    kind: Literal["withdraw_hand_over"] = "withdraw_hand_over"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    to: MemberName
    deadline: Instant


class TakeOverLeader(Command):
    """Take the lease from a leader whose standbys have promised to receive nothing more, or
    back from a member that was handed it and has not claimed `sync`.

    In one transaction, which is refused unless the leader key has the name of `leader` and
    `sync` the revision that the promises name: our name in the one, and nobody but us
    in the other.  Answered like `AcquireLeader`.
    """

    kind: Literal["take_over_leader"] = "take_over_leader"
    told_as: ClassVar[str] = "the lease of {leader} is asked for, before it has ended"
    decides_who_writes: ClassVar[bool] = True
    member: MemberName
    leader: MemberName
    sync_revision: Revision
    ttl: Seconds
    deadline: Instant


class LeaderAcquired(Outcome):
    """The lease is ours until `valid_until`, which is no later than the store thinks."""

    kind: Literal["leader_acquired"] = "leader_acquired"
    told_as: ClassVar[str] = "the lease is ours until {valid_until}"
    version: ClassVar[int] = 2
    member: MemberName
    valid_until: Instant
    ttl: Seconds | None = None
    """For which it was granted, be the configuration another by now; None: not known."""


class LeaderRenewed(Outcome):
    kind: Literal["leader_renewed"] = "leader_renewed"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"valid_until"})
    version: ClassVar[int] = 2
    member: MemberName
    valid_until: Instant
    ttl: Seconds | None = None
    """As of `LeaderAcquired`."""


class LeaderReleased(Outcome):
    """The key does not carry our name any more."""

    kind: Literal["leader_released"] = "leader_released"
    told_as: ClassVar[str] = "the lease was given back"
    member: MemberName


class LeaderHandedOver(Outcome):
    kind: Literal["leader_handed_over"] = "leader_handed_over"
    told_as: ClassVar[str] = "the leader key was handed over to {to}"
    to: MemberName


class LeaseRefused(Outcome):
    """A definite no: the key is somebody else's, or gone when we renewed it."""

    kind: Literal["lease_refused"] = "lease_refused"
    told_as: ClassVar[str] = "the DCS refused to {action}; the key is {holder}'s"
    action: LeaseAction
    holder: MemberName | None
    """None: nobody, or the store did not say."""


class LeaseUnconfirmed(Outcome):
    """No answer: what we asked for may or may not have happened."""

    kind: Literal["lease_unconfirmed"] = "lease_unconfirmed"
    told_as: ClassVar[str] = "no answer to {action}: {error}"
    action: LeaseAction
    error: str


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
