"""Fencing on real members: PostgreSQL stops before another member becomes the leader,
whatever happens to its daemon (docs/safety.md).

The guard also kills the WAL senders, so asynchronous commits that were not sent yet are
lost. Rows may be missing after a test only if a member was fenced, only if they were
acknowledged within UNSENT before that, and no more than the former leader found in its
WAL beyond the fork point. In synchronous mode no row may be missing.
"""

import contextlib
import os
import shutil
import signal
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.demo.cluster import DemoMember, Document
from regnal.journal.chain_check import Damage
from regnal.journal.reader import scan
from regnal.replay.explain.investigation import Investigation
from tests.scenarios.lease_timing import acquired_at, fencings
from tests.scenarios.test_failover import is_healthy
from tests.servers.members import (
    EmbeddedRaft,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    running_cluster,
    stop_sending,
)
from tests.servers.scratch import SCRATCH
from tests.servers.watchdog_device import DeviceTraits, WatchdogDevice
from tests.waiting import wait_for

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.usefixtures("full_load"),
]

FREEZER = Path("/sys/fs/cgroup/freezer")

UNSENT = 1.0
"""Seconds that an acknowledged row may take on a busy machine to reach a standby."""

Hold = Callable[[int], contextlib.AbstractContextManager[None]]
"""Keeps a process from running for the length of a block."""


