"""The guard process, which kills PostgreSQL at a deadline unless the daemon extends it.

    python -I -S guard_process.py PROTOCOL ADDRESS DATA_DIRECTORY RECORD

The daemon starts the guard in its own session. The guard outlives the daemon, because
its purpose is to fence PostgreSQL when the daemon is frozen, stuck or dead. It has few
imports and depends on no other process.

Each command is one packet on a Unix SEQPACKET socket:

    arm DEADLINE END PID   Fence at DEADLINE (CLOCK_BOOTTIME) unless armed again. END is
                           the lease's expiry, and PID is the postmaster (0 if unknown).
    keep DEADLINE END PID  Like `arm`, but do nothing if already armed.
    disarm                 Cancel the deadline.
    beats AFTER NEEDED BINDING SINCE REVISION KEY NAME HOST/PORT ...
                           Send heartbeats from member NAME to these standbys, which may
                           take over after AFTER seconds without one. If BINDING is 1, an
                           armed guard fences before that time unless NEEDED standbys keep
                           acknowledging. SINCE is the last known acknowledgment time.
                           A standby without a numeric or routable HOST gets no
                           heartbeats, and so acknowledges none.
    silence                Send the `ended` notice, and stop sending heartbeats.
    heard                  Return the send time of the newest heartbeat acknowledged by
                           NEEDED standbys, that of the newest acknowledged by all, and
                           whether a standby reports a timeout.
    hello                  Return PROTOCOL and the guard's PID.

The response is `ok ...` or `error TEXT`. The guard obeys the most recent connection, so
a restarted daemon adopts it without a gap in protection. `disarm` must keep its meaning
in all future protocols, so that any daemon can release any guard.

The `ended` notice informs the standbys that PostgreSQL has stopped
and will stay stopped while the `sync` key has REVISION, so they need not wait for the
heartbeat timeout. A REVISION of `-` disables it. The notice is also sent after fencing,
and when PostgreSQL has exited and no daemon is connected that could start it.

Without a connected daemon, the guard exits once there is nothing left to fence. After
SIGTERM, it does not wait to see whether a server appears.

Once the postmaster is identified, the guard does not access a disk until PostgreSQL is
dead, because a stalled disk must not delay fencing.

The guard must remain a single file that imports only the standard library:

- It runs as a script with `-I -S`, so neither this package nor the script's directory is
  on the module search path.
- Its version is the hash of this file (`connection.VERSION`). A change in a second file
  would not change the version, and an outdated guard would pass for a current one.
- A running daemon starts it by this path, even during or after a package upgrade. One
  file cannot be loaded partly from one release and partly from another.

The file has these sections, in order:

1. Constants, the clock and datagram signatures.
2. Heartbeats: `Acknowledgments` and `HeartbeatSender`.
3. Kernel interfaces: `Alarm` (timerfd) and `ProcessHandle` (pidfd).
4. `Guard`, which executes commands, identifies the postmaster and fences it.
5. Functions that read /proc and kill a process tree.
6. The process itself: `harden`, `listen`, the `serve` loop and `main`.
"""

import ctypes
import os
import select
import signal
import socket
import struct
import sys
import time
from _blake2 import blake2b  # hashlib would bring OpenSSL along
from collections.abc import Iterator, Sequence

PROTOCOL = "4"
CLOCK_BOOTTIME = 7
TFD_TIMER_ABSTIME = 1
MCL_CURRENT_AND_FUTURE = 3
QUIT_TIMEOUT = 0.5
"""Maximum seconds allowed for an immediate shutdown before SIGKILL is sent."""

SWEEP_TIMEOUT = 5.0
"""Seconds spent searching for and killing processes that the postmaster left behind."""

POLL_INTERVAL = 0.2
SEARCH_TIMEOUT = 300.0
"""Seconds to keep searching if no postmaster is found at the deadline, because one may
have been starting at that moment.
"""

IDLE_TIMEOUT = 5.0
"""Seconds without a daemon and a server after which there is nothing to fence. A server
that a killed daemon was just starting appears within this time.
"""

CONNECT_TIMEOUT = 30.0
"""Seconds within which the daemon that started the guard must connect."""

MAX_TIME = 1e12
"""Upper bound for valid times, in seconds."""

START_TOLERANCE = 3.0
"""Maximum seconds between a postmaster's start time and the one in postmaster.pid."""

TICKS = os.sysconf("SC_CLK_TCK")
MAX_PACKET_SIZE = 8192
SIGNATURE_SIZE = 16
"""Length in bytes of the signature at the start of each datagram. Only cluster members
can compute it.
"""

HEARTBEATS_PER_TIMEOUT = 8
"""Number of heartbeats sent per takeover timeout."""

