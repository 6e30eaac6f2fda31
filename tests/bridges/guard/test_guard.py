"""Tests for which processes the guard kills, using fake PostgreSQL processes."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from regnal.bridges.guard import guard_process
from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.guard.guard_process import Guard
from regnal.journal.hlc import boot_clock
from regnal.messages.fencing import ArmGuard, DisarmGuard, GuardFenced, GuardStarted
from tests.bridges.guard.fake_postgres import (
    IGNORE_SIGQUIT,
    PARENT,
    SLEEP,
    EmittedMessages,
    command_envelope,
    exits,
    exits_within,
    kill_process,
    make_bridge,
    start_fake_postmaster,
    write_pid_file,
)
from tests.waiting import TIMEOUT, wait_for

pytestmark = pytest.mark.server

HOUR = 3600.0


@pytest.fixture
def data(tmp_path: Path) -> Path:
    directory = tmp_path / "data"
    directory.mkdir()
    return directory


@pytest.fixture
def emitted() -> EmittedMessages:
    return EmittedMessages()


@pytest.fixture
def guard(data: Path, emitted: EmittedMessages) -> Iterator[GuardBridge]:
    bridge = make_bridge(data, emitted)
    bridge.start()
    yield bridge
    bridge.perform(command_envelope(DisarmGuard()))
    bridge.stop()


def arm(
    guard: GuardBridge,
    within: float,
    *,
    lease: float | None = None,
    pid: int | None = None,
) -> None:
    guard.perform(
        command_envelope(
            ArmGuard(
                deadline=boot_clock() + within,
                lease_until=None if lease is None else boot_clock() + lease,
                postmaster_pid=pid,
            )
        )
    )


def latest_guard_process(emitted: EmittedMessages) -> psutil.Process:
    """Return the most recently started guard process."""
    started = [m for m in emitted.messages if isinstance(m, GuardStarted)]
    return psutil.Process(started[-1].pid)


@pytest.mark.parametrize(
    "code", [SLEEP, IGNORE_SIGQUIT + SLEEP], ids=["quits", "stubborn"]
)
def test_an_armed_guard_kills_postgres_at_the_deadline(
    guard: GuardBridge, data: Path, code: str
) -> None:
    """Invariant 2: fencing depends only on the guard."""
    process = start_fake_postmaster(data, code)
    arm(guard, 0.2, lease=60)
    assert exits(process)
    assert process.wait() in (-signal.SIGQUIT, -signal.SIGKILL)


def test_postmaster_is_killed_after_its_directory_was_moved_and_linked(
    guard: GuardBridge, data: Path
) -> None:
    arm(guard, HOUR)
    data.symlink_to(data.rename(data.with_name("volume")))
    process = start_fake_postmaster(data)
    arm(guard, 0.1, lease=1)
    assert exits(process)
    process.wait()


@pytest.mark.parametrize(("age", "is_killed"), [(0, True), (60, False)])
def test_postmaster_with_file_capabilities_is_identified_by_its_start_time(
    data: Path, monkeypatch: pytest.MonkeyPatch, age: int, is_killed: bool
) -> None:
    monkeypatch.setattr(guard_process, "_link", lambda pid, name: "")
    process = start_fake_postmaster(data)
    started = int(time.time()) - age
    (data / "postmaster.pid").write_text(f"{process.pid}\n{data}\n{started}\n")
    guard = Guard(str(data), str(data.parent / "guard.jsonl"))
    guard.execute(f"arm {boot_clock()} {boot_clock()} {process.pid}".encode())
    guard.check_deadlines()
    assert exits_within(process, 0) == is_killed
    kill_process(process)


def test_expired_lease_causes_an_immediate_kill(guard: GuardBridge, data: Path) -> None:
    """The host was suspended, so another member may already be the leader."""
    process = start_fake_postmaster(data)
    arm(guard, -5, lease=-2)
    assert exits(process)
    assert process.wait() == -signal.SIGKILL


@pytest.mark.parametrize("stopped", [False, True], ids=["running", "stopped"])
def test_backends_are_killed_with_their_postmaster(
    guard: GuardBridge, data: Path, stopped: bool
) -> None:
    """Backends may be in a transaction, and each has its own process session."""
    process = start_fake_postmaster(data, PARENT)
    parent = psutil.Process(process.pid)
    wait_for("backends", lambda: len(parent.children()) == 3)
    backends = parent.children()
    for one in (parent, *backends) if stopped else ():
        one.suspend()
    arm(guard, 0.1, lease=1)
    assert exits(process)
    assert not psutil.wait_procs(backends, timeout=TIMEOUT)[1]
    process.wait()


def test_backends_that_outlive_their_postmaster_are_killed(
    guard: GuardBridge, data: Path
) -> None:
    """A busy backend does not notice the postmaster's death, and would commit later."""
    process = start_fake_postmaster(data, PARENT)
    parent = psutil.Process(process.pid)
    wait_for("backends", lambda: len(parent.children()) == 3)
    backends = parent.children()
    arm(guard, 3600)
    kill_process(process)
    arm(guard, 0.1, lease=1)
    assert not psutil.wait_procs(backends, timeout=TIMEOUT)[1]


