"""The routing table that maps each message type to the actors that receive it.

    subscribers = RoutingTable(ACTORS)
    for actor in subscribers[type(message)]: ...

An actor receives, in journal order, every message of the types that it handles and
every message that updates the shared facts.
"""

from collections.abc import Iterable
from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.facts_update import FACT_MESSAGES
from regnal.actors.step import ActorDefinition
from regnal.messages.base import Message
from regnal.messages.envelope import PartName


class RoutingTable(dict[type[Message], tuple[PartName, ...]]):
    """A mapping from message type to the names of the receiving actors, in delivery
    order.
    """

    def __init__(self, actors: Iterable[ActorDefinition[Any]]) -> None:
        super().__init__()
        self.actors = {actor.name: actor for actor in actors}

    def __missing__(self, message_type: type[Message]) -> tuple[PartName, ...]:
        receivers = self[message_type] = tuple(
            name
            for name, one in self.actors.items()
            if message_type in one.handles
            or (message_type in FACT_MESSAGES and issubclass(one.state, Facts))
        )
        return receivers
