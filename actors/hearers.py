"""Who hears what: the one table by which messages are given to the actors of a member.

    hearers = Hearers(DECIDERS)
    for actor in hearers[type(message)]: ...

An actor is given every message of its classes, and every one that tells facts, in the order
of the journal.
"""

from collections.abc import Iterable
from typing import Any

from regnal.actors.facts import OF_THE_FACTS, Facts
from regnal.actors.step import Decider
from regnal.messages.base import Message
from regnal.messages.envelope import PartName


class Hearers(dict[type[Message], tuple[PartName, ...]]):
    """By the class of a message: the names of those who hear it, in the order in which
    they are given it."""

    def __init__(self, deciders: Iterable[Decider[Any]]) -> None:
        super().__init__()
        self.deciders = {decider.name: decider for decider in deciders}

    def __missing__(self, word: type[Message]) -> tuple[PartName, ...]:
        hearers = self[word] = tuple(
            name
            for name, one in self.deciders.items()
            if word in one.hears
            or (word in OF_THE_FACTS and issubclass(one.state, Facts))
        )
        return hearers
