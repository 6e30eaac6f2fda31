"""Start, identify and signal the postmaster, and detect its exit without polling.

A postmaster that the daemon starts is a child process in its own session. The daemon
can therefore read its exit status, and the postmaster survives however the daemon
terminates.
"""

import contextlib
import os
import select
import signal
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.host.pidfd import open_process, signal_process
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import socket_directories
from regnal.bridges.postgres.process.pid_file import (
    PID_FILE,
    find_owner,
    read_pid_file,
    recycled_pid,
)
from regnal.bridges.postgres.process.processes import (
    Process,
    children_of,
    inspect_process,
    kill,
    processes_in_directory,
)
from regnal.bridges.postgres.process.run import CancelToken, find_binary, spawn
from regnal.messages.base import Seconds
from regnal.messages.reasons import because

STOP_SIGNALS = {
    "smart": signal.SIGTERM,
    "fast": signal.SIGINT,
    "immediate": signal.SIGQUIT,
}

MIN_POLL_INTERVAL: Seconds = 0.002
MAX_POLL_INTERVAL: Seconds = 0.02
CHECK_INTERVAL: Seconds = 0.5
"""Interval between calls of `check` during startup. postmaster.pid is polled at
intervals that grow from `MIN_POLL_INTERVAL` to `MAX_POLL_INTERVAL`, because most starts are quick but
recovery can be long.
"""

CHILDREN_TIMEOUT: Seconds = 5.0
"""Time allowed for the children of a dead postmaster to exit after SIGKILL."""

_ORPHAN_LOCKS: dict[Path, threading.Lock] = {}
"""For each data directory, a lock that is held until the killed children have exited."""


