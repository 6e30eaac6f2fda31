"""Run `regnal explain` on behalf of the daemon, in a separate low-priority process.

An explanation reads journals for seconds. Inside the daemon it would compete for the
GIL with the threads that manage PostgreSQL. Only one such process runs at a time, with
time and memory limits, and it is killed if its result is no longer needed.
"""

import contextlib
import os
import resource
import selectors
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import IO, Any, NamedTuple

from pydantic_core import to_json

from regnal.bridges.http.explain_endpoint import ExplainQuery, ExplainResult
from regnal.bridges.http.options import ClientOptions
from regnal.messages.base import Bytes, Seconds, WallTime
from regnal.messages.incidents import IncidentName

EXPLAIN_TIMEOUT: Seconds = 120.0
"""Time limit for an explanation. A gigabyte of journal takes a minute on a busy host."""

OUTPUT_LIMIT: Bytes = 16 * 1024 * 1024
"""Maximum size of a report. Most are below 1% of this."""

ERROR_LIMIT: Bytes = 4096
"""Maximum amount of error output that is kept."""

MEMORY_LIMIT: Bytes = 512 * 1024 * 1024
"""Limit on private memory, including the stacks of threads, so that an explanation cannot take
PostgreSQL's memory.
"""

NICENESS = 19
OOM_SCORE = 1000
"""An `oom_score_adj` that makes the OOM killer choose this process first (proc(5))."""

LOOKBACK = timedelta(minutes=10)
"""Time before an incident's start from which the journal is read and retained."""

POLL_INTERVAL: Seconds = 0.1
"""Interval between checks for cancellation."""


EXPLAIN_COMMAND = (sys.executable, "-m", "regnal", "explain")
"""The command to run, without its options."""


EXIT_NO_INCIDENT = 1
"""Exit status of `regnal explain` if the journals do not contain the incident."""

EXIT_NO_JOURNAL = 2
"""Exit status of `regnal explain` if it could not read any journal."""


class ExplainProcessResult(NamedTuple):
    """The result of an explain process."""

    status: int | None
    """The exit status, which is negative for a signal. None if the process did not run
    or the daemon killed it.
    """

    output: bytes
    error: str
    """The process's error output or the reason why it was killed. Empty on success."""


CANCELED = ExplainProcessResult(None, b"", "it was canceled")


class ExplainRequest(NamedTuple):
    """A request to explain an incident."""

    incident: IncidentName
    format_name: str
    """The value for `regnal explain --format`."""

    since: WallTime | None
    """The time from which to read the journals, or None to read them completely."""

    with_coordinator: bool = False
    """True to include the reaction of the Citus coordinator, if this member is a worker."""


class Explainer:
    """A thread-safe runner that executes one explanation at a time."""

    def __init__(
        self,
        directory: Path,
        program: Sequence[str] = EXPLAIN_COMMAND,
        observer_directories: Sequence[Path] = (),
    ) -> None:
        """Create the runner. `directory` holds this member's journal, and
        `observer_directories` lists directories in which an observer may have recorded
        earlier history.
        """
        self._directory = directory
        self._observer_directories = observer_directories
        self._program = program
        self._lock = threading.Lock()
        self._own_api: str | None = None
        self._client = b"{}"
        self._group: int | None = None
        self._find_coordinators: Callable[[], Sequence[str]] = tuple

    def set_citus_worker(
        self, group: int, find_coordinators: Callable[[], Sequence[str]]
    ) -> None:
        """Set the member's group, and the function that returns the REST API URLs of the
        coordinator's members. It may block, but must not raise.
        """
        self._group, self._find_coordinators = group, find_coordinators

    def reconfigure(self, own_api: str, client: ClientOptions) -> None:
        """Set the local REST API's URL and the client options, which are used to fetch
        the journals of all members.
        """
        self._own_api = own_api
        self._client = client_document(client)

    def explain(
        self, request: ExplainRequest, canceled: threading.Event
    ) -> ExplainProcessResult:
        """Wait for any other explanation, and run this one until it finishes or
        `canceled` is set.
        """
        while not self._lock.acquire(timeout=POLL_INTERVAL):
            if canceled.is_set():
                return CANCELED
        try:
            result = self._explain(request, canceled)
            observer_directories = [
                str(directory)
                for directory in self._observer_directories
                if os.access(directory, os.R_OK)
            ]
            if result.status != EXIT_NO_INCIDENT or not observer_directories:
                return result
            earlier_result = self._run(request, observer_directories, canceled)
            return earlier_result if earlier_result.status == 0 else result
        finally:
            self._lock.release()

    def _explain(
        self, request: ExplainRequest, canceled: threading.Event
    ) -> ExplainProcessResult:
        """Run an explanation on the journals of all reachable members."""
        others = self._find_coordinators() if request.with_coordinator else ()
        if self._own_api is not None:
            result = self._run(request, [self._own_api, *others], canceled)
            if result.status != EXIT_NO_JOURNAL:
                return result
        # If no member's API is reachable, including the local one, read the local
        # journal from disk.
        return self._run(request, [str(self._directory), *others], canceled)

    def respond(self, query: ExplainQuery, canceled: threading.Event) -> ExplainResult:
        """Answer a REST API request for an explanation."""
        since = None if query.since is None else lookback_start(query.since)
        request = ExplainRequest(
            query.incident, query.output_format, since, with_coordinator=True
        )
        result = self.explain(request, canceled)
        return ExplainResult(
            http_status(result), result.output or result.error.encode()
        )

    def _run(
        self, request: ExplainRequest, sources: Sequence[str], canceled: threading.Event
    ) -> ExplainProcessResult:
        return run_low_priority(
            self._command(request, sources), canceled, stdin=self._client
        )

    def _command(self, request: ExplainRequest, sources: Sequence[str]) -> list[str]:
        # A REST client cannot pass --full, so always produce the full text report.
        full = ("--full",) if request.format_name == "text" else ()
        since = () if request.since is None else (f"--since={request.since}",)
        group = () if self._group is None else (f"--group={self._group}",)
        return [
            *self._program,
            f"--incident={request.incident}",
            f"--format={request.format_name}",
            *full,
            *since,
            *group,
            "--config=/dev/stdin",
            *sources,
        ]