FIRST_INTERVAL = 0.005
"""Initial heartbeat interval in seconds, doubled after each heartbeat. It starts short
because a promotion may be waiting for an acknowledgment.
"""

STOP_NOTICE_COUNT = 3
"""Number of times the `ended` notice is sent. If all copies are lost, the standbys wait
for the timeout.
"""

STOP_NOTICE_DELAY = 0.05
"""Seconds without a daemon and a server after which the `ended` notice is sent."""

FENCE_FRACTION = 7 / 8
"""Fraction of the takeover timeout at which the guard fences, measured from the newest
heartbeat that enough standbys acknowledged.
"""

RECENT_HEARTBEAT_COUNT = 64
"""Number of recent heartbeats for which acknowledgments are accepted."""


is_terminating = False
"""True after SIGTERM. It has no effect while a daemon is connected or a running server
may still need fencing.
"""


def now() -> float:
    """Return the time of CLOCK_BOOTTIME, which keeps running during system suspend."""
    return time.clock_gettime(CLOCK_BOOTTIME)


def sign_datagram(key: bytes, text: str) -> bytes:
    """Return a datagram that contains `text`, signed with `key`."""
    body = text.encode()
    return bytes(blake2b(body, digest_size=SIGNATURE_SIZE, key=key).digest()) + body


def verify_datagram(key: bytes, packet: bytes) -> str | None:
    """Return the text of a datagram, or None if its signature is invalid."""
    signature, body = packet[:SIGNATURE_SIZE], packet[SIGNATURE_SIZE:]
    if blake2b(body, digest_size=SIGNATURE_SIZE, key=key).digest() != signature:
        return None
    return body.decode(errors="replace")


class Acknowledgments:
    """The heartbeat acknowledgments of each standby.

    An acknowledgment proves only that the standby had not timed out when the heartbeat
    was sent. Deadlines are therefore based on the send time, not on the arrival of the
    acknowledgment.
    """

    def __init__(
        self, count: int, needed: int, after: float, acknowledged_at: float
    ) -> None:
        self._needed = needed
        self._after = after
        self._shortest_after = after
        """The shortest timeout that a standby may still use. A standby that cannot reach the
        DCS does not learn of a longer one.
        """
        self._acknowledged_at = [acknowledged_at] * count
        self._timed_out = [False] * count
        self._is_ready = [True] * count
        self._sent: dict[int, float] = {}
        self.has_ended = False
        """True once the `ended` notice has been sent. Later acknowledgments are ignored
        permanently.
        """

    @property
    def quorum_acknowledged_at(self) -> float:
        """Return the send time of the newest heartbeat that enough standbys have
        acknowledged.
        """
        return sorted(self._acknowledged_at)[-self._needed]

    @property
    def all_acknowledged_at(self) -> float:
        """Return the send time of the newest heartbeat that all standbys have
        acknowledged, or 0 while one of them is not ready to take over.
        """
        return min(self._acknowledged_at) if all(self._is_ready) else 0.0

    @property
    def has_timed_out(self) -> bool:
        """Return True if a standby reports that its heartbeat timeout expired."""
        return any(self._timed_out)

    @property
    def takeover_at(self) -> float:
        """Return the earliest time at which a standby may take over."""
        return self.quorum_acknowledged_at + self._after

    @property
    def fence_at(self) -> float:
        """Return the time at which PostgreSQL must be fenced, shortly before a standby
        may take over.
        """
        return self.quorum_acknowledged_at + self._after * FENCE_FRACTION

    @property
    def interval(self) -> float:
        """Return the regular heartbeat interval in seconds."""
        return self._shortest_after / HEARTBEATS_PER_TIMEOUT

    @property
    def next_interval(self) -> float:
        """Return the seconds from the last heartbeat to the next, which are shorter at
        first.
        """
        return min(self.interval, FIRST_INTERVAL * 2.0 ** len(self._sent))

    def mark_ended(self) -> None:
        """Record that the standbys may take over from now on, regardless of any
        acknowledgments.
        """
        self.has_ended = True
        self._acknowledged_at = [0.0] * len(self._acknowledged_at)

    def carry_over(
        self, standby: int, before: Acknowledgments, previous_index: int
    ) -> None:
        """Carry over a standby's state from `before`, in which it had another index."""
        self._acknowledged_at[standby] = max(
            self._acknowledged_at[standby], before._acknowledged_at[previous_index]
        )
        self._timed_out[standby] = before._timed_out[previous_index]
        self._is_ready[standby] = before._is_ready[previous_index]
        self._shortest_after = min(self._shortest_after, before._shortest_after)

    def record_readiness(self, standby: int, *, is_ready: bool) -> None:
        """Record whether a standby could take over. This does not affect fencing."""
        self._is_ready[standby] = is_ready

    def record_sent(self, number: int, at: float) -> None:
        self._sent[number] = at
        if len(self._sent) > RECENT_HEARTBEAT_COUNT:
            del self._sent[next(iter(self._sent))]

    def record_response(
        self, standby: int, number: int, *, is_acknowledged: bool
    ) -> None:
        at = self._sent.get(number)
        if at is None or self.has_ended:
            return
        self._timed_out[standby] = not is_acknowledged
        if is_acknowledged:
            self._acknowledged_at[standby] = max(self._acknowledged_at[standby], at)


