"""Tests for the watchdog bridge with an emulated device, since a real one would reboot.

The bridge runs in a separate process whose open(2) and ioctl(2) calls on the device
reach the emulator (tests/servers/watchdog_device.py).
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.watchdog import device as devices
from regnal.bridges.watchdog.bridge import WatchdogBridge
from regnal.bridges.watchdog.ioctls import (
    MAGIC_CLOSE_OPTION,
    SET_TIMEOUT_OPTION,
    ioctl_numbers_for,
)
from regnal.messages.base import Command, Message
from regnal.messages.fencing import (
    ActivateWatchdog,
    CheckWatchdog,
    DisableWatchdog,
    PetWatchdog,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
)
from tests.bridges.guard.fake_postgres import EmittedMessages, command_envelope
from tests.servers.watchdog_device import DeviceTraits, WatchdogDevice
from tests.waiting import wait_for

ROOT = Path(__file__).parents[3]
NEEDS_GCC = pytest.mark.skipif(
    shutil.which("gcc") is None or os.geteuid() != 0,
    reason="creating the emulated device requires a C compiler and root",
)
PROGRAM = f"""
import sys
from regnal.bridges.watchdog.bridge import WatchdogBridge
from regnal.messages import fencing
from {EmittedMessages.__module__} import {EmittedMessages.__name__} as Emitter, {command_envelope.__name__} as wrap
emitter = Emitter()
bridge = WatchdogBridge(emitter)
for line in sys.stdin:
    name, _, fields = line.partition(" ")
    bridge.perform(wrap(getattr(fencing, name.strip()).model_validate_json(fields)))
    emitted = emitter.messages
    print(emitted.pop().model_dump_json() if emitted else "{{}}", flush=True)
"""


class WatchdogHost:
    """A bridge in a separate process, together with its emulated device."""

    def __init__(self, folder: Path, traits: DeviceTraits) -> None:
        self.device = WatchdogDevice(folder, traits, self.kill)
        self._process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM],
            cwd=ROOT,
            env={**os.environ, **self.device.environment},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def perform(self, command: Command) -> dict[str, Any]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        command_name, fields = type(command).__name__, command.model_dump_json()
        print(f"{command_name} {fields}", file=self._process.stdin, flush=True)
        response: dict[str, Any] = json.loads(self._process.stdout.readline())
        return response

    def activate(self, timeout: float) -> dict[str, Any]:
        return self.perform(
            ActivateWatchdog(timeout=timeout, device=str(self.device.path))
        )

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        self.kill()
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.stdout.close()
        self.device.close()


@pytest.fixture(scope="module")
def one_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WatchdogHost]:
    """A host shared by most tests, because a process starts slowly."""
    machine = WatchdogHost(tmp_path_factory.mktemp("host"), DeviceTraits())
    yield machine
    machine.close()


@pytest.fixture
def host(one_host: WatchdogHost) -> Iterator[Callable[..., WatchdogHost]]:
    """A function that returns the shared host with a closed device of the given traits."""

    def set_traits(**traits: Any) -> WatchdogHost:
        one_host.device.set_traits(DeviceTraits(**traits))
        return one_host

    yield set_traits
    one_host.perform(DisableWatchdog())
    wait_for("the device to stop", lambda: not one_host.device.is_active)


@NEEDS_GCC
def test_device_is_opened_kept_alive_and_stopped_with_magic_close(
    host: Callable[..., WatchdogHost],
) -> None:
    machine = host()
    device, path = machine.device, str(machine.device.path)
    assert machine.perform(PetWatchdog()) == {}
    assert machine.perform(CheckWatchdog(device=path, driver="default")) == {
        "kind": "watchdog_found"
    }
    assert device.operations == [], (
        "neither a check nor a keepalive may start the device"
    )
    assert machine.activate(25) == {"kind": "watchdog_activated", "timeout": 25.0}
    wait_for(
        "a keep-alive", lambda: device.operations == ["open", "timeout 25", "alive"]
    )
    assert machine.perform(PetWatchdog()) == {}
    assert machine.activate(30) == {"kind": "watchdog_activated", "timeout": 30.0}
    assert machine.perform(DisableWatchdog()) == {}
    wait_for("the close", lambda: device.operations[-1] == "close")
    assert device.operations[3:] == ["alive", "timeout 30", "alive", "V", "close"]
    assert not device.is_active
    assert machine.perform(PetWatchdog()) == {}
    assert device.operations[-1] == "close"


@NEEDS_GCC
def test_host_is_reset_after_the_daemon_dies(
    tmp_path: Path,
) -> None:
    """The watchdog resets the host when keepalives stop."""
    machine = WatchdogHost(tmp_path, DeviceTraits())
    machine.activate(1)
    machine.kill()
    wait_for("the close", lambda: machine.device.operations[-1] == "close")
    assert machine.device.is_active
    wait_for("the reset", lambda: machine.device.was_reset)
    machine.close()


@NEEDS_GCC
@pytest.mark.parametrize(
    ("traits", "response"),
    [
        pytest.param(
            {"longest": 20},
            {"kind": "watchdog_activated", "timeout": 20.0},
            id="device shortens the timeout",
        ),
        pytest.param(
            {"options": MAGIC_CLOSE_OPTION, "initial_timeout": 10},
            {"kind": "watchdog_activated", "timeout": 10.0},
            id="its timeout is fixed, and short enough",
        ),
        pytest.param(
            {"options": MAGIC_CLOSE_OPTION, "initial_timeout": 60},
            "after 60 s instead of 25 s",
            id="its timeout is fixed and too long",
        ),
        pytest.param({"shortest": 40}, "after 40 s instead of 25 s", id="too long"),
        pytest.param({"rejects_timeouts": True}, "Invalid argument", id="refused"),
        pytest.param(
            {"options": SET_TIMEOUT_OPTION},
            {"kind": "watchdog_activated", "timeout": 25.0},
            id="any close stops it",
        ),
    ],
)
def test_effective_device_timeout_is_verified(
    host: Callable[..., WatchdogHost],
    traits: dict[str, Any],
    response: dict[str, Any] | str,
) -> None:
    """WDOG-07: the timeout is read back and checked.

    A timeout that would let another member lead before the reset is rejected, and the
    device is stopped again.
    """
    machine = host(**traits)
    outcome = machine.activate(25)
    if isinstance(response, dict):
        assert outcome == response
        return
    assert outcome["kind"] == "watchdog_failed"
    assert str(machine.device.path) in outcome["error"]
    assert response in outcome["error"]
    wait_for("the device to stop", lambda: not machine.device.is_active)


@NEEDS_GCC
def test_device_in_use_by_another_process_is_reported(
    host: Callable[..., WatchdogHost],
) -> None:
    machine = host()
    program = (
        "import os, sys; fd = os.open(sys.argv[1], os.O_WRONLY); sys.stdin.read(); "
        "os.write(fd, b'V')"
    )
    other = subprocess.Popen(
        [sys.executable, "-c", program, str(machine.device.path)],
        env={**os.environ, **machine.device.environment},
        stdin=subprocess.PIPE,
    )
    wait_for("the device to be opened", lambda: machine.device.operations == ["open"])
    outcome = machine.activate(25)
    assert outcome["error"] == f"{machine.device.path}: Device or resource busy"
    other.communicate()


# Paths that are not watchdog devices, using real files.


def messages_for(*commands: Command) -> list[Message]:
    emitter = EmittedMessages()
    bridge = WatchdogBridge(emitter)
    for command in commands:
        bridge.perform(command_envelope(command))
    return emitter.messages


@pytest.mark.parametrize("name", ["missing", "file"])
def test_path_that_is_not_a_watchdog_is_reported(tmp_path: Path, name: str) -> None:
    """WDOG-04, WDOG-07: a failure is reported as an outcome and not raised."""
    device = tmp_path / name
    if name == "file":
        device.touch()
    for command in (
        CheckWatchdog(device=str(device), driver="default"),
        ActivateWatchdog(timeout=25, device=str(device)),
    ):
        (outcome,) = messages_for(command)
        assert isinstance(outcome, WatchdogFailed)
        assert str(device) in outcome.error


def test_a_watchdog_that_is_not_active_is_left_alone() -> None:
    """WDOG-05: there is no keepalive and no error."""
    assert messages_for(PetWatchdog(), DisableWatchdog()) == []


def test_nowayout_device_is_not_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With nowayout, every demotion would reset the host."""
    monkeypatch.setattr(devices, "SYSFS_DIRECTORY", tmp_path)
    (tmp_path / "watchdog0").mkdir()
    (tmp_path / "watchdog0" / "nowayout").write_text("1\n")
    device = tmp_path / "watchdog"
    device.touch()
    (outcome,) = messages_for(ActivateWatchdog(timeout=25, device=str(device)))
    assert isinstance(outcome, WatchdogFailed)
    assert "nowayout=0" in outcome.error
    assert device.read_bytes() == b"", "the device must not be opened"


