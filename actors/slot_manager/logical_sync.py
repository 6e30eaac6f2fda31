"""Keep copies of the leader's logical slots on a replica, so that consumers survive a
failover.

A copy is usable if every change that its consumer still needs can be decoded from it.
That requires the WAL from the slot's restart_lsn, which is copied with the slot, and
old catalog rows from its catalog_xmin. The leader retains those rows once this
standby's hot_standby_feedback has reached it. Rows that it removed earlier were no
longer needed by its own slot. A copy is therefore safe once it has reached the
catalog_xmin that the leader's slot had when the feedback was first seen there (SLOT-08,
P-SLOT-22).

A copy must also not be ahead of the leader's slot, as a former leader's slot can be.
Its consumer would miss the changes in between.
"""

from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.slot_manager.desired import (
    cascade_chain,
    matches_definition,
)
from regnal.actors.slot_manager.state import (
    VERSION_17,
    DesiredSlot,
    ProtectedSlot,
    SlotManager,
)
from regnal.messages.base import Instant
from regnal.messages.frozen import frozen, replace
from regnal.messages.postgres import CopyLogicalSlots, SlotView
from regnal.messages.reasons import Reason, because
from regnal.messages.slots import (
    MISSING_WAL_LIMIT,
    CompareLogicalSlots,
    LeaderSlot,
    LogicalSlotsCompared,
)

HALF_OF_ALL_XIDS = 1 << 31
TO_BE_COPIED = because("SLOT_TO_BE_COPIED")


@frozen
class _SlotIndex:
    """The parts of the state that decide whether a copy is safe, by slot name."""

    local: dict[str, SlotView]
    on_leader: dict[str, LeaderSlot]
    protected: dict[str, ProtectedSlot]
    unusable: set[str]


def is_older(xid: int, other: int) -> bool:
    """Return True if transaction ID `xid` precedes `other`, allowing for wraparound."""
    return (other - xid) % (2 * HALF_OF_ALL_XIDS) in range(1, HALF_OF_ALL_XIDS)


def apply_comparison(
    manager: SlotManager, compared: LogicalSlotsCompared, now: Instant
) -> SlotManager:
    """Record the leader's current logical slots, and which local copies are now
    protected.
    """
    updated = replace(manager, comparing=False, compared_at=now)
    if compared.error is not None:
        return replace(updated, not_compared=compared.error)
    local_slots = {slot.name: slot for slot in manager.slots}
    protected_names = {entry.name for entry in manager.protected}
    newly_protected = [
        ProtectedSlot(leader_slot.name, leader_slot.catalog_xmin)
        for leader_slot in compared.slots
        if leader_slot.name in local_slots
        and leader_slot.name not in protected_names
        and not _is_ahead(local_slots[leader_slot.name], leader_slot)
        and _are_catalog_rows_retained(
            local_slots[leader_slot.name], compared.feedback_xmin
        )
    ]
    return replace(
        updated,
        compared=compared,
        not_compared=None,
        protected=(*manager.protected, *newly_protected),
    )


def _are_catalog_rows_retained(slot: SlotView, feedback: int | None) -> bool:
    """Return True if the leader retains the catalog rows that the slot needs.

    PostgreSQL guarantees that for the slots that it synchronizes itself.
    """
    if slot.synced:
        return True
    if feedback is None or slot.catalog_xmin is None:
        return False
    return not is_older(slot.catalog_xmin, feedback)


def _is_ahead(slot: SlotView, leader_slot: LeaderSlot) -> bool:
    return (slot.confirmed_flush_lsn or 0) > (leader_slot.confirmed_flush_lsn or 0)


