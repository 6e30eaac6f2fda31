"""The state of the slot manager."""

from typing import Literal

from regnal.actors.facts import Facts
from regnal.messages.base import LSN, Instant, JsonText, Seconds
from regnal.messages.cluster import LeaderStatus, MemberView, SlotPosition
from regnal.messages.frozen import frozen, replace
from regnal.messages.postgres import SlotView
from regnal.messages.slots import LogicalSlotsCompared, SlotNameClash, SlotReadiness
from regnal.messages.upgrade import UpgradeRecord

PERIODIC_WORK_FRACTION = 0.9
"""Fraction of `loop_wait` after which an observation triggers the periodic work."""

VERSION_11 = 110000
VERSION_17 = 170000
"""PostgreSQL 17 in the format of server_version_num."""

SlotOperation = tuple[str, str]
"""An operation on a slot (such as created, dropped, advanced or copied) and the slot's
name.
"""

COPY_AGAIN_AFTER: Seconds = 300.0
"""Delay before a slot copy that may have restarted PostgreSQL is repeated.

A copy that another operation canceled before the restart is retried in the next cycle.
"""

MANY_PENDING_OPERATIONS = 8
"""Number of pending slot operations above which a result only updates the state.

The rules examine every slot, so evaluating them after each result would take quadratic
time. They are still evaluated for the last results, and for every other message.
"""


@frozen
class AbsentMemberSlot:
    """A slot whose member no longer has a key in the DCS."""

    slot: str
    since: Instant
    """Time at which the key vanished or, if later, this member became the leader
    (P-SLOT-04).
    """


@frozen
class SlotCooldown:
    """A completed slot operation that is not repeated before `until`.

    The observed list of slots may predate its result.
    """

    change: str
    name: str
    until: Instant


@frozen
class ProtectedSlot:
    """A copied logical slot for which the leader retains catalog rows."""

    name: str
    xmin: int | None
    """The catalog_xmin of the leader's slot when that retention was first observed."""


@frozen
class DesiredSlot:
    """A replication slot that should exist on this member."""

    name: str
    type: Literal["physical", "logical"] = "physical"
    database: str | None = None
    plugin: str | None = None
    is_used_here: bool = True
    """True if a consumer is expected to stream from this member through the slot."""

    position: LSN | None = None
    """LSN to which the unused slot may be advanced, or None to leave it unchanged."""

    may_be_created: bool = True
    """False if the slot is kept where it exists but is not created."""

    by_copy: bool = False
    """True for a logical slot that must be copied from the leader with its position."""

    is_retained: bool = False
    """True if the slot is kept for a member that has no DCS key and might still need
    the slot.
    """


