"""Disk access for a Raft node, which must cope with a full or hanging disk.

A dedicated thread performs the writes in order, so that the node can stop waiting for
one. A write that timed out is still performed, and all later file operations are queued
behind it.
"""

import contextlib
import functools
import os
import queue
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from pathlib import Path
from typing import IO

from regnal.messages.base import Bytes, Seconds

MIN_FREE_SPACE: Bytes = 1 << 20
"""Free space required before a node uses its disk again. The log and a dump of a
cluster's keys take a few hundred kilobytes.
"""


class DiskFailed(Exception):
    """The node's files could not be written.

    The node must discard its in-memory state and send nothing that depends on it.
    """


class DiskHangs(DiskFailed):
    """A write timed out, so it is unknown whether the data will be persisted."""


class DiskWorker:
    """The queue of a node's disk operations. Only the thread that entered this context
    manager may use it.
    """

    def __init__(self) -> None:
        self.timeout: Seconds | None = None
        """Timeout for one operation, or None to wait indefinitely."""

        self._failure: DiskFailed | None = None
        self._waiting: queue.SimpleQueue[Callable[[], None] | None] = (
            queue.SimpleQueue()
        )

    def __enter__(self) -> DiskWorker:
        # Start the thread first. In some Python versions it inherits the context and
        # would wait for itself.
        threading.Thread(target=self._work, name="raft-disk", daemon=True).start()
        self._entered = _disk.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _disk.reset(self._entered)
        self._waiting.put(None)

    def submit[T](self, work: Callable[[], T]) -> Future[T]:
        """Queue `work` without waiting for it."""
        result: Future[T] = Future()

        def task() -> None:
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001 - passed to the waiting thread
                result.set_exception(error)

        self._waiting.put(task)
        return result

    def run[T](self, work: Callable[[], T]) -> T:
        """Run `work` on the disk thread and return its result. Raise DiskFailed on
        failure or timeout.
        """
        self.require_no_failure()
        try:
            return self.submit(work).result(self.timeout)
        except TimeoutError:
            self._failure = DiskHangs(
                f"the disk did not respond within {self.timeout} s"
            )
        except DiskFailed as failure:
            self._failure = failure
        raise self._failure

    def require_no_failure(self) -> None:
        """Raise any earlier DiskFailed again, because pysyncobj swallows some errors
        and would continue.
        """
        if self._failure is not None:
            raise self._failure

    def reset(self) -> None:
        """Clear the failure and the timeout after the node has discarded its in-memory
        state.
        """
        self.timeout = self._failure = None

    def _work(self) -> None:
        while (task := self._waiting.get()) is not None:
            task()


_disk: ContextVar[DiskWorker | None] = ContextVar("disk", default=None)
"""The current node's disk. pysyncobj creates the journal and serializer itself, so the
disk cannot be passed to them.
"""


def on_disk_thread[**P, T](work: Callable[P, T]) -> Callable[P, T]:
    """Decorate `work` to run on the calling node's disk thread and to raise DiskFailed
    on I/O errors.
    """

    @functools.wraps(work)
    def wrapper(*arguments: P.args, **named: P.kwargs) -> T:
        def attempt() -> T:
            with _convert_os_error():
                return work(*arguments, **named)

        disk = _disk.get()
        return attempt() if disk is None else disk.run(attempt)

    return wrapper


def close_when_written(descriptor: int) -> None:
    """Close `descriptor` after the queued operations, because a timed-out write may
    still need it.
    """
    disk = _disk.get()
    if disk is None:
        os.close(descriptor)
    else:
        disk.submit(lambda: os.close(descriptor))


def open_private(path: str | Path, mode: str) -> IO[bytes]:
    """Open a binary file, which only its owner can read if it is new. A snapshot contains the
    dynamic configuration, with any secrets in it.
    """
    return open(path, mode, opener=functools.partial(os.open, mode=0o600))


def write_durably(path: Path, content: bytes) -> None:
    """Replace the file's content atomically and durably."""
    temporary = path.with_name(f"{path.name}.tmp")
    with open_private(temporary, "wb") as file:
        file.write(content)
    replace_durably(temporary, path)


def replace_durably(new: str | Path, old: str | Path) -> None:
    """Replace `old` with `new` atomically and durably, so that a power failure leaves
    one of them intact.
    """
    _fsync(new)
    Path(new).replace(old)
    _fsync(Path(old).parent)


def has_free_space(folder: Path) -> bool:
    """Return True if a test file of `MIN_FREE_SPACE` bytes can be written to `folder`."""
    try:
        with tempfile.TemporaryFile(dir=folder) as probe:
            probe.write(bytes(MIN_FREE_SPACE))
            probe.flush()
            os.fsync(probe.fileno())
    except OSError:
        return False
    return True


def remove_partial_files(folder: Path, address: str) -> None:
    """Delete the node's partially written files to free their space."""
    with contextlib.suppress(OSError):  # best effort
        for path in folder.glob(f"{address}.*.tmp"):
            path.unlink(missing_ok=True)


@contextlib.contextmanager
def _convert_os_error() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise DiskFailed(error.strerror or str(error)) from error


def _fsync(path: str | Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
