"""Parse the times that users enter, such as `2026-11-23T07:31`, `07:31 CET` or `10m`.

All commands use this parser. They differ only in the time zone of a time that names none: UTC
for the commands that read journals, and the host's for `regnalctl`, as in `patronictl`.
"""

import re
import time
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from importlib import import_module

from regnal.journal.hlc import Microseconds, format_wall_time

ZONES = {
    "Z": 0,
    "UTC": 0,
    "GMT": 0,
    "WET": 0,
    "WEST": 1,
    "CET": 1,
    "CEST": 2,
    "EET": 2,
    "EEST": 3,
    "MSK": 3,
    "HKT": 8,
    "JST": 9,
    "KST": 9,
    "AEST": 10,
    "AEDT": 11,
    "NZST": 12,
    "NZDT": 13,
    "EST": -5,
    "EDT": -4,
    "CDT": -5,
    "MST": -7,
    "MDT": -6,
    "PST": -8,
    "PDT": -7,
}
"""UTC offsets in hours by zone abbreviation. Ambiguous abbreviations are omitted."""

_DURATION = re.compile(r"(\d{1,9})\s*(ms|s|m|min|h|d)")

_UNITS: dict[str, timedelta] = {
    "ms": timedelta(milliseconds=1),
    "s": timedelta(seconds=1),
    "m": timedelta(minutes=1),
    "min": timedelta(minutes=1),
    "h": timedelta(hours=1),
    "d": timedelta(days=1),
}

_TIME_OR_DATE = re.compile(
    r"\d:\d\d|\d ?[ap]m\b|\d{4}([-/.])\d\d?\1\d|\d([-/.])\d\d?\2\d{4}|\d{8}|\d{4}-?W\d\d"
    r"|[a-z]{3}.*\b\d\d?\b.*\b\d{4}\b|\d[ -][a-z]{3,}[ -]\d{4}",
    re.IGNORECASE,
)
"""A time of day or a complete date. dateutil also accepts fragments, and completes them from
today's date: it reads `5` as the fifth of this month, and `10m` as 00:10.
"""

_DAY_OR_MONTH_FIRST = re.compile(r"(?<![\d:./+-])(\d\d?)[-/.](\d\d?)(?![\d:])")
_SHORT_YEAR = re.compile(r"(?<![\d:./+-])(?:1[3-9]|[23]\d)-\d\d?-\d\d(?![\d:])")
"""A date that could begin with the year or with the day."""
_HOUR_WITHOUT_COLON = re.compile(
    r"\d{4}-\d\d-\d\d(?:[ T]\d\d?[.,-]\d|[^ T\d]\d\d?[.,-]\d)"
)
_MISTYPED_SECONDS = re.compile(r"(?<![\d:])\d\d?:\d\d[.,]\d|:\d\d +\d\d?:\d\d")
"""A fraction that follows the minutes, or a second time of day."""
_DATE_WITH_OFFSET = re.compile(r"\d{4}-\d\d-\d\d *[+-]\d\d(?::?\d\d)?")
_REGION = re.compile(r"(?<!\S)[A-Z][A-Za-z]+(?:/[A-Z][\w+-]+)+(?!\S)")
_NAME_AND_OFFSET = re.compile(
    r"(?:[A-Z]{3,}|(?i:\b(?:UTC?|GMT) *|(?<![a-z])Z *))[+-] *\d+"
)
_USE_AN_OFFSET = "Give an offset such as +01:00, or a name such as Europe/Berlin"


class AmbiguousTime(ValueError):
    """The text could mean several times. The message states why, and the remedy."""


def parse_time(text: str, now: datetime, default_zone: tzinfo | None) -> datetime:
    """Return the time with a fixed UTC offset. A time of day means today in its zone.

    `default_zone` applies if the text names no zone; None stands for the host's. Raises
    AmbiguousTime, and ValueError if the text is not a time.
    """
    try:
        return _parse(text.strip(), now, default_zone)
    except (ArithmeticError, TypeError, AttributeError, OSError) as error:
        # dateutil raises these for some malformed input.
        raise ValueError(str(error)) from error


def parse_time_argument(text: str, now: Microseconds) -> str:
    """Return the time in the format of `format_wall_time`, for comparison with records.

    Accepts a time, which is read as UTC if it has no time zone, or a duration (`90s`, `10m`,
    `2h`, `1d`) before `now`. Raises ValueError.
    """
    today = datetime.fromtimestamp(now / 1_000_000, UTC)
    try:
        if ago := _DURATION.fullmatch(text.strip()):
            timestamp = today - int(ago[1]) * _UNITS[ago[2]]
        else:
            timestamp = parse_time(text, today, UTC)
        return format_wall_time(round(timestamp.timestamp() * 1_000_000))
    except AmbiguousTime:
        raise
    except ValueError, OverflowError:
        raise ValueError(
            f"{text[:100]!r} is not a valid time; use a value such as "
            "2026-11-23T07:31:02Z, 07:31, 90s, 10m, 2h or 1d"
        ) from None


