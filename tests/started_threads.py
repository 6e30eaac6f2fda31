"""Track the threads that a test starts.

Comparing `threading.enumerate()` before and after would also count the threads that a
shared server's client, or a client of an earlier test, starts meanwhile.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from unittest import mock


@contextmanager
def started_threads() -> Iterator[Callable[[], set[str]]]:
    """Yield a function that returns the names of the running threads that the block has
    started, directly or through such a thread.
    """
    caller, start = threading.current_thread(), threading.Thread.start
    started: list[threading.Thread] = []

    def start_and_record(thread: threading.Thread) -> None:
        if threading.current_thread() in (caller, *started):
            started.append(thread)
        start(thread)

    with mock.patch.object(threading.Thread, "start", start_and_record):
        yield lambda: {thread.name for thread in started if thread.is_alive()}
