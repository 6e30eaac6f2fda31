"""Recognize options whose value is a shell command, and the parts of it that are safe to show.

Any argument of a command can be a secret, so nothing is shown except the program and
PostgreSQL's placeholders.
"""

import re

COMMAND_PARAMETER = r"\w+_command"
"""Pattern for the names of PostgreSQL's parameters that hold a command."""

COMMAND_SECTION = rf"callbacks|commands|{COMMAND_PARAMETER}"
"""Pattern for the names of objects in which every string is a command. Under the name of a
parameter, such an object has the old and the new value.
"""

_COMMAND_OPTION = re.compile(
    rf"{COMMAND_PARAMETER}|command|pre_promote|before_stop|post_init|post_bootstrap",
    re.IGNORECASE,
)

_PROGRAM = re.compile(
    r"\s*(?:\w+=[\w./:+*-]*[ \t]+)*(?P<program>[\w./+-]+)(?:\s|\Z)", re.ASCII
)
"""Pattern for the program, after any variable assignments that need no shell to parse."""

_PLACEHOLDER = re.compile(r"%[fpr](?!\w)")
_SAFE_WORD = re.compile(r"%[fpr]|\*\*\*(?:[0-9a-f]{8})?")


def is_command_option(name: str) -> bool:
    """Return True if a string under this name is a shell command."""
    return _COMMAND_OPTION.fullmatch(name) is not None


def safe_parts(command: str) -> tuple[list[str], list[str]] | None:
    """Return the words to show before and after a mask, or None if the command consists only of
    a program, placeholders and masks.
    """
    found = _PROGRAM.match(command)
    program = [found["program"]] if found else []
    words = command.split()
    arguments = words[1:] if words[:1] == program else words
    if all(_SAFE_WORD.fullmatch(word) for word in arguments):
        return None
    return program, list(dict.fromkeys(_PLACEHOLDER.findall(command)))
