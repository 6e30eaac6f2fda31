"""Fake PostgreSQL processes that run in the data directory and have a postmaster.pid."""

import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.host.pidfd import open_process
from regnal.journal.hlc import HostClocks, MessageStamper, boot_clock
from regnal.messages.base import Command, Message
from regnal.messages.envelope import Envelope
from tests.waiting import FOREVER, TIMEOUT

IGNORE_SIGQUIT = "import signal; signal.signal(signal.SIGQUIT, signal.SIG_IGN); "
SLEEP = f"import time; time.sleep({FOREVER})"
PARENT = (
    "import os, signal, time\n"
    "signal.signal(signal.SIGQUIT, signal.SIG_IGN)\n"
    "for _ in range(3):\n"
    "    if os.fork() == 0:\n"
    "        os.setsid()\n"
    "        break\n"
    f"time.sleep({FOREVER})\n"
)
"""A postmaster with three backends in separate sessions, all of which ignore SIGQUIT.
"""


class EmittedMessages:
    """An emitter that records messages."""

    def __init__(self) -> None:
        self.messages: list[Message] = []

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self.messages.append(message)

    def kinds(self) -> list[str]:
        return [str(getattr(message, "kind")) for message in self.messages]  # noqa: B009

    def count(self, message_type: type[Message]) -> int:
        return sum(isinstance(message, message_type) for message in self.messages)


def command_envelope(command: Command) -> Envelope[Command]:
    stamper = MessageStamper("pg1", 1, HostClocks())
    return stamper.envelope(command, emitted_by="watchdog", cause=None, trace=None)


def make_bridge(data: Path, emitter: EmittedMessages) -> GuardBridge:
    return GuardBridge(data, data.parent / "guard.jsonl", emitter, boot_clock)


def start_fake_postmaster(data: Path, code: str = SLEEP) -> subprocess.Popen[bytes]:
    process = subprocess.Popen([sys.executable, "-c", code], cwd=data)
    write_pid_file(data, process.pid)
    return process


def write_pid_file(data: Path, pid: int) -> None:
    (data / "postmaster.pid").write_text(f"{pid}\n{data}\n{int(time.time())}\n")


def exits_within(process: subprocess.Popen[bytes], seconds: float) -> bool:
    """Return True if the process exits within the time. A zombie counts as exited."""
    pidfd = open_process(process.pid)
    try:
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        return bool(poll.poll(int(seconds * 1000)))
    finally:
        os.close(pidfd)


def exits(process: subprocess.Popen[bytes]) -> bool:
    return exits_within(process, TIMEOUT)


def kill_process(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGCONT)
    process.kill()
    process.wait()
