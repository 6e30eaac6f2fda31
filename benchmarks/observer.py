"""Measure the CPU and memory usage of `regnal observe` next to a Patroni member.

    python -m benchmarks.observer --patroni /path/to/a/venv/with/patroni --etcd ETCD

Three Patroni members run with default timings, each with an observer. One observer also
serves its status page, which gets no requests. The first measurement starts after an
idle minute, and the second runs while a client inserts a row every 5 ms. CPU time comes
from the kernel's per-process accounting, so other load on the machine has little
effect.
"""

import argparse
import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import psutil

from benchmarks.cluster import (
    USER,
    BenchmarkCluster,
    EtcdCluster,
    Product,
    cpu_seconds,
    wait_for,
)
from regnal.demo.ports import free_ports

SETTLE_SECONDS = 60
"""Seconds to wait after startup, until the initial polls and incidents are over."""


@contextlib.contextmanager
def run_observers(members: BenchmarkCluster) -> Iterator[Mapping[str, list[int]]]:
    """Start an observer for each member, and yield their process IDs, grouped by
    whether they serve the status page.
    """
    (port,) = free_ports(1)
    running = [
        subprocess.Popen(
            [
                *(Path(sys.executable).parent / "regnal", "observe", members.config(i)),
                *(("--listen", str(port)) if i == 0 else ()),
            ],
            cwd=members.directory,
            user=USER.pw_uid if USER else None,
            group=USER.pw_gid if USER else None,
            extra_groups=[] if USER else None,
        )
        for i in range(3)
    ]
    first, *others = [observer.pid for observer in running]
    try:
        yield {"observer": others, "status page": [first]}
    finally:
        for observer in running:
            observer.terminate()
            observer.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--patroni",
        type=Path,
        required=True,
        help="virtual environment in which Patroni is installed",
    )
    parser.add_argument(
        "--etcd", type=Path, required=True, help="path to the etcd executable"
    )
    parser.add_argument(
        "--seconds", type=int, default=60, help="duration of each measurement"
    )
    args = parser.parse_args()
    programs = args.patroni.absolute() / "bin"
    patroni = Product(
        "patroni", (str(programs / "patroni"),), (str(programs / "patronictl"),)
    )
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        etcd = EtcdCluster(Path(directory), args.etcd)
        cleanup.callback(etcd.stop)
        members = BenchmarkCluster(patroni, etcd.amend)
        cleanup.callback(members.stop)
        members.start_missing()
        wait_for("three members", 90, members.is_complete)
        daemons = [daemon.pid for daemon in members.daemons.values()]
        pids = {**cleanup.enter_context(run_observers(members)), "Patroni": daemons}
        time.sleep(SETTLE_SECONDS)
        report_usage("idle", pids, args.seconds)
        cleanup.enter_context(members.writing())
        report_usage("writes", pids, args.seconds)


def report_usage(phase: str, pids: Mapping[str, list[int]], seconds: int) -> None:
    """Measure for `seconds`, and print the mean CPU time per minute and the mean memory
    of each process group.
    """
    groups = {
        group: [psutil.Process(pid) for pid in processes]
        for group, processes in pids.items()
    }
    before = {
        group: sum(map(cpu_seconds, processes)) for group, processes in groups.items()
    }
    time.sleep(seconds)
    for group, processes in groups.items():
        cpu = (
            (sum(map(cpu_seconds, processes)) - before[group])
            / len(processes)
            * 60
            / seconds
        )
        memory = (
            statistics.mean(one.memory_full_info().uss for one in processes) / 2**20
        )
        print(f"{phase:8} {group:12} CPU {cpu:.2f} s/min, {memory:.0f} MiB", flush=True)


if __name__ == "__main__":
    main()
