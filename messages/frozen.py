"""Cheaper equivalents of `dataclass(frozen=True)` and `dataclasses.replace`.

    @frozen
    class Lease:
        ends_at: Instant | None

    replace(lease, ends_at=None)

The daemon has hundreds of such classes, and compiling all of their methods would take a
quarter of its startup time. Each actor replaces its large state for every message, so
`replace` uses generated code, and copies nothing if nothing changes.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import MISSING, FrozenInstanceError, dataclass, field, fields
from functools import cache
from typing import TYPE_CHECKING, Any, TypeAlias, dataclass_transform

Setter: TypeAlias = Callable[[Any, Any], None]
"""A function that sets one field of a frozen instance, called as `put(instance,
value)`.
"""


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen[T](cls: type[T]) -> type[T]:
    """Turn a class into a frozen dataclass with slots.

    `__init__`, `__eq__` and `__hash__` are compiled when they are first used. Raise TypeError
    for a class that needs more than fields with defaults (see `_check_is_supported`).

    `dataclass` creates a second class to add slots, and generates methods that keep the
    original class alive. To save memory, this decorator replaces the methods that need
    not be fast with shared functions.
    """
    # `dataclass` would compute the signature for a missing docstring.
    cls.__doc__ = cls.__doc__ or f"{cls.__name__}(...)"
    decorate = dataclass(frozen=True, slots=True, init=False, repr=False, eq=False)
    data_class: Any = decorate(cls)
    _check_is_supported(data_class)
    data_class.__dataclass_params__.init = data_class.__dataclass_params__.eq = True
    data_class.__setattr__ = data_class.__delattr__ = _reject_assignment
    methods = {
        "__init__": _DeferredMethod(data_class, _generate_init),
        "__eq__": _DeferredMethod(data_class, _generate_eq),
        "__hash__": _DeferredMethod(data_class, _generate_hash),
        "__repr__": _repr,
    }
    for name, method in methods.items():
        if vars(data_class).get(name) is None:
            setattr(data_class, name, method)
    if "__weakref__" in vars(data_class):
        del data_class.__weakref__  # some Python versions keep the original class's
    result: type[T] = data_class
    return result


def _check_is_supported(data_class: type) -> None:
    name = data_class.__qualname__
    if hasattr(data_class, "__post_init__"):
        raise TypeError(
            f"{name} has __post_init__; use `dataclass` instead of `frozen`"
        )
    has_default = False
    for one in fields(data_class):
        if one.kw_only or not one.init or not one.compare or one.hash is not None:
            raise TypeError(
                f"{name}.{one.name} has an unsupported option; use `dataclass` instead of `frozen`"
            )
        is_required = one.default is MISSING and one.default_factory is MISSING
        if is_required and has_default:
            raise TypeError(f"{name}.{one.name} must precede the fields with defaults")
        has_default = not is_required
    # `fields` omits an InitVar, but `__match_args__` lists every parameter of `__init__`.
    if len(vars(data_class)["__match_args__"]) > len(fields(data_class)):
        raise TypeError(f"{name} has an InitVar; use `dataclass` instead of `frozen`")


class _DeferredMethod:
    """A descriptor that replaces itself with a generated method when it is first read."""

    __slots__ = ("_data_class", "_generate")

    def __init__(self, data_class: type, generate: Callable[[type], Any]) -> None:
        self._data_class = data_class
        self._generate = generate

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        method = self._generate(self._data_class)
        method.__qualname__ = f"{self._data_class.__qualname__}.{method.__name__}"
        setattr(self._data_class, method.__name__, method)
        return method.__get__(instance, owner)


def _generate_init(data_class: type) -> Any:
    namespace: dict[str, Any] = {"_MISSING": MISSING}
    parameters, body = ["self"], []
    for one in fields(data_class):
        name = value = parameter = one.name
        if one.default is not MISSING:
            namespace[f"_default_{name}"] = one.default
            parameter = f"{name}=_default_{name}"
        elif one.default_factory is not MISSING:
            namespace[f"_create_{name}"] = one.default_factory
            parameter = f"{name}=_MISSING"
            value = f"_create_{name}() if {name} is _MISSING else {name}"
        put: Setter = getattr(data_class, name).__set__
        namespace[f"_put_{name}"] = put
        parameters.append(parameter)
        body.append(f"_put_{name}(self, {value})")
    method = _compile("__init__", ", ".join(parameters), body or ["pass"], namespace)
    method.__annotations__ = {one.name: one.type for one in fields(data_class)}
    method.__annotations__["return"] = None
    return method


def _generate_eq(data_class: type) -> Any:
    own, other = (_format_values(data_class, one) for one in ("self", "other"))
    body = [
        "if self is other: return True",
        "if type(self) is not type(other): return NotImplemented",
        f"return {own} == {other}",
    ]
    return _compile("__eq__", "self, other", body, {})


def _generate_hash(data_class: type) -> Any:
    body = [f"return hash({_format_values(data_class, 'self')})"]
    return _compile("__hash__", "self", body, {})


def _format_values(data_class: type, variable: str) -> str:
    """Return the source code of a tuple of the variable's fields."""
    return f"({''.join(f'{variable}.{one.name},' for one in fields(data_class))})"


