"""Compute the replication slots that this member should have.

A member has a slot for each member that streams from it. With slot retention
(`member_slots_ttl`, PostgreSQL 11 or later), every member that may become the leader
has a slot for every other member. Unused slots are advanced to their member's LSN.
"""

from collections import defaultdict
from collections.abc import Iterable

from regnal.actors.shared.divergence import is_usable_source
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.shared.upgrade import is_held_back, parse_upgrade
from regnal.actors.slot_manager.state import AbsentMemberSlot, DesiredSlot, SlotManager
from regnal.messages.base import LSN, Instant, MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.postgres import SlotView
from regnal.messages.settings import PermanentSlot, Settings, SlotMatcher


def compute_desired_slots(
    manager: SlotManager, now: Instant
) -> tuple[DesiredSlot, ...]:
    """Return the desired slots, sorted by name.

    A permanent slot takes precedence over a member's slot of the same name (SLOT-07).
    """
    assert manager.settings is not None
    assert manager.cluster is not None
    omitted = {slot_name(manager.member)}
    upgrade = parse_upgrade(manager.cluster.config)
    if upgrade and upgrade.held and is_held_back(manager.cluster, upgrade.held):
        omitted.add(slot_name(upgrade.held))  # it would retain all WAL until `--finish`
    positions = _known_positions(manager)
    desired_slots: dict[str, DesiredSlot] = {}
    for desired in (
        *_desired_permanent_slots(manager, positions),
        *_desired_member_slots(manager, positions),
        *_desired_retained_slots(manager, positions, now),
    ):
        # Skip this member's own slot, comparing slot names, not member names
        # (P-SLOT-23).
        if desired.name not in omitted:
            desired_slots.setdefault(desired.name, desired)
    return tuple(desired_slots[name] for name in sorted(desired_slots))


def existing_desired_slots(manager: SlotManager) -> list[tuple[SlotView, DesiredSlot]]:
    """Return each existing slot that is desired, paired with its desired definition."""
    desired_slots = {desired.name: desired for desired in manager.wishes}
    return [
        (slot, desired_slots[slot.name])
        for slot in manager.slots
        if slot.name in desired_slots
    ]


def matches_definition(slot: SlotView, desired: DesiredSlot) -> bool:
    """Return True if the slot has the desired type and, if logical, database and
    plugin.
    """
    if slot.type != desired.type:
        return False
    if desired.type == "physical":
        return True
    return (slot.database, slot.plugin) == (desired.database, desired.plugin)


POSTGRES_MANAGED_SLOTS = frozenset({"pg_conflict_detection"})
"""Slots that PostgreSQL 19 and later manage for subscriptions that retain dead rows."""


CITUS_SLOT_PREFIXES = {
    "pgoutput": "citus_shard_move_slot_",
    "citus": "citus_shard_split_slot_",
}
"""The name prefixes of the slots with which Citus moves and splits shards, by output plugin."""


def is_used_by_citus(manager: SlotManager, slot: SlotView) -> bool:
    """Return True if a shard move or split may need the slot.

    Citus uses and drops such slots only on the primary. On a former primary, the slot of an
    interrupted move would retain WAL forever.
    """
    assert manager.settings is not None
    citus = manager.settings.citus
    prefix = CITUS_SLOT_PREFIXES.get(slot.plugin or "")
    return (
        citus is not None
        and manager.is_leader
        and prefix is not None
        and slot.name.startswith(prefix)
    )


def find_ignored(slots: Iterable[SlotView], settings: Settings) -> set[str]:
    """Return the slots that PostgreSQL owns or an `ignore_slots` entry matches (SLOT-10)."""
    by_name: defaultdict[str | None, list[SlotMatcher]] = defaultdict(list)
    for matcher in settings.ignore_slots:
        by_name[matcher.name].append(matcher)
    return {
        slot.name
        for slot in slots
        if slot.name in POSTGRES_MANAGED_SLOTS
        or any(one.matches(slot) for one in (*by_name[slot.name], *by_name[None]))
    }


