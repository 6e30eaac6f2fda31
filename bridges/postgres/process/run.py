"""Run a program in its own session, with a clean environment and immediate
cancellation.

PostgreSQL's tools, the administrator's scripts and the server itself are all started
through this module.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

from regnal.bridges.host.pidfd import open_process
from regnal.bridges.postgres.errors import (
    MissingBinary,
    ProgramNotStarted,
    ProgramTimeout,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.cancellation import CancelToken as CancelToken
from regnal.bridges.postgres.process.versions import bin_dir_of
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

OUTPUT_LIMIT = 1 << 20
"""Number of trailing bytes kept of each output stream, so that a verbose tool cannot
exhaust memory.
"""

FORBIDDEN_PREFIXES = ("PATRONI_", "REGNAL_", "KUBERNETES_")
"""Prefixes of environment variables that children do not inherit. They can hold
passwords and tokens, which SQL could read from the server's environment.
"""

FORBIDDEN_NAMES = frozenset({"NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"})
"""The service manager's variables. A child could use them to send notifications on
behalf of the daemon.
"""

OnOutput = Callable[[str], None]
"""Callback for each line of standard output and standard error. A carriage return also
ends a line, because progress bars use it.
"""


@frozen
class ProgramResult:
    exit_status: int
    """Exit status, or the negated signal number if a signal terminated the program."""

    stdout: str
    stderr: str

    @property
    def output(self) -> str:
        """Return standard output and standard error combined, for error reports."""
        return "\n".join(filter(None, (self.stdout.strip(), self.stderr.strip())))


def run_program(
    argv: Sequence[str | Path],
    *,
    cancel: CancelToken,
    timeout: Seconds | None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    on_output: OnOutput | None = None,
    stdin: int = subprocess.DEVNULL,
    kill_group_on_failure: bool = False,
    output_limit: int = OUTPUT_LIMIT,
) -> ProgramResult:
    """Run a program to completion, and return its exit status and output.

    `env` is added to the cleaned environment. Raises ProgramNotStarted, or raises
    Cancelled or ProgramTimeout after killing the program's whole process group.
    `kill_group_on_failure` also kills the children that a failed program has left, such as the
    WAL streamer of a killed `pg_basebackup`.
    """
    cancel.raise_if_cancelled()
    process = spawn(argv, env=env, cwd=cwd, stdin=stdin, pipes=True)
    assert process.stdout is not None
    assert process.stderr is not None
    collector = _Collector(process.stdout, process.stderr, on_output, output_limit)
    deadline = None if timeout is None else time.monotonic() + timeout
    try:
        with pidfd(process.pid) as exited:
            if not collector.collect(exited, cancel, deadline):
                assert timeout is not None
                kill_group(process.pid)
                process.wait()
                raise ProgramTimeout(
                    Path(argv[0]).name, timeout, collector.result(0).output
                )
        if process.wait() != 0 and kill_group_on_failure:
            kill_group(process.pid)
        return collector.result(process.returncode)
    finally:
        if process.poll() is None:
            kill_group(process.pid)
            process.wait()
        process.stdout.close()
        process.stderr.close()


def spawn(
    argv: Sequence[str | Path],
    *,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    stdin: int = subprocess.DEVNULL,
    pipes: bool = False,
) -> subprocess.Popen[bytes]:
    """Start a program as the leader of a new session and process group.

    Without `pipes`, it inherits the daemon's standard output and standard error. Raises
    ProgramNotStarted.
    """
    output = subprocess.PIPE if pipes else None
    try:
        return subprocess.Popen(
            [str(argument) for argument in argv],
            stdin=stdin,
            stdout=output,
            stderr=output,
            cwd=cwd or working_directory(),
            env={**clean_environment(), **(env or {})},
            start_new_session=True,
        )
    except OSError as error:
        text = error.strerror or str(error)
        raise ProgramNotStarted(str(argv[0]), text) from error


def find_binary(options: PostgresOptions, name: str) -> Path:
    """Return the path of the PostgreSQL program `name`. Raises MissingBinary."""
    actual, directory = options.bin_names.get(name, name), bin_dir_of(options)
    found = shutil.which(actual, path=directory)
    if found is None:
        raise MissingBinary(actual, str(directory or "PATH"))
    return Path(found)


def clean_environment() -> dict[str, str]:
    """Return the daemon's environment without the variables that the server must not
    see (PG-09).

    The directory of the Python interpreter is appended to PATH. The configuration may
    call programs installed there by name, and a service's PATH does not include the
    virtual environment.
    """
    clean = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(FORBIDDEN_PREFIXES) and name not in FORBIDDEN_NAMES
    }
    path = clean.get("PATH", os.defpath).split(os.pathsep)
    interpreter_directory = str(Path(sys.executable).parent)
    clean["PATH"] = os.pathsep.join(
        path if interpreter_directory in path else [*path, interpreter_directory]
    )
    return clean


def working_directory() -> Path:
    """Return the daemon's working directory, or "/" if it was removed or is
    inaccessible.

    For example, `runuser` leaves the PostgreSQL user in root's home directory (PG-28).
    """
    try:
        directory = Path.cwd()
    except OSError:
        return Path("/")
    return directory if os.access(directory, os.X_OK) else Path("/")


@contextlib.contextmanager
def pidfd(pid: int) -> Iterator[int]:
    """Yield a file descriptor that becomes readable when the process exits."""
    descriptor = open_process(pid)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def kill_group(leader: int) -> None:
    """Send SIGKILL to a process group. It is not an error if the group no longer
    exists.
    """
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(leader, signal.SIGKILL)


class _Collector:
    """Reader that collects both output streams of a program until it exits."""

    def __init__(
        self,
        stdout: IO[bytes],
        stderr: IO[bytes],
        on_output: OnOutput | None,
        limit: int,
    ) -> None:
        self._streams = {
            stream.fileno(): _Tail(on_output, limit) for stream in (stdout, stderr)
        }
        self._open = set(self._streams)
        for descriptor in self._open:
            os.set_blocking(descriptor, False)

    def collect(
        self, exited: int, cancel: CancelToken, deadline: Seconds | None
    ) -> bool:
        """Read until the program exits. Return False if the deadline passes first."""
        while True:
            remaining = 3600.0 if deadline is None else deadline - time.monotonic()
            if remaining <= 0:
                return False
            ready = cancel.wait(remaining, exited, *sorted(self._open))
            for descriptor in self._open & set(ready):
                self._read(descriptor)
            if exited in ready:
                # Do not wait for EOF: surviving children can hold the pipes open
                # indefinitely.
                for descriptor in tuple(self._open):
                    self._read(descriptor)
                return True

    def result(self, exit_status: int) -> ProgramResult:
        for tail in self._streams.values():
            tail.flush()
        stdout, stderr = (tail.text() for tail in self._streams.values())
        return ProgramResult(exit_status, stdout, stderr)

    def _read(self, descriptor: int) -> None:
        with contextlib.suppress(BlockingIOError):
            while chunk := os.read(descriptor, 65536):
                self._streams[descriptor].add(chunk)
            self._open.discard(descriptor)


class _Tail:
    """Buffer that keeps the end of a stream and passes each line to a callback."""

    def __init__(self, on_output: OnOutput | None, limit: int) -> None:
        self._limit = limit
        self._on_output = on_output
        self._buffer = bytearray()
        self._line = bytearray()

    def add(self, chunk: bytes) -> None:
        self._buffer += chunk
        del self._buffer[: -self._limit]
        if self._on_output is None:
            return
        self._line += chunk.replace(b"\r", b"\n")
        *lines, rest = self._line.split(b"\n")
        self._line = rest[-OUTPUT_LIMIT:]
        for line in lines:
            self._emit_line(line)

    def flush(self) -> None:
        """Emit the last line, which may have no newline."""
        self._emit_line(self._line)
        self._line.clear()

    def _emit_line(self, line: bytes | bytearray) -> None:
        if self._on_output is not None and line.strip():
            self._on_output(line.decode(errors="replace"))

    def text(self) -> str:
        return self._buffer.decode(errors="replace")
