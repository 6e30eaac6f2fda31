"""Parse the time of a scheduled restart or switchover (docs/wire-contract.md 4.10)."""

from datetime import UTC, datetime, timedelta, timezone, tzinfo
from importlib import import_module
from typing import NamedTuple

from regnal.messages.base import WallTime

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


class Schedule(NamedTuple):
    at: WallTime
    """The time in ISO 8601 format with a time zone."""

    due_us: int
    """The time in microseconds since the Unix epoch."""


class BadSchedule(Exception):
    """An unusable scheduled time, with the HTTP status and body of the response."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text


def parse_schedule(text: str, action: str, now_us: int) -> Schedule:
    """Parse a future time. Raise BadSchedule if it is invalid, in the past or has no
    zone.

    The host's time zone and clock are not used, so that a replay elsewhere gets the
    same result.
    """
    now = _EPOCH + now_us * _MICROSECOND
    midnight = now.replace(tzinfo=None, hour=0, minute=0, second=0, microsecond=0)
    # Imported lazily to save memory, since most daemons never parse a schedule.
    parser = import_module("dateutil.parser")
    try:
        parsed: datetime = parser.parse(text, default=midnight, tzinfos=_zone)
        aware = parsed.utcoffset() is not None
        due_us = (parsed - _EPOCH) // _MICROSECOND if aware else 0
    except (ValueError, OverflowError, TypeError, AttributeError) as error:
        # dateutil raises the last two for some malformed input.
        raise BadSchedule(
            422,
            "Unable to parse scheduled timestamp. It should be in an unambiguous "
            "format, e.g. ISO 8601",
        ) from error
    if not aware:
        raise BadSchedule(
            400, f"Timezone information is mandatory for the scheduled {action}"
        )
    if due_us <= now_us:
        raise BadSchedule(422, f"Cannot schedule {action} in the past")
    return Schedule(parsed.isoformat(), due_us)


def _zone(name: str | None, offset: int | None) -> tzinfo | None:
    """Resolve a numeric offset, UTC, GMT or Z. Other zone names are ambiguous and give
    None.
    """
    if offset is not None:
        return timezone(timedelta(seconds=offset))
    return UTC if name is not None and name.upper() in ("UTC", "GMT", "Z") else None
