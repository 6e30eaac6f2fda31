"""The life cycle of a cluster on realistic hosts (`tests/servers/variations.py`).

Two clusters have all variations. Two others have half of them each, because one variation can
hide the effect of another. Every cluster is bootstrapped once and goes through the tests in
their order.
"""

import contextlib
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import psycopg2
import pytest

from regnal.demo.cluster import SCOPE, DemoMember, Document
from tests.faults.lab import Lab, running_lab
from tests.faults.network import needs_namespaces
from tests.scenarios.journals import assert_one_primary_at_a_time
from tests.scenarios.restores import DroppedTable
from tests.scenarios.test_takeover import let_standbys_take_over
from tests.servers.archives import (
    BACKUP_END_DELAY,
    Archive,
    PgBackRestArchive,
    archive,
    needs_barman,
    needs_pgbackrest,
)
from tests.servers.etcd import needs_etcd
from tests.servers.hosts import HostedCluster, needs_hosts
from tests.servers.members import (
    EmbeddedRaft,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    running_cluster,
    stop_sending,
    synchronous_standbys,
)
from tests.servers.variations import LAB_ONLY, Variation, is_available, wal_location

pytestmark = [
    pytest.mark.server,
    needs_namespaces,
    needs_hosts,
    needs_etcd,
    needs_pgbackrest,
]

AVAILABLE = tuple(filter(is_available, Variation))
WITHOUT_LATENCY = tuple(one for one in AVAILABLE if one is not Variation.DCS_LATENCY)
"""With a slow DCS, the life cycle takes too long for `make test`."""


@dataclass
class Site:
    """A cluster on hosts with variations."""

    lab: Lab
    variations: tuple[Variation, ...]
    archive: Archive
    dropped: DroppedTable | None = None

    @property
    def scenario(self) -> ScenarioCluster:
        return self.lab.scenario

    @property
    def cluster(self) -> HostedCluster:
        assert isinstance(self.lab.cluster, HostedCluster)
        return self.lab.cluster

    def run(self, member: DemoMember, *command: str) -> str:
        """Run a program on the member's host, and assert that it succeeds."""
        result = self.cluster.run(member, *command)
        assert result.returncode == 0, (command, result.stdout, result.stderr)
        return result.stdout

    def back_up(self, leader: DemoMember) -> None:
        if not isinstance(self.archive, PgBackRestArchive):
            self.archive.initialize(leader)
            return
        program = shlex.split(self.archive.program(leader))
        self.run(leader, *program, "--type=full", "backup")
        self.query(leader, f"SELECT pg_sleep({BACKUP_END_DELAY})")

    def restore(self, member: DemoMember, *arguments: str) -> None:
        result = self.cluster.ctl_on(member, "restore", *arguments)
        assert result.returncode == 0, (result.stdout, result.stderr)

    def reinitialize(self, standby: DemoMember) -> None:
        """Run `reinit`, and wait until the standby runs on a new copy."""
        start = last_record(standby)
        self.scenario.ctl("reinit", SCOPE, standby.name, "--force", "--wait")
        assert journal_messages(standby, "postgres_cloned", start)
        self.scenario.wait_until_healthy()

    def query(self, member: DemoMember, statement: str) -> list[tuple[Any, ...]]:
        """Run a statement, waiting until the server has a connection and the tables."""
        rows: list[list[tuple[Any, ...]]] = []

        def has_run() -> bool:
            with contextlib.suppress(
                psycopg2.OperationalError, psycopg2.errors.UndefinedTable
            ):
                rows.append(self.scenario.sql(member, statement))
            return bool(rows)

        self.scenario.wait(f"{statement} on {member.name}", has_run)
        return rows[0]

    def assert_intact(self) -> None:
        """Assert that the cluster is healthy, has all rows, and has kept its layout."""
        self.scenario.wait_until_healthy()
        acknowledged = set(self.scenario.writer.acknowledged)
        rows = self.query(self.scenario.leader(), "SELECT id FROM regnal_demo")
        assert acknowledged - {row for (row,) in rows} == set()
        for member in self.scenario.members:
            self.assert_layout(member)

    def assert_layout(self, member: DemoMember) -> None:
        if Variation.WAL_VOLUME in self.variations:
            location = wal_location(self.cluster.hosts[member])
            assert (member.data / "pg_wal").readlink() == location
        for variation, table in (
            (Variation.TABLESPACE, "in_early"),
            (Variation.LATE_TABLESPACE, "in_late"),
        ):
            if variation in self.variations:
                assert self.query(member, f"SELECT count(*) FROM {table}") == [(100,)]
        if Variation.DEBIAN_LAYOUT in self.variations:
            assert self.query(member, "SHOW work_mem") == [("5MB",)]