def test_other_processes_in_the_data_directory_survive(
    guard: GuardBridge, data: Path
) -> None:
    """An administrator's shell or a backup must not be killed."""
    process = start_fake_postmaster(data)
    backup = subprocess.Popen(["sleep", "60"], cwd=data)
    arm(guard, 0.1)
    assert exits(process)
    assert not exits_within(backup, 0.3)
    kill_process(backup)
    process.wait()


def test_a_process_that_is_not_the_postmaster_is_left_alone(
    guard: GuardBridge, data: Path
) -> None:
    """PG-03: the PID in a stale postmaster.pid may now belong to any process."""
    unrelated = subprocess.Popen([sys.executable, "-c", SLEEP], cwd=data.parent)
    write_pid_file(data, unrelated.pid)
    arm(guard, 0.1, pid=unrelated.pid)
    assert not exits_within(unrelated, 0.6)
    kill_process(unrelated)


def test_a_program_in_the_data_directory_with_a_recycled_pid_is_left_alone(
    guard: GuardBridge, data: Path
) -> None:
    """PG-04: the process started long after the server that wrote the file."""
    unrelated = subprocess.Popen([sys.executable, "-c", SLEEP], cwd=data)
    (data / "postmaster.pid").write_text(f"{unrelated.pid}\n{data}\n1000000000\n")
    arm(guard, 0.1, pid=unrelated.pid)
    assert not exits_within(unrelated, 0.6)
    kill_process(unrelated)


