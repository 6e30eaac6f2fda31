"""The daemon as PID 1 in a PID namespace, as in a container."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import TIMEOUT, wait_for

AS_PROCESS_1 = ("unshare", "--pid", "--fork", "--kill-child")
PREAMBLE = """
import os, signal, subprocess, sys, time
from regnal.runtime.pid1 import fork_if_pid1

assert os.getpid() == 1
fork_if_pid1()
assert os.getppid() == 1
"""


@pytest.fixture(autouse=True)
def _namespaces() -> None:
    try:
        subprocess.run([*AS_PROCESS_1, "true"], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"cannot create a PID namespace: {error}")


def run(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*AS_PROCESS_1, *command],
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )


def test_orphans_are_reaped_and_the_daemons_own_processes_are_not() -> None:
    """OPS-05, P-OPS-02: this holds even if many exit at once."""
    program = """
children = [subprocess.Popen(["sh", "-c", "exit 3"]) for _ in range(20)]
script = "for i in $(seq 50); do true & echo $!; done"
output = subprocess.run(["sh", "-c", script], stdout=subprocess.PIPE, text=True).stdout
orphans = output.split()
assert len(orphans) == 50

def is_alive(pid):
    try:
        os.kill(int(pid), 0)
    except ProcessLookupError:
        return False
    return True

while any(map(is_alive, orphans)):
    time.sleep(0.005)
assert [one.wait() for one in children] == [3] * 20
sys.exit(7)
"""
    result = run(sys.executable, "-c", PREAMBLE + program)
    assert (result.returncode, result.stderr) == (7, "")


@pytest.mark.parametrize("name", ["HUP", "INT", "QUIT", "TERM", "ABRT", "USR1", "USR2"])
def test_signals_are_passed_on(name: str) -> None:
    program = f"""
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIG{name}])
os.kill(1, signal.SIG{name})
signal.sigwait([signal.SIG{name}])
os.kill(os.getpid(), signal.SIGKILL)
"""
    result = run(sys.executable, "-c", PREAMBLE + program)
    assert (result.returncode, result.stderr) == (128 + 9, "")


@pytest.mark.heavy
def test_daemon_runs_as_a_child_of_pid_1(tmp_path: Path) -> None:
    """OPS-05: the daemon's exit status becomes that of the container."""
    configuration = tmp_path / "regnal.yml"
    os.mkfifo(configuration)
    regnal = Path(sys.executable).with_name("regnal")
    with subprocess.Popen(
        [*AS_PROCESS_1, regnal, "run", configuration], stderr=subprocess.PIPE, text=True
    ) as unshared:
        try:
            wait_for("process 1", lambda: children(unshared.pid))
            (first,) = children(unshared.pid)
            wait_for("the daemon", lambda: children(first))
            # The daemon reads an invalid configuration from the FIFO.
            configuration.write_text("scope: [")
            stderr = unshared.communicate(timeout=TIMEOUT)[1]
        finally:
            unshared.kill()
    assert unshared.returncode == 1
    assert stderr.startswith("regnal: ")


def children(pid: int) -> list[int]:
    return [
        int(one) for one in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    ]
