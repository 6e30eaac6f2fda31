"""The member: its facts and all its actors as one value, and one pure function by which it
hears.

    member = started(Hearers(DECIDERS), "pg1")
    member, turns = hear(member, envelope)

Whoever runs a member calls this: the daemon's shell, the simulator, the model checker.  What
the actors say in their turns is heard later, behind all that was said before it.  Replay has
them take their turns one by one (`take_turn`), in the order that a journal shows.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from regnal.actors.facts import Facts, handed, know
from regnal.actors.hearers import Hearers
from regnal.actors.step import Decider, Step
from regnal.messages.base import MemberName, Message
from regnal.messages.envelope import Envelope, PartName


class Member(NamedTuple):
    """What it knows, and where each actor stands."""

    hearers: Hearers
    facts: Facts
    states: Mapping[PartName, Any]


class Turn(NamedTuple):
    """What one actor made of a message."""

    actor: PartName
    state: Any
    """Where it stands afterwards."""

    step: Step[Any] | None
    """None: its decider raised `error`.  It has the facts all the same, and loses what else
    that message tells."""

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
    return Member(hearers, Facts(name), states)


def hear(
    member: Member, envelope: Envelope[Message]
) -> tuple[Member, tuple[Turn, ...]]:
    """The member afterwards, and the turn of each actor that is given such messages."""
    hearers, facts, states = member
    actors = hearers[type(envelope.message)]
    try:
        known = know(facts, envelope.message, envelope.at)
    except Exception as error:  # noqa: BLE001 - a member must outlive its mistake
        return member, tuple(Turn(one, states[one], None, error) for one in actors)
    news = None if known is facts else known
    turns = tuple(
        _turn(hearers.deciders[one], states[one], news, envelope) for one in actors
    )
    after = {**states, **{turn.actor: turn.state for turn in turns}}
    return Member(hearers, known, after), turns


def take_turn(decider: Decider[Any], state: Any, envelope: Envelope[Message]) -> Turn:
    """The turn that `hear` would give one actor, where the others are not there."""
    if not isinstance(state, Facts):
        return _turn(decider, state, None, envelope)
    try:
        known = know(state, envelope.message, envelope.at)
    except Exception as error:  # noqa: BLE001 - as in `hear`
        return Turn(decider.name, state, None, error)
    return _turn(decider, state, None if known is state else known, envelope)


def _turn(
    decider: Decider[Any], before: Any, news: Facts | None, envelope: Envelope[Message]
) -> Turn:
    """`news`: the facts after the message; None: they are as they were."""
    known = before if news is None else handed(before, news)
    if type(envelope.message) not in decider.hears:
        return Turn(decider.name, known, Step(known))
    try:
        step = decider.handle(before, known, envelope)
    except Exception as error:  # noqa: BLE001 - a member must outlive one actor's mistake
        return Turn(decider.name, known, None, error)
    return Turn(decider.name, step.state, step)
