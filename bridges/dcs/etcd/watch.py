"""The watch of etcd: from the first read to the events that follow, for ever.

Any gap - the connection ended, the server fell behind, a change was not told that we
know of - is answered by reading everything anew, on whatever server answers.
"""

import contextlib
import logging
import random
import threading
from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from regnal.bridges.contract import Clock
from regnal.bridges.dcs.contract import StoreUnavailable
from regnal.bridges.dcs.keys import Shown
from regnal.bridges.dcs.over_http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.over_http.rounds import NodeFailed, Rounds
from regnal.messages.base import Instant, Seconds

Report: TypeAlias = Callable[[Shown], None]
"""Hears of all keys."""

logger = logging.getLogger(__name__)

READ_LIMIT: Seconds = 3.0
"""For the first read, on all servers together; then the store is unavailable."""

OPEN_LIMIT: Seconds = 3.0
"""For one server to accept the watch."""

LOOK_UP_PERIOD: Seconds = 0.75
"""Between looks whether the watch is late."""

LOOKS_FOR: Seconds = 1.5
"""After a request: only its answer can show that the watch owes something, and it is late
a second after that.  Otherwise the thread sleeps."""

QUIET: Seconds = 10.0
"""So long it has told nothing: does the server that would tell us still answer?  A frozen
one keeps the connection."""

FIRST_PAUSE: Seconds = 0.1
LAST_PAUSE: Seconds = 2.0
"""After gaps that come one upon another, each pause double the one before, so that a
server in trouble is not hammered."""

SERVED_LONG: Seconds = 5.0
"""A watch that lived so long gets no such pause after it."""

SPREAD: Seconds = 0.2
"""All whose watch ended with the same server come to another one within so long, not at
the same moment."""


class Feed(Protocol):
    """What a version of etcd's API tells, and how it is asked for."""

    @property
    def shown(self) -> Shown:
        """All keys, as far as they are known."""
        ...

    def read(self, deadline: Instant) -> Shown:
        """All keys as of now, confirmed by etcd's majority.  Raises StoreUnavailable."""
        ...

    def read_all(self, deadline: Instant) -> None:
        """The same, to follow from there.  Raises StoreUnavailable."""
        ...

    def open(self, stream: LineStream, server: str) -> None:
        """Ask the server for the events that follow; raises OSError or NodeFailed."""
        ...

    def begin(self, deadline: Instant) -> bool:
        """The server has accepted, and tells everything from here on: whether keys
        had changed until then.  Raises StoreUnavailable."""
        ...

    def apply(self, line: Any) -> bool:
        """Whether keys changed.  Raises StreamEnded if the watch was refused."""
        ...

    def look(self, deadline: Instant) -> None:
        """Ask something small of the server that answered last, and of others if it is
        silent.  Raises StoreUnavailable."""
        ...

    def is_late(self, now: Instant) -> bool:
        """Whether there was a change that the watch has not told."""
        ...

    def lose(self) -> None:
        """The watch has ended: what is known may be stale from now on."""
        ...


class EtcdWatch:
    def __init__(self, rounds: Rounds, feed: Feed, clock: Clock) -> None:
        self._endpoints = rounds.endpoints
        self._feed = feed
        self._clock = clock
        self._lock = threading.Lock()
        self._stream: LineStream | None = None
        self._closing = threading.Event()
        self._asked_at: Instant = 0.0
        self._endpoints.on_request = self._look_up

    def run(self, report: Report) -> None:
        """Report all keys now and after each change; returns after `close`.

        Raises StoreUnavailable if no server answers.
        """
        pause = 0.0
        while not self._closing.is_set():
            try:
                self._feed.read_all(self._clock() + READ_LIMIT)
            except StoreUnavailable:
                if self._closing.is_set():
                    return
                raise
            report(self._feed.shown)
            began_at = self._clock()
            try:
                self._follow(report)
            except (NodeFailed, StreamEnded, OSError) as error:
                if not self._closing.is_set():
                    logger.info("The watch of etcd has a gap: %s", error)
            finally:
                self._feed.lose()
            lived_long = self._clock() > began_at + SERVED_LONG
            pause = 0.0 if lived_long else min(max(FIRST_PAUSE, 2 * pause), LAST_PAUSE)
            self._closing.wait(pause + random.uniform(0, SPREAD))  # noqa: S311

    def close(self) -> None:
        self._closing.set()
        with self._lock:
            if self._stream is not None:
                self._stream.wake()

    def _follow(self, report: Report) -> None:
        """Follow one server's events until there is a gap; then raise what it is."""
        server = self._endpoints.current
        if server is None:
            raise NodeFailed("no server answers", may_be_made=False)
        stream = LineStream()
        try:
            with self._lock:
                self._stream = stream
            self._open(stream, server)
            self._hear_of_acceptance(stream, server, report)
            if self._feed.begin(self._clock() + READ_LIMIT):
                report(self._feed.shown)
            quiet_since = self._clock()
            while not self._closing.is_set():
                if self._hear(stream, report, self._nap(quiet_since)):
                    quiet_since = self._clock()
                elif self._clock() >= quiet_since + QUIET:
                    # Where none answers there is no better one to listen to.
                    with contextlib.suppress(StoreUnavailable):
                        self._feed.look(self._clock() + READ_LIMIT)
                    quiet_since = self._clock()
                if self._feed.is_late(self._clock()):
                    raise StreamEnded("a change that was made was not told")
                self._leave_if_failed(server)
        finally:
            with self._lock:
                self._stream = None
            stream.close()

    def _open(self, stream: LineStream, server: str) -> None:
        try:
            self._feed.open(stream, server)
        except OSError:
            self._endpoints.note_failure(server)
            raise

    def _hear_of_acceptance(
        self, stream: LineStream, server: str, report: Report
    ) -> None:
        """The head of its answer says that the server has made the watch."""
        end = self._clock() + OPEN_LIMIT
        while not stream.is_answered:
            self._hear(stream, report, LOOK_UP_PERIOD)
            if self._clock() > end or self._closing.is_set():
                self._endpoints.note_failure(server)
                raise StreamEnded(f"{server} does not accept the watch")

    def _look_up(self) -> None:
        """A request has ended, in whatever thread."""
        self._asked_at = self._clock()
        with self._lock:
            if self._stream is not None:
                self._stream.nudge()

    def _nap(self, quiet_since: Instant) -> Seconds:
        now = self._clock()
        if now < self._asked_at + LOOKS_FOR:
            return LOOK_UP_PERIOD
        return quiet_since + QUIET - now

    def _hear(self, stream: LineStream, report: Report, within: Seconds) -> bool:
        """Whether it told anything.  Changes that have come together are one report."""
        lines = stream.read(within)
        changes = [self._feed.apply(line) for line in lines]
        if any(changes):
            report(self._feed.shown)
        return bool(lines)

    def _leave_if_failed(self, server: str) -> None:
        """The requests have moved to another server: ours does not answer them."""
        current = self._endpoints.current
        if current is not None and current != server:
            raise StreamEnded(f"{server} was left for {current}")
