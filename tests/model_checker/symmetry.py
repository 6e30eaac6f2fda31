"""Symmetry reduction: states that differ only by a permutation of the members are
treated as one.

Members are identical except for their names. Names only break ties: between candidates
at the same LSN, and between equally suitable synchronous standbys. The symmetry is
therefore not exact, and `ModelBounds.symmetric` controls whether it is used.
"""

from itertools import permutations
from typing import Any

from tests.model_checker.canonical import (
    RenamedParts,
    Token,
    TokenTable,
    rename_members,
)
from tests.model_checker.postgres import ROW_LIMIT, ModelServer
from tests.model_checker.state import ModelHost, ModelState

Permutation = tuple[int, ...]
"""A permutation of the members, which gives the new index of each."""


class Symmetry:
    def __init__(
        self, names: tuple[str, ...], tokens: TokenTable, *, symmetric: bool
    ) -> None:
        self._names = names
        self._tokens = tokens
        # The first member is the initial leader, so it is never permuted.
        rest = permutations(range(1, len(names)))
        permutation = [(0, *others) for others in rest]
        self._others = permutation[1:] if symmetric else []
        self._renamed: dict[tuple[Any, Permutation], Any] = {}
        self._parts: dict[Permutation, RenamedParts] = {one: {} for one in self._others}

    def key(self, state: ModelState) -> int:
        """Return a hash that is equal for equivalent states. Two other states collide
        with a probability of 1 in 2^63.
        """
        own = hash(state)
        others = (
            hash(self._permute(state, permutation)) for permutation in self._others
        )
        return min(own, min(others, default=own))

    def _permute(self, state: ModelState, permutation: Permutation) -> ModelState:
        hosts: list[Any] = [None] * len(permutation)
        for index, position in enumerate(permutation):
            hosts[position] = self._rename_cached(state.hosts[index], permutation)
        return state._replace(
            hosts=tuple(hosts),
            dcs=self._rename_cached(state.dcs, permutation),
            backup=state.backup and self._rename_cached(state.backup, permutation),
            strays=tuple(
                sorted(
                    (
                        s._replace(
                            member=permutation[s.member],
                            command=self._rename_cached(s.command, permutation),
                        )
                        for s in state.strays
                    ),
                    key=lambda s: (s.member, s.command.number, s.session),
                )
            ),
            cut=tuple(
                sorted(
                    (min(pair), max(pair))
                    for pair in ((permutation[a], permutation[b]) for a, b in state.cut)
                )
            ),
            waiting=tuple((row, permutation[writer]) for row, writer in state.waiting),
        )

    def _rename_cached(self, value: Any, permutation: Permutation) -> Any:
        key = value, permutation
        found = self._renamed.get(key)
        if found is None:
            names = {
                name: self._names[position]
                for name, position in zip(self._names, permutation, strict=True)
            }
            found = self._renamed[key] = self._rename(value, permutation, names)
        return found

    def _rename(
        self, value: Any, permutation: Permutation, names: dict[str, str]
    ) -> Any:
        match value:
            case Token():
                parts = self._parts[permutation]
                return self._tokens.intern(rename_members(value.value, names, parts))
            case ModelServer():
                log = tuple(
                    _permute_record(record, permutation) for record in value.log
                )
                return value._replace(
                    promise=self._rename(value.promise, permutation, names),
                    upstream=rename_members(value.upstream, names),
                    synchronous_standby_names=_rename_standbys(
                        value.synchronous_standby_names, names
                    ),
                    log=log,
                )
            case str():
                return rename_members(value, names)
            case tuple():
                items = [self._rename(item, permutation, names) for item in value]
                if hasattr(value, "_fields"):
                    if isinstance(value, ModelHost):
                        return ModelHost(*items)
                    return type(value)(*items)
                return _sort_if_named(value, items)
            case _:
                return value


def _sort_if_named(before: tuple[Any, ...], items: list[Any]) -> tuple[Any, ...]:
    """Return the renamed items as a tuple, sorted by name again if they are per-member
    records.
    """
    if len(items) > 1 and all(hasattr(item, "name") for item in before):
        return tuple(sorted(items))
    return tuple(items)


def _rename_standbys(value: str, names: dict[str, str]) -> str:
    """Rename the members in a `synchronous_standby_names` value, and sort the list
    again.
    """
    text = rename_members(value, names)
    head, bracket, inner = text.rpartition("(")
    listed = ",".join(sorted(inner.rstrip(")").split(",")))
    return f"{head}{bracket}{listed})" if bracket else listed


def _permute_record(record: int, permutation: Permutation) -> int:
    """Apply the permutation to a WAL record. The last digit of a promotion or shutdown
    record identifies the member that wrote it.
    """
    if record < ROW_LIMIT:
        return record
    return record - record % 10 + permutation[record % 10]
