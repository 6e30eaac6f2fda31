"""Run a periodic probe that can block indefinitely, and measure how long it is pending."""

import logging
import threading
import time
from collections.abc import Callable

from regnal.bridges.postgres.errors import Cancelled
from regnal.messages.base import Seconds

STOP_TIMEOUT: Seconds = 1.0

logger = logging.getLogger(__name__)


class PeriodicProbe:
    """A periodic probe in its own thread. An attempt can block indefinitely."""

    def __init__(
        self, name: str, interval: Seconds, attempt: Callable[[], bool]
    ) -> None:
        self._attempt = attempt
        self._interval = interval
        self._is_requested = threading.Event()
        self._is_stopped = False
        self._is_pending = False
        self._due_at = 0.0
        self.pending_for: Seconds = 0.0
        self.last_duration: Seconds = 0.0
        """How long the last completed attempt was seen pending."""

        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> bool:
        """Stop the thread. Return False if it is still blocked after `STOP_TIMEOUT`."""
        self._is_stopped = True
        self._is_requested.set()
        self._thread.join(STOP_TIMEOUT)
        return not self._thread.is_alive()

    def tick(self, elapsed: Seconds, pace: float, *, is_urgent: bool = False) -> None:
        """Add the elapsed time to a pending attempt, or start one if it is due or
        urgent.
        """
        if self._is_pending:
            self.pending_for += elapsed
            return
        self.pending_for = 0.0
        if is_urgent or time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + self._interval * pace
            self._is_pending = True
            self._is_requested.set()

    def _run(self) -> None:
        while True:
            self._is_requested.wait()
            self._is_requested.clear()
            if self._is_stopped:
                return
            try:
                while not self._attempt():
                    pass  # Retries count as one pending attempt.
            except Cancelled:
                return
            except Exception:  # The thread must survive any error.
                logger.exception("Could not run the PostgreSQL health probe.")
            self.last_duration = self.pending_for
            self._is_pending = False
