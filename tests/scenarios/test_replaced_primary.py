"""A former leader resumes after a manual failover during a pause, on real servers."""

import json
import os
import signal
from contextlib import closing

import pytest

from regnal.cli.ctl.dcs_connect import open_cluster_dcs
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.demo.cluster import SCOPE, member_pids
from tests.servers.dcs_backends import DCS_BACKENDS
from tests.servers.etcd import needs_etcd
from tests.servers.members import running_cluster, synchronous_standbys

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture
def dcs(tmp_path):
    """Embedded Raft would have no quorum while two members are down."""
    with DCS_BACKENDS["etcd3"](tmp_path) as started:
        yield started


def replace_the_leader(cluster):
    """Return the suspended former leader, its successor, and the third member. The last two
    are down, and only the successor has the table `kept`.
    """
    former = cluster.leader()
    cluster.wait("a synchronous standby", lambda: synchronous_standbys(cluster))
    name = min(synchronous_standbys(cluster))
    successor = next(one for one in cluster.members if one.name == name)
    (third,) = set(cluster.members) - {former, successor}
    cluster.ctl("pause", "--wait")
    cluster.writer.stop()
    for pid in member_pids(former):
        os.kill(pid, signal.SIGSTOP)
    cluster.wait("a free lease", lambda: "Leader" not in cluster.ctl("list"))
    cluster.ctl("failover", "--candidate", name, "--force")
    cluster.wait("the history", lambda: name in cluster.ctl("history"))
    cluster.sql(
        successor,
        "SET synchronous_commit = local; CREATE TABLE kept AS SELECT 1 AS id",
    )
    cluster.cluster.kill(successor)
    cluster.cluster.kill(third)
    cluster.wait("a free lease", lambda: "Leader" not in cluster.ctl("list"))
    return former, successor, third


def wait_for_three_cycles(cluster, member, text):
    logged = len(member.log.read_text())
    cluster.wait(
        "three cycles", lambda: member.log.read_text()[logged:].count(text) > 2
    )


def write_leader_keys(cluster, member):
    """Write the keys that a primary's daemon leaves if it exits after acquiring the lease."""
    document = {
        "role": "primary",
        "state": "running",
        "timeline": 1,
        "hlc": "1",  # identifies the member as Regnal
        "conn_url": f"postgres://127.0.0.1:{member.postgres_port}/postgres",
        "api_url": cluster.cluster.url(member, "patroni"),
    }
    invocation = Invocation(str(member.configuration), None, insecure=False)
    client = CtlSession(invocation, open_cluster_dcs).new_dcs_client(SCOPE)
    with closing(client):
        assert client.take_leader(member.name, json.dumps(document), 600)


def test_resumed_former_leader_does_not_lead_during_a_pause(dcs):
    """PAUSE-03, SYNC-26: its daemon reads the changes of the DCS long after they happened."""
    with running_cluster(dcs, synchronous=True) as cluster:
        former, successor, third = replace_the_leader(cluster)

        cluster.resume_all()
        wait_for_three_cycles(cluster, former, "PAUSE: no action")

        assert "Leader" not in cluster.ctl("list")
        assert successor.name in cluster.ctl("history")
        cluster.cluster.start(successor)
        cluster.cluster.start(third)
        cluster.ctl("resume")
        cluster.wait("two streaming standbys", cluster.cluster.is_complete)
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]


def test_successor_is_not_rewound_to_a_former_leader_that_has_the_key(dcs):
    with running_cluster(dcs, synchronous=True) as cluster:
        former, successor, third = replace_the_leader(cluster)
        cluster.cluster.kill_daemon(former)
        cluster.resume_all()
        write_leader_keys(cluster, former)

        cluster.cluster.start(successor)
        cluster.wait(
            "its member key",
            lambda: successor.name in cluster.ctl("list", "-f", "json"),
        )
        cluster.ctl("resume")
        cluster.wait("a standby", lambda: cluster.is_in_recovery(successor))
        wait_for_three_cycles(cluster, successor, f"leader key names {former.name}")
        assert cluster.sql(successor, "SELECT id FROM kept") == [(1,)]
        assert "check that its daemon is running" in cluster.ctl("list")

        cluster.cluster.start(third)
        cluster.cluster.start(former)
        cluster.wait("two streaming standbys", cluster.cluster.is_complete)
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]


def test_rebooted_former_leader_does_not_reuse_the_leader_key(dcs):
    with running_cluster(dcs, synchronous=True) as cluster:
        former, successor, third = replace_the_leader(cluster)
        cluster.cluster.kill(former)
        # `resume` needs a running member.
        cluster.ctl("edit-config", "--force", "--set", "pause=null")
        write_leader_keys(cluster, former)

        cluster.cluster.start(former)
        cluster.wait("a standby", lambda: cluster.is_in_recovery(former))

        assert successor.name in cluster.ctl("history")
        cluster.cluster.start(successor)
        cluster.cluster.start(third)
        cluster.wait("two streaming standbys", cluster.cluster.is_complete)
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]
