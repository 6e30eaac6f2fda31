"""Stall detection, tested on real processes and with fake clocks."""

import contextlib
import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.host.cgroups import VERSION_2, cgroup_directories
from regnal.messages.base import Message, Seconds
from regnal.messages.envelope import Envelope
from regnal.messages.host import ActorsLate, ClockStepped, MailboxAge, StallNoticed
from regnal.replay.explain.stall_diagnosis import diagnose
from regnal.runtime import stalls
from regnal.runtime.stalls import (
    LATE_THRESHOLD,
    SLEEP_INTERVAL,
    STALL_THRESHOLD,
    STEP_THRESHOLD,
    ClockSample,
    ReportedDelays,
    StallClocks,
    StallDetector,
    is_step,
    oversleep,
    suspended_time,
    wall_step,
)
from tests.waiting import TIMEOUT


class MonitoredProcess:
    """A subprocess that monitors itself for stalls (tests/regnal/runtime/watched.py)."""

    def __init__(self, before_start: Any = None) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-m", "tests.regnal.runtime.watched"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            preexec_fn=before_start,
        )
        self._lines: queue.Queue[str] = queue.Queue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        assert self._lines.get(timeout=TIMEOUT) == "ready\n"

    def next(self) -> StallNoticed:
        message = json.loads(self._lines.get(timeout=TIMEOUT))
        assert message["kind"] == "stall_noticed", message
        return StallNoticed.model_validate(message)

    def hold_the_interpreter(self, seconds: Seconds) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{seconds}\n")
        self.process.stdin.flush()

    def threads(self) -> list[int]:
        tasks = Path(f"/proc/{self.process.pid}/task").iterdir()
        return [int(task.name) for task in tasks]

    def stop(self) -> None:
        self.process.kill()
        self.process.communicate(timeout=TIMEOUT)
        self._reader.join(TIMEOUT)

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line)


@pytest.fixture
def watched() -> Iterator[MonitoredProcess]:
    process = MonitoredProcess()
    yield process
    process.stop()


@pytest.mark.server
def test_stall_caused_by_sigstop_is_diagnosed(watched: MonitoredProcess) -> None:
    watched.process.send_signal(signal.SIGSTOP)
    time.sleep(STALL_THRESHOLD + 2 * SLEEP_INTERVAL)
    watched.process.send_signal(signal.SIGCONT)
    stall = watched.next()
    assert STALL_THRESHOLD < stall.missing < TIMEOUT
    assert stall.suspended == 0.0
    assert stall.continued
    assert diagnose(stall).code == "stopped", stall


@pytest.mark.slow
@pytest.mark.server
def test_stall_caused_by_holding_the_gil_is_diagnosed(
    watched: MonitoredProcess,
) -> None:
    watched.hold_the_interpreter(STALL_THRESHOLD + 1.0)
    stall = watched.next()
    assert stall.account.ran > 1.0, stall
    assert not stall.continued
    # On a loaded machine it also waits for a CPU.
    assert diagnose(stall).code in ("busy", "starved"), stall


@pytest.mark.slow
@pytest.mark.server
def test_stall_caused_by_cpu_starvation_is_diagnosed(watched: MonitoredProcess) -> None:
    """The process has idle priority on a CPU that other processes saturate."""
    cpu = min(os.sched_getaffinity(0))
    with cpu_hogs(cpu, count=16):
        for thread in watched.threads():
            os.sched_setaffinity(thread, {cpu})
            os.sched_setscheduler(thread, os.SCHED_IDLE, os.sched_param(0))
        time.sleep(STALL_THRESHOLD + 1.0)
    # At idle priority, other tests would lengthen the stall.
    for thread in watched.threads():
        with contextlib.suppress(PermissionError):  # only root can raise a priority
            os.sched_setscheduler(thread, os.SCHED_OTHER, os.sched_param(0))
    stall = watched.next()
    assert diagnose(stall).code == "starved", stall


@pytest.mark.slow
@pytest.mark.server
def test_stall_caused_by_a_cpu_quota_is_diagnosed() -> None:
    with cgroup("cpu") as group:
        limit(group, None)
        watched = MonitoredProcess(lambda: (group / "cgroup.procs").write_text("0"))
        try:
            limit(group, 0.001)
            # This exceeds the quota, but does not lengthen the stall on a busy machine.
            watched.hold_the_interpreter(0.02)
            time.sleep(STALL_THRESHOLD + 1.5)
            limit(group, None)
            stall = watched.next()
        finally:
            watched.stop()
    assert diagnose(stall).code == "throttled", stall