class HeartbeatSender:
    """Heartbeat sender, with one UDP socket for each standby."""

    def __init__(
        self,
        identity: tuple[str, str],
        targets: Sequence[str],
        standbys: Acknowledgments,
        settings: str,
    ) -> None:
        """Open a socket to each `HOST/PORT` in `targets`. The first argument is the
        cluster key and the member name, both in hexadecimal. Raises OSError and
        ValueError.
        """
        self.standbys = standbys
        self.settings = settings
        self.revision = "-"
        """Hexadecimal `sync` key revision for the `ended` notice, or "-" if there is
        none.
        """

        self._targets = tuple(targets)
        self._key, self._name = bytes.fromhex(identity[0]), identity[1]
        self._next_at = 0.0
        # Start from the current time, so that acknowledgments meant for a previous
        # guard do not match.
        self._number = time.time_ns() // 1_000_000
        self._sockets: list[socket.socket] = []
        self._connected: set[int] = set()
        try:
            for target in targets:
                family = socket.AF_INET6 if ":" in target else socket.AF_INET
                kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
                self._sockets.append(socket.socket(family, kind))
        except OSError:
            self.close()
            raise

    def inherit(self, before: HeartbeatSender) -> None:
        """Keep the acknowledgments of the standbys that `before` also sent to, unless
        the key or the member name has changed.
        """
        if (self._key, self._name) != (before._key, before._name):
            return
        for number, target in enumerate(before._targets):
            if target in self._targets:
                self.standbys.carry_over(
                    self._targets.index(target), before.standbys, number
                )

    @property
    def sockets(self) -> Sequence[socket.socket]:
        return self._sockets

    @property
    def due_in(self) -> float:
        """Return the seconds until the next heartbeat."""
        return max(0.0, self._next_at - now())

    def tick(self, *, is_suspended: bool) -> None:
        """Process pending acknowledgments, and send a heartbeat if one is due and
        sending is not suspended.
        """
        for standby, one in enumerate(self._sockets):
            while (packet := _receive(one)) is not None:
                self._receive_response(standby, packet)
        at = now()
        if at < self._next_at:
            return
        if is_suspended:
            self._next_at = at + self.standbys.interval
            return
        self._number += 1
        self.standbys.record_sent(self._number, at)
        self._next_at = at + self.standbys.next_interval
        self._send(f"beat {self._number} {self._name}")

    def send_stop_notice(self) -> None:
        """Send the `ended` notice, only once and only if the `sync` key revision is
        known.
        """
        if self.revision == "-" or self.standbys.has_ended:
            return
        self.standbys.mark_ended()
        for _ in range(STOP_NOTICE_COUNT):
            self._send(f"ended {self.revision} {self._name}")

    def _send(self, text: str) -> None:
        packet = sign_datagram(self._key, text)
        for standby, one in enumerate(self._sockets):
            try:
                if standby not in self._connected:
                    _connect(one, self._targets[standby])
                    self._connected.add(standby)
                one.send(packet)
            except OSError, ValueError, OverflowError:
                pass  # same as a lost datagram

    def close(self) -> None:
        for one in self._sockets:
            one.close()

    def _receive_response(self, standby: int, packet: bytes) -> None:
        match (verify_datagram(self._key, packet) or "").split():
            case ["heard" | "unready" | "missed" as word, number] if number.isdecimal():
                self.standbys.record_response(
                    standby, int(number), is_acknowledged=word != "missed"
                )
                self.standbys.record_readiness(standby, is_ready=word != "unready")


def _connect(one: socket.socket, target: str) -> None:
    """Connect a UDP socket to `target`, so that it receives only from that address.

    Raises OSError, ValueError and OverflowError.
    """
    host, _, port = target.rpartition("/")
    socket.inet_pton(one.family, host)  # a DNS lookup could delay fencing
    one.connect((host, int(port)))


def _receive(one: socket.socket) -> bytes | None:
    """Return the next datagram, or None if none is waiting."""
    try:
        return one.recv(MAX_PACKET_SIZE)
    except BlockingIOError:
        return None
    except OSError:
        return b""  # an ICMP error reported that the port is unreachable


