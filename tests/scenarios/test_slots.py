"""Replication slots and their consumers across leader changes."""

import contextlib
import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator, Mapping

import psycopg2
import pytest

from regnal.demo.cluster import Amend, DemoMember, Document
from regnal.messages.base import LSN
from tests.scenarios.consumer import Consumer
from tests.scenarios.test_maintenance import streams, tag
from tests.servers.etcd import needs_etcd
from tests.servers.members import LOOP_WAIT, ScenarioCluster, journal_messages

pytestmark = [pytest.mark.server, needs_etcd]

Change = Callable[[ScenarioCluster, DemoMember], None]
CHANGES = 10
OVERLAP = 0.2
"""Seconds that a transaction stays open while others commit."""


@pytest.fixture(scope="module")
def dcs_name() -> str:
    """Use etcd, which can be stopped while the members keep running."""
    return "etcd3"


@pytest.fixture(scope="module")
def synchronous() -> bool:
    """Use synchronous mode, so that a consumer must receive every row."""
    return True


@pytest.fixture(scope="module")
def modify() -> Amend:
    def with_logical_slot(member: DemoMember, document: Document) -> None:
        dynamic = document["bootstrap"]["dcs"]
        dynamic["postgresql"]["parameters"]["wal_level"] = "logical"
        other = os.environ.get("POSTGRES_BIN_DIR")
        if other is not None:
            document["postgresql"]["bin_dir"] = other
        dynamic["slots"] = {
            "cdc": {
                "type": "logical",
                "database": "postgres",
                "plugin": "test_decoding",
            }
        }

    return with_logical_slot


@pytest.fixture
def consumer(cluster: ScenarioCluster) -> Iterator[Consumer]:
    reading = Consumer(cluster.cluster.connection_string(), "cdc")
    reading.start()
    # From 17 on PostgreSQL copies a slot when it is read.
    wait_for_safe_slots(cluster)
    yield reading
    reading.stop()


@pytest.mark.slow
def test_a_consumer_misses_nothing_through_two_switchovers(
    cluster: ScenarioCluster, consumer: Consumer
) -> None:
    for _ in range(2):
        change_leader(cluster, switch_over)
    assert_consumer_has_all(cluster, consumer)


@pytest.mark.slow
def test_a_consumer_misses_nothing_through_ten_changes_of_the_leader(
    cluster: ScenarioCluster, consumer: Consumer
) -> None:
    """SLOT-08, P-SLOT-22: with transactions that overlap all the time."""
    changes = itertools.cycle((switch_over, lose_host, switch_over))
    with overlapping_transactions(cluster) as acknowledged:
        for change in itertools.islice(changes, CHANGES):
            change_leader(cluster, change)
    assert_consumer_has_all(cluster, consumer, acknowledged)


