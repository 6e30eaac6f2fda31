"""Notifications to systemd. `systemctl reload` waits for both RELOADING and READY."""

import os
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.actors.step import Step
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from regnal.messages.settings import ReloadConfiguration
from regnal.messages.status import PublishStatus
from regnal.runtime.configuration_bridge import ConfigurationBridge
from regnal.runtime.sd_notify import ServiceManager, from_environment
from tests.actors.builders import envelope
from tests.bridges.http.api_harness import snapshot
from tests.regnal.configuration.builders import document, source

DEADLINE = 20.0


class NullEmitter:
    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        pass


@pytest.fixture
def notified(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(DEADLINE)
        yield manager


@pytest.mark.parametrize("is_correct", [True, False])
def test_start_and_end_of_a_reload_are_notified(
    tmp_path: Path, notified: socket.socket, is_correct: bool
) -> None:
    """P-OPS-01: this also holds if the file is invalid and nothing changes."""
    given = source(document(), directory=tmp_path)
    bridge = ConfigurationBridge(
        given,
        given.load(),
        NullEmitter(),
        lambda effective: None,
        ServiceManager(notified.getsockname()),
    )
    bridge.start()
    if not is_correct:
        source("scope: [", directory=tmp_path)
    before = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
    bridge.perform(envelope(ReloadConfiguration()))

    state, timestamp = notified.recv(100).decode().splitlines()
    assert state == "RELOADING=1"
    assert int(timestamp.removeprefix("MONOTONIC_USEC=")) >= before
    assert notified.recv(100) == b"READY=1"
    bridge.stop()


def test_the_role_is_sent_when_it_changes(notified: socket.socket) -> None:
    manager = ServiceManager(notified.getsockname())
    for role, paused in (("replica", False), ("replica", False), ("primary", True)):
        status = PublishStatus(
            snapshot=snapshot(role=role, state="running", paused=paused)
        )
        manager.observe("http", envelope(status), Step(None, (status,)))
    assert [notified.recv(100) for _ in range(2)] == [
        b"STATUS=replica, running",
        b"STATUS=primary, running, cluster paused",
    ]


def test_watchdog_is_pinged_only_while_actors_make_progress(
    notified: socket.socket,
) -> None:
    """sd_watchdog_enabled(3): pings are sent twice per watchdog interval."""
    manager = ServiceManager(notified.getsockname(), watchdog=10.0)
    manager.keepalive(oldest=7.0)
    manager.ready()
    manager.keepalive(oldest=0.0)
    manager.keepalive(oldest=0.0)
    manager.stopping()
    received = [notified.recv(100) for _ in range(3)]
    assert received == [b"READY=1", b"WATCHDOG=1", b"STOPPING=1"]


@pytest.mark.parametrize(
    ("owner", "is_local"), [("ours", True), ("another's", False), ("unset", True)]
)
def test_watchdog_applies_only_to_the_process_in_watchdog_pid(
    notified: socket.socket,
    monkeypatch: pytest.MonkeyPatch,
    owner: str,
    is_local: bool,
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", notified.getsockname())
    monkeypatch.setenv("WATCHDOG_USEC", "30000000")
    if owner != "unset":
        monkeypatch.setenv("WATCHDOG_PID", str(os.getpid()) if owner == "ours" else "1")
    manager = from_environment()
    manager.keepalive(oldest=0.0)
    manager.stopping()
    assert notified.recv(100) == (b"WATCHDOG=1" if is_local else b"STOPPING=1")
    assert not {"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"} & os.environ.keys()
