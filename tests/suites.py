"""Run the suites that `make test` leaves out.

    python -m tests.suites features [-- PYTEST_ARGUMENT...]
    python -m tests.suites release [--part NUMBER] [-- PYTEST_ARGUMENT...]

The release suite has every `slow` test that is not in `tests/features.py`. A test belongs to the
first part that names its path. No part needs anything from another.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import click

from tests.features import SCENARIOS

POSTGRES_ROOT = Path(f"{sys.prefix}-postgresql")


class Part(NamedTuple):
    title: str
    paths: str
    """Directories and files in `tests/`, with `*` as a wildcard. Tests on servers start in this
    order, and those that only compute in the reverse order, so the longest are at the ends.
    """

    repeats: str = ""
    """A marker expression, if the part runs tests again under other conditions."""

    options: tuple[str, ...] = ()
    versions: str = ""
    """The versions of PostgreSQL to use in turn, instead of the system's."""

    def files(self) -> list[str]:
        """Return the paths, relative to the checkout."""
        patterns = self.paths.split()
        return list(
            dict.fromkeys(str(one) for name in patterns for one in _expand(name))
        )


PARTS = (
    Part(
        "other versions of PostgreSQL",
        "bridges/postgres",
        repeats="server and not slow",
        versions="12 13 14 16 17 18 19",
    ),
    Part(
        "durations, one test at a time",
        "scenarios/test_poolers_and_takeovers.py faults/test_takeovers.py "
        "replay/logs/test_large_logs.py",
        options=("-n0",),
    ),
    Part(
        "upgrades of PostgreSQL",
        "scenarios/test_upgrade_kills.py scenarios/test_upgrade*.py",
    ),
    Part(
        "backups and restores",
        "scenarios/test_restores*.py scenarios/test_disaster_recovery.py "
        "regnal/cli/ctl/backups regnal/cli/ctl/restore",
    ),
    Part(
        "operation on varied hosts",
        "scenarios/test_host_variations.py scenarios/test_slots.py "
        "scenarios/test_poolers.py scenarios/test_maintenance.py "
        "scenarios/test_operation.py scenarios/test_citus.py",
    ),
    Part(
        "Patroni and injected faults",
        "contract scenarios/test_mixed.py faults",
    ),
    Part(
        "failovers",
        "scenarios/test_failover.py scenarios/test_fencing.py "
        "scenarios/test_takeover*.py scenarios/test_*.py",
    ),
    Part("the model checker", "replay/model_checker"),
    Part("mutants", "mutations"),
    Part(
        "packages and the manual",
        "manual test_debian_package.py test_packaging.py test_installers.py",
    ),
    Part(
        "properties with more examples",
        ".",
        repeats="hypothesis and not server and not slow",
        options=("--hypothesis-profile=thorough",),
    ),
    Part("bridges, simulations and reports", "."),
)


def _expand(pattern: str) -> list[Path]:
    found = [Path("tests")] if pattern == "." else sorted(Path("tests").glob(pattern))
    if not found:
        raise click.ClickException(f"tests/suites.py: there is no tests/{pattern}")
    return found


def selection(part: Part) -> list[str]:
    """Return pytest's arguments that select the tests of a part."""
    if part.repeats:
        return ["-m", part.repeats, *part.files()]
    earlier = [one for one in PARTS[: PARTS.index(part)] if not one.repeats]
    taken = [*SCENARIOS, *(path for one in earlier for path in one.files())]
    return ["-m", "slow", *(f"--deselect={one}" for one in taken), *part.files()]


def environments(part: Part) -> Iterator[dict[str, str]]:
    """Yield the variables for each run of a part, installing its versions of PostgreSQL."""
    if not part.versions:
        yield {}
        return
    for version in (os.environ.get("PG_VERSIONS") or part.versions).split():
        click.echo(f"\nOn PostgreSQL {version}:")
        subprocess.run(["tools/install-postgresql", POSTGRES_ROOT, version], check=True)
        yield {"POSTGRES_BIN_DIR": str(POSTGRES_ROOT / version / "bin")}


def run_pytest(arguments: Sequence[str], variables: dict[str, str]) -> int:
    command = [sys.executable, "-m", "pytest", *arguments]
    return subprocess.call(command, env=os.environ | variables)


@click.group(help=__doc__)
def main() -> None:
    os.chdir(Path(__file__).parents[1])


@main.command()
@click.argument("arguments", nargs=-1)
def features(arguments: tuple[str, ...]) -> None:
    sys.exit(run_pytest([*SCENARIOS, *arguments], {}))


@main.command()
@click.option("--part", "chosen", type=click.IntRange(1, len(PARTS)))
@click.argument("arguments", nargs=-1)
def release(chosen: int | None, arguments: tuple[str, ...]) -> None:
    results, has_failed = [], False
    for number, part in enumerate(PARTS, start=1):
        if chosen not in (None, number):
            continue
        name, started = f"Part {number} of {len(PARTS)}, {part.title}", time.monotonic()
        click.echo(f"\n{name}")
        words = [*selection(part), *arguments, *part.options]
        if not part.versions:  # Many tests apply to some versions only.
            words.append("--no-unexpected-skips")
        statuses = [run_pytest(words, variables) for variables in environments(part)]
        has_failed |= any(statuses)
        minutes = (time.monotonic() - started) / 60
        results.append(
            f"{name}: {'FAILED' if any(statuses) else 'passed'} in {minutes:.1f} min"
        )
    click.echo("\n".join(["", *results]))
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
