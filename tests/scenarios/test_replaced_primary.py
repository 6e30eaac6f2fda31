"""A former leader resumes after a manual failover during a pause, on real servers."""

import os
import signal

import pytest

from regnal.demo.cluster import member_pids
from tests.servers.members import running_cluster, synchronous_standbys

pytestmark = [pytest.mark.server, pytest.mark.slow]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"  # embedded Raft has no quorum while two members are down


def test_resumed_former_leader_does_not_lead_during_a_pause(dcs):
    """PAUSE-03, SYNC-26: its daemon reads the changes of the DCS long after they happened."""
    with running_cluster(dcs, synchronous=True) as cluster:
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
        logged = len(former.log.read_text())

        cluster.resume_all()
        cluster.wait(
            "three cycles",
            lambda: former.log.read_text()[logged:].count("PAUSE: no action") > 2,
        )

        assert "Leader" not in cluster.ctl("list")
        assert name in cluster.ctl("history")
        cluster.cluster.start(successor)
        cluster.cluster.start(third)
        cluster.ctl("resume")
        cluster.wait("two streaming standbys", cluster.cluster.is_complete)
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]
