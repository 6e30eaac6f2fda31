"""Replicas that have lost their data, and a daemon that was stopped for a while."""

import shutil
import signal
import time

import psutil
import pytest

from regnal.demo.cluster import DemoMember
from regnal.messages.host import StallNoticed
from regnal.replay.explain.stall_diagnosis import diagnose
from regnal.runtime.stalls import STALL_THRESHOLD
from tests.servers.members import (
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
)

pytestmark = pytest.mark.server


@pytest.mark.slow
def test_suspended_daemon_records_the_stall(
    cluster: ScenarioCluster,
) -> None:
    replica = cluster.replicas()[0]
    before = last_record(replica)
    cluster.cluster.signal_daemon(replica, signal.SIGSTOP)
    # Long enough to outweigh the daemon's activity in the preceding seconds.
    time.sleep(5 * STALL_THRESHOLD)
    cluster.cluster.signal_daemon(replica, signal.SIGCONT)
    cluster.wait(
        "its report", lambda: bool(journal_messages(replica, "stall_noticed", before))
    )
    stall = StallNoticed.model_validate(
        journal_messages(replica, "stall_noticed", before)[0]["data"]
    )
    assert stall.missing > STALL_THRESHOLD
    assert diagnose(stall).code == "stopped", stall


@pytest.mark.slow
def test_a_replica_is_reinitialized_on_request(cluster: ScenarioCluster) -> None:
    replica = cluster.replicas()[0]
    (replica.data / "left-over").touch()
    cluster.ctl("reinit", "demo", replica.name, "--force", "--wait")
    cluster.wait_until_healthy()
    assert not (replica.data / "left-over").exists()


@pytest.mark.slow
def test_a_replica_that_comes_back_without_data_is_rebuilt(
    cluster: ScenarioCluster,
) -> None:
    """REPL-06: as after its disk was replaced."""
    replica = cluster.replicas()[0]
    start_record = last_record(replica)
    cluster.cluster.kill(replica)
    shutil.rmtree(replica.data)
    cluster.cluster.start(replica)
    # Its member key still shows it as streaming for a while.
    cluster.wait(
        "its clone",
        lambda: bool(journal_messages(replica, "postgres_cloned", start_record)),
    )
    cluster.wait(
        "its REST API", lambda: cluster.cluster.status(replica, "health") == 200
    )
    cluster.wait_until_healthy()


@pytest.mark.slow
def test_a_replica_whose_data_directory_was_removed_is_rebuilt(
    cluster: ScenarioCluster,
) -> None:
    replica = cluster.replicas()[0]
    lose_the_data(cluster, replica)
    cluster.wait_until_healthy()


@pytest.mark.slow
def test_a_primary_whose_data_directory_was_removed_is_replaced(
    cluster: ScenarioCluster,
) -> None:
    """BOOT-33, P-REST-04: the promoted member has no pending restart."""
    former = cluster.leader()
    lose_the_data(cluster, former)
    successor = cluster.leader()
    assert successor is not former
    cluster.wait_until_healthy()
    pending = "SELECT name FROM pg_settings WHERE pending_restart"
    assert cluster.sql(successor, pending) == []


def lose_the_data(cluster: ScenarioCluster, member: DemoMember) -> None:
    """Remove the data directory of a running server, and wait until it is cloned again."""
    pid, start_record = postmaster_pid(member), last_record(member)
    # Like `rm -rf`, ignore errors caused by concurrent writes.
    shutil.rmtree(member.data, ignore_errors=True)
    cluster.wait(
        "its clone",
        lambda: bool(journal_messages(member, "postgres_cloned", start_record)),
    )
    assert postmaster_pid(member) != pid
    assert not psutil.pid_exists(pid)
