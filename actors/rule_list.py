"""Evaluate an actor's ordered list of rules, firing either the first match or all
matches.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import field
from types import MappingProxyType

from regnal.actors.step import Fact, Step
from regnal.messages.base import Instant, Message
from regnal.messages.frozen import frozen, replace


@frozen
class RuleResult[S]:
    """The result of a rule that fires: new state, messages to emit and facts for the
    journal.
    """

    state: S
    emitted: tuple[Message, ...] = ()
    facts: Mapping[str, Fact] = field(default_factory=lambda: MappingProxyType({}))
    name: str | None = None
    """Decision name for a rule that can make several decisions; None to use the rule's
    name.
    """

    def preceded_by(self, *messages: Message) -> RuleResult[S]:
        return replace(self, emitted=(*messages, *self.emitted))

    def followed_by(self, *messages: Message) -> RuleResult[S]:
        return replace(self, emitted=(*self.emitted, *messages))


type Rule[S] = Callable[[S, Instant], RuleResult[S] | None]
"""A function of the state and the current time that returns None if it does not apply."""


def known_as[F: Callable[..., object]](name: str) -> Callable[[F], F]:
    """Set the name under which journals record a rule, independently of its function
    name.

    Old journals must remain readable, and `explain` finds some decisions by name. Those
    rules must keep their recorded names when their functions are renamed.
    """

    def set_name(rule: F) -> F:
        rule.__name__ = name
        return rule

    return set_name


LOG_TEXT_ATTRIBUTE = "result"
"""Name of the function attribute in which `logged_as` stores its text."""


def logged_as[F: Callable[..., object]](text: str) -> Callable[[F], F]:
    """Set the text that is logged when the rule fires, in place of the rule's name.

    Monitoring tools match these texts (docs/contracts.md#log-lines-that-monitoring-matches). The placeholders are
    `{me}`, `{leader}`, `{kind}` (of leader), `{reason}` (given by the rule) and
    `{action}` (the PostgreSQL operation in progress).
    """

    def set_log_text(rule: F) -> F:
        vars(rule)[LOG_TEXT_ATTRIBUTE] = text
        return rule

    return set_log_text


def log_texts_of(rules: Iterable[Callable[..., object]]) -> dict[str, str]:
    """Return the `logged_as` texts of the rules, keyed by recorded rule name."""
    return {
        r.__name__: vars(r)[LOG_TEXT_ATTRIBUTE]
        for r in rules
        if LOG_TEXT_ATTRIBUTE in vars(r)
    }


def names_of(*rules: Callable[..., object]) -> frozenset[str]:
    """Return the names under which journals record the rules."""
    return frozenset(rule.__name__ for rule in rules)


def first_that_applies[T, S](
    rules: Iterable[Callable[[T, Instant], RuleResult[S] | None]],
    state: T,
    now: Instant,
) -> Step[S | T]:
    """Fire the first rule that applies. Later rules are not evaluated."""
    for rule in rules:
        result = rule(state, now)
        if result is not None:
            name = result.name or rule.__name__
            return Step(result.state, result.emitted, name, result.facts)
    return Step(state)


def all_that_apply[S](rules: tuple[Rule[S], ...], state: S, now: Instant) -> Step[S]:
    """Fire every rule that applies, each on the state left by the previous ones.

    The step's rule name is the names of the fired rules, joined with `+`.
    """
    emitted: list[Message] = []
    names: list[str] = []
    facts: dict[str, Fact] = {}
    for rule in rules:
        result = rule(state, now)
        if result is not None:
            state = result.state
            emitted += result.emitted
            names.append(result.name or rule.__name__)
            facts |= result.facts
    return Step(state, tuple(emitted), "+".join(names) or None, facts)
