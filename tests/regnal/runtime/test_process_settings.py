"""Process-wide settings of the daemon."""

import fcntl
import os
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import wait_for

TIMEOUT = 30.0
"""Shorter than the 45 s after which the kernel breaks a lease."""

DAEMON = """
import subprocess, sys, threading
from regnal.bridges.postgres.process.run import spawn
from regnal.runtime.process_settings import configure_process
configure_process()
threading.Thread(target={start}, args=([sys.argv[1]],)).start()
print(input(), flush=True)
"""


@pytest.fixture
def ignored_sigio():
    previous = signal.signal(signal.SIGIO, signal.SIG_IGN)
    yield
    signal.signal(signal.SIGIO, previous)


@pytest.mark.usefixtures("ignored_sigio")
@pytest.mark.parametrize("start", ["spawn", "subprocess.run"])
def test_a_program_on_a_hung_disk_blocks_no_other_thread(
    tmp_path: Path, start: str
) -> None:
    """WAIT-08: a file lease blocks execve() as a hung disk does."""
    program = shutil.copy("/bin/true", tmp_path)
    with Path(program).open("rb") as file:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)

        def is_blocked() -> bool:
            return fcntl.fcntl(file, fcntl.F_GETLEASE) != fcntl.F_WRLCK

        with subprocess.Popen(
            [sys.executable, "-c", DAEMON.format(start=start), program],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as daemon:
            try:
                wait_for("the start of the program", is_blocked)
                os.write(daemon.stdin.fileno(), b"running\n")
                output = select.poll()
                output.register(daemon.stdout, select.POLLIN)
                assert output.poll(TIMEOUT * 1000)
                assert daemon.stdout.readline() == b"running\n"
            finally:
                fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
