"""Read postmaster.pid, and verify that the process it names is the postmaster."""

import logging
from pathlib import Path
from typing import Literal

from regnal.bridges.postgres.process.processes import Process, inspect_process
from regnal.messages.frozen import frozen

PID_FILE = "postmaster.pid"
START_TOLERANCE_SECONDS = 3.0
"""Maximum difference between a process's start time and the one in postmaster.pid."""

PID_LIMIT = 1 << 31
START_TIME_LIMIT = 1 << 40
"""Upper bound for a plausible start time, in seconds since the Unix epoch."""

logger = logging.getLogger(__name__)

ServerPhase = Literal["starting", "stopping", "ready", "standby"]
"""Server status in the last line of postmaster.pid (PostgreSQL 10 and later). `standby`
means that the server is running with `hot_standby` off.
"""

PHASES: dict[str, ServerPhase] = {
    "starting": "starting",
    "stopping": "stopping",
    "ready": "ready",
    "standby": "standby",
}


@frozen
class PidFile:
    pid: int
    data_dir: Path
    started_at: int
    """Start time of the postmaster, in seconds since the Unix epoch."""

    phase: ServerPhase | None
    """Server status, or None if it is not written yet or the server is older than
    version 10.
    """

    port: str = ""
    socket_directory: str = ""
    """Unix socket directory. Empty if there is none or it is not written yet."""

    address: str = ""
    """First listen address, or `*` for all. Empty if there is none or it is not written
    yet.
    """

    is_single_user: bool = False
    """True if the process is a backend in single-user mode instead of a postmaster."""


def read_pid_file(data_dir: Path) -> PidFile | None:
    """Read postmaster.pid. Return None if it is missing, unreadable or incomplete."""
    try:
        text = (data_dir / PID_FILE).read_text(errors="replace")
    except OSError:
        return None
    return parse_pid_file(text)


def parse_pid_file(text: str) -> PidFile | None:
    """Parse postmaster.pid. Return None if it is incomplete, as it is while being
    written.

    A server in single-user mode writes its PID with a minus sign.
    """
    lines = text.splitlines()
    try:
        pid, started_at = abs(int(lines[0])), int(lines[2])
    except IndexError, ValueError:
        return None
    if not 0 < pid < PID_LIMIT or not 0 <= started_at < START_TIME_LIMIT:
        return None
    phase = PHASES.get(lines[7].strip()) if len(lines) > 7 else None
    port, directory, address = (*lines[3:6], "", "", "")[:3]
    is_single_user = int(lines[0]) < 0
    return PidFile(
        pid, Path(lines[1]), started_at, phase, port, directory, address, is_single_user
    )


def find_postmaster(data_dir: Path) -> Process | None:
    """Return the postmaster of the data directory, or None if none is running (PG-02)."""
    file = read_pid_file(data_dir)
    return None if file is None else find_owner(file, data_dir)


def find_owner(file: PidFile, data_dir: Path) -> Process | None:
    """Return the process that wrote postmaster.pid, or None if it is no longer running."""
    process = inspect_process(file.pid)
    if process is None:
        return None
    mismatch = describe_mismatch(process, file, data_dir)
    if mismatch is None:
        return process
    logger.warning(
        "postmaster.pid is stale: process %s is not the postmaster: %s.",
        file.pid,
        mismatch,
    )
    return None


def recycled_pid(data_dir: Path) -> int | None:
    """Return the PID in postmaster.pid if an unrelated process now has it, or None
    otherwise (PG-03).
    """
    file = read_pid_file(data_dir)
    if file is None:
        return None
    process = inspect_process(file.pid)
    if process is None or describe_mismatch(process, file, data_dir) is None:
        return None
    return file.pid


def describe_mismatch(process: Process, file: PidFile, data_dir: Path) -> str | None:
    """Return why `process` cannot have written postmaster.pid, or None if it is the
    postmaster (PG-04).
    """
    if process.is_zombie:
        return "it has exited"
    # A server's working directory is always its data directory. Unlike the comparison
    # of start times, this check is not affected by changes to the wall clock.
    if process.directory is not None and not is_same_directory(
        process.directory, data_dir
    ):
        return f"its working directory is {process.directory}"
    if process.executable is not None and "postgres" in process.executable.name:
        return None
    difference = abs(process.started_at - file.started_at)
    if difference > START_TOLERANCE_SECONDS:
        return (
            f"it is {process.executable or 'a program'} and started "
            f"{difference:.0f} s before or after the server did"
        )
    return None


def is_same_directory(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:
        return one == other
