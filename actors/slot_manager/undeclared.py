"""Decide which logical slots that `slots` does not list must be kept (SLOT-11).

A consumer creates such a slot itself. If the slot is dropped, the consumer creates it
again and silently misses the changes in between. The slot is therefore kept, unless it
is known to have been declared, or it cannot serve its consumer, or it endangers the
server.
"""

import re

from regnal.actors.slot_manager.desired import find_ignored, permanent_slots
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import LSN, Bytes
from regnal.messages.cluster import ClusterView, LeaderStatus
from regnal.messages.frozen import replace
from regnal.messages.host import DiskSpace
from regnal.messages.postgres import DropSlot, PostgresStatus, SlotView
from regnal.messages.reasons import because
from regnal.messages.settings import SlotMatcher
from regnal.messages.slots import DEFAULT_KEPT_WAL

DECODES_ON_STANDBYS_SINCE = 160000

RESERVE_FRACTION = 0.05
MIN_RESERVE: Bytes = 1 << 30
MAX_RESERVE: Bytes = 10 << 30
MAX_RESERVE_FRACTION = 0.25
"""The bounds of the free space below which a WAL volume is about to be full. That space
must last for one `loop_wait` and a checkpoint, but cannot be most of a small volume.
"""

SEGMENT_SIZE: Bytes = 16 << 20
SEGMENT_NAME = re.compile(r"[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})")


def plan_drops(manager: SlotManager, unlisted: list[SlotView]) -> list[DropSlot]:
    """Return the commands for those of the inactive, unlisted slots that must go."""
    if not unlisted:
        return []
    assert manager.postgres is not None
    declared, primary_slots = set(manager.declared), set(manager.primary_slots)
    retained_from = _retained_by_others(manager.postgres, unlisted)
    drops = (
        DropSlot(name=slot.name)
        if slot.type == "physical" or slot.name in declared
        else _plan_undeclared_drop(manager, slot, primary_slots, retained_from)
        for slot in unlisted
    )
    return [drop for drop in drops if drop is not None]


def _plan_undeclared_drop(
    manager: SlotManager, slot: SlotView, primary_slots: set[str], retained_from: LSN
) -> DropSlot | None:
    status, name = manager.postgres, slot.name
    assert status is not None
    if not manager.is_primary and (
        status.server_version < DECODES_ON_STANDBYS_SINCE
        or slot.failover
        or name in primary_slots
    ):
        return DropSlot(name=name, reason=because("SLOT_LEFT_ON_STANDBY"))
    if slot.wal_status == "lost":
        return DropSlot(name=name, reason=because("SLOT_INVALIDATED"))
    disk = status.wal_disk
    if disk is None or slot.restart_lsn is None or not _is_nearly_full(disk):
        return None
    # A slot that would not even double the free space is not what fills the disk.
    gain = retained_from - slot.restart_lsn
    if gain <= max(disk.free, DEFAULT_KEPT_WAL):
        return None
    reason = because(
        "SLOT_FILLS_DISK",
        retained=(status.position - slot.restart_lsn) >> 20,
        free=disk.free >> 20,
        directory=disk.path,
    )
    return DropSlot(name=name, reason=reason, then_checkpoint=True)


def _is_nearly_full(disk: DiskSpace) -> bool:
    reserve = max(RESERVE_FRACTION * disk.size, MIN_RESERVE)
    return disk.free < min(reserve, MAX_RESERVE, MAX_RESERVE_FRACTION * disk.size)


def _retained_by_others(status: PostgresStatus, unlisted: list[SlotView]) -> LSN:
    """Return the start of the WAL that would be retained without the unlisted slots."""
    names = {slot.name for slot in unlisted}
    starts = [s.restart_lsn for s in status.slots if s.name not in names]
    starts += (_unarchived_from(status), status.position)
    return min(filter(None, starts), default=0)


def _unarchived_from(status: PostgresStatus) -> LSN | None:
    """Return the start of the WAL that waits for a failing archiver, if any.

    With segments above the default size, the result is too low, which keeps the slot.
    """
    if not status.unarchived:
        return None
    segment = SEGMENT_NAME.match(status.unarchived)
    if segment is None:  # a history file
        return status.timeline_start
    return (int(segment[1], 16) << 32) + int(segment[2], 16) * SEGMENT_SIZE


def record_configured_slots(manager: SlotManager) -> SlotManager:
    """Record the logical slots that the settings list.

    Only the configuration in the DCS declares a slot. A saved copy may be newer than a
    DCS that was restored, which would look like a removal.
    """
    if manager.settings is None:
        return manager
    names = {s.name for s in manager.settings.slots if s.type == "logical"}
    if not names:
        return manager
    copies = _union(manager.primary_slots, names)
    config = manager.cluster.config if manager.cluster else None
    if config is None or config != manager.applied_config:
        return replace(manager, primary_slots=copies)
    names &= {slot.name for slot in permanent_slots(manager)}
    return replace(
        manager, primary_slots=copies, declared=_union(manager.declared, names)
    )


def record_published_slots(
    manager: SlotManager, view: ClusterView, *, is_status_new: bool
) -> SlotManager:
    """Take the declared slots from the `status` key, which outlasts daemons and leaders.

    The key replaces what a primary remembers, so that a DCS which has lost a declaration
    does not appear to have removed it. For the same reason, nothing counts as declared
    once the configuration is missing.
    """
    if view.config is None:
        return replace(manager, declared=())
    if not is_status_new:
        return manager
    is_standby = manager.postgres is not None and manager.postgres.is_standby
    remembered = manager.declared if is_standby else ()
    return replace(manager, declared=_union(remembered, _declared_in(view.status)))


def _declared_in(status: LeaderStatus | None) -> set[str]:
    # Only Regnal writes a roster, and is known to publish no undeclared slot.
    if status is None or not status.roster:
        return set()
    return {slot.name for slot in status.slots} - set(status.retain_slots)


def record_existing_slots(manager: SlotManager, status: PostgresStatus) -> SlotManager:
    """Record the logical slots of a primary, and forget the slots that no longer exist."""
    if not status.is_accepting:
        control = status.control
        if control is None:
            return manager
        return replace(manager, stopped_as_primary=not control.was_standby)
    logical = [slot for slot in status.slots if slot.type == "logical"]
    is_from_primary = status.is_primary or manager.stopped_as_primary
    declared = set(manager.declared) - _find_handed_over(manager, logical)
    primary_slots = set(manager.primary_slots)
    return replace(
        manager,
        stopped_as_primary=False,
        declared=tuple(slot.name for slot in logical if slot.name in declared),
        primary_slots=tuple(
            slot.name
            for slot in logical
            if is_from_primary or slot.name in primary_slots
        ),
    )


def _find_handed_over(manager: SlotManager, slots: list[SlotView]) -> set[str]:
    """Return the slots that `ignore_slots` names, whose consumers then manage them.

    An empty entry, which also stands in for invalid options, names no slot.
    """
    settings = manager.settings
    if settings is None or SlotMatcher() in settings.ignore_slots:
        return set()
    return find_ignored(slots, settings)


def _union(known: tuple[str, ...], names: set[str]) -> tuple[str, ...]:
    return tuple(sorted(names.union(known)))
