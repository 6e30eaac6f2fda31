"""Validate journal records against their message types, and drop the invalid fields.

Regnal's own writer produces only valid records, but the hash chain does not stop a
forger who can write the file. Invalid values are removed here, so that the analysis
code does not have to distrust every field.
"""

import math
import re
from collections.abc import Sequence
from copy import deepcopy
from typing import Any, NamedTuple

from pydantic import ValidationError
from pydantic_core import to_json

from regnal.messages.base import Message, Value
from regnal.messages.registry import MESSAGE_TYPES

MAX_ERRORS = 100
"""Maximum number of validation errors in a message. With more, all its fields are
dropped.
"""

Paths = list[Sequence[int | str]]


class SanitizedMessage(NamedTuple):
    message: Message | None
    """The parsed message, or None if its type is unknown or the remaining data is
    invalid.
    """

    invalid_count: int = 0
    """Number of values that were removed."""


def sanitize_message(kind: str, data: dict[str, Any]) -> SanitizedMessage:
    """Remove invalid values from `data` in place, and parse the rest as a message of
    `kind`.

    Fields that only a newer version defines remain in `data` but are omitted from the
    message.
    """
    message_type = MESSAGE_TYPES.get(kind)
    if message_type is None:
        return SanitizedMessage(None)
    return SanitizedMessage(*parse_valid_fields(message_type, data))


def parse_valid_fields[V: Value](
    model: type[V], data: dict[str, Any]
) -> tuple[V | None, int]:
    """Return the result of `sanitize_message` for any model, as a pair."""
    message, invalid, _ = _validate(model, data)
    if message is not None:
        return message, 0
    invalid_count = _remove_paths(data, invalid)
    message, _, unknown = _validate(model, data)
    if unknown:
        known = deepcopy(data)
        _remove_paths(known, unknown)
        message, _, _ = _validate(model, known)
    return message, invalid_count


def _validate[V: Value](
    model: type[V], data: dict[str, Any]
) -> tuple[V | None, Paths, Paths]:
    """Return the message (None if invalid), the invalid paths, and the paths of unknown
    fields.
    """
    everything: Paths = [(name,) for name in data]
    try:
        return model.model_validate_json(to_json(data), strict=True), [], []
    except ValidationError as error:
        found = error.errors(
            include_url=False, include_context=False, include_input=False
        )
    except ValueError:  # too deeply nested, or not representable in JSON
        return None, everything, []
    invalid: Paths = []
    unknown: Paths = []
    for one in found:
        if one["type"] != "missing":
            (unknown if one["type"] == "extra_forbidden" else invalid).append(
                one["loc"]
            )
    return None, everything if len(invalid) > MAX_ERRORS else invalid, unknown


def _remove_paths(data: dict[str, Any], paths: Paths) -> int:
    # Work backward, because removing a list item shifts the items after it.
    return sum(
        _remove_path(data, path)
        for path in sorted(paths, key=_path_sort_key, reverse=True)
    )


_DIGITS_TO_ZERO = bytes.maketrans(b"123456789E", b"000000000e")

_SUSPICIOUS_NUMBERS = tuple(
    re.compile(pattern)
    for pattern in (
        b"0" * 20 + rb"[.e,\]}\s]",
        rb"e0000*+[,\]}\s]",
        rb"e\+000",
        b"NaN",
        b"Infinity",
    )
)
"""Signs of a huge or non-finite number in a line translated with `_DIGITS_TO_ZERO`. The character
after the digits excludes most hashes and identifiers. Patterns with a literal start are ten times
as fast as one alternation.
"""

MAX_NUMBER = 2**64


def sanitize_numbers(line: bytes, value: Any) -> Any:
    """Return `value`, parsed from `line`, with None in place of each unusable number.

    A number is unusable if it is not finite, or larger than any counter or LSN can be.
    """
    translated = line.translate(_DIGITS_TO_ZERO)
    if any(sign.search(translated) for sign in _SUSPICIOUS_NUMBERS):
        return _replace_unusable_numbers(value)
    return value


def _replace_unusable_numbers(value: Any) -> Any:
    match value:
        case dict():
            return {name: _replace_unusable_numbers(one) for name, one in value.items()}
        case list():
            return [_replace_unusable_numbers(one) for one in value]
        case int() if abs(value) > MAX_NUMBER:
            return None
        case float() if not math.isfinite(value) or abs(value) > MAX_NUMBER:
            return None
    return value


def _path_sort_key(path: Sequence[int | str]) -> list[tuple[bool, int, str]]:
    return [
        (True, 0, step) if isinstance(step, str) else (False, step, "") for step in path
    ]


def _remove_path(data: Any, path: Sequence[int | str]) -> bool:
    """Remove the deepest existing element on `path`, and return True if there was one.

    The end of a pydantic error path can name a union member instead of an element.
    """
    container: Any = None
    last: int | str = ""
    for step in path:
        if isinstance(data, dict):
            exists = step in data
        else:
            exists = (
                isinstance(data, list) and isinstance(step, int) and step < len(data)
            )
        if not exists:
            break
        container, last, data = data, step, data[step]
    if container is None:
        return False
    del container[last]
    return True
