"""Notice within seconds that the DCS has stopped responding.

A silent DCS looks like an idle one, and a daemon reports it only after `loop_wait` and
`retry_timeout`. The probe's reads keep their usual deadline, because a shorter one would make the
client leave a slow server. The probe only measures how long they have been unanswered.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from math import inf

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

PATIENCE: Seconds = 3.0
"""The time after which a response is overdue. It covers an election within the DCS."""

MIN_INTERVAL: Seconds = 1.5
"""The time for which all clients share a read. An open page asks every 2 s."""

FAILURE_LIFETIME: Seconds = 5.0
"""The time for which a failed read counts. An open page repeats it sooner."""


class DCSProbe:
    """Timed reads of the DCS, one at a time. Any thread may call `is_overdue`."""

    def __init__(self, read: Callable[[], object], clock: Clock) -> None:
        self._read = read
        self._clock = clock
        self._unanswered_since: Instant = inf
        self._counts_until: Instant = -inf
        """The time at which the last read ceases to be evidence."""

        self._started_at: Instant = -inf
        self._thread: threading.Thread | None = None

    def is_overdue(self) -> bool:
        return self._unanswered_since + PATIENCE < self._clock() < self._counts_until

    def read(self) -> None:
        """Read in this thread. The errors propagate."""
        now = self._clock()
        if now >= self._counts_until:
            self._unanswered_since = now
        self._counts_until = inf
        try:
            self._read()
        except BaseException:
            self._counts_until = self._clock() + FAILURE_LIFETIME
            raise
        self._counts_until = -inf

    def start(self) -> None:
        """Read in the background, unless a read is recent or still in progress."""
        now = self._clock()
        is_reading = self._thread is not None and self._thread.is_alive()
        if not is_reading and now >= self._started_at + MIN_INTERVAL:
            self._started_at = now
            self._thread = threading.Thread(
                target=self._read_and_discard, name="dcs-probe", daemon=True
            )
            self._thread.start()

    def _read_and_discard(self) -> None:
        with suppress(DCSUnavailable):
            self.read()
