"""The definition of an actor: an immutable state and a pure function that handles a
message.
"""

from collections.abc import Callable, Mapping
from dataclasses import field
from types import MappingProxyType
from typing import Any, TypeAlias

from regnal.messages.base import Command, MemberName, Message
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.frozen import frozen

Fact: TypeAlias = Any
"""Any value that JSON can represent. NamedTuples and messages are written as objects."""


@frozen
class Step[S]:
    """The result of handling one message: the new state and the messages to emit."""

    state: S
    emitted: tuple[Message, ...] = ()
    rule: str | None = None
    """Name of the rule that fired, or None if the message only updated the state."""

    facts: Mapping[str, Fact] = field(default_factory=lambda: MappingProxyType({}))
    """The values on which the rule based its decision, for the journal."""

    from_tasks: tuple[Message, ...] = ()
    """The messages in `emitted` that come from the actor's tasks instead of the rule."""

    @property
    def is_state_only(self) -> bool:
        """Return True if the message only updated the state, so there is no decision to
        record.
        """
        return self.rule is None and not self.emitted and not self.facts

    @property
    def decides_who_writes(self) -> bool:
        return any(
            isinstance(m, Command) and m.decides_who_writes for m in self.emitted
        )


@frozen
class ActorDefinition[S]:
    """The definition of one actor, as the shell, the simulator and replay run it."""

    name: PartName
    handles: tuple[type[Message], ...]
    """The message types that the actor handles."""

    state: type[S]
    """The state class, a frozen dataclass that pydantic can serialize and parse."""

    initial: Callable[[MemberName], S]
    handle: Callable[[S, S, Envelope[Message]], Step[S]]
    """The message handler.

    It takes the state before the message, that state with the updated facts
    (`actors/facts.py`), and the message.
    """
