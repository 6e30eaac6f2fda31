"""The complete state of one member, and the pure function that dispatches a message to
its actors.

    member = initial_member(RoutingTable(ACTORS), "pg1")
    member, results = dispatch(member, envelope)

The daemon's shell, the simulator and the model checker all run a member this way.
Messages that the actors emit are queued behind all earlier messages. Replay instead
runs one actor at a time (`dispatch_to_actor`), in the order that the journal records.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from regnal.actors.facts import Facts, with_facts
from regnal.actors.facts_update import update_facts
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import MemberName, Message
from regnal.messages.envelope import Envelope, PartName


class MemberState(NamedTuple):
    """The shared facts and the state of every actor of one member."""

    routing: RoutingTable
    facts: Facts
    states: Mapping[PartName, Any]


class ActorResult(NamedTuple):
    """The result of one actor handling one message."""

    actor: PartName
    state: Any
    """The actor's state after the message."""

    step: Step[Any] | None
    """The actor's step, or None if the actor raised `error`.

    After an error, the actor's state has the updated facts but no other effect of the
    message.
    """

    error: Exception | None = None

    def step_or_raise(self) -> Step[Any]:
        """Return the step, or raise `error`. For callers that treat an actor's error as
        fatal.
        """
        if self.step is None:
            assert self.error is not None
            raise self.error
        return self.step


def initial_member(routing: RoutingTable, name: MemberName) -> MemberState:
    """Return a member in its initial state, before its first message."""
    states = {actor: one.initial(name) for actor, one in routing.actors.items()}
    return MemberState(routing, Facts(name), states)


def dispatch(
    member: MemberState, envelope: Envelope[Message]
) -> tuple[MemberState, tuple[ActorResult, ...]]:
    """Dispatch a message. Return the updated member and the result of each receiving
    actor.
    """
    routing, facts, states = member
    actors = routing[type(envelope.message)]
    try:
        updated = update_facts(facts, envelope.message, envelope.at)
    except Exception as error:  # noqa: BLE001 - the member must keep running
        return member, tuple(
            ActorResult(one, states[one], None, error) for one in actors
        )
    new_facts = None if updated is facts else updated
    results = tuple(
        _run_actor(routing.actors[one], states[one], new_facts, envelope)
        for one in actors
    )
    after = {**states, **{result.actor: result.state for result in results}}
    return MemberState(routing, updated, after), results


def dispatch_to_actor(
    actor: ActorDefinition[Any], state: Any, envelope: Envelope[Message]
) -> ActorResult:
    """Dispatch a message to a single actor, with the same result that `dispatch` would give
    it.
    """
    if not isinstance(state, Facts):
        return _run_actor(actor, state, None, envelope)
    try:
        updated = update_facts(state, envelope.message, envelope.at)
    except Exception as error:  # noqa: BLE001 - the member must keep running
        return ActorResult(actor.name, state, None, error)
    return _run_actor(actor, state, None if updated is state else updated, envelope)


def _run_actor(
    actor: ActorDefinition[Any],
    before: Any,
    new_facts: Facts | None,
    envelope: Envelope[Message],
) -> ActorResult:
    """Run one actor. `new_facts` holds the facts after the message, or None if they are
    unchanged.
    """
    updated = before if new_facts is None else with_facts(before, new_facts)
    if type(envelope.message) not in actor.handles:
        return ActorResult(actor.name, updated, Step(updated))
    try:
        step = actor.handle(before, updated, envelope)
    except Exception as error:  # noqa: BLE001 - the other actors must keep running
        return ActorResult(actor.name, updated, None, error)
    return ActorResult(actor.name, step.state, step)
