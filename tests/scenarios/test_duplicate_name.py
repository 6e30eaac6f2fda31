"""A second daemon with a member's name that the check at startup misses (P-ELEC-14)."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from tests.scenarios.test_failover import run_as_owner, twin_configuration
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import ExternalDCS, member_pids, running_cluster
from tests.servers.tcp_proxy import TcpProxy

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


def write_twin(member, **sections):
    """Write the member's configuration with other addresses and directories. The twin cannot
    clone, and its URL sorts first.
    """
    document = twin_configuration(member, "127.0.0.10") | sections
    document["postgresql"] |= {
        "create_replica_methods": ["fails"],
        "fails": {"command": "false"},
    }
    file = member.directory / "twin.yml"
    file.write_text(yaml.safe_dump(document))
    return file


def log_of_twin(member):
    return (member.directory / "patroni.log").read_text()


def wait_for_start_of_twin(cluster, member):
    """The journal gets its first message after the check at startup."""
    journal = member.directory / "twin" / "journal"
    cluster.wait(
        "the twin's start",
        lambda: any(
            b"daemon_started" in one.read_bytes() for one in journal.glob("*.jsonl")
        ),
    )


def test_name_is_checked_when_the_dcs_becomes_reachable(tmp_path):
    with (
        EtcdCluster(tmp_path, size=1) as etcd,
        TcpProxy(etcd.servers[0].client_port) as proxy,
        running_cluster(
            ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        ) as cluster,
        ThreadPoolExecutor() as pool,
    ):
        leader = cluster.leader()
        twin = write_twin(leader, etcd3={"hosts": [proxy.host], "use_proxies": True})
        published = cluster.cluster.get(leader, "cluster")["members"]

        proxy.pause()
        second = pool.submit(run_as_owner, leader, "run", str(twin))
        wait_for_start_of_twin(cluster, leader)
        proxy.resume()

        assert second.result().returncode == 1
        assert "give each member a unique name" in log_of_twin(leader)
        members = cluster.cluster.get(leader, "cluster")["members"]
        assert [one["api_url"] for one in members] == [
            one["api_url"] for one in published
        ]
        assert cluster.leader() is leader


def test_one_of_two_running_daemons_with_the_same_name_exits(tmp_path):
    with (
        EtcdCluster(tmp_path, size=1) as etcd,
        running_cluster(
            ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        ) as cluster,
        ThreadPoolExecutor() as pool,
    ):
        standby = cluster.replicas()[0]
        for pid in member_pids(standby):
            os.kill(pid, signal.SIGSTOP)
        second = pool.submit(run_as_owner, standby, "run", str(write_twin(standby)))
        wait_for_start_of_twin(cluster, standby)
        cluster.resume_all()

        assert second.result().returncode == 1
        assert "give each member a unique name" in log_of_twin(standby)
        assert cluster.cluster.is_running(standby)
        cluster.wait_until_healthy()
