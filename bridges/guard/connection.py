"""Start the guard and communicate with it. Each request and each response is one
packet.
"""

import contextlib
import hashlib
import os
import select
import socket
import struct
import subprocess
import sys
from pathlib import Path
from typing import Literal, get_args

from regnal.bridges.guard import guard_process
from regnal.bridges.guard.heartbeat_status import AcknowledgmentStatus
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

RESPONSE_TIMEOUT: Seconds = 2.0
"""Timeout for a response. The guard is otherwise idle, but the host can be heavily
loaded.
"""

START_TIMEOUT: Seconds = 5.0
"""Timeout for a new guard to report that it is ready."""

Schedule = Literal["realtime", "preferred", "normal"]


class GuardUnreachable(Exception):
    """The guard could not be started or did not respond."""


@frozen
class GuardHardening:
    """The protections that a new guard obtained against swapping, CPU starvation and
    the OOM killer.
    """

    memory_locked: bool
    schedule: Schedule
    oom_score_adj: int


class GuardConnection:
    """An established connection to a guard."""

    def __init__(self, connection: socket.socket, pid: int) -> None:
        self.pid = pid
        self._socket = connection

    def fileno(self) -> int:
        return self._socket.fileno()

    def send_command(self, request: str) -> None:
        """Send a command. Raises GuardUnreachable unless the response is `ok`."""
        response = _exchange(self._socket, request)
        if response != "ok":
            raise GuardUnreachable(response)

    def query_acknowledgments(self) -> AcknowledgmentStatus:
        """Return the standbys' heartbeat acknowledgments. Raises GuardUnreachable."""
        response = _exchange(self._socket, "heard")
        match response.split():
            case ["ok", youngest, oldest, is_missed]:
                return AcknowledgmentStatus(
                    float(youngest), float(oldest), is_missed == "1"
                )
        raise GuardUnreachable(response)

    def close(self) -> None:
        self._socket.close()


@frozen
class GuardAddress:
    """The socket address of the guard for one data directory and user.

    Each guard version has its own address. An upgraded daemon starts the new guard
    first, and releases the old one only after the new one has received its command.
    """

    name: str
    """Address prefix shared by all versions."""

    version: str

    def __str__(self) -> str:
        return f"{self.name}-{self.version}"

    def connect(self) -> GuardConnection | None:
        """Connect to the running guard, or return None if there is none.

        Raises GuardUnreachable if a process listens on the address but does not respond
        as a guard.
        """
        connection = _connect(str(self))
        if connection is None:
            return None
        try:
            _check_same_user(connection)
            words = _exchange(connection, "hello").split()
            if words[:2] != ["ok", guard_process.PROTOCOL]:
                raise GuardUnreachable(" ".join(words))
            return GuardConnection(connection, int(words[2]))
        except (GuardUnreachable, ValueError, IndexError) as error:
            connection.close()
            raise GuardUnreachable(str(error)) from error

    def predecessors(self) -> list[socket.socket]:
        """Return connections to the running guards of other versions."""
        found = []
        for address in _abstract_sockets():
            is_other = address.startswith(self.name) and address != str(self)
            connection = _connect(address) if is_other else None
            if connection is None:
                continue
            try:
                _check_same_user(connection)
            except GuardUnreachable:
                connection.close()
            else:
                found.append(connection)
        return found


def guard_address(data_directory: Path) -> GuardAddress:
    digest = hashlib.sha256(os.path.realpath(data_directory).encode()).hexdigest()
    return GuardAddress(f"regnal-guard-{os.geteuid()}-{digest[:24]}", VERSION)


VERSION = hashlib.sha256(Path(guard_process.__file__).read_bytes()).hexdigest()[:8]
"""Version of the guard that this daemon starts, which is a hash of its source file."""


def spawn(
    address: GuardAddress, data_directory: Path, fence_log: Path
) -> tuple[GuardConnection, GuardHardening]:
    """Start a guard, wait until it is ready, and connect to it. Raises
    GuardUnreachable.
    """
    try:
        process = subprocess.Popen(
            [
                sys.executable,
                "-I",
                "-S",
                guard_process.__file__,
                guard_process.PROTOCOL,
                str(address),
                str(data_directory),
                str(fence_log),
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=os.environ,
            cwd=Path("/"),
            start_new_session=True,
        )
    except OSError as error:
        raise GuardUnreachable(f"it could not be started: {error.strerror}") from error
    try:
        hardened = _wait_until_ready(process)
    except GuardUnreachable:
        process.kill()
        raise
    finally:
        assert process.stdout is not None
        process.stdout.close()
        process.wait()
    connection = address.connect()
    if connection is None:
        raise GuardUnreachable("it was started but is not listening")
    return connection, hardened


def release_guard(connection: socket.socket) -> None:
    """Disarm and disconnect a guard of another version.

    Every version understands `disarm`, and exits once no daemon is connected. Until it
    is disarmed, it keeps enforcing its deadline.
    """
    with contextlib.suppress(GuardUnreachable):
        _exchange(connection, "disarm")
    connection.close()


def _wait_until_ready(process: subprocess.Popen[bytes]) -> GuardHardening:
    assert process.stdout is not None
    poll = select.poll()
    poll.register(process.stdout, select.POLLIN)
    if not poll.poll(START_TIMEOUT * 1000):
        raise GuardUnreachable(f"it was not ready within {START_TIMEOUT:.0f} s")
    line = process.stdout.readline().decode(errors="replace").split()
    match line:
        case ["ready", _, memory, schedule, oom] if schedule in get_args(Schedule):
            return GuardHardening(memory == "locked", schedule, int(oom))  # type: ignore[arg-type]
        case ["error", *words]:
            raise GuardUnreachable("it could not be started: " + " ".join(words))
        case _:
            raise GuardUnreachable("it exited during startup")


def _connect(address: str) -> socket.socket | None:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    connection.settimeout(RESPONSE_TIMEOUT)
    try:
        connection.connect("\0" + address)
    except OSError:
        connection.close()
        return None
    return connection


def _check_same_user(connection: socket.socket) -> None:
    """Raise GuardUnreachable unless the listener runs as the same user. Any process can
    bind a name in the abstract namespace.
    """
    packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    pid, uid, _ = struct.unpack("iII", packed)
    if uid != os.geteuid():
        raise GuardUnreachable(
            f"process {pid} of user {uid} listens on its address; terminate that process"
        )


def _exchange(connection: socket.socket, request: str) -> str:
    try:
        connection.send(request.encode())
        response = connection.recv(guard_process.MAX_PACKET_SIZE)
    except TimeoutError:
        raise GuardUnreachable("it is not responding") from None
    except OSError as error:
        raise GuardUnreachable(error.strerror or str(error)) from error
    return response.decode(errors="replace") or "it exited"


def _abstract_sockets() -> list[str]:
    """Return the names of the Unix sockets in the abstract namespace (see proc(5))."""
    try:
        lines = Path("/proc/net/unix").read_text(errors="replace").splitlines()
    except OSError:
        return []
    return sorted({line.split()[7][1:] for line in lines[1:] if " @" in line})
