"""Tests for the guard bridge: adoption after a restart, replacement, and reporting."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from regnal.bridges.guard import bridge as guard_bridge
from regnal.bridges.guard import connection, guard_process
from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.guard.connection import GuardAddress, guard_address, spawn
from regnal.bridges.guard.fence_log import FenceLog
from regnal.journal.hlc import boot_clock
from regnal.messages.fencing import (
    ArmGuard,
    DisarmGuard,
    GuardArmed,
    GuardFailed,
    GuardFenced,
    GuardStarted,
)
from tests.bridges.guard.fake_postgres import (
    EmittedMessages,
    command_envelope,
    exits,
    exits_within,
    kill_process,
    make_bridge,
    start_fake_postmaster,
)
from tests.waiting import FOREVER, wait_for

DAEMON = """
import socket, subprocess, sys, time
program, protocol, address, *places = sys.argv[1:]
subprocess.run([sys.executable, "-I", "-S", program, protocol, address, *places],
               start_new_session=True)
guard = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
guard.connect(chr(0) + address)
now = time.clock_gettime(time.CLOCK_BOOTTIME)
guard.send(f"arm {now + 0.8} {now + 2} 0".encode())
print(guard.recv(10), flush=True)
time.sleep(60)
"""
"""A minimal daemon that starts and arms a guard. It imports little, to start quickly.
"""


pytestmark = pytest.mark.server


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


def arm_command(seconds: float) -> ArmGuard:
    return ArmGuard(
        deadline=boot_clock() + seconds, lease_until=boot_clock() + seconds + 1
    )


def start_messages(emitted: EmittedMessages) -> list[GuardStarted]:
    return [m for m in emitted.messages if isinstance(m, GuardStarted)]


def fenced_pids(emitted: EmittedMessages) -> list[int]:
    return [m.postmaster_pid for m in emitted.messages if isinstance(m, GuardFenced)]


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_the_guard_fences_when_its_daemon_is_dead_or_frozen(
    data: Path, emitted: EmittedMessages, number: signal.Signals
) -> None:
    """Invariant 2: without renewals PostgreSQL is fenced in time.

    The next run of the daemon reports the fencing.
    """
    process = start_fake_postmaster(data)
    daemon = subprocess.Popen(
        [
            sys.executable,
            *("-c", DAEMON, guard_process.__file__, guard_process.PROTOCOL),
            *(str(guard_address(data)), str(data), str(data.parent / "guard.jsonl")),
        ],
        stdout=subprocess.PIPE,
    )
    assert daemon.stdout is not None
    while b"ok" not in (line := daemon.stdout.readline()):
        assert line, "the daemon exited"
    daemon.send_signal(number)
    assert exits(process)
    process.wait()
    kill_process(daemon)
    daemon.stdout.close()
    successor = make_bridge(data, emitted)
    wait_for("the record", lambda: (data.parent / "guard.jsonl").exists())
    successor.start()
    successor.stop()
    assert fenced_pids(emitted) == [process.pid]


def test_a_restarted_daemon_takes_the_armed_guard_over(
    data: Path, emitted: EmittedMessages
) -> None:
    """The old deadline stays in effect until the new daemon moves it."""
    process = start_fake_postmaster(data)
    first = make_bridge(data, EmittedMessages())
    first.start()
    first.perform(command_envelope(arm_command(3.0)))
    first.stop()
    second = make_bridge(data, emitted)
    second.start()
    assert [m.taken_over for m in start_messages(emitted)] == [True]
    second.perform(command_envelope(arm_command(60)))
    assert not exits_within(process, 3.2)
    assert emitted.count(GuardArmed) == 1
    second.perform(command_envelope(DisarmGuard()))
    second.stop()
    kill_process(process)


def test_a_taken_over_guard_fences_unless_the_new_daemon_renews(
    data: Path, guard: GuardBridge
) -> None:
    process = start_fake_postmaster(data)
    guard.perform(command_envelope(arm_command(0.5)))
    second = make_bridge(data, EmittedMessages())
    second.start()
    assert exits(process)
    second.stop()
    process.wait()


def test_killed_guard_is_replaced_immediately_with_the_same_deadline(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    """The bridge detects the guard's exit without waiting for another command."""
    process = start_fake_postmaster(data)
    guard.perform(command_envelope(arm_command(4)))
    (victim,) = start_messages(emitted)
    psutil.Process(victim.pid).kill()
    wait_for("another guard", lambda: emitted.count(GuardArmed) == 2)
    assert not start_messages(emitted)[-1].taken_over
    assert start_messages(emitted)[-1].pid != victim.pid
    assert not exits_within(process, 0.1)
    assert exits(process)
    process.wait()