@pytest.mark.server
def test_stall_caused_by_a_paused_container_is_diagnosed() -> None:
    with cgroup(VERSION_2) as group:
        if not (group / "cgroup.freeze").exists():
            pytest.skip("the cgroup v2 freezer is not available")
        watched = MonitoredProcess(lambda: (group / "cgroup.procs").write_text("0"))
        try:
            (group / "cgroup.freeze").write_text("1")
            time.sleep(STALL_THRESHOLD + 2 * SLEEP_INTERVAL)
            (group / "cgroup.freeze").write_text("0")
            stall = watched.next()
        finally:
            watched.stop()
    assert not stall.continued
    assert diagnose(stall).code == "stopped", stall


@contextlib.contextmanager
def cpu_hogs(cpu: int, count: int) -> Iterator[None]:
    """Run processes that saturate one CPU."""
    running = [
        subprocess.Popen(["/bin/sh", "-c", "while :; do :; done"]) for _ in range(count)
    ]
    try:
        for hog in running:
            os.sched_setaffinity(hog.pid, {cpu})
        yield
    finally:
        for hog in running:
            hog.kill()
            hog.wait()


@contextlib.contextmanager
def cgroup(hierarchy: str) -> Iterator[Path]:
    """Create a child of this process's cgroup, in a v1 controller or the v2 hierarchy."""
    directories = cgroup_directories(hierarchy)
    if not directories:
        pytest.skip("the cgroup of this process cannot be seen here")
    group = directories[0] / f"regnal-test-{os.getpid()}"
    try:
        group.mkdir()
    except OSError as error:
        pytest.skip(f"cannot create a cgroup: {error}")
    try:
        yield group
    finally:
        remove(group)


def limit(group: Path, share: float | None) -> None:
    """Limit the cgroup to `share` of one CPU per second; None removes the limit."""
    period = 1_000_000
    given = None if share is None else round(share * period)
    if (group / "cpu.max").exists():
        (group / "cpu.max").write_text(f"{given or 'max'} {period}")
    elif (group / "cpu.cfs_quota_us").exists():
        (group / "cpu.cfs_period_us").write_text(str(period))
        (group / "cpu.cfs_quota_us").write_text(str(given or -1))
    else:
        pytest.skip("the cgroup has no CPU quota: the controller is not enabled here")


def remove(group: Path) -> None:
    """Remove the cgroup, waiting until the kernel has reaped all its processes."""
    until = time.monotonic() + TIMEOUT
    while True:
        try:
            return group.rmdir()
        except OSError:
            assert time.monotonic() < until, f"{group} is still in use"
            time.sleep(0.02)


# Tests with fake clocks.

BASELINE = ClockSample(boot=1000.0, monotonic=900.0, wall=1.8e9, cpu_time=1.0)


def later(
    seconds: Seconds, *, slept: Seconds = 0.0, stepped: Seconds = 0.0
) -> ClockSample:
    """Return a sample taken `seconds` after the baseline, `slept` of them in
    suspension.
    """
    return BASELINE._replace(
        boot=BASELINE.boot + seconds,
        monotonic=BASELINE.monotonic + seconds - slept,
        wall=BASELINE.wall + seconds + stepped,
    )


def test_host_suspension_counts_as_a_stall() -> None:
    now = later(3600.0, slept=3599.0)
    assert oversleep(BASELINE, now) == pytest.approx(3600.0 - SLEEP_INTERVAL)
    assert suspended_time(BASELINE, now) == pytest.approx(3599.0)
    assert wall_step(BASELINE, now) == 0.0


@pytest.mark.parametrize("step", [-3600.0, -0.6, 0.6, 5.0, 86400.0])
def test_a_wall_clock_that_is_set_is_a_step(step: Seconds) -> None:
    assert is_step(BASELINE, later(SLEEP_INTERVAL, stepped=step))


@given(passed=st.floats(SLEEP_INTERVAL, 3600.0), rate=st.floats(-0.0834, 0.0834))
def test_slewed_wall_clock_is_not_a_step(passed: Seconds, rate: float) -> None:
    """This holds up to chrony's maximum slew rate, even across a long stall."""
    assert not is_step(BASELINE, later(passed, stepped=passed * rate))


