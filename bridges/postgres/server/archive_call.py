"""One call of `archive_command` that can outlive the operation that started it.

A slow archive looks like a silent one. Killing its command could leave a partial file there,
which the usual commands then refuse to replace.
"""

import contextlib
import fcntl
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path

from regnal.bridges.postgres.errors import Cancelled, OperationError
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.base import Seconds

POLL_INTERVAL: Seconds = 0.01


class ArchiveCall:
    def __init__(self, run: Callable[[CancelToken], int]) -> None:
        """Start `run`, which returns the exit status or raises OperationError."""
        self._result = Future[int]()
        self._cancel = CancelToken()
        threading.Thread(
            target=self._run, args=(run,), name="archive-call", daemon=True
        ).start()

    def ends_within(self, seconds: Seconds, cancel: CancelToken) -> bool:
        """Raises Cancelled, and then ends the command."""
        deadline = time.monotonic() + seconds
        try:
            while not self._result.done() and time.monotonic() < deadline:
                cancel.wait(POLL_INTERVAL)
        except Cancelled:
            self._cancel.cancel("its operation was canceled")
            raise
        return self._result.done()

    def exit_status(self) -> int:
        """Wait for it. Raises OperationError."""
        return self._result.result()

    def continue_for(self, marker: Path) -> None:
        """Let the command finish, and mark the copy of its file as archived if it succeeds.

        Until then, `has_running_call` is true for the marker's directory.
        """
        lock = os.open(marker.parent, os.O_RDONLY | os.O_CLOEXEC)
        fcntl.flock(lock, fcntl.LOCK_SH)

        def finish(result: Future[int]) -> None:
            with contextlib.suppress(OSError):
                if result.exception() is None and result.result() == 0:
                    marker.rename(marker.with_suffix(".done"))
            os.close(lock)

        self._result.add_done_callback(finish)

    def _run(self, run: Callable[[CancelToken], int]) -> None:
        with self._cancel:
            try:
                self._result.set_result(run(self._cancel))
            except (OperationError, Cancelled, OSError) as error:
                self._result.set_exception(error)


def has_running_call(status_directory: Path) -> bool:
    """Raises OSError."""
    lock = os.open(status_directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(lock)
    return False
