"""Parse log timestamps, which may lack a time zone, a fraction of a second or a year."""

import re
from calendar import timegm
from functools import lru_cache
from typing import NamedTuple

from regnal.journal.time_args import ZONES
from regnal.messages.base import Seconds

QUARTER_HOUR: Seconds = 900.0
"""A quarter of an hour. All time zone offsets are multiples of it."""

MAX_ZONE: Seconds = 14.25 * 3600
"""An upper bound for the UTC offset of a time zone."""

UTC_OFFSETS: frozenset[Seconds] = frozenset(
    quarters * QUARTER_HOUR for quarters in (*range(0, 57, 2), 23, 35, 51, 55)
)
"""The sizes that a UTC offset can have: half hours, and 5:45, 8:45, 12:45 and 13:45."""

MONTHS = (
    "Jan",
    "Feb",
    "Mar",
    "Apr",
    "May",
    "Jun",
    "Jul",
    "Aug",
    "Sep",
    "Oct",
    "Nov",
    "Dec",
)

MONTH_NUMBERS = {
    name: number
    for names in (
        MONTHS,
        [
            "Jan",
            "Feb",
            "Mär",
            "Apr",
            "Mai",
            "Jun",
            "Jul",
            "Aug",
            "Sep",
            "Okt",
            "Nov",
            "Dez",
        ],
        [
            "ene",
            "feb",
            "mar",
            "abr",
            "may",
            "jun",
            "jul",
            "ago",
            "sep",
            "oct",
            "nov",
            "dic",
        ],
        [
            "янв",
            "фев",
            "мар",
            "апр",
            "мая",
            "июн",
            "июл",
            "авг",
            "сен",
            "окт",
            "ноя",
            "дек",
        ],
    )
    for number, name in enumerate(names, 1)
}
"""The months by the names that `journalctl` prints in common locales."""

_CLOCK = r"(?P<h>\d\d):(?P<mi>\d\d):(?P<s>\d\d)(?:[.,](?P<part>\d{1,9}))?"
_ZONE = rf"(?: ?(?P<zone>{'|'.join(ZONES)}|[+-]\d\d(?::?\d\d)?)(?![\w:]))?"
_MONTH = rf"(?P<mo>\d\d|{'|'.join(MONTH_NUMBERS)})"

TIMESTAMP_PATTERNS = tuple(
    re.compile(pattern)
    for pattern in (
        rf"(?P<y>\d{{4}})[-/.]{_MONTH}[-/.](?P<d>\d\d)(?:[T_-]| +(?:@ )?){_CLOCK}{_ZONE}",
        rf"(?P<d>\d\d)[./-]{_MONTH}[./-](?P<y>\d{{4}})[ :T]{_CLOCK}{_ZONE}",
        rf"{_MONTH} +(?P<d>\d{{1,2}}),? (?P<y>\d{{4}}),? (?:@ )?{_CLOCK}",
        rf"{_MONTH} +(?P<d>\d{{1,2}}) {_CLOCK} (?P<y>20\d\d)(?![\d-])",
        rf"{_MONTH} +(?P<d>\d{{1,2}}) {_CLOCK}",
    )
)
"""Timestamp patterns: ISO 8601, day first (24.12.2026 or 24/Dec/2026), Kibana,
`dmesg -T`, and syslog.
"""

EPOCH = re.compile(r"(?<![\d.])(1\d{9})\.(\d{3,6})(?!\d)")
"""Pattern for a Unix timestamp, as written by `%n` in PostgreSQL's `log_line_prefix`."""


class LogTimestamp(NamedTuple):
    """A timestamp parsed from a log line."""

    at: Seconds
    """Unix time. A timestamp without a zone is interpreted as UTC."""

    has_zone: bool
    has_year: bool
    end: int
    """Index in the text at which the timestamp ends."""

    zone: Seconds = 0.0
    """The UTC offset that the timestamp states."""

    has_fraction: bool = True


def parse_timestamp(text: str, year: int, start: int = 0) -> LogTimestamp | None:
    """Return the first timestamp in `text`, or None. `year` applies if the timestamp
    has none.
    """
    found = [
        match
        for pattern in TIMESTAMP_PATTERNS
        if (match := pattern.search(text, start))
    ]
    if found:
        return _from_match(min(found, key=lambda match: match.start()), year)
    match = EPOCH.search(text, start)
    if match is None:
        return None
    at = int(match[1]) + _parse_fraction(match[2])
    return LogTimestamp(at, has_zone=True, has_year=True, end=match.end())


def _from_match(match: re.Match[str], year: int) -> LogTimestamp | None:
    found = match.groupdict()
    month, zone = found["mo"], found.get("zone")
    number = MONTH_NUMBERS.get(month) or int(month)
    try:
        minute = _minute_start(
            int(found.get("y") or year),
            number,
            int(found["d"]),
            int(found["h"]),
            int(found["mi"]),
        )
    except ValueError:
        return None
    at = minute + int(found["s"]) + _parse_fraction(found["part"])
    return LogTimestamp(
        at - (_zone_offset(zone) if zone else 0),
        has_zone=bool(zone),
        has_year="y" in found,
        end=match.end(),
        zone=_zone_offset(zone) if zone else 0.0,
        has_fraction=found["part"] is not None,
    )


@lru_cache(maxsize=256)
def _minute_start(year: int, month: int, day: int, hour: int, minute: int) -> int:
    """Return the Unix time of the start of a minute. Raise ValueError for an invalid
    date.
    """
    return timegm((year, month, day, hour, minute, 0))


@lru_cache(maxsize=64)
def _zone_offset(zone: str) -> Seconds:
    if zone in ZONES:
        return ZONES[zone] * 3600
    digits = zone[1:].replace(":", "").ljust(4, "0")
    seconds = int(digits[:2]) * 3600 + int(digits[2:]) * 60
    return -seconds if zone[0] == "-" else seconds


def _parse_fraction(digits: str | None) -> Seconds:
    return int(digits) / 10 ** len(digits) if digits else 0.0


PLAIN_TIMESTAMP_LENGTH = len("2026-12-24 10:46:39,354")
"""Length of the timestamp with which most log lines start."""


def parse_plain_timestamp(text: str) -> Seconds | None:
    """Parse a leading `YYYY-MM-DD HH:MM:SS,mmm` as UTC, or return None if there is
    none.

    This fast path takes about a tenth of the time of `parse_timestamp`.
    """
    if text[19:20] not in (",", ".") or not text[20:PLAIN_TIMESTAMP_LENGTH].isdecimal():
        return None
    minute = _parse_plain_minute(text[:17])
    seconds = text[17:19]
    if minute is None or not seconds.isdecimal():
        return None
    return minute + int(seconds) + int(text[20:PLAIN_TIMESTAMP_LENGTH]) / 1000


@lru_cache(maxsize=256)
def _parse_plain_minute(text: str) -> int | None:
    found = PLAIN_MINUTE.fullmatch(text)
    try:
        return None if found is None else timegm((*map(int, found.groups()), 0))
    except ValueError:
        return None


PLAIN_MINUTE = re.compile(r"(\d{4})-(\d\d)-(\d\d)[ T](\d\d):(\d\d):")
