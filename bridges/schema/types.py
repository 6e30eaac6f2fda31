"""The value types (kinds) of options and the structure of configuration sections.

A kind converts a YAML or JSON value, or the text of an environment variable, to the
value that the program uses. Its `written` argument is the scalar exactly as it appears
in the file, so that an unquoted `password: 0123` or `name: on` keeps its spelling.
"""

import logging
import math
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Any, Protocol, TypeAlias

from regnal.bridges.schema.addresses import (
    format_addresses,
    parse_address,
    parse_addresses,
)
from regnal.bridges.schema.values import (
    parse_integer,
    parse_real,
    parse_size,
    parse_time,
)
from regnal.messages.base import Value
from regnal.messages.booleans import as_boolean
from regnal.messages.frozen import frozen
from regnal.messages.settings import Settings

HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")

_LARGEST_INTEGER = 2**31 - 1
_ALL_PERMISSIONS = 0o777


class InvalidValue(Exception):
    """A value is invalid. `reason` is a phrase that follows the value in a message, and
    `remedy` says how to fix it.
    """

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason)
        self.reason = reason
        self.remedy = remedy


class OptionType(Protocol):
    def parse(self, value: object, written: str | None) -> object:
        """Return the converted value, or raise InvalidValue. `value` is never None."""
        ...


@frozen
class Text:
    """A string. Numbers and Booleans are accepted with their original spelling."""

    may_be_empty: bool = False
    forbidden: str = ""
    """Characters that the text may not contain."""

    def parse(self, value: object, written: str | None) -> str:
        if not isinstance(value, str | int | float):
            raise InvalidValue("is not a string", "specify a string")
        if isinstance(value, str):
            text = value
        elif written is not None:
            text = written
        elif isinstance(value, bool):
            text = "true" if value else "false"
        else:
            text = _number_text(value)
        if not text and not self.may_be_empty:
            raise InvalidValue("is empty", "specify a value or remove the line")
        if "\0" in text or any(character in text for character in self.forbidden):
            listed = " ".join(repr(character) for character in self.forbidden + "\0")
            raise InvalidValue("has a forbidden character", f"do not use {listed}")
        return text


@frozen
class Line(Text):
    """One line of text. A final line break, as a YAML block scalar has, is removed."""

    def parse(self, value: object, written: str | None) -> str:
        text = super().parse(value, written).removesuffix("\n").removesuffix("\r")
        if "\n" in text or "\r" in text:
            raise InvalidValue("has a line break", "write it on one line")
        return text


@frozen
class HeaderValue(Line):
    """The value of an HTTP header (RFC 9110, section 5.5)."""

    def parse(self, value: object, written: str | None) -> str:
        text = super().parse(value, written)
        if not re.fullmatch(r"[\t -~\xa0-\xff]*", text):
            raise InvalidValue(
                "has a character that an HTTP header cannot contain",
                "use only printable ASCII",
            )
        return text


@frozen
class HeaderName:
    def parse(self, value: object, written: str | None) -> str:
        text = str(value)
        if not HEADER_NAME.fullmatch(text):
            raise InvalidValue(
                "is not a valid header name", "use only letters, digits and -"
            )
        return text


@frozen
class Boolean:
    def parse(self, value: object, written: str | None) -> bool:
        found = as_boolean(value)
        if found is None:
            raise InvalidValue("is not a boolean", "specify on or off")
        return found


@frozen
class Integer:
    minimum: int | None = None
    maximum: int = _LARGEST_INTEGER

    def parse(self, value: object, written: str | None) -> int:
        try:
            number = parse_integer(value)
        except ValueError as error:
            raise InvalidValue(str(error), "specify a whole number") from error
        _check_range(number, self.minimum, self.maximum)
        return number


@frozen
class Real:
    minimum: float | None = None
    maximum: float = _LARGEST_INTEGER

    def parse(self, value: object, written: str | None) -> float:
        try:
            number = parse_real(value)
        except ValueError as error:
            raise InvalidValue(str(error), "specify a number") from error
        _check_range(number, self.minimum, self.maximum)
        return number


