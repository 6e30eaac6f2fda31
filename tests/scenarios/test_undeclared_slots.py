"""Logical slots that their consumers create, on real servers (SLOT-11)."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.demo.cluster import Amend, DemoMember, Document
from tests.servers.members import (
    LOOP_WAIT,
    DCSControl,
    ScenarioCluster,
    journal_messages,
    postmaster_pid,
    running_cluster,
)
from tests.servers.postgres import installed_version, needs_versions
from tests.servers.scratch import SCRATCH

pytestmark = [pytest.mark.server, pytest.mark.slow]

DISK_MIB = 400


def enable_decoding(member: DemoMember, document: Document) -> None:
    parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
    parameters |= {"wal_level": "logical", "hot_standby_feedback": "on"}


@pytest.fixture(scope="module")
def modify() -> Amend:
    return enable_decoding


def create(cluster: ScenarioCluster, member: DemoMember, name: str) -> None:
    cluster.sql(
        member, f"SELECT pg_create_logical_replication_slot('{name}', 'test_decoding')"
    )


def has_slot(cluster: ScenarioCluster, member: DemoMember, name: str) -> bool:
    query = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{name}'"
    return bool(cluster.sql(member, query))


def survives_cleanup(cluster: ScenarioCluster, member: DemoMember, name: str) -> bool:
    """Return True if the slot outlasts an unknown physical slot that is created now."""
    cluster.sql(member, "SELECT pg_create_physical_replication_slot('unknown')")
    cluster.wait("the cleanup", lambda: not has_slot(cluster, member, "unknown"))
    return has_slot(cluster, member, name)


def drop_reasons(member: DemoMember, name: str) -> list[str | None]:
    drops = (one["data"] for one in journal_messages(member, "drop_slot"))
    return [
        (one.get("reason") or {}).get("code") for one in drops if one["name"] == name
    ]


def has_copied(member: DemoMember, name: str) -> bool:
    changes = (one["data"] for one in journal_messages(member, "slot_changed"))
    return any((one["name"], one["change"]) == (name, "copied") for one in changes)


def switch_over(cluster: ScenarioCluster) -> None:
    former = cluster.leader()
    cluster.ctl("switchover", "--leader", former.name, "--force")
    cluster.wait_for_another_leader(former)
    cluster.heal()


@pytest.fixture
def small_disk() -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix="regnal-disk-", dir=SCRATCH))
    options = f"size={DISK_MIB}m,mode=0777"
    mount = ["mount", "-t", "tmpfs", "-o", options, "regnal-test", str(directory)]
    if os.geteuid() != 0 or subprocess.run(mount, check=False).returncode != 0:
        directory.rmdir()
        pytest.skip("only root can mount a file system")
    yield directory
    subprocess.run(["umount", "--lazy", directory], check=True)
    directory.rmdir()


def test_slot_is_dropped_before_its_wal_fills_the_disk(
    small_disk: Path, dcs: DCSControl
) -> None:
    def configure(member: DemoMember, document: Document) -> None:
        enable_decoding(member, document)
        document["bootstrap"]["initdb"].append({"waldir": str(small_disk / "wal")})
        parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
        parameters |= {"max_wal_size": "64MB", "min_wal_size": "32MB"}

    with running_cluster(dcs, configure) as cluster:
        leader = cluster.leader()
        create(cluster, leader, "own")
        pid = postmaster_pid(leader)
        for _ in range(DISK_MIB // 16):
            cluster.sql(leader, "SELECT pg_switch_wal()")
            cluster.wait_for_commits(5)
            cluster.wait(
                "free space", lambda: shutil.disk_usage(small_disk).free > 64 << 20
            )
        assert drop_reasons(leader, "own") == ["SLOT_FILLS_DISK"]
        assert postmaster_pid(leader) == pid


@needs_versions(18)
def test_standby_keeps_its_own_slot_but_not_that_of_its_time_as_primary(
    dcs: DCSControl,
) -> None:
    def configure(member: DemoMember, document: Document) -> None:
        enable_decoding(member, document)
        document["postgresql"]["bin_dir"] = str(installed_version(18))

    with running_cluster(dcs, configure) as cluster:
        former = cluster.leader()
        create(cluster, former, "left")
        cluster.cluster.stop_daemon(former)
        cluster.wait_for_another_leader(former)
        cluster.heal()
        cluster.wait("the drop", lambda: not has_slot(cluster, former, "left"))
        assert drop_reasons(former, "left") == ["SLOT_LEFT_ON_STANDBY"]
        create(cluster, former, "own")
        assert survives_cleanup(cluster, former, "own")


def test_slot_stays_until_its_member_is_no_longer_the_primary(
    cluster: ScenarioCluster,
) -> None:
    leader = cluster.leader()
    create(cluster, leader, "own")
    assert survives_cleanup(cluster, leader, "own")
    cluster.wait(
        "the finding", lambda: "slot own would not survive" in cluster.ctl("list")
    )
    switch_over(cluster)
    cluster.wait("the drop", lambda: not has_slot(cluster, leader, "own"))
    assert drop_reasons(leader, "own") == ["SLOT_LEFT_ON_STANDBY"]


def test_removal_from_slots_outlasts_the_daemon(cluster: ScenarioCluster) -> None:
    leader = cluster.leader()
    definition = "{type: logical, database: postgres, plugin: test_decoding}"
    cluster.ctl("edit-config", "--force", "-s", f"slots.removed={definition}")
    for member in cluster.replicas():
        cluster.wait("the copy", lambda m=member: has_copied(m, "removed"))
    cluster.wait_until_healthy()
    create(cluster, leader, "kept")
    cluster.ctl("pause", "--wait")
    cluster.ctl("edit-config", "--force", "-s", "slots.removed=null")
    cluster.wait_for_commits(LOOP_WAIT * 100)
    cluster.cluster.stop_daemon(leader)
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    assert has_slot(cluster, leader, "removed")
    cluster.ctl("resume", "--wait")
    for member in cluster.members:
        cluster.wait("the drop", lambda m=member: not has_slot(cluster, m, "removed"))
    assert survives_cleanup(cluster, leader, "kept")
