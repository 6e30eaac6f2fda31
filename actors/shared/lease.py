"""Track whether this member holds the leader lease, and until when.

The election actor tracks more, because it sends the requests
(`actors/election/update_lease.py`).
"""

from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseShortened,
    LeaseUnconfirmed,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.settings import Settings

LEASE_CHANGE_MESSAGES = (LeaderAcquired, LeaderReleased, LeaderHandedOver, LeaseRefused)
"""Messages after which this member holds a new lease or none."""

LEASE_OWNERSHIP_MESSAGES: tuple[type[Message], ...] = (
    *LEASE_CHANGE_MESSAGES,
    LeaderRenewed,
    LeaseUnconfirmed,
)
"""Messages that an actor needs to know whether this member holds the lease."""

LEASE_MESSAGES: tuple[type[Message], ...] = (
    *LEASE_OWNERSHIP_MESSAGES,
    FailsafeAnswered,
    LeaseShortened,
)
"""Messages that determine when the lease expires, including extensions in failsafe
mode.
"""


@frozen
class OwnLease:
    """This member's lease according to the last DCS response."""

    until: Instant | None = None
    """Time at which the lease expires, or None if this member does not hold it."""

    ttl: Seconds | None = None
    """The TTL with which the lease was granted, or None for the configured TTL.

    A changed `ttl` applies to the lease and the hardware watchdog from the next
    renewal.
    """

    given_up: bool = False
    """True if a release or handover of the lease was requested and its result is
    unknown.

    PostgreSQL must not start accepting writes until the lease is renewed, but the
    fencing deadlines of the lease still apply.
    """

    @property
    def is_held(self) -> bool:
        return self.until is not None and not self.given_up


def update_lease[L: OwnLease](
    lease: L, message: Message, settings: Settings | None
) -> L:
    """Return the lease updated for `message`."""
    match message:
        case LeaderAcquired(valid_until=until, ttl=ttl):
            return replace(lease, until=until, ttl=ttl, given_up=False)
        case LeaderRenewed(valid_until=until, ttl=ttl):
            if ttl is None or lease.ttl is None or ttl >= lease.ttl:
                until = max(until, lease.until or until)  # responses can arrive late
            return replace(lease, until=until, ttl=ttl, given_up=False)
        case LeaseShortened(valid_until=until, ttl=ttl) if lease.until is not None:
            return replace(lease, until=min(until, lease.until), ttl=ttl)
        case LeaderReleased() | LeaderHandedOver() | LeaseRefused():
            return replace(lease, until=None, given_up=False)
        case LeaseUnconfirmed(action="release" | "hand_over" | "withdraw"):
            return replace(lease, given_up=lease.until is not None)
        case FailsafeAnswered() if lease.until is not None:
            extended = failsafe_expiry(lease.until, message, settings)
            if extended is None:
                return lease
            return replace(lease, until=extended, ttl=None)
        case _:
            return lease


def failsafe_expiry(
    until: Instant, outcome: FailsafeAnswered, settings: Settings | None
) -> Instant | None:
    """Return the lease expiry as extended in failsafe mode by the consent of all
    members.

    Return None if any member refused or did not respond (P-FSAFE-01).
    """
    if settings is None or not all(vote.accepted for vote in outcome.votes):
        return None
    return max(until, outcome.asked_at + settings.ttl)
