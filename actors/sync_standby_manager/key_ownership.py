"""Determine whether this member may write the `sync` key, and with which term record."""

from regnal.actors.foreign.provisional_lease import has_leased_as_replaced_primary
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.base import Instant
from regnal.messages.term_record import Term


def may_change_key(manager: SyncManager, now: Instant) -> bool:
    """Return True if this member holds the term, and `key` shows its claim."""
    granted = manager.authority(now)
    if granted == "foreign":
        return _may_change_key_without_record(manager, now)
    term = manager.key.term if manager.key else None
    is_own = term is not None and term.holder == manager.member and not term.recovered
    return granted == "holder" and is_own


def next_term(manager: SyncManager) -> Term | None:
    """Return the record for the next write of the key, or None if this member has no term."""
    term = manager.key.term if manager.key else None
    if term is None or term.holder != manager.member or not manager.keeps_terms:
        return None
    update: dict[str, object] = {"sequence": term.sequence + 1}
    if manager.runs == "primary":
        update |= {"timeline": manager.own_timeline or term.timeline, "before": None}
    return term.model_copy(update=update)


def _may_change_key_without_record(manager: SyncManager, now: Instant) -> bool:
    """Return True if `sync` names this member as the leader, or this member may claim it.

    A daemon that was suspended still believes that it has the lease, and can read the
    key of a later leader before it learns otherwise. Overwriting that key would make
    this member eligible again, although it lacks the commits of that leader.
    """
    holder = manager.key.leader if manager.key else None
    if has_leased_as_replaced_primary(manager):
        # A write would start a second branch of the record.
        return holder == manager.member and next_term(manager) is None
    if holder == manager.member:
        return True
    is_valid = manager.lease.until is not None and now < manager.lease.until
    is_unclaimed = not holder and manager.leader is None
    return is_valid and (is_unclaimed or manager.leader == manager.member)
