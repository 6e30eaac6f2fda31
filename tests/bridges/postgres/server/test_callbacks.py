"""Tests for callbacks: arguments, serial execution and termination with their children."""

import os
import signal
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.postgres.executor.bridge import PostgresBridge
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.messages.callbacks import (
    CallbackAction,
    CallbackEnded,
    CallbackFailed,
    RunCallback,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import options_for
from tests.waiting import TIMEOUT


@pytest.fixture
def member(tmp_path: Path) -> Iterator[MemberHarness]:
    """A member with callback scripts and no running server."""
    record = tmp_path / "record"
    script = tmp_path / "script"
    script.write_text(f'#!/bin/sh\necho "$@" >> {record}\nexit 3\n')
    script.chmod(0o755)
    slow = tmp_path / "slow"
    slow.write_text(f"#!/bin/sh\nsleep 600 &\necho $$ $! > {tmp_path}/pids\nwait\n")
    slow.chmod(0o755)
    driven = MemberHarness(
        options_for(
            tmp_path,
            callbacks={
                "on_start": str(slow),
                "on_stop": str(tmp_path / "missing"),
                "on_role_change": f"{script} 'two words'",
                "on_reload": str(script),
            },
        )
    )
    yield driven
    driven.stop_bridge()


def callback(action: CallbackAction) -> RunCallback:
    return RunCallback(action=action, role="primary", scope="demo")


def pids_of_slow(member: MemberHarness) -> list[int]:
    file = member.options.data_dir.parent / "pids"
    member.wait_until(lambda: file.exists() and file.read_text().endswith("\n"))
    return [int(pid) for pid in file.read_text().split()]


def is_gone(pid: int) -> bool:
    process = inspect_process(pid)
    return process is None or process.is_zombie


def test_a_callback_gets_action_role_and_scope(
    member: MemberHarness, tmp_path: Path
) -> None:
    """CB-01; its own arguments are split as a shell would."""
    ended = member.do(callback("on_role_change"), CallbackEnded)

    assert ended.exit_status == 3
    record = (tmp_path / "record").read_text()
    assert record == "two words on_role_change primary demo\n"


def test_new_callback_kills_the_running_one_and_its_children(
    member: MemberHarness,
) -> None:
    """CB-06: no zombie remains."""
    first = member.send(callback("on_start"))
    pids = pids_of_slow(member)

    member.do(callback("on_role_change"), CallbackEnded)

    killed = member.outcome_of(first)
    assert isinstance(killed, CallbackEnded)
    assert killed.exit_status < 0
    member.wait_until(lambda: all(is_gone(pid) for pid in pids))
    assert inspect_process(pids[0]) is None


def test_a_callback_that_may_not_be_killed_is_waited_for(
    member: MemberHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CB-07: sudo runs it as another user."""
    kill_attempted = threading.Event()

    def deny(*_: object) -> None:
        kill_attempted.set()
        raise PermissionError

    first = member.send(callback("on_start"))
    _, child = pids_of_slow(member)
    with monkeypatch.context() as patch:
        patch.setattr(os, "killpg", deny)
        patch.setattr(signal, "pidfd_send_signal", deny, raising=False)
        second = member.send(callback("on_role_change"))
        assert kill_attempted.wait(TIMEOUT)
        assert not (tmp_path / "record").exists()
        os.kill(child, signal.SIGTERM)  # lets the script finish
        ended = member.outcome_of(first)

    assert isinstance(ended, CallbackEnded)
    assert ended.exit_status == 0
    assert isinstance(member.outcome_of(second), CallbackEnded)


def test_on_reload_neither_kills_nor_waits_for_other_callbacks(
    member: MemberHarness,
) -> None:
    member.send(callback("on_start"))
    pids = pids_of_slow(member)

    member.do(callback("on_reload"), CallbackEnded)

    assert not any(is_gone(pid) for pid in pids)
    member.do(callback("on_role_change"), CallbackEnded)


def test_a_missing_script_is_reported(member: MemberHarness) -> None:
    failed = member.do(callback("on_stop"), CallbackFailed)

    assert "No such file" in failed.error


def test_unconfigured_callback_emits_nothing(member: MemberHarness) -> None:
    nothing = member.send(callback("on_restart"))

    member.do(callback("on_role_change"), CallbackEnded)

    assert nothing.id not in [entry.cause for entry in member.emitter.emitted]


def test_the_bridge_performs_callbacks(member: MemberHarness) -> None:
    assert isinstance(member.bridge, PostgresBridge)
    assert RunCallback in member.bridge.performs


def test_callback_requested_before_shutdown_is_started(member: MemberHarness) -> None:
    member.send(callback("on_role_change"))
    member.stop_bridge()
    record = member.options.data_dir.parent / "record"
    member.wait_until(
        lambda: record.exists() and "on_role_change" in record.read_text()
    )


def test_callback_requested_after_shutdown_is_reported_as_failed(
    member: MemberHarness,
) -> None:
    member.stop_bridge()
    member.do(callback("on_role_change"), CallbackFailed)