def test_guard_is_small_and_independent_of_the_daemon(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    """The guard uses little, locked memory and has its own session and process group."""
    process = latest_guard_process(emitted)
    assert process.memory_info().rss < 24 * 1024**2
    assert os.getsid(process.pid) != os.getsid(0)
    assert os.getpgid(process.pid) != os.getpgid(0)
    assert psutil.Process().pid not in [parent.pid for parent in process.parents()]
    status = Path(f"/proc/{process.pid}/status").read_text()
    locked = int(status.split("VmLck:")[1].split()[0])
    started = [m for m in emitted.messages if isinstance(m, GuardStarted)]
    assert (locked > 0) is started[0].memory_locked
    assert started[0].schedule in ("realtime", "preferred", "normal")
    arm(guard, 60)
    assert process.cpu_times().user < 5


def test_guard_clock_continues_while_the_host_is_suspended(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    """The guard waits on a timerfd with an absolute deadline on CLOCK_BOOTTIME (7).

    It uses no relative timeout that a suspend could extend.
    """
    arm(guard, 3600)
    pid = latest_guard_process(emitted).pid
    timers = [
        text
        for entry in Path(f"/proc/{pid}/fdinfo").iterdir()
        if "clockid" in (text := entry.read_text())
    ]
    assert len(timers) == 1
    assert "clockid: 7" in timers[0]


class ManualClockGuard:
    """A guard that runs in this process, with a clock that the test advances."""

    def __init__(self, data: Path) -> None:
        self.now = boot_clock()
        self._guard = Guard(str(data), str(data.parent / "guard.jsonl"))

    def arm(self, within: float) -> None:
        deadline = self.now + within
        self._guard.execute(f"arm {deadline!r} {deadline + 2!r} 0".encode())

    def disarm(self) -> None:
        self._guard.execute(b"disarm")

    def check(self, elapsed: float = 0.0) -> None:
        """Advance the clock by the given seconds and let the guard check its deadline."""
        self.now += elapsed
        self._guard.check_deadlines()


@pytest.fixture
def reconfigured_cluster(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> ManualClockGuard:
    guard = ManualClockGuard(data)
    monkeypatch.setattr(guard_process, "now", lambda: guard.now)
    # A process started while the clock is ahead appears to have started earlier.
    monkeypatch.setattr(guard_process, "START_TOLERANCE", 10 * HOUR)
    return guard


def test_a_deadline_that_passed_during_a_suspend_is_fenced_on_waking(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    process = start_fake_postmaster(data)
    reconfigured_cluster.arm(HOUR)
    reconfigured_cluster.check()
    assert not exits_within(process, 0)
    reconfigured_cluster.check(elapsed=2 * HOUR)
    assert exits(process)
    assert process.wait() == -signal.SIGKILL


def test_guard_waits_for_a_server_that_a_killed_daemon_was_starting(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A starting server has no PID file and is not yet in its data directory."""
    guard = Guard(str(data), str(tmp_path / "guard.jsonl"))
    guard.execute(f"arm {boot_clock() + 60!r} {boot_clock() + 62!r} 0".encode())
    assert not guard.has_nothing_to_fence(timeout=1.0)
    monkeypatch.setattr(guard_process, "now", lambda: boot_clock() + 2)
    program = tmp_path / "postgres"
    shutil.copy("/bin/sh", program)
    starting = subprocess.Popen(
        [program, "-c", "read line", "-D", data], stdin=subprocess.PIPE
    )
    # The kernel shows the arguments shortly after the program has started.
    started = psutil.Process(starting.pid)
    wait_for("its arguments", lambda: str(data) in started.cmdline())
    assert not guard.has_nothing_to_fence(timeout=1.0)
    kill_process(starting)
    assert starting.stdin is not None
    starting.stdin.close()
    assert not guard.has_nothing_to_fence(timeout=1.0)
    assert guard.has_nothing_to_fence(timeout=0.0)


def test_rearmed_guard_waits_for_the_later_deadline(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    process = start_fake_postmaster(data)
    reconfigured_cluster.arm(10)
    reconfigured_cluster.arm(HOUR)
    reconfigured_cluster.check(elapsed=HOUR - 1)
    assert not exits_within(process, 0.1)
    reconfigured_cluster.check(elapsed=2)
    assert exits(process)
    process.wait()


def test_disarmed_guard_does_not_fence(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    process = start_fake_postmaster(data)
    reconfigured_cluster.arm(10)
    reconfigured_cluster.disarm()
    reconfigured_cluster.check(elapsed=HOUR)
    assert not exits_within(process, 0.1)
    kill_process(process)


def test_restarted_postmaster_is_fenced_without_a_known_pid(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    former = start_fake_postmaster(data)
    reconfigured_cluster.arm(HOUR)
    kill_process(former)
    process = start_fake_postmaster(data)
    reconfigured_cluster.check(elapsed=HOUR)
    assert exits(process)
    process.wait()


def test_postmaster_starting_at_the_deadline_is_fenced_when_it_appears(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    """The daemon froze just after starting the primary, so at the deadline there is no
    PID file yet.
    """
    process = subprocess.Popen([sys.executable, "-c", SLEEP], cwd=data)
    reconfigured_cluster.arm(HOUR)
    reconfigured_cluster.check(elapsed=HOUR)
    assert not exits_within(process, 0.1)
    write_pid_file(data, process.pid)
    reconfigured_cluster.check(elapsed=1)
    assert exits(process)
    process.wait()


def test_postmaster_started_after_the_deadline_is_left_alone(
    reconfigured_cluster: ManualClockGuard, data: Path
) -> None:
    """An administrator who starts PostgreSQL without the daemon does so deliberately."""
    reconfigured_cluster.arm(0)
    reconfigured_cluster.check()
    # The kernel reports process start times in hundredths of a second.
    wait_for(
        "the next hundredth", lambda: boot_clock() > reconfigured_cluster.now + 0.02
    )
    process = start_fake_postmaster(data)
    reconfigured_cluster.check(elapsed=1)
    assert not exits_within(process, 0.1)
    kill_process(process)


def test_command_queued_while_the_guard_was_frozen_is_applied(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    """The lease was renewed in time, but the guard read the command late."""
    process, frozen = start_fake_postmaster(data), latest_guard_process(emitted)
    deadline = boot_clock() + 1.0
    arm(guard, 1.0)
    frozen.suspend()
    wait_for("the deadline", lambda: boot_clock() > deadline + 0.1)
    waker = subprocess.Popen(["sh", "-c", f"sleep 0.3; kill -CONT {frozen.pid}"])
    arm(guard, 60)
    assert not exits_within(process, 0.3)
    waker.wait()
    kill_process(process)


@pytest.mark.parametrize(
    "packet",
    [b"", b"arm", b"arm soon 1 1", b"arm 1 1", b"quit", b"\xff\xfe", b"x" * 256],
)
def test_invalid_command_gets_an_error_and_changes_nothing(
    data: Path, tmp_path: Path, packet: bytes
) -> None:
    guard = Guard(str(data), str(tmp_path / "guard.jsonl"))
    assert guard.execute(packet).startswith(b"error ")
    assert not guard.is_armed


def test_guard_records_each_fencing(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    process = start_fake_postmaster(data)
    before, wall = boot_clock(), time.time()
    arm(guard, 0.1)
    assert exits(process)
    process.wait()
    guard.perform(command_envelope(DisarmGuard()))
    wait_for("the report", lambda: emitted.count(GuardFenced) == 1)
    (fenced,) = [m for m in emitted.messages if isinstance(m, GuardFenced)]
    assert fenced.postmaster_pid == process.pid
    assert before < fenced.at < boot_clock()
    assert fenced.late_by >= 0
    assert fenced.wall_us is not None
    assert wall - 0.1 < fenced.wall_us / 1e6 < time.time() + 0.1
    assert fenced.left == 0
