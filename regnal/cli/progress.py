"""A one-line progress display on standard error.

The line is redrawn in place and erased at the end. Nothing is written if the stream is
not a terminal.
"""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

from regnal.cli.terminal import CLEAR_LINE
from regnal.journal.progress import Progress, ignore_progress
from regnal.messages.base import Bytes, Seconds

REDRAW_INTERVAL: Seconds = 0.1

_BAR_WIDTH = 30
"""Width of the progress bar, in characters."""

_MEBIBYTE: Bytes = 1024 * 1024


def format_mebibytes(count: int) -> str:
    return f"{count / _MEBIBYTE:.0f} MiB"


@contextmanager
def show_progress(
    stream: TextIO | None = None, format_count: Callable[[int], str] = format_mebibytes
) -> Iterator[Progress]:
    """Yield a callback that displays progress on `stream`, which defaults to standard
    error.
    """
    output = sys.stderr if stream is None else stream
    if not output.isatty():
        yield ignore_progress
        return
    line = _ProgressLine(output, format_count)
    try:
        yield line.draw
    finally:
        line.clear()


class _ProgressLine:
    """The progress line that is currently displayed on the terminal."""

    def __init__(self, stream: TextIO, format_count: Callable[[int], str]) -> None:
        self._stream = stream
        self._format_count = format_count
        self._what = ""
        self._next_at: Seconds = 0.0

    def draw(self, what: str, done: int, total: int | None) -> None:
        now = time.monotonic()
        if what == self._what and now < self._next_at:
            return
        self._what, self._next_at = what, now + REDRAW_INTERVAL
        self._stream.write(
            f"{CLEAR_LINE}{format_progress(what, done, total, self._format_count)}"
        )
        self._stream.flush()

    def clear(self) -> None:
        if self._what:
            self._stream.write(CLEAR_LINE)
            self._stream.flush()


def format_progress(
    what: str,
    done: int,
    total: int | None,
    format_count: Callable[[int], str] = format_mebibytes,
) -> str:
    """Format a progress line, such as `packing pg1 [####------] 33% 21 MiB`. Without a
    total, the bar is omitted.
    """
    if not total:
        return f"{what}  {format_count(done)}"
    fraction = min(done / total, 1.0)
    filled = round(_BAR_WIDTH * fraction)
    bar = "#" * filled + "-" * (_BAR_WIDTH - filled)
    return f"{what}  [{bar}]  {fraction:4.0%}  {format_count(done)}"
