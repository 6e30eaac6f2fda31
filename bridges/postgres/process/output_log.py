"""Log the output of a program or script while it runs.

A clone or a recovery can take hours. If it hangs, its output so far usually shows why.
"""

import logging

MAX_LINES = 1000
"""Maximum number of lines logged per run, so that a verbose script cannot fill the
disk.
"""

MAX_LINE_LENGTH = 1000
"""Maximum number of characters logged per line."""

logger = logging.getLogger(__name__)


class OutputLog:
    """Logger for the output lines of one program run."""

    def __init__(self, program: str) -> None:
        self._program = program
        self._count = 0

    def read(self, line: str) -> None:
        self._count += 1
        if self._count <= MAX_LINES:
            text = line.rstrip().removeprefix(f"{self._program}: ")
            logger.info("%s: %s", self._program, text[:MAX_LINE_LENGTH])
        elif self._count == MAX_LINES + 1:
            logger.info("Further output of %s is not logged.", self._program)
