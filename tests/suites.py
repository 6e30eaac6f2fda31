"""Run the suites that `make test` leaves out.

The release suite has every `slow` test that is not in `tests/features.py`. A test belongs to the
first part that names its path. No part needs anything from another.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

import click
import psutil
from packaging.version import Version

from tests.features import LOST_HOST, SCENARIOS
from tests.libraries import minimum_versions
from tests.servers.scratch import MEMORY, has_room_in_memory

POSTGRES_ROOT = Path(f"{sys.prefix}-postgresql")
NEWEST_ROOT = Path(f"{sys.prefix}-newest")
CHECK_SKIPS = "--no-unexpected-skips"

LOST_HOST_ON_ETCD = f"scenarios/test_failover.py::{LOST_HOST}[etcd3]"
DAY = "contract/test_day.py::test_routine_operations_match_patroni"

WITH_OLDEST_LIBRARIES = (
    *(
        f"scenarios/test_failover.py::{LOST_HOST}[{dcs}]"
        for dcs in ("etcd3", "etcd", "zookeeper", "consul", "raft", "nats_kv")
    ),
    "regnal/cli/ctl/test_*.py",
    "regnal/operations/test_*.py",
    "regnal/operations/upgrade",
    "regnal/cli/test_[cdgmsv]*.py",
    "regnal/cli/scripts/test_aws_tags.py",
    "regnal/cli/analysis/test_trace_export.py",
    "regnal/runtime/test_telemetry.py",
    "bridges/dcs/etcd/test_client_units.py",
    "bridges/nats/test_publisher.py",
    "bridges/otlp",
)
"""The tests of `make test-oldest`, which together use every library."""


class Part(NamedTuple):
    title: str
    paths: str
    """Directories, files and tests in `tests/`, with `*` as a wildcard. Tests on servers start in this
    order, and those that only compute in the reverse order, so the longest are at the ends.
    """

    repeats: str = ""
    """A marker expression, if the part runs tests again under other conditions."""

    options: tuple[str, ...] = ()
    versions: str = ""
    """The versions of PostgreSQL to use in turn, instead of the system's."""

    newest: str = ""
    """The packages to take from Debian's testing suite, instead of the system's."""

    def files(self) -> list[str]:
        """Return the paths, relative to the checkout."""
        found = (one for pattern in self.paths.split() for one in _expand(pattern))
        return list(dict.fromkeys(found))


