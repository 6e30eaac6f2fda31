"""Update the election state from lease results: granted, rejected or unknown."""

from regnal.actors.election.state import Election
from regnal.actors.election.substates import FailsafeState, TakeoverStatus
from regnal.actors.foreign.update import after_unknown_result
from regnal.actors.shared.lease import (
    failsafe_expiry,
    update_lease,
)
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseAction,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.probes import FailsafeAnswered

RETRY_DELAY = 0.5
"""Seconds before a request that the DCS rejected is retried."""

CLAIM_REQUESTS = 6
"""Number of DCS requests for which a successor gets time to claim `sync`. It needs about
four.
"""


def apply_lease_result(state: Election, message: Message, now: Instant) -> Election:
    lease = update_lease(state.lease, message, state.settings)
    match message:
        case LeaderAcquired():
            is_takeover = state.lease.asking == "take_over"
            return replace(
                state,
                lease=replace(
                    lease,
                    disowned=False,
                    is_over=False,
                    is_unseen=True,
                    asking=None,
                    refused=False,
                    renewal_due=False,
                    renewal_failed=False,
                    handed_to=None,
                    handed_at=None,
                ),
                failsafe=FailsafeState()
                if is_takeover or _was_key_transferred(state)
                else replace(
                    state.failsafe,
                    active=False,
                    asked=False,
                    has_requested_takeover=False,
                ),
                race=replace(state.race, suspicious_since=None),
                takeover=replace(state.takeover, due=None),
                foreign=replace(state.foreign, due_until=None),
            )
        case LeaderRenewed() if state.lease.is_over:
            # The renewal was sent before the demotion and succeeded too late.
            return replace(state, lease=replace(state.lease, asking=None))
        case LeaderRenewed():
            return replace(
                state,
                lease=replace(lease, asking=None, renewal_failed=False),
                failsafe=replace(state.failsafe, active=False, asked=False),
            )
        case LeaderReleased():
            return replace(
                state,
                lease=replace(
                    lease,
                    disowned=True,
                    asking=None,
                    handed_to=None,
                    handed_at=None,
                ),
                requests=replace(state.requests, switchover=None),
            )
        case LeaderHandedOver():
            session = state.cluster.leader.session if _has_leader_key(state) else None  # type: ignore[union-attr]
            took = 0.0 if lease.handed_at is None else now - lease.handed_at
            return replace(
                state,
                lease=replace(
                    lease, asking=None, own_session=session, hand_over_took=took
                ),
                takeover=_allow_for_dcs_latency(state, now),
            )
        case LeaseRefused(action=action, holder=holder):
            return _apply_rejection(state, action, holder, now)
        case LeaseUnconfirmed(action=action):
            given_up = state.has_lease and action in ("release", "hand_over")
            return replace(
                state,
                lease=replace(
                    state.lease,
                    asking=None,
                    given_up=state.lease.given_up or given_up,
                    renewal_due=state.lease.renewal_due
                    or action == "renew"
                    or given_up,
                    renewal_failed=state.lease.renewal_failed or action == "renew",
                ),
                foreign=after_unknown_result(state, action, now),
                failed=replace(
                    state.failed,
                    retry_at=now + 0.5 if action != "renew" else state.failed.retry_at,
                ),
            )
        case FailsafeAnswered() if state.lease.until is not None:
            if failsafe_expiry(state.lease.until, message, state.settings) is None:
                if not state.failsafe.active or state.failsafe.has_failed:
                    return state
                failsafe = replace(state.failsafe, asked=False, has_failed=True)
                return replace(state, failsafe=failsafe)
            failsafe = replace(
                state.failsafe, active=True, asked=False, has_failed=False
            )
            return replace(state, failsafe=failsafe, lease=lease)
        case _:
            return state


def _was_key_transferred(state: Election) -> bool:
    """Return True if the leader key passed to this member after its last failsafe grant,
    by a handover or by a takeover whose response was lost.

    Only a takeover writes a member into `sync` before that member has acquired the lease.
    """
    if state.failsafe.is_handed_over:
        return True
    if (
        not state.failsafe.has_requested_takeover
        or state.dcs_memory.lost_at is not None
    ):
        return False
    sync = state.cluster.sync if state.cluster else None
    return sync is not None and sync.leader == state.leader == state.member


def _allow_for_dcs_latency(state: Election, now: Instant) -> TakeoverStatus:
    """Give the successor more time to claim `sync` if the handover request was slow.

    The successor's requests will be as slow, and reverting the switchover would extend
    the outage. Safety does not depend on this deadline (TAKE-14).
    """
    unclaimed, sent_at = state.takeover.unclaimed, state.lease.handed_at
    if unclaimed is None or sent_at is None or state.settings is None:
        return state.takeover
    needed = min(CLAIM_REQUESTS * (now - sent_at), state.settings.retry_timeout)
    until = max(unclaimed.until, now + needed)
    return replace(state.takeover, unclaimed=replace(unclaimed, until=until))


def _apply_rejection(
    state: Election, action: LeaseAction, holder: MemberName | None, now: Instant
) -> Election:
    """Return the state after the DCS has definitely rejected a lease request.

    If a renewal finds no key at all, the key was deleted and no other member holds it.
    It may then be reacquired, but only within the time that the old lease had left.
    """
    # If a withdrawal is rejected because the key names this member, the handover never
    # took effect and the lease is still this member's.
    given_up = state.lease.given_up and action == "withdraw" and holder != state.member
    updated = replace(state, lease=replace(state.lease, asking=None, given_up=given_up))
    match action:
        case "renew" if holder is None and state.lease.until is not None:
            assert state.settings is not None
            step_down_at = state.lease.until - state.margin
            return replace(
                updated,
                lease=replace(
                    updated.lease,
                    until=None,
                    disowned=True,
                    must_lead_by=min(step_down_at, now + state.settings.retry_timeout),
                ),
            )
        case "renew" if holder is None and state.lease.must_lead_by is not None:
            # A renewal that was repeated because it was overdue gets the same rejection twice.
            return state
        case "renew":
            return replace(
                updated,
                lease=replace(updated.lease, until=None, disowned=True, refused=True),
            )
        case "acquire" if holder is None:
            # The key was expected to name this member but no longer exists.
            return replace(updated, lease=replace(updated.lease, disowned=True))
        case "acquire":
            # A primary must stop if another member holds the lease.
            lost = state.is_writable or state.lease.refused
            until = None if state.is_writable else state.lease.until
            # A snapshot without a leader is out of date. Retrying before the watch
            # shows the holder would get the same response in a tight loop.
            return replace(
                updated,
                lease=replace(updated.lease, until=until, refused=lost),
                race=replace(
                    updated.race,
                    stand_back_until=max(
                        state.race.stand_back_until, now + RETRY_DELAY
                    ),
                ),
            )
        case "take_over":
            return replace(updated, takeover=replace(updated.takeover, due=None))
        case "release":
            return replace(
                updated, lease=replace(updated.lease, until=None, disowned=True)
            )
        case "hand_over":
            return replace(
                updated,
                lease=replace(
                    updated.lease,
                    until=None,
                    disowned=True,
                    handed_to=None,
                    handed_at=None,
                ),
            )
        case "withdraw":
            return replace(
                updated, lease=replace(updated.lease, handed_to=None, handed_at=None)
            )


def _has_leader_key(state: Election) -> bool:
    return state.cluster is not None and state.cluster.leader is not None