@frozen
class SlotManager(Facts):
    """State of the slot manager: the existing slots, the cluster and the pending
    commands.
    """

    known_members: tuple[MemberView, ...] = ()
    """The members as last seen, including those whose keys vanished with the leader
    key.
    """

    slots: tuple[SlotView, ...] = ()
    """The local slots as last observed, minus those dropped since."""

    positions: tuple[SlotPosition, ...] = ()
    """Slot positions exchanged in failsafe mode; empty if the DCS provides them.

    A replica takes them from the leader's request, and the leader from the members'
    responses.
    """

    former_status: LeaderStatus | None = None
    """The `status` key as the former leader left it, whose slot positions are obsolete."""

    gone: tuple[AbsentMemberSlot, ...] = ()
    """Slots of members that no longer have a key. Tracked only on the leader."""

    last_retained: tuple[str, ...] = ()
    """`retain_slots` as last seen in the `status` key, or the slots of the members known
    before a restart. Stands in for the key if the DCS has lost it."""

    upgrade: UpgradeRecord | None = None
    """The record in the DCS, or a later one that the DCS has lost (UPG-08)."""

    applied_config: JsonText | None = None
    """The dynamic configuration that `settings` was built from; None if there was none."""

    declared: tuple[str, ...] = ()
    """Slots that `slots` lists, or is known to have listed while they existed.

    The leader publishes their positions in the `status` key until they are dropped.
    """

    primary_slots: tuple[str, ...] = ()
    """Logical slots that existed here on a primary, or are copies of a primary's slots."""

    stopped_as_primary: bool = False
    """True if PostgreSQL last ran as a primary, and its slots have not been seen since."""

    asked: tuple[SlotOperation, ...] = ()
    """Slot operations whose result is pending."""

    resting: tuple[SlotCooldown, ...] = ()
    copied: tuple[str, ...] = ()
    """Logical slots that were copied and have not been seen healthy since.

    They are not copied again under this leader, because each copy restarts PostgreSQL.
    """

    dead: tuple[str, ...] = ()
    """Logical slots that look healthy but that PostgreSQL has reported as unusable."""

    compared: LogicalSlotsCompared | None = None
    """The current leader's logical slots as last queried, or None before the first
    query.
    """

    not_compared: str | None = None
    """The error of the last query of the leader's slots, or None if it succeeded."""

    comparing: bool = False
    compared_at: Instant | None = None
    protected: tuple[ProtectedSlot, ...] = ()
    judged: tuple[SlotReadiness, ...] = ()
    """The last published effect that a failover would have on each logical slot."""

    synchronized: tuple[str, ...] | None = None
    """The slots in synchronized_standby_slots, or None if unknown."""

    synchronizing: bool = False
    synchronize_at: Instant = 0.0
    """Time of the next attempt after PostgreSQL rejected synchronized_standby_slots."""

    inherits: bool = False
    """True after a promotion, until the inherited logical slots have been reported."""

    wishes: tuple[DesiredSlot, ...] = ()
    """The slots that should exist. Computed for each message, and empty between
    messages.
    """

    is_observed: bool = False
    """True if the current message is an observation of PostgreSQL."""

    advanced_at: Instant | None = None
    status_at: Instant | None = None
    """Time of the last write of the `status` key, or None before the first."""

    status_due: bool = False
    """True if this member has just become the leader and must write `status` at once."""

    written: LeaderStatus | None = None
    """The last known value of the `status` key."""

    clashes_told: tuple[SlotNameClash, ...] = ()
    unsupported_told: tuple[str, ...] = ()
    mismatched_told: tuple[str, ...] = ()

    @property
    def is_ready(self) -> bool:
        """Return True if slots are enabled and PostgreSQL is ready for slot operations."""
        return (
            self.settings is not None
            and self.settings.use_slots
            and self.cluster is not None
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.phase in ("primary", "standby")
        )

    @property
    def is_primary(self) -> bool:
        return self.postgres is not None and self.postgres.in_recovery is False

    @property
    def is_leader(self) -> bool:
        """Return True if this member is the default upstream of the other members."""
        return self.is_primary or self.has_lease

    @property
    def can_advance_slots(self) -> bool:
        """Return True for PostgreSQL 11 or later, which can advance slots that are not
        in use.
        """
        return self.postgres is not None and self.postgres.server_version >= VERSION_11

    @property
    def retains_slots(self) -> bool:
        """Return True if the slots of absent members are retained (P-SLOT-01)."""
        return (
            self.can_advance_slots
            and self.settings is not None
            and self.settings.member_slots_ttl > 0
        )

    @property
    def has_current_config(self) -> bool:
        """Return True if `settings` reflects the current DCS configuration, as far as
        is known.
        """
        if self.cluster is None or self.store_lost_at is not None:
            return False
        return self.applied_config in (None, self.cluster.config)

    @property
    def awaits_many_results(self) -> bool:
        return len(self.asked) > MANY_PENDING_OPERATIONS

    def busy_slots(self, change: str, now: Instant) -> set[str]:
        """Return the slots for which an operation is pending or `change` just completed."""
        return {name for _, name in self.asked} | {
            cooldown.name
            for cooldown in self.resting
            if cooldown.change == change and cooldown.until > now
        }

    def is_due(self, last: Instant | None, now: Instant) -> bool:
        """Return True if periodic work that last ran at `last` is due again."""
        if not self.is_observed or self.settings is None:
            return False
        return (
            last is None
            or now - last >= PERIODIC_WORK_FRACTION * self.settings.loop_wait
        )

    def with_pending(self, change: str, *names: str) -> SlotManager:
        """Return the state with `change` marked as pending for the named slots."""
        return replace(
            self, asked=(*self.asked, *((change, name) for name in sorted(names)))
        )