@frozen
class Time:
    """A duration in seconds, rounded to whole seconds if `whole` is true."""

    whole: bool = True
    minimum: float | None = None
    maximum: float = _LARGEST_INTEGER

    def parse(self, value: object, written: str | None) -> float:
        try:
            seconds = parse_time(value)
        except ValueError as error:
            raise InvalidValue(
                str(error), "specify seconds, or a number with ms, s, min, h or d"
            ) from error
        if self.whole:
            seconds = round(seconds)
        _check_range(seconds, self.minimum, self.maximum)
        return seconds


@frozen
class Size:
    """A size in bytes."""

    minimum: int | None = None
    unit: str = "B"
    """The unit of a number that is written without one."""

    multiple_of: int = 1

    def parse(self, value: object, written: str | None) -> int:
        try:
            size = parse_size(value, self.unit)
        except ValueError as error:
            raise InvalidValue(
                str(error), "specify a size in bytes, or a number with kB, MB, GB or TB"
            ) from error
        _check_range(size, self.minimum, 2**63 - 1)
        if size % self.multiple_of:
            raise InvalidValue(
                f"is not a multiple of {self.multiple_of} bytes",
                f"specify a multiple of {self.multiple_of // 1024}kB",
            )
        return size


@frozen
class Choice:
    """One of a fixed set of words, matched case-insensitively."""

    words: tuple[str, ...]
    aliases: Mapping[str, str] = field(default_factory=dict)
    """Alternative spellings, in lowercase. YAML converts unquoted `on` and `off` to
    `true` and `false`.
    """

    def parse(self, value: object, written: str | None) -> str:
        text = str(value).strip().lower()
        text = self.aliases.get(text, text)
        for word in self.words:
            if text == word.lower():
                return word
        raise InvalidValue(
            "is not an allowed value", f"specify {_format_choices(self.words)}"
        )


@frozen
class Address:
    """A `host:port` address, which is validated but kept as a string."""

    default_port: int | None = None
    allows_several: bool = False
    """True if `addr[,addr...]:port` is allowed."""

    def parse(self, value: object, written: str | None) -> str:
        text = Text().parse(value, written).strip()
        try:
            if self.allows_several:
                return format_addresses(*parse_addresses(text, self.default_port))
            parse_address(text, self.default_port)
        except ValueError as error:
            raise InvalidValue(
                f"is not an address: {error}",
                "specify host:port, such as 10.0.0.1:5432",
            ) from error
        return text


@frozen
class Anything:
    """Any scalar, list or mapping, passed through unchanged."""

    def parse(self, value: object, written: str | None) -> object:
        if not _is_finite(value):
            raise InvalidValue("is not a finite number", "specify a number")
        return value


@frozen
class Scalar:
    """A string, number or Boolean, passed through unchanged."""

    def parse(self, value: object, written: str | None) -> object:
        if not isinstance(value, str | int | float):
            raise InvalidValue(
                "is not a single value", "specify a string, number or boolean"
            )
        return Anything().parse(value, written)


@frozen
class FileMode:
    """File permissions, such as the octal `0644`."""

    def parse(self, value: object, written: str | None) -> int:
        text = written if written is not None else str(value)
        is_octal = text[:1] == "0" and text.removeprefix("0o").isdigit()
        try:
            mode = int(text, 8) if is_octal else parse_integer(value)
        except ValueError:
            mode = -1
        if not 0 <= mode <= _ALL_PERMISSIONS:
            raise InvalidValue(
                "is not a file permission mode",
                "specify octal permissions such as 0640",
            )
        return mode


@frozen
class LogFormat:
    """A logging format string or, for JSON logs, a list of field names and `field: new
    name` pairs.
    """

    def parse(self, value: object, written: str | None) -> object:
        if isinstance(value, list):
            return [self._field(item) for item in value]
        text = Text().parse(value, written)
        try:
            logging.Formatter(text).format(logging.makeLogRecord({}))
        except ValueError as error:
            raise InvalidValue(
                f"is not a format: {error}", "write fields such as %(message)s"
            ) from error
        return text

    def _field(self, item: object) -> object:
        if isinstance(item, str):
            return item
        if isinstance(item, dict) and len(item) == 1:
            return {str(old): str(new) for old, new in item.items()}
        raise InvalidValue(
            "is not a list of fields", "write names, or `field: new name` pairs"
        )