@pytest.fixture(
    scope="module",
    params=[
        pytest.param((WITHOUT_LATENCY, "pgbackrest"), id="all"),
        pytest.param(
            (AVAILABLE, "barman"),
            id="all-with-barman-and-dcs-latency",
            marks=[pytest.mark.slow, needs_barman],
        ),
        *(
            pytest.param(
                (WITHOUT_LATENCY[start::2], "pgbackrest"),
                id=f"half-{start + 1}",
                marks=pytest.mark.slow,
            )
            for start in range(2)
        ),
    ],
)
def shared_site(request: pytest.FixtureRequest) -> Iterator[Site]:
    variations, tool = request.param
    with archive(tool) as repository:

        def modify(member: DemoMember, document: Document) -> None:
            let_standbys_take_over(member, document)
            repository.amend(member, document)

        with running_lab(
            "etcd3", modify, synchronous=True, variations=variations
        ) as lab:
            site = Site(lab, variations, repository)
            if isinstance(repository, PgBackRestArchive):
                leader = lab.scenario.leader()
                program = shlex.split(repository.program(leader))
                site.run(leader, *program, "stanza-create")
            yield site
            assert_one_primary_at_a_time(lab.scenario.members)


@pytest.fixture
def site(shared_site: Site) -> Site:
    """A healthy cluster, whatever the previous test left behind."""
    shared_site.lab.heal()
    return shared_site


def test_members_bootstrap_and_join(site: Site) -> None:
    site.assert_intact()
    leader = site.scenario.leader()
    if Variation.GERMAN_MESSAGES in site.variations:
        assert "Datenbanksystem ist bereit" in leader.log.read_text()
    if Variation.FULL_CONNECTIONS in site.variations:
        sessions = "SELECT count(*) >= 37 FROM pg_stat_activity WHERE datid IS NOT NULL"
        site.scenario.wait(
            "a full server", lambda: site.query(leader, sessions) == [(True,)]
        )


def test_switchover(site: Site) -> None:
    candidate = _wait_for_two_voters(site)[0]
    site.scenario.ctl("switchover", SCOPE, "--candidate", candidate.name, "--force")
    site.assert_intact()
    assert site.scenario.leader() is candidate


def test_failover_after_the_leader_shuts_down(site: Site) -> None:
    former = site.scenario.leader()
    assert site.cluster.stop_daemon(former) == 0
    site.cluster.kill(former)
    successor = site.scenario.wait_for_another_leader(former)
    site.scenario.wait_for_commits()
    site.cluster.start(former)
    site.assert_intact()
    assert site.scenario.leader() is successor


def test_takeover_and_rewind_after_the_leaders_host_is_lost(site: Site) -> None:
    former = site.scenario.leader()
    _wait_for_two_voters(site)
    # The last verdict in the leader's journal can be from an earlier term, so read the DCS.
    site.scenario.wait(
        "standbys that may take over",
        lambda: "Takeover: after the leader is" in site.scenario.ctl("list", SCOPE),
    )
    start = {member: last_record(member) for member in site.scenario.members}
    stop_sending(former)
    # This commit is flushed only locally, so the former leader has to be rewound.
    site.query(former, "SET synchronous_commit = local; CREATE TABLE diverged ()")
    site.lab.lose_host(former)
    successor = site.scenario.wait_for_another_leader(former)
    assert journal_messages(successor, "takeover_due", start[successor])
    site.scenario.wait_for_commits()
    site.lab.restart_host(former)
    site.assert_intact()
    assert journal_messages(former, "postgres_rewound", start[former])
    assert not journal_messages(former, "postgres_cloned", start[former])
    assert site.query(former, "SELECT to_regclass('diverged')") == [(None,)]