@pytest.mark.slow
def test_only_required_slots_exist(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    cluster.ctl("edit-config", "--force", "-s", "ignore_slots=[{name: theirs}]")
    cluster.wait(
        "the configuration change", lambda: "ignore_slots" in cluster.dynamic()
    )
    for name in ("theirs", "nobody"):
        cluster.sql(leader, f"SELECT pg_create_physical_replication_slot('{name}')")
    cluster.wait("nobody", lambda: "nobody" not in physical_slots(cluster, leader))
    # One that keeps no WAL yet.
    cluster.sql(leader, "SELECT pg_create_physical_replication_slot('backup')")
    cluster.ctl("edit-config", "--force", "-s", "slots.backup={type: physical}")
    end = cluster.sql(leader, "SELECT pg_current_wal_lsn()")[0][0]
    for member in cluster.members:
        others = {m.name for m in cluster.members if m is not member}
        expected = others | {"backup"} | ({"theirs"} if member is leader else set())
        cluster.wait(
            f"the slots of {member.name}",
            lambda m=member, w=expected: physical_slots(cluster, m) == w,  # type: ignore[misc]
        )
        cluster.wait(
            f"{member.name} to keep no more than is needed",
            lambda m=member: not lagging_slots(cluster, m, end),  # type: ignore[misc]
        )
    cluster.ctl("edit-config", "--force", "-s", "slots.backup=null")
    cluster.wait("it to end", lambda: "backup" not in physical_slots(cluster, leader))


@pytest.mark.slow
def test_a_slot_that_is_not_as_configured_is_left_alone(
    cluster: ScenarioCluster,
) -> None:
    """P-SLOT-06, P-SLOT-13: in addition, a slot whose `cluster_type` does not match is
    not created.
    """
    leader = cluster.leader()
    cluster.ctl("edit-config", "--force", "-s", "ignore_slots=[{name: feed}]")
    cluster.wait(
        "the configuration change", lambda: "ignore_slots" in cluster.dynamic()
    )
    cluster.sql(
        leader, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"
    )
    feed = "{type: logical, database: postgres, plugin: pgoutput}"
    unreachable = "{type: physical, cluster_type: standby}"
    cluster.ctl(
        "edit-config",
        "--force",
        "-s",
        f"slots.feed={feed}",
        "-s",
        f"slots.away={unreachable}",
    )
    for replica in cluster.replicas():
        cluster.wait(
            f"{replica.name} to say so",
            lambda r=replica: "pgoutput is configured" in at_risk(cluster, r, "feed"),  # type: ignore[misc]
        )
    plugin = "SELECT plugin FROM pg_replication_slots WHERE slot_name = 'feed'"
    assert cluster.sql(leader, plugin) == [("test_decoding",)]
    assert not any("away" in physical_slots(cluster, m) for m in cluster.members)
    cluster.ctl(
        "edit-config",
        "--force",
        *("-s", "slots.feed=null", "-s", "slots.away=null", "-s", "ignore_slots=null"),
    )
    cluster.wait("it to end", lambda: cluster.sql(leader, plugin) == [])


def at_risk(cluster: ScenarioCluster, member: DemoMember, slot: str) -> str:
    """Return why the slot would not survive a failover to this member; empty if it
    would.
    """
    members = cluster.cluster.get(cluster.leader(), "cluster").get("members", ())
    shown = next((m for m in members if m["name"] == member.name), {})
    return str(shown.get("slots_at_risk", {}).get(slot, ""))


@pytest.mark.slow
def test_in_pause_slots_are_left_alone(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    cluster.ctl("pause", "--wait")
    cluster.sql(leader, "SELECT pg_create_physical_replication_slot('unknown')")
    cluster.wait_for_commits(LOOP_WAIT * 100)
    assert "unknown" in physical_slots(cluster, leader)
    cluster.ctl("resume", "--wait")
    cluster.wait("it to end", lambda: "unknown" not in physical_slots(cluster, leader))


@pytest.mark.slow
def test_invalidated_slots_are_recreated(cluster: ScenarioCluster) -> None:
    """P-SLOT-09, P-SLOT-14: the leader's slots are recreated first, and then their
    copies on the standbys.
    """
    leader = cluster.leader()
    wait_for_safe_slots(cluster)
    limits = {"max_slot_wal_keep_size": "1MB", "wal_keep_size": "16MB"}
    set_parameters(cluster, limits)
    cluster.wait(
        "the limit",
        lambda: all(
            cluster.sql(member, f"SHOW {name}") == [(value,)]
            for member in cluster.members
            for name, value in limits.items()
        ),
    )
    for _ in range(4):
        cluster.sql(leader, "SELECT pg_switch_wal()")
        cluster.wait_for_commits()
    cluster.sql(leader, "CHECKPOINT")
    cluster.wait(
        "the loss", lambda: bool(journal_messages(leader, "logical_slot_lost"))
    )
    set_parameters(cluster, dict.fromkeys(limits, "null"))
    wait_for_safe_slots(cluster)
    healthy = "SELECT count(*) FROM pg_replication_slots WHERE wal_status = 'lost'"
    assert all(cluster.sql(member, healthy) == [(0,)] for member in cluster.members)


def set_parameters(cluster: ScenarioCluster, values: Mapping[str, str]) -> None:
    options = (("-p", f"{name}={value}") for name, value in values.items())
    cluster.ctl("edit-config", "--force", *itertools.chain.from_iterable(options))


def physical_slots(cluster: ScenarioCluster, member: DemoMember) -> set[str]:
    query = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical'"
    return {name for (name,) in cluster.sql(member, query)}


def lagging_slots(cluster: ScenarioCluster, member: DemoMember, end: str) -> set[str]:
    """Return inactive member slots that lag, hold an xmin, or reserve no WAL."""
    query = f"""
        SELECT slot_name FROM pg_replication_slots
        WHERE slot_type = 'physical' AND NOT active AND slot_name LIKE 'pg%'
        AND (restart_lsn IS NULL OR restart_lsn < '{end}' OR xmin IS NOT NULL
             OR catalog_xmin IS NOT NULL)"""
    return {name for (name,) in cluster.sql(member, query)}


@pytest.mark.slow
def test_slots_advance_during_a_dcs_outage(cluster: ScenarioCluster) -> None:
    """SLOT-07, P-FSAFE-06, P-FSAFE-07, P-FSAFE-08, P-FSAFE-10: also those of a member that
    streams from another one, and a permanent one of its name."""
    leader, (upstream, cascading) = cluster.leader(), cluster.replicas()
    permanent = f"slots.{cascading.name}={{type: physical}}"
    cluster.ctl("edit-config", "--force", "-s", "failsafe_mode=true", "-s", permanent)
    tag(cluster, cascading, replicatefrom=upstream.name)
    cluster.wait("the cascade", lambda: streams(cluster, cascading, upstream))
    cluster.wait(
        "the failsafe key on all members",
        lambda: all(
            len(cluster.cluster.get(member, "failsafe")) == len(cluster.members)
            for member in cluster.members
        ),
    )
    cluster.dcs.stop(cluster)
    cluster.wait("failsafe mode", lambda: is_in_failsafe_mode(cluster, leader))
    end = cluster.sql(leader, "SELECT pg_current_wal_lsn()")[0][0]
    for member in cluster.members:
        cluster.wait(
            f"the slots of {member.name}",
            lambda m=member: not lagging_slots(cluster, m, end),  # type: ignore[misc]
        )
    cluster.dcs.resume(cluster)
    cluster.wait("it to end", lambda: not is_in_failsafe_mode(cluster, leader))
    tag(cluster, cascading)
    cluster.wait_until_healthy()
    without = f"slots.{cascading.name}=null"
    cluster.ctl("edit-config", "--force", "-s", "failsafe_mode=null", "-s", without)


def is_in_failsafe_mode(cluster: ScenarioCluster, member: DemoMember) -> bool:
    return "failsafe_mode_is_active" in cluster.cluster.get(member, "patroni")


@pytest.mark.slow
def test_slot_of_absent_member_is_kept_for_member_slots_ttl(
    cluster: ScenarioCluster,
) -> None:
    """P-SLOT-01, P-SLOT-04: a leader change restarts the timer."""
    leader, (unreachable, successor) = cluster.leader(), cluster.replicas()
    cluster.ctl("edit-config", "--force", "-s", "member_slots_ttl=15")
    cluster.cluster.stop_daemon(unreachable)
    cluster.wait("its key to expire", lambda: unreachable.name not in names(cluster))
    assert unreachable.name in physical_slots(cluster, leader)
    cluster.ctl(
        "switchover", "--leader", leader.name, "--candidate", successor.name, "--force"
    )
    cluster.wait("the successor", lambda: cluster.cluster.leader() is successor)
    assert unreachable.name in physical_slots(cluster, successor)
    cluster.wait(
        "its slot to go",
        lambda: unreachable.name not in physical_slots(cluster, successor),
    )
    cluster.ctl("edit-config", "--force", "-s", "member_slots_ttl=null")


def names(cluster: ScenarioCluster) -> list[str]:
    members = cluster.cluster.get(cluster.leader(), "cluster").get("members", ())
    return [member["name"] for member in members]


def change_leader(cluster: ScenarioCluster, change: Change) -> None:
    former = cluster.leader()
    change(cluster, former)
    cluster.wait_for_another_leader(former)
    cluster.heal()
    wait_for_safe_slots(cluster)


def wait_for_safe_slots(cluster: ScenarioCluster) -> None:
    """Wait until the slots stay safe for as long as a member may take to see a new
    leader.
    """
    since = time.monotonic()

    def have_been_safe() -> bool:
        nonlocal since
        if not are_safe(cluster):
            since = time.monotonic()
        return time.monotonic() - since > 1.0

    cluster.wait("safe slots", have_been_safe)


def switch_over(cluster: ScenarioCluster, leader: DemoMember) -> None:
    cluster.ctl("switchover", "--leader", leader.name, "--force")


def lose_host(cluster: ScenarioCluster, leader: DemoMember) -> None:
    cluster.cluster.kill(leader)


def are_safe(cluster: ScenarioCluster) -> bool:
    """Return True if the logical slot would survive a failover to any member."""
    members = cluster.cluster.get(cluster.leader(), "cluster").get("members", ())
    if any("slots_at_risk" in member for member in members):
        return False
    with contextlib.suppress(psycopg2.Error):
        return all(has_slot(cluster, member) for member in cluster.members)
    return False


def has_slot(cluster: ScenarioCluster, member: DemoMember) -> bool:
    query = "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'cdc'"
    return bool(cluster.sql(member, query))


def assert_consumer_has_all(
    cluster: ScenarioCluster, consumer: Consumer, others: list[int] | None = None
) -> None:
    """Assert that every acknowledged row arrived, and that duplicates were announced."""
    acknowledged = {*cluster.writer.acknowledged, *(others or ())}
    # The consumer of an earlier test has confirmed the writer's earlier rows.
    first = min((row for row in consumer.rows if row > 0), default=0)
    expected = {row for row in acknowledged if row >= first or row < 0}
    cluster.wait("the rest", lambda: not expected - consumer.rows)
    reported = resume_positions(cluster)
    repeats = consumer.repeats()
    unreported = [
        repeat
        for repeat in repeats
        if not any(at < repeat.lsn for at in reported.get(repeat.port, ()))
    ]
    print(  # noqa: T201
        f"\n  {len(expected)} rows acknowledged, {len(consumer.deliveries)} delivered,"
        f" {len(repeats)} of them again, {len(consumer.errors)} connections ended"
    )
    assert unreported == []


def resume_positions(cluster: ScenarioCluster) -> dict[int, list[LSN]]:
    """Return the LSNs from which each server reported resending changes, by port."""
    reported: dict[int, list[LSN]] = {}
    for member in cluster.members:
        for inherited in journal_messages(member, "logical_slots_inherited"):
            (slot,) = inherited["data"]["slots"]
            assert slot["reason"] is None, slot
            reported.setdefault(member.postgres_port, []).append(slot["goes_on_at"])
    return reported


@contextlib.contextmanager
def overlapping_transactions(cluster: ScenarioCluster) -> Iterator[list[int]]:
    """Run two clients with overlapping transactions, and yield their acknowledged
    (negative) rows.
    """
    acknowledged: list[int] = []
    stopping = threading.Event()
    numbers = itertools.count(1)

    def write() -> None:
        while not stopping.is_set():
            with contextlib.suppress(psycopg2.Error):
                connection = psycopg2.connect(cluster.cluster.connection_string())
                with contextlib.closing(connection), connection.cursor() as cursor:
                    while not stopping.is_set():
                        row = -next(numbers)
                        cursor.execute("INSERT INTO regnal_demo VALUES (%s)", (row,))
                        stopping.wait(OVERLAP)
                        connection.commit()
                        acknowledged.append(row)
            stopping.wait(0.05)

    threads = [threading.Thread(target=write, daemon=True) for _ in range(2)]
    for thread in threads:
        thread.start()
        time.sleep(OVERLAP / 2)
    yield acknowledged
    stopping.set()
    for thread in threads:
        thread.join()
