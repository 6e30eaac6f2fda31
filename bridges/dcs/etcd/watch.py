"""The etcd watch loop, which reads all keys and then follows the stream of change
events.

The stream has a gap if the connection closes, the server falls behind, or a known
change is not delivered. After any gap, the loop reads all keys again from whichever
server responds and opens a new stream.
"""

import contextlib
import logging
import random
import threading
from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from regnal.bridges.dcs.http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.http.retry import FailoverClient, ServerFailed
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.keys import KeySnapshot
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

SnapshotCallback: TypeAlias = Callable[[KeySnapshot], None]
"""A callback that receives a snapshot of all keys."""

logger = logging.getLogger(__name__)

OPEN_TIMEOUT: Seconds = 3.0
"""Timeout for one server to accept the watch, in addition to the time that the
preceding read took.
"""

LAG_CHECK_INTERVAL: Seconds = 0.75
"""Interval between checks of whether the watch is lagging."""

LAG_CHECK_WINDOW: Seconds = 1.5
"""How long the lag checks continue after a request. Only a response can reveal an
undelivered change, and the watch counts as lagging one second later. At other times,
the thread sleeps.
"""

IDLE_PROBE_AFTER: Seconds = 10.0
"""Idle time after which the watched server is probed, because a frozen server keeps its
connections open.
"""

CONFIRMATION_GRACE: Seconds = 1.0
"""Additional time before a probe for the next confirmation to arrive. The leader's lease renewals
provide one every `loop_wait`, which equals `IDLE_PROBE_AFTER` by default.
"""

MIN_BACKOFF: Seconds = 0.1
MAX_BACKOFF: Seconds = 2.0
"""Upper limit of the exponential backoff between consecutive gaps, which protects a
struggling server.
"""

BACKOFF_RESET_AFTER: Seconds = 5.0
"""Minimum lifetime of a watch for the backoff to be reset."""

MAX_JITTER: Seconds = 0.2
"""Maximum random delay before reconnecting, so that the clients of a failed server do
not all reconnect at the same time.
"""


class WatchFeed(Protocol):
    """The part of the watch that depends on the etcd API version."""

    @property
    def snapshot(self) -> KeySnapshot:
        """The latest known snapshot of all keys."""
        ...

    @property
    def confirmed_at(self) -> Instant:
        """Time of the last request that made a probe unnecessary, or minus infinity."""
        ...

    def read(self, deadline: Instant) -> KeySnapshot:
        """Read all keys with quorum consistency. Raise DCSUnavailable on failure."""
        ...

    def read_all(self, deadline: Instant) -> None:
        """Read all keys as the starting point of a new watch. Raise DCSUnavailable on
        failure.
        """
        ...

    def open(self, stream: LineStream, server: str, timeout: Seconds) -> None:
        """Request the stream of subsequent events. Raise OSError or ServerFailed on
        failure.
        """
        ...

    def on_started(self, deadline: Instant) -> bool:
        """Return True if keys changed between the initial read and the start of the
        stream.

        Called once the server has accepted the watch. May raise DCSUnavailable.
        """
        ...

    def apply(self, line: Any) -> bool:
        """Apply one line of the stream and return True if keys changed.

        Raise StreamEnded if the server rejected the watch.
        """
        ...

    def probe(self, deadline: Instant) -> None:
        """Send a probe request to the current server, and to the others if it is
        unresponsive. Raise DCSUnavailable if none responds.
        """
        ...

    def is_lagging(self, now: Instant) -> bool:
        """Return True if the watch has failed to deliver a known change in time."""
        ...

    def on_stopped(self) -> None:
        """Record that the watch has stopped, so cached keys may be stale from now on."""
        ...


