"""Measure the progress of a restore, and pass it to the caller."""

import os
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Protocol

from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.messages.base import Bytes
from regnal.messages.frozen import frozen

STALL_TIME = 15.0
"""Seconds without progress after which no estimate is shown."""


Notify = Callable[[str], None]
"""Callback for a line of progress or a warning."""


class Tracker(Protocol):
    def __call__(
        self,
        measure: Callable[[], Bytes],
        total: Bytes,
        *,
        is_upper_bound: bool = False,
    ) -> AbstractContextManager[None]:
        """Follow how many of `total` bytes are done while the context is active."""
        ...


@frozen
class Reporter:
    """The callbacks through which a restore addresses its user."""

    notify: Notify
    track: Tracker
    command: Callable[..., str]
    """Return the command line that runs regnalctl with these arguments, for a remedy."""


def size_of(directories: Iterable[Path]) -> Bytes:
    """Return the size of the files in the directories, which may be changing. Links inside
    them are not followed.
    """
    total = 0
    for top in directories:
        for directory, _, files in os.walk(top):
            for file in files:
                with suppress(FileNotFoundError):
                    total += Path(directory, file).lstat().st_size
    return total


def last_wal_arrival(data: Path) -> float:
    """Return the time at which a file last arrived in the WAL directory of `data`.

    The directory's own time is useless, because some restore commands create RECOVERYXLOG in
    every failed attempt.
    """
    latest = 0.0
    for path in wal_directory(data).glob("[0-9A-F]*"):
        with suppress(FileNotFoundError):
            latest = max(latest, path.stat().st_ctime)
    return latest
