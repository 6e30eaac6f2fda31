"""The progress line is shown only on a terminal and is cleared afterwards."""

import io
import time

import pytest

from regnal.cli import progress
from regnal.cli.progress import format_progress, show_progress
from regnal.cli.terminal import CLEAR_LINE


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_on_a_terminal_a_line_is_drawn_and_cleared(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(progress, "REDRAW_INTERVAL", 0.0)
    stream = Terminal()
    with show_progress(stream) as report_progress:
        report_progress("packing pg1", 0, 4_194_304)
        report_progress("packing pg1", 2_097_152, 4_194_304)
        report_progress("checking pg1", 1_048_576, None)
    drawn = stream.getvalue().split(CLEAR_LINE)
    assert drawn == [
        "",
        f"packing pg1  [{'-' * 30}]    0%  0 MiB",
        f"packing pg1  [{'#' * 15}{'-' * 15}]   50%  2 MiB",
        "checking pg1  1 MiB",
        "",
    ]


def test_redraws_are_rate_limited() -> None:
    stream = Terminal()
    started = time.monotonic()
    with show_progress(stream) as report_progress:
        for number in range(10_000):
            report_progress("reading", number, 10_000)
    intervals = (time.monotonic() - started) / progress.REDRAW_INTERVAL
    assert stream.getvalue().count("reading") <= intervals + 1


def test_nothing_is_written_without_a_terminal() -> None:
    stream = io.StringIO()
    with show_progress(stream) as report_progress:
        report_progress("reading", 1, 2)
    assert stream.getvalue() == ""


def test_line_is_cleared_on_an_exception() -> None:
    stream = Terminal()

    def fail() -> None:
        with show_progress(stream) as report_progress:
            report_progress("reading", 1, 2)
            raise RuntimeError

    with pytest.raises(RuntimeError):
        fail()
    assert stream.getvalue().endswith(CLEAR_LINE)


def test_progress_is_capped_at_100_percent() -> None:
    """A live journal grows while it is read."""
    assert "[" + "#" * 30 + "]  100%" in format_progress("reading", 3, 2)