@frozen
class Option:
    """A leaf of the schema."""

    kind: OptionType
    default: Any = None
    """The default value, or None if there is none."""

    required: bool = False
    secret: bool = False
    """True if the value must never be displayed."""

    joins_list: bool = False
    """True if a list is accepted and joined into one comma-separated string."""

    is_critical: bool = False
    """True if an invalid value prevents startup, because ignoring it could endanger
    data or leave the API unprotected. Invalid values of other options are ignored with
    a warning.
    """

    fallback: Any = None
    """The value used in place of an invalid one. If None, the default is used."""

    field: str = ""
    """The field of the actors' settings that receives the value. Empty if the value is
    used elsewhere or is transformed first.
    """

    description: str = ""
    """The description for editors and docs/options.md. Empty if the enclosing section's
    description covers it.
    """

    risk: str = ""
    """The option's effect on downtime and data loss. Empty if it has none."""


def default_of(field: str, value: type[Value] = Settings) -> Any:
    """Return the default of a settings field, which is defined with the actors'
    settings.
    """
    return value.model_fields[field].default


def setting(
    field: str,
    kind: OptionType,
    value: type[Value] = Settings,
    *,
    is_critical: bool = False,
    fallback: Any = None,
    description: str = "",
    risk: str = "",
) -> Option:
    """Return an option that sets the settings field `field` and takes its default from
    it.
    """
    return Option(
        kind,
        default=default_of(field, value),
        field=field,
        is_critical=is_critical,
        fallback=fallback,
        description=description,
        risk=risk,
    )


@frozen
class Items:
    """A list in the schema."""

    item: Node
    default: tuple[Any, ...] | None = None
    from_text: bool = False
    """True if the string `a,b` is accepted as a list of two items."""

    from_mapping: bool = False
    """True if a mapping is accepted in place of the list and kept unchanged."""

    names_methods: bool = False
    """True if a mapping of method definitions is accepted and stands for the list of
    its keys.
    """

    is_critical: bool = False
    """True if an invalid list prevents startup (see `Option.is_critical`). One invalid
    item makes the whole list invalid.
    """

    description: str = ""
    risk: str = ""


@frozen
class Section:
    """A mapping in the schema."""

    entries: Mapping[str, Node] = field(default_factory=dict)
    others: Node | None = None
    """The schema for keys that are not in `entries`. If None, such keys are reported
    and dropped.
    """

    other_names: OptionType | None = None
    """The kind that validates the keys of `others`, or None to accept any key."""

    always: bool = False
    """True if the section exists, with its defaults, even if it is not in the
    configuration.
    """

    omits_defaults: bool = False
    """True if the section is kept as written, without defaults."""

    remarks: Mapping[str, str] = field(default_factory=dict)
    """For keys that belong elsewhere, the message to show instead of "unknown"."""

    required: bool = False
    is_critical: bool = False
    """True if an invalid value anywhere in the section prevents startup (see
    `Option.is_critical`).
    """

    shorthand_option: str = ""
    """The option that is set if a single value is given in place of the section."""

    variables: str | None = None
    """The prefix of the section's environment variables. If None, it is the parent's
    prefix followed by the section's name. If empty, the section has no variables.
    """

    without_variable: frozenset[str] = frozenset()
    """Options that have no environment variable."""

    description: str = ""
    """The section's description for editors and docs/options.md. Empty if the
    descriptions of its options are sufficient.
    """

    risk: str = ""


Node: TypeAlias = Option | Items | Section


def _check_range(number: float, minimum: float | None, maximum: float) -> None:
    if minimum is not None and number < minimum:
        raise InvalidValue(f"is less than {minimum}", f"specify {minimum} or more")
    if number > maximum:
        raise InvalidValue("is too large", f"specify {maximum} or less")
    if minimum is None and number < -maximum:
        raise InvalidValue("is too small", f"specify {-maximum} or more")


def _is_finite(value: object) -> bool:
    if isinstance(value, dict):
        return all(_is_finite(inner) for inner in value.values())
    if isinstance(value, list):
        return all(_is_finite(inner) for inner in value)
    return not isinstance(value, float) or math.isfinite(value)


def _number_text(value: float) -> str:
    try:
        return str(value)
    except ValueError as error:  # exceeds Python's digit limit
        raise InvalidValue("is too large", "specify a string") from error


def _format_choices(words: tuple[str, ...]) -> str:
    return f"{', '.join(words[:-1])} or {words[-1]}"
