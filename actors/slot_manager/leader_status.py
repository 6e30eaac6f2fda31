"""Build the `status` key, with the leader's LSN and slot positions (docs/wire-contract.md
2.5).
"""

from regnal.actors.shared.roster import updated_roster
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.shared.slot_positions import position_of
from regnal.actors.slot_manager.desired import permanent_slots, retained_slots
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import LSN, Instant
from regnal.messages.cluster import LeaderStatus, SlotPosition


def leader_status(manager: SlotManager, now: Instant) -> LeaderStatus | None:
    """Return the current status, or None unless PostgreSQL is fully healthy (ELEC-05)."""
    status = manager.postgres
    if status is None or manager.settings is None or manager.cluster is None:
        return None
    if not status.is_accepting or not status.position:
        return None
    settled = "primary" if manager.is_primary else "standby"
    if manager.phase != settled:
        return None
    if not manager.is_primary and not manager.settings.is_standby_cluster:
        return None
    roster = updated_roster(manager.cluster, manager.settings.retired_members)
    if not manager.can_advance_slots or not manager.settings.use_slots:
        return LeaderStatus(optime=status.position, roster=roster)
    members = _member_slots(manager, now) if manager.retains_slots else ()
    permanent = {slot.name for slot in permanent_slots(manager)}
    published = {*members, *permanent, *manager.declared}
    positions: dict[str, LSN] = {}
    for slot in status.slots:
        position = position_of(slot)
        if slot.name in published and position is not None:
            positions[slot.name] = position
    if manager.retains_slots:
        positions[slot_name(manager.member)] = status.position
    return LeaderStatus(
        optime=status.position,
        slots=tuple(
            SlotPosition(name=name, lsn=positions[name]) for name in sorted(positions)
        ),
        retain_slots=tuple(name for name in members if name not in permanent),
        roster=roster,
    )


def _member_slots(manager: SlotManager, now: Instant) -> tuple[str, ...]:
    """Return the slot names of all members, including this one and retained absent
    ones.
    """
    assert manager.cluster is not None
    names = [slot_name(member.name) for member in manager.cluster.members]
    excluded = {slot_name(m.name) for m in manager.cluster.members if m.tags.nostream}
    names += [gone.slot for gone in retained_slots(manager, now)]
    names = [slot_name(manager.member), *(n for n in names if n not in excluded)]
    return tuple(sorted(dict.fromkeys(names)))
