"""The slot manager, which keeps replication slots where they are needed and nowhere
else.

After each message, every rule in `RULES` that applies fires, in order (but see
`MANY_PENDING_OPERATIONS`). A member's slot is created as soon as the member has a DCS
key, before its WAL receiver needs the slot.
A pending command is not repeated, and a completed one is not repeated before the next
cycle. An active slot is never dropped (SLOT-03), and no slot is dropped while the
leader is unknown.
"""

from collections.abc import Iterable
from typing import TypeAlias

from regnal.actors.rule_list import RuleResult, all_that_apply
from regnal.actors.shared.lease import LEASE_OWNERSHIP_MESSAGES
from regnal.actors.slot_manager.desired import (
    compute_desired_slots,
    existing_desired_slots,
    find_ignored,
    is_used_by_citus,
    matches_definition,
)
from regnal.actors.slot_manager.failover_readiness import (
    tell_what_a_failover_would_lose,
    tell_what_was_inherited,
)
from regnal.actors.slot_manager.failover_slots import (
    hold_consumers_back,
    mark_slots_for_failover,
    use_failover_slots,
)
from regnal.actors.slot_manager.leader_status import leader_status
from regnal.actors.slot_manager.logical_sync import (
    compare_with_the_leader,
    copy_logical_slots,
    slots_blocking_synchronization,
    unusable_slots,
)
from regnal.actors.slot_manager.state import VERSION_17, DesiredSlot, SlotManager
from regnal.actors.slot_manager.undeclared import plan_drops, record_configured_slots
from regnal.actors.slot_manager.update import update
from regnal.actors.slot_manager.warnings import (
    tell_what_does_not_fit,
    tell_what_is_not_supported,
    tell_which_names_clash,
)
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import LSN, Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import WriteStatus
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import (
    AdvanceSlot,
    CreateSlot,
    DropSlot,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostmasterExited,
    SlotChanged,
    SlotRefused,
    SlotView,
)
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.requests import FailsafePosted
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.slots import (
    LogicalSlotLost,
    LogicalSlotsCompared,
    SynchronizedSlotsRefused,
    SynchronizedSlotsSet,
)

OptionalResult: TypeAlias = RuleResult[SlotManager] | None


def handle(
    before: SlotManager, manager: SlotManager, envelope: Envelope[Message]
) -> Step[SlotManager]:
    """Update the state from one message and fire every rule that applies."""
    updated = update(before, manager, envelope.message, envelope.at)
    is_result = isinstance(envelope.message, SlotChanged | SlotRefused)
    if is_result and updated.awaits_many_results:
        return Step(updated)
    updated = record_configured_slots(updated)
    if updated.is_ready:
        updated = replace(updated, wishes=compute_desired_slots(updated, envelope.at))
    step = all_that_apply(RULES, updated, envelope.at)
    state = replace(step.state, is_observed=False, wishes=())
    if all(message.routine for message in step.emitted):
        return Step(state, step.emitted, step.rule)
    return Step(state, step.emitted, step.rule, step.facts)


def create_missing_slots(manager: SlotManager, now: Instant) -> OptionalResult:
    """Create missing member slots and permanent slots (SLOT-01, SLOT-05, SLOT-06)."""
    if not manager.is_ready:
        return None
    present = {slot.name for slot in manager.slots}
    busy = manager.busy_slots("created", now)
    missing = [
        desired
        for desired in manager.wishes
        if desired.name not in present
        and desired.may_be_created
        and not desired.by_copy
        and desired.name not in busy
    ]
    if not missing:
        return None
    failover = use_failover_slots(manager)
    return RuleResult(
        manager.with_pending("created", *(desired.name for desired in missing)),
        emitted=tuple(
            CreateSlot(
                name=desired.name,
                slot_type=desired.type,
                database=desired.database,
                plugin=desired.plugin,
                failover=desired.type == "logical" and failover,
            )
            for desired in missing
        ),
        facts={"present": tuple(slot.name for slot in manager.slots)},
    )


def drop_broken_slots(manager: SlotManager, now: Instant) -> OptionalResult:
    """Drop slots that hold back an unneeded xmin or have lost their WAL, to recreate
    them.

    See P-SLOT-07, P-SLOT-08 and P-SLOT-09.
    """
    if not _may_drop(manager):
        return None
    blocking = slots_blocking_synchronization(manager)
    broken = [
        slot
        for slot, desired in existing_desired_slots(manager)
        if not slot.active
        and matches_definition(slot, desired)
        and (_is_broken(slot, desired) or slot.name in blocking)
    ]
    dropped = _drop(manager, [DropSlot(name=slot.name) for slot in broken], now)
    if dropped is None or not manager.is_leader:
        return dropped
    lost = tuple(
        LogicalSlotLost(name=slot.name)
        for slot in dropped.facts["slots"]
        if slot.type == "logical"
    )
    return replace(dropped, emitted=(*dropped.emitted, *lost))


def drop_unknown_slots(manager: SlotManager, now: Instant) -> OptionalResult:
    """Drop slots that are neither for a member, nor permanent, nor ignored (SLOT-11).

    An undeclared logical slot stays, unless it cannot serve its consumer or is
    about to fill the disk. The rule requires the current configuration. An outdated copy,
    or one that was kept because the new one is invalid, might lack the entry that
    protects a slot.
    """
    if not _may_drop(manager) or not manager.has_current_config:
        return None
    desired_names = {desired.name for desired in manager.wishes}
    assert manager.settings is not None
    ignored = find_ignored(manager.slots, manager.settings)
    unknown = [
        slot
        for slot in manager.slots
        if slot.name not in desired_names
        and slot.name not in ignored
        and not slot.active
        and not _is_unmanaged(manager, slot)
    ]
    return _drop(manager, plan_drops(manager, unknown), now)