class Alarm:
    """A timer on CLOCK_BOOTTIME (timerfd_create(2)). A poll(2) timeout would not count
    the time spent in system suspend.
    """

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        self.fd = self._libc.timerfd_create(CLOCK_BOOTTIME, os.O_CLOEXEC)
        if self.fd < 0:
            raise OSError(ctypes.get_errno(), "timerfd_create")

    def set(self, instant: float) -> None:
        """Set the timer to fire at `instant`, or disable it if `instant` is 0."""
        seconds, fraction = divmod(max(instant, 0.0), 1.0)
        value = struct.pack("qqqq", 0, 0, int(seconds), int(fraction * 1e9))
        if self._libc.timerfd_settime(self.fd, TFD_TIMER_ABSTIME, value, None) < 0:
            raise OSError(ctypes.get_errno(), "timerfd_settime")


def open_process(pid: int) -> int:
    """Return a pidfd for the process. Raises OSError.

    Some Python builds lack the pidfd functions, so this and `signal_process` fall back
    to raw system calls.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)  # noqa: TID251 - it exists
    return _call(PIDFD_OPEN, pid, 0)


def signal_process(descriptor: int, number: int) -> None:
    """Send a signal through a pidfd. Raises OSError."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(descriptor, number)
    else:
        _call(PIDFD_SEND_SIGNAL, descriptor, number, None, 0)


def _call(*arguments: int | None) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), "pidfd")
    return result


PIDFD_OPEN, PIDFD_SEND_SIGNAL = 434, 424


class ProcessHandle:
    """A process referenced by a pidfd, so that a signal cannot reach another process
    that reuses its PID.
    """

    def __init__(self, pid: int) -> None:
        """Raises OSError if the process does not exist."""
        self.pid = pid
        self._fd = open_process(pid)
        try:
            # Read /proc only after opening the pidfd. The values then either belong to
            # this process, or it has exited and signals reach no process.
            self.parent, self.started_at = _stat(pid)
            self.directory = _link(pid, "cwd")
            self.executable = _link(pid, "exe").removesuffix(" (deleted)")
        except OSError, ValueError:
            self.close()
            raise

    def send(self, number: int) -> None:
        try:  # noqa: SIM105 - contextlib would be one more import
            signal_process(self._fd, number)
        except ProcessLookupError:
            pass  # it has already exited

    def has_exited(self, timeout: float = 0.0) -> bool:
        poll = select.poll()
        poll.register(self._fd, select.POLLIN)
        return bool(poll.poll(timeout * 1000))

    def close(self) -> None:
        os.close(self._fd)


