"""Rules that demote a primary without a valid lease, and checks of the leader key.

The demotion rules prevent split-brain, so they come first in the rule list.
"""

import json

from regnal.actors.election.actions import demote
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.lease_margins import renewal_interval
from regnal.actors.shared.slot_positions import positions_of
from regnal.messages.base import Instant, MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.probes import AskFailsafe, ProbeTarget
from regnal.messages.reasons import because

FAILSAFE_TIMEOUT = 2.0
"""Seconds that members have to respond to a failsafe request (docs/wire-contract.md 4.11)."""

MAX_RESERVE_SHARE = 2 / 3
"""Largest part of a short lease that is reserved for a failsafe request. The rest lets a healthy
DCS respond first, and separates one request from the next.
"""


@logged_as("demoting self because I do not have the lock and I was a leader")
def step_down_when_another_leads(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary immediately if the leader key names another member."""
    if not state.is_writable or state.paused or state.stepping_down:
        return None
    leader = state.leader
    if leader is None or leader == state.member:
        return None
    renewed = state.lease_is_safe(now) and not state.failsafe.active
    if renewed and not state.lease.refused:
        # This snapshot predates the last successful renewal. Wait for the next
        # snapshot.
        return None
    return demote(state, "immediate", because("LEASE_LOST", holder=leader))


@logged_as("demoting self because failed to update leader lock in DCS")
def step_down_when_the_lease_is_refused(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary immediately if the DCS has rejected its lease (ELEC-02)."""
    if not state.lease.refused or state.paused or state.stepping_down:
        return None
    if not state.is_writable or state.lease.asking == "acquire":
        return None
    return demote(state, "immediate", because("LEASE_GONE"))


@logged_as(
    "the lease could not be renewed; asking all members to confirm this leader (failsafe_mode)"
)
def ask_the_members_before_stepping_down(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """In failsafe mode, ask all members to extend a lease that cannot be renewed.

    The request also carries the slot positions, which the members cannot read from the
    DCS during the outage (P-FSAFE-01, P-FSAFE-06).
    """
    settings, cluster = state.settings, state.cluster
    if state.paused or not state.is_writable:
        return None
    if state.failsafe.asked or state.lease.refused:
        return None
    due_at = failsafe_request_at(state)
    if due_at is None or now < due_at:
        return None
    targets = _failsafe_targets(cluster, state.member)
    document = json.dumps(
        {
            "name": state.member,
            "conn_url": settings.conn_url,
            "api_url": settings.api_url,
            "slots": positions_of(state.postgres, state.member),
        },
        separators=(",", ":"),
    )
    return RuleResult(
        replace(state, failsafe=replace(state.failsafe, asked=True)),
        emitted=(
            AskFailsafe(targets=targets, document=document, timeout=FAILSAFE_TIMEOUT),
        ),
        facts={"lease_left": state.lease_remaining(now)},
    )


def failsafe_request_at(state: Election) -> Instant | None:
    """Return when to ask the members to extend the lease, or None if there is no reason to.

    A renewal that is merely unanswered is a reason too. With a watchdog or a short lease, the
    primary would otherwise have to stop at the moment at which that renewal times out.

    An extension is repeated while `retry_timeout` is left of it. A DCS that returns with an expired
    key rejects the renewal, and the primary must then acquire a new lease in the remaining time.
    """
    settings, lease, step_down_at = state.settings, state.lease, state.step_down_at
    if settings is None or not settings.failsafe_mode or step_down_at is None:
        return None
    usable = (lease.ttl or settings.ttl) - state.margin
    if state.store_lost_at is None and not lease.renewal_failed:
        if lease.asking != "renew":
            return None
        usable -= renewal_interval(settings, lease.ttl)
    reserve = 2 * FAILSAFE_TIMEOUT
    if state.failsafe.active and not state.failsafe.has_failed:
        reserve = settings.retry_timeout + FAILSAFE_TIMEOUT
    return step_down_at - min(reserve, usable * MAX_RESERVE_SHARE)


def _failsafe_targets(cluster: ClusterView, me: MemberName) -> tuple[ProbeTarget, ...]:
    """Return every other member that could enter an election.

    These are the members in the `failsafe` key, and those that a write in flight may
    add to it.
    """
    urls = {member.name: member.api_url for member in cluster.members if member.api_url}
    urls |= {listed.name: listed.api_url for listed in cluster.failsafe or ()}
    return tuple(
        ProbeTarget(name=name, api_url=urls[name])
        for name in sorted(urls)
        if name != me
    )


@logged_as("demoting self because DCS is not accessible and I was a leader")
def step_down_before_the_lease_ends(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary when its lease is about to expire.

    No write may be accepted after expiry, and stopping takes up to the safety margin
    (invariant 1).
    """
    if not state.is_writable or state.paused or state.stepping_down:
        return None
    if state.lease.until is None or state.lease_is_safe(now):
        return None
    remaining = max(0.0, state.lease.until - now)
    return demote(state, "offline", because("LEASE_ENDING", seconds=remaining))


@logged_as("demoting self because DCS is not accessible and I was a leader")
def step_down_without_a_lease(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote a primary that has no lease and could not acquire one in time.

    The primary was found running at daemon startup, or its leader key vanished
    (ELEC-03, ELEC-04).
    """
    if state.lease.must_lead_by is None or now < state.lease.must_lead_by:
        return None
    if state.paused or not state.is_writable or state.stepping_down:
        return None
    error = "no response" if state.store_lost_at is not None else "no lease"
    return demote(state, "offline", because("STORE_UNREACHABLE", error=error))


@logged_as("the lease has expired; this member accepts no writes")
def let_an_ended_lease_go(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Drop an expired lease on a member that accepts no writes.

    The leader of a standby cluster is not stopped when its lease expires, so no
    demotion does this (WAIT-01).
    """
    if not state.has_lease or state.paused or state.shutdown.asked or state.is_writable:
        return None
    if state.phase == "stopped" or state.lease_remaining(now):
        return None
    if state.lease.handed_to is not None:
        return None
    return RuleResult(drop_expired_lease(state), facts={"phase": state.phase})


def drop_expired_lease(state: Informed) -> Informed:
    """Return the state with the expired lease dropped and marked for release in the
    DCS.

    Otherwise, delayed renewals could keep the key alive for as long as this daemon
    runs, and no other member could become the leader (WAIT-01).
    """
    lease = replace(state.lease, until=None, is_over=True)
    return replace(state, lease=lease, foreign=replace(state.foreign, due_until=None))


def has_unused_key(state: Informed, now: Instant) -> bool:
    """Return True if the leader key names this member, which does not hold the lease.

    Return False during a DCS outage, because another member may have been the leader in
    the meantime.
    """
    if state.leader != state.member:
        return False
    if (
        state.has_lease
        or state.lease.asking
        or state.lease.refused
        or state.shutdown.asked
    ):
        return False
    return not (
        state.lease.handed_to is not None
        or state.lease.disowned
        or state.store_lost_at is not None
        or now < state.race.stand_back_until
    )
