"""Update the record of an attempt at promotion, and the claim of `sync` that precedes it.

This module makes no decisions.
"""

from regnal.actors.election.detachment import may_confirm_for_the_old_primary
from regnal.actors.election.state import Election
from regnal.actors.election.substates import Promotion
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyUnconfirmed,
    KeyWritten,
    SyncState,
)
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaseRefused,
)
from regnal.messages.operations import PhaseChanged
from regnal.messages.takeover import FirstStandbysChosen

FIRST_STANDBYS_TIMEOUT = 0.5
"""Seconds that a promotion waits for the choice of standbys that could take over from
it.

The choice takes 0.1 to 0.2 s, unless such a standby does not respond.
"""


def update_promotion(
    before: Election, state: Election, message: Message, now: Instant
) -> Election:
    """Return `state`, which is otherwise updated for `message`, with the attempt updated too."""
    state = _settle_claim(before, state, message)
    if _has_attempt_ended(before, state, message):
        return replace(state, promotion=_NO_ATTEMPT)
    return replace(state, promotion=_continue_attempt(before, state, message, now))


_NO_ATTEMPT = Promotion()


def _has_attempt_ended(before: Election, state: Election, message: Message) -> bool:
    """Return True once the evidence has been used for a promotion, the lease has been released,
    handed over or refused, or another member leads.
    """
    if before.busy == "become_primary":
        return True
    match message:
        case PhaseChanged(phase="primary"):
            return True
        case LeaderReleased() | LeaderHandedOver() | LeaseRefused():
            return True
        case ClusterObserved() if not state.has_lease and not state.lease.asking:
            # Another member has won, even if the DCS never rejected this member's request.
            # The votes of that election prove nothing about the new leader's commits.
            return state.leader not in (None, state.member)
        case _:
            return False


def _continue_attempt(
    before: Election, state: Election, message: Message, now: Instant
) -> Promotion:
    promotion, deadline = state.promotion, state.promotion.first_standbys_by
    match message:
        case LeaderAcquired():
            # A takeover writes the leader and `sync` keys in one transaction.
            is_takeover = before.lease.asking == "take_over"
            is_used = (
                state.settings is not None and state.settings.takeover_after is not None
            )
            awaits_choice = is_used and state.is_standby
            return Promotion(
                is_elected=promotion.is_elected,
                sync_is_claimed=promotion.sync_is_claimed or is_takeover,
                first_standbys_by=now + FIRST_STANDBYS_TIMEOUT
                if awaits_choice
                else None,
            )
        # A later choice is ignored, because the claim of `sync` did not wait for it.
        case FirstStandbysChosen(first=first) if (
            deadline is not None and now < deadline
        ):
            if may_confirm_for_the_old_primary(state):
                first = (
                    None  # they could take over without the old primary's last commits
                )
            return replace(promotion, first_standbys=first, first_standbys_by=None)
        case PhaseChanged(phase="stopped" | "absent"):
            # After a restart, neither synchronous_standby_names nor the guard waits for these
            # standbys (invariant 4).
            return replace(promotion, first_standbys=None)
        case _:
            return promotion


def _settle_claim(before: Election, state: Election, message: Message) -> Election:
    """Stop waiting for the pending claim if `message` shows its effect, or that none will show.

    A rejected claim is repeated when the watch delivers the conflicting value.
    """
    pending = state.race.pending_claim
    sync = state.cluster.sync if state.cluster else None
    match message:
        case ClusterObserved() if before.dcs_memory.went_back:
            is_claimed = False  # the rollback discarded any write
        case ClusterObserved() if (
            pending and before.cluster and before.cluster.sync != sync
        ):
            is_claimed = _shows_own_claim(before, sync)
        # Some DCS types report no change if the written value equals the existing one.
        case KeyWritten(key="sync") if (
            pending and sync and sync.revision == message.revision
        ):
            is_claimed = _shows_own_claim(state, sync)
        # Repeating the claim for the outcome of another write would fill the queue of a slow DCS.
        # Earlier releases did not identify the request.
        case KeyUnconfirmed(key="sync") if message.request in (pending, None):
            is_claimed = state.promotion.sync_is_claimed
        case _:
            return state
    return replace(
        state,
        race=replace(state.race, pending_claim=None),
        promotion=replace(state.promotion, sync_is_claimed=is_claimed),
    )


def _shows_own_claim(state: Election, sync: SyncState | None) -> bool:
    """Return True if `sync` names this member as the leader for a promotion."""
    is_named = sync is not None and sync.leader == state.member
    return is_named and not (state.keeps_terms and state.has_primary_data)
