"""Parse a log line into its timestamp, host, process ID and message.

The log format is not declared, and one file can mix several formats, such as the
daemon's and PostgreSQL's lines in a container's output. Each line is therefore parsed
on its own. The first severity keyword separates the prefix from the message. In a line
without one, such as systemd's or a line of a traceback, the message follows the
timestamp and the syslog tag.
"""

import html
import json
import re
from typing import Any, NamedTuple

from regnal.replay.logs import translations
from regnal.replay.logs.patterns import MAX_SEARCH_LENGTH, MessagePattern
from regnal.replay.logs.timestamps import QUARTER_HOUR, LogTimestamp, parse_timestamp

MAX_PREFIX_LENGTH = 400
"""Number of leading characters within which the message must start."""

SEVERITIES = (
    *[
        "LOG",
        "FATAL",
        "PANIC",
        "ERROR",
        "WARNING",
        "INFO",
        "CRITICAL",
        "DETAIL",
        "NOTICE",
        "DEBUG",
        "HINT",
        "WARN",
        "STATEMENT",
        "CONTEXT",
    ],
    *translations.SEVERITIES,
)
"""Severity keywords of Python's logging and of PostgreSQL."""

SEVERITY_PATTERN = re.compile(
    rf"(?:(?<![\w.])|(?=(?:LOG|FATAL|PANIC):  ))(?P<severity>{'|'.join(SEVERITIES)})(?![\w.])"
    r"(?:,\w{5},\"?"  # csvlog
    r"|:  [0-9A-Z]{5}: "  # log_error_verbosity = verbose
    r"|(?:[\]:|\s-]+(?:\[?(?:patroni|__main__|root)[\w.]*(?::\d+)?\]?[\]:|\s-]+)?))"
)
"""Pattern for the part of a line from the severity keyword to the start of the message."""

HOST = re.compile(r" (?P<host>[\w.-]+) (?P<program>[\w./@-]+)(?:\[\d+\])?: ")
"""Pattern for the host and program that follow the timestamp in a syslog or journald
line.
"""

CONTAINER = re.compile(
    r"^\[?(?P<host>[\w./@-]+)\]?\s*\| ?|^\[pod/(?P<pod>[\w.-]+)/[\w.-]+\] "
    r"|^(?P<stern>[a-z][\w.-]*\d[\w.-]*) (?:postgres|database|patroni) "
)
"""Pattern for the line prefix of `docker compose logs`, `kubectl logs --prefix` and
`stern`.
"""

PROCESS = re.compile(r"\[(\d+)\]")

MESSAGE_FIELDS = ("message", "MESSAGE", "msg", "log", "event", "textPayload")
TIME_FIELDS = (
    "__REALTIME_TIMESTAMP",
    "@timestamp",
    "timestamp",
    "asctime",
    "time",
    "ts",
)
LEVEL_FIELDS = ("error_severity", "levelname", "level", "severity")
HOST_FIELDS = ("_HOSTNAME", "hostname", "host")
"""JSON log fields that hold the host. `MESSAGE_FIELDS` lists those for the message, `TIME_FIELDS` for the
time.
"""


class ParsedLine(NamedTuple):
    """A log line split into its prefix and its message."""

    text: str
    """The whole line."""

    prefix: str
    """The prefix before the message. The timestamp is parsed from it only when needed."""

    message: str
    host: str = ""
    """The host name from a JSON field, or an empty string."""

    pid: int | None = None
    severity: str = ""
    """The severity keyword, or an empty string if the line has none."""


DECORATION = re.compile(r"\x1b\[[\d;]*m|#033\[[\d;]*m|\*\*|^[ >`│]+|[`│\s]+$")
"""Pattern for colors, and for the Markdown with which a log is quoted in a report."""

SPACES = re.compile(r" {3,}")

JSON_START = re.compile(r'\{\s*"')

TAG = re.compile(
    r"(?:^|\s)(?:systemd|kernel|[\w./@-]+(?=\[\d+\]: )|patroni)"
    r"(?:\[\d+\])?: +(?:\[ *\d+\.\d+\] )?"
)
"""Pattern for a syslog tag, and for the uptime that follows the kernel's."""

SECOND_SEVERITY = re.compile(r"(?:LOG|ERROR|FATAL|WARNING):  ")


def may_be_forged(pattern: MessagePattern, message: str) -> bool:
    """Return True if a client may have forged the message.

    With `%a` in `log_line_prefix`, PostgreSQL writes the client's application name
    before the real severity, so a second severity keyword in the message is suspicious.
    """
    return (
        pattern.program == "postgres"
        and pattern.kind not in QUOTING_KINDS
        and SECOND_SEVERITY.search(message) is not None
    )


QUOTING_KINDS = ("no_primary", "stream_broke", "cannot_follow")
"""Message kinds whose messages legitimately end with a quoted error from another
server.
"""


QUOTING_PREFIX = re.compile(r"kernel: |OperationalError: |pg_rewind: (?:error|fatal): ")
"""Pattern for text after which a severity is that of a quoted error, not of the line."""


