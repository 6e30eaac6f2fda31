"""The disk of a Raft node, which may be full, or never answer.

A thread of its own does the writing, one piece after the other, so that the node can stop
waiting for it.  A write that was given up still happens: whatever the node does with its
files afterwards comes behind it.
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
from typing import ParamSpec, TypeVar

from regnal.messages.base import Bytes, Seconds

ROOM: Bytes = 1 << 20
"""What must fit on the disk before a node relies on it again: the log and a dump of a
cluster's keys take some hundred kilobytes."""

P = ParamSpec("P")
T = TypeVar("T")


class DiskFailed(Exception):
    """The files cannot be written: what was to be remembered is not.

    The node must forget what it has in memory, and say nothing that rests on it.
    """


class DiskHangs(DiskFailed):
    """Nobody knows whether it will be remembered."""


class Disk:
    """Belongs to the thread that has entered it."""

    def __init__(self) -> None:
        self.patience: Seconds | None = None
        """For one piece of work; None: it is waited for however long it takes."""

        self._failure: DiskFailed | None = None
        self._waiting: queue.SimpleQueue[Callable[[], None] | None] = (
            queue.SimpleQueue()
        )

    def __enter__(self) -> "Disk":
        # In this order: some Pythons hand the context on, and the thread would wait for itself.
        threading.Thread(target=self._work, name="raft-disk", daemon=True).start()
        self._entered = _disk.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        _disk.reset(self._entered)
        self._waiting.put(None)

    def begin(self, work: Callable[[], T]) -> Future[T]:
        """Nobody has to wait for it."""
        result: Future[T] = Future()

        def do() -> None:
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001 - for whoever waits
                result.set_exception(error)

        self._waiting.put(do)
        return result

    def do(self, work: Callable[[], T]) -> T:
        """Raises DiskFailed."""
        self.require_no_failure()
        try:
            return self.begin(work).result(self.patience)
        except TimeoutError:
            self._failure = DiskHangs(f"no answer within {self.patience} s")
        except DiskFailed as failure:
            self._failure = failure
        raise self._failure

    def require_no_failure(self) -> None:
        """Raises DiskFailed again: pysyncobj swallows some errors, and would go on."""
        if self._failure is not None:
            raise self._failure

    def begin_anew(self) -> None:
        """The node has forgotten what it had in memory."""
        self.patience = self._failure = None

    def _work(self) -> None:
        while (do := self._waiting.get()) is not None:
            do()


_disk: ContextVar[Disk | None] = ContextVar("disk", default=None)
"""pysyncobj makes journal and dumps itself, so they cannot be handed their disk."""


def on_the_disk(work: Callable[P, T]) -> Callable[P, T]:
    """Has the disk of the calling node do all of `work`.  It raises DiskFailed."""

    @functools.wraps(work)
    def hand_over(*arguments: P.args, **named: P.kwargs) -> T:
        def attempt() -> T:
            with _failing_as_disk():
                return work(*arguments, **named)

        disk = _disk.get()
        return attempt() if disk is None else disk.do(attempt)

    return hand_over


def close_when_written(descriptor: int) -> None:
    """A write that was given up still needs it."""
    disk = _disk.get()
    if disk is None:
        os.close(descriptor)
    else:
        disk.begin(lambda: os.close(descriptor))


def replace_for_good(new: str | Path, old: str | Path) -> None:
    """After a power failure there is one or the other, whole."""
    _force(new)
    Path(new).replace(old)
    _force(Path(old).parent)


def has_room(folder: Path) -> bool:
    """Whether files can be written there again."""
    try:
        with tempfile.TemporaryFile(dir=folder) as probe:
            probe.write(bytes(ROOM))
            probe.flush()
            os.fsync(probe.fileno())
    except OSError:
        return False
    return True


def remove_halves(folder: Path, address: str) -> None:
    """Files of the node that were not written to their end: they take the room."""
    with contextlib.suppress(OSError):  # nor can it be had back, then
        for half in folder.glob(f"{address}.*.tmp"):
            half.unlink(missing_ok=True)


@contextlib.contextmanager
def _failing_as_disk() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise DiskFailed(error.strerror or str(error)) from error


def _force(path: str | Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
