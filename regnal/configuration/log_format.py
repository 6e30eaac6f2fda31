"""Log formatters for plain text and JSON.

A record can carry additional fields (`extra`). Plain text appends them to the message
as `name=value`, and JSON adds them as keys. Control characters are escaped, so that text from a
request or the DCS cannot forge a record.
"""

import json
import logging
import re
from collections.abc import Mapping, Sequence
from typing import Any

from regnal.messages.control_characters import escape_controls
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_text

DEFAULT_FORMAT = "%(asctime)s %(levelname)s: %(message)s"

_FIELD = re.compile(r"%\((\w+)\)")
_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {
    "message",
    "asctime",
}


@frozen
class LogFormatOptions:
    """The formatting options of the `log` section."""

    type: str = "plain"
    format: str | Sequence[str | Mapping[str, str]] | None = None
    """The line format or list of fields. If None, DEFAULT_FORMAT is used."""

    dateformat: str | None = None
    """The time format. If None, logging's default is used: ISO 8601 with milliseconds
    after a comma.
    """

    static_fields: Mapping[str, Any] | None = None
    """Constant fields that are added to every JSON line."""

    show_tracebacks: bool = True
    """If False, an exception is logged as one line without its traceback."""


def make_formatter(formats: LogFormatOptions) -> logging.Formatter:
    if formats.type == "json":
        return JsonFormatter(formats)
    return PlainFormatter(formats)


class PlainFormatter(logging.Formatter):
    def __init__(self, formats: LogFormatOptions) -> None:
        line_format = formats.format
        super().__init__(
            line_format if isinstance(line_format, str) else DEFAULT_FORMAT,
            formats.dateformat,
        )
        self._show_tracebacks = formats.show_tracebacks

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - its name
        record.message = escape_controls(masked_text(record.message).rstrip("\n"))
        line = super().formatMessage(record)
        if str(record.name).startswith("regnal"):
            for name, value in extra_fields(record).items():
                line += escape_controls(f" {name}={value}")
        if not self._show_tracebacks:
            line += escape_controls(_exception_summary(record))
        return line

    def formatException(self, exc_info: Any) -> str:  # noqa: N802 - its name
        if not self._show_tracebacks:
            return ""
        text = masked_text(super().formatException(exc_info))
        return escape_controls(text, keep="\n")


class JsonFormatter(logging.Formatter):
    """A formatter that writes each record as one JSON object on one line."""

    def __init__(self, formats: LogFormatOptions) -> None:
        super().__init__(datefmt=formats.dateformat)
        self._field_names = _field_names(formats.format or DEFAULT_FORMAT)
        self._static = dict(formats.static_fields or {})
        self._show_tracebacks = formats.show_tracebacks

    def format(self, record: logging.LogRecord) -> str:
        record.message = masked_text(record.getMessage())
        record.asctime = self.formatTime(record, self.datefmt)
        if not self._show_tracebacks:
            record.message += _exception_summary(record)
        line = {
            new: getattr(record, old, None) for old, new in self._field_names.items()
        }
        line |= extra_fields(record)
        if record.exc_info and self._show_tracebacks:
            line["exc_info"] = masked_text(self.formatException(record.exc_info))
        text = json.dumps(self._static | line, default=str, ensure_ascii=False)
        return escape_controls(text)


def extra_fields(record: logging.LogRecord) -> dict[str, Any]:
    """Return the fields that the caller passed as `extra`, with secrets masked."""
    return {
        name: masked_text(value) if isinstance(value, str) else value
        for name, value in vars(record).items()
        if name not in _STANDARD_ATTRIBUTES
    }


def _field_names(
    line_format: str | Sequence[str | Mapping[str, str]],
) -> dict[str, str]:
    """Return a mapping from record attributes to their keys in the JSON object."""
    if isinstance(line_format, str):
        fields = _FIELD.findall(line_format) or [line_format]
        return {name: name for name in fields}
    names: dict[str, str] = {}
    for field in line_format:
        names.update({field: field} if isinstance(field, str) else field)
    return names


def _exception_summary(record: logging.LogRecord) -> str:
    if not record.exc_info or record.exc_info[1] is None:
        return ""
    error = record.exc_info[1]
    text = " ".join(masked_text(str(error)).split())
    return f": {type(error).__name__}{': ' if text else ''}{text}"


def internal_record(level: int, message: str) -> logging.LogRecord:
    """Return a record with which the logging system reports its own problems."""
    return logging.makeLogRecord(
        {
            "name": "regnal.log",
            "levelno": level,
            "levelname": logging.getLevelName(level),
            "msg": message,
        }
    )