@contextlib.contextmanager
def by_signal(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    yield
    os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def by_the_kernel(pid: int) -> Iterator[None]:
    """Freeze the process in a cgroup, where no signal reaches it."""
    group = FREEZER / f"regnal-{pid}"
    group.mkdir()
    (group / "cgroup.procs").write_text(str(pid))
    (group / "freezer.state").write_text("FROZEN")
    yield
    (group / "freezer.state").write_text("THAWED")
    deadline = time.monotonic() + 10
    while tasks := (group / "cgroup.procs").read_text().split():
        for task in tasks:
            with contextlib.suppress(ProcessLookupError):
                (FREEZER / "cgroup.procs").write_text(task)
        assert time.monotonic() < deadline, "tasks do not leave the group"
    _remove_group(group, deadline)


def _remove_group(group: Path, deadline: float) -> None:
    """Remove a cgroup, retrying while the kernel is busy with a process that has just
    left it or exited.
    """
    while True:
        with contextlib.suppress(OSError):
            group.rmdir()
            return
        assert time.monotonic() < deadline, f"{group} stays busy"


HOLDS = [
    pytest.param(by_signal, id="SIGSTOP"),
    pytest.param(
        by_the_kernel,
        id="stuck in the kernel",
        marks=pytest.mark.skipif(
            not os.access(FREEZER / "cgroup.procs", os.W_OK),
            reason="needs root and a freezer of version 1 of control groups",
        ),
    ),
]


@pytest.fixture
def cluster(cluster: ScenarioCluster, synchronous: bool) -> Iterator[ScenarioCluster]:
    """The cluster, with a final check that only permitted rows were lost."""
    known = set(cluster.writer.missing_rows())
    reported = {member.name: last_record(member) for member in cluster.members}
    counts = {member.name: len(fencings(member)) for member in cluster.members}
    yield cluster
    lost = [row for row in cluster.writer.missing_rows() if row not in known]
    try:
        assert not lost or not synchronous
        assert_lost_rows_were_unsent(cluster, lost, reported, counts)
    except AssertionError:
        cluster.keep_files = True
        raise


def assert_lost_rows_were_unsent(
    cluster: ScenarioCluster,
    lost: list[int],
    reported: dict[str, int],
    counts: dict[str, int],
) -> None:
    """Apply the module's loss rules, given each member's last record and fencing count
    before the test.
    """
    offset = time.time() - time.monotonic()
    ends = [
        (fencing["wall"] - offset, fencing["wall"] + fencing["took"] - offset)
        for member in cluster.members
        for fencing in fencings(member)[counts[member.name] :]
    ]
    for row in lost:
        at = cluster.writer.acknowledged_at(row)
        assert any(started - UNSENT < at < end for started, end in ends), (
            row,
            at,
            ends,
        )
    found = [
        checked["data"]["lost_commits"]
        for member in cluster.members
        for checked in journal_messages(
            member, "divergence_checked", reported[member.name]
        )
    ]
    assert len(lost) <= sum(count or 0 for count in found), (lost, found)


def guard_of(member: DemoMember) -> psutil.Process:
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            words = " ".join(process.cmdline())
            if "guard_process.py" in words and f"{member.directory}/" in words:
                return process
    raise AssertionError(f"{member.name} has no guard")


@contextlib.contextmanager
def block_guard_address(member: DemoMember) -> Iterator[None]:
    """Kill the guard and occupy its address, so that it cannot be restarted."""
    guard = guard_of(member)
    address = guard.cmdline()[5]
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as taken:
        guard.kill()
        deadline = time.monotonic() + 5
        while True:
            with contextlib.suppress(OSError):
                taken.bind("\0" + address)
                break
            assert time.monotonic() < deadline, "the daemon was faster"
        taken.listen()
        yield


def armed_until(member: DemoMember) -> float:
    """Return the guard's latest deadline on the boot clock, according to the member's
    journal including its coalesced records.
    """
    return max(
        float(item.fields["data"]["deadline"])
        for item in scan(member.journal, with_held=True)
        if not isinstance(item, Damage)
        and item.kind == "message"
        and item.fields["type"] == "arm_guard"
    )


def root_cause(cluster: ScenarioCluster) -> str:
    """Return the root cause of the last outage."""
    reported = Investigation({m.name: m.journal for m in cluster.members})
    return reported.build_report(reported.find("latest")).verdict.root


@pytest.mark.parametrize("hold", HOLDS)
def test_frozen_daemon_is_fenced_before_another_member_is_promoted(
    cluster: ScenarioCluster, hold: Hold
) -> None:
    """Covers safety invariants 1 and 2."""
    leader = cluster.leader()
    postmaster = psutil.Process(postmaster_pid(leader))
    before, count = last_record(leader), len(fencings(leader))
    started_at = time.monotonic()
    with hold(cluster.cluster.daemon_pid(leader)):
        cluster.wait("the fencing", lambda: len(fencings(leader)) > count)
        assert not postmaster.is_running() or postmaster.status() == "zombie"
        successor = cluster.wait_for_another_leader(leader)
    fencing = fencings(leader)[-1]
    assert fencing["wall"] + fencing["took"] < acquired_at(successor, 0)
    assert fencing["pid"] == postmaster.pid
    assert fencing["left"] == 0
    cluster.wait_until_healthy()
    cluster.record_outage("daemon frozen, fenced by the guard", started_at)
    reported = journal_messages(leader, "guard_fenced", before)
    assert [each["data"]["postmaster_pid"] for each in reported] == [postmaster.pid]
    assert cluster.leader() is not leader
    assert root_cause(cluster) == "daemon_frozen"


def test_a_killed_daemon_that_is_not_started_again_is_fenced(
    cluster: ScenarioCluster,
) -> None:
    leader = cluster.leader()
    pid, count = postmaster_pid(leader), len(fencings(leader))
    before = last_record(leader)
    guard = guard_of(leader)
    cluster.cluster.kill_daemon(leader)
    assert guard.is_running()
    cluster.wait("the fencing", lambda: len(fencings(leader)) > count)
    cluster.wait("the guard's end", lambda: not guard.is_running())
    cluster.wait_for_another_leader(leader)
    cluster.cluster.start(leader)
    cluster.wait_until_healthy()
    reported = journal_messages(leader, "guard_fenced", before)
    assert [each["data"]["postmaster_pid"] for each in reported] == [pid]
    assert root_cause(cluster) == "daemon_killed"


def test_a_daemon_that_is_started_in_time_takes_the_guard_over(
    cluster: ScenarioCluster,
) -> None:
    """The same guard keeps running, and PostgreSQL is not fenced."""
    leader = cluster.leader()
    pid, count = postmaster_pid(leader), len(fencings(leader))
    before, guard = last_record(leader), guard_of(leader)
    cluster.cluster.kill_daemon(leader)
    cluster.cluster.start(leader)
    cluster.wait("a response", lambda: is_healthy(cluster, leader))
    cluster.wait_until_healthy()
    assert cluster.leader() is leader
    assert postmaster_pid(leader) == pid
    assert guard_of(leader).pid == guard.pid
    (started,) = journal_messages(leader, "guard_started", before)
    assert started["data"]["taken_over"] is True
    assert len(fencings(leader)) == count


def test_killed_guard_is_replaced_without_interruption(
    cluster: ScenarioCluster,
) -> None:
    leader = cluster.leader()
    pid, before = postmaster_pid(leader), last_record(leader)
    guard_of(leader).kill()
    cluster.wait(
        "its report", lambda: bool(journal_messages(leader, "guard_armed", before))
    )
    assert guard_of(leader).is_running()
    assert cluster.leader() is leader
    assert postmaster_pid(leader) == pid


def test_primary_steps_down_if_its_guard_cannot_be_replaced(
    cluster: ScenarioCluster,
) -> None:
    """It shuts down cleanly, without data loss, and is eligible again once it has a
    guard.
    """
    leader = cluster.leader()
    owner = leader.directory.stat().st_uid
    if owner == os.geteuid():
        pytest.skip("needs root, who takes the guard's place")
    before = last_record(leader)
    with block_guard_address(leader):
        cluster.wait_for_another_leader(leader)
    assert journal_messages(leader, "guard_failed", before)
    (order, *_) = journal_messages(leader, "demote_postgres", before)
    assert order["data"]["mode"] == "graceful"
    assert order["data"]["reason"]["code"] == "GUARD_FAILED"
    cluster.wait_until_healthy()
    cluster.wait(
        "another guard",
        lambda: (
            journal_messages(leader, "fencing_judged", before)[-1]["data"]["verdict"]
            == "idle"
        ),
    )
    assert root_cause(cluster) == "fencing_failed"


def test_only_what_no_standby_had_received_is_lost(cluster: ScenarioCluster) -> None:
    """The WAL senders are suspended shortly before fencing. `explain` reports the loss."""
    leader = cluster.leader()
    count, known = len(fencings(leader)), set(cluster.writer.missing_rows())
    with by_signal(cluster.cluster.daemon_pid(leader)):
        deadline = armed_until(leader)
        cluster.wait("the end of sending", lambda: boottime() > deadline - UNSENT / 2)
        stop_sending(leader)
        suspended_at = time.monotonic()
        cluster.wait("the fencing", lambda: len(fencings(leader)) > count)
        cluster.wait_for_another_leader(leader)
    assert fencings(leader)[-1]["left"] == 0
    cluster.wait_until_healthy()
    lost = [row for row in cluster.writer.missing_rows() if row not in known]
    assert lost
    assert all(
        cluster.writer.acknowledged_at(row) > suspended_at - UNSENT for row in lost
    )
    reported = Investigation({m.name: m.journal for m in cluster.members})
    loss = reported.build_report(reported.find("latest")).loss
    assert loss is not None
    assert (loss.acknowledged or 0) >= len(lost)


@pytest.mark.parametrize("synchronous", [True], indirect=True)
def test_nothing_is_lost_in_synchronous_mode(cluster: ScenarioCluster) -> None:
    """Invariant 4, with the WAL senders suspended in the same way."""
    leader = cluster.leader()
    count = len(fencings(leader))
    with by_signal(cluster.cluster.daemon_pid(leader)):
        stop_sending(leader)
        cluster.wait("the fencing", lambda: len(fencings(leader)) > count)
        cluster.wait_for_another_leader(leader)
    cluster.wait_until_healthy()
    assert cluster.writer.missing_rows() == []


@pytest.fixture
def open_folder() -> Iterator[Path]:
    """A folder that every user may enter."""
    with tempfile.TemporaryDirectory(prefix="regnal-device-", dir=SCRATCH) as name:
        Path(name).chmod(0o755)
        yield Path(name)


@pytest.mark.skipif(
    shutil.which("gcc") is None or os.geteuid() != 0,
    reason="the emulated device needs a C compiler and root, for its node",
)
def test_a_host_that_hangs_with_its_guard_is_reset_by_the_watchdog(
    open_folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WDOG-02, WDOG-03: the daemon and guard are suspended while PostgreSQL runs. The
    emulated device resets the machine before another member becomes the leader.
    """
    running: list[ScenarioCluster] = []
    resets: list[float] = []

    def reset() -> None:
        reset_at = time.time()
        running[0].cluster.kill(watchdog_member(running[0]))
        resets.append(reset_at)

    device = WatchdogDevice(open_folder, DeviceTraits(), reset)
    device.allow_all_users()
    for name, value in device.environment.items():
        monkeypatch.setenv(name, value)

    def modify(member: DemoMember, document: Document) -> None:
        document["watchdog"] = {"mode": "off"}
        if member.name == "pg1":
            document["watchdog"] = {"mode": "required", "device": str(device.path)}

    def watchdog_member(cluster: ScenarioCluster) -> DemoMember:
        return next(m for m in cluster.members if m.name == "pg1")

    with running_cluster(EmbeddedRaft(), modify) as cluster:
        running.append(cluster)
        member = watchdog_member(cluster)
        if cluster.leader() is not member:
            cluster.ctl("switchover", "--candidate", "pg1", "--force")
            cluster.wait("pg1 to lead", lambda: cluster.cluster.leader() is member)
        cluster.wait_until_healthy()
        cluster.wait("the device", lambda: device.is_active)
        assert device.operations[:2] == ["open", "timeout 15"]
        guard_of(member).suspend()
        cluster.cluster.signal_daemon(member, signal.SIGSTOP)
        # Not `cluster.wait`, which polls the daemons while the device's thread kills one.
        wait_for("the reset", lambda: resets)
        successor = cluster.wait_for_another_leader(member)
        assert resets[0] < acquired_at(successor, 0)
        cluster.cluster.start(member)
        cluster.wait_until_healthy()
        cluster.wait("its end, on a standby", lambda: not device.is_active)
    device.close()