def test_testing_driver_writes_its_requests_to_a_pipe(
    tmp_path: Path,
) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    activate = ActivateWatchdog(timeout=25, device=str(pipe), driver="testing")
    check = CheckWatchdog(device=str(pipe), driver="testing")
    found, failed = messages_for(check, activate)
    assert found == WatchdogFound()
    assert isinstance(failed, WatchdogFailed), "the pipe has no reader"
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    messages = messages_for(activate, PetWatchdog(), DisableWatchdog())
    assert messages == [WatchdogActivated(timeout=25)]
    assert os.read(reader, 100) == b"Ctimeout=25\n11V"
    os.close(reader)


def test_failing_device_is_reported_and_released(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    emitter = EmittedMessages()
    bridge = WatchdogBridge(emitter)
    bridge.perform(
        command_envelope(
            ActivateWatchdog(timeout=25, device=str(pipe), driver="testing")
        )
    )
    os.close(reader)
    bridge.perform(command_envelope(PetWatchdog()))
    bridge.perform(command_envelope(PetWatchdog()))
    assert emitter.kinds() == ["watchdog_activated", "watchdog_failed"]


@pytest.mark.parametrize(
    ("machine", "numbers"),
    [
        ("x86_64", (0x80285700, 0xC0045706, 0x80045707)),
        ("aarch64", (0x80285700, 0xC0045706, 0x80045707)),
        ("ppc64le", (0x40285700, 0xC0045706, 0x40045707)),
    ],
)
def test_ioctl_numbers_match_the_kernel_headers(
    machine: str, numbers: tuple[int, ...]
) -> None:
    """P-OPS-06: the values come from linux/watchdog.h on each architecture."""
    requests = ioctl_numbers_for(machine)
    assert (
        requests.get_support,
        requests.set_timeout,
        requests.get_timeout,
    ) == numbers
