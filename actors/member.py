"""The member: all its actors as one value, and one pure function by which it hears.

    member = started(Hearers(DECIDERS), "pg1")
    member, turns = hear(member, envelope)

Whoever runs a member calls this: the daemon's shell, the simulator, the model checker.  What
the actors say in their turns is heard later, behind all that was said before it.  Replay has
them take their turns one by one (`take_turn`), in the order that a journal shows.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from regnal.actors.hearers import Hearers
from regnal.actors.step import Decider, Step
from regnal.messages.base import MemberName, Message
from regnal.messages.envelope import Envelope, PartName


class Member(NamedTuple):
    """Where each actor stands."""

    hearers: Hearers
    states: Mapping[PartName, Any]


class Turn(NamedTuple):
    """What one actor made of a message."""

    actor: PartName
    step: Step[Any] | None
    """None: its decider raised `error`.  It loses that message, and nothing else."""

    error: Exception | None = None

    def taken(self) -> Step[Any]:
        """The step, where a mistake of a decider shall end everything.  Raises `error`."""
        if self.step is None:
            assert self.error is not None
            raise self.error
        return self.step


def started(hearers: Hearers, name: MemberName) -> Member:
    """Before its first message."""
    states = {actor: one.initial(name) for actor, one in hearers.deciders.items()}
    return Member(hearers, states)


def hear(
    member: Member, envelope: Envelope[Message]
) -> tuple[Member, tuple[Turn, ...]]:
    """The member afterwards, and the turn of each actor that hears such messages."""
    hearers, states = member.hearers, dict(member.states)
    turns = tuple(
        take_turn(hearers.deciders[actor], states[actor], envelope)
        for actor in hearers[type(envelope.message)]
    )
    for turn in turns:
        if turn.step is not None:
            states[turn.actor] = turn.step.state
    return Member(hearers, states), turns


def take_turn(decider: Decider[Any], state: Any, envelope: Envelope[Message]) -> Turn:
    try:
        return Turn(decider.name, decider.handle(state, envelope))
    except Exception as error:  # noqa: BLE001 - a member must outlive one actor's mistake
        return Turn(decider.name, None, error)
