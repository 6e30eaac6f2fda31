"""`manage_synchronized_standby_slots` on real servers, without a permanent logical slot."""

import pytest

from regnal.demo.cluster import Amend, DemoMember, Document
from tests.servers.members import ScenarioCluster, synchronous_standbys
from tests.servers.postgres import installed_version, needs_versions

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_versions(18)]

OPTION = "manage_synchronized_standby_slots"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


@pytest.fixture(scope="module")
def modify() -> Amend:
    def with_managed_slots(member: DemoMember, document: Document) -> None:
        document["postgresql"]["bin_dir"] = str(installed_version(18))
        document["bootstrap"]["dcs"][OPTION] = True
        document["bootstrap"]["dcs"]["postgresql"]["parameters"]["wal_level"] = (
            "logical"
        )

    return with_managed_slots


def awaited(cluster: ScenarioCluster, member: DemoMember) -> str:
    return str(cluster.sql(member, "SHOW synchronized_standby_slots")[0][0])


def wait_for_awaited_standby(
    cluster: ScenarioCluster, *absent: DemoMember
) -> DemoMember:
    """Wait until consumers wait for just the synchronous standby, and return it."""
    leader = cluster.leader()
    others = {m.name: m for m in cluster.members if m not in (leader, *absent)}

    def is_awaited() -> bool:
        name = awaited(cluster, leader)
        return name in others and synchronous_standbys(cluster) == [name]

    cluster.wait("the slot of the synchronous standby", is_awaited)
    return others[awaited(cluster, leader)]


def assert_consumer_receives_changes(cluster: ScenarioCluster) -> None:
    """Read a failover slot, which would block for a stale name."""
    leader = cluster.leader()
    cluster.sql(
        leader,
        "SELECT pg_create_logical_replication_slot('own', 'test_decoding', failover => true)",
    )
    cluster.wait_for_commits()
    assert cluster.sql(
        leader,
        "SET statement_timeout = '60s'; SELECT 1 FROM pg_logical_slot_get_changes('own', NULL, 1)",
    )
    cluster.sql(leader, "SELECT pg_drop_replication_slot('own')")


def test_setting_follows_the_synchronous_standby_through_its_loss_and_a_failover(
    cluster: ScenarioCluster,
) -> None:
    lost = wait_for_awaited_standby(cluster)
    cluster.cluster.kill(lost)
    wait_for_awaited_standby(cluster, lost)
    assert_consumer_receives_changes(cluster)
    cluster.heal()

    wait_for_awaited_standby(cluster)
    former = cluster.leader()
    cluster.cluster.kill(former)
    cluster.wait_for_another_leader(former)
    wait_for_awaited_standby(cluster, former)
    assert_consumer_receives_changes(cluster)
    cluster.heal()
    assert awaited(cluster, former) == ""


@pytest.mark.parametrize("option", [OPTION, "synchronous_mode"])
def test_configured_value_applies_while_the_slots_are_not_managed(
    cluster: ScenarioCluster, option: str
) -> None:
    wait_for_awaited_standby(cluster)
    leader = cluster.leader()
    cluster.ctl("edit-config", "--force", "-s", f"{option}=false")
    cluster.wait("an empty setting", lambda: awaited(cluster, leader) == "")

    both = ",".join(member.name for member in cluster.replicas())
    cluster.ctl("edit-config", "--force", "-p", f"synchronized_standby_slots={both}")
    cluster.wait("the configured value", lambda: awaited(cluster, leader) == both)
    cluster.ctl("edit-config", "--force", "-s", f"{option}=true")
    wait_for_awaited_standby(cluster)
    cluster.ctl("edit-config", "--force", "-p", "synchronized_standby_slots=null")
