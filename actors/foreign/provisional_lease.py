"""Infer whether a primary has acquired the lease although another member has replaced it."""

from typing import Protocol

from regnal.actors.foreign.replaced_primary import (
    history_shows_successor,
    is_former_primary_replaced,
    was_renamed,
)
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.frozen import frozen, replace
from regnal.messages.lease import AcquireLeader, LeaderRenewed
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import PostgresStatus
from regnal.messages.settings import Settings


@frozen
class ProvisionalLease:
    provisional_timeline: int = 0
    """Timeline of the primary when it requested the lease of an initialized cluster.

    Such a request can rest on a snapshot that a suspended daemon received long ago. The value
    returns to 0 once a renewal finds no successor, or the server runs as a standby.
    """

    reuses_leader_key: bool = False
    """True if this member requested a leader key that already named it while PostgreSQL was down.

    The key may be from a provisional lease that was acquired before a reboot. The value returns
    to False once the server runs as a standby, or as a primary whose renewal finds no successor.
    """

    claimed_timeline: int = 0
    """Timeline of the primary when `sync` last named it as the leader, or 0 if it has not."""


class LeaseFacts(Protocol):
    """The part of `Facts` that this module reads."""

    @property
    def member(self) -> MemberName: ...
    @property
    def settings(self) -> Settings | None: ...
    @property
    def cluster(self) -> ClusterView | None: ...
    @property
    def postgres(self) -> PostgresStatus | None: ...
    @property
    def phase(self) -> Phase: ...
    @property
    def provisional(self) -> ProvisionalLease: ...
    @property
    def leader(self) -> MemberName | None: ...
    @property
    def is_excluded_by_sync(self) -> bool: ...
    @property
    def is_replaced(self) -> bool: ...


def update_provisional(facts: LeaseFacts, message: Message) -> ProvisionalLease:
    """Return `facts.provisional` updated for `message`; the same object if that has no effect."""
    known, postgres = facts.provisional, facts.postgres
    match message:
        case AcquireLeader():
            return _mark_as_provisional(facts, message)
        case PhaseChanged(phase="standby" | "absent"):
            return _end(known)
        case LeaderRenewed() if _is_lease_confirmed(facts):
            return _end(known)
        case ClusterObserved(view=view) if facts.phase == "primary" and postgres:
            is_named = view.sync is not None and view.sync.leader == facts.member
            if is_named and postgres.timeline not in (0, known.claimed_timeline):
                return replace(known, claimed_timeline=postgres.timeline)
    return known


def has_successor(facts: LeaseFacts, timeline: int) -> bool:
    """Return True if `sync` or `history` shows that another member may have led since this
    one was the primary on `timeline`.

    A successor claims `sync` before its promotion, and can acknowledge commits before it
    writes `history`.
    """
    cluster, is_excluded = facts.cluster, facts.is_excluded_by_sync
    if cluster is None or not timeline:
        return False
    if timeline == facts.provisional.claimed_timeline and is_excluded:
        return True
    if not cluster.history:
        is_renamed = was_renamed(facts.postgres, cluster.sync)
        return timeline == 1 and is_excluded and not is_renamed
    return history_shows_successor(
        facts.member, timeline, cluster, is_excluded=is_excluded
    )


def has_leased_as_replaced_primary(facts: LeaseFacts) -> bool:
    """Return True if this primary requested the lease before it learned of its successor.

    It must release the lease and leave `sync` and `history` unchanged. Otherwise, the
    other members would be rewound to it (PAUSE-03).
    """
    cluster, settings, postgres = facts.cluster, facts.settings, facts.postgres
    if facts.provisional.reuses_leader_key and cluster and settings and postgres:
        return is_former_primary_replaced(facts.member, postgres, cluster, settings)
    return has_successor(facts, facts.provisional.provisional_timeline)


def is_lease_trusted(facts: LeaseFacts) -> bool:
    """Return False until a snapshot shows that a provisional lease has no successor."""
    if has_leased_as_replaced_primary(facts):
        return False
    return not facts.provisional.provisional_timeline or _is_lease_confirmed(facts)


def may_write_history(facts: LeaseFacts) -> bool:
    if has_leased_as_replaced_primary(facts):
        return False
    if facts.is_replaced and facts.leader != facts.member:
        return False  # A daemon that was suspended has yet to learn that its lease is gone.
    # `has_successor` relies on the claim of `sync` coming first.
    return not facts.is_excluded_by_sync


def _mark_as_provisional(facts: LeaseFacts, request: AcquireLeader) -> ProvisionalLease:
    known, cluster, postgres = facts.provisional, facts.cluster, facts.postgres
    if cluster is None or not cluster.is_initialized or postgres is None:
        return known
    if facts.phase == "primary":
        timeline = postgres.timeline or known.provisional_timeline
        return replace(known, provisional_timeline=timeline)
    is_reused = request.only_if_ours and facts.phase != "standby"
    return replace(known, reuses_leader_key=is_reused)


def _end(known: ProvisionalLease) -> ProvisionalLease:
    if not known.provisional_timeline and not known.reuses_leader_key:
        return known
    return replace(known, provisional_timeline=0, reuses_leader_key=False)


def _is_lease_confirmed(facts: LeaseFacts) -> bool:
    """Return True if a snapshot shows the provisional lease, and no successor."""
    known = facts.provisional
    is_checked = known.provisional_timeline > 0 or (
        known.reuses_leader_key and facts.phase == "primary"
    )
    is_observed = is_checked and facts.leader == facts.member
    return is_observed and not has_leased_as_replaced_primary(facts)
