"""Format the timestamps of message envelopes as text."""

from datetime import UTC, datetime

from regnal.messages.base import WallTime
from regnal.messages.envelope import HybridTime

_MICRO = 1_000_000


def format_iso_time(wall_us: int) -> WallTime:
    """Return ISO 8601 with a time zone, as used in the `history` key (docs/wire-contract.md
    2.4).
    """
    return _to_datetime(wall_us).isoformat(timespec="microseconds")


def format_hlc(stamp: HybridTime) -> str:
    """Return the journal's form of a timestamp, such as
    `2026-11-23T07:31:02.114901Z+3/pg2`.
    """
    wall = _to_datetime(stamp.wall_us).strftime("%Y-%m-%dT%H:%M:%S.%f")
    return f"{wall}Z+{stamp.logical}/{stamp.member}"


def _to_datetime(wall_us: int) -> datetime:
    seconds, micro = divmod(wall_us, _MICRO)
    return datetime.fromtimestamp(seconds, UTC).replace(microsecond=micro)