def streams_from(
    member: MemberView, upstream: MemberName, cluster: ClusterView, leader: bool
) -> bool:
    """Return True if `member` should stream from `upstream`, by its tags (SLOT-01,
    REPL-10).

    `leader` is True if `upstream` is the leader. A member streams from the leader
    unless its `replicatefrom` tag names another running member that has not diverged.
    """
    if member.name == upstream or member.tags.nostream:
        return False
    tagged = member.tags.replicatefrom
    if tagged is None or tagged == member.name:
        return leader
    if tagged == upstream:
        return True
    other = cluster.member(tagged)
    return leader and (other is None or not is_usable_source(other, cluster))


def permanent_slots(manager: SlotManager) -> tuple[PermanentSlot, ...]:
    """Return the configured permanent slots that apply to this type of cluster
    (P-SLOT-06).
    """
    assert manager.settings is not None
    kind = "standby" if manager.settings.is_standby_cluster else "primary"
    return tuple(
        slot
        for slot in manager.settings.slots
        if slot.cluster_type in (None, kind)
        and slot_name(slot.name) == slot.name
        # Logical slots need a primary cluster and PostgreSQL 11 (P-SLOT-17, SLOT-09).
        and (
            slot.type == "physical" or (kind == "primary" and manager.can_advance_slots)
        )
    )


def retained_slots(manager: SlotManager, now: Instant) -> tuple[AbsentMemberSlot, ...]:
    """Return the slots of members absent for less than `member_slots_ttl` (P-SLOT-01)."""
    ttl = manager.settings.member_slots_ttl if manager.settings else 0
    return tuple(gone for gone in manager.gone if now - gone.since < ttl)


def _may_lead(manager: SlotManager) -> bool:
    return manager.settings is not None and manager.settings.tags.may_lead


def _desired_permanent_slots(
    manager: SlotManager, positions: dict[str, LSN]
) -> list[DesiredSlot]:
    is_replica = not manager.is_leader
    if is_replica and not (manager.can_advance_slots and _may_lead(manager)):
        return []
    assert manager.cluster is not None
    lost = set(manager.upgrade.missing_slots if manager.upgrade else ())
    owners = {slot_name(one.name): one for one in reversed(manager.cluster.members)}
    has_no_copies = is_replica and depends_on_archive(manager)
    desired_slots = []
    for slot in permanent_slots(manager):
        logical = slot.type == "logical"
        if logical and has_no_copies:
            continue
        owner = None if logical else owners.get(slot.name)
        is_used_here, position = _slot_usage(manager, slot, owner, positions)
        desired_slots.append(
            DesiredSlot(
                name=slot.name,
                type=slot.type,
                database=slot.database,
                plugin=slot.plugin,
                is_used_here=is_used_here,
                position=position,
                may_be_created=slot.name not in lost
                and (not is_replica or is_used_here or position is not None),
                by_copy=is_replica and logical,
            )
        )
    return desired_slots


def _slot_usage(
    manager: SlotManager,
    slot: PermanentSlot,
    owner: MemberView | None,
    positions: dict[str, LSN],
) -> tuple[bool, LSN | None]:
    """Return whether the slot is used on this member and, if not, its consumer's LSN.

    A slot named after a member belongs to that member, its `owner`. If the member streams
    from another one, the local slot is unused and would retain all WAL unless it is
    advanced.
    """
    assert manager.cluster is not None
    if owner is not None:
        if streams_from(owner, manager.member, manager.cluster, manager.is_leader):
            return True, None
        return False, _position_of(manager, owner, positions)
    if manager.is_leader:
        return True, None
    return False, positions.get(slot.name)


