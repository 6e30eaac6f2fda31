"""Read the guard's fencing log, and track how much of it the daemon has reported.

The guard appends one line per fencing, independently of the daemon. The daemon keeps
its read offset in a separate file. No line is lost if either process dies; at worst,
one is reported twice.
"""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

from regnal.messages.fencing import GuardFenced

FENCE_LOG_NAME = "guard.jsonl"
"""File name of the fencing log in the journal directory."""

MAX_LOG_SIZE = 1_000_000
"""Size in bytes above which the log is deleted after it has been reported."""


class FenceLog:
    """Reader for the fencing log, with an offset that survives daemon restarts."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._offset_file = path.with_suffix(".told")

    def unreported(self) -> Iterator[GuardFenced]:
        """Yield the unreported fencings. Each is marked as reported after the caller
        has consumed it. Malformed lines are skipped.
        """
        # The usual case must be cheap, because the leader polls several times per second.
        if not os.access(self.path, os.F_OK):
            return
        offset = self._read_offset()
        try:
            with self.path.open("rb") as file:
                if os.fstat(file.fileno()).st_size < offset:
                    offset = 0  # the file was replaced
                file.seek(offset)
                lines = file.read().splitlines(keepends=True)
        except OSError:
            return
        for line in lines:
            if not line.endswith(b"\n"):
                break  # the line is still being written
            fenced = parse_fencing(line)
            if fenced is not None:
                yield fenced
            offset += len(line)
            self._save_offset(offset)
        if offset > MAX_LOG_SIZE:
            with contextlib.suppress(OSError):
                self.path.unlink()
                self._offset_file.unlink()

    def _read_offset(self) -> int:
        """Return the saved read offset in bytes."""
        try:
            return int(self._offset_file.read_text())
        except OSError, ValueError:
            return 0

    def _save_offset(self, offset: int) -> None:
        with contextlib.suppress(OSError):
            self._offset_file.write_text(str(offset))


def parse_fencing(line: bytes) -> GuardFenced | None:
    """Parse a line of the fencing log. Return None if it is malformed."""
    try:
        fields = json.loads(line)
        return GuardFenced(
            postmaster_pid=fields["pid"],
            at=fields["at"],
            late_by=fields["late_by"],
            wall_us=int(fields["wall"] * 1_000_000),
            left=fields["left"],
        )
    except ValueError, KeyError, TypeError:
        return None