def test_reinit(site: Site) -> None:
    site.reinitialize(site.scenario.replicas()[0])
    site.assert_intact()


def test_restart_of_the_primary(site: Site) -> None:
    leader = site.scenario.leader()
    postmaster = postmaster_pid(leader)
    site.scenario.ctl("restart", SCOPE, leader.name, "--force")
    site.assert_intact()
    assert site.scenario.leader() is leader
    assert postmaster_pid(leader) != postmaster


def test_roll_restarts_every_member(site: Site) -> None:
    postmasters = set(map(postmaster_pid, site.scenario.members))
    site.scenario.ctl("roll", "restart", "--force")
    site.assert_intact()
    assert postmasters.isdisjoint(map(postmaster_pid, site.scenario.members))


def restore_dropped_table(site: Site) -> DroppedTable:
    """Drop a table, and restore the cluster to the time before, unless a test has done so.

    A restore discards rows, so only other restores may follow.
    """
    if site.dropped is not None:
        return site.dropped
    leader = site.scenario.leader()
    site.back_up(leader)
    dropped = DroppedTable(site.scenario)
    postmasters = list(map(postmaster_pid, site.scenario.members))
    site.restore(leader, "--to", dropped.target_time, "--force")
    site.scenario.wait_for_commits()
    assert list(map(postmaster_pid, site.scenario.members)) == postmasters
    site.restore(leader, "--accept")
    site.scenario.wait_until_healthy()
    site.dropped = dropped
    return dropped


def test_restore(site: Site) -> None:
    dropped = restore_dropped_table(site)
    for member in site.scenario.members:
        dropped.assert_undone(site.scenario, member)
        site.assert_layout(member)


@pytest.mark.slow
def test_accepted_restore_is_reverted(site: Site) -> None:
    restore_dropped_table(site)
    leader = site.scenario.leader()
    site.restore(leader, "--undo", "--force")
    site.restore(leader, "--accept")
    site.scenario.wait_until_healthy()
    for member in site.scenario.members:
        assert site.query(member, "SELECT to_regclass('precious')") == [(None,)]
        site.assert_layout(member)


@pytest.mark.slow
def test_clones_and_backups_work_after_a_restore(site: Site) -> None:
    restore_dropped_table(site)
    leader, standby = site.scenario.leader(), site.scenario.replicas()[0]
    site.reinitialize(standby)
    site.assert_layout(standby)
    assert not list(standby.data.rglob("data.before-*"))
    site.back_up(leader)
    side = str(standby.directory / "side")
    site.restore(standby, "--latest", "--beside", side)
    site.restore(standby, "--remove", side)
    verified = site.cluster.ctl_on(leader, "backup", "--verify")
    assert verified.returncode == 0, (verified.stdout, verified.stderr)


@pytest.mark.slow
def test_variations_work_without_the_lab() -> None:
    variations = set(AVAILABLE) - LAB_ONLY
    with running_cluster(EmbeddedRaft(), variations=variations) as scenario:
        former = scenario.leader()
        assert (former.data / "pg_wal").is_symlink()
        candidate = scenario.replicas()[0]
        scenario.ctl("switchover", SCOPE, "--candidate", candidate.name, "--force")
        scenario.wait_until_healthy()
        assert scenario.leader() is candidate


def _wait_for_two_voters(site: Site) -> list[DemoMember]:
    site.scenario.wait(
        "two synchronous standbys",
        lambda: len(synchronous_standbys(site.scenario)) == 2,
    )
    return site.scenario.replicas()
