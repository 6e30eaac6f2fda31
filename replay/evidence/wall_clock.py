"""Convert between wall clock timestamps in journal records and Unix time."""

from datetime import UTC, datetime

from regnal.messages.base import Seconds


def parse_wall_time(text: str) -> Seconds:
    """Parse a timestamp such as `2026-11-23T07:31:02.114901Z` to Unix time, or 0 if
    invalid.
    """
    try:
        parsed = datetime.fromisoformat(text)
        return parsed.replace(tzinfo=parsed.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return 0.0


def format_clock(seconds: Seconds, *, with_date: bool = False) -> str:
    """Format a Unix time in UTC, such as `07:31:02.115`. Return `?` if it is out of
    range.
    """
    if seconds < 0:
        return "?"
    pattern = "%Y-%m-%d %H:%M:%S.%f" if with_date else "%H:%M:%S.%f"
    try:
        return datetime.fromtimestamp(seconds, UTC).strftime(pattern)[:-3]
    except ValueError, OverflowError, OSError:
        return "?"
