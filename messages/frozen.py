"""Frozen values, and others made of them.

    @frozen
    class Lease:
        ends_at: Instant | None

    replace(lease, ends_at=None)

Both mean what `dataclasses` does.  A daemon has hundreds of such classes, and `frozen` saves
it 1.4 MiB.  `replace` costs a quarter, or hardly anything where nothing changes: a decider
replaces its state at every message, and the states are wide.
"""

from collections.abc import Callable
from dataclasses import FrozenInstanceError, dataclass, field, fields
from functools import cache
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar, dataclass_transform

T = TypeVar("T")

Put: TypeAlias = Callable[[Any, Any], None]
"""Puts the second into a field of the first, though that is frozen."""


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(written: type[T]) -> type[T]:
    """A frozen dataclass with slots.

    `dataclass` makes a second class for the slots, and gives each its own methods, which keep
    the first one alive.  Here all classes share those methods that need not be fast.
    """
    kind: Any = dataclass(frozen=True, slots=True, repr=False)(written)
    kind.__setattr__ = kind.__delattr__ = _refuse
    if "__repr__" not in vars(kind):
        kind.__repr__ = _shown
    if "__weakref__" in vars(kind):
        del kind.__weakref__  # some Pythons leave that of the first class here
    made: type[T] = kind
    return made


def _refuse(value: object, name: str, *_: object) -> None:
    raise FrozenInstanceError(f"cannot change field {name!r}")


def _shown(value: Any) -> str:
    told = (f"{f.name}={getattr(value, f.name)!r}" for f in fields(value) if f.repr)
    return f"{type(value).__qualname__}({', '.join(told)})"


if TYPE_CHECKING:
    # Type checkers know this one, and so the fields of what is replaced.
    from dataclasses import replace as replace
else:

    def replace(value: T, /, **changes: Any) -> T:
        """The value with `changes`, for a dataclass whose fields are all in `__init__` and
        that has no `__post_init__`.  Raises TypeError for a field that it has not.

        The very same value, if each of them is what the field holds: it is frozen.
        """
        kind = type(value)
        copy, put = _written_out(kind)
        differs = False
        for name, changed in changes.items():
            if name not in put:
                raise TypeError(f"{kind.__name__} has no field {name!r}")
            differs = differs or getattr(value, name) is not changed
        if not differs:
            return value
        other = copy(value)
        for name, changed in changes.items():
            put[name](other, changed)
        return other


@cache
def _written_out(kind: type) -> tuple[Callable[[Any], Any], dict[str, Put]]:
    """How such a value is copied, and each of its fields filled.

    Written out, field by field, as `dataclasses` makes an `__init__`: a loop over them costs
    twice as much.
    """
    put = {one.name: _put(kind, one.name) for one in fields(kind)}
    lines = [
        "def copy(value):",
        "    other = new(kind)",
        *(f"    put_{name}(other, value.{name})" for name in put),
        "    return other",
    ]
    known = {f"put_{name}": into for name, into in put.items()}
    made: dict[str, Any] = {"new": object.__new__, "kind": kind, **known}
    exec("\n".join(lines), made)  # noqa: S102 - of nothing but names of fields
    return made["copy"], put


def _put(kind: type, name: str) -> Put:
    slot = getattr(kind, name, None)
    if isinstance(slot, MemberDescriptorType):
        return slot.__set__
    return lambda value, changed: object.__setattr__(value, name, changed)
