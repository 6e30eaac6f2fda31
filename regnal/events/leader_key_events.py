"""Derive `leader.elected` and `leader.lost` from changes of the leader key.

The ID of `leader.elected` contains the key's revision. A handover writes the key twice:
the former leader names its successor, and the successor then acquires the key. A member
can miss the first revision, so the event waits for the second one, which also
identifies the term in later events.
"""

from regnal.actors.shared.stale_status import ACTIVE_LEADER_ROLES
from regnal.events.cloudevents import EventDraft
from regnal.events.leadership import LeaderElected, LeaderLost
from regnal.events.tracing import TraceName, term_trace
from regnal.events.translator_state import (
    STOPPED_STATES,
    PendingHandover,
    TranslatorState,
)
from regnal.messages.base import Instant, MemberName
from regnal.messages.cluster import ClusterView


def lost_event(memory: TranslatorState, previous: MemberName) -> EventDraft:
    revision = memory.former.revision if memory.former is not None else None
    lost = LeaderLost(previous=previous, revision=revision)
    identity = f"{previous}/{revision}" if revision else None
    return EventDraft(lost, identity, _trace(memory))


def elected_events(
    memory: TranslatorState, leader: MemberName, previous: MemberName | None
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the event for a new holder of the key, or defer it during a handover."""
    if memory.handover is not None and memory.handover.leader == leader:
        deferred = memory.handover.model_copy(update={"is_deferred": True})
        return memory.model_copy(update={"handover": deferred}), []
    return memory, [_elected_event(memory, leader, previous, memory.facts.cluster)]


def apply_snapshot(
    memory: TranslatorState, view: ClusterView, now: Instant
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the state updated for a snapshot, and the deferred event if the snapshot
    completes a handover.
    """
    updated, handover = memory.with_view(view, now), memory.handover
    if handover is None or handover.leader != view.leader_name:
        started = _started_handover(memory.facts.cluster, view)
        return updated.model_copy(update={"handover": started}), []
    assert view.leader is not None
    if str(view.leader.revision) == handover.revision and not _is_serving(view):
        return updated, []
    updated = updated.model_copy(update={"handover": None})
    if not handover.is_deferred:
        return updated, []
    return updated, [_elected_event(updated, handover.leader, handover.former, view)]


def _started_handover(
    before: ClusterView | None, view: ClusterView
) -> PendingHandover | None:
    """Return the handover that these consecutive snapshots might show, or None.

    Only some DCS types keep the session in a handover. With the others, the evidence is
    a request to change the leader or a former leader that has stopped.
    """
    old, new = before.leader if before is not None else None, view.leader
    if old is None or new is None or old.name == new.name or _is_serving(view):
        return None
    former = view.member(old.name)
    if not (
        (new.session is not None and new.session == old.session)
        or (view.failover is not None and view.failover.leader in (None, old.name))
        or (former is not None and former.state in STOPPED_STATES)
    ):
        return None
    return PendingHandover(former=old.name, leader=new.name, revision=str(new.revision))


def _is_serving(view: ClusterView) -> bool:
    """Return True if the leader has published a role for which it needs the lease."""
    leader = view.leader_member
    return leader is not None and leader.role in ACTIVE_LEADER_ROLES


def _elected_event(
    memory: TranslatorState,
    leader: MemberName,
    previous: MemberName | None,
    view: ClusterView | None,
) -> EventDraft:
    term = memory.reign
    revision = term.revision if term is not None and term.leader == leader else None
    member = view.member(leader) if view is not None else None
    elected = LeaderElected(
        leader=leader,
        previous=previous,
        conn_url=(member.conn_url or None) if member is not None else None,
        revision=revision,
    )
    identity = f"{leader}/{revision}" if revision else None
    return EventDraft(elected, identity, _trace(memory))


def _trace(memory: TranslatorState) -> TraceName | None:
    return term_trace(memory.former.revision) if memory.former is not None else None
