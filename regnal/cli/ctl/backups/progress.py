"""Show the progress of a long step: a bar on a terminal, and an occasional line elsewhere."""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import click

from regnal.bridges.postgres.restore.progress import STALL_TIME
from regnal.cli.terminal import CLEAR_LINE
from regnal.messages.base import Bytes, Seconds

BAR_INTERVAL: Seconds = 1.0
LINE_INTERVAL: Seconds = 30.0
BAR_WIDTH = 20
MEASURING_SHARE = 0.1
"""The largest share of the time that is spent on measuring, which can visit many files."""


@contextmanager
def showing_progress(
    measure: Callable[[], Bytes], total: Bytes, *, is_upper_bound: bool = False
) -> Iterator[None]:
    """Show how many of `total` bytes are done while the context is active.

    `total` is 0 if it is unknown. `measure` is called in another thread, and may raise OSError.
    """
    is_terminal, finished = sys.stdout.isatty(), threading.Event()
    interval = BAR_INTERVAL if is_terminal else LINE_INTERVAL

    def show() -> None:
        started, pause = time.monotonic(), interval
        with suppress(OSError):  # The step itself reports what is wrong.
            initial = done = measure()
            advanced_at = started
            while not finished.wait(pause):
                before = time.monotonic()
                previous, done = done, measure()
                advanced_at = advanced_at if done == previous else before
                pause = max(interval, (time.monotonic() - before) / MEASURING_SHARE)
                rate = (done - initial) / (before - started)
                stalled = before - advanced_at
                text = describe_progress(
                    done,
                    total,
                    rate * (stalled < STALL_TIME),
                    is_upper_bound=is_upper_bound,
                )
                if stalled >= STALL_TIME:
                    text += f", no progress for {stalled:.0f} s"
                if is_terminal:
                    click.echo(
                        f"{CLEAR_LINE}  {format_bar(done, total)}{text}",
                        nl=False,
                        color=True,
                    )
                else:
                    click.echo(f"  {text}")

    thread = threading.Thread(target=show, name="progress", daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()
        if is_terminal:
            click.echo(CLEAR_LINE, nl=False, color=True)


def describe_progress(
    done: Bytes, total: Bytes, rate: float, *, is_upper_bound: bool = False
) -> str:
    """Describe a step that advances by `rate` bytes per second."""
    if done >= total:  # The total is unknown, or was too low.
        return f"{done >> 20} MB"
    bound = "at most " if is_upper_bound else ""
    text = f"{done >> 20} of {bound}{total >> 20} MB"
    if rate <= 0:
        return text
    left = (total - done) / rate
    duration = f"{left / 60:.0f} min" if left >= 120 else f"{left:.0f} s"
    return f"{text}, {'up to' if is_upper_bound else 'about'} {duration} left"


def format_bar(done: Bytes, total: Bytes) -> str:
    if done >= total:
        return ""
    return f"[{'#' * (BAR_WIDTH * done // total):{BAR_WIDTH}}] "
