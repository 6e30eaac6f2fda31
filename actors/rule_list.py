"""Deciders made of rules: who speaks when several of them apply."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import field
from types import MappingProxyType
from typing import Generic, TypeAlias, TypeVar

from regnal.actors.step import Fact, Step
from regnal.messages.base import Instant, Message
from regnal.messages.frozen import frozen

S = TypeVar("S")


@frozen
class Conclusion(Generic[S]):
    """What a rule that applies has to say: to others, and to whoever remembers."""

    state: S
    said: tuple[Message, ...] = ()
    facts: Mapping[str, Fact] = field(default_factory=lambda: MappingProxyType({}))
    name: str | None = None
    """Name of the decision, where one rule takes several; None: it has the rule's."""


Rule: TypeAlias = Callable[[S, Instant], Conclusion[S] | None]
"""None: the rule does not apply."""

F = TypeVar("F", bound=Callable[..., object])


def known_as(name: str) -> Callable[[F], F]:
    """Give a rule the name that journals have for it, whatever its function is called.

    Journals are read for ever, and `explain` finds some decisions in them by name: the
    rules behind these keep their names when their functions get better ones.
    """

    def named(rule: F) -> F:
        rule.__name__ = name
        return rule

    return named


RESULT = "result"
"""Where `logged_as` keeps the text: among the attributes of the function."""


def logged_as(result: str) -> Callable[[F], F]:
    """Say what the log tells as the result when the rule speaks, in the words that
    monitoring matches (docs/contracts.md 10); the others are told by their names.

    In braces: `me`, `leader`, `kind` (of leader), `reason` (that the rule gave) and
    `action` (of PostgreSQL, that goes on).
    """

    def told(rule: F) -> F:
        vars(rule)[RESULT] = result
        return rule

    return told


def results_of(rules: Iterable[Rule[S]]) -> dict[str, str]:
    """What `logged_as` says of them, by the names that journals have."""
    return {r.__name__: vars(r)[RESULT] for r in rules if RESULT in vars(r)}


def names_of(*rules: Rule[S]) -> frozenset[str]:
    """What journals call them."""
    return frozenset(rule.__name__ for rule in rules)


def first_that_applies(rules: tuple[Rule[S], ...], state: S, now: Instant) -> Step[S]:
    """The first rule that applies speaks, the others are not asked."""
    for rule in rules:
        remark = rule(state, now)
        if remark is not None:
            name = remark.name or rule.__name__
            return Step(remark.state, remark.said, name, remark.facts)
    return Step(state)


def all_that_apply(rules: tuple[Rule[S], ...], state: S, now: Instant) -> Step[S]:
    """Every rule that applies speaks, each on what the ones before it left.

    The step has their names, joined with `+`.
    """
    said: list[Message] = []
    names: list[str] = []
    facts: dict[str, Fact] = {}
    for rule in rules:
        remark = rule(state, now)
        if remark is not None:
            state = remark.state
            said += remark.said
            names.append(remark.name or rule.__name__)
            facts |= remark.facts
    return Step(state, tuple(said), "+".join(names) or None, facts)
