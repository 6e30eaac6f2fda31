"""The recent history of a cluster's write availability and replication lag.

The history is kept in memory and has a fixed maximum size. It has no thread: its owner
adds a sample whenever it learns the state of the cluster. A period without samples is
unknown.

The keys of a failed leader remain in the DCS for up to `ttl`, so they do not prove that
it accepts writes. A period of availability therefore ends at the last evidence that the
leader was alive, or `ttl` before its keys disappeared if that is later.
"""

import math
import threading
from array import array
from collections import deque
from collections.abc import Mapping
from typing import Any, NamedTuple

from regnal.messages.base import Bytes, Instant, MemberName, Seconds
from regnal.verdict.writes import Writes

BUCKET: Seconds = 10
"""The resolution of the lag history."""

BUCKET_COUNT = 2160
"""The number of lag values for each member, which cover six hours in 9 kB."""

MAX_POINTS = 180
"""The maximum number of lag values for each member in a response."""

MAX_MEMBERS = 200
"""The number of members whose lag is kept. Member names can change with every restart."""

MAX_PERIODS = 1000
"""The number of availability periods that are kept. Older ones become unknown."""

_NO_VALUE = -1.0
_EMPTY_RING = array("f", [_NO_VALUE]) * BUCKET_COUNT


class TrendSample(NamedTuple):
    """The state of a cluster at one time."""

    writes: Writes
    leader: MemberName | None
    lags: Mapping[MemberName, Bytes]
    """The replay lag of each replica that published an LSN."""

    is_confirmed: bool
    """True if the leader of the previous sample is known to have been alive until now."""

    ttl: Seconds
    valid_for: Seconds
    """The longest time until the next sample that does not count as a gap."""


class _Period(NamedTuple):
    since: Instant
    until: Instant
    writes: Writes
    leader: MemberName | None


class Trends:
    """The history of one cluster. All methods are thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._periods: deque[_Period] = deque(maxlen=MAX_PERIODS)
        self._lags: dict[MemberName, array[float]] = {}
        """A ring of `BUCKET_COUNT` values for each member, least recently seen first."""

        self._last: TrendSample | None = None
        self._last_at: Instant = 0.0
        self._confirmed_at: Instant = -math.inf

    def add(self, sample: TrendSample, now: Instant) -> None:
        with self._lock:
            now = max(now, self._last_at)
            last = self._last
            is_continuous = last is not None and now - self._last_at <= last.valid_for
            if sample.is_confirmed:
                self._confirmed_at = now
            self._add_period(sample, now, is_continuous=is_continuous)
            self._add_lags(sample.lags, now, last if is_continuous else None)
            self._last, self._last_at = sample, now

    def confirm(self, leader: MemberName, at: Instant) -> None:
        """Record that `leader` responded as a running primary to a request sent at `at`."""
        with self._lock:
            if self._last is not None and self._last.leader == leader:
                self._confirmed_at = max(self._confirmed_at, at)

    def document(self, span: Seconds, now: Instant, wall: float) -> dict[str, Any]:
        """Return the last `span` seconds. `wall` is the Unix time at `now`."""
        with self._lock:
            periods, last = list(self._periods), self._last
            if last is not None and now - self._last_at <= last.valid_for:
                periods[-1] = periods[-1]._replace(until=max(now, self._last_at))
            if last is not None:
                periods[-1] = self._confirmed_part(periods[-1], last.ttl)
            rings = {name: ring[:] for name, ring in self._lags.items()}
            newest = _bucket(self._last_at)
        width = math.ceil(span / BUCKET / MAX_POINTS)
        end = (_bucket(now) // width + 1) * width
        first = end - round(span / BUCKET)
        lags = {
            name: _downsample(ring, range(first, end, width), newest)
            for name, ring in sorted(rings.items())
        }
        offset = wall - now
        return {
            "since": round(wall - span, 3),
            "until": round(wall, 3),
            "writes": [
                {
                    "since": round(max(one.since, now - span) + offset, 3),
                    "until": round(one.until + offset, 3),
                    "state": one.writes,
                    "leader": one.leader,
                }
                for one in periods
                if one.writes != "unknown" and one.until > max(one.since, now - span)
            ],
            "lag_since": round(first * BUCKET + offset, 3),
            "lag_step": width * BUCKET,
            "lag": {
                name: values
                for name, values in lags.items()
                if any(value is not None for value in values)
            },
        }

    def _add_period(
        self, sample: TrendSample, now: Instant, *, is_continuous: bool
    ) -> None:
        if self._last is not None:
            current = self._periods[-1]
            if is_continuous:
                current = self._periods[-1] = current._replace(until=now)
                if (current.writes, current.leader) == (sample.writes, sample.leader):
                    return
            self._periods[-1] = self._confirmed_part(current, self._last.ttl)
        self._periods.append(_Period(now, now, sample.writes, sample.leader))

    def _confirmed_part(self, period: _Period, ttl: Seconds) -> _Period:
        if period.writes != "accepted":
            return period
        until = max(period.since, self._confirmed_at, period.until - ttl)
        return period._replace(until=min(until, period.until))

    def _add_lags(
        self, lags: Mapping[MemberName, Bytes], now: Instant, last: TrendSample | None
    ) -> None:
        """Store the highest lag of each bucket. Buckets without a sample get the values of
        `last`, which is None after a gap.
        """
        newest, bucket = _bucket(self._last_at), _bucket(now)
        passed = range(max(newest + 1, bucket - BUCKET_COUNT + 1), bucket + 1)
        for name, ring in self._lags.items() if passed else ():
            held = last.lags.get(name, _NO_VALUE) if last else _NO_VALUE
            for number in passed:
                ring[number % BUCKET_COUNT] = held if number < bucket else _NO_VALUE
        for name, lag in lags.items():
            ring = self._lags.pop(name) if name in self._lags else _EMPTY_RING[:]
            ring[bucket % BUCKET_COUNT] = max(ring[bucket % BUCKET_COUNT], lag)
            self._lags[name] = ring
            if len(self._lags) > MAX_MEMBERS:
                del self._lags[next(iter(self._lags))]


def _bucket(at: Instant) -> int:
    return int(at // BUCKET)


def _downsample(ring: array[float], starts: range, newest: int) -> list[int | None]:
    """Return the highest value of each group of buckets, or None if it has no value."""
    oldest = newest - BUCKET_COUNT + 1
    cut = oldest % BUCKET_COUNT
    values = ring[cut:] + ring[:cut]
    groups = (
        values[max(0, start - oldest) : max(0, start + starts.step - oldest)]
        for start in starts
    )
    peaks = (max(group, default=_NO_VALUE) for group in groups)
    return [None if peak < 0 else round(peak) for peak in peaks]