PARTS = (
    Part(
        "the oldest and the newest stable PostgreSQL",
        f"{LOST_HOST_ON_ETCD} scenarios/test_synchronous.py "
        "scenarios/test_slots.py::test_a_consumer_misses_nothing_through_two_switchovers "
        "scenarios/test_maintenance.py::test_a_replica_whose_slot_was_given_up_comes_back "
        "bridges/postgres",
        repeats="server",
        versions="12 18",
    ),
    Part(
        "the other versions of PostgreSQL",
        f"{LOST_HOST_ON_ETCD} bridges/postgres",
        repeats="server and not slow",
        versions="13 14 16 17 19",
    ),
    Part(
        "durations, one test at a time",
        "scenarios/test_poolers_and_takeovers.py faults/test_takeovers.py "
        "applications/test_recipes.py::test_sessions_survive_a_stall_of_one_second "
        "applications/test_recipes.py::test_readers_survive_a_restart_of_the_standbys_daemons "
        "replay/logs/test_large_logs.py",
        options=("-n0",),
    ),
    Part(
        "upgrades of PostgreSQL, and their interruptions",
        "scenarios/test_upgrade_kills.py scenarios/test_upgrade.py "
        "scenarios/test_upgrade_backups.py scenarios/test_upgrade_rehearsals.py",
    ),
    Part("checks and failures of upgrades", "scenarios/test_upgrade*.py"),
    Part(
        "backups and restores",
        "scenarios/test_restores.py scenarios/test_disaster_recovery.py "
        "regnal/operations/backups regnal/operations/restore",
    ),
    Part(
        "operation on varied hosts, and incident reports",
        "scenarios/test_host_variations.py scenarios/test_slots.py "
        "scenarios/test_poolers.py scenarios/test_maintenance.py "
        "scenarios/test_operation.py scenarios/test_citus.py replay/explain",
    ),
    Part(
        "Patroni, and the DCS bridges",
        f"{DAY}[etcd3] {DAY}[etcd] {DAY}[zookeeper] contract/test_[!d]*.py "
        "scenarios/test_mixed.py bridges/dcs",
    ),
    Part("rounds of injected faults", "faults/test_rounds.py"),
    Part("other injected faults", "faults"),
    Part("mutants, and Patroni on the remaining DCS", "contract mutations"),
    Part(
        "failovers and restores on each DCS, fencing, and simulated scenarios",
        "scenarios/test_failover.py scenarios/test_restores_by_dcs.py scenarios/test_fencing.py "
        "scenarios/test_takeover*.py scenarios/simulated",
    ),
    Part(
        "the other scenarios, and the PostgreSQL bridge", "scenarios bridges/postgres"
    ),
    Part("the recipes for applications", "applications"),
    Part("alerts, routine work, and the truth of reports", "monitoring oracle"),
    Part("the model checker", "model_checker"),
    Part(
        "packages, the manual and all other tests",
        ".",
    ),
    Part(
        "the newest etcd, ZooKeeper, HAProxy, PgBouncer and pgBackRest",
        f"{LOST_HOST_ON_ETCD} scenarios/test_failover.py::{LOST_HOST}[etcd] "
        f"scenarios/test_failover.py::{LOST_HOST}[zookeeper] "
        "applications/test_recipes.py::test_no_client_hangs_after_a_silent_loss_of_the_leader "
        "applications/test_recipes.py::test_sessions_survive_a_restart_of_the_leaders_daemon "
        "scenarios/test_poolers.py::test_all_members_are_restarted_and_no_client_notices "
        "scenarios/test_restores.py::test_a_dropped_table_is_back_on_all_members[pgbackrest-True] "
        "scenarios/test_restored_dcs.py bridges/dcs/etcd* bridges/dcs/zookeeper "
        "bridges/dcs/test_conformance.py bridges/dcs/test_dcs_rollback.py bridges/backups "
        "bridges/http/test_haproxy.py",
        repeats="server",
        newest="etcd-server etcd-client libzookeeper-java haproxy pgbouncer pgbackrest",
    ),
    Part(
        "properties with more examples",
        ".",
        repeats="hypothesis and not server",
        options=("--hypothesis-profile=thorough",),
    ),
)


def _expand(pattern: str) -> list[str]:
    if "*" not in pattern:
        return [str(Path("tests", pattern))]
    return sorted(map(str, Path("tests").glob(pattern)))


def selection(part: Part) -> list[str]:
    """Return pytest's arguments that select the tests of a part."""
    if part.repeats:
        return ["-m", part.repeats, *part.files()]
    earlier = [one for one in PARTS[: PARTS.index(part)] if not one.repeats]
    taken = [*SCENARIOS, *(path for one in earlier for path in one.files())]
    return ["-m", "slow", *(f"--deselect={one}" for one in taken), *part.files()]


def run_pytest(arguments: Sequence[str], **variables: str) -> int:
    """Return pytest's exit status."""
    command = [sys.executable, "-m", "pytest", *arguments]
    with subprocess.Popen(command, env=os.environ | variables) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            _clean_up_after(process)
            raise


def _clean_up_after(interrupted: subprocess.Popen[bytes]) -> None:
    """Wait for pytest, and kill what it leaves. xdist gives its workers only ten seconds."""
    started: set[psutil.Process] = set()
    while interrupted.poll() is None:
        started.update(psutil.Process().children(recursive=True))
        time.sleep(0.1)
    for one in started:
        with contextlib.suppress(psutil.NoSuchProcess):
            one.kill()


