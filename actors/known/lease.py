"""The leader lease, as every actor learns of it: until when it is ours.

Election knows more of it, since it asks the store (`actors/election/lease_learning.py`).
"""

from typing import TypeVar

from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.settings import Settings

BEGINS_OR_ENDS = (LeaderAcquired, LeaderReleased, LeaderHandedOver, LeaseRefused)
"""After these the lease is another one than before, or none."""

LEASE_HEARS: tuple[type[Message], ...] = (
    *BEGINS_OR_ENDS,
    LeaderRenewed,
    LeaseUnconfirmed,
)
"""What an actor hears to know whether this member has the lease."""

OF_THE_LEASE: tuple[type[Message], ...] = (*LEASE_HEARS, FailsafeAnswered)
"""And until when: without a store all members together may prolong it."""


@frozen
class OwnLease:
    """What the store said of our lease last: yes, no, or nothing."""

    until: Instant | None = None
    """None: the lease is not ours."""

    ttl: Seconds | None = None
    """For which it was granted; None: as configured.  Another ttl in the configuration
    counts from the next renewal, for the lease and for the hardware watchdog."""

    given_up: bool = False
    """Whether we asked to release the lease, or to hand it over, and do not know whether
    the store did: nothing may come to take writes by it before it is renewed, but what ends
    a primary in time still goes by it."""

    @property
    def is_ours(self) -> bool:
        return self.until is not None and not self.given_up


L = TypeVar("L", bound=OwnLease)


def lease_known(lease: L, message: Message, settings: Settings | None) -> L:
    """Our lease after the message."""
    match message:
        case LeaderAcquired(valid_until=until, ttl=ttl):
            return replace(lease, until=until, ttl=ttl, given_up=False)
        case LeaderRenewed(valid_until=until, ttl=ttl):
            if ttl is None or lease.ttl is None or ttl >= lease.ttl:
                until = max(until, lease.until or until)  # an answer may come late
            return replace(lease, until=until, ttl=ttl, given_up=False)
        case LeaderReleased() | LeaderHandedOver() | LeaseRefused():
            return replace(lease, until=None, given_up=False)
        case LeaseUnconfirmed(action="release" | "hand_over" | "withdraw"):
            return replace(lease, given_up=lease.until is not None)
        case FailsafeAnswered() if lease.until is not None:
            prolonged = prolonged_by_all(lease.until, message, settings)
            if prolonged is None:
                return lease
            return replace(lease, until=prolonged, ttl=None)
        case _:
            return lease


def prolonged_by_all(
    until: Instant, answered: FailsafeAnswered, settings: Settings | None
) -> Instant | None:
    """P-FSAFE-01: without a store all members together prolong the lease.

    None: they do not, since one of them refused or did not answer.
    """
    if settings is None or not all(vote.accepted for vote in answered.votes):
        return None
    return max(until, answered.asked_at + settings.ttl)