class PostmasterHandle:
    """A handle to a postmaster process, identified by its PID and start time.

    It holds a process file descriptor, so signals cannot reach a process that reuses
    the PID, and the exit is detected immediately.
    """

    def __init__(
        self,
        process: Process,
        data_dir: Path,
        *,
        is_child: bool,
        is_single_user: bool = False,
    ) -> None:
        """Open a handle to the process. Raises ProcessLookupError if it has exited and
        been reaped.
        """
        self.pid = process.pid
        self.started_ticks = process.started_ticks
        self.data_dir = data_dir
        self.descriptor = open_process(process.pid)
        self.stop_expected = False
        """True if the daemon is stopping this postmaster."""

        self.is_single_user = is_single_user
        """True for a single-user backend, such as the one of a crash recovery. It locks
        the data directory like a postmaster, but exits when its work is done.
        """

        self._is_child = is_child
        self._status: int | None = None
        self._reaping = threading.Lock()
        weakref.finalize(self, os.close, self.descriptor)

    @property
    def is_running(self) -> bool:
        return not self.wait_for_exit(0)

    def wait_for_exit(self, seconds: Seconds) -> bool:
        """Wait up to `seconds`, and return True if the postmaster has exited."""
        poll = select.poll()
        poll.register(self.descriptor, select.POLLIN)
        return bool(poll.poll(seconds * 1000))

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the postmaster. Do nothing if it has exited."""
        with contextlib.suppress(ProcessLookupError):
            signal_process(self.descriptor, number)

    def exit_status(self) -> int | None:
        """Reap the postmaster, and return its exit status or the negated signal number.

        Return None if it is still running or is not a child of the daemon.
        """
        with self._reaping:
            if self._is_child and self._status is None:
                with contextlib.suppress(ChildProcessError):
                    pid, status = os.waitpid(self.pid, os.WNOHANG)
                    if pid:
                        self._status = os.waitstatus_to_exitcode(status)
            return self._status

    def kill_with_children(self) -> None:
        """Send SIGKILL to the postmaster and all its children, so that none of them can
        write anymore.
        """
        children = children_of(self.pid)
        self.send(signal.SIGKILL)
        for child in children:
            kill(child)

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, PostmasterHandle)
            and self.pid == other.pid
            and self.started_ticks == other.started_ticks
        )

    def __hash__(self) -> int:
        return hash((self.pid, self.started_ticks))


def adopt(data_dir: Path) -> PostmasterHandle | None:
    """Return the running postmaster of the data directory, regardless of what started
    it, or None if there is none.
    """
    file = read_pid_file(data_dir)
    if file is None or (process := find_owner(file, data_dir)) is None:
        return None
    try:
        return PostmasterHandle(
            process, data_dir, is_child=False, is_single_user=file.is_single_user
        )
    except ProcessLookupError:
        return None


def launch(options: PostgresOptions, arguments: Iterable[str]) -> PostmasterHandle:
    """Start a postmaster without waiting for it to accept connections.

    Raises OperationError if the program is missing or exits immediately.
    """
    make_directories(options)
    argv = server_command(options, arguments)
    child = spawn(argv, env=server_environment(options), cwd=Path("/"))
    # Prevent Popen from reaping the process; only `PostmasterHandle` may do that.
    child.returncode = 0
    process = inspect_process(child.pid)
    if process is None:
        raise OperationError(because("START_FAILED", signal=None, status=None))
    return PostmasterHandle(process, options.data_dir, is_child=True)


def server_command(
    options: PostgresOptions, arguments: Iterable[str]
) -> list[str | Path]:
    """Return the command line of a postmaster. Raises MissingBinary."""
    return [
        find_binary(options, "postgres"),
        "-D",
        options.data_dir,
        f"--config-file={config_file(options)}",
        *arguments,
    ]


def wait_until_ready(
    postmaster: PostmasterHandle,
    cancel: CancelToken,
    timeout: Seconds,
    check: Callable[[], None],
) -> None:
    """Wait until postmaster.pid reports that the server is ready.

    Unlike a connection attempt, reading the file is cheap and adds nothing to the
    server log. `check` is called periodically and can raise an exception to end the
    wait. Raises OperationError if the postmaster exits or the timeout expires, and
    Cancelled.
    """
    deadline = time.monotonic() + timeout
    check_at = time.monotonic() + CHECK_INTERVAL
    interval = MIN_POLL_INTERVAL
    while True:
        if cancel.wait(interval, postmaster.descriptor):
            status = postmaster.exit_status()
            raise OperationError(because("START_FAILED", **describe_exit(status)))
        file = read_pid_file(postmaster.data_dir)
        if file and file.pid == postmaster.pid and file.phase in ("ready", "standby"):
            return
        if time.monotonic() > deadline:
            raise OperationError(because("START_TIMEOUT", seconds=timeout))
        if time.monotonic() > check_at:
            check()
            check_at = time.monotonic() + CHECK_INTERVAL
        interval = min(interval * 1.2, MAX_POLL_INTERVAL)


def describe_exit(status: int | None) -> dict[str, int | None]:
    """Convert a Popen return code to the `signal` and `status` parameters of a reason."""
    if status is None:
        return {"signal": None, "status": None}
    if status < 0:
        return {"signal": -status, "status": None}
    return {"signal": None, "status": status}


def config_file(options: PostgresOptions) -> Path:
    return options.config_dir / f"{options.config_base_name}.conf"


def server_environment(options: PostgresOptions) -> dict[str, str]:
    """Return the variables to add to the cleaned environment for the server."""
    environment = {}
    recycled = recycled_pid(options.data_dir)
    if recycled is not None:
        # This makes PostgreSQL ignore the unrelated process that has the PID in
        # postmaster.pid (PG-03).
        environment["PG_GRANDPARENT_PID"] = str(recycled)
    if options.pg_malloc_arena_max is not None:
        environment["MALLOC_ARENA_MAX"] = options.pg_malloc_arena_max
    return environment


def make_directories(options: PostgresOptions) -> None:
    """Create the socket and statistics directories that the server expects (PG-16).

    Raises OperationError.
    """
    parameters = {name.lower(): value for name, value in options.parameters.items()}
    statistics = str(parameters.get("stats_temp_directory") or "").strip()
    for name in (*(socket_directories(options) or ()), statistics):
        path = Path(name)
        if not name or name.startswith("@"):
            continue  # not configured, or an abstract socket
        if not path.is_absolute():
            path = options.data_dir / path
        try:
            path.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise OperationError(
                because("IO_ERROR", path=str(path), error=error.strerror)
            ) from error


def find_orphans(data_dir: Path) -> tuple[Process, ...]:
    """Return the server processes in this data directory whose postmaster has exited.

    Each has its own session and process group, so they are found by their working
    directory.
    """
    processes = tuple(processes_in_directory(data_dir))
    alive = {process.pid for process in processes}
    return tuple(
        process
        for process in processes
        if process.command_line.startswith("postgres:") and process.parent not in alive
    )


def kill_orphans(data_dir: Path, timeout: Seconds = CHILDREN_TIMEOUT) -> bool:
    """Kill the processes that a dead postmaster left behind. Return True if none of them
    can still run.

    They could still write WAL, and a new postmaster refuses to start while they exist.
    """
    with killing_orphans(data_dir, timeout) as are_killed:
        return are_killed


@contextlib.contextmanager
def killing_orphans(
    data_dir: Path, timeout: Seconds = CHILDREN_TIMEOUT
) -> Iterator[bool]:
    """Kill the orphans, yield True as soon as none of them can run, and then wait for their exit.

    The last one frees the shared memory, which takes seconds if that is large. It has no address
    space by then, and thus no title. A failover need not wait for that memory, but a start must.
    """
    if os.access(data_dir, os.X_OK) and not path_exists(data_dir / PID_FILE):
        yield True  # a clean shutdown waits for all children
        return
    with _ORPHAN_LOCKS.setdefault(data_dir, threading.Lock()):
        deadline = time.monotonic() + timeout
        killed = set[int]()
        while (remaining := find_orphans(data_dir)) and time.monotonic() < deadline:
            for process in remaining:
                kill(process)
                killed.add(process.pid)
            _wait_for_exit(remaining[-1].pid, MAX_POLL_INTERVAL)
        yield not remaining
        for pid in killed:
            _wait_for_exit(pid, deadline - time.monotonic())


def _wait_for_exit(pid: int, seconds: Seconds) -> None:
    with contextlib.suppress(ProcessLookupError):
        descriptor = open_process(pid)
        try:
            poll = select.poll()
            poll.register(descriptor, select.POLLIN)
            poll.poll(max(0.0, seconds) * 1000)
        finally:
            os.close(descriptor)