def advance_unused_slots(manager: SlotManager, now: Instant) -> OptionalResult:
    """Advance slots that have no consumer on this member, so that they do not retain
    all WAL.

    See P-SLOT-02, P-SLOT-05 and P-SLOT-12.
    """
    if not manager.is_ready or not manager.can_advance_slots:
        return None
    if not manager.is_due(manager.advanced_at, now):
        return None
    skipped = unusable_slots(manager) | manager.busy_slots("advanced", now)
    behind = [
        (slot.name, target, desired.database)
        for slot, desired in existing_desired_slots(manager)
        if matches_definition(slot, desired)
        and not slot.active
        and not slot.synced
        and slot.name not in skipped
        for target in _advance_target(manager, slot, desired)
    ]
    if not behind:
        return None
    pending = manager.with_pending("advanced", *(name for name, _, _ in behind))
    return RuleResult(
        replace(pending, advanced_at=now),
        emitted=tuple(
            AdvanceSlot(name=name, lsn=target, database=database)
            for name, target, database in behind
        ),
    )


def write_the_status(manager: SlotManager, now: Instant) -> OptionalResult:
    """On the leader, write the `status` key if it has changed.

    It is written at most once per cycle, and at once by a new leader (P-SLOT-03,
    P-DCS-20).
    """
    settings = manager.settings
    if settings is None or not manager.may_publish_as_leader(now):
        return None
    if manager.is_releasing_commits(now):
        return None
    if not manager.status_due and not manager.is_due(manager.status_at, now):
        return None
    status = leader_status(manager, now)
    if status is None or status == manager.written:
        return None
    return RuleResult(
        replace(manager, written=status, status_at=now, status_due=False),
        emitted=(WriteStatus(status=status, deadline=now + settings.retry_timeout),),
    )


def _may_drop(manager: SlotManager) -> bool:
    """Return True if slots may be dropped (P-SLOT-18).

    They may not during a pause, or without a leader, when the member list may be
    incomplete. Nor may they before a promotion: a primary that was restarted as a standby
    has the only copy of its failover slots.
    """
    if not manager.is_ready or manager.settings is None or manager.cluster is None:
        return False
    if manager.settings.paused:
        return False
    if manager.is_primary:
        return manager.has_lease
    leader = manager.cluster.leader_name
    is_elected = manager.has_lease or leader == manager.member
    return leader is not None and (
        manager.settings.is_standby_cluster or not is_elected
    )


def _is_broken(slot: SlotView, desired: DesiredSlot) -> bool:
    if _is_lost(slot, desired):
        return not desired.by_copy
    if desired.type == "logical":
        return False
    is_unused = not desired.is_used_here and not desired.is_retained
    return slot.restart_lsn is None or (slot.has_xmin and is_unused)


def _is_lost(slot: SlotView, desired: DesiredSlot) -> bool:
    return matches_definition(slot, desired) and slot.wal_status == "lost"


def _is_unmanaged(manager: SlotManager, slot: SlotView) -> bool:
    """Return True if the slot is managed by PostgreSQL or Citus (P-SLOT-15)."""
    assert manager.postgres is not None
    if is_used_by_citus(manager, slot):
        return True
    if not slot.failover or manager.postgres.server_version < VERSION_17:
        return False
    return manager.is_primary or slot.synced


def _drop(
    manager: SlotManager, drops: Iterable[DropSlot], now: Instant
) -> OptionalResult:
    busy = manager.busy_slots("dropped", now)
    due = tuple(one for one in drops if one.name not in busy)
    if not due:
        return None
    names = {one.name for one in due}
    return RuleResult(
        manager.with_pending("dropped", *names),
        emitted=due,
        facts={"slots": tuple(s for s in manager.slots if s.name in names)},
    )


def _advance_target(
    manager: SlotManager, slot: SlotView, desired: DesiredSlot
) -> tuple[LSN, ...]:
    """Return the LSN to advance the slot to, or an empty tuple if it must not move."""
    status = manager.postgres
    if desired.is_used_here or desired.position is None or status is None:
        return ()
    # Advancing beyond the replayed LSN would skip WAL that the slot never delivered.
    limit = status.write_lsn if manager.is_primary else status.replayed_lsn
    target = min(desired.position, limit or 0)
    at = slot.confirmed_flush_lsn if slot.type == "logical" else slot.restart_lsn
    return (target,) if at is not None and at < target else ()


RULES = (
    tell_which_names_clash,
    tell_what_is_not_supported,
    tell_what_does_not_fit,
    create_missing_slots,
    drop_broken_slots,
    drop_unknown_slots,
    advance_unused_slots,
    mark_slots_for_failover,
    hold_consumers_back,
    compare_with_the_leader,
    copy_logical_slots,
    tell_what_was_inherited,
    tell_what_a_failover_would_lose,
    write_the_status,
)


def initial(member: MemberName) -> SlotManager:
    return SlotManager(member=member)


SLOT_MANAGER = ActorDefinition(
    name="slot_manager",
    handles=(
        ConfigurationApplied,
        ClusterObserved,
        ClusterRecalled,
        PostgresObserved,
        PostgresStarted,
        PostgresPromoted,
        PostmasterExited,
        PhaseChanged,
        *LEASE_OWNERSHIP_MESSAGES,
        SlotChanged,
        SlotRefused,
        LogicalSlotsCompared,
        SynchronizedSlotsSet,
        SynchronizedSlotsRefused,
        FailsafePosted,
        FailsafeAnswered,
        KeyRefused,
        KeyUnconfirmed,
    ),
    state=SlotManager,
    initial=initial,
    handle=handle,
)
