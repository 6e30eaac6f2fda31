"""Priorities for lines on standard error, if journald reads it. See sd-daemon(3)."""

import logging
import os
import sys

from regnal.messages.control_characters import escape_controls

_PRIORITIES = (
    (logging.CRITICAL, 2),
    (logging.ERROR, 3),
    (logging.WARNING, 4),
    (logging.INFO, 6),
)
_DEBUG_PRIORITY = 7


def with_priority(text: str, level: int) -> str:
    """Return `text` as it must be written to standard error. Each line gets the prefix,
    because journald stores each as a separate entry.
    """
    if not _is_stderr_the_journal():
        return text
    priority = next(
        (number for least, number in _PRIORITIES if level >= least), _DEBUG_PRIORITY
    )
    return "\n".join(f"<{priority}>{line}" for line in text.split("\n"))


def print_error(text: str) -> None:
    """Write the error that ends a service to standard error, bypassing the log."""
    text = escape_controls(text, keep="\n")
    sys.stderr.write(with_priority(text, logging.ERROR) + "\n")
    sys.stderr.flush()


def _is_stderr_the_journal() -> bool:
    """The variable alone is no proof, because a redirected child process inherits it."""
    stream = os.environ.get("JOURNAL_STREAM")
    if stream is None:
        return False
    try:
        status = os.fstat(sys.stderr.fileno())
    except OSError, ValueError:
        return False
    return stream == f"{status.st_dev}:{status.st_ino}"