def compare_with_the_leader(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Query the leader's logical slots once per cycle until every copy is safe.

    See P-SLOT-13 and P-SLOT-22.
    """
    if not _is_settled_replica(manager) or manager.comparing:
        return None
    assert manager.cluster is not None
    leader = manager.cluster.leader_member
    if leader is None or not leader.conn_url:
        return None
    if not manager.is_due(manager.compared_at, now):
        return None
    settled = _settled_slots(manager)
    names = tuple(
        name
        for name, reason in evaluate_copies(manager).items()
        if reason is not None or name not in settled
    )
    if not names:
        return None
    first = (*cascade_chain(manager), manager.member)[0]
    return RuleResult(
        replace(manager, comparing=True),
        emitted=(
            CompareLogicalSlots(
                names=names,
                leader_conn_url=leader.conn_url,
                feedback_slot=slot_name(first),
            ),
        ),
    )


def copy_logical_slots(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Copy the leader's logical slots that are missing or unusable here, if their WAL
    exists.

    Each copy operation restarts the local PostgreSQL (SLOT-08, P-SLOT-14).
    """
    if not _is_settled_replica(manager) or manager.compared is None:
        return None
    assert manager.settings is not None
    assert manager.cluster is not None
    leader = manager.cluster.leader_member
    if manager.settings.paused or leader is None or not leader.conn_url:
        return None
    if any(change == "copied" for change, _ in manager.asked):
        return None
    skipped = manager.busy_slots("copied", now).union(manager.copied)
    names = tuple(
        name
        for name, reason in evaluate_copies(manager).items()
        if reason == TO_BE_COPIED and name not in skipped
    )
    if not names:
        return None
    return RuleResult(
        manager.with_pending("copied", *names),
        emitted=(CopyLogicalSlots(names=names, leader_conn_url=leader.conn_url),),
        facts={"leader": leader.name, "oldest_wal": manager.compared.oldest_wal},
    )


def slots_blocking_synchronization(manager: SlotManager) -> set[str]:
    """Return the local slots that block PostgreSQL from synchronizing the leader's slot
    of the same name.

    Such a slot is an earlier copy, or dates from this member's own term (P-SLOT-15).
    """
    if manager.is_leader or manager.compared is None:
        return set()
    return {slot.name for slot in manager.slots if not slot.synced} & {
        leader_slot.name
        for leader_slot in manager.compared.slots
        if _is_synchronized(manager, leader_slot)
    }


def unusable_slots(manager: SlotManager) -> set[str]:
    """Return the slots that are unusable although pg_replication_slots does not show it."""
    return slots_blocking_synchronization(manager).union(manager.dead)


def evaluate_copies(manager: SlotManager) -> dict[str, Reason | None]:
    """Return, for each desired copy, why its consumer could not continue here after a
    failover, or None if it could.
    """
    copies = [desired for desired in manager.wishes if desired.by_copy]
    if not copies:
        return {}
    leader_slots = manager.compared.slots if manager.compared else ()
    index = _SlotIndex(
        local={slot.name: slot for slot in manager.slots},
        on_leader={slot.name: slot for slot in leader_slots},
        protected={slot.name: slot for slot in manager.protected},
        unusable=unusable_slots(manager),
    )
    return {desired.name: _why_not_safe(manager, desired, index) for desired in copies}


def _is_synchronized(manager: SlotManager, leader_slot: LeaderSlot) -> bool:
    """Return True if PostgreSQL synchronizes the slot, which it does only to direct
    standbys.
    """
    return leader_slot.failover and not cascade_chain(manager)


def _settled_slots(manager: SlotManager) -> set[str]:
    """Return the slots that need no more comparisons with the leader once they are safe.

    From PostgreSQL 17, the leader may enable `failover` on its slot later, and an
    unsynchronized copy must then be dropped.
    """
    is_before_17 = (
        manager.postgres is None or manager.postgres.server_version < VERSION_17
    )
    return {slot.name for slot in manager.slots if slot.synced or is_before_17}


def _why_not_safe(
    manager: SlotManager, desired: DesiredSlot, index: _SlotIndex
) -> Reason | None:
    slot = index.local.get(desired.name)
    leader_slot = index.on_leader.get(desired.name)
    if slot is not None and not matches_definition(slot, desired):
        return because("SLOT_NAME_TAKEN", found=f"{slot.database}/{slot.plugin}")
    if slot is None or slot.wal_status == "lost" or slot.name in index.unusable:
        return _why_not_copied(manager, desired, leader_slot) or TO_BE_COPIED
    if manager.compared is None:
        return _why_not_compared(manager)
    since = index.protected.get(desired.name)
    if since is None:
        is_ahead = leader_slot is not None and _is_ahead(slot, leader_slot)
        return because("SLOT_AHEAD" if is_ahead else "SLOT_ROWS_NOT_KEPT")
    if slot.synced or slot.catalog_xmin is None or since.xmin is None:
        return None
    if is_older(slot.catalog_xmin, since.xmin):
        return because("SLOT_ROWS_GONE")
    return None


def _why_not_copied(
    manager: SlotManager, desired: DesiredSlot, leader_slot: LeaderSlot | None
) -> Reason | None:
    """Return why the leader's slot cannot be copied according to the last comparison,
    or None.
    """
    if manager.compared is None:
        return _why_not_compared(manager)
    if leader_slot is None:
        return because("SLOT_NOT_AT_THE_LEADER")
    if (leader_slot.database, leader_slot.plugin) != (desired.database, desired.plugin):
        return because(
            "SLOT_IS_ANOTHER",
            found=f"{leader_slot.database}/{leader_slot.plugin}",
            configured=f"{desired.database}/{desired.plugin}",
        )
    if _is_synchronized(manager, leader_slot):
        return because("SLOT_NOT_SYNCHRONISED")
    return _why_not_decodable(leader_slot, manager.compared)


def _why_not_compared(manager: SlotManager) -> Reason:
    if manager.not_compared is None:
        return because("SLOT_NOT_KNOWN")
    return because("CONNECTION_FAILED", error=manager.not_compared)


def _why_not_decodable(
    leader_slot: LeaderSlot, compared: LogicalSlotsCompared
) -> Reason | None:
    if leader_slot.restart_lsn is None:
        return because("SLOT_LOST")
    oldest_wal = compared.oldest_wal
    if oldest_wal is None or oldest_wal - leader_slot.restart_lsn > MISSING_WAL_LIMIT:
        return because("SLOT_WAL_GONE", lsn=leader_slot.restart_lsn)
    return None


def is_leader_or_elected(manager: SlotManager) -> bool:
    """Return True if this member is the leader, or is named in the key and about to be."""
    named = manager.cluster.leader_name if manager.cluster else None
    return manager.is_leader or named == manager.member


def _is_settled_replica(manager: SlotManager) -> bool:
    return (
        manager.is_ready
        and not is_leader_or_elected(manager)
        and manager.intent_kind is None
        and manager.phase == "standby"
    )
