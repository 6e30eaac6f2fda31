"""A crashed primary is replaced only if that costs next to nothing."""

import itertools
import os
import signal

import pytest

from regnal.demo.cluster import DemoMember
from tests.scenarios.journals import assert_explained, investigate
from tests.scenarios.test_takeover import (
    let_standbys_take_over,
)
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import (
    ExternalDCS,
    ScenarioCluster,
    backends,
    journal_messages,
    last_record,
    postmaster_pid,
    running_cluster,
    wait_until_takeover_is_possible,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture
def cluster(tmp_path):
    """Yield a cluster of its own, because a skipped recovery prevents the next one."""
    with EtcdCluster(tmp_path, size=1) as etcd:
        dcs = ExternalDCS("etcd3", lambda _: {"hosts": etcd.hosts}, etcd.servers)
        with running_cluster(dcs, let_standbys_take_over, synchronous=True) as running:
            yield running


def kill_postmaster_after_much_wal(
    cluster: ScenarioCluster, leader: DemoMember
) -> None:
    cluster.sql(leader, "CHECKPOINT")
    cluster.sql(
        leader,
        "SELECT pg_logical_emit_message(true, 'test', repeat('x', 1 << 20)) FROM generate_series(1, 48)",
    )
    [(lsn,)] = cluster.sql(leader, "SELECT (pg_current_wal_lsn() - '0/0')::bigint")
    cluster.wait(
        "the leader's observation of that WAL",
        lambda: any(
            (one["data"]["status"].get("write_lsn") or 0) >= lsn
            for one in journal_messages(leader, "postgres_observed", 0)
        ),
    )
    os.kill(postmaster_pid(leader), signal.SIGKILL)


def kill_backend_and_delay_recovery(_: ScenarioCluster, leader: DemoMember) -> None:
    # Recovery begins only when all processes have exited.
    backends(leader, "checkpointer")[0].suspend()
    backends(leader, "walwriter")[0].kill()


@pytest.mark.parametrize(
    ("crash", "cause", "reason"),
    [
        (kill_postmaster_after_much_wal, "postgres_killed", "would replay at least"),
        (kill_backend_and_delay_recovery, "backend_crashed", "had not finished"),
    ],
    ids=["postmaster", "backend"],
)
def test_failover_replaces_a_long_crash_recovery(
    cluster: ScenarioCluster, crash, cause: str, reason: str
) -> None:
    former = cluster.leader()
    wait_until_takeover_is_possible(cluster, former)
    crash(cluster, former)
    successor = cluster.wait_for_another_leader(former)
    cluster.wait_for_commits()
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []
    assert_explained(cluster.members, cause, former=former, leader=successor)
    text = f"{former.name} chose a failover, because crash recovery {reason}"
    assert any(
        text in one.sentence for one in investigate(cluster.members).list_incidents()
    )


def last_status(member):
    return journal_messages(member, "postgres_observed", 0)[-1]["data"]["status"]


def test_settings_that_allow_local_commits_are_observed(cluster):
    leader = cluster.leader()
    for target, (change, expected) in itertools.product(
        ("SYSTEM", "DATABASE postgres", "ROLE ALL"),
        (("SET synchronous_commit = 'OFF'", True), ("RESET synchronous_commit", False)),
    ):
        cluster.sql(leader, f"ALTER {target} {change}")
        cluster.sql(leader, "SELECT pg_reload_conf()")
        cluster.wait(
            f"the effect of {change}",
            lambda expected=expected: (
                last_status(leader).get("allows_local_commits", False) == expected
            ),
        )


def test_local_commits_that_no_standby_has_survive_a_crash(cluster):
    """TAKE-25."""
    leader = cluster.leader()
    wait_until_takeover_is_possible(cluster, leader)
    cluster.writer.stop()
    for sender in backends(leader, "walsender"):
        sender.suspend()
    cluster.sql(
        leader,
        "SET synchronous_commit = local;"
        " CREATE TABLE kept AS SELECT generate_series(1, 200000) AS id",
    )
    since = last_record(leader)

    # The suspended WAL senders delay the recovery until the postmaster kills them.
    backends(leader, "walwriter")[0].kill()
    cluster.wait(
        "the end of the crash",
        lambda: (
            journal_messages(leader, "backend_crash_survived", since)
            or journal_messages(leader, "recovery_skipped", since)
        ),
    )

    assert cluster.sql(cluster.leader(), "SELECT count(*) FROM kept") == [(200000,)]
    assert cluster.leader() is leader
