"""Recovery after the loss of all hosts, from the backups alone (BACK-20)."""

import json
import shutil

import pytest

from regnal.demo.cluster import Amend
from tests.scenarios.conftest import only_with
from tests.scenarios.restores import run_restore
from tests.servers.archives import Archive, needs_barman, needs_pgbackrest
from tests.servers.etcd import needs_etcd
from tests.servers.members import ScenarioCluster, remove_from_dcs

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.usefixtures("backed_up"),
    needs_etcd,
]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


@pytest.fixture(
    scope="module",
    params=[
        pytest.param("pgbackrest", marks=needs_pgbackrest),
        pytest.param("barman", marks=needs_barman),
    ],
)
def backup_tool(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


@pytest.fixture(scope="module")
def modify(archived: Archive) -> Amend:
    return archived.amend


def lose_all_hosts(cluster: ScenarioCluster, table: str) -> None:
    """Archive a new table, then kill all members and delete their data."""
    leader = cluster.leader()
    cluster.sql(leader, f"CREATE TABLE {table} AS SELECT 42 AS answer")
    ((segment,),) = cluster.sql(leader, "SELECT pg_walfile_name(pg_switch_wal())")
    archived = f"SELECT last_archived_wal >= '{segment}' FROM pg_stat_archiver"
    cluster.wait("the archive", lambda: cluster.sql(leader, archived) == [(True,)])
    for member in (*cluster.replicas(), leader):
        cluster.cluster.kill(member)
    for member in cluster.members:
        shutil.rmtree(member.data)
        for kept in member.directory.glob("data.before-*"):
            shutil.rmtree(kept)
    cluster.wait(
        "the keys to expire", lambda: not json.loads(cluster.ctl("list", "-f", "json"))
    )


def start_all(cluster: ScenarioCluster) -> None:
    for member in cluster.members:
        cluster.cluster.start(member)


def assert_restored(cluster: ScenarioCluster, table: str) -> None:
    cluster.wait_until_healthy()
    for member in cluster.members:
        assert cluster.sql(member, f"SELECT answer FROM {table}") == [(42,)]


def test_cluster_is_recovered_with_a_surviving_dcs(cluster: ScenarioCluster) -> None:
    """The daemons already run on the new hosts, and a former replica performs the restore."""
    host = cluster.replicas()[0]
    lose_all_hosts(cluster, "surviving")
    start_all(cluster)
    cluster.wait(
        "the daemons",
        lambda: (
            len(json.loads(cluster.ctl("list", "-f", "json"))) == len(cluster.members)
        ),
    )
    output = run_restore(host, "--latest", "--force")
    assert f"{host.name} is the leader" in output
    assert_restored(cluster, "surviving")


def test_cluster_is_recovered_with_an_empty_dcs(cluster: ScenarioCluster) -> None:
    """After the previous test, the archive has timelines that are later than the backup."""
    host = cluster.members[0]
    lose_all_hosts(cluster, "emptied")
    remove_from_dcs(host)
    assert "Start the daemon" in run_restore(host, "--latest", "--force")
    refusal = run_restore(host, "--latest", "--force", status=1)
    assert "empty the data directory" in refusal
    assert "no previous data" in run_restore(host, "--undo", "--force", status=1)
    shutil.rmtree(host.data)
    assert "Start the daemon" in run_restore(host, "--latest", "--force")
    start_all(cluster)
    assert_restored(cluster, "emptied")


@needs_pgbackrest
@only_with(backup_tool="pgbackrest")
def test_backup_replaces_a_rebuilt_cluster(cluster: ScenarioCluster) -> None:
    """The daemons were started first, and have created an empty database system. Barman would
    archive its WAL under the same names.
    """
    lose_all_hosts(cluster, "rebuilt")
    remove_from_dcs(cluster.members[0])
    start_all(cluster)
    cluster.wait("the new cluster", cluster.cluster.is_complete)
    leader = cluster.leader()
    assert "is of the database system" in run_restore(leader, "--latest", "--force")
    run_restore(leader, "--accept")
    assert_restored(cluster, "rebuilt")
