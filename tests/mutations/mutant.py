"""A mutant is the production code with one rule temporarily broken.

The sources do not change. A patch replaces a name where the actors look it up: a rule
in the table of `election`, or a function in the module that calls it.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

from regnal.actors.election import rules
from regnal.actors.facts import Facts
from regnal.replay.fakes import invariants
from tests.model_checker.bounds import ModelBounds
from tests.model_checker.explore import InitialState


@dataclass(frozen=True)
class Patch:
    """Replaces the attribute `name` of `where` with a function of its old value."""

    where: Any
    name: str
    transform: Callable[[Any], Any]


def with_rules(transform: Callable[[tuple[Any, ...]], Iterable[Any]]) -> Patch:
    """Transform the election's list of rules, in every situation."""
    return Patch(
        rules, "rules_for", lambda listed: lambda state: transform(tuple(listed(state)))
    )


def without_rules(*removed: Any) -> Patch:
    """Remove these rules from every table of the election."""
    assert set(removed) <= set(rules.RULES)
    return with_rules(lambda listed: (one for one in listed if one not in removed))


def always(where: Any, name: str, value: Any) -> Patch:
    """Return a patch that makes the function always return `value`."""
    return Patch(where, name, lambda _: lambda *_, **__: value)


WITHOUT_RECORD = Patch(Facts, "keeps_terms", lambda _: property(lambda _: False))
"""Disables the term record, as in a mixed cluster. It would mask some mutants."""


@dataclass(frozen=True)
class Mutant:
    name: str
    """Short description of the faulty behavior."""

    patches: tuple[Patch, ...]
    bounds: ModelBounds
    """Model checker bounds that are large enough to expose the mutant."""

    initial_state: InitialState = "settled"

    recovers: bool = False
    """True if the mutant violates liveness: from some state the cluster cannot
    converge.
    """

    states: int = 12_000
    """The mutant must be detected within this many states. Most need fewer than 100."""


@contextmanager
def patched(*patches: Patch) -> Iterator[None]:
    """Apply the patches. A mutant may emit any message, because its harm must expose it."""
    with ExitStack() as stack:
        for one in (*patches, always(invariants, "find_unlisted_emission", None)):
            new = one.transform(getattr(one.where, one.name))
            stack.enter_context(patch.object(one.where, one.name, new))
        yield


def mutated(mutant: Mutant) -> AbstractContextManager[None]:
    """Apply the mutant's patches for the duration of the context."""
    return patched(*mutant.patches)
