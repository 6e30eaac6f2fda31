"""A lock file that keeps two commands on this host from using the same directory."""

import fcntl
import os
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.workspace import make_directory


class Lock(NamedTuple):
    file: Path
    """The lock file, which the holder deletes when it has finished."""

    descriptor: int
    existed: bool
    """True if the previous holder did not finish."""


def lock_directory(folder: Path, stack: ExitStack, conflict: str) -> Lock:
    """Lock `folder`, which need not exist, until `stack` closes.

    Raises RestoreError, with the message `conflict` if another process has the lock.
    """
    file = folder.with_name(f"{folder.name}.lock")
    try:
        make_directory(file.parent)
        return _lock(file, stack)
    except BlockingIOError:
        raise RestoreError(conflict) from None
    except OSError as error:
        raise RestoreError(f"Could not lock {file}: {error}") from error


def _lock(file: Path, stack: ExitStack) -> Lock:
    try:
        descriptor = os.open(file, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        existed = False
    except FileExistsError:
        descriptor = os.open(file, os.O_RDWR | os.O_NOFOLLOW)
        existed = True
    stack.callback(os.close, descriptor)
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    if not os.fstat(descriptor).st_nlink:  # The previous holder has just finished.
        return _lock(file, stack)
    if not existed and os.geteuid() == 0:
        # The next command may run as the directory's owner.
        owner = file.parent.stat()
        os.fchown(descriptor, owner.st_uid, owner.st_gid)
    return Lock(file, descriptor, existed)
