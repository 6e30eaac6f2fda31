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
        # The client measures the outages, so it must not commit on the replaced primary.
        cluster.sql(former, "DROP TABLE regnal_demo")
        cluster.sql(successor, "CREATE TABLE kept AS SELECT 1 AS id")
        # Its member key can outlast its lease, and it cannot confirm the pause.
        cluster.wait(
            "the expiry of the member key", lambda: not cluster.has_member_key(former)
        )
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


def test_exit_status_of_maintenance_commands_is_true(dcs):
    """CTL-11, CTL-14, CTL-20, CTL-21: each goal holds as soon as the command returns."""
    with running_cluster(dcs) as cluster:
        former, (candidate, other) = cluster.leader(), cluster.replicas()
        cluster.ctl("roll", "reload", "--force")
        cluster.ctl("pause", "--wait")
        cluster.ctl("reinit", "demo", other.name, "--force", "--wait")
        receiver = cluster.sql(other, "SELECT status FROM pg_stat_wal_receiver")
        assert receiver == [("streaming",)]

        cluster.cluster.kill_daemon(other)
        resumed = cluster.cluster.ctl("resume", "--wait")
        assert resumed.returncode == 1
        assert f"not confirmed by {other.name} " in resumed.stdout
        cluster.cluster.start(other)
        cluster.wait_until_healthy()

        cluster.ctl("switchover", "--candidate", candidate.name, "--force")
        assert cluster.accepts_writes(candidate)
        cluster.wait_until_healthy()
        cluster.cluster.kill(candidate)
        output = cluster.ctl("failover", "--candidate", former.name, "--force")
        assert "falling back to DCS" in output
        assert cluster.accepts_writes(former)
