"""Inspect processes through /proc: start time, parent and working directory.

Linux only (proc(5)). A process that exits during an inspection is reported as absent.
If the inspection itself runs out of file descriptors or memory, OSError is raised
instead, because that reveals nothing about the process.
"""

import contextlib
import errno
import os
import re
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import read_kernel_file
from regnal.bridges.host.pidfd import open_process, signal_process
from regnal.messages.frozen import frozen

PROC = Path("/proc")
ZOMBIE_STATES = ("Z", "X")
EXITING = 0x4
"""The kernel's PF_EXITING process flag (include/linux/sched.h)."""

OUT_OF_RESOURCES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)

PENDING = re.compile(r"^S(?:ig|hd)Pnd:\s*([0-9a-f]+)$", re.MULTILINE)
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@frozen
class Process:
    """A snapshot of one process."""

    pid: int
    parent: int
    state: str
    started_ticks: int
    """Start time in clock ticks since boot. Together with the PID, it identifies the
    process.
    """

    command_line: str
    """Command line or process title. Empty for a zombie."""

    directory: Path | None
    """Working directory, or None if it cannot be read."""

    executable: Path | None
    """Path of the executable, or None if it cannot be read."""

    @property
    def is_zombie(self) -> bool:
        return self.state in ZOMBIE_STATES

    @property
    def started_at(self) -> float:
        """Return the start time in seconds since the Unix epoch, based on the kernel's
        current value of the boot time.
        """
        return boot_time() + self.started_ticks / TICKS_PER_SECOND


def inspect_process(pid: int) -> Process | None:
    """Return a snapshot of the process, or None if it does not exist."""
    fields = _read_stat(pid)
    if not fields:
        return None
    try:
        command_line = read_kernel_file(f"{PROC}/{pid}/cmdline")
    except OSError as error:
        _raise_if_inconclusive(error)
        return None
    directory, executable = _read_link(pid, "cwd"), _read_link(pid, "exe")
    return Process(
        pid=pid,
        parent=int(fields[1]),
        state=fields[0],
        started_ticks=int(fields[19]),
        command_line=command_line.replace(b"\0", b" ").decode(errors="replace").strip(),
        directory=Path(directory) if directory else None,
        executable=Path(executable) if executable else None,
    )


def server_process(pid: int) -> Process | None:
    """Return the process if it is a child of a postmaster, and None otherwise.

    Use this before signaling a PID that came from a query.  The process might have exited
    since, and a server in another PID namespace reports numbers that mean nothing here.
    """
    process = inspect_process(pid)
    if process is None or not process.command_line.startswith("postgres:"):
        return None
    return process


def pids() -> Iterator[int]:
    for name in os.listdir(PROC):  # noqa: PTH208 - a third of the time
        if name.isdigit():
            yield int(name)


def processes_in_directory(directory: Path) -> Iterator[Process]:
    """Yield the processes whose working directory is `directory`. Zombies have none."""
    try:
        target = str(directory.resolve(strict=True))
    except OSError:
        return
    for pid in pids():
        if _read_link(pid, "cwd") == target:
            process = inspect_process(pid)
            if process is not None:
                yield process


def find_postmaster_by_directory(directory: Path) -> Process | None:
    """Return the postmaster that runs in `directory`, even if its PID file was removed.

    It is the parent of the server processes whose working directory that is.
    """
    found = {process.pid: process for process in processes_in_directory(directory)}
    for process in found.values():
        if process.command_line.startswith("postgres:") and process.parent in found:
            return found[process.parent]
    return None


def processes_with_variable(name: str, value: str) -> Iterator[Process]:
    """Yield the processes that were started with this environment variable."""
    target = os.fsencode(f"{name}={value}")
    for pid in pids():
        try:
            environment = (PROC / str(pid) / "environ").read_bytes()
        except OSError as error:
            _raise_if_inconclusive(error)
            continue
        if target in environment.split(b"\0") and (process := inspect_process(pid)):
            yield process