class Guard:
    """The fencing state: the deadline, the postmaster to kill when it passes, and the
    heartbeats.
    """

    def __init__(self, data_directory: str, fence_log: str) -> None:
        self._configured_directory = data_directory
        self._directory = os.path.realpath(data_directory)
        self._fence_log = fence_log
        self._alarm = Alarm()
        self._deadline: float | None = None
        self._lease_until = 0.0
        self._armed_at = 0.0
        self._postmaster: ProcessHandle | None = None
        self._exited: ProcessHandle | None = None
        """The last postmaster that has exited by itself. Its backends can outlive it."""

        self._vacant_since: float | None = None
        self._heartbeats: HeartbeatSender | None = None
        self._is_bound = False

    @property
    def heartbeats(self) -> HeartbeatSender | None:
        """Return the heartbeat sender, or None if no heartbeats are being sent."""
        return self._heartbeats

    @property
    def is_too_late(self) -> bool:
        """Return True if the fencing deadline for unacknowledged heartbeats has passed.

        Heartbeats must then stop. The standbys might still receive them even though
        their replies are lost, which would prevent them from replacing the fenced
        primary.
        """
        if self._heartbeats is None or not self._is_bound:
            return False
        return now() >= self._heartbeats.standbys.fence_at

    @property
    def alarm_fd(self) -> int:
        fd: int = self._alarm.fd
        return fd

    @property
    def is_armed(self) -> bool:
        return self._deadline is not None

    def execute(self, packet: bytes) -> bytes:
        """Execute the command in `packet`, and return the response."""
        words = packet.decode(errors="replace").split()
        match words:
            case ["arm", deadline, end, pid]:
                return self._arm(deadline, end, pid)
            case ["keep", deadline, end, pid]:
                return b"ok" if self.is_armed else self._arm(deadline, end, pid)
            case ["disarm"]:
                self._disarm()
                return b"ok"
            case [
                "beats",
                after,
                needed,
                binding,
                since,
                revision,
                key,
                name,
                *targets,
            ]:
                settings = after, needed, binding, since, revision
                return self._start_heartbeats(settings, (key, name), targets)
            case ["silence"]:
                self._send_stop_notice()
                self._stop_heartbeats()
                return b"ok"
            case ["heard"] if self._heartbeats is not None:
                known = self._heartbeats.standbys
                return (
                    f"ok {known.quorum_acknowledged_at!r} {known.all_acknowledged_at!r} {known.has_timed_out:d}"
                ).encode()
            case ["hello"]:
                return f"ok {PROTOCOL} {os.getpid()}".encode()
        return b"error unknown word"

    def check_deadlines(self) -> None:
        """Fence PostgreSQL if a deadline has passed."""
        if self._deadline is None:
            return
        if self._heartbeats is not None and self._check_acknowledgments(
            self._deadline, self._heartbeats.standbys
        ):
            return
        if now() < self._deadline:
            return
        started_by = max(self._deadline, self._armed_at)
        if self._find_postmaster(started_by=started_by):
            self._fence(self._deadline)
            self._disarm()
            return
        self._fence_orphans(self._deadline, started_by)
        if now() < self._deadline + SEARCH_TIMEOUT:
            self._alarm.set(now() + POLL_INTERVAL)
        else:
            self._disarm()

    def _check_acknowledgments(
        self, deadline: float, standbys: Acknowledgments
    ) -> bool:
        """Fence PostgreSQL and return True if the standbys may soon take over.
        Otherwise return False.
        """
        if not self._is_bound:
            return False
        fence_at = standbys.fence_at
        if now() < fence_at:
            self._alarm.set(max(min(deadline, fence_at), 0.001))
            return False
        # Until the standbys acknowledge heartbeats again, a newly started server must
        # be fenced too. The guard stays armed, because the daemon may start one under the same lease.
        if self._find_postmaster():
            self._lease_until = min(self._lease_until, standbys.takeover_at)
            self._fence(fence_at)
        self._alarm.set(now() + POLL_INTERVAL)
        return True

    def _start_heartbeats(
        self,
        settings: tuple[str, str, str, str, str],
        identity: tuple[str, str],
        targets: list[str],
    ) -> bytes:
        """Handle the `beats` command. If only BINDING, SINCE or REVISION differ from
        the current command, the existing state is kept.
        """
        after, needed, binding, since, revision = settings
        has_ended = self._heartbeats is not None and self._heartbeats.standbys.has_ended
        if has_ended and binding == "1":
            return b"ok"  # the `ended` notice holds until takeovers are forbidden
        same = " ".join((after, needed, *identity, *targets))
        if self._heartbeats is None or self._heartbeats.settings != same or has_ended:
            try:
                takeover_after, acknowledged_at = float(after), float(since)
                if not (
                    0 < takeover_after < MAX_TIME and 0 < int(needed) <= len(targets)
                ):
                    raise ValueError
                standbys = Acknowledgments(
                    len(targets), int(needed), takeover_after, acknowledged_at
                )
                sender = HeartbeatSender(identity, targets, standbys, same)
            except ValueError:
                return b"error beats AFTER NEEDED BINDING SINCE REVISION KEY NAME HOST/PORT"
            except OSError as error:
                return f"error {error.strerror}".encode()
            if self._heartbeats is not None:
                sender.inherit(self._heartbeats)
            self._stop_heartbeats()
            self._heartbeats = sender
        self._set_bound(is_bound=binding == "1")
        self._heartbeats.revision = revision
        return b"ok"

    def _send_stop_notice(self) -> None:
        if self._heartbeats is not None and self._is_bound:
            self._heartbeats.send_stop_notice()

    def _stop_heartbeats(self) -> None:
        if self._heartbeats is not None:
            self._heartbeats.close()
        self._heartbeats = None
        self._set_bound(is_bound=False)

    def _set_bound(self, *, is_bound: bool) -> None:
        self._is_bound = is_bound
        # An alarm for the heartbeats would fire, and then wake the guard continuously.
        if not is_bound and self._deadline is not None:
            self._alarm.set(max(self._deadline, 0.001))

    def has_nothing_to_fence(self, timeout: float) -> bool:
        """Return True if there is nothing to fence: the guard is disarmed, or no server
        has existed for the given number of seconds. Called only while no daemon is
        connected.
        """
        if not self.is_armed and not self._is_bound:
            return True
        if self._find_postmaster() or self._has_server_process():
            self._vacant_since = None
            return not self.is_armed
        if self._vacant_since is None:
            self._vacant_since = now()
        if self._is_bound and now() < self._vacant_since + STOP_NOTICE_DELAY:
            return False
        self._send_stop_notice()
        return not self.is_armed or now() >= self._vacant_since + timeout

    def _has_server_process(self) -> bool:
        """Return True if any server process uses the data directory, including a
        postmaster that has not written postmaster.pid yet and an orphaned backend.
        """
        for name in os.listdir("/proc"):
            if not name.isdigit():
                continue
            if "postgres" not in os.path.basename(_link(int(name), "exe")):
                continue
            if _link(int(name), "cwd") == self._directory:
                return True
            if self._configured_directory in _arguments(int(name)):
                return True
        return False

    def _arm(self, deadline: str, end: str, pid: str) -> bytes:
        try:
            instants, given_pid = (float(deadline), float(end)), int(pid)
            if not -MAX_TIME < instants[0] < MAX_TIME:
                raise ValueError  # also rejects NaN
        except ValueError:
            return b"error arm DEADLINE END PID"
        # Set the deadline first, so that it holds whatever happens in the search.
        self._deadline, self._lease_until = instants
        self._armed_at = now()
        self._vacant_since = None
        self._alarm.set(max(instants[0], 0.001))
        # Open the pidfd now, while the postmaster's identity is certain, so that no
        # other process can be killed at the deadline.
        self._find_postmaster(given_pid)
        return b"ok"

    def _disarm(self) -> None:
        self._deadline = None
        self._alarm.set(0)

    def _find_postmaster(
        self, given_pid: int = 0, started_by: float | None = None
    ) -> bool:
        """Find the postmaster and keep a pidfd for it. Return True if it is running and
        should be fenced.

        The first argument is the PID from the daemon, or 0. A postmaster started after
        `started_by` is not fenced.
        """
        known = self._postmaster
        if known is not None and known.has_exited():
            if self._exited is not None:
                self._exited.close()
            self._exited = known
            known = self._postmaster = None
        if known is None or given_pid not in (0, known.pid):
            found = self._identify(given_pid, None)
            if found is None and known is None:
                found = self._identify(*self._read_pid_file())
            if found is not None and known is not None:
                known.close()
            self._postmaster = known = found or known
        if known is None:
            return False
        # A server started later, while no daemon renews the deadline, is assumed to be
        # started deliberately.
        return started_by is None or known.started_at <= started_by

    def _read_pid_file(self) -> tuple[int, float | None]:
        """Return the PID and wall-clock start time from postmaster.pid, or (0, None) if
        it is unreadable.
        """
        try:
            with open(
                os.path.join(self._configured_directory, "postmaster.pid")
            ) as file:
                lines = file.read().split("\n")
            # A single-user server has a negative PID. It has no clients and is not
            # fenced.
            return int(lines[0]), float(lines[2])
        except OSError, ValueError, IndexError:
            return 0, None

    def _identify(self, pid: int, written: float | None) -> ProcessHandle | None:
        """Return the process if it is the postmaster, or None if the PID is unused or
        was reused.

        The postmaster's working directory is always the data directory. In addition,
        its executable's name must contain "postgres", or its start time must match
        `written`. The latter is sufficient if the directory cannot be read.
        """
        if pid <= 0:
            return None
        try:
            target = ProcessHandle(pid)
        except OSError, ValueError:
            return None
        started_at = time.time() - (now() - target.started_at)
        is_named = "postgres" in os.path.basename(target.executable)
        is_dated = written is not None and abs(started_at - written) <= START_TOLERANCE
        if not target.directory:
            # The kernel hides both links of a program that has file capabilities.
            if is_dated and not target.has_exited():
                return target
        elif (is_named or is_dated) and self._is_in_data_directory(target):
            self._directory = target.directory
            return target
        target.close()
        return None

    def _is_in_data_directory(self, target: ProcessHandle) -> bool:
        """The directory can have another path by now, as after a move to another volume."""
        try:
            return target.directory == self._directory or os.path.samefile(
                f"/proc/{target.pid}/cwd", self._configured_directory
            )
        except OSError:
            return False

    def _fence(self, deadline: float) -> None:
        postmaster = self._postmaster
        assert postmaster is not None
        started_at = now()
        family: list[ProcessHandle] = []
        # If the lease has already expired, there is no time for an immediate shutdown.
        timeout = min(QUIT_TIMEOUT, (self._lease_until - started_at) / 2)
        if timeout > 0:
            postmaster.send(signal.SIGQUIT)
        # The postmaster exits after its children, so its exit means that none remain.
        if timeout <= 0 or not postmaster.has_exited(timeout):
            family = _kill_family(postmaster)
        remaining = self._sweep(postmaster, family, now())
        if not remaining:
            self._send_stop_notice()
        self._log_fencing(postmaster.pid, deadline, started_at, remaining)
        for target in (postmaster, *family):
            target.close()
        self._postmaster = None

    def _fence_orphans(self, deadline: float, started_by: float) -> None:
        """Kill the backends of a postmaster that has died. A busy one would still commit."""
        postmaster, self._exited = self._exited, None
        if postmaster is None:
            return
        started_at = now()
        orphans = list(self._servers(postmaster.executable, started_by))
        for target in orphans:
            target.send(signal.SIGKILL)
        if orphans:
            remaining = sum(not one.has_exited(SWEEP_TIMEOUT) for one in orphans)
            self._log_fencing(postmaster.pid, deadline, started_at, remaining)
        for target in (postmaster, *orphans):
            target.close()

    def _sweep(
        self, postmaster: ProcessHandle, family: list[ProcessHandle], killed_at: float
    ) -> int:
        """Kill the remaining server processes. Return the number that did not exit
        (state D).
        """
        while True:
            for target in self._servers(postmaster.executable, killed_at):
                target.send(signal.SIGKILL)
                if target.pid in [member.pid for member in family]:
                    target.close()
                else:
                    family.append(target)
            remaining = [one for one in (postmaster, *family) if not one.has_exited()]
            if not remaining or now() > killed_at + SWEEP_TIMEOUT:
                return len(remaining)
            remaining[0].has_exited(POLL_INTERVAL)

    def _servers(self, executable: str, killed_at: float) -> Iterator[ProcessHandle]:
        """Yield the running server processes in the data directory, except those
        started after `killed_at`.
        """
        for name in os.listdir("/proc"):
            if not name.isdigit() or _link(int(name), "cwd") != self._directory:
                continue
            try:
                target = ProcessHandle(int(name))
            except OSError, ValueError:
                continue
            if (
                target.directory == self._directory
                and target.executable == executable != ""
                and target.started_at <= killed_at
                and not target.has_exited()
            ):
                yield target
            else:
                target.close()

    def _log_fencing(
        self, pid: int, deadline: float, started_at: float, remaining: int
    ) -> None:
        """Append one JSON line to the fencing log. It is formatted by hand to avoid
        importing more modules.
        """
        wall = time.time() - (now() - started_at)
        line = (
            f'{{"pid": {pid}, "deadline": {deadline!r}, "at": {started_at!r}, '
            f'"late_by": {started_at - deadline!r}, "took": {now() - started_at!r}, '
            f'"left": {remaining}, "wall": {wall!r}}}\n'
        )
        try:
            fd = os.open(self._fence_log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
            os.write(fd, line.encode())
            os.close(fd)
        except OSError:
            pass  # fencing succeeded; the log is best effort


def _stat(pid: int) -> tuple[int, float]:
    """Return the parent PID and the start time on CLOCK_BOOTTIME."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        fields = file.read().rpartition(b")")[2].split()
    return int(fields[1]), int(fields[19]) / TICKS


def _link(pid: int, name: str) -> str:
    """Return the target of /proc/PID/cwd or /proc/PID/exe, or "" if it cannot be read."""
    try:
        return os.readlink(f"/proc/{pid}/{name}")
    except OSError:
        return ""


def _arguments(pid: int) -> list[str]:
    """Return the process's command-line arguments, or an empty list if it has exited."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return os.fsdecode(file.read()).split("\0")
    except OSError:
        return []


def _kill_family(postmaster: ProcessHandle) -> list[ProcessHandle]:
    """Kill all descendants of the postmaster, which do the writing, and then the
    postmaster. Return the descendants.
    """
    # A stopped postmaster cannot fork, and its children are not reparented.
    postmaster.send(signal.SIGSTOP)
    family = []
    for target in _descendants(postmaster):
        target.send(signal.SIGKILL)
        family.append(target)
    postmaster.send(signal.SIGKILL)
    return family


def _descendants(parent: ProcessHandle) -> Iterator[ProcessHandle]:
    """Yield the descendants of a process, each child after its own descendants."""
    for child in _children(parent):
        yield from _descendants(child)
        yield child


def _children(parent: ProcessHandle) -> Iterator[ProcessHandle]:
    try:
        with open(f"/proc/{parent.pid}/task/{parent.pid}/children") as file:
            names = file.read().split()
    except OSError:
        return  # unsupported by this kernel; the sweep finds the processes
    for name in names:
        try:
            child = ProcessHandle(int(name))
        except OSError, ValueError:
            continue
        if child.parent == parent.pid and not parent.has_exited():
            yield child
        else:
            child.close()


def harden() -> str:
    """Protect the guard from swapping, CPU starvation and the OOM killer, as far as
    permitted. Return the result as text for the daemon.
    """
    locked = ctypes.CDLL(None).mlockall(MCL_CURRENT_AND_FUTURE) == 0
    schedule = "normal"
    try:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
        schedule = "realtime"
    except OSError:
        try:
            os.setpriority(os.PRIO_PROCESS, 0, -20)
            schedule = "preferred"
        except OSError:
            pass
    try:
        with open("/proc/self/oom_score_adj", "w") as file:
            file.write("-1000")
    except OSError:
        pass  # keep the value inherited from the daemon
    with open("/proc/self/oom_score_adj") as file:
        oom = int(file.read())
    return f"{os.getpid()} {'locked' if locked else 'unlocked'} {schedule} {oom}"


def listen(address: str) -> socket.socket:
    """Listen in the abstract namespace, so that a killed guard leaves no socket file
    behind.
    """
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind("\0" + address)
    listener.listen(4)
    return listener


def _is_authorized(connection: socket.socket) -> bool:
    """Return True if the client is the guard's own user or root. No other user may send
    commands.
    """
    packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    _, uid, _ = struct.unpack("iII", packed)
    return uid in (os.geteuid(), 0)


def serve(listener: socket.socket, guard: Guard) -> None:
    """Serve the most recent connection, until no daemon is connected and there is
    nothing to fence.
    """
    connection: socket.socket | None = None
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    poll.register(guard.alarm_fd, select.POLLIN)
    disconnected_since: float | None = now()
    had_daemon = False
    sender: HeartbeatSender | None = None
    watched: list[int] = []
    while disconnected_since is None or not _may_exit(
        guard, had_daemon, disconnected_since
    ):
        # Process pending commands before checking the deadline, even if the guard runs
        # late. Deadlines are absolute times, so a late command cannot grant extra time.
        timeout = None if connection else POLL_INTERVAL
        if sender is not None:
            timeout = min(
                POLL_INTERVAL if connection else STOP_NOTICE_DELAY, sender.due_in
            )
        for fd, _ in poll.poll(None if timeout is None else timeout * 1000):
            if fd == listener.fileno():
                newer = _accept(listener)
                if newer is None:
                    continue
                if connection is not None:
                    poll.unregister(connection)
                    connection.close()
                connection, had_daemon, disconnected_since = newer, True, None
                poll.register(connection, select.POLLIN)
            elif connection is None or fd != connection.fileno():
                continue  # the timer, a heartbeat socket or a replaced connection
            elif not _serve_one(connection, guard):
                poll.unregister(connection)
                connection.close()
                connection, disconnected_since = None, now()
        if guard.heartbeats is not sender:
            for fd in watched:
                poll.unregister(fd)
            sender = guard.heartbeats
            watched = [one.fileno() for one in sender.sockets] if sender else []
            for fd in watched:
                poll.register(fd, select.POLLIN)
        if sender is not None:
            sender.tick(is_suspended=guard.is_too_late)
        guard.check_deadlines()


def _may_exit(guard: Guard, had_daemon: bool, disconnected_since: float) -> bool:
    """Return True if the guard can exit. Called only while no daemon is connected."""
    if not had_daemon:
        return is_terminating or now() > disconnected_since + CONNECT_TIMEOUT
    return guard.has_nothing_to_fence(0.0 if is_terminating else IDLE_TIMEOUT)


def _accept(listener: socket.socket) -> socket.socket | None:
    try:
        newer, _ = listener.accept()
    except OSError:
        return None
    if _is_authorized(newer):
        return newer
    newer.close()
    return None


def _serve_one(connection: socket.socket, guard: Guard) -> bool:
    """Execute one command. Return False if the connection is closed."""
    try:
        packet = connection.recv(MAX_PACKET_SIZE)
        if packet:
            connection.send(guard.execute(packet), socket.MSG_DONTWAIT)
        return bool(packet)
    except BlockingIOError:
        return True  # drop the response if the client is not reading
    except OSError:
        return False


def _on_sigterm(number: int, frame: object) -> None:
    global is_terminating
    is_terminating = True


def main(protocol: str, address: str, data_directory: str, fence_log: str) -> None:
    for number in (signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, _on_sigterm)
    if protocol != PROTOCOL:
        os.write(1, b"error the installed program is another version; restart\n")
        return
    try:
        listener = listen(address)
        guard = Guard(data_directory, fence_log)
    except OSError as error:
        os.write(1, f"error {error.strerror}\n".encode())
        return
    if os.fork():
        # The daemon waits for this parent process to exit, so the guard is not its
        # child.
        os._exit(0)
    # Harden only now, because fork does not inherit memory locks.
    os.write(1, f"ready {harden()}\n".encode())
    os.close(1)
    serve(listener, guard)


if __name__ == "__main__":
    main(*sys.argv[1:5])
