"""Keep long computations for clients from delaying the daemon's own threads.

All threads share the interpreter lock, and a thread's priority does not affect who gets
it. A paced thread therefore pauses after each slice of work. The pauses of all such
threads are taken one after another, so that their total share does not grow with their
number.
"""

import threading
import time
from collections.abc import Callable

from regnal.messages.base import Seconds

SLICE: Seconds = 0.002
"""CPU time after which a thread pauses."""

PAUSE_FACTOR = 2
"""Length of a pause relative to the work before it. One thread gets at most a third of the
time, and all of them together half.
"""

MAXIMUM_PAUSE: Seconds = 0.1
"""Limit on one pause, for which the other paced threads may have to wait."""

_PAUSING = threading.Lock()


class Pace:
    """The pace of the thread that creates it."""

    def __init__(
        self,
        cpu_time: Callable[[], Seconds] = time.thread_time,
        sleep: Callable[[Seconds], None] = time.sleep,
    ) -> None:
        self._cpu_time = cpu_time
        self._sleep = sleep
        self._paused_at = cpu_time()

    def pause_if_due(self) -> None:
        """Call this after each small step of the work."""
        worked = self._cpu_time() - self._paused_at
        if worked >= SLICE:
            with _PAUSING:
                self._sleep(min(PAUSE_FACTOR * worked, MAXIMUM_PAUSE))
            self._paused_at = self._cpu_time()
