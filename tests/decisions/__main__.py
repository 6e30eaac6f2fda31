"""Record simulated journals at COMMIT, and replay them with the actors of the working tree.

The journals are those of the simulated scenarios, the failed runs of the soak, and runs with
random faults. They are kept in build/decisions. The exit status is 1 if a decision differs.
"""

import os
import shutil
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import click

from regnal.actors.election.rules import RULES
from regnal.actors.registry import ACTORS
from tests.decisions.comparison import Comparison, compare

ROOT = Path(__file__).parents[2]
WORKERS = len(os.sched_getaffinity(0))

RECORDED_TESTS = (
    "tests/scenarios/simulated",
    "tests/soak/test_campaign.py::test_run_that_once_failed_passes",
    "tests/replay/simulation/test_upgrades.py",
    "recording.py",
)


def git(*arguments):
    done = subprocess.run(
        ["git", *arguments], cwd=ROOT, capture_output=True, check=False
    )
    if done.returncode:
        raise click.ClickException(f"git: {done.stderr.decode().strip()}")
    return done.stdout


def record(commit, seeds):
    """Return the directory with the journals of the commit, which are recorded only once."""
    name = git("rev-parse", "--short", "--verify", f"{commit}^{{commit}}").decode()
    top = ROOT / "build" / "decisions" / f"{name.strip()}-{seeds}"
    tree, journals = top / "tree", top / "journals"
    if journals.exists():
        return journals
    click.echo(f"Recording the journals of {name.strip()} in {top} ...")
    shutil.rmtree(top, ignore_errors=True)
    tree.mkdir(parents=True)
    subprocess.run(["tar", "-x"], cwd=tree, input=git("archive", commit), check=True)
    shutil.copy(Path(__file__).with_name("recording.py"), tree)
    variables = {
        "PYTHONPATH": str(tree),
        "RECORDED_JOURNALS": str(tree / "recorded"),
        "RECORDED_SEEDS": str(seeds),
    }
    command = [sys.executable, "-m", "pytest", "-q", "--tb=line", f"-n{WORKERS}"]
    command += ["--noconftest", "-p", "recording", *RECORDED_TESTS]
    status = subprocess.call(command, cwd=tree, env=os.environ | variables)
    # The journal of a failed test is as useful as any other.
    if status not in (0, 1):
        raise click.ClickException(f"could not record: pytest exited with {status}")
    (tree / "recorded").rename(journals)
    shutil.rmtree(tree)
    return journals


@click.command(help=__doc__)
@click.argument("commit")
@click.option(
    "--seeds", default=100, show_default=True, help="Runs with random faults."
)
@click.option(
    "--actor",
    "names",
    multiple=True,
    type=click.Choice([one.name for one in ACTORS]),
    help="Replay only this actor.",
)
def main(commit, seeds, names):
    journals = sorted(record(commit, seeds).glob("*/*/*"))
    total = Comparison()
    with ProcessPoolExecutor(WORKERS) as pool:
        for one in pool.map(partial(compare, names=names), journals, chunksize=8):
            total.add(one)
    if not total.steps:
        raise click.ClickException("no decision was compared")
    click.echo(f"Compared {total.steps} decisions in {len(journals)} journals.")
    if not names or "election" in names:
        unfired = sorted({rule.__name__ for rule in RULES} - total.fired)
        click.echo(f"{len(unfired)} of {len(RULES)} election rules never fired:")
        for name in unfired:
            click.echo(f"  {name}")
    for kind, count in total.differences.most_common():
        click.echo(f"{count} journals: {kind}\n  {total.examples[kind][:500]}")
    if total.differences:
        sys.exit(1)
    click.echo("No decision differs.")


if __name__ == "__main__":
    main()
