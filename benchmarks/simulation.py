"""Measure how many cluster-hours the simulator covers per minute of CPU time.

    python -m benchmarks.simulation [HOURS [PROFILE...]]

The cluster has three members with default settings. Idle hours are counted but not
simulated (docs/architecture.md), so both the total and the simulated hours are printed.
"""

import sys
import time

from regnal.replay.simulation.campaign import (
    draw_schedule,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.profiles import HOUR, PROFILES
from regnal.replay.simulation.run import simulate

NAMES = ("pg1", "pg2", "pg3")
SEED = 1


def main(hours: float, profiles: list[str]) -> None:
    print(
        "profile        hours  faults  played h  CPU s  hours/min  faults/min  broken"
    )
    for name in profiles:
        schedule = draw_schedule(PROFILES[name], hours, NAMES, SEED)
        started = time.process_time()
        results = [
            simulate(run)
            for run in split_into_runs(ClusterSpec(NAMES, {}), schedule, SEED)
        ]
        minutes = (time.process_time() - started) / 60
        simulated_hours = sum(one.simulated_seconds for one in results) / HOUR
        print(
            f"{name:12}  {hours:6g}  {len(schedule):6}  {simulated_hours:8.2f}  {minutes * 60:5.1f}"
            f"  {hours / minutes:9.0f}  {len(schedule) / minutes:10.0f}"
            f"  {sum(one.has_failed for one in results):6}"
        )


if __name__ == "__main__":
    arguments = sys.argv[1:]
    main(
        float(arguments[0]) if arguments else 40.0,
        arguments[1:] or ["az-loss", "crashes", "partitions", "everything"],
    )
