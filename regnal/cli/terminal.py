"""Keep control characters in names, tags and error messages away from the terminal.

The commands' standard output and error escape all control characters except newlines and
tabs, also in a pipe, which usually ends at a terminal. The commands' own control sequences
carry a random parameter that no other text can know, and which the streams remove. Bytes are
written unchanged.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO

import click
from click import termui

from regnal.messages.control_characters import escape_controls

_LAYOUT = "\n\t"
_INTRODUCER = "\x1b["
_OWN_INTRODUCER = f"{_INTRODUCER}{int.from_bytes(os.urandom(8))};"

CLEAR_LINE = f"{_OWN_INTRODUCER}G{_OWN_INTRODUCER}K"
CLEAR_SCREEN = f"{_OWN_INTRODUCER}2J{_OWN_INTRODUCER}1;1H"


def styled(text: str, **style: Any) -> str:
    """Return the text in a style of `click.style`, for `click.echo`."""
    start = click.style("", reset=False, **style).replace(_INTRODUCER, _OWN_INTRODUCER)
    return f"{start}{text}{_OWN_INTRODUCER}0m"


@contextmanager
def escaping_output() -> Iterator[None]:
    # On a terminal, `input` does not write its prompt through sys.stdout.
    ask = termui.visible_prompt_func
    termui.visible_prompt_func = lambda text: ask(escape_controls(text, keep=_LAYOUT))
    try:
        with (
            redirect_stdout(sys.stdout and _EscapingStream(sys.stdout)),
            redirect_stderr(sys.stderr and _EscapingStream(sys.stderr)),
        ):
            yield
    finally:
        termui.visible_prompt_func = ask


class _EscapingStream:
    """A text stream that passes only the commands' own control sequences to `stream`."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        parts = text.split(_OWN_INTRODUCER)
        escaped = (escape_controls(part, keep=_LAYOUT) for part in parts)
        self._stream.write(_INTRODUCER.join(escaped))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
