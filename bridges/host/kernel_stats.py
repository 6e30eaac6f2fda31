"""Sample the kernel's counters for the daemon and its host, and compute the difference
between two samples.

The files stay open and are reread from the start. A full sample takes about 0.25 ms
with a cold CPU cache.
"""

import contextlib
import os
import resource
import threading
import time
from collections.abc import Iterable, Mapping
from pathlib import Path

from regnal.bridges.host import procfs
from regnal.bridges.host.cgroups import PROC, VERSION_2, cgroup_directories
from regnal.messages.base import Bytes, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.host import KernelCounters

MAX_READ_SIZE: Bytes = 16384
"""Maximum number of bytes read from a file. The relevant content is always much
shorter.
"""


@frozen
class KernelSample:
    """One sample of monotonically increasing kernel counters."""

    at: Seconds
    """Time of the sample by CLOCK_MONOTONIC, which stops while the host is suspended."""

    counters: Mapping[str, float | None]
    """Counters by `KernelCounters` field name. None means that the kernel does not
    provide the counter.
    """

    waits: Mapping[str, Seconds | None]
    """Total time that each other thread of the daemon has waited for a CPU, by thread
    ID.
    """


class KernelSampler:
    """A sampler of kernel counters. One thread must create and use it, because it
    measures that thread's delays.
    """

    def __init__(self, proc: Path = PROC) -> None:
        self.cpus = os.cpu_count() or 1
        self._ticks = os.sysconf("SC_CLK_TCK")
        self._schedstat = KernelFile(proc / "thread-self" / "schedstat")
        self._stat = KernelFile(proc / "thread-self" / "stat")
        self._tasks = proc / "self" / "task"
        self._task_files: dict[str, KernelFile] = {}
        with KernelFile(proc / "sys" / "kernel" / "task_delayacct") as switch:
            self._counts_delays = switch.text().strip() == "1"
        self._host_stat = KernelFile(proc / "stat")
        self._cpu_stats = tuple(
            KernelFile(directory / "cpu.stat")
            for directory in cgroup_directories("cpu", proc=proc)
        )
        own = next(iter(cgroup_directories(VERSION_2, proc=proc)), None)
        self._freezer = KernelFile(own / "cgroup.stat.local" if own else None)
        self._cpu_pressure = KernelFile(proc / "pressure" / "cpu")
        self._memory_pressure = KernelFile(proc / "pressure" / "memory")
        self._io_pressure = KernelFile(proc / "pressure" / "io")

    def read(self) -> KernelSample:
        blocked = procfs.parse_io_delay(self._stat.text(), self._ticks)
        if not blocked and not self._counts_delays:
            blocked = None  # before Linux 5.14, counting needs no switch
        waits = self._waits()
        counters = {
            "blocked_on_io": blocked,
            "major_faults": resource.getrusage(resource.RUSAGE_SELF).ru_majflt,
            "stolen": procfs.parse_steal_time(self._host_stat.text(), self._ticks),
            "frozen": procfs.parse_frozen_time(self._freezer.text()),
            "cpu_pressure": procfs.parse_pressure(self._cpu_pressure.text(), "some"),
            "memory_pressure": procfs.parse_pressure(
                self._memory_pressure.text(), "full"
            ),
            "io_pressure": procfs.parse_pressure(self._io_pressure.text(), "full"),
            # A starved or throttled thread can need seconds for the preceding reads.
            # These two counters are read last, so that they include that time.
            "throttled": _sum(
                procfs.parse_throttled_time(file.text()) for file in self._cpu_stats
            ),
            "waited": procfs.parse_cpu_wait(self._schedstat.text()),
        }
        return KernelSample(time.monotonic(), counters, waits)

    def since(self, before: KernelSample, ran: Seconds) -> KernelCounters:
        """Return the growth of the kernel's counters since `before`. `ran` is the CPU
        time that the daemon used since it was last seen running.
        """
        return counter_growth(before, self.read(), ran=ran, cpus=self.cpus)

    def close(self) -> None:
        for file in (
            self._schedstat,
            self._stat,
            *self._task_files.values(),
            self._host_stat,
            *self._cpu_stats,
            self._freezer,
            self._cpu_pressure,
            self._memory_pressure,
            self._io_pressure,
        ):
            file.close()

    def _waits(self) -> dict[str, Seconds | None]:
        """Return the CPU wait time of every other thread. The files stay open, since
        threads rarely start or exit.
        """
        try:
            present = os.listdir(self._tasks)  # noqa: PTH208 - only the names are needed
        except OSError:
            return {}
        for exited in self._task_files.keys() - present:
            self._task_files.pop(exited).close()
        own = str(threading.get_native_id())
        for task in present:
            if task not in self._task_files and task != own:
                path = self._tasks / task / "schedstat"
                self._task_files[task] = KernelFile(path)
        return {
            task: procfs.parse_cpu_wait(file.text())
            for task, file in self._task_files.items()
        }


def counter_growth(
    before: KernelSample, after: KernelSample, *, ran: Seconds, cpus: int
) -> KernelCounters:
    """Return the growth of each counter that is present in both samples."""
    account: dict[str, float | None] = {
        "ran": round(ran, 6),
        "over": round(after.at - before.at, 3),
        "cpus": cpus,
    }
    for name, count in after.counters.items():
        earlier = before.counters[name]
        if count is not None and earlier is not None:
            account[name] = round(count - earlier, 6)
    # A virtual machine that was paused may charge the pause to a thread. Discard
    # impossible values.
    elapsed = after.at - before.at
    if (account.get("waited") or 0.0) > elapsed:
        account["waited"] = None
    account["another_waited"] = _longest_wait(before.waits, after.waits, elapsed)
    return KernelCounters.model_validate(account)


def _longest_wait(
    before: Mapping[str, Seconds | None],
    after: Mapping[str, Seconds | None],
    elapsed: Seconds,
) -> Seconds | None:
    """Return the longest CPU wait of any thread present in both samples, or None if
    there is none.

    Waits longer than the time between the samples are ignored as implausible.
    """
    waits = [
        waited - earlier
        for task, waited in after.items()
        if waited is not None and (earlier := before.get(task)) is not None
    ]
    plausible = [waited for waited in waits if waited <= elapsed]
    return round(max(plausible), 6) if plausible else None


def _sum(values: Iterable[Seconds | None]) -> Seconds | None:
    """Return the sum of the values that are not None, or None if there are none."""
    known = [value for value in values if value is not None]
    return sum(known) if known else None


class KernelFile:
    """A file in /proc or /sys that is read repeatedly. A missing file reads as empty."""

    def __init__(self, path: Path | None) -> None:
        self._descriptor = -1
        if path is not None:
            with contextlib.suppress(OSError):
                self._descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def text(self) -> str:
        if self._descriptor < 0:
            return ""
        try:
            return os.pread(self._descriptor, MAX_READ_SIZE, 0).decode(errors="replace")
        except OSError:
            return ""  # the cgroup was removed, or access is denied

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def __enter__(self) -> KernelFile:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
