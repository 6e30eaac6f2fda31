"""Simulate every fault profile with every configuration, with new seeds, until time is up.

    python -m tests.soak.campaign MINUTES

Each failure is minimized, printed as a command that reproduces it, and added to `failed.txt`,
whose commands `make test` repeats.
"""

import itertools
import os
import random
import shlex
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple

import click

from regnal.cli.analysis.simulate import SimulateOptions, simulate_command
from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.replay.simulation.campaign import draw_schedule, split_into_runs
from regnal.replay.simulation.limits import LIMITS
from regnal.replay.simulation.minimize import minimize
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import RunResult, RunSpec, simulate

FOLDER = Path("tests/soak")
FAILED = FOLDER / "failed.txt"

CONFIGURATIONS = (
    Path("examples/regnal0.yml"),
    *sorted((FOLDER / "configurations").glob("*.yml")),
)

MEMBER_COUNTS = (2, 3, 3, 3, 5)

EXPECTED_FAULTS = 30
"""A schedule is drawn for as long as this many faults take on average, so it is not empty."""


class Trial(NamedTuple):
    profile: str
    configuration: Path
    members: int
    seed: int


def trials(rng: random.Random) -> Iterator[Trial]:
    """Yield every pair of a profile and a configuration once, and then again."""
    pairs = list(itertools.product(PROFILES, CONFIGURATIONS))
    while True:
        rng.shuffle(pairs)
        for pair in pairs:
            yield Trial(*pair, rng.choice(MEMBER_COUNTS), rng.randrange(10**6))


def run_of(command: str) -> RunSpec:
    """Return the run that a `regnal simulate` command with `--fault` options simulates."""
    options = simulate_command.make_context("simulate", shlex.split(command)[2:]).params
    cluster, _ = build_simulated_cluster(options["config"], options["members"])
    return cluster.run(options["seed"], options["faults"])


def play(trial: Trial) -> tuple[RunResult, str]:
    """Simulate one run. Return its result and its command, minimized if it has failed."""
    cluster, _ = build_simulated_cluster(trial.configuration, trial.members)
    profile = PROFILES[trial.profile]
    hours = EXPECTED_FAULTS / profile.per_hour
    schedule = draw_schedule(profile, hours, cluster.names, trial.seed)
    command_for = SimulateOptions(trial.configuration, trial.members).command
    # The command rounds times, so simulate what it says instead of what was drawn.
    run = run_of(command_for(next(split_into_runs(cluster, schedule, trial.seed))))
    result = simulate(run)
    if result.has_failed:
        click.echo(f"Minimizing a failure of: {command_for(run)}")
        run, result = minimize(run, result)
    return result, command_for(run)


def soak(deadline: float, record: Path) -> Counter[str]:
    """Run trials until the deadline. Count those that passed, failed and met each limit."""
    counts: Counter[str] = Counter()
    for trial in trials(random.Random()):
        if time.monotonic() > deadline:
            break
        try:
            result, command = play(trial)
        except Exception:
            click.echo(f"The soak itself failed in {trial}", err=True)
            raise
        counts.update(["failed"] if result.has_failed else ["passed", *result.limits])
        if result.has_failed:
            reason = f"{result.failure}: {result.reason.strip().splitlines()[-1]}"
            click.echo(
                f"Failed with the profile {trial.profile}, {reason}\n"
                f"  {Path(sys.executable).parent}/{command}"
            )
            with record.open("a") as file:
                file.write(f"\n# {reason}\n{command}\n")
    return counts


@click.command(help=__doc__)
@click.argument("minutes", type=click.FloatRange(0, 24 * 60, min_open=True))
def main(minutes: float) -> None:
    workers = len(os.sched_getaffinity(0))
    click.echo(
        f"Simulating {len(PROFILES)} fault profiles with {len(CONFIGURATIONS)} "
        f"configurations for {minutes:g} min, in {workers} processes ..."
    )
    deadline = time.monotonic() + 60 * minutes
    with ProcessPoolExecutor(workers) as pool:
        jobs = [pool.submit(soak, deadline, FAILED) for _ in range(workers)]
        counts = sum((job.result() for job in jobs), Counter())
    click.echo(f"{counts['passed']} passed, {counts['failed']} failed")
    for name, description in LIMITS.items():
        click.echo(f"{counts[name]:6} met the limit {name}: {description}")
    if counts["failed"]:
        raise click.ClickException(
            f"the failures were added to {FAILED}; commit each one with its fix"
        )


if __name__ == "__main__":
    main()
