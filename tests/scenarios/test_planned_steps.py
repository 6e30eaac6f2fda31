"""Planned operations in synchronous mode do not make commits wait for a timeout."""

import pytest

from regnal.demo.cluster import SCOPE, DemoMember
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


def switch_over(cluster: ScenarioCluster, standby: DemoMember) -> None:
    leader = cluster.leader()
    words = ("--leader", leader.name, "--candidate", standby.name, "--force")
    cluster.ctl("switchover", *words)
    cluster.wait("the candidate", lambda: cluster.cluster.leader() is standby)


def stop_the_leader(cluster: ScenarioCluster, standby: DemoMember) -> None:
    leader = cluster.leader()
    cluster.cluster.stop_daemon(leader)
    cluster.wait("the standby", lambda: cluster.cluster.leader() is standby)
    cluster.cluster.start(leader)


def restart_the_standby(cluster: ScenarioCluster, standby: DemoMember) -> None:
    former = postmaster_pid(standby)
    cluster.ctl("restart", SCOPE, standby.name, "--force")
    cluster.wait("its restart", lambda: postmaster_pid(standby) not in (0, former))


def stop_the_standby(cluster: ScenarioCluster, standby: DemoMember) -> None:
    cluster.cluster.stop_daemon(standby)
    cluster.wait_for_commits()
    cluster.cluster.start(standby)


@pytest.mark.parametrize("step", [switch_over, stop_the_leader])
def test_leader_hands_its_lease_to_the_synchronous_standby(cluster, step):
    leader, standby = cluster.leader(), synchronous_standby(cluster)
    start = last_record(leader)

    step(cluster, standby)

    cluster.wait_until_healthy()
    handovers = journal_messages(leader, "leader_handed_over", start)
    assert [one["data"]["to"] for one in handovers] == [standby.name]
    assert cluster.writer.missing_rows() == []


@pytest.mark.parametrize("step", [restart_the_standby, stop_the_standby])
def test_synchronous_standby_is_replaced_before_it_stops(cluster, step):
    leader, standby = cluster.leader(), synchronous_standby(cluster)
    leader_start, standby_start = last_record(leader), last_record(standby)

    step(cluster, standby)

    cluster.wait_until_healthy()
    exited = journal_messages(standby, "postmaster_exited", standby_start)[0]
    replaced = next(
        one
        for one in journal_messages(leader, "synchronous_standbys_set", leader_start)
        if standby.name not in one["data"]["value"]
    )
    assert replaced["hlc"] < exited["hlc"]
    assert cluster.writer.missing_rows() == []


def synchronous_standby(cluster: ScenarioCluster) -> DemoMember:
    members = cluster.cluster.get(cluster.leader(), "cluster")["members"]
    (name,) = [one["name"] for one in members if one["role"] == "sync_standby"]
    return next(member for member in cluster.members if member.name == name)
