"""Synchronous mode on real servers: what was acknowledged is never lost."""

import os
import signal
import time

import pytest

from regnal.bridges.postgres.executor.follow import MAX_WAKE_INTERVAL
from tests.scenarios.journals import assert_explained
from tests.servers.members import (
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    synchronous_standbys,
)

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def synchronous() -> bool:
    return True


def test_nothing_acknowledged_is_lost_with_the_host_of_the_primary(
    cluster: ScenarioCluster,
) -> None:
    """Invariant 4: only the synchronous standby may become the leader."""
    victim = cluster.leader()
    cluster.wait(
        "a synchronous standby", lambda: len(synchronous_standbys(cluster)) == 1
    )
    cluster.wait_for_commits(200)
    (standby,) = synchronous_standbys(cluster)
    before = time.monotonic()
    cluster.cluster.kill(victim)
    successor = cluster.wait_for_another_leader(victim)
    assert successor.name == standby
    cluster.wait_for_commits()
    cluster.record_outage("host killed, synchronous", before)
    assert cluster.writer.missing_rows() == []
    cluster.cluster.start(victim)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []
    assert_explained(cluster.members, "host_lost", former=victim, leader=successor)


def test_the_synchronous_standby_replaces_a_primary_that_crashed(
    cluster: ScenarioCluster,
) -> None:
    """SYNC-21: with `primary_start_timeout: 0` it is not started again."""
    cluster.ctl("edit-config", "--force", "-s", "primary_start_timeout=0")
    victim = cluster.leader()
    cluster.wait("a synchronous standby", lambda: bool(synchronous_standbys(cluster)))
    cluster.wait_for_commits(200)
    (standby,) = synchronous_standbys(cluster)
    os.kill(postmaster_pid(victim), signal.SIGKILL)
    assert cluster.wait_for_another_leader(victim).name == standby
    cluster.wait_until_healthy()
    cluster.ctl("edit-config", "--force", "-s", "primary_start_timeout=null")
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_standbys_reconnect_as_soon_as_a_slow_restart_has_finished(
    cluster: ScenarioCluster,
) -> None:
    """REPL-32: PostgreSQL's own retry would come only after an hour."""
    name = "wal_retrieve_retry_interval"
    cluster.ctl("edit-config", "--force", "-p", f"{name}=1h")
    for one in cluster.members:
        cluster.wait(name, lambda m=one: cluster.sql(m, f"SHOW {name}") == [("1h",)])
    leader, standbys = cluster.leader(), cluster.replicas()
    starts = [last_record(standby) for standby in standbys]
    cluster.cluster.signal_daemon(leader, signal.SIGSTOP)
    os.kill(postmaster_pid(leader), signal.SIGKILL)
    time.sleep(3 * MAX_WAKE_INTERVAL)  # outlasts the wake-ups after a lost connection
    cluster.cluster.signal_daemon(leader, signal.SIGCONT)
    cluster.wait("the restart", lambda: cluster.accepts_writes(leader))
    streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
    cluster.wait("both standbys", lambda: cluster.sql(leader, streaming) == [(2,)])
    for standby, start in zip(standbys, starts, strict=True):
        # That command would also end the wait, but only after several seconds.
        assert not journal_messages(standby, "follow_upstream", start)
    cluster.ctl("edit-config", "--force", "-p", f"{name}=null")
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_a_synchronous_standby_is_restarted_once_it_was_replaced(
    cluster: ScenarioCluster,
) -> None:
    """SYNC-13, P-SYNC-04: no commit waits for a server that is down on purpose."""
    leader = cluster.leader()
    cluster.wait("a synchronous standby", lambda: bool(synchronous_standbys(cluster)))
    (name,) = synchronous_standbys(cluster)
    standby = next(member for member in cluster.members if member.name == name)
    start_records = {member.name: last_record(member) for member in cluster.members}
    before = time.monotonic()
    cluster.ctl("restart", "demo", name, "--force")
    cluster.wait_until_healthy()
    cluster.record_outage("synchronous standby restarted", before)
    released = [
        message["hlc"]
        for message in journal_messages(
            leader, "write_sync", start_records[leader.name]
        )
        if name not in message["data"]["standbys"]
    ]
    (restarted,) = journal_messages(standby, "restart_postgres", start_records[name])
    assert released[0] < restarted["hlc"]
    assert cluster.writer.missing_rows() == []


@pytest.mark.slow
def test_leader_claims_the_sync_key_before_promotion_after_dcs_outage(
    cluster: ScenarioCluster,
) -> None:
    """SYNC-02, invariant 4: a former leader's copy of the key may predate its last
    writes.

    The test waits for the demotion, because a leader that reaches the DCS in time keeps
    its lease.
    """
    leader = cluster.leader()
    start_records = {member.name: last_record(member) for member in cluster.members}
    cluster.dcs.stop(cluster)
    cluster.wait("its demotion", lambda: cluster.is_in_recovery(leader) is True)
    cluster.dcs.resume(cluster)
    cluster.wait_until_healthy()
    leader = cluster.leader()
    promoted = journal_messages(leader, "promote_postgres", start_records[leader.name])[
        0
    ]
    written = [
        message
        for message in journal_messages(
            leader, "write_sync", start_records[leader.name]
        )
        if message["hlc"] < promoted["hlc"]
    ]
    assert written[-1]["data"]["leader"] == leader.name
    assert written[-1]["data"]["standbys"] == []
    cluster.wait_for_commits()
    assert cluster.writer.missing_rows() == []