def children_of(pid: int) -> tuple[Process, ...]:
    """Return the direct children of a process, excluding zombies (PG-26)."""
    found = map(inspect_process, child_pids(pid))
    return tuple(p for p in found if p and p.parent == pid and not p.is_zombie)


def child_pids(pid: int) -> Iterator[int]:
    """Return the PIDs of the direct children of a process, including zombies."""
    # Read only the stat file: a host has hundreds of processes, and a takeover waits
    # for this scan.
    return (child for child in pids() if _read_stat(child)[1:2] == [str(pid)])


def is_exiting_or_gone(pid: int) -> bool:
    """Return True if the process has exited, or is blocked in the kernel and will exit
    as soon as it is unblocked.
    """
    fields = _read_stat(pid)
    if not fields or fields[0] in ZOMBIE_STATES or int(fields[6]) & EXITING:
        return True
    try:
        return is_killed((PROC / str(pid) / "status").read_text(errors="replace"))
    except OSError as error:
        _raise_if_inconclusive(error)
        return True


def is_killed(status: str) -> bool:
    """Return True if the text of /proc/PID/status shows a pending SIGKILL."""
    bit = 1 << (signal.SIGKILL - 1)
    return any(int(signals, 16) & bit for signals in PENDING.findall(status))


def has_unsent_data(pid: int) -> bool:
    """Return True if one of the process's TCP sockets has data in its send queue."""
    folder = PROC / str(pid)
    try:
        links = {str(entry.readlink()) for entry in (folder / "fd").iterdir()}
        tables = [(folder / "net" / name).read_text() for name in ("tcp", "tcp6")]
    except OSError:
        return False
    rows = (line.split() for table in tables for line in table.splitlines()[1:])
    # The fifth column holds the send and receive queue lengths, and the tenth the
    # socket's inode.
    return any(
        f"socket:[{row[9]}]" in links and int(row[4].split(":")[0], 16) for row in rows
    )


def descendants_of(pid: int) -> tuple[Process, ...]:
    """Return all descendants of a process, except those that have been reparented."""
    all_processes = [
        process for process in map(inspect_process, pids()) if process is not None
    ]
    found: list[Process] = []
    parents = {pid}
    while parents:
        children = [process for process in all_processes if process.parent in parents]
        found += children
        parents = {process.pid for process in children}
    return tuple(found)


def boot_time() -> float:
    """Return the boot time in seconds since the Unix epoch. It shifts when the wall
    clock is set.
    """
    for line in (PROC / "stat").read_text().splitlines():
        if line.startswith("btime "):
            return float(line.split()[1])
    return 0.0


def ticks_since_boot() -> int:
    """Return the current time on the scale of `Process.started_ticks`."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * TICKS_PER_SECOND)


def kill(process: Process, number: signal.Signals = signal.SIGKILL) -> None:
    """Signal the process, unless its PID has been reused by another process."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        descriptor = open_process(process.pid)
        try:
            if still_exists(process):
                signal_process(descriptor, number)
        finally:
            os.close(descriptor)


def still_exists(process: Process) -> bool:
    """Return True if the process still exists and its PID has not been reused."""
    current = inspect_process(process.pid)
    return current is not None and current.started_ticks == process.started_ticks


def _read_stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat, starting with the state, or an empty list if
    the process does not exist.
    """
    try:
        text = read_kernel_file(f"{PROC}/{pid}/stat").decode(errors="replace")
    except OSError as error:
        _raise_if_inconclusive(error)
        return []
    # The process name is in parentheses and can itself contain spaces and parentheses.
    return text.rpartition(")")[2].split()


def _raise_if_inconclusive(error: OSError) -> None:
    if error.errno in OUT_OF_RESOURCES:
        raise error


def _read_link(pid: int, name: str) -> str | None:
    try:
        return os.readlink(f"{PROC}/{pid}/{name}")  # noqa: PTH115 - Path is slow
    except OSError:
        return None