def _compile(
    name: str, parameters: str, body: Iterable[str], namespace: dict[str, Any]
) -> Any:
    source = "\n    ".join((f"def {name}({parameters}):", *body))
    exec(source, namespace)  # noqa: S102 - built only from field names
    return namespace.pop(name)


def _reject_assignment(value: object, name: str, *_: object) -> None:
    raise FrozenInstanceError(f"cannot change field {name!r}")


def _repr(value: Any) -> str:
    parts = (f"{f.name}={getattr(value, f.name)!r}" for f in fields(value) if f.repr)
    return f"{type(value).__qualname__}({', '.join(parts)})"


if TYPE_CHECKING:
    # Type checkers special-case the standard function and verify its field names.
    from dataclasses import replace as replace
else:

    def replace[T](value: T, /, **changes: Any) -> T:
        """Return a copy of a dataclass instance with `changes` applied, or the instance
        itself if every new value is identical to the old one.

        All fields must be `__init__` parameters, and the class must have no
        `__post_init__`. Raise TypeError for an unknown field.
        """
        kind = type(value)
        copy, names = _generate_copy(kind)
        other = None
        for name, changed in changes.items():
            if name not in names:
                raise TypeError(f"{kind.__name__} has no field {name!r}")
            if getattr(value, name) is not changed:
                if other is None:
                    other = copy(value)
                setattr(other, name, changed)
        if other is None:
            return value
        other.__class__ = kind
        return other


def generate_merge(
    data_class: type, names: Collection[str]
) -> Callable[[Any, Any], Any]:
    """Return a function `merge(value, source)` that is equivalent to calling `replace` on
    `value` with the attributes `names` of `source`. `names` must not be empty.
    """
    is_same = " and ".join(f"value.{name} is source.{name}" for name in names)
    body = [
        f"if {is_same}: return value",
        *_format_copy(data_class, names),
        "other.__class__ = kind",
        "return other",
    ]
    namespace = {"kind": data_class, "mutable": _create_mutable_subclass(data_class)}
    merge: Callable[[Any, Any], Any] = _compile(
        "merge", "value, source", body, namespace
    )
    return merge


@cache
def _generate_copy(data_class: type) -> tuple[Callable[[Any], Any], frozenset[str]]:
    """Return a function that makes a mutable copy of an instance, and the field names."""
    body = [*_format_copy(data_class, ()), "return other"]
    namespace = {"mutable": _create_mutable_subclass(data_class)}
    names = frozenset(one.name for one in fields(data_class))
    return _compile("copy", "value", body, namespace), names


def _format_copy(data_class: type, from_source: Collection[str]) -> list[str]:
    """Return statements that copy each field to `other`, from `source` or `value`."""
    return [
        "other = mutable()",
        *(
            f"other.{one.name} = {'source' if one.name in from_source else 'value'}.{one.name}"
            for one in fields(data_class)
        ),
    ]


@cache
def _create_mutable_subclass(data_class: type) -> type:
    """Return a subclass with the same memory layout whose fields can be assigned.

    The interpreter optimizes plain assignments, which makes them several times as fast as
    calls that bypass a frozen class's `__setattr__`. Setting `__class__` freezes the instance.
    """
    methods = ("__init__", "__setattr__", "__delattr__")
    namespace = {name: getattr(object, name) for name in methods}
    return type(data_class.__name__, (data_class,), {"__slots__": (), **namespace})
