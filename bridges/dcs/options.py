"""Parse the options of a DCS section in all accepted notations.

An invalid value raises DCSMisconfigured, whose message names the option, the value
and the remedy.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.messages.base import Seconds
from regnal.messages.booleans import as_boolean


class DCSSection:
    """Typed access to the options of one DCS section."""

    def __init__(self, name: str, options: Mapping[str, Any]) -> None:
        self.name = name
        self._options = options

    def text(self, option: str) -> str | None:
        """Return the option as a string, or None if it is unset or empty."""
        value = self._options.get(option)
        if value is None or value == "":
            return None
        if isinstance(value, bool | list | dict):
            raise self.invalid(option, value, "expected a string")
        return str(value)

    def secret(self, option: str) -> str | None:
        """Return a secret option as a string, or None if it is unset or empty. Error
        messages never include the value.
        """
        value = self._options.get(option)
        if isinstance(value, bool | list | dict):
            raise DCSMisconfigured(f"{self.name}.{option}: expected a string")
        return None if value is None or value == "" else str(value)

    def path(self, option: str) -> Path | None:
        text = self.text(option)
        return Path(text) if text else None

    def flag(self, option: str, default: bool = False) -> bool:
        value = self._options.get(option, default)
        flag = False if value in (None, "") else as_boolean(value)
        if flag is None:
            raise self.invalid(option, value, "expected true or false")
        return flag

    def seconds(self, option: str, default: Seconds) -> Seconds:
        value = self._options.get(option)
        if value is None or value == "":
            return default
        try:
            seconds = float(value)
        except TypeError, ValueError:
            raise self.invalid(option, value, "expected a number of seconds") from None
        if not 0 < seconds < 86400:
            raise self.invalid(option, value, "expected more than 0 seconds")
        return seconds

    def texts(self, option: str) -> tuple[str, ...]:
        """Return the items of an option that is a list or a comma-separated string."""
        value = self._options.get(option)
        if value is None:
            return ()
        if isinstance(value, str):
            value = _without_brackets(value.strip()).split(",")
        if not isinstance(value, list | tuple):
            raise self.invalid(option, value, "expected a list")
        parts = (str(part).strip().strip("'\"") for part in value)
        return tuple(part for part in parts if part)

    def invalid(self, option: str, value: object, remedy: str) -> DCSMisconfigured:
        return DCSMisconfigured(f"{self.name}.{option}: {value!r}: {remedy}")


def _without_brackets(text: str) -> str:
    """Strip the brackets from a list such as `[a:1, b:2]`, but not from an IPv6 address
    such as `[::1]` or `[::1]:1`.
    """
    inner = text[1:-1]
    is_list = text.startswith("[") and text.endswith("]")
    return inner if is_list and ("," in inner or inner.count(":") < 2) else text
