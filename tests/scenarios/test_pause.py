"""Pause mode on real servers."""

import os
import signal

import pytest

from tests.scenarios.test_fencing import guard_of
from tests.servers.members import journal_messages, postmaster_pid, running_cluster

pytestmark = [pytest.mark.server, pytest.mark.slow]


def test_replaced_primary_does_not_lead_during_a_pause(dcs):
    """PAUSE-03: its successor would be rewound to it after the pause."""
    with running_cluster(dcs) as cluster:
        former = cluster.leader()
        # Stopped first, because the daemon would replace its guard.
        cluster.cluster.signal_daemon(former, signal.SIGSTOP)
        guard_of(former).kill()
        cluster.cluster.kill_daemon(former)
        successor = cluster.wait_for_another_leader(former)
        cluster.sql(successor, "CREATE TABLE kept AS SELECT 1 AS id")
        cluster.ctl("pause", "--wait")
        os.kill(postmaster_pid(successor), signal.SIGINT)
        cluster.wait("a free lease", lambda: "Leader" not in cluster.ctl("list"))
        acquired, logged = (
            len(journal_messages(former, "leader_acquired")),
            len(former.log.read_text()),
        )
        cluster.cluster.start(former)
        cluster.wait(
            "two cycles",
            lambda: former.log.read_text()[logged:].count("PAUSE: no action") > 1,
        )
        assert cluster.is_in_recovery(former) is False
        assert len(journal_messages(former, "leader_acquired")) == acquired
        cluster.ctl("resume")
        cluster.wait_until_healthy()
        assert cluster.sql(cluster.leader(), "SELECT id FROM kept") == [(1,)]
