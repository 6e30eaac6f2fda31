"""A 100 MB log is read in under 20 s, using no more memory than a small one (LOGS-06)."""

import re
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import date, timedelta
from pathlib import Path

import pytest

WITH_STATUS = """
import atexit, runpy
atexit.register(lambda: print(open("/proc/self/status").read()))
runpy.run_module("regnal", run_name="__main__")
"""
"""A program that reports its own peak memory. `ru_maxrss` includes that of other processes."""

SIZE = 100_000_000


def busy_server(day: str, hour: int) -> Iterator[str]:
    for second in range(36_000):
        yield (
            f"{day} {hour:02}:{second // 600:02}:{second // 10 % 60:02}.{second % 10}00 UTC "
            f"[{second}] app@shop LOG:  duration: 0.{second % 999} ms  statement: SELECT * "
            f"FROM orders WHERE id = {second}\n"
        )


def idle_daemon(day: str, hour: int) -> Iterator[str]:
    for cycle in range(360):
        yield (
            f"{day} {hour:02}:{cycle // 6:02}:{cycle % 6}0,042 INFO: no action. I am (pg1), the "
            "leader with the lock\n"
        )


@pytest.mark.slow
@pytest.mark.parametrize("output_stream", [busy_server, idle_daemon])
def test_large_log_is_read_quickly_and_with_little_memory(
    output_stream: Callable[[str, int], Iterator[str]], tmp_path: Path
) -> None:
    file = tmp_path / "much.log"
    day = date(2015, 1, 1)
    with file.open("w") as log:
        while log.tell() < SIZE:
            for hour in range(24):
                log.writelines(output_stream(str(day), hour))
            day += timedelta(days=1)
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    result = subprocess.run(
        [sys.executable, "-c", WITH_STATUS, "explain", str(file)],
        capture_output=True,
        text=True,
        check=False,
    )
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert used.ru_utime - before.ru_utime < 20  # CPU seconds
    assert int(re.findall(r"VmHWM:\s*(\d+) kB", result.stdout)[-1]) < 150_000
