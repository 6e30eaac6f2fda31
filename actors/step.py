"""What a decider is: an immutable state, and a pure function from one step to the next."""

from collections.abc import Callable, Mapping
from dataclasses import field
from types import MappingProxyType
from typing import Any, Generic, TypeAlias, TypeVar

from regnal.messages.base import Command, MemberName, Message
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.frozen import frozen

S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)
Fact: TypeAlias = Any
"""Anything that JSON can hold; NamedTuples and messages are written as objects."""


@frozen
class Step(Generic[S_co]):
    """What an actor concluded from one message."""

    state: S_co
    said: tuple[Message, ...] = ()
    rule: str | None = None
    """Name of the rule that spoke; None: the message was only learned."""

    facts: Mapping[str, Fact] = field(default_factory=lambda: MappingProxyType({}))
    """What the rule saw."""

    @property
    def is_silent(self) -> bool:
        """Whether the message was only learned, so that there is nothing to record."""
        return self.rule is None and not self.said and not self.facts

    @property
    def decides_who_writes(self) -> bool:
        return any(isinstance(m, Command) and m.decides_who_writes for m in self.said)


@frozen
class Decider(Generic[S]):
    """One actor, as the shell, the simulator and replay run it."""

    name: PartName
    hears: tuple[type[Message], ...]
    """Classes of messages that it handles."""

    state: type[S]
    """Class of the state, a frozen dataclass that pydantic can write and read."""

    initial: Callable[[MemberName], S]
    handle: Callable[[S, S, Envelope[Message]], Step[S]]
    """Takes the state before the message, the same with the facts that the message tells
    (`actors/facts.py`), and the message."""
