"""The work of the slot manager is linear in the number of slots."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import Message
from regnal.messages.cluster import LeaderStatus, SlotPosition
from regnal.messages.postgres import (
    AdvanceSlot,
    CreateSlot,
    DropSlot,
    SlotChanged,
    SlotRefused,
)
from regnal.messages.settings import PermanentSlot
from regnal.messages.slots import LeaderSlot, LogicalSlotsCompared
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    configured,
    member,
    primary,
    renewed,
    slot,
    standby,
)
from tests.actors.slot_manager.scenarios import dropped, leader, next_cycle, replica
from tests.actors.work import Work, measured

type Harness = ActorHarness[SlotManager]

PHYSICAL: dict[str, Any] = {}
LOGICAL: dict[str, Any] = {"type": "logical", "database": "app", "plugin": "pgoutput"}
CHANGES: dict[type[Message], Any] = {
    CreateSlot: "created",
    AdvanceSlot: "advanced",
    DropSlot: "dropped",
}


def slot_names(count: int) -> list[str]:
    return [f"slot_{number:04}" for number in range(count)]


def complete(
    harness: Harness, command: type[Any], names: list[str], *, is_refused: bool = False
) -> Harness:
    """Check that the command was just emitted for each slot, and deliver the results."""
    assert [one.name for one in harness.of(command)] == names
    change = CHANGES[command]
    return harness.receive(
        *(
            SlotRefused(name=name, change=change, error="no")
            if is_refused
            else SlotChanged(name=name, change=change)
            for name in names
        )
    )


def create_and_drop(names: list[str], kind: dict[str, Any], work: Work) -> None:
    permanent = tuple(PermanentSlot(name=name, **kind) for name in names)
    harness = leader()
    harness = replace(harness, actor=measured(harness.actor, work))
    wanted = configured(slots=permanent).model_copy(update={"dynamic": "{}"})
    harness = complete(harness.receive(wanted), CreateSlot, names, is_refused=True)
    harness = complete(next_cycle(harness, primary()), CreateSlot, names)
    held = tuple(slot(name, **kind) for name in names)
    harness = next_cycle(harness, primary(slots=held), renewed())
    harness = complete(harness.receive(configured()), DropSlot, names)
    assert harness.state.slots == harness.state.asked == ()


def follow_the_leader(names: list[str], kind: dict[str, Any], work: Work) -> None:
    permanent = tuple(PermanentSlot(name=name, **kind) for name in names)
    held = tuple(slot(name, 100, confirmed_flush_lsn=100, **kind) for name in names)
    harness = replica(held=held, slots=permanent)
    harness = replace(harness, actor=measured(harness.actor, work))
    on_leader = tuple(
        LeaderSlot(
            name=name,
            database="app",
            plugin="pgoutput",
            restart_lsn=100,
            catalog_xmin=7,
            failover=False,
        )
        for name in names
    )
    compared = LogicalSlotsCompared(slots=on_leader, feedback_xmin=7, oldest_wal=1)
    positions = tuple(SlotPosition(name=name, lsn=500) for name in names)
    status = LeaderStatus(optime=5000, slots=positions)
    view = cluster_observed(member("pg1", role="primary"), "pg2", status=status)
    for _ in range(2):
        harness = next_cycle(harness, compared, view, standby(slots=held))
        harness = complete(harness, AdvanceSlot, names)


@pytest.mark.parametrize("kind", [PHYSICAL, LOGICAL], ids=["physical", "logical"])
@pytest.mark.parametrize("scenario", [create_and_drop, follow_the_leader])
def test_ten_times_the_slots_take_at_most_ten_times_the_work(
    scenario: Callable[[list[str], dict[str, Any], Work], None], kind: dict[str, Any]
) -> None:
    usual, large = Work(), Work()
    scenario(slot_names(30), kind, usual)
    scenario(slot_names(300), kind, large)
    assert large.line_count <= 10 * usual.line_count
    assert large.longest_step_line_count <= 10 * usual.longest_step_line_count
    assert large.emitted_count <= 10 * usual.emitted_count


def test_slots_removed_during_their_creation_are_all_dropped_by_the_results() -> None:
    names = slot_names(30)
    harness = leader(slots=tuple(PermanentSlot(name=name) for name in names))
    harness = harness.receive(primary(slots=tuple(map(slot, names))), configured())
    assert not dropped(harness)
    harness = harness.receive(*(SlotChanged(name=n, change="created") for n in names))
    first = dropped(harness)
    harness = harness.receive(*(SlotChanged(name=n, change="dropped") for n in first))
    assert dropped(harness) == names
