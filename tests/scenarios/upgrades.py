"""A cluster with two major versions of PostgreSQL installed, for the upgrade scenarios."""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from regnal.demo.cluster import Amend, DemoMember, Document, leave_unchanged
from tests.scenarios.journals import (
    Replays,
    assert_hash_chains_intact,
    assert_one_primary_at_a_time,
)
from tests.scenarios.test_takeover import let_standbys_take_over
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.members import ScenarioCluster, journal_messages, running_cluster
from tests.servers.postgres import installed_version
from tests.servers.scratch import SCRATCH
from tests.servers.variations import Variation

SCHEMA = """
CREATE EXTENSION amcheck;
CREATE TABLE orders (id serial PRIMARY KEY, note text);
INSERT INTO orders (note) SELECT repeat(md5(n::text), n % 200) FROM generate_series(1, 2000) n;
DELETE FROM orders WHERE id % 7 = 0;
CREATE UNLOGGED TABLE sessions AS SELECT 1 AS id;
SELECT lo_from_bytea(4711, 'a large object')
"""

CONTENT = (
    "SELECT (SELECT md5(string_agg(id || note, '' ORDER BY id)) FROM orders),"
    " encode(lo_get(4711), 'escape')"
)


class Installations:
    """Directories of links, laid out like Debian's, in which a program can be replaced."""

    def __init__(self, root: Path, versions: tuple[int, ...]) -> None:
        self.root = root
        for version in versions:
            self.bin_dir(version).mkdir(parents=True)
            for program in installed_version(version).iterdir():
                (self.bin_dir(version) / program.name).symlink_to(program)

    def bin_dir(self, version: int) -> Path:
        return self.root / str(version) / "bin"

    @contextlib.contextmanager
    def replaced(self, version: int, name: str, script: str) -> Iterator[None]:
        """Run a shell script instead of a program. `$real` is the program."""
        path = self.bin_dir(version) / name
        real = path.readlink()
        path.unlink()
        path.write_text(f"#!/bin/sh\nreal={real}\n{script}\n")
        path.chmod(0o755)
        try:
            yield
        finally:
            path.unlink()
            path.symlink_to(real)


@contextlib.contextmanager
def installations(*versions: int) -> Iterator[Installations]:
    root = Path(tempfile.mkdtemp(prefix="regnal-versions-", dir=SCRATCH))
    root.chmod(0o755)
    try:
        yield Installations(root, versions)
    finally:
        shutil.rmtree(root)


@dataclass
class UpgradeSite:
    scenario: ScenarioCluster
    programs: Installations
    old: int
    new: int
    content: object = None
    rows_before: set[int] = field(default_factory=set)
    """The rows that were acknowledged before the last upgrade."""

    lost: set[int] = field(default_factory=set)

    def load(self) -> None:
        self.scenario.sql(self.scenario.leader(), SCHEMA)
        self.scenario.sql(self.scenario.leader(), "VACUUM orders")
        self.content = self.scenario.sql(self.scenario.leader(), CONTENT)

    def upgrade(self, *arguments: str) -> str:
        self.rows_before = set(self.scenario.writer.acknowledged) - self.lost
        return self.scenario.ctl(
            "upgrade", "--to", str(self.new), "--force", *arguments
        )

    def record(self) -> dict:
        for member in self.scenario.members:
            if config := self.scenario.cluster.get(member, "config"):
                return config.get("upgrade", {})
        return {}

    def held(self) -> DemoMember:
        name = self.record()["held"]
        return next(one for one in self.scenario.members if one.name == name)

    def was_cloned(self, member: DemoMember, after: int) -> bool:
        return bool(journal_messages(member, "postgres_cloned", after))

    def forget_lost_rows(self) -> None:
        """After an undo, exempt the rows that the new version has acknowledged."""
        self.scenario.wait_for_commits()
        rows = self.scenario.sql(self.scenario.leader(), "SELECT id FROM regnal_demo")
        kept = {row for (row,) in rows}
        assert self.rows_before <= kept
        self.lost = {
            one for one in self.scenario.writer.acknowledged if one < max(kept)
        } - kept

    def assert_intact(self, version: int, *members: DemoMember) -> None:
        """Assert that the members run `version`, and have every acknowledged row."""
        scenario = self.scenario
        scenario.wait_for_commits()
        acknowledged = set(scenario.writer.acknowledged) - self.lost
        for member in members or scenario.members:
            assert data_version(member) == version
            scenario.wait(
                f"all rows on {member.name}",
                lambda member=member: (
                    acknowledged
                    <= {
                        row
                        for (row,) in scenario.sql(member, "SELECT id FROM regnal_demo")
                    }
                ),
            )
            assert scenario.sql(member, CONTENT) == self.content

    def assert_amcheck_is_clean(self, *members: DemoMember) -> None:
        for member in members or self.scenario.members:
            dsn = self.scenario.cluster.connection_string_to(member)
            program = self.programs.bin_dir(self.new) / "pg_amcheck"
            result = subprocess.run(
                [program, "--heapallindexed", "--schema=public", dsn],
                capture_output=True,
                text=True,
                check=False,
            )
            assert (result.returncode, result.stdout) == (0, ""), result.stderr


def data_version(member: DemoMember) -> int | None:
    with contextlib.suppress(OSError, ValueError):
        return int((member.data / "PG_VERSION").read_text())
    return None


@contextlib.contextmanager
def upgrade_site(
    folder: Path,
    old: int,
    new: int,
    *,
    quorum: bool = True,
    dcs_name: str = "etcd3",
    modify: Amend = leave_unchanged,
    variations: Collection[Variation] = (),
) -> Iterator[UpgradeSite]:
    """Yield a loaded cluster of version `old`. Its journals are verified afterward."""
    with installations(old, new) as programs, DCS_BACKENDS[dcs_name](folder) as dcs:

        def configure(member: DemoMember, document: Document) -> None:
            document["postgresql"]["bin_dir"] = str(programs.bin_dir(old))
            if quorum:
                let_standbys_take_over(member, document)
            modify(member, document)

        with running_cluster(
            dcs, configure, synchronous=quorum, variations=variations
        ) as scenario:
            scenario.keep_files = True
            site = UpgradeSite(scenario, programs, old, new)
            site.load()
            yield site
            assert_one_primary_at_a_time(scenario.members)
            assert_hash_chains_intact(scenario.members)
            Replays(scenario.members).assert_same()
            scenario.keep_files = False
