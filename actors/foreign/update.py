"""Update what the election infers without a term record. This module makes no decisions."""

from regnal.actors.election.state import Election
from regnal.actors.foreign.state import ForeignState
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.last_dcs_state import with_vanished_members
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaseAction


def update_foreign(
    state: Election, cluster: ClusterView, memory: DCSMemory, now: Instant
) -> ForeignState:
    """Return `state.foreign` updated for the snapshot `cluster`, which `state` predates."""
    known = state.foreign
    is_named = cluster.leader_name == state.member
    if cluster.sync is not None and _is_led_by_unclaimed_patroni(state, cluster):
        known = replace(known, patroni_led_under=cluster.sync.revision)
    return replace(
        known,
        due_until=_due_until(state, cluster, memory, now),
        is_found=is_named and (state.cluster is None or known.is_found),
        left_unfenced=cluster.leader is None and _may_be_unfenced(state),
    )


def _may_be_unfenced(state: Election) -> bool:
    if state.foreign.left_unfenced or state.paused or state.last_leader is None:
        return True
    return any(m.name == state.last_leader and m.paused for m in state.known_members)


def is_still_disowned(state: Election, cluster: ClusterView, memory: DCSMemory) -> bool:
    """Return True if a snapshot that names this member predates the loss of its key."""
    # A key restored from a backup exists again, even if the DCS had reported it lost.
    has_come_back = memory.lost_at is not None and state.dcs_memory.lost_at is None
    is_named = cluster.leader_name == state.member
    is_due = state.foreign.due_until is not None
    return state.lease.disowned and is_named and not has_come_back and not is_due


def after_unknown_result(
    state: Election, action: LeaseAction, now: Instant
) -> ForeignState:
    """Return `state.foreign` after a lease request whose result is unknown.

    A primary asks without an election, and another member may have led meanwhile. It may
    therefore use the key only until it is demoted.
    """
    known = state.foreign
    if action not in ("acquire", "take_over") or known.is_vain:
        return known
    if state.settings is None:
        return replace(known, due_until=None)
    until = now if known.is_for_primary else now + state.settings.ttl
    return replace(known, due_until=until)


def _due_until(
    state: Election, cluster: ClusterView, memory: DCSMemory, now: Instant
) -> Instant | None:
    """Return the time until which this member may acquire a leader key that already
    names it, or None.

    If the DCS has lost data, this member's name in the leader key is stale and gives no
    right to the lease.
    """
    if state.settings is None or memory.lost_at is not None:
        return None
    if cluster.leader_name != state.member:
        return None if cluster.leader is not None else state.foreign.due_until
    if state.cluster is not None and state.leader not in (None, state.member):
        return now + state.settings.ttl  # handed over to this member
    return state.foreign.due_until


def _is_led_by_unclaimed_patroni(state: Election, cluster: ClusterView) -> bool:
    """Return True if the leader runs Patroni and has not written itself into `sync`."""
    assert cluster.sync is not None
    return cluster.leader_name not in (None, state.member, cluster.sync.leader) and any(
        member.name == cluster.leader_name and not member.runs_regnal
        for member in with_vanished_members(state.known_members, cluster)
    )
