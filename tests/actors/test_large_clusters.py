"""The work of every actor is linear in the members, slots, history and configuration.

The actors receive the messages of a simulated switchover and failover, with enlarged
contents. `slot_manager/test_many_slots.py` covers the results of many slot commands.
"""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.facts_update import FACT_MESSAGES
from regnal.actors.member import dispatch, initial_member
from regnal.actors.registry import ACTORS
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import Message, Value
from regnal.messages.cluster import ClusterObserved, HistoryLine, SlotPosition
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import PostgresObserved
from regnal.messages.settings import ConfigurationApplied, PermanentSlot, SlotMatcher
from regnal.replay.simulation.world import SimulatedCluster
from tests.actors.builders import slot, tags
from tests.actors.work import Work, measured

pytestmark = pytest.mark.heavy

MAX_GROWTH = 12
"""Limit for the work that ten times the size adds, in units of what twice the size adds.

Linear work adds 9 units, and quadratic work 33.
"""

type Recording = list[Envelope[Message]]
type Enlargement = Callable[[Message, int], Message]


@pytest.fixture(scope="module")
def recording() -> Recording:
    """The messages of pg2, which follows pg1, replaces it, and hands over to pg3."""
    received: Recording = []

    def record(before: None, state: None, envelope: Envelope[Message]) -> Step[None]:
        if envelope.id.startswith("pg2/"):
            received.append(envelope)
        return Step(None)

    handled = {kind for actor in ACTORS for kind in actor.handles}.union(FACT_MESSAGES)
    recorder = ActorDefinition(
        "recorder", tuple(handled), type(None), lambda _: None, record
    )
    cluster = SimulatedCluster(
        ("pg1", "pg2", "pg3"),
        (*ACTORS, recorder),
        synchronous_mode="quorum",
        failsafe_mode=True,
        overrides={"pg2": {"tags": tags(failover_priority=2)}},
    )
    cluster.start("pg1")
    cluster.run(5)
    cluster.start("pg2", "pg3")
    cluster.start_traffic()
    cluster.run(20)
    cluster.kill_host("pg1")
    cluster.run(45)
    assert cluster.primaries == {"pg2"}
    cluster.request_switchover("pg2", "pg3")
    cluster.run(15)
    assert cluster.primaries == {"pg3"}
    return received


def changed[V: Value | Message](value: V, /, **fields: Any) -> V:
    return value.model_copy(update=fields)


def with_members(message: Message, factor: int) -> Message:
    """Add copies of pg3 and of its WAL sender."""
    names = [f"pg3_{number:02}" for number in range(3 * factor)]
    match message:
        case ClusterObserved(view=view) if (original := view.member("pg3")) is not None:
            copies = (
                changed(original, name=name, conn_url=f"postgres://{name}/postgres")
                for name in names
            )
            return changed(
                message, view=changed(view, members=(*view.members, *copies))
            )
        case PostgresObserved(status=status):
            senders = (
                changed(sender, application_name=name)
                for sender in status.senders
                if sender.application_name == "pg3"
                for name in names
            )
            status = changed(status, senders=(*status.senders, *senders))
            return changed(message, status=status)
    return message


def slot_names(factor: int) -> list[str]:
    return [f"slot_{number:03}" for number in range(10 * factor)]


def with_slots(message: Message, factor: int) -> Message:
    names = slot_names(factor)
    match message:
        case ConfigurationApplied(settings=settings):
            permanent = tuple(PermanentSlot(name=name) for name in names)
            return changed(message, settings=changed(settings, slots=permanent))
        case ClusterObserved(view=view) if view.status is not None:
            positions = (SlotPosition(name=name, lsn=1) for name in names)
            published = changed(view.status, slots=(*view.status.slots, *positions))
            return changed(message, view=changed(view, status=published))
        case PostgresObserved(status=status) if status.is_accepting:
            slots = (*status.slots, *(slot(name, 1) for name in names))
            return changed(message, status=changed(status, slots=slots))
    return message


def with_ignored_slots(message: Message, factor: int) -> Message:
    names = slot_names(factor)
    match message:
        case ConfigurationApplied(settings=settings):
            ignored = tuple(SlotMatcher(name=name) for name in names)
            return changed(message, settings=changed(settings, ignore_slots=ignored))
        case PostgresObserved():
            return with_slots(message, factor)
    return message


def with_history(message: Message, factor: int) -> Message:
    """Put earlier timelines before those of the simulation."""
    count = 10 * factor
    earlier = tuple(
        HistoryLine(timeline=number, lsn=0, reason="failover", leader="pg1")
        for number in range(1, count + 1)
    )

    def shift(value: Any, field: str = "") -> Any:
        if isinstance(value, Value | Message):
            return changed(value, **{name: shift(one, name) for name, one in value})
        if field == "history":
            return (*earlier, *shift(value or ()))
        if type(value) is tuple:
            return tuple(map(shift, value))
        return value + count if value and field.endswith("timeline") else value

    shifted: Message = shift(message)
    return shifted


def with_configuration(message: Message, factor: int) -> Message:
    parameters = {f"app.option_{number}": number for number in range(30 * factor)}

    def enlarge(document: str | None) -> str | None:
        added = {"postgresql": {"parameters": parameters}}
        return document and json.dumps(json.loads(document) | added)

    match message:
        case ConfigurationApplied(document=document, dynamic=dynamic):
            return changed(
                message, document=enlarge(document), dynamic=enlarge(dynamic)
            )
        case ClusterObserved(view=view):
            return changed(message, view=changed(view, config=enlarge(view.config)))
    return message


def measure(recording: Recording, enlarge: Enlargement, factor: int) -> dict[str, Work]:
    works = {actor.name: Work() for actor in ACTORS}
    routing = RoutingTable(measured(actor, works[actor.name]) for actor in ACTORS)
    member = initial_member(routing, "pg2")
    for envelope in recording:
        enlarged = replace(envelope, message=enlarge(envelope.message, factor))
        member, results = dispatch(member, enlarged)
        for result in results:
            result.step_or_raise()
    return works


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "enlarge",
    [with_members, with_slots, with_ignored_slots, with_history, with_configuration],
)
def test_work_of_every_actor_grows_linearly(
    recording: Recording, enlarge: Enlargement
) -> None:
    assert any(enlarge(one.message, 2) != enlarge(one.message, 1) for one in recording)
    usual, double, large = (measure(recording, enlarge, size) for size in (1, 2, 10))
    for actor, before in usual.items():
        after = large[actor]
        # Only the added work is extrapolated: the fixed work would hide a quadratic part.
        added = max(0, double[actor].line_count - before.line_count)
        assert after.line_count <= 1.1 * before.line_count + MAX_GROWTH * added, actor
        assert after.longest_step_line_count <= 10 * before.longest_step_line_count, (
            actor
        )
        assert after.emitted_count <= 10 * before.emitted_count, actor
