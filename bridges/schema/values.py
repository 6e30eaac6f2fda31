"""Parse numbers, sizes and durations in configuration values.

Each function raises ValueError with a human-readable reason for an invalid value.
"""

import math
from fractions import Fraction

SIZES = {"B": 1, "kB": 1024, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
TIMES = {
    "us": Fraction(1, 1_000_000),
    "ms": Fraction(1, 1000),
    "s": Fraction(1),
    "min": Fraction(60),
    "h": Fraction(3600),
    "d": Fraction(86400),
}
_MAX_NUMBER_LENGTH = 40
"""Maximum length of a number in characters, which is more than any option needs."""

_LARGEST = 2**63 - 1


def parse_integer(value: object) -> int:
    """Parse a whole number, which may be given as a decimal string."""
    number = _number(value, {}, 1)
    if number.denominator != 1:
        raise ValueError("is not a whole number")
    return int(number)


def parse_real(value: object) -> float:
    return float(_number(value, {}, 1))


def parse_size(value: object, unit: str = "B") -> int:
    """Return bytes from a number of `unit`, or from a string with B, kB, MB, GB or TB
    (powers of 1024).
    """
    return round(_number(value, SIZES, SIZES[unit]))


def parse_time(value: object, unit: str = "s") -> float:
    """Return seconds from a number of `unit`, or from a string with us, ms, s, min, h
    or d.
    """
    return float(_number(value, TIMES, TIMES[unit]))


_Units = dict[str, Fraction] | dict[str, int]


def _number(value: object, units: _Units, default: Fraction | int) -> Fraction:
    """Convert `value` to the base unit. `default` is the factor for a value without a
    unit.
    """
    number = _parse_unbounded(value, units, default)
    if abs(number) > _LARGEST:
        raise ValueError("is out of range")
    return number


def _parse_unbounded(value: object, units: _Units, default: Fraction | int) -> Fraction:
    if isinstance(value, bool):
        raise ValueError("is a boolean, not a number")
    if isinstance(value, int):
        return Fraction(value) * default
    if isinstance(value, float):
        if not math.isfinite(value):
            raise ValueError("is not a number")
        return Fraction(value) * default
    if not isinstance(value, str) or len(value) > _MAX_NUMBER_LENGTH:
        raise ValueError("is not a number")
    digits = value.strip()
    factor: Fraction | int = default
    for name in sorted(units, key=len, reverse=True):
        if digits.endswith(name) and digits[: -len(name)].strip()[-1:].isdigit():
            digits, factor = digits[: -len(name)].strip(), units[name]
            break
    if not digits.isascii() or "/" in digits or "e" in digits.lower():
        raise ValueError(_not_a_number(units))
    try:
        return Fraction(digits) * factor
    except ValueError, ZeroDivisionError:
        raise ValueError(_not_a_number(units)) from None


def _not_a_number(units: _Units) -> str:
    if not units:
        return "is not a number"
    return f"is not a number (units are {', '.join(units)})"
