"""Parse a member's tags, whether from its configuration, its member key or its REST API.

Every member must reach the same conclusion about a member's tags, or two of them could each
leave the promotion to the other. Each field of `Tags` is parsed according to its type, so a new tag
needs no change here. docs/wire-contract.md, section 6.8, gives the rules.
"""

from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs.json_values import as_text, compact_json
from regnal.messages.booleans import as_boolean
from regnal.messages.cluster import PRIORITY_TAGS, Tags

_LARGEST_PRIORITY = 2**63 - 1


def parse_tags(value: Any) -> Tags:
    """Parse the tags that Regnal uses. A value that cannot be interpreted is treated as unset."""
    written = value if isinstance(value, dict) else {}
    found = {
        name: parsed
        for name, parse in _PARSERS.items()
        if written.get(name) is not None
        and (parsed := parse(written[name])) is not None
    }
    for flag, priority in PRIORITY_TAGS.items():
        if found.get(flag) is False and found.get(priority, 1) <= 0:
            del found[priority]
    return Tags(**found, document=compact_json(written))


def _parse_flag(value: object) -> bool:
    """Take any value for true that is neither empty nor a spelling of false. A mistyped
    `nofailover` must not allow a promotion, and Patroni does not allow it either.
    """
    return bool(value) and as_boolean(value) is not False


def _parse_priority(value: object) -> int | None:
    """Round a number, or the decimal or hexadecimal text of one, as Patroni does."""
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return None
    is_hexadecimal = isinstance(value, str) and "0x" in value.lower()
    try:
        number = int(str(value), 16) if is_hexadecimal else round(float(value))
    except ValueError, OverflowError:
        return None
    return max(-_LARGEST_PRIORITY, min(number, _LARGEST_PRIORITY))


def _parse_name(value: object) -> str | None:
    return as_text(value) or None


_PARSERS_BY_TYPE: Mapping[object, Callable[[object], Any]] = {
    bool: _parse_flag,
    int: _parse_priority,
    str | None: _parse_name,
}
_PARSERS: Mapping[str, Callable[[object], Any]] = {
    **{
        name: _PARSERS_BY_TYPE[field.annotation]
        for name, field in Tags.model_fields.items()
        if name != "document"
    },
    # Unlike the other flags, this one stops Patroni only if it is a spelling of true.
    "nostream": as_boolean,
}
