"""Keep long computations for clients from delaying the daemon's own threads.

All threads share the interpreter lock, and a thread's priority does not affect who gets
it. A paced thread therefore pauses after each slice of work. The pauses of all such
threads are taken one after another, so that their total share does not grow with their
number.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator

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


def paced[T](
    items: Iterable[T],
    cpu_time: Callable[[], Seconds] = time.thread_time,
    sleep: Callable[[Seconds], None] = time.sleep,
) -> Iterator[T]:
    """Yield the items, with pauses for the time that it takes to produce and to consume them."""
    paused_at = cpu_time()
    for item in items:
        yield item
        worked = cpu_time() - paused_at
        if worked >= SLICE:
            with _PAUSING:
                sleep(min(PAUSE_FACTOR * worked, MAXIMUM_PAUSE))
            paused_at = cpu_time()
