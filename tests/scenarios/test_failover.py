"""The main failover scenarios. The bootstrap, the switchover, the DCS outages and the lost
host run on every DCS, and the others on etcd.
"""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Mapping

import psutil
import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.demo.cluster import DemoMember
from tests.scenarios.conftest import ALL_DCS, only_with
from tests.scenarios.journals import assert_explained, assert_traced
from tests.scenarios.lease_timing import assert_ended_within_its_lease, lease_ends_at
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    TIMEOUT,
    TTL,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    stop_sending,
    synchronous_standbys,
)
from tests.servers.ports import free_port

pytestmark = [pytest.mark.server, needs_etcd]

on_etcd = only_with(dcs_name="etcd3")


@pytest.fixture(scope="module", params=ALL_DCS)
def dcs_name(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


def test_three_members_make_one_cluster(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    assert cluster.dynamic()["ttl"] == TTL
    created = {
        m.name for m in cluster.members if journal_messages(m, "database_initialised")
    }
    assert created == {leader.name}
    assert len({identity(cluster, member) for member in cluster.members}) == 1
    for replica in cluster.replicas():
        assert journal_messages(replica, "postgres_cloned")
        assert not cluster.accepts_writes(replica)
    streaming = cluster.sql(leader, "SELECT application_name FROM pg_stat_replication")
    assert sorted(streaming) == sorted((m.name,) for m in cluster.replicas())


def test_a_switchover_makes_the_named_candidate_the_primary(
    cluster: ScenarioCluster,
) -> None:
    former, (candidate, other) = cluster.leader(), cluster.replicas()
    before, timeline = time.monotonic(), cluster.timeline(former)
    cluster.ctl(
        "switchover", "--leader", former.name, "--candidate", candidate.name, "--force"
    )
    cluster.wait("the candidate", lambda: cluster.cluster.leader() is candidate)
    cluster.wait_until_healthy()
    assert cluster.timeline(candidate) == timeline + 1
    cluster.record_outage("switchover", before)
    assert cluster.writer.missing_rows() == []
    assert not journal_messages(former, "rewind_postgres"), (
        "its shutdown record was replicated"
    )
    assert other in cluster.replicas()
    assert_explained(cluster.members, "switchover", former=former, leader=candidate)
    assert_traced(cluster.members, "switchover", former=former, leader=candidate)


@on_etcd
def test_a_killed_postmaster_is_started_again(cluster: ScenarioCluster) -> None:
    """PostgreSQL crashes while its host keeps running."""
    leader = cluster.leader()
    before, pid = time.monotonic(), postmaster_pid(leader)
    os.kill(pid, signal.SIGKILL)
    cluster.wait("it to end", lambda: not psutil.pid_exists(pid))
    cluster.wait("a primary", lambda: postmaster_pid(cluster.leader()) != pid)
    cluster.wait_until_healthy()
    cluster.record_outage("postmaster killed", before)
    assert cluster.writer.missing_rows() == []
    now = cluster.leader()
    assert_explained(cluster.members, "postgres_killed", former=leader, leader=now)


def test_a_daemon_killed_alone_leaves_postgresql_running(
    cluster: ScenarioCluster,
) -> None:
    leader, (replica, _) = cluster.leader(), cluster.replicas()
    pids = {m.name: postmaster_pid(m) for m in cluster.members}
    timeline, before = cluster.timeline(leader), time.monotonic()
    for member in (leader, replica):
        cluster.cluster.kill_daemon(member)
        cluster.wait_for_commits()
        cluster.cluster.start(member)
        cluster.wait("a response", lambda m=member: is_healthy(cluster, m))  # type: ignore[misc]
    cluster.wait_until_healthy()
    assert cluster.leader() is leader
    assert cluster.timeline(leader) == timeline
    assert {m.name: postmaster_pid(m) for m in cluster.members} == pids
    cluster.record_outage("daemon killed alone", before)
    assert cluster.writer.missing_rows() == []


def test_no_member_accepts_writes_without_the_dcs(cluster: ScenarioCluster) -> None:
    """The leader is demoted before its lease expires. When the DCS returns, a leader is
    elected with the same data.
    """
    leader = cluster.leader()
    system, before = identity(cluster, leader), time.monotonic()
    start_record = last_record(leader)
    cluster.dcs.stop(cluster)
    cluster.wait("writes to stop", lambda: not cluster.accepts_writes(leader))
    assert_ended_within_its_lease(leader, start_record)
    assert cluster.cluster.status(leader, "primary") != 200
    assert not any(map(cluster.accepts_writes, cluster.members))
    cluster.dcs.resume(cluster)
    cluster.wait_until_healthy()
    cluster.record_outage("store stopped", before)
    assert identity(cluster, cluster.leader()) == system
    assert not any(
        journal_messages(m, "data_directory_removed") for m in cluster.members
    )


def test_failsafe_mode_keeps_writes_without_the_dcs(cluster: ScenarioCluster) -> None:
    """P-FSAFE-01, P-FSAFE-02, P-FSAFE-06: beyond the lease, because all members agree."""
    leader = cluster.leader()
    cluster.ctl("edit-config", "--force", "-s", "failsafe_mode=true")
    cluster.wait(
        "the failsafe key on all members",
        lambda: all(
            len(cluster.cluster.get(member, "failsafe")) == len(cluster.members)
            for member in cluster.members
        ),
    )
    start_records = {member.name: last_record(member) for member in cluster.members}
    outlive_the_lease(cluster, leader)
    assert is_in_failsafe_mode(cluster, leader)
    cluster.dcs.resume(cluster)
    cluster.wait("its lease", lambda: not is_in_failsafe_mode(cluster, leader))
    cluster.wait_until_healthy()
    assert_leader_unchanged(cluster, leader, start_records)
    cluster.ctl("edit-config", "--force", "-s", "failsafe_mode=null")


@pytest.mark.slow
@on_etcd
def test_paused_leader_survives_a_dcs_outage(cluster: ScenarioCluster) -> None:
    """PAUSE-03, PAUSE-07: no other member takes the lock that it could not renew."""
    leader = cluster.leader()
    cluster.ctl("pause", "--wait")
    start_records = {member.name: last_record(member) for member in cluster.members}
    outlive_the_lease(cluster, leader)
    cluster.dcs.resume(cluster)
    cluster.ctl("resume", "--wait")
    cluster.wait_until_healthy()
    assert_leader_unchanged(cluster, leader, start_records)


@pytest.mark.slow
@on_etcd
def test_synchronous_standby_takes_over_without_data_loss(
    cluster: ScenarioCluster,
) -> None:
    """Covers safety invariant 4."""
    victim = cluster.leader()
    cluster.ctl("edit-config", "--force", "-s", "synchronous_mode=true")
    cluster.wait("a synchronous standby", lambda: bool(synchronous_standbys(cluster)))
    cluster.wait_for_commits()
    (standby,) = synchronous_standbys(cluster)
    before = time.monotonic()
    cluster.cluster.kill(victim)
    assert cluster.wait_for_another_leader(victim).name == standby
    cluster.wait_for_commits()
    cluster.record_outage("host killed, synchronous", before)
    assert cluster.writer.missing_rows() == []
    cluster.cluster.start(victim)
    cluster.wait_until_healthy()
    cluster.ctl("edit-config", "--force", "-s", "synchronous_mode=null")
    cluster.wait("no such standby", lambda: not synchronous_standbys(cluster))
    assert cluster.writer.missing_rows() == []


def test_a_killed_host_is_replaced_and_rejoins_by_rewind(
    cluster: ScenarioCluster, dcs_name: str
) -> None:
    """Unreplicated rows are lost, so this runs after the tests that expect no loss."""
    victim = cluster.leader()
    timeline, start_record = cluster.timeline(victim), last_record(victim)
    cluster.sql(victim, "CREATE TABLE IF NOT EXISTS diverged (id int)")
    cluster.wait(
        "the table", lambda: all(has_table(cluster, m) for m in cluster.members)
    )
    stop_sending(victim)
    cluster.sql(victim, "INSERT INTO diverged VALUES (1)")
    before = time.monotonic()
    cluster.cluster.kill(victim)
    successor = cluster.wait_for_another_leader(victim)
    cluster.wait_for_commits()
    assert cluster.timeline(successor) == timeline + 1
    cluster.record_outage("host killed", before)
    cluster.cluster.start(victim)
    cluster.wait_until_healthy()
    assert cluster.leader() is successor
    for member in cluster.members:
        assert cluster.sql(member, "SELECT count(*) FROM diverged") == [(0,)]
    assert journal_messages(victim, "postgres_rewound", start_record)
    assert not journal_messages(victim, "postgres_cloned", start_record)
    assert_explained(cluster.members, "host_lost", former=victim, leader=successor)
    if dcs_name == "etcd":
        return  # with API v2, members that joined later number the term differently
    trace = assert_traced(cluster.members, "failover", former=victim, leader=successor)
    by = {(span.name, span.member): span for span in trace.spans}
    elected, promoted = (by[name, successor.name] for name in ("elect", "promotion"))
    assert by["decision", successor.name].start <= elected.start
    assert elected.end <= promoted.start
    assert promoted.end < by["rewind_postgres", victim.name].start


@pytest.mark.slow
@on_etcd
def test_a_second_daemon_of_the_same_name_is_refused(cluster: ScenarioCluster) -> None:
    member = cluster.replicas()[0]
    document = twin_configuration(member, "127.0.0.1")
    elsewhere = member.directory / "twin"
    twin = member.directory / "twin.yml"
    twin.write_text(yaml.safe_dump(document))
    second = run_as_owner(member, "run", str(twin))
    assert second.returncode == 1
    assert f"'{member.name}'" in second.stderr
    log = (member.directory / "patroni.log").read_text()
    assert re.search(f"CRITICAL: .*'{member.name}'", log)
    assert not (elsewhere / "data").exists()
    cluster.wait_until_healthy()


def is_in_failsafe_mode(cluster: ScenarioCluster, member: DemoMember) -> bool:
    status = cluster.cluster.get(member, "patroni")
    return status.get("failsafe_mode_is_active", False) is True


def outlive_the_lease(cluster: ScenarioCluster, leader: DemoMember) -> None:
    """Stop the DCS until the leader's lease has expired, and check that writes
    continue.
    """
    start_record = last_record(leader)
    cluster.dcs.stop(cluster)
    # Routine records are flushed before the next non-routine one.
    cluster.wait(
        "its notice",
        lambda: bool(journal_messages(leader, "store_unreachable", start_record)),
    )
    cluster.wait("its lease to expire", lambda: lease_ends_at(leader) < boottime())
    cluster.wait_for_commits()
    assert cluster.accepts_writes(leader)


def assert_leader_unchanged(
    cluster: ScenarioCluster, leader: DemoMember, start_records: Mapping[str, int]
) -> None:
    """Assert that no member was promoted or demoted since these records."""
    for member in cluster.members:
        assert not journal_messages(
            member, "promote_postgres", start_records[member.name]
        )
        assert not journal_messages(
            member, "demote_postgres", start_records[member.name]
        )
    assert cluster.leader() is leader
    assert cluster.writer.missing_rows() == []


def identity(cluster: ScenarioCluster, member: DemoMember) -> int:
    found = cluster.sql(member, "SELECT system_identifier FROM pg_control_system()")
    identifier: int = found[0][0]
    return identifier


def has_table(cluster: ScenarioCluster, member: DemoMember) -> bool:
    found = cluster.sql(member, "SELECT to_regclass('diverged') IS NOT NULL")
    return bool(found[0][0])


def is_healthy(cluster: ScenarioCluster, member: DemoMember) -> bool:
    return cluster.cluster.status(member, "health") == 200


def twin_configuration(member: DemoMember, host: str) -> dict:
    """Return the member's configuration with directories below `twin`, and free ports on `host`."""
    document = yaml.safe_load(member.configuration.read_text())
    document["postgresql"]["data_dir"] = str(member.directory / "twin" / "data")
    document["journal"]["dir"] = str(member.directory / "twin" / "journal")
    document["log"] = {"dir": str(member.directory)}
    for section in ("postgresql", "restapi"):
        address = f"{host}:{free_port()}"
        document[section] |= {"listen": address, "connect_address": address}
    return document


def run_as_owner(
    member: DemoMember, *arguments: str
) -> subprocess.CompletedProcess[str]:
    """Run `regnal` as the user who owns the member's files."""
    owner = member.directory.stat()
    return subprocess.run(
        [sys.executable, "-m", "regnal", *arguments],
        user=owner.st_uid,
        group=owner.st_gid,
        extra_groups=[],
        cwd=member.directory,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
