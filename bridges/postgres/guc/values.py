"""Check a parameter value against its rule, and accept it, clamp it to a limit, or drop
it.

Section 20.1.1 of the PostgreSQL manual describes the syntax of numbers, units and
Booleans.
"""

import math
import re
from dataclasses import replace

from regnal.bridges.postgres.guc.rules import ParameterRule
from regnal.messages.booleans import BOOLEANS
from regnal.messages.frozen import frozen

MEMORY_UNITS = {"B": 1, "kB": 2**10, "MB": 2**20, "GB": 2**30, "TB": 2**40}
TIME_UNITS = {
    "us": 1,
    "ms": 1000,
    "s": 10**6,
    "min": 60 * 10**6,
    "h": 3600 * 10**6,
    "d": 86400 * 10**6,
}
_NUMBER = re.compile(
    r"\s*(?P<number>[-+]?(?:0[xX][0-9A-Fa-f]+|(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?))"
    r"\s*(?P<unit>[A-Za-z]*)\s*"
)


@frozen
class CheckedValue:
    """The result of checking a parameter value."""

    value: str | None
    """Value to write, or None if the parameter is dropped."""

    warning: str | None = None
    """Warning for the administrator, without the parameter name, or None if the value
    is valid.
    """


def check_value(rule: ParameterRule, value: object) -> CheckedValue:
    """Check a value from YAML or JSON against its rule."""
    text = as_text(value)
    if text is None:
        return CheckedValue(None, f"has a value of an unsupported type: {value!r}")
    match rule.type:
        case "string":
            return CheckedValue(text)
        case "bool":
            if parse_boolean(text) is None:
                return CheckedValue(None, f"is not a boolean: {text!r}")
            return CheckedValue(text.strip())
        case "enum" | "enumbool":
            return _check_choice(rule, text)
        case "integer" | "real":
            return _check_number(rule, text)


def as_text(value: object) -> str | None:
    """Convert a YAML value to PostgreSQL's notation. Return None if it cannot be
    represented.
    """
    match value:
        case bool():
            return "on" if value else "off"
        case str():
            return None if "\0" in value else value
        case int():
            return str(value)
        case float():
            return repr(value) if math.isfinite(value) else None
        case list() | tuple():
            parts = [as_text(part) for part in value]
            return None if None in parts else ",".join(map(str, parts))
        case _:
            return None


def parse_boolean(text: str) -> bool | None:
    """Parse a Boolean or, like PostgreSQL, any unambiguous prefix of one. Return None
    if it is invalid.
    """
    word = text.strip().lower()
    if not word:
        return None
    meanings = {
        value for name, value in BOOLEANS.items() if name.startswith(word)
    }  # `o` could be on or off
    return meanings.pop() if len(meanings) == 1 else None


def parse_number(text: str, unit: str) -> float | None:
    """Convert a number to the parameter's base unit.

    Return None if the text is not a number or has the wrong kind of unit, such as `10s`
    for a size.
    """
    match = _NUMBER.fullmatch(text)
    if match is None:
        return None
    number = _parse_digits(match["number"])
    if number is None or not match["unit"]:
        return number
    value_unit, base = _factor(match["unit"]), _base_factor(unit)
    if value_unit is None or base is None or value_unit[0] != base[0]:
        return None
    return number * value_unit[1] / base[1]


def canonical_unit(text: str) -> str:
    """Correct the capitalization of a number's unit, for example `4gb` to `4GB`."""
    match = _NUMBER.fullmatch(text)
    if match is None or not match["unit"]:
        return text.strip()
    for unit in (*MEMORY_UNITS, *TIME_UNITS):
        if unit.lower() == match["unit"].lower():
            return f"{match['number']}{unit}"
    return text.strip()


def with_bounds(rule: ParameterRule, minimum: float, maximum: float) -> ParameterRule:
    """Return a copy of the rule with the limits that the installed server reports."""
    return replace(rule, minimum=minimum, maximum=maximum)


def _check_choice(rule: ParameterRule, text: str) -> CheckedValue:
    word = text.strip()
    if rule.type == "enumbool" and parse_boolean(word) is not None:
        return CheckedValue(word)
    for choice in rule.choices:
        if choice.lower() == word.lower():
            return CheckedValue(choice)
    booleans = ("on", "off") if rule.type == "enumbool" else ()
    allowed = ", ".join(choice or "''" for choice in (*booleans, *rule.choices))
    return CheckedValue(None, f"is {text!r}, but must be one of {allowed}")


def _check_number(rule: ParameterRule, text: str) -> CheckedValue:
    number = parse_number(text, rule.unit)
    if number is None:
        unit = f" with unit {rule.unit}" if rule.unit else ""
        return CheckedValue(None, f"is not a number{unit}: {text!r}")
    if rule.type == "integer":
        number = round(number)
    limit = min(max(number, rule.minimum), rule.maximum)
    if limit == number:
        return CheckedValue(canonical_unit(text))
    written = str(int(limit)) if rule.type == "integer" else repr(limit)
    return CheckedValue(
        written,
        f"is {text}, which is out of range; using {written}{_unit_suffix(rule.unit)}",
    )


def _unit_suffix(unit: str) -> str:
    return f" ({unit})" if unit else ""


def _parse_digits(text: str) -> float | None:
    sign = -1 if text.startswith("-") else 1
    digits = text.lstrip("+-")
    if re.fullmatch(r"0[xX][0-9A-Fa-f]+", digits):
        return sign * int(digits, 16)
    if re.fullmatch(r"0\d+", digits):  # octal, as in C
        return sign * int(digits, 8) if set(digits) <= set("01234567") else None
    number = sign * float(digits)
    return number if math.isfinite(number) else None


def _factor(unit: str) -> tuple[str, int] | None:
    for kind, units in (("memory", MEMORY_UNITS), ("time", TIME_UNITS)):
        for name, factor in units.items():
            if name.lower() == unit.lower():
                return kind, factor
    return None


def _base_factor(unit: str) -> tuple[str, int] | None:
    """Return the kind and factor of a base unit, which can be a multiple such as `8kB`."""
    match = re.fullmatch(r"([1-9][0-9]{0,8})?([A-Za-z]+)", unit)
    if match is None:
        return None
    factor = _factor(match[2])
    return None if factor is None else (factor[0], factor[1] * int(match[1] or 1))
