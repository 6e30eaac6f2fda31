"""Update the slot manager's state from messages. This module makes no decisions."""

from regnal.actors.shared.last_dcs_state import with_vanished_members
from regnal.actors.shared.lease import LEASE_OWNERSHIP_MESSAGES
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.shared.upgrade import has_lost_record, parse_upgrade
from regnal.actors.slot_manager.desired import retained_names
from regnal.actors.slot_manager.logical_sync import apply_comparison
from regnal.actors.slot_manager.state import (
    COPY_AGAIN_AFTER,
    PERIODIC_WORK_FRACTION,
    AbsentMemberSlot,
    SlotCooldown,
    SlotManager,
)
from regnal.actors.slot_manager.undeclared import (
    record_existing_slots,
    record_published_slots,
)
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyRefused,
    KeyUnconfirmed,
    SlotPosition,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaderAcquired
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
    SlotChanged,
    SlotRefused,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.requests import FailsafePosted
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.slots import (
    LogicalSlotsCompared,
    SynchronizedSlotsRefused,
    SynchronizedSlotsSet,
)


def update(
    before: SlotManager, manager: SlotManager, message: Message, now: Instant
) -> SlotManager:
    """Return the state updated for the message, before any rule is evaluated."""
    if before.postmaster.is_stale_exit(message):
        return manager
    if isinstance(message, LEASE_OWNERSHIP_MESSAGES):
        return _apply_lease_result(before, manager, message, now)
    match message:
        case ConfigurationApplied(settings=settings, dynamic=dynamic):
            former = before.settings
            same = former is not None and former.slots == settings.slots
            was_managed = former is not None and former.manages_synchronized_slots
            is_known = same and was_managed == settings.manages_synchronized_slots
            return replace(
                manager,
                applied_config=dynamic,
                copied=manager.copied if same else (),
                synchronized=manager.synchronized if is_known else None,
            )
        case ClusterObserved() if manager.cluster is not None:
            view = manager.cluster
            if not has_lost_record(manager.upgrade, view):
                manager = replace(manager, upgrade=parse_upgrade(view.config))
            return _apply_snapshot(before, manager, view, now)
        case ClusterRecalled(view=saved):
            names = {slot_name(member.name) for member in saved.members}
            return replace(
                manager, last_retained=manager.last_retained or tuple(sorted(names))
            )
        case KeyRefused(key="status") | KeyUnconfirmed(key="status"):
            return replace(manager, written=None)
        case SlotChanged(name=name, change=change):
            return _apply_slot_change(manager, name, change, now)
        case SlotRefused():
            return _apply_slot_failure(manager, message, now)
        case FailsafePosted():
            return _apply_failsafe_request(manager, message)
        case FailsafeAnswered(votes=votes):
            positions = (
                SlotPosition(name=slot_name(vote.name), lsn=vote.lsn)
                for vote in votes
                if vote.lsn is not None
            )
            return replace(manager, positions=tuple(positions))
        case SynchronizedSlotsSet(names=names):
            return replace(manager, synchronizing=False, synchronized=names)
        case SynchronizedSlotsRefused():
            return replace(
                manager,
                synchronizing=False,
                synchronized=None,
                synchronize_at=now + _cycle_interval(manager),
            )
        case LogicalSlotsCompared():
            return apply_comparison(manager, message, now)
        case PostgresObserved(status=status):
            return _apply_status(manager, status)
        case PostgresPromoted() if manager.postgres is not None:
            slots = manager.settings.slots if manager.settings is not None else ()
            inherits = any(slot.type == "logical" for slot in slots)
            return replace(manager, status_due=True, inherits=inherits)
        case PostgresStarted() | PostmasterExited():
            # Commands sent to the previous postmaster are void, except for a slot copy,
            # which restarts PostgreSQL itself (SLOT-12).
            copies = tuple(
                pending for pending in manager.asked if pending[0] == "copied"
            )
            return replace(manager, asked=copies, synchronized=None)
        case _:
            return manager


def _apply_status(manager: SlotManager, status: PostgresStatus) -> SlotManager:
    observed = replace(record_existing_slots(manager, status), is_observed=True)
    if not status.is_accepting:
        return observed
    healthy = {slot.name for slot in status.slots if slot.wal_status != "lost"}
    return replace(
        observed,
        slots=status.slots,
        copied=tuple(name for name in manager.copied if name not in healthy),
    )


