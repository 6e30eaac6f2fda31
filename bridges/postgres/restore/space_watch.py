"""Stop a backup tool before it fills a volume of the running cluster.

The check before a restore is not sufficient: the size of a backup can be unknown, and the
cluster and the tool's temporary files also take space.
"""

import os
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.postgres.restore.errors import (
    VolumeFull,
)
from regnal.messages.base import Seconds

CHECK_INTERVAL: Seconds = 0.1

EXIT_TIMEOUT: Seconds = 1.0
"""Time that a tool is given to exit by itself after its copying processes were killed."""


@contextmanager
def stopping_tool_if_full(
    directories: Sequence[Path], refuse_if_full: Callable[[], None]
) -> Iterator[None]:
    """Kill the tool that the block runs once `refuse_if_full` raises VolumeFull,
    and raise that exception. `directories` are the restore's own, which the tool fills.
    """
    unrelated = set(psutil.Process().children())
    finished, refusals = threading.Event(), list[VolumeFull]()

    def watch() -> None:
        while not refusals and not finished.wait(CHECK_INTERVAL):
            try:
                refuse_if_full()
            except VolumeFull as refusal:
                refusals.append(refusal)
            except OSError:  # The tool itself reports an unusable directory.
                continue
        give_up_at = time.monotonic() + EXIT_TIMEOUT
        while not finished.is_set():
            # Killing an ssh client would not stop a tool on another host, but a failed
            # copy does. Local programs are therefore killed only if they keep running.
            _kill(_writers(directories))
            if time.monotonic() >= give_up_at:
                _kill(_descendants(unrelated))
            finished.wait(CHECK_INTERVAL)

    thread = threading.Thread(target=watch, name="space", daemon=True)
    thread.start()
    try:
        yield
    except BackupToolFailed:
        if not refusals:
            raise
    finally:
        finished.set()
        thread.join()
    if refusals:
        raise refusals[0]


def _writers(directories: Sequence[Path]) -> Iterator[psutil.Process]:
    """Yield the other processes that have a file in the directories open for writing."""
    resolved = [one.resolve() for one in directories]
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if process.pid != os.getpid() and any(
                file.mode != "r"
                and any(map(Path(file.path).is_relative_to, resolved))
                and _has_open(process, file.fd, file.path)
                for file in process.open_files()
            ):
                yield process


def _has_open(process: psutil.Process, descriptor: int, path: str) -> bool:
    """Return True if the process's file descriptor refers to the file at `path`.

    In another mount namespace, such as a container's, the same path can name another file.
    """
    try:
        return Path(f"/proc/{process.pid}/fd/{descriptor}").samefile(path)
    except OSError:
        return False


def _descendants(unrelated: Collection[psutil.Process]) -> Iterator[psutil.Process]:
    """Yield the children of this process that are not `unrelated`, and their descendants."""
    for child in psutil.Process().children():
        if child not in unrelated:
            with suppress(psutil.Error):
                yield from (child, *child.children(recursive=True))


def _kill(processes: Iterable[psutil.Process]) -> None:
    for process in processes:
        with suppress(psutil.Error):
            process.kill()
