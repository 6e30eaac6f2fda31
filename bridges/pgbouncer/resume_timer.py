"""A helper process that resumes paused PgBouncer clients after a timeout, and restores
`server_login_retry`, even if the agent (`regnal pooler`) has died.

    python -m regnal.bridges.pgbouncer.resume_timer

The environment variable REGNAL_POOLER_CONSOLE has the connection string of the console.
It can contain a password, and every user of the host can read the arguments of a
process.

Each input line is a JSON list with a timeout in seconds followed by the paused
databases, or `[]` if none are paused. If no further line arrives before the timeout,
the databases are resumed.

A line can also be an object such as `{"login_retry": "15"}`. It has the configured
`server_login_retry` while the agent has set it to zero, and otherwise null. If the input is
closed meanwhile, that value is restored.
"""

import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from regnal.bridges.pgbouncer.console import Console, ConsoleFailed
from regnal.messages.base import Seconds

RETRY_DELAY: Seconds = 0.5
"""Delay between attempts to use the console, in case PgBouncer is restarting."""

MAX_ATTEMPTS = 20

IMMEDIATE_RETRY_PERIOD: Seconds = 2.0
"""Minimum time for which `server_login_retry` stays zero."""

CONSOLE_VARIABLE = "REGNAL_POOLER_CONSOLE"


class ResumeTimer:
    """The handle through which `regnal pooler` controls the helper process that resumes
    paused clients.
    """

    def __init__(self, console: str) -> None:
        self._console = console
        self._process = self._spawn()
        self._is_scheduled = False
        self._login_retry: str | None = None

    def schedule(self, seconds: Seconds, databases: tuple[str, ...]) -> None:
        """Schedule the databases to be resumed after `seconds`. Call this before
        pausing them. Raises OSError if the helper process is unavailable.
        """
        self._is_scheduled = True
        self._send([seconds, *databases])

    def cancel(self) -> None:
        """Cancel the timeout, because the databases have been resumed."""
        self._is_scheduled = False
        self._send([])

    def protect_login_retry(self, value: str | None) -> None:
        """Have `server_login_retry` set to `value` if this process exits; None cancels that.
        Call this before overriding it. Raises OSError if the helper process is unavailable.
        """
        self._login_retry = value
        self._send({"login_retry": value})

    def close(self) -> None:
        """Close the helper's input. It keeps running only if it has something to undo."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        if not self._is_scheduled and self._login_retry is None:
            self._process.kill()
            self._process.wait()

    def _spawn(self) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [sys.executable, "-m", __name__],
            env={**os.environ, CONSOLE_VARIABLE: self._console},
            stdin=subprocess.PIPE,
            start_new_session=True,  # survive signals to the agent's process group
        )

    def _send(self, message: list[Any] | dict[str, Any]) -> None:
        if self._process.poll() is not None:
            self._process = self._spawn()
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps(message).encode() + b"\n")
        self._process.stdin.flush()


def run_timer(console: Console, source: int) -> None:
    """Run the helper's main loop until `source` is closed and nothing is left to undo."""
    paused: list[str] = []
    login_retry: str | None = None
    until, partial_line, is_open = 0.0, b"", True
    while is_open or paused:
        poll = select.poll()
        if is_open:
            poll.register(source, select.POLLIN)
        if poll.poll(max(0.0, until - time.monotonic()) * 1000 if paused else None):
            found = os.read(source, 65536)
            is_open = bool(found)
            *lines, partial_line = (partial_line + found).split(b"\n")
            for message in map(json.loads, lines):
                if isinstance(message, dict):
                    login_retry = message["login_retry"]
                else:
                    seconds, *paused = message or [0.0]
                    until = time.monotonic() + seconds
        elif paused:
            _retry(partial(console.resume, paused))
            paused = []
    if login_retry is not None:
        time.sleep(IMMEDIATE_RETRY_PERIOD)
        _retry(partial(_restore_login_retry, console, login_retry))


def _restore_login_retry(console: Console, value: str) -> None:
    if console.login_retry() == "0":  # Otherwise PgBouncer has been reloaded since.
        console.set_login_retry(value)


def _retry(action: Callable[[], None]) -> None:
    for _ in range(MAX_ATTEMPTS):
        try:
            action()
        except ConsoleFailed:
            time.sleep(RETRY_DELAY)
        else:
            return


if __name__ == "__main__":
    run_timer(Console(os.environ[CONSOLE_VARIABLE]), sys.stdin.fileno())
