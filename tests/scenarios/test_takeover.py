"""Synchronous standbys replace an unresponsive leader before its lease expires."""

import json
import os
import signal
from contextlib import closing

import psutil
import pytest
import yaml

from regnal.bridges.dcs.etcd3.store import Etcd3DCS
from regnal.bridges.dcs.interface import SyncDraft
from regnal.bridges.dcs.keys import CLUSTER_KEY, fingerprint
from regnal.demo.cluster import (
    Amend,
    DemoMember,
    Document,
    member_pids,
)
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.members import deadline_in
from tests.scenarios.journals import assert_explained
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    TTL,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    records,
    synchronous_standbys,
    wait_until_takeover_is_possible,
)

pytestmark = [pytest.mark.server, needs_etcd]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


def let_standbys_take_over(_: DemoMember, document: Document) -> None:
    settings = {"synchronous_mode": "quorum", "takeover_after": 2}
    document["bootstrap"]["dcs"] |= settings


@pytest.fixture(scope="module")
def modify() -> Amend:
    return let_standbys_take_over


def open_etcd(member):
    """Connect to etcd as `member` does, for use in a `with` statement."""
    document = yaml.safe_load(member.configuration.read_text())
    where = {"namespace": "service", "scope": document["scope"]}
    return closing(open_dcs("etcd3", document["etcd3"], **where, member=None, ttl=TTL))


def test_lost_leader_is_replaced_before_its_lease_expires(
    cluster: ScenarioCluster,
) -> None:
    victim = cluster.leader()
    wait_until_takeover_is_possible(cluster, victim)
    start_records = {member.name: last_record(member) for member in cluster.members}
    cluster.cluster.kill(victim)
    successor = cluster.wait_for_another_leader(victim)
    assert journal_messages(successor, "takeover_due", start_records[successor.name])
    cluster.wait_for_commits()
    cluster.cluster.start(victim)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []
    assert_explained(cluster.members, "host_lost", former=victim, leader=successor)


@pytest.mark.slow
def test_leader_that_exits_after_a_crash_does_not_keep_the_lease(
    cluster: ScenarioCluster,
) -> None:
    former = cluster.leader()
    wait_until_takeover_is_possible(cluster, former)
    start_record = last_record(former)
    # The suspended postmaster can neither shut down cleanly nor be restarted too early.
    postmaster = postmaster_pid(former)
    os.kill(postmaster, signal.SIGSTOP)
    cluster.cluster.signal_daemon(former, signal.SIGTERM)
    cluster.wait(
        "the start of the shutdown",
        lambda: bool(journal_messages(former, "stop_for_shutdown", start_record)),
    )
    os.kill(postmaster, signal.SIGKILL)
    cluster.cluster.stop_daemon(former)
    assert journal_messages(former, "release_leader", start_record)
    cluster.wait_for_another_leader(former)
    cluster.wait_for_commits()
    cluster.cluster.start(former)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []


def test_cluster_key_is_restored_in_the_dcs_and_appears_nowhere_else(
    cluster: ScenarioCluster,
) -> None:
    leader = cluster.leader()
    wait_until_takeover_is_possible(cluster, leader)
    with open_etcd(leader) as dcs:
        assert isinstance(dcs, Etcd3DCS)
        before = dcs.read(deadline_in(), consistent=True).cluster_key_fingerprint
        key = dcs.share_cluster_key("not stored", deadline_in())
        assert key is not None
        assert before == fingerprint(key)
        dcs._keys.delete_if([], dcs._key_space.path(CLUSTER_KEY), deadline_in())
        cluster.wait(
            "the same key in the DCS",
            lambda: (
                dcs.read(deadline_in(), consistent=True).cluster_key_fingerprint
                == before
            ),
        )
    for member in cluster.members:
        assert key not in member.log.read_text()
        assert not [record for record in records(member) if key in repr(record)]


@pytest.mark.slow
def test_standbys_do_not_return_to_a_primary_that_outlives_its_guard(
    cluster: ScenarioCluster,
) -> None:
    former = cluster.leader()
    wait_until_takeover_is_possible(cluster, former)
    logged = {member: len(member.log.read_text()) for member in cluster.replicas()}
    # Stopped first, because the daemon would replace its guard.
    cluster.cluster.signal_daemon(former, signal.SIGSTOP)
    for pid in member_pids(former):
        process = psutil.Process(pid)
        if any(word.endswith("guard_process.py") for word in process.cmdline()):
            process.kill()
    cluster.cluster.kill_daemon(former)
    cluster.wait_for_another_leader(former)
    cluster.wait(
        "a synchronous standby",
        lambda: (
            any(member.name in synchronous_standbys(cluster) for member in logged)
            and former.name not in synchronous_standbys(cluster)
        ),
    )
    assert cluster.is_in_recovery(former) is False
    assert cluster.sql(former, "SELECT pid FROM pg_stat_replication") == []
    changes = [
        line
        for member, start in logged.items()
        for line in member.log.read_text()[start:].splitlines()
        if 'parameter "primary_conninfo" changed' in line
    ]
    cluster.cluster.kill(former)
    cluster.cluster.start(former)
    cluster.wait_until_healthy()
    assert changes
    assert not [line for line in changes if f"port={former.postgres_port}" in line]
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_a_leader_whose_daemon_was_killed_returns_and_leads_again(
    cluster: ScenarioCluster,
) -> None:
    """The guard's instructions from the first term must not end the second."""
    former = cluster.leader()
    wait_until_takeover_is_possible(cluster, former)
    cluster.cluster.kill_daemon(former)
    successor = cluster.wait_for_another_leader(former)
    cluster.cluster.start(former)
    cluster.wait_until_healthy()
    cluster.ctl(
        "switchover",
        "demo",
        f"--leader={successor.name}",
        f"--candidate={former.name}",
        "--force",
    )
    cluster.wait_until_healthy()
    assert cluster.leader() is former
    postmaster = postmaster_pid(former)
    wait_until_takeover_is_possible(cluster, former)
    cluster.wait_for_commits(200)
    assert cluster.leader() is former
    assert postmaster_pid(former) == postmaster
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_the_guard_of_an_earlier_daemon_does_not_end_a_primary_that_starts_again(
    cluster: ScenarioCluster,
) -> None:
    """TAKE-07: the daemon exits after disabling takeover, before notifying its guard."""
    leader = cluster.leader()
    wait_until_takeover_is_possible(cluster, leader)
    cluster.cluster.kill_daemon(leader)
    forbid_the_takeover(leader)
    former = postmaster_pid(leader)
    os.kill(former, signal.SIGKILL)
    start_record = last_record(leader)
    cluster.cluster.start(leader)
    cluster.wait(
        "its start",
        lambda: bool(journal_messages(leader, "postgres_started", start_record)),
    )
    cluster.wait_until_healthy()
    wait_until_takeover_is_possible(cluster, leader)
    assert len(journal_messages(leader, "start_postgres", start_record)) == 1
    assert cluster.leader() is leader
    assert cluster.writer.missing_rows() == []