def parse_line(text: str) -> ParsedLine | None:
    """Parse one log line. Return None if it holds no message, as in a continuation
    line.
    """
    if text.startswith("\t"):
        return None
    if text.startswith('  File "'):
        return ParsedLine(text, "", text.lstrip())
    if text[:1] in " >`│" or text[-1] in " `│" or "\x1b" in text or "**" in text:
        text = DECORATION.sub("", text[:MAX_SEARCH_LENGTH])
    if " | " in text[:MAX_TIMESTAMP_END]:  # A table that was copied from a web page.
        text = SPACES.sub(
            " ", html.unescape(text[:MAX_SEARCH_LENGTH]).replace("\xa0", " ")
        )
    found = SEVERITY_PATTERN.search(text, 0, MAX_PREFIX_LENGTH)
    end = MAX_PREFIX_LENGTH if found is None else found.start()
    brace = JSON_START.search(text, 0, end)
    if brace is not None and (line := _parse_json_line(text, brace.start())):
        return line
    if found is None or QUOTING_PREFIX.search(text, 0, end):
        return _parse_bare_line(text)
    if found["severity"] in ("STATEMENT", "CONTEXT"):
        return None
    if text[found.end() : found.end() + 2] == "20" and ":  " not in found[0]:
        # A log collector has put its own severity before the whole line.
        found = SEVERITY_PATTERN.search(text, found.end(), MAX_PREFIX_LENGTH) or found
    prefix, message = text[: found.start()], text[found.end() :]
    return ParsedLine(text, prefix, message, severity=found["severity"])


def _parse_bare_line(text: str) -> ParsedLine:
    """Parse a line that has no severity keyword."""
    head = text[:MAX_PREFIX_LENGTH]
    tag = TAG.search(head) or CONTAINER.match(head)
    start = tag.end() if tag else 0
    head = head[: start + MAX_TIMESTAMP_END]
    if head.count(":", start) > 1 and (timestamp := parse_timestamp(head, 2000, start)):
        start = timestamp.end
    message = text[start:].lstrip("]:|, \t" if start else "")
    return ParsedLine(text, text[:start], message)


MAX_TIMESTAMP_END = 48
"""Number of characters within which a timestamp that precedes the message must end."""


def _parse_json_line(text: str, start: int) -> ParsedLine | None:
    try:
        fields = json.loads(text[start:])
    except ValueError, RecursionError:
        return None
    if not isinstance(fields, dict):
        return None
    if isinstance(
        fields.get("record"), dict
    ):  # CloudNativePG nests PostgreSQL's fields.
        fields |= fields["record"]
    message = next((fields[name] for name in MESSAGE_FIELDS if name in fields), None)
    if isinstance(message, list):  # journald encodes non-text data as a byte list
        message = bytes(
            b for b in message if isinstance(b, int) and 0 <= b < 256
        ).decode(errors="replace")
    if not isinstance(message, str):
        return None
    inner = parse_line(message.rstrip("\n"))
    if inner is not None and not inner.severity:
        inner = None
    prefix = (
        f"{text[:start]}{_get_json_timestamp(fields)} {inner.prefix if inner else ''}"
    )
    level = next((str(fields[name]) for name in LEVEL_FIELDS if name in fields), "")
    severity = level.upper() if level.upper() in SEVERITIES else "LOG"
    pid = fields.get("pid")
    return ParsedLine(
        text,
        prefix,
        inner.message if inner else message,
        host=str(next((fields[name] for name in HOST_FIELDS if name in fields), "")),
        pid=pid if isinstance(pid, int) else None,
        severity=inner.severity if inner else severity,
    )


def _get_json_timestamp(fields: dict[str, Any]) -> str:
    """Return the timestamp of a JSON line as text that `parse_timestamp` can parse."""
    name = next((name for name in TIME_FIELDS if name in fields), None)
    if name is None:
        return " ".join(
            value
            for key, value in fields.items()
            if key not in MESSAGE_FIELDS and _is_short(value)
        )
    value = fields[name]
    if name == "__REALTIME_TIMESTAMP" and str(value).isdecimal():
        return f"{int(value) / 1e6:.6f}"
    return f"{value:.6f}" if isinstance(value, float) else str(value)


def _is_short(value: object) -> bool:
    return isinstance(value, str) and len(value) < MAX_PREFIX_LENGTH


class LinePrefix(NamedTuple):
    """The timestamp, host and process ID from a log line's prefix."""

    timestamp: LogTimestamp
    host: str
    pid: int | None


def parse_prefix(line: ParsedLine, year: int) -> LinePrefix | None:
    """Parse the prefix of a log line, or return None if it has no timestamp."""
    outer = parse_timestamp(line.prefix, year)
    if outer is None:
        return None
    host = line.host
    if not host:
        named = HOST.match(line.prefix, outer.end) or CONTAINER.match(line.prefix)
        host = next(filter(None, named.groups()), "") if named else ""
    process = PROCESS.search(line.prefix, outer.end)
    pid = line.pid or (int(process[1][:9]) if process else None)
    inner = parse_timestamp(line.prefix, year, outer.end)
    return LinePrefix(
        outer if inner is None else _combine_timestamps(outer, inner), host, pid
    )


def _combine_timestamps(outer: LogTimestamp, inner: LogTimestamp) -> LogTimestamp:
    """Combine two timestamps of a line, such as journald's zone and the daemon's
    milliseconds.
    """
    if not outer.has_year or (not outer.has_zone and outer.at % 1 == 0):
        return inner
    if inner.has_zone or not outer.has_zone or inner.at % 1 == 0:
        return inner if inner.has_zone and not outer.has_zone else outer
    zone = round((inner.at - outer.at) / QUARTER_HOUR) * QUARTER_HOUR
    at = inner.at - zone
    return outer._replace(at=at, zone=zone) if abs(at - outer.at) < 60 else outer