def test_moving_the_deadline_is_not_reported(
    guard: GuardBridge, emitted: EmittedMessages
) -> None:
    for _ in range(3):
        guard.perform(command_envelope(arm_command(60)))
    guard.perform(command_envelope(DisarmGuard()))
    guard.perform(command_envelope(arm_command(60)))
    assert emitted.kinds() == ["guard_started", "guard_armed", "guard_armed"]


def test_guard_start_failure_is_reported_once_and_retried(
    data: Path, emitted: EmittedMessages, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guard_bridge, "RETRY_DELAY", 0.01)
    monkeypatch.setattr(guard_bridge, "FAILED_RETRY_INTERVAL", 0.1)
    interpreter = sys.executable
    monkeypatch.setattr(sys, "executable", "/bin/false")
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.perform(command_envelope(arm_command(60)))
    bridge.perform(command_envelope(arm_command(60)))
    assert emitted.kinds() == ["guard_failed"]
    failed = emitted.messages[0]
    assert isinstance(failed, GuardFailed)
    assert failed.error == "it exited during startup"
    monkeypatch.setattr(sys, "executable", interpreter)
    wait_for("a guard", lambda: emitted.count(GuardArmed) == 1)
    bridge.perform(command_envelope(DisarmGuard()))
    bridge.stop()


@pytest.mark.parametrize(
    ("program", "error"),
    [
        ("/nonexistent", "it could not be started: No such file or directory"),
        ("/bin/sleep", "it exited during startup"),
    ],
)
def test_reason_for_a_start_failure_is_reported(
    data: Path,
    emitted: EmittedMessages,
    monkeypatch: pytest.MonkeyPatch,
    program: str,
    error: str,
) -> None:
    monkeypatch.setattr(guard_bridge, "ATTEMPTS", 1)
    monkeypatch.setattr(sys, "executable", program)
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.stop()
    assert emitted.messages == [GuardFailed(error=error)]


def test_replaced_guard_program_requires_a_daemon_restart(
    data: Path, emitted: EmittedMessages, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guard_bridge, "ATTEMPTS", 1)
    monkeypatch.setattr(guard_process, "PROTOCOL", "1")
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.stop()
    (failed,) = emitted.messages
    assert isinstance(failed, GuardFailed)
    assert "another version; restart" in failed.error


def test_older_guard_stays_until_the_new_one_is_armed(
    data: Path, emitted: EmittedMessages
) -> None:
    """During an upgrade one guard is always armed, and afterward only the new one runs."""
    old = GuardAddress(guard_address(data).name, "older")
    link, _ = spawn(old, data, data.parent / "guard.jsonl")
    link.send_command(f"arm {boot_clock() + 60!r} {boot_clock() + 60!r} 0")
    link.close()
    predecessor = psutil.Process(link.pid)
    bridge = make_bridge(data, emitted)
    bridge.start()
    assert not start_messages(emitted)[0].taken_over
    assert predecessor.is_running()
    bridge.perform(command_envelope(arm_command(60)))
    wait_for("the old guard to exit", lambda: not predecessor.is_running())
    bridge.perform(command_envelope(DisarmGuard()))
    bridge.stop()


def test_older_guard_fences_if_the_new_one_is_never_armed(
    data: Path, emitted: EmittedMessages
) -> None:
    process = start_fake_postmaster(data)
    link, _ = spawn(
        GuardAddress(guard_address(data).name, "older"),
        data,
        data.parent / "guard.jsonl",
    )
    link.send_command(f"arm {boot_clock() + 0.4!r} {boot_clock() + 1!r} 0")
    link.close()
    bridge = make_bridge(data, emitted)
    bridge.start()
    assert exits(process)
    bridge.stop()
    process.wait()


def test_disarmed_guard_exits_with_its_daemon(
    data: Path, emitted: EmittedMessages
) -> None:
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.perform(command_envelope(arm_command(60)))
    bridge.perform(command_envelope(DisarmGuard()))
    process = psutil.Process(start_messages(emitted)[0].pid)
    bridge.stop()
    wait_for("the guard to exit", lambda: not process.is_running())


