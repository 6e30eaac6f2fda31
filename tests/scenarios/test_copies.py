"""Members that return from a drill, a restore by hand, or another DCS."""

import json
import shutil
import subprocess
import sys

import pytest
import yaml

from regnal.configuration.dcs_cache_file import FILE_NAME
from regnal.demo.cluster import DemoMember
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import (
    ExternalDCS,
    remove_from_dcs,
    running_cluster,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture
def etcd(tmp_path):
    with EtcdCluster(tmp_path, size=1) as servers:
        yield servers


@pytest.fixture
def dcs(etcd):
    return ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)


@pytest.fixture
def other_etcd(tmp_path):
    (tmp_path / "other").mkdir()
    with EtcdCluster(tmp_path / "other", size=1) as servers:
        yield servers


def ctl_on(member: DemoMember, *arguments):
    program = "from regnal.cli.ctl.commands import main; main()"
    command = [sys.executable, "-c", program, "-c", member.configuration, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def drill(cluster, member, hosts):
    """Let the member lead under another etcd, although it can still reach the cluster."""
    ordinary = yaml.safe_load(member.configuration.read_text())
    cluster.cluster.stop_daemon(member)
    cluster.cluster.configure(member, {**ordinary, "etcd3": {"hosts": hosts}})
    cluster.cluster.start(member)
    cluster.wait("its start", lambda: cluster.is_in_recovery(member) is True)

    def is_promoted():
        ctl_on(member, "failover", "--force", "--candidate", member.name)
        return cluster.accepts_writes(member)

    cluster.wait("the drill's leader", is_promoted)
    assert (
        ctl_on(member, "edit-config", "--force", "-p", "work_mem=77MB").returncode == 0
    )
    cluster.wait(
        "the drill's setting",
        lambda: cluster.sql(member, "SHOW work_mem") == [("77MB",)],
    )
    cluster.sql(member, "CREATE TABLE drill AS SELECT 1 AS id")
    saved = member.data / FILE_NAME
    cluster.wait(
        "its saved term",
        lambda: json.loads(saved.read_text())["term"]["holder"] == member.name,
    )
    cluster.cluster.stop_daemon(member)
    cluster.cluster.configure(member, ordinary)


def has_stayed_out(cluster, member):
    return "keeps any commits" in cluster.cluster.get(member, "patroni").get(
        "trouble", ""
    )


@pytest.mark.parametrize("is_leader_lost", [False, True])
def test_member_from_a_drill_keeps_its_data_and_stays_out(
    dcs, etcd, other_etcd, is_leader_lost
):
    """KNOW-12."""
    with running_cluster(dcs) as cluster:
        leader, (standby, returning) = cluster.leader(), cluster.replicas()
        cluster.writer.stop()
        configuration = cluster.dynamic()
        drill(cluster, returning, other_etcd.hosts)
        cluster.sql(leader, "CREATE TABLE kept AS SELECT 1 AS id")
        if is_leader_lost:
            cluster.report_limit = "Drills"
            [(lsn,)] = cluster.sql(leader, "SELECT pg_current_wal_lsn() - '0/0'")
            cluster.wait(
                "the leader's publication of that WAL",
                lambda: (
                    json.loads(etcd.below("/")["service/demo/status"])["optime"] >= lsn
                ),
            )
            cluster.cluster.kill(leader)

        cluster.cluster.start(returning)
        cluster.wait("its verdict", lambda: has_stayed_out(cluster, returning))
        expected = standby if is_leader_lost else leader
        cluster.wait("a primary", lambda: cluster.accepts_writes(expected))
        cluster.wait("its start", lambda: cluster.is_in_recovery(returning) is True)

        assert cluster.sql(expected, "SELECT id FROM kept") == [(1,)]
        assert cluster.sql(returning, "SELECT id FROM drill") == [(1,)]
        assert cluster.cluster.get(expected, "config") == configuration


def test_standbys_start_over_after_the_cluster_was_removed(dcs, etcd):
    with running_cluster(dcs, synchronous=True) as cluster:
        leader, standbys = cluster.leader(), cluster.replicas()
        cluster.wait_for_commits()
        cluster.writer.stop()
        for member in (*standbys, leader):
            cluster.cluster.stop_daemon(member)
        shutil.rmtree(leader.data)
        cluster.wait("no leader", lambda: "service/demo/leader" not in etcd.below("/"))
        remove_from_dcs(leader)

        for member in standbys:
            cluster.cluster.start(member)

        assert cluster.leader() in standbys
        assert cluster.writer.missing_rows() == []