def client_document(client: ClientOptions) -> bytes:
    """Return a configuration with the `ctl` options for connecting to members.

    It is passed through a pipe, because other users can read a command line and a file
    would leave secrets on disk.
    """
    account = client.credentials
    paths = {
        "cacert": client.cacert,
        "certfile": client.certfile,
        "keyfile": client.keyfile,
        "keyfile_password": client.keyfile_password,
    }
    section: dict[str, Any] = {
        "insecure": client.insecure,
        **{name: str(value) for name, value in paths.items() if value is not None},
    }
    if account is not None:
        section["authentication"] = {
            "username": account.username,
            "password": account.password,
        }
    return to_json({"ctl": section})


def lookback_start(started: WallTime) -> WallTime:
    """Return the time `LOOKBACK` before an incident's start, so that the report
    includes its cause.
    """
    try:
        start = datetime.fromisoformat(started) - LOOKBACK
    except ValueError, OverflowError:
        return started
    return start.isoformat()


def http_status(result: ExplainProcessResult) -> int:
    """Return the HTTP status for `GET /explain`."""
    if result.status == 0:
        return 200
    # click prefixes user errors, such as an unknown incident, with `Error: `.
    is_user_error = result.status == 1 and result.error.startswith("Error: ")
    return 404 if is_user_error else 500


def run_low_priority(
    command: Sequence[str],
    canceled: threading.Event,
    *,
    stdin: bytes = b"",
    timeout: Seconds = EXPLAIN_TIMEOUT,
    limit: Bytes = OUTPUT_LIMIT,
    may_download: bool = True,
) -> ExplainProcessResult:
    """Run a program at the lowest priority. Its failures are returned, never raised.

    `stdin` must fit in the pipe buffer (64 KiB, see pipe(7)). If `may_download` is set, the
    program gets its own temporary directory.
    """
    with contextlib.ExitStack() as stack:
        environment = dict(os.environ)
        # A killed process cannot remove the journals that it has downloaded. Without
        # temporary storage, it can still read the local journal.
        if may_download:
            with contextlib.suppress(OSError):
                environment["TMPDIR"] = stack.enter_context(
                    tempfile.TemporaryDirectory(
                        prefix="regnal-", ignore_cleanup_errors=True
                    )
                )
        try:
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                cwd=Path("/"),
                env=environment,
                start_new_session=True,
            )
        except OSError as error:
            return ExplainProcessResult(
                None, b"", f"{command[0]} could not be started: {error}"
            )
        stack.enter_context(process)
        stack.callback(process.kill)
        _lower_priority(process.pid)
        _write_stdin(process, stdin)
        return _collect_output(process, canceled, timeout, limit)


def _lower_priority(pid: int) -> None:
    """Lower a process's CPU priority, limit its memory and make it the OOM killer's
    first choice.
    """
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, NICENESS)
        resource.prlimit(pid, resource.RLIMIT_DATA, (MEMORY_LIMIT, MEMORY_LIMIT))
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(OOM_SCORE))


def _write_stdin(process: subprocess.Popen[bytes], stdin: bytes) -> None:
    assert process.stdin is not None
    with contextlib.suppress(BrokenPipeError):  # already exited
        process.stdin.write(stdin)
        process.stdin.close()


def _collect_output(
    process: subprocess.Popen[bytes],
    canceled: threading.Event,
    timeout: Seconds,
    limit: Bytes,
) -> ExplainProcessResult:
    assert process.stdout is not None
    assert process.stderr is not None
    deadline = time.monotonic() + timeout
    output, error = bytearray(), bytearray()
    with selectors.DefaultSelector() as pipes:
        pipes.register(process.stdout, selectors.EVENT_READ, output)
        pipes.register(process.stderr, selectors.EVENT_READ, error)
        while pipes.get_map():
            if canceled.is_set():
                return CANCELED
            if time.monotonic() > deadline:
                return ExplainProcessResult(
                    None, b"", f"it took longer than {timeout:.0f} s"
                )
            for key, _ in pipes.select(POLL_INTERVAL):
                pipe: IO[bytes] = key.fileobj  # type: ignore[assignment]  # as registered
                chunk = os.read(pipe.fileno(), 64 * 1024)
                if not chunk:
                    pipes.unregister(pipe)
                key.data.extend(chunk)
                del error[ERROR_LIMIT:]
            if len(output) > limit:
                return ExplainProcessResult(
                    None, b"", f"it wrote more than {limit} bytes"
                )
    status = process.wait()
    text = error.decode("utf-8", "replace").strip()
    if status == 0:
        return ExplainProcessResult(0, bytes(output), "")
    return ExplainProcessResult(status, b"", text or f"it exited with status {status}")
