"""A table of election rules in order of precedence, some of which form conditional sublists."""

from collections.abc import Callable, Iterable, Iterator
from graphlib import TopologicalSorter
from itertools import pairwise
from typing import NamedTuple, TypeAlias

from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult
from regnal.messages.base import Instant

ElectionRule: TypeAlias = Callable[[Informed, Instant], RuleResult[Election] | None]


class Sublist(NamedTuple):
    """Rules that are evaluated only under a condition that seldom holds."""

    name: str
    condition: str
    """`holds` in words."""

    holds: Callable[[Informed], bool]
    rules: tuple[ElectionRule, ...]


class Table(NamedTuple):
    name: str
    condition: str
    """When the table is evaluated, in words."""

    entries: tuple[ElectionRule | Sublist, ...]

    @property
    def rules(self) -> tuple[ElectionRule, ...]:
        """Return all rules, including those of the sublists."""
        return tuple(
            rule
            for entry in self.entries
            for rule in (entry.rules if isinstance(entry, Sublist) else (entry,))
        )

    def without(self, *removed: ElectionRule) -> Table:
        return self._replace(
            entries=tuple(one for one in self.entries if one not in removed)
        )

    def rules_for(self, state: Informed) -> Iterator[ElectionRule]:
        for entry in self.entries:
            if not isinstance(entry, Sublist):
                yield entry
            elif entry.holds(state):
                yield from entry.rules


def merge(tables: Iterable[Table]) -> tuple[ElectionRule, ...]:
    """Return each rule once, in an order that agrees with every table.

    Raise CycleError if the tables contradict each other.
    """
    order: TopologicalSorter[ElectionRule] = TopologicalSorter()
    for table in tables:
        for earlier, later in pairwise(table.rules):
            order.add(later, earlier)
    return tuple(order.static_order())
