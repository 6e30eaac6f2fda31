"""Remove the step that daylight saving time causes in timestamps without a zone.

The times before the change are converted to the zone that applies after it, so that the latest
lines keep the times that they show.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import replace as copy_with
from datetime import UTC, datetime
from itertools import pairwise

from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.replay.logs.log_events import Log
from regnal.replay.logs.members import LogSource

HOUR: Seconds = 3600.0
SUNDAY = 6

REPEATED_HOURS = {(10, 25): (1, 2, 3), (11, 1): (1,), (4, 1): (2,)}
"""The local hours that occur twice in Europe, North America and Australia. The key is the month,
and the first day on which the Sunday of the change can fall.
"""

SKIPPED_HOURS = {(3, 25): (1, 2, 3), (3, 8): (2,), (10, 1): (2,)}

MAX_SILENCE: Seconds = 60.0
"""The longest real silence around a skipped hour. A longer one may have lasted that hour too."""


def remove_clock_change(source: LogSource) -> LogSource:
    """Return the source with continuous times, if its logs show a change of the clock."""
    if any(log.has_zone for log in source.logs):
        return source
    logs = source.logs
    for earlier, later in pairwise(logs):
        last, first = earlier.last_logged_at, later.occurrences[0].at
        hour = last // HOUR * HOUR
        is_next_part = (later.name, later.part) == (earlier.name, earlier.part + 1)
        if is_next_part and hour <= first < last and _is_listed(hour, REPEATED_HOURS):
            logs = tuple(
                _shift(log, hour + HOUR if log is earlier else hour, -HOUR)
                for log in logs
            )
            return replace(source, logs=logs, clock_changed_at=hour)
    for hour in _find_skipped_hours(logs):
        logs = tuple(_shift(log, hour, HOUR) for log in logs)
        return replace(source, logs=logs, clock_changed_at=hour + HOUR)
    return source


def _find_skipped_hours(logs: Sequence[Log]) -> Iterator[Seconds]:
    for log in logs:
        last = log.occurrences[0].until
        for seen in log.occurrences:
            hour = (last // HOUR + 1) * HOUR
            is_skipped = hour + HOUR <= seen.at < last + HOUR + MAX_SILENCE
            if is_skipped and _is_listed(hour, SKIPPED_HOURS):
                yield hour
            last = max(last, seen.until)


def _is_listed(hour: Seconds, changes: dict[tuple[int, int], tuple[int, ...]]) -> bool:
    time = datetime.fromtimestamp(max(hour, 0), UTC)
    return time.weekday() == SUNDAY and any(
        time.month == month and 0 <= time.day - day < 7 and time.hour in hours
        for (month, day), hours in changes.items()
    )


def _shift(log: Log, before: Seconds, by: Seconds) -> Log:
    """Return the log with `by` added to the times of the messages that began before `before`."""
    if log.occurrences[0].at >= before:
        return log
    moved = (
        copy_with(seen, at=seen.at + by, until=seen.until + by)
        if seen.at < before
        else seen
        for seen in log.occurrences
    )
    last = log.last_logged_at + (by if log.occurrences[-1].at < before else 0.0)
    return copy_with(log, occurrences=deque(moved), last_logged_at=last)