def test_guard_without_a_daemon_exits_when_there_is_nothing_to_fence(
    data: Path, emitted: EmittedMessages
) -> None:
    """The daemon and PostgreSQL were killed. SIGTERM only makes the guard exit sooner."""
    server = start_fake_postmaster(data)
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.perform(command_envelope(arm_command(60)))
    process = psutil.Process(start_messages(emitted)[0].pid)
    process.terminate()
    bridge.stop()
    assert not process_exits(process, 0.6), "the guard must stay to fence PostgreSQL"
    kill_process(server)
    assert process_exits(process, 3)


def test_armed_guard_ignores_sigterm_while_its_daemon_runs(
    guard: GuardBridge, emitted: EmittedMessages
) -> None:
    """The daemon may be about to start PostgreSQL as primary."""
    guard.perform(command_envelope(arm_command(60)))
    process = psutil.Process(start_messages(emitted)[0].pid)
    process.terminate()
    assert not process_exits(process, 0.6)


def process_exits(process: psutil.Process, within: float) -> bool:
    return not psutil.wait_procs([process], timeout=within)[1]


def test_each_data_directory_has_its_own_guard(data: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    other.mkdir()
    assert guard_address(data).name != guard_address(other).name
    link = data.parent / "link"
    link.symlink_to(data)
    assert guard_address(link) == guard_address(data), "one guard, whatever the path"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs two users")
def test_impostor_on_the_guard_socket_is_rejected(
    data: Path, emitted: EmittedMessages, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Any process can bind the socket name and respond `ok` to every command."""
    monkeypatch.setattr(guard_bridge, "ATTEMPTS", 1)
    program = (
        "import socket, sys; s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET); "
        "s.bind(chr(0) + sys.argv[1]); s.listen(); print(flush=True); sys.stdin.read()"
    )
    impostor = subprocess.Popen(
        ["/usr/bin/python3", "-c", program, str(guard_address(data))],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        user=65534,
        cwd="/",
    )
    assert impostor.stdout is not None
    impostor.stdout.readline()
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.stop()
    impostor.communicate()
    (failed,) = emitted.messages
    assert isinstance(failed, GuardFailed)
    assert (
        f"process {impostor.pid} of user 65534 listens on its address" in failed.error
    )


LINE = {
    "pid": 7,
    "deadline": 9.0,
    "at": 9.1,
    "late_by": 0.1,
    "took": 0.5,
    "left": 0,
    "wall": 1_900_000_000.25,
}


def test_each_record_line_is_reported_exactly_once(tmp_path: Path) -> None:
    record = FenceLog(tmp_path / "guard.jsonl")
    assert list(record.unreported()) == []
    text = json.dumps(LINE) + "\n"
    record.path.write_text(text + "nonsense\n" + text[:20])
    (fencing,) = record.unreported()
    assert fencing.wall_us == 1_900_000_000_250_000
    assert list(record.unreported()) == []
    with record.path.open("a") as file:
        file.write(text[20:])
    (fencing,) = FenceLog(record.path).unreported()
    assert fencing.postmaster_pid == 7
    assert list(record.unreported()) == []


def test_large_record_file_is_removed_after_reading(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regnal.bridges.guard.fence_log.MAX_LOG_SIZE", 300)
    record = FenceLog(tmp_path / "guard.jsonl")
    record.path.write_text((json.dumps(LINE) + "\n") * 4)
    assert len(list(record.unreported())) == 4
    assert not record.path.exists()
    record.path.write_text(json.dumps(LINE) + "\n")
    assert len(list(record.unreported())) == 1


def test_fencing_is_reported_after_the_next_command(
    guard: GuardBridge, data: Path, emitted: EmittedMessages
) -> None:
    process = start_fake_postmaster(data)
    guard.perform(command_envelope(arm_command(0.1)))
    assert exits(process)
    process.wait()
    guard.perform(command_envelope(DisarmGuard()))
    wait_for("the report", lambda: fenced_pids(emitted) == [process.pid])
    guard.perform(command_envelope(DisarmGuard()))
    assert fenced_pids(emitted) == [process.pid]


def test_guard_that_never_becomes_ready_times_out(
    data: Path,
    emitted: EmittedMessages,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    monkeypatch.setattr(guard_bridge, "ATTEMPTS", 1)
    monkeypatch.setattr(connection, "START_TIMEOUT", 0.1)
    program = tmp_path / "silent"
    program.write_text(f"#!/bin/sh\nexec sleep {FOREVER}\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    bridge = make_bridge(data, emitted)
    bridge.start()
    bridge.stop()
    assert emitted.messages == [GuardFailed(error="it was not ready within 0 s")]
