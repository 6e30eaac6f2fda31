"""Causes that need a special configuration, disk or DCS. Each test has its own cluster."""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import psycopg2
import pytest

from regnal.demo.cluster import DemoMember, Document
from tests.faults.lab import LOOP_WAIT, TTL, Lab, hold_for, running_lab
from tests.faults.network import needs_namespaces
from tests.servers.etcd import needs_etcd
from tests.servers.members import backends, postmaster_pid

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_etcd]

DISK_SIZE = 220 * 1024 * 1024
"""Bytes of the small disk; a fresh cluster and a few segments of WAL fit."""


def test_explains_pre_promote_rejection() -> None:
    def failing_pre_promote(member: DemoMember, document: Document) -> None:
        document["postgresql"]["pre_promote"] = "/bin/false"

    with running_lab(modify=failing_pre_promote) as lab:
        leader = lab.scenario.leader()
        lab.lose_host(leader)
        hold_for(TTL + 6)
        report = lab.explain_latest()
        assert report.verdict.cause == "pre_promote_refused"
        assert report.kind == "leaderless"
        assert not any(map(lab.scenario.accepts_writes, lab.scenario.members))


def test_explains_failed_promotion() -> None:
    def short_timeout(member: DemoMember, document: Document) -> None:
        document["postgresql"]["pg_ctl_timeout"] = 4

    with running_lab(modify=short_timeout) as lab:
        leader, replicas = lab.scenario.leader(), lab.scenario.replicas()
        stuck = [p for replica in replicas for p in backends(replica, "startup")]
        for process in stuck:
            process.suspend()
        lab.lose_host(leader)
        lab.scenario.wait(
            "a promotion to fail",
            lambda: any(
                one.cause == "promotion_failed"
                for one in lab.investigation().list_incidents()
            ),
        )
        for process in stuck:
            # The daemon may already have stopped the server whose promotion failed.
            with contextlib.suppress(psutil.NoSuchProcess):
                process.resume()
        lab.scenario.wait_for_another_leader(leader)
        lab.restart_host(leader)
        lab.scenario.wait_until_healthy()
        report = lab.explain_latest("leader_changed")
        assert report.verdict.cause == "host_lost"
        assert "promotion_failed" in report.verdict.hindrances


def test_explains_full_disk() -> None:
    with small_disks() as prepare, running_lab(prepare=prepare) as lab:
        leader = lab.scenario.leader()
        filler = leader.data / "filler"
        with filler.open("wb") as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(1024 * 1024))
                file.flush()
        lab.scenario.wait(
            "writes to stop", lambda: _generate_wal_until_failure(lab, leader)
        )
        hold_for(3)
        filler.unlink()
        lab.scenario.wait_until_healthy()
        report = lab.explain_latest()
        assert report.verdict.root == "disk_full"
        assert report.former == leader.name


def _generate_wal_until_failure(lab: Lab, member: DemoMember) -> bool:
    """Generate WAL. Return True once PostgreSQL no longer accepts writes."""
    try:
        lab.scenario.sql(
            member,
            "SELECT pg_logical_emit_message(false, 'test', repeat('x', 1000000)) "
            "FROM generate_series(1, 20)",
        )
        lab.scenario.sql(member, "CHECKPOINT")
    except psycopg2.Error:
        return not lab.scenario.accepts_writes(member)
    return False


@contextlib.contextmanager
def small_disks() -> Iterator[Callable[[DemoMember], None]]:
    """Yield a function that puts a member's data directory on a small tmpfs."""
    mounted: list[Path] = []

    def prepare(member: DemoMember) -> None:
        member.data.mkdir()
        subprocess.run(
            [
                "mount",
                "-t",
                "tmpfs",
                "-o",
                f"size={DISK_SIZE}",
                "regnal-test",
                member.data,
            ],
            check=True,
        )
        mounted.append(member.data)
        member.data.chmod(0o700)

    try:
        yield prepare
    finally:
        for path in mounted:
            subprocess.run(["umount", "-l", path], check=False)


def test_explains_slow_dcs() -> None:
    """The DCS latency increases until requests time out."""
    with running_lab(may_be_slow=True) as lab:
        leader = lab.scenario.leader()
        lab.etcd.delay(0.7)
        hold_for(TTL)
        lab.etcd.delay(4)
        lab.scenario.wait("no writes", lambda: not lab.scenario.accepts_writes(leader))
        lab.etcd.delay(0)
        lab.scenario.wait_until_healthy()
        outages = [
            one.cause
            for one in lab.investigation().list_incidents()
            if one.weight == "outage" and one.member == leader.name
        ]
        assert outages
        assert set(outages) == {"dcs_slow"}


def test_explains_isolated_leader_on_embedded_raft() -> None:
    with running_lab("raft") as lab:
        leader = lab.scenario.leader()
        lab.cut_from_members(leader)
        lab.scenario.wait_for_another_leader(leader)
        lab.network.heal()
        lab.scenario.wait_until_healthy()
        report = lab.explain_latest("leader_changed")
        assert report.verdict.cause == "leader_cut_off_from_dcs"
        assert report.former == leader.name


def test_explains_lost_host_in_synchronous_mode() -> None:
    with running_lab(synchronous=True) as lab:
        leader = lab.scenario.leader()
        lab.lose_host(leader)
        lab.scenario.wait_for_another_leader(leader)
        lab.restart_host(leader)
        lab.scenario.wait_until_healthy()
        report = lab.explain_latest("leader_changed")
        assert report.verdict.cause == "host_lost"
        assert report.loss is not None
        assert report.loss.acknowledged == 0
        assert lab.scenario.writer.missing_rows() == []


MEMORY = Path("/sys/fs/cgroup/memory")


@pytest.mark.skipif(
    not (MEMORY / "cgroup.procs").exists() or not os.access(MEMORY, os.W_OK),
    reason="needs the memory controller of cgroup v1",
)
def test_explains_oom_kill() -> None:
    group = MEMORY / f"regnal-test-{os.getpid()}"
    with running_lab() as lab:
        leader = lab.scenario.leader()
        pid = postmaster_pid(leader)
        group.mkdir()
        try:
            (group / "cgroup.procs").write_text(str(pid))
            hold_for(2 * LOOP_WAIT)  # until the daemon has seen it in the cgroup
            Path(f"/proc/{pid}/oom_score_adj").write_text("1000")
            (group / "memory.limit_in_bytes").write_text(str(1024 * 1024))
            with contextlib.suppress(psycopg2.Error):
                lab.scenario.sql(leader, "SELECT 1")
            lab.scenario.wait(
                "another postmaster", lambda: postmaster_pid(leader) not in (0, pid)
            )
            lab.scenario.wait_until_healthy()
            assert lab.explain_latest().verdict.cause == "postgres_oom_killed"
        finally:
            (group / "memory.limit_in_bytes").write_text("-1")
            for remaining in (group / "cgroup.procs").read_text().split():
                (MEMORY / "cgroup.procs").write_text(remaining)
            group.rmdir()
