"""Messages for preserving logical slots across a failover, and for reporting slot
problems.

The basic commands that create, drop and advance a slot are in `postgres`.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
    Bytes,
    Command,
    Decision,
    LogLine,
    MemberName,
    Outcome,
    Seconds,
    Value,
    format_lsn,
)
from regnal.messages.reasons import Reason

DEFAULT_KEPT_WAL: Bytes = 128 << 20
"""The WAL that the default `wal_keep_size` retains even without a slot."""


class SlotNameClash(Value):
    """Members whose names map to the same replication slot name, so that they share one
    slot.
    """

    slot: str
    members: tuple[MemberName, ...]


class SlotNamesClash(Decision):
    """The set of slot name conflicts changed. To resolve a conflict, a member must be
    renamed.
    """

    kind: Literal["slot_names_clash"] = "slot_names_clash"
    clashes: tuple[SlotNameClash, ...]
    """The current conflicts. Empty if all have been resolved."""

    def log_lines(self) -> Iterable[LogLine]:
        for clash in self.clashes:
            members = " and ".join(clash.members)
            yield LogLine(
                "error",
                (
                    f"Members {members} map to the same replication slot {clash.slot}; "
                    "rename one of them"
                ),
            )


class LogicalSlotsNotSupported(Decision):
    """These logical slots are not created, because PostgreSQL 10 and older cannot
    preserve them across a failover.
    """

    kind: Literal["logical_slots_not_supported"] = "logical_slots_not_supported"
    names: tuple[str, ...]
    server_version: int

    def log_lines(self) -> Iterable[LogLine]:
        names = ", ".join(self.names)
        yield LogLine(
            "error",
            f"Logical slots require PostgreSQL 11 or later and are not created: {names}",
        )


class LogicalSlotMismatched(Decision):
    """An existing slot has the name of a configured slot but a different definition. It
    is left unchanged.
    """

    kind: Literal["logical_slot_mismatched"] = "logical_slot_mismatched"
    name: str
    found: str
    """The existing slot's definition, as `type/database/plugin`."""

    configured: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            (
                f"Replication slot {self.name} is {self.found}, but {self.configured} is "
                "configured; it is left unchanged. Drop it, or correct `slots`"
            ),
        )


class LogicalSlotLost(Decision):
    """WAL that a logical slot's consumer had not read was removed. The slot is
    recreated, and the consumer cannot detect the missing changes.
    """

    kind: Literal["logical_slot_lost"] = "logical_slot_lost"
    name: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "error",
            (
                f"Logical slot {self.name} lost WAL that its consumer had not read, and is "
                "recreated: the consumer has missed changes and must be resynchronized"
            ),
        )


class LeaderSlot(Value):
    """The state of a logical slot on the leader."""

    name: str
    database: str | None
    plugin: str | None
    restart_lsn: LSN | None
    """The oldest LSN that the slot needs, or None if its WAL has been removed."""

    catalog_xmin: int | None
    failover: bool
    """True if PostgreSQL synchronizes the slot to standbys (version 17 and later)."""

    confirmed_flush_lsn: LSN | None = None
    """The LSN that the consumer has confirmed, or None if it has confirmed none."""


MISSING_WAL_LIMIT: Bytes = 1 << 30
"""Maximum amount of WAL to fetch from the leader when copying its slots. The transfer
takes seconds and blocks other PostgreSQL operations.
"""


class CompareLogicalSlots(Command):
    """Query these slots on the leader, and determine the oldest WAL that is available
    locally.
    """

    kind: Literal["compare_logical_slots"] = "compare_logical_slots"
    routine: ClassVar[bool] = True
    names: tuple[str, ...]
    leader_conn_url: str
    feedback_slot: str
    """The physical slot on the leader that carries this standby's feedback. It belongs
    to this member or, with cascading replication, to the intermediate member.
    """


class LogicalSlotsCompared(Outcome):
    kind: Literal["logical_slots_compared"] = "logical_slots_compared"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset(
        {
            "slots.*.restart_lsn",
            "slots.*.catalog_xmin",
            "slots.*.confirmed_flush_lsn",
            "feedback_xmin",
            "oldest_wal",
        }
    )
    slots: tuple[LeaderSlot, ...]
    """The requested slots that exist on the leader."""

    feedback_xmin: int | None
    """The oldest transaction whose catalog rows the leader retains for this standby, or
    None if it retains none yet.
    """

    oldest_wal: LSN | None
    """Start of the local WAL, or None if unknown."""

    error: str | None = None
    """The reason why the leader could not be queried, or None on success."""


class SlotReadiness(Value):
    """The verdict on whether a slot's consumer could resume on this member after a
    failover.
    """

    name: str
    reason: Reason | None
    """The reason why the consumer could not resume, or None if it could."""


class LogicalSlotsJudged(Decision):
    """The verdicts on the logical slots for a failover to this member. Emitted when
    they change.
    """

    kind: Literal["logical_slots_judged"] = "logical_slots_judged"
    slots: tuple[SlotReadiness, ...]
    """The verdicts for all slots, sorted by name."""

    def log_lines(self) -> Iterable[LogLine]:
        for slot in self.slots:
            name = f"Logical slot {slot.name}"
            if slot.reason is None:
                yield LogLine("info", f"{name} is safe to use after a failover")
            else:
                at_risk = f"{name} would not survive a failover now: {slot.reason}"
                yield LogLine("warning", at_risk)


class InheritedSlot(Value):
    """A logical slot that a new leader offers to its consumer."""

    name: str
    goes_on_at: LSN | None
    """The LSN after which commits are sent, even if the consumer has already received
    them. None if the slot is missing and will be recreated.
    """

    reason: Reason | None
    """The reason why the consumer might miss changes, or None if it receives all of
    them.
    """


class LogicalSlotsInherited(Decision):
    """This member was promoted and now serves the consumers of these logical slots."""

    kind: Literal["logical_slots_inherited"] = "logical_slots_inherited"
    slots: tuple[InheritedSlot, ...]

    def log_lines(self) -> Iterable[LogLine]:
        for slot in self.slots:
            if slot.reason is not None:
                yield LogLine(
                    "error",
                    (
                        f"The consumer of logical slot {slot.name} may miss changes; verify "
                        f"its data or resynchronize it: {slot.reason}"
                    ),
                )
            elif slot.goes_on_at is not None:
                yield LogLine(
                    "info",
                    (
                        f"Logical slot {slot.name} resumes at {format_lsn(slot.goes_on_at)}: "
                        "its consumer may receive later changes a second time"
                    ),
                )


class AlterSlot(Command):
    """Enable or disable PostgreSQL's own synchronization of a logical slot to standbys
    (version 17 and later).
    """

    kind: Literal["alter_slot"] = "alter_slot"
    name: str
    database: str
    failover: bool


class SetSynchronizedSlots(Command):
    """Set `synchronized_standby_slots`, so that logical consumers never get ahead of
    these standbys (version 17 and later).
    """

    kind: Literal["set_synchronized_slots"] = "set_synchronized_slots"
    names: tuple[str, ...]
    timeout: Seconds


class SynchronizedSlotsSet(Outcome):
    kind: Literal["synchronized_slots_set"] = "synchronized_slots_set"
    names: tuple[str, ...]


class SynchronizedSlotsRefused(Outcome):
    kind: Literal["synchronized_slots_refused"] = "synchronized_slots_refused"
    names: tuple[str, ...]
    error: str
