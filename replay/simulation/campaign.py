"""A campaign: many simulated hours of cluster operation under a fault profile.

Faults are drawn at random over the whole period. Faults that follow each other closely
form an *episode*, which is simulated as a separate run. The idle time between episodes,
in which a stable cluster only repeats its HA loop, is counted but not simulated. The
cost of an hour therefore depends only on its faults.
"""

import random
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass
from multiprocessing import get_context

from regnal.journal.progress import Progress, ignore_progress
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.faults import Fault, Schedule, last_end
from regnal.replay.simulation.profiles import HOUR, Profile
from regnal.replay.simulation.run import SETUP_TIME, RunResult, RunSpec, simulate

EPISODE_GAP: Seconds = 150.0
"""A fault that starts this long after the previous faults ended finds a stable cluster,
and is simulated in a new run.
"""

MAX_EPISODE_FAULTS = 12
"""Maximum number of faults in one simulation run, even if the faults keep overlapping.
"""

SEED_MULTIPLIER = 1_000_003
"""Multiplier that derives the runs' seeds from the campaign seed. Campaigns with fewer
runs than this never share a seed.
"""


@dataclass(frozen=True)
class CampaignEpisode:
    """One simulation run and its result."""

    spec: RunSpec
    result: RunResult


def draw_schedule(
    profile: Profile, hours: float, names: Sequence[MemberName], seed: int
) -> Schedule:
    """Draw a random fault schedule for `hours` hours. Fault times are relative to the
    start of the campaign.
    """
    rng = random.Random(seed)  # noqa: S311 - a simulation, to be repeated
    faults: list[Fault] = []
    at = rng.expovariate(profile.per_hour) * HOUR
    while at < hours * HOUR:
        faults += profile.draw(rng, round(at, 2), names)
        at += rng.expovariate(profile.per_hour) * HOUR
    return tuple(faults)


def split_into_runs(
    cluster: ClusterSpec, schedule: Schedule, seed: int
) -> Iterator[RunSpec]:
    """Split the schedule into groups of faults that follow each other closely, and
    yield a run with its own seed for each group.
    """
    for number, faults in enumerate(_split_schedule(schedule)):
        shift = faults[0].at - SETUP_TIME - faults[0].at % _loop_interval(cluster)
        moved = tuple(replace(fault, at=round(fault.at - shift, 2)) for fault in faults)
        yield cluster.run(seed * SEED_MULTIPLIER + number, moved)


def run_campaign(
    specs: Sequence[RunSpec], workers: int, progress: Progress = ignore_progress
) -> Iterator[CampaignEpisode]:
    """Simulate the runs in up to `workers` processes, and yield the results in input
    order.

    The caller can stop early, for example after a failure; pending runs are then
    canceled.
    """
    total = len(specs)
    if workers <= 1 or total <= 1:
        for done, spec in enumerate(specs):
            progress("simulating", done, total)
            yield CampaignEpisode(spec, simulate(spec))
        return
    with ProcessPoolExecutor(workers, mp_context=get_context("spawn")) as pool:
        futures = {
            pool.submit(simulate, spec): number for number, spec in enumerate(specs)
        }
        ready: dict[int, RunResult] = {}
        following = 0
        try:
            for done, future in enumerate(as_completed(futures), 1):
                ready[futures[future]] = future.result()
                progress("simulating", done, total)
                while following in ready:
                    yield CampaignEpisode(specs[following], ready.pop(following))
                    following += 1
        finally:
            pool.shutdown(cancel_futures=True)


def _split_schedule(schedule: Schedule) -> Iterator[Schedule]:
    group: list[Fault] = []
    for fault in schedule:
        late = group and fault.at > last_end(tuple(group)) + EPISODE_GAP
        full = len(group) >= MAX_EPISODE_FAULTS and fault.at > group[-1].at
        if late or full:
            yield tuple(group)
            group = []
        group.append(fault)
    if group:
        yield tuple(group)


def _loop_interval(cluster: ClusterSpec) -> Seconds:
    """Return the HA loop interval (`loop_wait`). A fault that is moved to the start of
    a run keeps its offset within that interval.
    """
    return float(cluster.settings.get("loop_wait", 10))
