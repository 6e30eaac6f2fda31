"""Rules for failover slots, which PostgreSQL 17 and later synchronize to the standbys.

Two tasks remain for the daemon. It must enable `failover` on each logical slot. It must
also keep consumers from receiving changes that the next leader might lack: PostgreSQL
sends them only what the standbys in synchronized_standby_slots have received
(P-SLOT-15).
"""

from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.slot_manager.desired import (
    existing_desired_slots,
    matches_definition,
    permanent_slots,
)
from regnal.actors.slot_manager.state import VERSION_17, SlotManager
from regnal.messages.base import Instant
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import replace
from regnal.messages.postgres import SlotView
from regnal.messages.slots import AlterSlot, SetSynchronizedSlots


def use_failover_slots(manager: SlotManager) -> bool:
    """Return True if logical slots should have `failover` enabled.

    They should not while any member runs Patroni, which does not enable slot
    synchronization and copies only slots without that flag.
    """
    assert manager.cluster is not None
    return (
        manager.postgres is not None
        and manager.postgres.server_version >= VERSION_17
        and all(
            member.runs_regnal or member.name == manager.member
            for member in manager.cluster.members
        )
    )


def mark_slots_for_failover(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Set the `failover` flag of logical slots, which is possible only while they are
    inactive.

    See P-SLOT-15.
    """
    if not _is_primary_on_version_17(manager):
        return None
    failover = use_failover_slots(manager)
    busy = manager.busy_slots("altered", now)
    mismatched = [
        slot
        for slot, desired in existing_desired_slots(manager)
        if slot.type == "logical"
        and matches_definition(slot, desired)
        and not slot.active
        and slot.failover != failover
        and slot.name not in busy
    ]
    if not mismatched:
        return None
    return RuleResult(
        manager.with_pending("altered", *(slot.name for slot in mismatched)),
        emitted=tuple(
            AlterSlot(name=slot.name, database=slot.database or "", failover=failover)
            for slot in mismatched
        ),
    )


def hold_consumers_back(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Set synchronized_standby_slots to the slots of the standbys that could be
    promoted.

    A disconnected standby is removed at once, because consumers would wait for it
    (P-SLOT-15).
    """
    if not _is_primary_on_version_17(manager) or manager.synchronizing:
        return None
    assert manager.settings is not None
    has_logical_slots = any(slot.type == "logical" for slot in permanent_slots(manager))
    if not has_logical_slots and not manager.settings.manages_synchronized_slots:
        return None
    names = _slots_of_successors(manager)
    if names == manager.synchronized or now < manager.synchronize_at:
        return None
    return RuleResult(
        replace(manager, synchronizing=True),
        emitted=(
            SetSynchronizedSlots(names=names, timeout=manager.settings.retry_timeout),
        ),
        facts={"before": manager.synchronized},
    )


def _is_primary_on_version_17(manager: SlotManager) -> bool:
    return (
        manager.is_ready
        and manager.is_primary
        and manager.has_lease
        and manager.postgres is not None
        and manager.postgres.server_version >= VERSION_17
    )


def _slots_of_successors(manager: SlotManager) -> tuple[str, ...]:
    assert manager.cluster is not None
    streaming = {
        slot.name: slot
        for slot in manager.slots
        if slot.type == "physical" and slot.active
    }
    names = (slot_name(m.name) for m in manager.cluster.members if m.tags.may_lead)
    members = {slot_name(member.name): member for member in manager.cluster.members}
    return tuple(
        name
        for name in sorted(names)
        if name in streaming and _may_take_over(manager, members[name], streaming[name])
    )


def _may_take_over(manager: SlotManager, member: MemberView, slot: SlotView) -> bool:
    """Return True if an automatic failover could currently choose the member."""
    settings, cluster, status = manager.settings, manager.cluster, manager.postgres
    assert settings is not None
    assert cluster is not None
    assert status is not None
    if settings.is_synchronous:
        sync = cluster.sync
        return sync is not None and sync.allows(member.name)
    behind = (status.write_lsn or 0) - (slot.restart_lsn or 0)
    return behind <= settings.maximum_lag_on_failover
