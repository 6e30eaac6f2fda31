"""Arithmetic on the timestamps of a journal."""

from datetime import datetime, timedelta

from regnal.messages.base import Seconds, WallTime


def subtract_seconds(time: WallTime, seconds: Seconds) -> WallTime:
    try:
        earlier = datetime.fromisoformat(time) - timedelta(seconds=seconds)
    except ValueError, OverflowError:  # a damaged record
        return time
    return earlier.isoformat(timespec="microseconds")
