"""The part of the standbys at the leader's site in a takeover (`synchronous_cross_site`).

A local standby outside `sync` receives no heartbeats, and its promise counts for nothing. It
responds to the voters with `misses` if it wants to take over, and otherwise with `hears`. It may
take over once q + 1 voters have promised and are not ahead of it. They stop the leader and have
every acknowledged commit, exactly as if one of them took over.

The waits in this module affect only which member wins.
"""

from regnal.actors.takeover.state import StreamSource, TakeoverState
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.takeover import TakeoverVote

RESPONSE_TIMEOUT: Seconds = 0.25
"""Time after which a local standby without a vote is assumed to be lost with the leader."""

LOCAL_TAKEOVER_TIMEOUT: Seconds = 1.0
"""Time that a responding local standby gets to take over."""


def has_leaders_history(state: TakeoverState, key: SyncState) -> bool:
    """Return True if this standby has streamed on the timeline of the leader's term, so that its
    LSN can be compared with those of the voters.
    """
    term, postgres = key.term, state.postgres
    if term is None or postgres is None or term.holder != key.leader:
        return False
    if term.before is not None or key.first_standbys is not None:
        return False
    source = StreamSource(term.holder, term.timeline)
    return state.streamed == source and postgres.timeline == term.timeline


def wants_to_take_over(state: TakeoverState, key: SyncState) -> bool:
    """Return True if this standby outside `sync` could be promoted without delay."""
    own = state.cluster.member(state.member) if state.cluster else None
    if own is None or not own.tags.may_lead or own.no_failover or own.is_impaired:
        return False
    if state.store_lost_at is not None or state.refused == key.revision:
        return False
    is_ready = state.listening is not None and state.listening.can_promise
    return is_ready and state.backlog is None and has_leaders_history(state, key)


def local_votes(
    state: TakeoverState, key: SyncState
) -> dict[MemberName, TakeoverVote | None]:
    """Return the vote of each other local standby, or None if it has sent none."""
    votes = {
        one.member: one
        for one in state.stances
        if (one.leader, one.revision) == (key.leader, key.revision)
    }
    return {
        name: votes.get(name) for name in state.local_standbys if name != state.member
    }
