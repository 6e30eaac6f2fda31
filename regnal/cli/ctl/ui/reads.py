"""Read the DCS only when a page asks, with a bounded number of threads."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from math import inf

from regnal.bridges.dcs.clock import boottime
from regnal.console.dcs_probe import PATIENCE
from regnal.messages.base import Instant, Seconds

MAX_PARALLEL_READS = 16

BRIEF_WAIT: Seconds = 0.5
"""The time for which a request waits for a read if the previous result is recent."""

MAX_PAUSE: Seconds = 60.0
"""The time without a request after which the members and settings may have changed unseen."""


class ReadPool:
    """The threads that all reads share. There are none before the first read."""

    def __init__(self) -> None:
        self.answered_at: Instant = -inf
        """The time of the last response to any read."""

        self._executor = _new_executor()

    def submit(self, job: Callable[[], None]) -> asyncio.Future[None]:
        return asyncio.wrap_future(self._executor.submit(job))

    def release(self) -> None:
        """Drop the queued reads, and end each thread after its current read."""
        self._executor.shutdown(wait=False, cancel_futures=True)
        self._executor = _new_executor()


class SharedRead:
    """A read that all requests share for `interval`. Only the event loop may refresh it."""

    def __init__(
        self, pool: ReadPool, read: Callable[[], bool], interval: Seconds
    ) -> None:
        """`read` stores its own result, and returns True if the DCS responded."""
        self._pool = pool
        self._read = read
        self._interval = interval
        self._result: asyncio.Future[None] | None = None
        self._requested_at: Instant = -inf
        self._awaited_since: Instant | None = None
        """The start of the wait for the DCS, or None while the read is queued."""

        self._finished_at: Instant = -inf
        self.is_outdated = False
        """True if the DCS has not responded since a pause in the requests."""

    @property
    def is_pending(self) -> bool:
        return self._result is not None and not self._result.done()

    @property
    def is_overdue(self) -> bool:
        return self.is_pending and boottime() >= self._waiting_since() + PATIENCE

    async def refresh(self) -> None:
        """Return when the stored result is recent, or else the read is overdue."""
        now, result = boottime(), self._result
        is_due = now >= self._requested_at + self._interval
        if result is None or (result.done() and is_due):
            self.is_outdated |= now >= self._finished_at + MAX_PAUSE
            self._requested_at, self._awaited_since = now, None
            result = self._result = self._pool.submit(self._run)
        while not result.done() and not self.is_overdue:
            await asyncio.wait([result], timeout=BRIEF_WAIT)
            if boottime() < self._finished_at + self._interval + PATIENCE:
                return

    def _waiting_since(self) -> Instant:
        """Time in the queue counts only while the DCS responds to no other read."""
        return self._awaited_since or max(self._requested_at, self._pool.answered_at)

    def _run(self) -> None:
        self._awaited_since = self._waiting_since()
        has_responded = self._read()
        self._finished_at = boottime()
        if has_responded:
            self._pool.answered_at, self.is_outdated = self._finished_at, False


def _new_executor() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(MAX_PARALLEL_READS, "ui-read")