def describe_interpretation(text: str, timestamp: datetime) -> str | None:
    """Return a sentence that states how `text` was understood, or None if it is ISO 8601
    with an offset, which needs no interpretation.
    """
    written = _parse_iso(text.strip())
    if written is not None and written.tzinfo is not None:
        return None
    understood = timestamp.isoformat(sep=" ")
    if timestamp.utcoffset():
        understood += f" ({timestamp.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC)"
    return f"{text.strip()!r} is read as {understood}"


def _parse(text: str, now: datetime, zone: tzinfo | None) -> datetime:
    if _HOUR_WITHOUT_COLON.search(text):
        raise AmbiguousTime(
            f"{text!r} is ambiguous. Separate hours and minutes with a colon"
        )
    if _MISTYPED_SECONDS.search(text):
        raise AmbiguousTime(
            f"{text!r} is ambiguous. Write one time, as HOUR:MINUTE:SECOND"
        )
    if _DATE_WITH_OFFSET.fullmatch(text):
        raise AmbiguousTime(
            f"{text!r} has an offset but no time of day. Add one, such as 00:00"
        )
    rest = text
    if region := _REGION.search(text):
        zone, rest = _find_region(region[0]), text.replace(region[0], "").strip()
    written, name = _parse_iso(rest), None
    if written is None:
        written, name = _parse_free_form(rest, now.astimezone(zone))
        if written.tzinfo is not None or name is not None:
            # The date of "today" depends on the zone.
            offset = (written if name is None else _in_named_zone(written, name)).tzinfo
            written, name = _parse_free_form(rest, now.astimezone(offset))
    if region and (name is not None or written.tzinfo is not None):
        raise AmbiguousTime(f"{text!r} has two time zones. Give only one")
    if name is not None:
        return _in_named_zone(written, name)
    result = written if written.tzinfo is not None else _in_zone(written, zone)
    result.astimezone(UTC)  # Raises an error if the offset or the year is out of range.
    return result


def _parse_iso(text: str) -> datetime | None:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return None


def _parse_free_form(text: str, now: datetime) -> tuple[datetime, str | None]:
    """Return the time, and the zone abbreviation if there is one but no offset."""
    names: list[str] = []

    def note_zone(name: str | None, offset: int | None) -> tzinfo | None:
        if offset is not None:
            return timezone(timedelta(seconds=offset))
        names.extend([name] if name else [])
        return None

    # Imported lazily to save memory, because the daemon seldom needs it.
    parser = import_module("dateutil.parser")
    midnight = now.replace(tzinfo=None, hour=0, minute=0, second=0, microsecond=0)
    written: datetime = parser.parse(text, default=midnight, tzinfos=note_zone)
    if not _TIME_OR_DATE.search(text):
        raise ValueError(f"{text!r} is only a fragment of a date")
    if both := _NAME_AND_OFFSET.search(text):
        raise AmbiguousTime(
            f"The time zone {both[0]} is ambiguous, because POSIX and ISO 8601 use opposite "
            f"signs. {_USE_AN_OFFSET}"
        )
    if date := _DAY_OR_MONTH_FIRST.search(text):
        first, second = int(date[1]), int(date[2])
        if first != second and max(first, second) <= 12:
            raise AmbiguousTime(
                f"{text!r} is ambiguous: it could begin with the day or the month. Write the "
                "date as YEAR-MONTH-DAY, such as 2026-12-24"
            )
    if _SHORT_YEAR.search(text):
        raise AmbiguousTime(
            f"{text!r} is ambiguous. Write the year with four digits, as in 2026-12-24"
        )
    return written, names[0] if names else None


def _find_region(name: str) -> tzinfo:
    try:
        zone: tzinfo = import_module("zoneinfo").ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise AmbiguousTime(
            f"The time zone {name} is not known on this host. {_USE_AN_OFFSET}"
        ) from None
    return zone


def _in_named_zone(written: datetime, name: str) -> datetime:
    """Apply a zone abbreviation. The host's own abbreviations take precedence."""
    if name in time.tzname:
        for fold in (0, 1):
            local = written.replace(fold=fold).astimezone()
            if local.tzname() == name and local.replace(tzinfo=None) == written:
                return local
        raise AmbiguousTime(
            f"{written} {name} is ambiguous: this host's time zone is "
            f"{written.astimezone().tzname()} at that time. {_USE_AN_OFFSET}"
        )
    if name not in ZONES:
        raise AmbiguousTime(
            f"The time zone {name} is unknown or ambiguous. {_USE_AN_OFFSET}"
        )
    return written.replace(tzinfo=timezone(timedelta(hours=ZONES[name])))


def _in_zone(written: datetime, zone: tzinfo | None) -> datetime:
    """Apply a zone, unless a change of daylight saving time repeats or skips the time."""
    first, second = (
        written.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1)
    )
    local = first.astimezone(zone)
    if first != second or local.replace(tzinfo=None) != written:
        raise AmbiguousTime(
            f"{written} is ambiguous: a change of daylight saving time repeats or skips it. "
            "Give an offset such as +01:00"
        )
    return local.replace(tzinfo=timezone(local.utcoffset() or timedelta()))
