"""Update the `rest` actor's state from received messages. This module makes no
decisions.
"""

from regnal.actors.foreign.provisional_lease import has_leased_as_replaced_primary
from regnal.actors.rest.state import RestState
from regnal.actors.shared import member_status_update
from regnal.actors.shared.lease import (
    LEASE_OWNERSHIP_MESSAGES,
    failsafe_expiry,
    update_lease,
)
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyWritten,
    StoreAnswered,
)
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    FencingJudged,
)
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
)
from regnal.messages.postgres import PostgresObserved
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import SetTimer

HEARTBEAT = "heartbeat"
"""Name of the timer that the election actor sets every cycle, which shows that it is
alive.
"""

DCS_RESPONSES = (
    ClusterObserved,
    StoreAnswered,
    KeyWritten,
    KeyRefused,
    LeaderAcquired,
    LeaderRenewed,
    LeaderReleased,
    LeaderHandedOver,
    LeaseRefused,
)
"""Messages that prove that the DCS has responded, even with a rejection (P-REST-01)."""


def update(
    before: RestState, rest: RestState, envelope: Envelope[Message]
) -> RestState:
    """Return the state updated for `envelope`, before any rule is evaluated."""
    message = envelope.message
    rest = member_status_update.update(before, rest, message, envelope.at)
    if isinstance(message, PostgresObserved) and rest.optime:
        rest = replace(rest, stored_lsn=rest.optime)
    is_cached = isinstance(message, KeyWritten) and message.is_cached
    if isinstance(message, DCS_RESPONSES) and not is_cached:
        rest = replace(rest, dcs_last_seen=envelope.wall_us // 1_000_000)
    rest = _update_served_lease(rest, message, envelope.at)
    if rest.awaits_claim and rest.authority(envelope.at) in ("holder", "foreign"):
        rest = replace(rest, awaits_claim=has_leased_as_replaced_primary(rest))
    match message:
        case ClusterObserved() | StoreAnswered():
            return _mark_dcs_reachable(rest, envelope.at)
        case SetTimer() if is_heartbeat(message):
            updated = replace(rest, heartbeat_at=envelope.at)
            if rest.store_lost_at is not None or rest.cluster is None:
                return updated
            return replace(updated, store_known=True)
        case FencingJudged(verdict=verdict):
            return replace(rest, watchdog_failed=verdict == "failed")
        case ConfigurationApplied():
            # A daemon that has just started is alive (P-REST-07).
            return replace(rest, heartbeat_at=rest.heartbeat_at or envelope.at)
        case _:
            return rest


def _mark_dcs_reachable(rest: RestState, now: Instant) -> RestState:
    """Mark the DCS as reachable again.

    During a pause, the primary keeps serving through a DCS outage although its lease
    has expired. In that case, wait for the renewal or the next cycle, so that its
    health check does not fail in between (PAUSE-14).
    """
    waits = (
        rest.paused
        and not rest.store_known
        and rest.accepts_writes
        and rest.leader in (None, rest.member)
        and 0 < rest.lease_until <= now
    )
    return rest if waits else replace(rest, store_known=rest.cluster is not None)


def is_heartbeat(message: Message) -> bool:
    return isinstance(message, SetTimer) and message.name == HEARTBEAT


def _update_served_lease(rest: RestState, message: Message, now: Instant) -> RestState:
    if isinstance(message, FailsafeAnswered):
        return _apply_failsafe_votes(rest, message, now)
    if not isinstance(message, LEASE_OWNERSHIP_MESSAGES):
        return rest
    if message == LeaseRefused(action="renew", holder=None):
        # The key is gone and no member holds it, as after a DCS outage. While it is
        # being reacquired, writes continue until the old lease expires.
        return rest
    # A lease granted by the DCS ends failsafe mode (P-FSAFE-07).
    is_granted = isinstance(message, LeaderAcquired | LeaderRenewed)
    return replace(
        rest,
        served_lease=update_lease(rest.served_lease, message, rest.settings),
        awaits_claim=rest.awaits_claim
        or (is_granted and rest.lease_until <= now and not rest.paused),
        failsafe_active=rest.failsafe_active and not is_granted,
        store_known=rest.store_known or (is_granted and rest.cluster is not None),
    )


def _apply_failsafe_votes(
    rest: RestState, outcome: FailsafeAnswered, now: Instant
) -> RestState:
    settings = rest.settings
    is_extended = failsafe_expiry(0.0, outcome, settings) is not None
    if not is_extended or settings is None or not settings.failsafe_mode:
        return replace(rest, failsafe_active=False)
    if not rest.is_leader(now):
        return rest
    return replace(
        rest,
        served_lease=update_lease(rest.served_lease, outcome, settings),
        failsafe_active=True,
        failsafe_until=outcome.asked_at + settings.ttl,
    )