def _apply_snapshot(
    before: SlotManager, manager: SlotManager, view: ClusterView, now: Instant
) -> SlotManager:
    status_changed = before.cluster is None or before.cluster.status != view.status
    updated = replace(
        record_published_slots(manager, view, is_status_new=status_changed),
        known_members=with_vanished_members(manager.known_members, view),
        written=view.status if status_changed else manager.written,
        positions=(),
        last_retained=view.status.retain_slots
        if view.status
        else manager.last_retained,
    )
    if view.leader_name not in (None, manager.member, before.last_leader):
        updated = replace(
            updated,
            former_status=view.status if before.last_leader is not None else None,
            copied=(),
            protected=(),
            compared=None,
            compared_at=None,
            not_compared=None,
        )
    elif view.leader_name != manager.member and view.member(manager.member) is None:
        # The leader does not retain catalog rows for a member that has been absent for
        # long.
        updated = replace(updated, protected=())
    if not manager.has_lease:
        return updated
    names = (slot_name(member.name) for member in before.known_members)
    return replace(updated, gone=_absent_member_slots(updated, tuple(names), now))


def _apply_lease_result(
    before: SlotManager, manager: SlotManager, message: Message, now: Instant
) -> SlotManager:
    if not manager.has_lease:
        return replace(manager, gone=(), status_due=False)
    if before.has_lease and not isinstance(message, LeaderAcquired):
        return manager
    return _become_leader(manager, now)


def _apply_failsafe_request(
    manager: SlotManager, request: FailsafePosted
) -> SlotManager:
    """Take slot positions from a failsafe request, but only from the known leader
    (P-FSAFE-06).
    """
    settings = manager.settings
    if settings is None or not settings.failsafe_mode or manager.is_leader:
        return manager
    if request.name != manager.last_leader:
        return manager
    positions = (SlotPosition(name=name, lsn=lsn) for name, lsn in request.slots)
    return replace(manager, positions=tuple(positions))


def _become_leader(manager: SlotManager, now: Instant) -> SlotManager:
    """On becoming the leader, restart the retention time of every retained slot
    (P-SLOT-04).
    """
    known = (slot_name(member.name) for member in manager.known_members)
    names = (*retained_names(manager), *known) if manager.cluster is not None else ()
    leading = replace(manager, gone=(), status_due=True)
    return replace(leading, gone=_absent_member_slots(leading, names, now))


def _absent_member_slots(
    manager: SlotManager, names: tuple[str, ...], now: Instant
) -> tuple[AbsentMemberSlot, ...]:
    """Return the slots, among `names` and those already gone, whose member has no key and is
    not retired.
    """
    assert manager.cluster is not None or not names
    members = manager.cluster.members if manager.cluster else ()
    retired = manager.settings.retired_members if manager.settings else ()
    omitted = {*map(slot_name, (manager.member, *retired, *(m.name for m in members)))}
    since = {gone.slot: gone.since for gone in manager.gone}
    for name in names:
        since.setdefault(name, now)
    return tuple(
        AbsentMemberSlot(name, since[name])
        for name in sorted(since)
        if name not in omitted
    )


def _apply_slot_change(
    manager: SlotManager, name: str, change: str, now: Instant
) -> SlotManager:
    updated = _complete_operation(manager, change, name, now)
    if change == "copied":
        return replace(
            updated,
            copied=(*manager.copied, name),
            dead=tuple(dead for dead in manager.dead if dead != name),
            protected=tuple(p for p in manager.protected if p.name != name),
        )
    if change != "dropped":
        return updated
    slots = manager.slots
    index = next((i for i, slot in enumerate(slots) if slot.name == name), len(slots))
    # A consumer may create its own slot under this name at once.
    return replace(
        updated,
        slots=slots[:index] + slots[index + 1 :],
        declared=_without(manager.declared, name),
        primary_slots=_without(manager.primary_slots, name),
        status_due=manager.status_due
        or (manager.has_lease and name in manager.declared),
    )


def _cycle_interval(manager: SlotManager) -> Seconds:
    return PERIODIC_WORK_FRACTION * (
        manager.settings.loop_wait if manager.settings else 0
    )


def _apply_slot_failure(
    manager: SlotManager, failure: SlotRefused, now: Instant
) -> SlotManager:
    updated = _complete_operation(
        manager, failure.change, failure.name, now, failure.cost_a_restart
    )
    if not failure.is_dead or failure.name in manager.dead:
        return updated
    return replace(updated, dead=(*manager.dead, failure.name))


def _complete_operation(
    manager: SlotManager,
    change: str,
    name: str,
    now: Instant,
    cost_a_restart: bool = True,
) -> SlotManager:
    until = now + _cycle_interval(manager)
    if change == "copied" and cost_a_restart:
        until = now + COPY_AGAIN_AFTER
    others = manager.resting
    if not manager.awaits_many_results:
        others = tuple(cooldown for cooldown in others if cooldown.until > now)
    return replace(
        manager,
        asked=_without(manager.asked, (change, name)),
        resting=(*others, SlotCooldown(change, name, until)),
    )


def _without[T](items: tuple[T, ...], item: T) -> tuple[T, ...]:
    """Return distinct `items` without `item`.

    Results arrive in the order of the commands, so the search usually ends at once.
    """
    if item not in items:
        return items
    index = items.index(item)
    return items[:index] + items[index + 1 :]
