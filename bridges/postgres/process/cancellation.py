"""The signal that stops an operation and the programs that it runs."""

import contextlib
import os
import select
import threading
from collections.abc import Iterator

from regnal.bridges.postgres.errors import Cancelled
from regnal.messages.base import Seconds
from regnal.messages.reasons import Reason


class CancelToken:
    """An irreversible signal that an operation must stop.

    The token can be checked, waited for, or polled together with other file
    descriptors.
    """

    def __init__(self) -> None:
        self._descriptor = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._lock = threading.Lock()
        self._open = True
        self._reason: str | None = None
        self.awaited: Reason | None = None
        """What the operation is waiting for, or None if it has not said so."""

    @contextlib.contextmanager
    def waiting_for(self, awaited: Reason) -> Iterator[None]:
        """Name the wait for the thread that reports slow operations."""
        self.awaited = awaited
        try:
            yield
        finally:
            self.awaited = None

    def cancel(self, reason: str) -> None:
        """Cancel the operation. This is thread-safe, and repeated calls keep the first
        reason.
        """
        with self._lock:
            if self._reason is None:
                self._reason = reason
                if self._open:
                    os.eventfd_write(self._descriptor, 1)

    @property
    def reason(self) -> str | None:
        """Return the reason for the cancellation, or None if the token is not canceled."""
        return self._reason

    def fileno(self) -> int:
        """Return a file descriptor that becomes permanently readable on cancellation."""
        return self._descriptor

    def raise_if_cancelled(self) -> None:
        if self._reason is not None:
            raise Cancelled(self._reason)

    def wait(self, seconds: Seconds, *descriptors: int) -> list[int]:
        """Wait until one of `descriptors` is readable, and return the readable ones.

        Return an empty list on timeout. Raises Cancelled.
        """
        self.raise_if_cancelled()
        poll = select.poll()
        for descriptor in (self._descriptor, *descriptors):
            poll.register(descriptor, select.POLLIN)
        ready = [found for found, _ in poll.poll(max(0.0, seconds) * 1000)]
        self.raise_if_cancelled()
        return ready

    def close(self) -> None:
        """Close the file descriptor. No thread may wait on the token afterward."""
        with self._lock:
            if self._open:
                self._open = False
                os.close(self._descriptor)

    def __enter__(self) -> CancelToken:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
