"""Sample the CPU time of processes, so that it can be looked up for any period afterward."""

import contextlib
import threading
import time
from bisect import bisect_left
from collections.abc import Iterator, Sequence

from regnal.journal.hlc import boot_clock

SAMPLE_INTERVAL = 0.01


class CpuSamples:
    def __init__(self, pids: Sequence[int]) -> None:
        self._latest = dict.fromkeys(pids, 0.0)
        self._samples: list[tuple[float, float]] = []
        """Pairs of a reading of the boot clock and the total CPU time in seconds."""

    @contextlib.contextmanager
    def recording(self) -> Iterator[None]:
        done = threading.Event()

        def run() -> None:
            while not done.wait(SAMPLE_INTERVAL):
                self._sample()

        self._sample()
        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def used_between(self, since: float, until: float) -> float:
        """Return the CPU time between the samples that follow two readings of the boot clock."""
        first, last = (bisect_left(self._samples, (at,)) for at in (since, until))
        return self._samples[last][1] - self._samples[first][1]

    def _sample(self) -> None:
        for pid in self._latest:
            with contextlib.suppress(OSError):  # The process has exited.
                self._latest[pid] = time.clock_gettime(_cpu_clock(pid))
        self._samples.append((boot_clock(), sum(self._latest.values())))


def _cpu_clock(pid: int) -> int:
    """Return what `clock_getcpuclockid` returns on Linux. Python has no wrapper for it."""
    return (~pid << 3) | 2
