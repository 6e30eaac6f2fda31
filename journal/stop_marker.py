"""Mark a journal that lacks its latest records, because the disk did not take them.

The marker is an empty file, which needs no space. It tells a reader that the journal's end is
not the end of the events, and tells the next daemon that records were lost with its predecessor.
"""

import contextlib
import os
from pathlib import Path

STOP_MARKER = "stopped"


def is_marked_stopped(directory: Path) -> bool:
    return os.path.lexists(directory / STOP_MARKER)


def mark_stopped(directory: Path, *, is_stopped: bool = True) -> None:
    """Create or remove the marker, unless the disk rejects that too."""
    with contextlib.suppress(OSError):
        if is_stopped:
            (directory / STOP_MARKER).touch(mode=0o600)
        else:
            (directory / STOP_MARKER).unlink()
