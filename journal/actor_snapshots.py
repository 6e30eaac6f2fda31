"""Track each actor's state and the last message that it received.

Actors receive their messages in journal order. An actor's state and its last received
message are therefore all that replay needs to know about the past. A *snapshot* records
these two values for every actor.
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass
from typing import Any

from pydantic_core import PydanticSerializationError, to_jsonable_python

from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition
from regnal.journal.encoding import Body, encode_body
from regnal.journal.entries import ActorCheckpoint, MessageEntry, message_number
from regnal.messages.base import MemberName, Value
from regnal.messages.envelope import PartName

MAXIMUM_UNDELIVERED = 10_000
"""Maximum number of undelivered messages to track. Beyond this, an actor is assumed to
be stuck and the oldest message is forgotten.
"""


class ActorTracker:
    """The state of this member's actors, as far as it has been journaled."""

    def __init__(
        self, member: MemberName, actors: Sequence[ActorDefinition[Any]]
    ) -> None:
        self._states: dict[PartName, ActorCheckpoint] = {
            d.name: ActorCheckpoint(d.initial(member), None) for d in actors
        }
        self._last_numbers: dict[PartName, int] = dict.fromkeys(self._states, 0)
        self._routing_table = RoutingTable(actors)
        self._undelivered: deque[MessageEntry] = deque()

    def track(self, message: MessageEntry) -> None:
        """Track a message until all its subscribers have received it, or it is skipped."""
        if message.skipped is not None:
            # The next segment must not repeat it, or a replay from there would deliver it.
            for one in self._undelivered:
                if one.id == message.skipped:
                    self._undelivered.remove(one)
                    break
        if self._routing_table[message.message_type]:
            self._undelivered.append(message)
            if len(self._undelivered) > MAXIMUM_UNDELIVERED:
                self._undelivered.popleft()

    def update(self, states: Mapping[PartName, ActorCheckpoint]) -> None:
        """Record the new state and the last received message of each given actor."""
        for actor, one in states.items():
            if actor in self._states:
                self._states[actor] = one
                if one.last_received is not None:
                    self._last_numbers[actor] = message_number(one.last_received)
        while self._undelivered and self.is_delivered(self._undelivered[0]):
            self._undelivered.popleft()

    def is_delivered(self, message: MessageEntry) -> bool:
        """Return True if every subscriber has received the message."""
        return all(
            self._last_numbers[actor] >= message.number
            for actor in self._routing_table[message.message_type]
        )

    def undelivered(self) -> Iterator[MessageEntry]:
        """Return, in order, the messages that some subscriber has not yet received."""
        return (m for m in self._undelivered if not self.is_delivered(m))

    def snapshot(self, stamp: Mapping[str, object]) -> Iterator[Body]:
        """Yield one snapshot record for each actor: its state and last received
        message.

        The shared facts make up most of each state. They are stored only in the first
        record that has them, and the following records list them in `as_before`.
        """
        previous: Mapping[str, object] = {}
        for actor, (state, last_received) in self._states.items():
            record = {**stamp, "kind": "snapshot", "actor": actor}
            if last_received is not None:
                record["heard"] = last_received
            values = {one.name: getattr(state, one.name) for one in fields(state)}
            unchanged = [
                name for name in values if _is_repeated(name, values, previous)
            ]
            try:
                # Serialize by runtime type; a schema for every state would use 3 MiB of
                # memory.
                record["state"] = to_jsonable_python(
                    {name: one for name, one in values.items() if name not in unchanged}
                )
                if unchanged:
                    record["as_before"] = unchanged
                previous = values
            except PydanticSerializationError as error:
                record["error"], previous = str(error), {}
            yield encode_body(record)


def _is_repeated(
    name: str, values: Mapping[str, object], previous: Mapping[str, object]
) -> bool:
    """Return True if the field is a large value that equals the one in the previous
    record.
    """
    value = values[name]
    is_large = isinstance(value, Value) or is_dataclass(value)
    return is_large and value == previous.get(name)