def age(actor: str, oldest: Seconds) -> MailboxAge:
    return MailboxAge(actor=actor, waiting=1, oldest=oldest)


def test_late_actor_is_reported_again_only_when_its_delay_doubles() -> None:
    lateness = ReportedDelays()
    reported = [
        bool(lateness.to_report((age("rest", s),)))
        for s in (2.1, 3.0, 4.1, 4.2, 8.3, 8.4)
    ]
    assert reported == [True, False, False, True, False, True]


def test_newly_late_actor_is_reported_with_all_late_actors() -> None:
    lateness = ReportedDelays()
    lateness.to_report((age("rest", 2.1),))
    both = (age("rest", 2.3), age("election", 2.1))
    assert lateness.to_report(both) == both
    assert lateness.to_report(both) == ()


def test_actor_that_caught_up_is_reported_when_late_again() -> None:
    lateness = ReportedDelays()
    lateness.to_report((age("rest", 2.1),))
    lateness.to_report(())
    assert lateness.to_report((age("rest", 2.1),))


class FakeEmitter:
    def __init__(self) -> None:
        self.emitted: queue.Queue[Message] = queue.Queue()

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self.emitted.put(message)


class OffsetClocks:
    """This host's clocks plus offsets set by the test."""

    def __init__(self) -> None:
        self.suspended = 0.0
        self.stepped = 0.0

    def clocks(self) -> StallClocks:
        return StallClocks(
            boot=lambda: time.clock_gettime(time.CLOCK_BOOTTIME) + self.suspended,
            monotonic=time.monotonic,
            wall=lambda: time.time() + self.suspended + self.stepped,
        )


@contextlib.contextmanager
def watching(
    offset_clocks: OffsetClocks, mailboxes: stalls.Mailboxes = lambda: ()
) -> Iterator[FakeEmitter]:
    emitter = FakeEmitter()
    watch = StallDetector(emitter, mailboxes, offset_clocks.clocks())
    watch.start()
    try:
        yield emitter
    finally:
        watch.stop()


def test_wall_clock_step_is_reported_once() -> None:
    offset_clocks = OffsetClocks()
    with watching(offset_clocks) as emitter:
        offset_clocks.stepped = -30.0
        reported = emitter.emitted.get(timeout=TIMEOUT)
    assert isinstance(reported, ClockStepped)
    assert reported.step == pytest.approx(-30.0, abs=STEP_THRESHOLD)
    assert emitter.emitted.empty(), "once"


def test_host_suspension_is_reported_as_such() -> None:
    offset_clocks = OffsetClocks()
    with watching(offset_clocks) as emitter:
        offset_clocks.suspended = 600.0
        reported = emitter.emitted.get(timeout=TIMEOUT)
    assert isinstance(reported, StallNoticed)
    assert reported.suspended == pytest.approx(600.0, abs=1.0)
    assert reported.wall_step == pytest.approx(0.0, abs=STEP_THRESHOLD)
    assert diagnose(reported).code == "suspended"


def test_stall_that_continues_during_diagnosis_is_reported_in_full(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A CPU-starved daemon can take many seconds to read the kernel's counters."""
    offset_clocks = OffsetClocks()
    monkeypatch.setattr(time, "process_time", lambda: offset_clocks.suspended / 2)

    def slow_mailboxes() -> tuple[MailboxAge, ...]:
        if offset_clocks.suspended:
            offset_clocks.suspended = 600.0
        return ()

    with watching(offset_clocks, slow_mailboxes) as emitter:
        offset_clocks.suspended = 2.0
        reported = emitter.emitted.get(timeout=TIMEOUT)
    assert isinstance(reported, StallNoticed)
    assert reported.missing >= 600.0 - SLEEP_INTERVAL
    assert reported.account.ran >= 299.0


def test_late_actors_are_reported_with_kernel_counters() -> None:
    ages = (age("election", LATE_THRESHOLD + 1), age("rest", LATE_THRESHOLD / 2))
    # Time spent in a mailbox before monitoring started does not count.
    with watching(OffsetClocks(), lambda: ages) as emitter:
        reported = emitter.emitted.get(timeout=TIMEOUT)
    assert isinstance(reported, ActorsLate)
    assert reported.mailboxes == ages[:1]
    assert reported.account.over > 0
