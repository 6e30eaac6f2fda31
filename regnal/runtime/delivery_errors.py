"""Count publishing results for the metrics, and log failures without repeating them."""

import logging
import time

from regnal.bridges.export import PartlyRejected
from regnal.messages.base import Seconds
from regnal.messages.envelope import PartName

LOG_INTERVAL: Seconds = 60.0
"""Minimum interval between log lines about a changing error or about rejected messages."""


class DeliveryCounters:
    """A publisher's counters. One thread writes them, and any thread may read them."""

    def __init__(self) -> None:
        self.sent = 0
        self.failures = 0
        self.rejected = 0
        """Number of messages that the receiver rejected permanently."""

        self.lost_records = 0
        self.error: str | None = None
        """The current error, or None if publishing is not known to be failing."""


class DeliveryErrorLog:
    """A recorder that updates a `DeliveryCounters` and logs changes of its error state."""

    def __init__(
        self, name: PartName, counters: DeliveryCounters, logger: logging.Logger
    ) -> None:
        self._name = name
        self._counters = counters
        self._logger = logger
        self._logged_at = 0.0
        self._rejection_logged_at = float("-inf")

    def fail(self, reason: str, consequence: str) -> None:
        """Record a failed attempt. `consequence` describes what happens to the unsent
        data.
        """
        counters = self._counters
        counters.failures += 1
        now = time.monotonic()
        is_new = counters.error is None
        if is_new or (
            reason != counters.error and now >= self._logged_at + LOG_INTERVAL
        ):
            self._logged_at = now
            self._logger.warning(
                "%s: could not publish, %s: %s", self._name, consequence, reason
            )
        counters.error = reason

    def succeed(self, count: int) -> None:
        if not count:
            return  # nothing was delivered, so the receiver may still be failing
        if self._counters.error is not None:
            self._logger.info("%s: publishing works again.", self._name)
        self._counters.error = None
        self._counters.sent += count

    def reject(self, error: PartlyRejected) -> None:
        if error.accepted:
            self.succeed(error.accepted)
        else:
            self._counters.error = str(error)
        self._counters.rejected += error.rejected
        now = time.monotonic()
        if now >= self._rejection_logged_at + LOG_INTERVAL:
            self._rejection_logged_at = now
            self._logger.warning(
                "%s: %s: %d of %d were rejected and will not be resent",
                self._name,
                error,
                error.rejected,
                error.accepted + error.rejected,
            )
