"""Tests for pidfd and memfd, on Python builds with and without the native calls."""

import os
import select
import signal
import subprocess
from pathlib import Path
from types import ModuleType

import pytest

from regnal.bridges.guard import guard_process
from regnal.bridges.host import pidfd
from regnal.bridges.host.pidfd import open_memory


@pytest.fixture(params=["there", "lacking"])
def _python(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """OPS-11"""
    if request.param == "lacking":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
        monkeypatch.delattr(os, "memfd_create", raising=False)


@pytest.mark.usefixtures("_python")
@pytest.mark.parametrize("calls", [pidfd, guard_process])
def test_process_is_killed_and_its_exit_is_detected(calls: ModuleType) -> None:
    """OPS-11: both the daemon and the guard implement the pidfd system calls, so both
    are tested.
    """
    process = subprocess.Popen(["sleep", "1000"])
    descriptor = calls.open_process(process.pid)
    poll = select.poll()  # select(2) is limited to 1024 descriptors
    poll.register(descriptor, select.POLLIN)
    assert poll.poll(0) == []
    calls.signal_process(descriptor, signal.SIGKILL)
    assert poll.poll(60_000)
    assert process.wait() == -signal.SIGKILL
    with pytest.raises(ProcessLookupError):
        calls.signal_process(descriptor, signal.SIGKILL)
    os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        calls.open_process(process.pid)


@pytest.mark.usefixtures("_python")
def test_a_file_in_memory_is_read_by_its_path() -> None:
    descriptor = open_memory("test")
    os.write(descriptor, b"secret")
    assert Path(f"/proc/self/fd/{descriptor}").read_bytes() == b"secret"
    os.close(descriptor)