class EtcdWatch:
    def __init__(
        self,
        failover: FailoverClient,
        feed: WatchFeed,
        clock: Clock,
        timeout: ReadTimeout,
    ) -> None:
        self._timeout = timeout
        self._endpoints = failover.endpoints
        self._feed = feed
        self._clock = clock
        self._lock = threading.Lock()
        self._stream: LineStream | None = None
        self._closing = threading.Event()
        self._last_request_at: Instant = 0.0
        self._endpoints.on_request = self._request_lag_check

    def run(self, report: SnapshotCallback) -> None:
        """Report all keys now and after each change, until `close` is called.

        Raise DCSUnavailable if no server responds.
        """
        backoff = 0.0
        while not self._closing.is_set():
            asked_at = self._clock()
            try:
                self._feed.read_all(asked_at + self._timeout.seconds)
            except DCSUnavailable:
                if self._closing.is_set():
                    return
                raise
            report(self._feed.snapshot)
            started_at = self._clock()
            try:
                self._follow(report, OPEN_TIMEOUT + started_at - asked_at)
            except (ServerFailed, StreamEnded, OSError) as error:
                if not self._closing.is_set():
                    logger.info("The etcd watch was interrupted: %s", error)
            finally:
                self._feed.on_stopped()
            was_stable = self._clock() > started_at + BACKOFF_RESET_AFTER
            backoff = (
                0.0 if was_stable else min(max(MIN_BACKOFF, 2 * backoff), MAX_BACKOFF)
            )
            self._closing.wait(backoff + random.uniform(0, MAX_JITTER))  # noqa: S311

    def close(self) -> None:
        self._closing.set()
        with self._lock:
            if self._stream is not None:
                self._stream.interrupt()

    def _follow(self, report: SnapshotCallback, open_timeout: Seconds) -> None:
        """Follow one server's events until a gap occurs, then raise an exception that
        describes it.
        """
        server = self._endpoints.current
        if server is None:
            raise ServerFailed("no server is responding", may_be_applied=False)
        stream = LineStream()
        try:
            with self._lock:
                self._stream = stream
            self._open(stream, server, open_timeout)
            self._wait_for_acceptance(stream, server, report, open_timeout)
            if self._feed.on_started(self._clock() + self._timeout.seconds):
                report(self._feed.snapshot)
            idle_since = self._clock()
            while not self._closing.is_set():
                if self._receive(stream, report, self._read_timeout(idle_since)):
                    idle_since = self._clock()
                elif self._clock() >= self._probe_due_at(idle_since):
                    # If no server responds, there is no better server to switch to.
                    with contextlib.suppress(DCSUnavailable):
                        self._feed.probe(self._clock() + self._timeout.seconds)
                        self._timeout.on_response()
                    idle_since = self._clock()
                if self._feed.is_lagging(self._clock()):
                    raise StreamEnded("a known change was not delivered")
                self._check_not_failed_over(server)
        finally:
            with self._lock:
                self._stream = None
            stream.close()

    def _open(self, stream: LineStream, server: str, timeout: Seconds) -> None:
        try:
            self._feed.open(stream, server, timeout)
        except OSError:
            self._endpoints.record_failure(server)
            raise

    def _wait_for_acceptance(
        self,
        stream: LineStream,
        server: str,
        report: SnapshotCallback,
        timeout: Seconds,
    ) -> None:
        """Wait for the response headers, which show that the server has created the
        watch.
        """
        deadline = self._clock() + timeout
        while not stream.has_headers:
            self._receive(stream, report, LAG_CHECK_INTERVAL)
            if self._clock() > deadline or self._closing.is_set():
                self._endpoints.record_failure(server)
                raise StreamEnded(f"{server} did not accept the watch")

    def _request_lag_check(self) -> None:
        """Wake the watch thread to check for lag. Called from any thread after a
        request.
        """
        self._last_request_at = self._clock()
        with self._lock:
            if self._stream is not None:
                self._stream.wake_reader()

    def _read_timeout(self, idle_since: Instant) -> Seconds:
        now = self._clock()
        if now < self._last_request_at + LAG_CHECK_WINDOW:
            return LAG_CHECK_INTERVAL
        return self._probe_due_at(idle_since) - now

    def _probe_due_at(self, idle_since: Instant) -> Instant:
        confirmed_at = self._feed.confirmed_at + CONFIRMATION_GRACE
        return max(idle_since, confirmed_at) + IDLE_PROBE_AFTER

    def _receive(
        self, stream: LineStream, report: SnapshotCallback, timeout: Seconds
    ) -> bool:
        """Read from the stream and return True if anything arrived. Changes that arrive
        together are reported once.
        """
        lines = stream.read(timeout)
        changes = [self._feed.apply(line) for line in lines]
        if any(changes):
            report(self._feed.snapshot)
        return bool(lines)

    def _check_not_failed_over(self, server: str) -> None:
        """Raise StreamEnded if requests have failed over from the watched server to
        another.
        """
        current = self._endpoints.current
        if current is not None and current != server:
            raise StreamEnded(f"requests failed over from {server} to {current}")
