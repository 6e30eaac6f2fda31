"""Report how a failover affects the consumers of logical slots, before and after it."""

import re

from regnal.actors.rule_list import RuleResult
from regnal.actors.slot_manager.desired import (
    depends_on_archive,
    find_ignored,
    is_used_by_citus,
    permanent_slots,
)
from regnal.actors.slot_manager.logical_sync import (
    evaluate_copies,
    is_leader_or_elected,
)
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import Instant
from regnal.messages.frozen import replace
from regnal.messages.postgres import SlotView
from regnal.messages.reasons import Reason, because
from regnal.messages.slots import (
    InheritedSlot,
    LogicalSlotsInherited,
    LogicalSlotsJudged,
    SlotReadiness,
)

TABLE_SYNC_SLOT = re.compile(r"pg_\d+_sync_\d+_\d+")
"""The name of the slot through which a subscription copies one table."""


def tell_what_a_failover_would_lose(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Report the logical slots that a failover would lose, whenever that changes
    (P-SLOT-22).
    """
    if not manager.is_ready or manager.intent_kind is not None:
        return None
    if is_leader_or_elected(manager) and not manager.is_primary:
        return None  # about to be promoted; keep the result for the inherited slots
    verdicts = (
        _evaluate_leader_slots(manager)
        if manager.is_leader
        else _evaluate_replica_slots(manager)
    )
    if verdicts == manager.judged:
        return None
    return RuleResult(
        replace(manager, judged=verdicts), emitted=(LogicalSlotsJudged(slots=verdicts),)
    )


def tell_what_was_inherited(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """After a promotion, report where each logical slot's consumer can resume
    (P-SLOT-22).
    """
    if not manager.inherits:
        return None
    local_slots = {slot.name: slot for slot in manager.slots if slot.type == "logical"}
    verdicts = {readiness.name: readiness.reason for readiness in manager.judged}
    names = [slot.name for slot in permanent_slots(manager) if slot.type == "logical"]
    slots = tuple(
        InheritedSlot(
            name=name,
            goes_on_at=local_slots[name].confirmed_flush_lsn
            if name in local_slots
            else None,
            reason=verdicts.get(name, because("SLOT_ROWS_NOT_KEPT")),
        )
        for name in sorted(names)
    )
    updated = replace(manager, inherits=False)
    if not slots:
        return RuleResult(updated)
    return RuleResult(updated, emitted=(LogicalSlotsInherited(slots=slots),))


def _evaluate_replica_slots(manager: SlotManager) -> tuple[SlotReadiness, ...]:
    """Evaluate the permanent logical slots on a replica that is allowed to become the
    leader.
    """
    assert manager.settings is not None
    if not manager.settings.tags.may_lead:
        return ()
    if depends_on_archive(manager):
        return tuple(
            SlotReadiness(name=slot.name, reason=because("SLOT_NOT_STREAMED"))
            for slot in permanent_slots(manager)
            if slot.type == "logical"
        )
    return tuple(
        SlotReadiness(name=name, reason=reason)
        for name, reason in evaluate_copies(manager).items()
    )


def _evaluate_leader_slots(manager: SlotManager) -> tuple[SlotReadiness, ...]:
    """Return the leader's unmanaged logical slots, which a failover would lose."""
    assert manager.settings is not None
    ignored = find_ignored(manager.slots, manager.settings)
    permanent = {slot.name for slot in permanent_slots(manager)}
    declared = set(manager.declared)
    return tuple(
        SlotReadiness(name=slot.name, reason=_why_not_permanent(slot, declared))
        for slot in manager.slots
        if slot.type == "logical"
        and slot.name not in permanent
        and not slot.failover
        and slot.name not in ignored
        and not is_used_by_citus(manager, slot)
    )


def _why_not_permanent(slot: SlotView, declared: set[str]) -> Reason:
    if slot.name in declared:
        return because("SLOT_REMOVED")
    if TABLE_SYNC_SLOT.fullmatch(slot.name):
        return because("SLOT_COPIES_TABLE")
    return because("SLOT_NOT_PERMANENT")
