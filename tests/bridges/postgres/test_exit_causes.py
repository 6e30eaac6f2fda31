"""Tests for the evidence about a postmaster's exit: disk space and OOM kills.

Tests that need their own file system or cgroup are skipped unless run as root.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import psycopg2
import pytest

from regnal.bridges.host.cgroups import cgroup_directories
from regnal.bridges.postgres.executor.monitor import Monitor
from regnal.bridges.postgres.server.monitor_query import CHECKPOINTER_QUERY
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
)
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory, MemberHarness
from tests.bridges.postgres.servers import connect, sql
from tests.servers.scratch import SCRATCH

pytestmark = pytest.mark.server

MEMORY_MIB = 48
"""The memory limit in MiB for a postmaster and a backend that needs more."""

DISK_MIB = 96
"""The size in MiB of a disk that a new cluster nearly fills."""


def exit_of(member: MemberHarness) -> PostmasterExited:
    exited, _ = member.emitter.wait_for(
        PostmasterExited, lambda _: True, "exit of the postmaster"
    )
    return exited


def test_manual_kill_is_not_reported_as_an_oom_kill(primary: MemberHarness) -> None:
    pid = primary.observe().postmaster_pid
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    exited = exit_of(primary)
    assert exited.oom_killed is False
    (disk,) = exited.disks
    assert disk.path == str(primary.options.data_dir)
    assert 0 < disk.free <= disk.size
    assert disk.size == shutil.disk_usage(primary.options.data_dir).total


def crash_of(member: MemberHarness) -> BackendCrashSurvived:
    survived, _ = member.emitter.wait_for(
        BackendCrashSurvived, lambda _: True, "the end of the crash recovery"
    )
    return survived


def test_killed_backend_is_reported_after_the_recovery(primary: MemberHarness) -> None:
    pid = primary.observe().postmaster_pid
    with contextlib.closing(connect(primary.options)) as session:
        os.kill(session.info.backend_pid, signal.SIGKILL)
        assert crash_of(primary).oom_killed is False
    assert primary.observe().postmaster_pid == pid


def test_recovery_that_ends_before_the_next_query_is_reported(
    primary: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    primary.observe()
    recovered, observe = threading.Event(), Monitor.observe

    def observe_late(monitor: Monitor) -> PostgresStatus:
        recovered.wait()
        return observe(monitor)

    def has_recovered() -> bool:
        with contextlib.suppress(psycopg2.Error):
            return sql(primary.options, CHECKPOINTER_QUERY) not in (before, [(None,)])
        return False

    before = sql(primary.options, CHECKPOINTER_QUERY)
    monkeypatch.setattr(Monitor, "observe", observe_late)
    try:
        with contextlib.closing(connect(primary.options)) as session:
            os.kill(session.info.backend_pid, signal.SIGKILL)
            primary.wait_until(has_recovered)
    finally:
        recovered.set()
    assert crash_of(primary).oom_killed is False


@pytest.fixture
def small_disk() -> Iterator[Path]:
    """A small file system. Request it before `sandbox`, because only root can mount."""
    if os.geteuid() != 0:
        pytest.skip("only root can mount a file system")
    directory = Path(tempfile.mkdtemp(prefix="regnal-disk-", dir=SCRATCH))
    options = f"size={DISK_MIB}m,mode=0777"
    done = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", options, "regnal-test", directory],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        directory.rmdir()
        pytest.skip(f"no file system can be mounted here: {done.stderr.strip()}")
    yield directory
    subprocess.run(["umount", "--lazy", directory], check=True)
    directory.rmdir()


@pytest.mark.slow
def test_exit_reports_a_full_wal_disk(
    small_disk: Path, new_member: MemberFactory
) -> None:
    member = new_member.make()
    wal = member.options.data_dir / "pg_wal"
    directory = small_disk / "pg_wal"
    shutil.move(wal, directory)
    wal.symlink_to(directory)
    member.do(START_PRIMARY, PostgresStarted)
    with contextlib.suppress(psycopg2.Error):
        sql(
            member.options,
            "CREATE TABLE t AS SELECT repeat('x', 1000) AS x "
            "FROM generate_series(1, 200000)",
        )
    exited = exit_of(member)
    data, disk = exited.disks
    assert data.path == str(member.options.data_dir)
    assert disk.path == str(wal)
    assert disk.size == DISK_MIB << 20
    assert disk.free < 16 << 20, "less than one WAL segment must be free"
    assert exited.oom_killed is False


def test_full_disk_is_reported_while_the_server_runs(
    small_disk: Path, primary: MemberHarness
) -> None:
    """WAIT-13: writes to a tablespace fail, but WAL can still be written."""
    directory = small_disk / "tablespace"
    directory.mkdir()
    with contextlib.closing(connect(primary.options)) as session:
        session.autocommit = True
        with session.cursor() as cursor:
            cursor.execute(f"CREATE TABLESPACE small LOCATION '{directory}'")
    assert primary.observe().full_disk is None
    (small_disk / "others").write_bytes(bytes(DISK_MIB - 10 << 20))
    with pytest.raises(psycopg2.errors.DiskFull):
        sql(
            primary.options,
            "CREATE TABLE t TABLESPACE small AS SELECT repeat('x', 1000) AS x "
            "FROM generate_series(1, 20000)",
        )
    status = primary.observe()
    assert status.is_accepting
    assert status.full_disk == str(directory)


@pytest.fixture
def memory_limit() -> Iterator[Path]:
    """A child cgroup that accepts a memory limit. Request it before `sandbox`."""
    directories = cgroup_directories("memory")
    if not directories:
        pytest.skip("the memory cgroup of this process cannot be seen here")
    group = directories[0] / f"regnal-test-{os.getpid()}"
    try:
        group.mkdir()
    except OSError as error:
        pytest.skip(f"no memory cgroup can be made here: {error}")
    try:
        if not any((group / name).exists() for name in LIMITS):
            pytest.skip("the memory controller is not enabled here")
        yield group
    finally:
        remove(group)


LIMITS = ("memory.max", "memory.limit_in_bytes")
"""The memory limit files of cgroup v2 and v1."""


def test_oom_kill_of_the_postmaster_is_reported(
    memory_limit: Path, primary: MemberHarness
) -> None:
    exhaust_memory(primary, memory_limit, victim="postmaster")
    exited = exit_of(primary)
    assert exited.signal == signal.SIGKILL
    assert exited.oom_killed is True


def test_oom_kill_of_a_backend_is_reported(
    memory_limit: Path, primary: MemberHarness
) -> None:
    exhaust_memory(primary, memory_limit, victim="backend")
    assert crash_of(primary).oom_killed is True


def exhaust_memory(member: MemberHarness, group: Path, *, victim: str) -> None:
    """Make a backend exceed the memory limit, with `victim` as the preferred OOM victim."""
    postmaster = member.observe().postmaster_pid
    assert postmaster is not None
    with contextlib.closing(connect(member.options)) as session:
        pids = {"postmaster": postmaster, "backend": session.info.backend_pid}
        limit_memory(group, *pids.values())
        member.observe()  # records the new cgroup
        Path(f"/proc/{pids[victim]}/oom_score_adj").write_text("1000")
        with contextlib.suppress(psycopg2.Error), session.cursor() as cursor:
            cursor.execute(f"SELECT length(repeat('x', {2 * MEMORY_MIB} << 20))")


def limit_memory(group: Path, *processes: int) -> None:
    with as_root():
        for process in processes:
            (group / "cgroup.procs").write_text(str(process))
        for name in LIMITS:
            if (group / name).exists():
                (group / name).write_text(str(MEMORY_MIB << 20))


@contextlib.contextmanager
def as_root() -> Iterator[None]:
    """Temporarily become root again after `sandbox` has switched the user."""
    user = os.geteuid()
    os.seteuid(0)
    try:
        yield
    finally:
        os.seteuid(user)


def remove(group: Path) -> None:
    """Remove the cgroup once the kernel has reaped all its processes."""
    deadline = time.monotonic() + 30.0
    while True:
        try:
            return group.rmdir()
        except OSError:
            assert time.monotonic() < deadline, f"{group} is still in use"
            time.sleep(0.02)