def _desired_member_slots(
    manager: SlotManager, positions: dict[str, LSN]
) -> list[DesiredSlot]:
    assert manager.cluster is not None
    needs_all_slots = manager.retains_slots and (
        manager.is_leader or _may_lead(manager)
    )
    desired_slots = []
    for member in manager.cluster.members:
        if member.name == manager.member or member.tags.nostream:
            continue
        name = slot_name(member.name)
        if streams_from(member, manager.member, manager.cluster, manager.is_leader):
            desired_slots.append(DesiredSlot(name=name))
        elif needs_all_slots:
            position = _position_of(manager, member, positions)
            desired_slots.append(
                DesiredSlot(
                    name=name,
                    is_used_here=False,
                    position=position,
                    may_be_created=position is not None,
                )
            )
    return desired_slots


def _desired_retained_slots(
    manager: SlotManager, positions: dict[str, LSN], now: Instant
) -> list[DesiredSlot]:
    """Return the slots that are retained for members whose key is gone (P-SLOT-04)."""
    if not manager.retains_slots:
        return []
    if manager.is_leader:
        return [
            DesiredSlot(name=gone.slot, may_be_created=False)
            for gone in retained_slots(manager, now)
        ]
    assert manager.cluster is not None
    present = {slot_name(member.name) for member in manager.cluster.members}
    desired_slots = []
    for name in retained_names(manager):
        is_absent = name not in present
        # A member that cannot lead keeps only the slots of its cascading standbys.
        if not is_absent and not _may_lead(manager):
            continue
        position = positions.get(name)
        desired_slots.append(
            DesiredSlot(
                name=name,
                is_used_here=False,
                position=position,
                may_be_created=position is not None and _may_lead(manager),
                is_retained=is_absent,
            )
        )
    return desired_slots


def retained_names(manager: SlotManager) -> tuple[str, ...]:
    """Return the slots that the leader retains. A missing `status` key is not an empty list."""
    status = manager.cluster.status if manager.cluster else None
    return manager.last_retained if status is None else status.retain_slots


def _position_of(
    manager: SlotManager, member: MemberView, positions: dict[str, LSN]
) -> LSN | None:
    """Return the LSN of a member that streams from another one, or None if it is
    unknown.

    A replica prefers the leader's `status` key. The leader, or a replica for which that
    key has no entry, uses the member's own key (P-SLOT-24).
    """
    position = positions.get(slot_name(member.name))
    if manager.is_leader:
        # During a DCS outage, the failsafe response is newer than the key (P-FSAFE-08).
        return max(position or 0, member.xlog_location or 0) or None
    return position if position is not None else member.xlog_location


def _known_positions(manager: SlotManager) -> dict[str, LSN]:
    """Return the LSN of each slot from the failsafe exchange or else, on a replica, from
    the leader's `status` key (P-FSAFE-06).
    """
    positions = manager.positions
    status = manager.cluster.status if manager.cluster else None
    if not manager.is_leader and status is not None and status != manager.former_status:
        positions += status.slots
    return {slot.name: slot.lsn for slot in reversed(positions)}


def cascade_chain(manager: SlotManager) -> tuple[MemberName, ...]:
    """Return the members through which this one cascades, starting next to the leader.

    The result is empty if this member streams directly from the leader.
    """
    assert manager.settings is not None
    assert manager.cluster is not None
    chain: list[MemberName] = []
    upstream = manager.settings.tags.replicatefrom
    while upstream is not None and upstream != manager.cluster.leader_name:
        member = manager.cluster.member(upstream)
        # Stop if the `replicatefrom` tags form a cycle (P-SLOT-20).
        if member is None or upstream in (manager.member, *chain):
            break
        chain.insert(0, upstream)
        upstream = member.tags.replicatefrom
    return tuple(chain)


def depends_on_archive(manager: SlotManager) -> bool:
    """Return True if this member or one of its upstreams gets WAL only from the
    archive.

    Such WAL is too old to keep a logical slot usable (P-SLOT-21).
    """
    assert manager.settings is not None
    assert manager.cluster is not None
    between = (manager.cluster.member(name) for name in cascade_chain(manager))
    return manager.settings.tags.nostream or any(
        member is not None and member.tags.nostream for member in between
    )