def forbid_the_takeover(leader: DemoMember) -> None:
    """Disable early takeover in the DCS only."""
    with open_etcd(leader) as dcs:
        sync = dcs.read(deadline_in()).sync
        draft = SyncDraft(sync.leader, sync.standbys, sync.quorum)
        assert dcs.write_sync(draft, sync.revision, deadline_in()).written


@pytest.mark.slow
def test_a_second_promotion_by_the_same_lease_names_no_standbys_of_the_first(
    cluster: ScenarioCluster,
) -> None:
    """TAKE-13, invariant 4: it was demoted while the DCS and the other daemons were
    suspended.
    """
    former, (leader, _) = cluster.leader(), cluster.replicas()
    wait_until_takeover_is_possible(cluster, former)
    start_record = last_record(leader)
    names = (f"--leader={former.name}", f"--candidate={leader.name}")
    cluster.ctl("switchover", "demo", *names, "--force")
    cluster.wait_until_healthy()
    wait_until_takeover_is_possible(cluster, leader)
    (first,) = first_standbys_named(leader, start_record)
    start_record = last_record(leader)
    cluster.dcs.stop(cluster)
    for other in set(cluster.members) - {leader}:
        cluster.cluster.signal_daemon(other, signal.SIGSTOP)
    cluster.wait("its demotion", lambda: cluster.is_in_recovery(leader) is True)
    cluster.dcs.resume(cluster)
    cluster.wait(
        "its promotion",
        lambda: bool(journal_messages(leader, "promote_postgres", start_record)),
    )
    cluster.resume_all()
    cluster.wait_until_healthy()
    again = first_standbys_named(leader, start_record)
    assert first["timeline"] not in [one["timeline"] for one in again]
    assert cluster.writer.missing_rows() == []


def first_standbys_named(leader: DemoMember, since: int) -> list[dict]:
    claims = (one["data"] for one in journal_messages(leader, "write_sync", since))
    return [one["first_standbys"] for one in claims if one["first_standbys"]]


def suspend_member(member: DemoMember) -> None:
    """Suspend the daemon and guard, and kill PostgreSQL so that clients reconnect."""
    pids = member_pids(member)
    servers = {pid for pid in pids if psutil.Process(pid).name() == "postgres"}
    for pid in pids:
        os.kill(pid, signal.SIGKILL if pid in servers else signal.SIGSTOP)


def assert_only_leads(
    cluster: ScenarioCluster,
    standby: DemoMember,
    successor: DemoMember,
    former: DemoMember,
    start_record: int,
) -> None:
    """Assert that `former` reports why it is ineligible although it is alone, and that
    `standby` becomes the leader without data loss when it returns.
    """
    cluster.wait(
        "the reason why it is ineligible",
        lambda: bool(journal_messages(former, "candidacy_judged", start_record)),
    )
    assert not journal_messages(former, "promote_postgres", start_record)
    assert not cluster.accepts_writes(former)
    cluster.cluster.start(standby)
    cluster.wait("the standby to lead", lambda: cluster.cluster.leader() is standby)
    cluster.cluster.start(successor)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_suspended_former_leader_does_not_act_on_stale_state(
    cluster: ScenarioCluster,
) -> None:
    """TAKE-08, invariant 4: meanwhile another member was leader and failed with its
    standby.
    """
    former = cluster.leader()
    wait_until_takeover_is_possible(cluster, former)
    suspend_member(former)
    successor = cluster.wait_for_another_leader(former)
    (standby,) = set(cluster.members) - {former, successor}
    cluster.wait(
        "a synchronous standby", lambda: standby.name in synchronous_standbys(cluster)
    )
    cluster.wait_for_commits(200)
    cluster.cluster.kill(successor)
    cluster.cluster.kill(standby)

    def has_a_leader() -> bool:
        listed = json.loads(cluster.ctl("list", "demo", "-f", "json"))
        return any(member["Role"] == "Leader" for member in listed)

    cluster.wait("its lease to expire", lambda: not has_a_leader())
    start_record = last_record(former)
    cluster.resume_all()
    assert_only_leads(cluster, standby, successor, former, start_record)
