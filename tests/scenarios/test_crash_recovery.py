"""A primary whose disk is healthy is not given up for speed (TAKE-25)."""

import pytest

from regnal.bridges.postgres.server.monitor_query import POSITION_QUERY
from regnal.demo.cluster import DemoMember
from tests.scenarios.test_takeover import let_standbys_take_over
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import (
    ExternalDCS,
    ScenarioCluster,
    backends,
    journal_messages,
    last_record,
    running_cluster,
    wait_until_takeover_is_possible,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


def configure(member, document):
    """Lift the lag limit, as the sample configuration does."""
    let_standbys_take_over(member, document)
    document["bootstrap"]["dcs"]["maximum_lag_on_failover"] = 10**15


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with EtcdCluster(tmp_path_factory.mktemp("etcd"), size=1) as etcd:
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        with running_cluster(dcs, configure, synchronous=True) as running:
            yield running


def commit_on_the_leader_alone(cluster: ScenarioCluster, table: str) -> DemoMember:
    """Commit 200,000 rows that no standby receives, and return the leader."""
    cluster.wait_until_healthy()
    leader = cluster.leader()
    wait_until_takeover_is_possible(cluster, leader)
    for sender in backends(leader, "walsender"):
        sender.suspend()
    cluster.sql(
        leader,
        "SET synchronous_commit = local;"
        f" CREATE TABLE {table} AS SELECT generate_series(1, 200000) AS id",
    )
    return leader


def test_local_commits_that_no_standby_has_survive_a_crash(cluster):
    leader = commit_on_the_leader_alone(cluster, "kept")
    since = last_record(leader)

    # The suspended WAL senders delay the recovery until the postmaster kills them.
    backends(leader, "walwriter")[0].kill()
    cluster.wait(
        "the end of the crash",
        lambda: journal_messages(leader, "backend_crash_survived", since),
    )

    assert cluster.sql(cluster.leader(), "SELECT count(*) FROM kept") == [(200000,)]
    assert cluster.leader() is leader


def test_local_commits_survive_a_restart_of_all_processes(cluster):
    leader = commit_on_the_leader_alone(cluster, "imported")
    [(now,)] = cluster.sql(leader, "SELECT now()::text")
    cluster.wait(
        "the next announcement of the position",
        lambda: cluster.sql(
            leader,
            f"SELECT pid FROM pg_stat_activity WHERE query = $${POSITION_QUERY}$$"
            f" AND state = 'idle' AND query_start > '{now}'",
        ),
    )
    before = {one: last_record(one) for one in cluster.replicas()}

    def recorded(kind):
        return [m for one, n in before.items() for m in journal_messages(one, kind, n)]

    cluster.cluster.kill(leader)
    cluster.wait(
        "the decision of the standbys",
        lambda: recorded("takeover_declined") or recorded("take_over_leader"),
    )
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()

    assert not recorded("take_over_leader")
    assert cluster.sql(cluster.leader(), "SELECT count(*) FROM imported") == [(200000,)]


def test_member_key_shows_a_server_whose_commits_wait_for_no_standby(cluster):
    leader = cluster.leader()

    def is_shown():
        view = journal_messages(leader, "cluster_observed", 0)[-1]["data"]["view"]
        return any(one.get("local_commits") for one in view["members"])

    assert not is_shown()
    cluster.sql(leader, "ALTER SYSTEM SET synchronous_commit = off")
    cluster.sql(leader, "SELECT pg_reload_conf()")
    cluster.wait("the setting in the member key", is_shown)
