"""A standby that another program has promoted."""

import json
from pathlib import Path

import pytest

from regnal.demo.cluster import DemoMember, Document
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.manual_promotion import pg_ctl, promote_manually
from tests.servers.members import ExternalDCS, running_cluster, synchronous_standbys

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.mark.parametrize("mode", ["quorum", "on"])
def test_synchronous_standby_is_elected(tmp_path: Path, mode: str) -> None:
    """SYNC-01: the later timeline lacks the commits since the standby was stopped."""

    def configure(member: DemoMember, document: Document) -> None:
        # The limit on the lag must not be what rejects the promoted member.
        document["bootstrap"]["dcs"] |= {
            "synchronous_mode": mode,
            "maximum_lag_on_failover": 2**30,
        }

    with EtcdCluster(tmp_path, size=1) as etcd:
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        with running_cluster(dcs, configure) as cluster:
            leader, (standby, promoted) = cluster.leader(), cluster.replicas()
            cluster.cluster.stop_daemon(promoted)
            cluster.wait(
                "only the other standby in sync",
                lambda: synchronous_standbys(cluster) == [standby.name],
            )
            promote_manually(cluster, promoted, "SELECT 1")
            # The promoted member must not have the higher LSN, which rejects it as well.
            for _ in range(2):
                cluster.sql(leader, "SELECT pg_switch_wal()")
                cluster.wait_for_commits()
            assert promoted.name not in etcd.below("/")["service/demo/sync"]

            cluster.cluster.kill(leader)
            cluster.cluster.start(promoted)

            elected = cluster.wait_for_another_leader(leader)
            assert cluster.writer.missing_rows() == []
            assert elected is standby


def test_promotion_under_a_running_daemon_is_an_incident(tmp_path):
    with EtcdCluster(tmp_path, size=1) as etcd:
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        with running_cluster(dcs) as cluster:
            promoted = cluster.replicas()[0]
            pg_ctl(promoted.data, "promote", "-W")

            def diagnosed():
                listed = json.loads(cluster.ctl("incidents", "--all", "-f", "json"))
                return [one for one in listed if one.get("Cause") == "second_primary"]

            cluster.wait("the diagnosis", diagnosed)
            (incident,) = diagnosed()
            assert incident["What"] == f"{promoted.name} ran a second primary"
            report = " ".join(cluster.ctl("explain").split())
            assert "after a promotion outside the daemon's control" in report
