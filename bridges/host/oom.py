"""Infer whether the kernel's out-of-memory (OOM) killer terminated a process.

The kernel does not report why a process received SIGKILL, but it counts OOM kills for
each cgroup and for the whole host. It increments the counters before it sends the
signal.
"""

import signal
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.host import procfs
from regnal.bridges.host.cgroups import PROC, cgroup_directories, read_mounts
from regnal.bridges.host.files import read_kernel_file

V1_COUNTER_FILE = "memory.oom_control"
COUNTER_FILES = ("memory.events.local", "memory.events", V1_COUNTER_FILE)
"""The files with a cgroup's OOM kill count, in order of preference: v2 without child
cgroups, v2 with child cgroups (before Linux 5.2), and v1.
"""


class OomCounts(NamedTuple):
    """One sample of the OOM kill counters."""

    cgroup: Path | None
    """The counter file of the process's cgroup, or None if there is none or the process
    is gone.
    """

    in_cgroup: int | None
    on_host: int | None
    """The host's OOM kill count, or None if the kernel is too old to provide it."""


class OomKills:
    """Tracks the OOM kill counters that apply to one process during its lifetime."""

    def __init__(self, pid: int, proc: Path = PROC) -> None:
        self._pid = pid
        self._host = proc / "vmstat"
        self._proc = proc
        self._mounts = read_mounts(proc)
        self._baseline = self.count()

    def count(self) -> OomCounts:
        """Sample the counters. The cgroup is looked up each time, because the process
        may have been moved. This requires that the process exists, at least as a
        zombie.
        """
        on_host = _read_kill_count(self._host)
        directories = cgroup_directories(
            "memory", str(self._pid), self._proc, self._mounts
        )
        for directory in directories[:1]:
            for name in COUNTER_FILES:
                kills = _read_kill_count(directory / name)
                if kills is not None:
                    return OomCounts(directory / name, kills, on_host)
        return OomCounts(None, None, on_host)

    def set_baseline(self, counts: OomCounts) -> None:
        """Use `counts` as the baseline. The process must have been seen running after
        they were sampled.
        """
        self._baseline = counts

    def was_killed(self, current: OomCounts, status: int | None) -> bool | None:
        """Return True if the process or one of its children was OOM-killed since the
        baseline, or None if that is unknown.

        `current` must be sampled before the process is reaped. `status` is the exit status
        in Popen's convention, or None if the process is not a child of the caller.
        """
        grown = _has_grown(self._baseline, current)
        if not grown:
            return grown
        if status == -signal.SIGKILL:
            return True
        # There was an OOM kill, but the process is not known to have died of SIGKILL. A
        # kill in its own cgroup hit one of its children, which may have caused it to
        # exit.
        return True if current.cgroup is not None and status is not None else None

    def was_child_killed(self, current: OomCounts) -> bool | None:
        """Return True if a child of the still running process was OOM-killed since the
        baseline, or None if that is unknown.
        """
        grown = _has_grown(self._baseline, current)
        return None if grown and current.cgroup is None else grown


def _has_grown(before: OomCounts, current: OomCounts) -> bool | None:
    """Return True if there was an OOM kill in the process's cgroup or, if it has none,
    on the host. Return None if that is unknown.
    """
    host = _has_changed(before.on_host, current.on_host)
    if current.cgroup is None and before.cgroup is None:
        return host
    if current.cgroup == before.cgroup:
        return _has_changed(before.in_cgroup, current.in_cgroup)
    if current.cgroup is not None and current.cgroup.name != V1_COUNTER_FILE:
        # The process was moved, and the new cgroup has no baseline.
        return host if current.in_cgroup else False
    # The process was reaped, or is a zombie, which cgroup v1 always shows in the root.
    # Assume that it was in its last known cgroup.
    own = None
    if before.cgroup is not None:
        own = _has_changed(before.in_cgroup, _read_kill_count(before.cgroup))
    return own if own or host is False else None


def _has_changed(before: int | None, current: int | None) -> bool | None:
    return None if before is None or current is None else current != before


def _read_kill_count(file: Path) -> int | None:
    """Return the OOM kill count in `file`, or None if the file or the counter is
    missing.
    """
    try:
        return procfs.parse_oom_kills(read_kernel_file(file).decode())
    except OSError:
        return None
