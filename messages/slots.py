"""Replication slots: how logical ones get through a failover, and what a person must know.

The commands and outcomes that change one slot are with PostgreSQL's others, in `postgres`.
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


class SlotNameClash(Value):
    """Members whose names become the same slot name: they share one slot."""

    slot: str
    members: tuple[MemberName, ...]


class SlotNamesClash(Decision):
    """The clashes in the cluster changed; one of the members must be renamed."""

    kind: Literal["slot_names_clash"] = "slot_names_clash"
    clashes: tuple[SlotNameClash, ...]
    """Empty: they are gone."""

    def logged(self) -> Iterable[LogLine]:
        for clash in self.clashes:
            members = " and ".join(clash.members)
            yield LogLine(
                "error",
                f"The members {members} share the replication slot {clash.slot}; rename one",
            )


class LogicalSlotsNotSupported(Decision):
    """PostgreSQL 10 and older cannot keep logical slots through a failover: these
    are not created."""

    kind: Literal["logical_slots_not_supported"] = "logical_slots_not_supported"
    names: tuple[str, ...]
    server_version: int

    def logged(self) -> Iterable[LogLine]:
        names = ", ".join(self.names)
        yield LogLine(
            "error", f"Logical slots need PostgreSQL 11, and are not created: {names}"
        )


class LogicalSlotMismatched(Decision):
    """A slot has the name of a configured one and is another: it is left alone."""

    kind: Literal["logical_slot_mismatched"] = "logical_slot_mismatched"
    name: str
    found: str
    """`type/database/plugin` as found."""

    configured: str

    def logged(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            f"Replication slot {self.name} is {self.found}, and {self.configured} is "
            "configured; it is left alone. Drop it, or correct `slots`",
        )


class LogicalSlotLost(Decision):
    """WAL that the slot's consumer had not read is gone: it is made anew, and the consumer
    would not notice what it lacks."""

    kind: Literal["logical_slot_lost"] = "logical_slot_lost"
    name: str

    def logged(self) -> Iterable[LogLine]:
        yield LogLine(
            "error",
            f"Logical slot {self.name} lost WAL that its consumer had not read, and is "
            "made anew: the consumer lacks changes, and must begin anew",
        )


class LeaderSlot(Value):
    """A logical slot as the leader has it."""

    name: str
    database: str | None
    plugin: str | None
    restart_lsn: LSN | None
    """Where its WAL must begin; None: it has lost it."""

    catalog_xmin: int | None
    failover: bool
    """Whether PostgreSQL itself keeps it on standbys (17 on)."""

    confirmed_flush_lsn: LSN | None = None
    """What its consumer has; None: nothing yet."""


MISSING_WAL_LIMIT: Bytes = 1 << 30
"""How much WAL is fetched from the leader for copies of its slots: it takes seconds, and
nothing else is done with PostgreSQL meanwhile."""


class CompareLogicalSlots(Command):
    """Ask the leader's PostgreSQL for these slots, and see what WAL we have."""

    kind: Literal["compare_logical_slots"] = "compare_logical_slots"
    routine: ClassVar[bool] = True
    names: tuple[str, ...]
    leader_conn_url: str
    feedback_slot: str
    """The physical slot at the leader by which our feedback arrives: ours, or that of the
    member that stands between."""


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
    """Those that are there."""

    feedback_xmin: int | None
    """From which transaction on the leader keeps catalogue rows for us; None: it does
    not yet."""

    oldest_wal: LSN | None
    """Where the WAL that we have begins; None: not known."""

    error: str | None = None
    """Why the leader was not asked; None: it was."""


class SlotJudgement(Value):
    """Whether a consumer of the slot could go on here after a failover."""

    name: str
    reason: Reason | None
    """Why not; None: it could."""


class LogicalSlotsJudged(Decision):
    """What would become of logical slots if this member led, as far as it changed."""

    kind: Literal["logical_slots_judged"] = "logical_slots_judged"
    slots: tuple[SlotJudgement, ...]
    """All of them, by name."""

    def logged(self) -> Iterable[LogLine]:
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
    """What was committed after this is sent, again if the consumer had it; None: the slot
    is not there, and is created anew."""

    reason: Reason | None
    """Why the consumer may lack changes; None: it gets them all."""


class LogicalSlotsInherited(Decision):
    """This member was promoted, and consumers of logical slots turn to it."""

    kind: Literal["logical_slots_inherited"] = "logical_slots_inherited"
    slots: tuple[InheritedSlot, ...]

    def logged(self) -> Iterable[LogLine]:
        for slot in self.slots:
            if slot.reason is not None:
                yield LogLine(
                    "error",
                    f"The consumer of logical slot {slot.name} may lack changes; compare, "
                    f"or let it begin anew: {slot.reason}",
                )
            elif slot.goes_on_at is not None:
                yield LogLine(
                    "info",
                    f"Logical slot {slot.name} goes on at {format_lsn(slot.goes_on_at)}: its "
                    "consumer gets again what it had after that",
                )


class AlterSlot(Command):
    """Let PostgreSQL itself keep the logical slot on the standbys, or no longer (17 on)."""

    kind: Literal["alter_slot"] = "alter_slot"
    name: str
    database: str
    failover: bool


class SetSynchronizedSlots(Command):
    """Set synchronized_standby_slots: the standbys that consumers of logical slots are
    never ahead of (17 on)."""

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
