"""Hypothesis strategies for every message type, derived from its pydantic fields."""

import types
from functools import partial
from typing import Annotated, Any, Literal, TypeAliasType, Union, get_args, get_origin

from hypothesis import strategies as st
from pydantic import BaseModel

from regnal.messages.base import Message
from regnal.messages.masking import SecretMask
from regnal.messages.registry import MESSAGE_TYPES

_MASK = SecretMask(b"any key")


def _has_no_secret(text: str) -> bool:
    """The journal masks text such as `TOKEN=x`, which therefore cannot round-trip."""
    return _MASK.mask_text(text) == text


_SIMPLE: dict[object, st.SearchStrategy[Any]] = {
    str: st.text(max_size=20).filter(_has_no_secret),
    bool: st.booleans(),
    int: st.integers(min_value=-(2**63), max_value=2**64),
    type(None): st.none(),
}


_COMMANDS = st.sampled_from([None, "", "fetch %f %p"])
"""Shell commands without arguments that the journal would mask."""


_ANY_FLOATS = st.floats(allow_nan=False)


def values(annotation: Any, floats=_ANY_FLOATS) -> st.SearchStrategy[Any]:
    """Values of a field with this annotation."""
    values_of = partial(values, floats=floats)
    simple = floats if annotation is float else _SIMPLE.get(annotation)
    if simple is not None:
        return simple
    if isinstance(annotation, TypeAliasType):
        return values_of(annotation.__value__)
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return values_of(arguments[0])
    if origin is Literal:
        return st.sampled_from(arguments)
    if origin in (Union, types.UnionType):
        if float in arguments and str in arguments:
            # In a `float | str` field, infinity is indistinguishable from "Infinity".
            finite = st.floats(allow_nan=False, allow_infinity=False)
            return st.one_of(
                [finite if one is float else values_of(one) for one in arguments]
            )
        return st.one_of([values_of(one) for one in arguments])
    if origin is tuple and arguments[-1] is Ellipsis:
        return st.lists(values_of(arguments[0]), max_size=3).map(tuple)
    if origin is tuple:
        return st.tuples(*map(values_of, arguments))
    if issubclass(annotation, tuple):
        return st.builds(
            annotation, *map(values_of, annotation.__annotations__.values())
        )
    assert issubclass(annotation, BaseModel), annotation
    return models(annotation, floats)


def models(model_type: type[BaseModel], floats=_ANY_FLOATS) -> st.SearchStrategy[Any]:
    return st.builds(
        model_type,
        **{
            name: _COMMANDS
            if name.endswith("_command")
            else values(field.annotation, floats)
            for name, field in model_type.model_fields.items()
        },
    )


def messages() -> st.SearchStrategy[Message]:
    return st.sampled_from(sorted(MESSAGE_TYPES)).flatmap(
        lambda kind: models(MESSAGE_TYPES[kind])
    )
