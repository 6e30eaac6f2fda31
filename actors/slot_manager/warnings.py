"""Rules of the slot manager that warn the administrator about slot problems."""

from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.slot_manager.desired import (
    existing_desired_slots,
    matches_definition,
)
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import Instant, MemberName
from regnal.messages.frozen import replace
from regnal.messages.slots import (
    LogicalSlotMismatched,
    LogicalSlotsNotSupported,
    SlotNameClash,
    SlotNamesClash,
)


def tell_which_names_clash(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Report members whose names map to the same slot name (SLOT-02)."""
    if manager.cluster is None:
        return None
    groups: dict[str, list[MemberName]] = {}
    for member in manager.cluster.members:
        groups.setdefault(slot_name(member.name), []).append(member.name)
    clashes = tuple(
        SlotNameClash(slot=slot, members=tuple(members))
        for slot, members in sorted(groups.items())
        if len(members) > 1
    )
    if clashes == manager.clashes_told:
        return None
    return RuleResult(
        replace(manager, clashes_told=clashes),
        emitted=(SlotNamesClash(clashes=clashes),),
    )


def tell_what_is_not_supported(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Report configured logical slots if PostgreSQL is older than version 11 (SLOT-09)."""
    status = manager.postgres
    if manager.settings is None or status is None or not status.server_version:
        return None
    names: tuple[str, ...] = ()
    if not manager.can_advance_slots:
        names = tuple(s.name for s in manager.settings.slots if s.type == "logical")
    if names == manager.unsupported_told:
        return None
    updated = replace(manager, unsupported_told=names)
    if not names:
        return RuleResult(updated)
    return RuleResult(
        updated,
        emitted=(
            LogicalSlotsNotSupported(names=names, server_version=status.server_version),
        ),
    )


def tell_what_does_not_fit(
    manager: SlotManager, now: Instant
) -> RuleResult[SlotManager] | None:
    """Report slots whose type, database or plugin differs from the configured slot of
    that name.
    """
    if not manager.is_ready:
        return None
    pairs = [
        pair
        for pair in existing_desired_slots(manager)
        if not matches_definition(*pair)
    ]
    names = tuple(slot.name for slot, _ in pairs)
    if names == manager.mismatched_told:
        return None
    reported = set(manager.mismatched_told)
    return RuleResult(
        replace(manager, mismatched_told=names),
        emitted=tuple(
            LogicalSlotMismatched(
                name=slot.name,
                found=f"{slot.type}/{slot.database}/{slot.plugin}",
                configured=f"{desired.type}/{desired.database}/{desired.plugin}",
            )
            for slot, desired in pairs
            if slot.name not in reported
        ),
    )
