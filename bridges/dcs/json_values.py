"""Tolerant parsing and formatting of JSON values that other programs may have written.

An unexpected value is treated as missing and never raises an exception.
"""

import json
from typing import Any

from pydantic import ValidationError

from regnal.messages.base import JsonText
from regnal.messages.booleans import as_boolean
from regnal.messages.term_record import Term

MAXIMUM_DEPTH = 64
"""Maximum nesting depth of objects and arrays. Regnal's own values have a depth of six."""


def parse(text: str) -> Any:
    """Parse JSON text. Return None if it is invalid or nested too deeply."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return None
    may_be_deep = text.count("{") + text.count("[") > MAXIMUM_DEPTH
    return None if may_be_deep and is_deeper(value, MAXIMUM_DEPTH) else value


def is_deeper(value: Any, levels: int) -> bool:
    """Return True if objects and arrays are nested more than `levels` deep.

    `json` parses thousands of levels, on which most other functions fail.
    """
    if isinstance(value, dict):
        value = list(value.values())
    if not isinstance(value, list):
        return False
    return levels == 0 or any(is_deeper(inner, levels - 1) for inner in value)


def parse_object(text: str) -> dict[str, Any]:
    """Parse a JSON object. Return an empty dict if the text is anything else."""
    value = parse(text)
    return value if isinstance(value, dict) else {}


def compact_json(value: Any) -> JsonText:
    """Serialize as Patroni does: ASCII only, with no spaces after `,` and `:`."""
    return json.dumps(value, separators=(",", ":"))


def as_text(value: Any) -> str | None:
    """Return the string with lone surrogates replaced, or None if `value` is not a
    string.
    """
    return replace_surrogates(value) if isinstance(value, str) else None


def replace_surrogates(text: str) -> str:
    return text.encode("utf-8", "replace").decode("utf-8")


def as_unsigned(value: Any) -> int | None:
    """Return `value` as an unsigned 64-bit integer, or None if it is not one. Strings
    of digits are accepted.
    """
    if isinstance(value, bool):
        return None
    if isinstance(value, str) and value.isascii() and value.isdigit():
        value = int(value) if len(value) < 20 else None
    return value if isinstance(value, int) and 0 <= value < 1 << 64 else None


def is_true(value: Any) -> bool:
    """Return True if `value` is a spelling of true."""
    return as_boolean(value) is True


def object_to_json(value: Any) -> JsonText | None:
    """Serialize a JSON object. Return None if `value` is empty or not an object."""
    return compact_json(value) if isinstance(value, dict) and value else None


def parse_term(value: Any) -> Term | None:
    """Return the term record in `value`, or None if it is not one. Fields that a later release has
    added are ignored.
    """
    if not isinstance(value, dict):
        return None
    known = {name: value[name] for name in Term.model_fields if name in value}
    try:
        return Term.model_validate_json(json.dumps(known))
    except ValidationError:
        return None
