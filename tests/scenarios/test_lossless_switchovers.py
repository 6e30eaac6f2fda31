"""Switchovers to members that have just started or stopped streaming lose no rows."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from regnal.demo.cluster import SCOPE, DemoMember
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    ScenarioCluster,
    backends,
    journal_messages,
    last_record,
    postmaster_pid,
)

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_etcd,
    pytest.mark.usefixtures("full_load"),
]

ROUNDS = 6
DISK_STALL = 1.5
"""Seconds for which the candidate writes no WAL after it has acquired the lease."""


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.mark.parametrize("mode", ["quorum", "on", "off"])
def test_back_to_back_switchovers_lose_no_rows(
    cluster: ScenarioCluster, mode: str
) -> None:
    """SYNC-19: the next candidate has only just started to follow the leader."""
    cluster.ctl("edit-config", SCOPE, "--force", "-s", f"synchronous_mode={mode}")
    cluster.wait_for_commits(200)
    done = 0
    for number in range(ROUNDS):
        names = [member.name for member in cluster.members]
        leader = cluster.leader().name
        candidate = names[(names.index(leader) + 1 + number % 2) % len(names)]
        words = ("--leader", leader, "--candidate", candidate, "--force")
        # In priority mode only the synchronous standby may lead.
        done += cluster.cluster.ctl("switchover", SCOPE, *words).returncode == 0
        cluster.wait("a leader", lambda: cluster.cluster.leader() is not None)
    cluster.wait_until_healthy()
    cluster.wait_for_commits()
    assert cluster.writer.missing_rows() == []
    assert done >= ROUNDS / 2


@pytest.mark.parametrize("mode", ["quorum", "off"])
def test_switchover_loses_no_rows_when_the_candidate_stops_streaming(
    cluster: ScenarioCluster, mode: str
) -> None:
    """SYNC-19, SYNC-20: the request is rejected, or a member with all rows is promoted."""
    cluster.ctl("edit-config", SCOPE, "--force", "-s", f"synchronous_mode={mode}")
    for _ in range(ROUNDS):
        cluster.wait_until_healthy()
        cluster.wait_for_commits(50)
        leader = cluster.leader()
        candidate = next(one for one in cluster.members if one is not leader)
        words = ("--leader", leader.name, "--candidate", candidate.name, "--force")
        with without_a_stream(cluster, candidate, once_this_stops=leader):
            cluster.cluster.ctl("switchover", SCOPE, *words)
        cluster.wait("a leader", lambda: cluster.cluster.leader() is not None)
        cluster.wait_for_commits()
        assert cluster.writer.missing_rows() == []


def test_switchover_waits_for_a_candidate_whose_disk_is_busy(
    cluster: ScenarioCluster,
) -> None:
    """SYNC-20: the last WAL is late, but the connection that delivers it is open."""
    cluster.ctl("edit-config", SCOPE, "--force", "-s", "synchronous_mode=off")
    candidate = cluster.replicas()[0]
    (receiver,), start = backends(candidate, "walreceiver"), last_record(candidate)
    words = ("switchover", SCOPE, "--candidate", candidate.name, "--force")
    receiver.suspend()
    with ThreadPoolExecutor() as pool:
        switchover = pool.submit(cluster.ctl, *words)
        cluster.wait(
            "the handover",
            lambda: bool(journal_messages(candidate, "leader_acquired", start)),
        )
        time.sleep(DISK_STALL)
        receiver.resume()
        switchover.result()
    assert journal_messages(candidate, "release_leader", start) == []
    assert cluster.leader() is candidate
    assert cluster.writer.missing_rows() == []


def test_scheduled_switchover_promotes_no_member_during_a_pause(
    cluster: ScenarioCluster,
) -> None:
    """PAUSE-02: the primary stops, which frees the leader key."""
    cluster.ctl("edit-config", SCOPE, "--force", "-s", "synchronous_mode=quorum")
    leader, (candidate, *_) = cluster.leader(), cluster.replicas()
    words = ("--leader", leader.name, "--candidate", candidate.name, "--force")
    cluster.ctl("switchover", SCOPE, *words, "--scheduled", "2099-01-01T00:00+00:00")
    cluster.ctl("pause", SCOPE, "--wait")
    os.kill(postmaster_pid(leader), signal.SIGQUIT)
    # Each listing takes longer than the candidate would need to acquire the key.
    for _ in range(3):
        cluster.wait("no leader", lambda: "Leader" not in cluster.ctl("list", SCOPE))
    assert cluster.is_in_recovery(candidate)
    cluster.ctl("resume", SCOPE)
    cluster.wait_until_healthy()
    cluster.cluster.ctl("flush", SCOPE, "switchover", "--force")
    assert cluster.writer.missing_rows() == []


@contextlib.contextmanager
def without_a_stream(
    cluster: ScenarioCluster, standby: DemoMember, once_this_stops: DemoMember
):
    """Keep terminating the standby's WAL receiver once the leader rejects connections."""
    is_over = threading.Event()

    def cut() -> None:
        while not is_over.is_set() and cluster.accepts_writes(once_this_stops):
            pass
        while not is_over.is_set():
            words = ["pgrep", "-P", str(postmaster_pid(standby)), "-f", "walreceiver"]
            for pid in subprocess.run(words, capture_output=True).stdout.split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGTERM)

    cutting = threading.Thread(target=cut)
    cutting.start()
    try:
        yield
    finally:
        is_over.set()
        cutting.join()
