"""Switchovers to a synchronous standby whose WAL volume is nearly full."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.demo.cluster import SCOPE, DemoMember
from tests.journal.disks import MEBIBYTE, small_disk
from tests.servers.etcd import needs_etcd
from tests.servers.members import ScenarioCluster

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture
def candidate(cluster: ScenarioCluster) -> Iterator[DemoMember]:
    """A standby in quorum mode that has its WAL on a separate volume."""
    member = cluster.replicas()[0]
    with small_disk(member.directory / "volume", 512 * MEBIBYTE) as volume:
        cluster.cluster.stop_daemon(member)
        wal = member.data / "pg_wal"
        subprocess.run(["mv", wal, volume], check=True)
        wal.symlink_to(volume / "pg_wal")
        cluster.heal()
        cluster.ctl("edit-config", SCOPE, "--force", "-s", "synchronous_mode=quorum")
        cluster.wait(
            "two synchronous standbys",
            lambda: cluster.ctl("list", SCOPE).count("Quorum Standby") == 2,
        )
        yield member
        cluster.cluster.stop_daemon(member)
        wal.unlink()
        subprocess.run(["mv", volume / "pg_wal", wal], check=True)
    volume.rmdir()


def leave_free(volume: Path, mebibytes: int) -> None:
    size = shutil.disk_usage(volume).free - mebibytes * MEBIBYTE
    with (volume / "ballast").open("wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, size)


@pytest.mark.parametrize(("free", "is_promoted"), [(20, True), (4, False)])
def test_switchover_leaves_a_primary(
    cluster: ScenarioCluster, candidate: DemoMember, free: int, is_promoted: bool
) -> None:
    """The promotion needs one segment of 16 MB, and the switchover must need no other."""
    leader = cluster.leader()
    leave_free(candidate.directory / "volume", free)
    words = ("--leader", leader.name, "--candidate", candidate.name, "--force")
    cluster.cluster.ctl("switchover", SCOPE, *words)
    cluster.wait_for_commits()
    assert (cluster.leader() is candidate) == is_promoted
    assert cluster.writer.missing_rows() == []