def run_on_version(version: str, arguments: Sequence[str]) -> int:
    """Install a version of PostgreSQL and run pytest on it."""
    click.echo(f"\nOn PostgreSQL {version}:")
    status = subprocess.call(["tools/install-postgresql", POSTGRES_ROOT, version])
    programs = POSTGRES_ROOT / version / "bin"
    return status or run_pytest(arguments, POSTGRES_BIN_DIR=str(programs))


def run_with_newest(packages: str, arguments: Sequence[str]) -> int:
    """Unpack Debian's newest packages, and run pytest with their programs."""
    status = subprocess.call(["tools/unpack-newest", NEWEST_ROOT, *packages.split()])
    return status or run_pytest(
        arguments,
        PATH=f"{NEWEST_ROOT}/bin:{os.environ['PATH']}",
        ZOOKEEPER_LIBRARY_DIR=f"{NEWEST_ROOT}/usr/share/java",
    )


def has_passed(part: Part, arguments: Sequence[str]) -> bool:
    words = [*selection(part), *arguments, *part.options, CHECK_SKIPS]
    if part.newest:
        return run_with_newest(part.newest, words) == 0
    if not part.versions:
        return run_pytest(words) == 0
    versions = (os.environ.get("PG_VERSIONS") or part.versions).split()
    failed = [version for version in versions if run_on_version(version, words)]
    if failed:
        click.echo(f"Failed on PostgreSQL {', '.join(failed)}")
    return not failed


@click.group(help=__doc__)
def main() -> None:
    os.chdir(Path(__file__).parents[1])


@main.command()
@click.argument("arguments", nargs=-1)
def features(arguments: tuple[str, ...]) -> None:
    """Run a scenario for every feature. ARGUMENTS after -- go to pytest."""
    sys.exit(run_pytest([*SCENARIOS, *arguments]))


@main.command()
@click.argument("arguments", nargs=-1)
def oldest(arguments: tuple[str, ...]) -> None:
    """Run failovers and the commands with the oldest libraries. ARGUMENTS after -- go to pytest."""
    for name, minimum in minimum_versions().items():
        if Version(found := metadata.version(name)) != minimum:
            raise click.ClickException(
                f"{name} {found} would be tested, but pyproject.toml allows {minimum}; "
                "run `make test-oldest`, or declare a minimum version that exists"
            )
    files = (one for pattern in WITH_OLDEST_LIBRARIES for one in _expand(pattern))
    sys.exit(run_pytest([*files, *arguments]))


@main.command(
    epilog="\b\n"
    + "\n".join(f"{number:2}  {one.title}" for number, one in enumerate(PARTS, start=1))
)
@click.option("--part", "chosen", type=click.IntRange(1, len(PARTS)))
@click.argument("arguments", nargs=-1)
def release(chosen: int | None, arguments: tuple[str, ...]) -> None:
    """Run the release suite, or one of its parts. ARGUMENTS after -- go to pytest."""
    if has_room_in_memory():
        # The other suites use the disk. Flushing the files of a new server takes seconds there.
        os.environ.setdefault("TMPDIR", str(MEMORY))
    results = {}
    for number, part in enumerate(PARTS, start=1):
        if chosen in (None, number):
            name = f"Part {number} of {len(PARTS)}, {part.title}"
            click.echo(f"\n{name}")
            started = time.monotonic()
            passed = has_passed(part, arguments)
            minutes = (time.monotonic() - started) / 60
            verdict = "passed" if passed else "FAILED"
            result = f"{name}: {verdict} in {minutes:.1f} min"
            click.echo(result)
            results[result] = passed
    if len(results) > 1:
        click.echo("\n".join(["", *results]))
    sys.exit(not all(results.values()))


if __name__ == "__main__":
    main()
