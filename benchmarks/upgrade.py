"""Time a major version upgrade, compared with Patroni's manual procedure.

    python -m benchmarks.upgrade --tables 100 --size 0.1 --manual

Each run has three members in quorum mode on etcd, and a client that writes throughout. The
result is its longest time without a commit. The manual procedure is that of
docs/upgrade.md on Regnal's daemons, scripted, with the standbys cloned afterward.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from benchmarks.restore import BLOCK_MB, INSERT_BLOCK_SQL, REPEAT_BLOCK_SQL
from regnal.demo.binaries import unprivileged_user
from regnal.demo.cluster import SCOPE, DemoMember, Document
from regnal.messages.base import Seconds
from tests.scenarios.upgrades import UpgradeSite, upgrade_site
from tests.servers.members import journal_messages

LONG_TIMEOUT: Seconds = 3600.0
TABLES_PER_TRANSACTION = 100


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--tables", type=int, default=100)
    parser.add_argument("--size", type=float, default=0.1, help="GB")
    parser.add_argument("--versions", type=int, nargs=2, default=(15, 18))
    parser.add_argument("--manual", action="store_true", help="also upgrade by hand")
    parser.add_argument(
        "--asynchronous", action="store_true", help="not in quorum mode"
    )
    args = parser.parse_args()
    procedures = {"regnalctl upgrade": upgrade_by_command}
    if args.manual:
        procedures["by hand"] = upgrade_by_hand
    for name, procedure in procedures.items():
        with populated_site(
            args.tables, args.size, *args.versions, quorum=not args.asynchronous
        ) as site:
            started = time.monotonic()
            own_time = procedure(site)
            site.scenario.wait_for_commits()
            outage = site.scenario.writer.longest_outage(started).seconds
            print(f"{name}: {outage:.1f} s without writes, pg_upgrade {own_time:.1f} s")


@contextmanager
def populated_site(
    tables: int, size: float, old: int, new: int, *, quorum: bool
) -> Iterator[UpgradeSite]:
    with (
        tempfile.TemporaryDirectory() as folder,
        upgrade_site(
            Path(folder), old, new, quorum=quorum, modify=_allow_many_locks
        ) as site,
    ):
        scenario, leader = site.scenario, site.scenario.leader()
        for first in range(0, tables, TABLES_PER_TRANSACTION):
            numbers = range(first, min(first + TABLES_PER_TRANSACTION, tables))
            statements = (
                f"CREATE TABLE t{n} (id int PRIMARY KEY, note text)" for n in numbers
            )
            scenario.sql(leader, ";".join(statements))
        scenario.sql(leader, "CREATE TABLE filler (data bytea)")
        scenario.sql(leader, INSERT_BLOCK_SQL)
        scenario.sql(leader, REPEAT_BLOCK_SQL.format(size * 1024 / BLOCK_MB))
        scenario.wait("the standbys", scenario.cluster.is_complete, LONG_TIMEOUT)
        for member in scenario.members:
            scenario.sql(member, "CHECKPOINT")
        yield site


def _allow_many_locks(_member: DemoMember, document: Document) -> None:
    """pg_dump, which pg_upgrade runs, locks all tables of a database."""
    postgresql = document["bootstrap"]["dcs"].setdefault("postgresql", {})
    postgresql.setdefault("parameters", {})["max_locks_per_transaction"] = 256


def upgrade_by_command(site: UpgradeSite) -> Seconds:
    leader = site.scenario.leader()
    site.upgrade()
    (staged,) = journal_messages(leader, "upgrade_staged")
    return float(staged["data"]["took"])


def upgrade_by_hand(site: UpgradeSite) -> Seconds:
    """The new cluster is created before the outage begins, as `regnalctl upgrade` does."""
    scenario, cluster = site.scenario, site.scenario.cluster
    leader, standbys = scenario.leader(), scenario.replicas()
    old, new = site.programs.bin_dir(site.old), site.programs.bin_dir(site.new)
    data = leader.directory / "upgraded"
    _run(
        leader,
        new / "initdb",
        "--auth=trust",
        "--encoding=UTF8",
        "--data-checksums",
        "-U",
        "postgres",
        data,
    )
    for member in (*standbys, leader):
        cluster.stop_daemon(member)
    started = time.monotonic()
    _run(
        leader,
        *(new / "pg_upgrade", "--link", "--jobs=2", "-U", "postgres"),
        *("-b", old, "-B", new, "-d", leader.data, "-D", data),
    )
    own_time = time.monotonic() - started
    for name in ("pg_hba.conf", "patroni.dynamic.json"):
        _run(leader, "cp", leader.data / name, data)
    leader.data.rename(leader.directory / "old")
    data.rename(leader.data)
    answers = f"{SCOPE}\nYes I am aware\n{leader.name}\n"
    ctl = Path(sys.executable).with_name("regnalctl")
    _run(leader, ctl, "-c", leader.configuration, "remove", SCOPE, answers=answers)
    for member in scenario.members:
        document = yaml.safe_load(member.configuration.read_text())
        document["postgresql"]["bin_dir"] = str(new)
        cluster.configure(member, document)
    cluster.start(leader)
    scenario.wait_for_commits()
    for member in standbys:
        shutil.rmtree(member.data)
        cluster.start(member)
    scenario.wait("the standbys", cluster.is_complete, LONG_TIMEOUT)
    return own_time


def _run(member: DemoMember, *argv: str | Path, answers: str = "") -> None:
    user = unprivileged_user()
    postgresql = yaml.safe_load(member.configuration.read_text())["postgresql"]
    password = postgresql["authentication"]["superuser"]["password"]
    subprocess.run(
        argv,
        env={**os.environ, "PGPASSWORD": password},
        check=True,
        input=answers,
        text=True,
        stdout=subprocess.DEVNULL,
        cwd=member.directory,
        user=user.uid,
        group=user.gid,
    )


if __name__ == "__main__":
    main()
