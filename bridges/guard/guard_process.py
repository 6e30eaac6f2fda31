"""The guard process: kills PostgreSQL at a deadline, unless the deadline is moved.

    python -I -S guard_process.py PROTOCOL ADDRESS DATA_DIRECTORY RECORD

It is started by the daemon, in a session of its own, and outlives it: a daemon that
is frozen, killed or stuck is exactly what it is for.  It imports little and needs
nobody to fence.  The protocol is one packet per word on a Unix socket (SEQPACKET):

    arm DEADLINE END PID   fence at this instant of CLOCK_BOOTTIME, unless armed anew;
                           END is when the lease ends, PID the postmaster (0: unknown)
    keep DEADLINE END PID  the same, unless armed already
    disarm                 fence nobody
    beats AFTER NEEDED BINDING SINCE REVISION KEY NAME HOST/PORT ...
                           send beats to these standbys, from the member NAME.  While
                           BINDING is 1, whoever is armed also fences before NEEDED of them
                           have not answered for AFTER seconds: the others may take over
                           then.  SINCE is when they answered last, as far as is known
    silence                say the last word, and send none
    heard                  when the youngest beat was sent that NEEDED have answered, the
                           same of all, and whether one says that it misses us
    hello                  who is there: PROTOCOL and our pid

and each is answered `ok ...` or `error TEXT`.  Whoever connects last is obeyed: that
is how a restarted daemon takes the guard over, without a moment unguarded.  `disarm`
means the same in every protocol there will be, so that any daemon can end any guard.

The last word tells the standbys that PostgreSQL has ended, and stays so while `sync` has
REVISION (`-`: there is none to say): they need not wait for our silence.  It is said, too, after
PostgreSQL was fenced, and when it is gone and no daemon is left to start it.

When nobody is connected any more it ends as soon as there is nothing left to fence; on
SIGTERM without waiting whether something turns up.

Once it knows the postmaster, nothing here touches a disk before PostgreSQL is dead: a
disk that hangs must not hold up the fencing.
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
QUIT_PATIENCE = 0.5
"""Seconds that an immediate shutdown may take before SIGKILL, at most."""

SWEEP_FOR = 5.0
"""Seconds for which we look for processes that the postmaster left behind."""

LOOK_AGAIN = 0.2
WATCH_ON = 300.0
"""Seconds after a deadline at which no postmaster was found, in which one may turn up
that was being started when the deadline passed; looked for every LOOK_AGAIN seconds."""

VACANT_FOR = 5.0
"""Seconds without a daemon and without a server, after which nothing is left to fence:
what a daemon that was killed had just begun to start shows within them."""

MASTER_WITHIN = 30.0
"""Seconds in which whoever started the guard must have connected."""

FARTHEST = 1e12
"""Seconds; no instant is later."""

START_TOLERANCE = 3.0
"""Seconds between the start of a postmaster and what it wrote into its pid file."""

TICKS = os.sysconf("SC_CLK_TCK")
PACKET = 8192
SEAL = 16
"""Bytes before the text of a datagram, which only members of the cluster can make."""

BEATS_PER_SILENCE = 8
"""Sent in the time after which a standby may take over."""

FIRST_PAUSE = 0.005
"""Seconds, doubled with each of the first beats: a promotion may wait for an answer."""

LAST_WORDS = 3
"""Datagrams; if all are lost the standbys wait for our silence."""

GONE_FOR = 0.05
"""Seconds without a daemon and without a server, after which the standbys are told."""

ENDS_AFTER = 7 / 8
"""Of that time, from the youngest beat that enough standbys answered."""

REMEMBERED = 64
"""Beats that may still be answered."""


asked_to_end = False
"""Whether SIGTERM came.  As long as a daemon is there, or a server that must end with
the lease, it changes nothing."""


def now() -> float:
    """Of the clock that goes on during suspend."""
    return time.clock_gettime(CLOCK_BOOTTIME)


def sealed(key: bytes, text: str) -> bytes:
    """A datagram for members of the cluster."""
    body = text.encode()
    return bytes(blake2b(body, digest_size=SEAL, key=key).digest()) + body


def opened(key: bytes, packet: bytes) -> str | None:
    """Its text; None: nobody of the cluster wrote it."""
    seal, body = packet[:SEAL], packet[SEAL:]
    if blake2b(body, digest_size=SEAL, key=key).digest() != seal:
        return None
    return body.decode(errors="replace")


class Standbys:
    """Who has answered which beat.  A standby that answers a beat was not silent when it
    was sent, so that is what counts, and not when the answer came."""

    def __init__(self, count: int, needed: int, after: float, heard_at: float) -> None:
        self._needed = needed
        self._after = after
        self._heard = [heard_at] * count
        self._misses = [False] * count
        self._sent: dict[int, float] = {}
        self.has_ended = False
        """Whether they were told that PostgreSQL has: it is too late for ever."""

    @property
    def youngest(self) -> float:
        """When the youngest beat was sent that enough have answered."""
        return sorted(self._heard)[-self._needed]

    @property
    def oldest(self) -> float:
        """The same of all of them."""
        return min(self._heard)

    @property
    def is_missed(self) -> bool:
        """Whether a standby says that it has not heard us in time."""
        return any(self._misses)

    @property
    def end_at(self) -> float:
        """When PostgreSQL must be fenced: soon after, others may lead."""
        return self.youngest + self._after * ENDS_AFTER

    @property
    def pause(self) -> float:
        """Seconds between two beats."""
        return self._after / BEATS_PER_SILENCE

    @property
    def next_pause(self) -> float:
        """Seconds from the beat that was sent last to the next."""
        return min(self.pause, FIRST_PAUSE * 2.0 ** len(self._sent))

    def end(self) -> None:
        """They may take over from now on, whatever they have answered or still do."""
        self.has_ended = True
        self._heard = [0.0] * len(self._heard)

    def know(self, standby: int, before: "Standbys", as_number: int) -> None:
        """What is known of a standby that an earlier order had beats sent to, too."""
        self._heard[standby] = max(self._heard[standby], before._heard[as_number])
        self._misses[standby] = before._misses[as_number]

    def sent(self, number: int, at: float) -> None:
        self._sent[number] = at
        if len(self._sent) > REMEMBERED:
            del self._sent[next(iter(self._sent))]

    def answered(self, standby: int, number: int, *, hears: bool) -> None:
        at = self._sent.get(number)
        if at is None or self.has_ended:
            return
        self._misses[standby] = not hears
        if hears:
            self._heard[standby] = max(self._heard[standby], at)


class Beats:
    """Sends beats to the standbys, each from a socket of its own."""

    def __init__(
        self,
        who: tuple[str, str],
        targets: Sequence[str],
        standbys: Standbys,
        order: str,
    ) -> None:
        """`who`: the key of the cluster and our name, in hexadecimal digits.  A target is
        `HOST/PORT`.  Raises OSError and ValueError."""
        self.standbys = standbys
        self.order = order
        self.revision = "-"
        """In hexadecimal digits, for the last word."""

        self._targets = tuple(targets)
        self._key, self._name = bytes.fromhex(who[0]), who[1]
        self._next_at = 0.0
        # Answers to a guard before us have other numbers.
        self._number = time.time_ns() // 1_000_000
        self._sockets: list[socket.socket] = []
        try:
            for target in targets:
                self._sockets.append(_socket_to(target))
        except (OSError, ValueError):
            self.close()
            raise

    def remember(self, before: "Beats") -> None:
        """Who answers goes on answering, whoever else is to hear us now."""
        if (self._key, self._name) != (before._key, before._name):
            return
        for number, target in enumerate(before._targets):
            if target in self._targets:
                self.standbys.know(self._targets.index(target), before.standbys, number)

    @property
    def sockets(self) -> Sequence[socket.socket]:
        return self._sockets

    @property
    def due_in(self) -> float:
        """Seconds until the next beat."""
        return max(0.0, self._next_at - now())

    def go_on(self, *, silent: bool) -> None:
        """Hear the answers that are there, and send a beat if it is time and not `silent`."""
        for standby, one in enumerate(self._sockets):
            while (packet := _received(one)) is not None:
                self._hear(standby, packet)
        at = now()
        if at < self._next_at:
            return
        if silent:
            self._next_at = at + self.standbys.pause
            return
        self._number += 1
        self.standbys.sent(self._number, at)
        self._next_at = at + self.standbys.next_pause
        self._send(f"beat {self._number} {self._name}")

    def say_the_last_word(self) -> None:
        """Once, and only where it is known which `sync` lets them take over."""
        if self.revision == "-" or self.standbys.has_ended:
            return
        self.standbys.end()
        for _ in range(LAST_WORDS):
            self._send(f"ended {self.revision} {self._name}")

    def _send(self, text: str) -> None:
        packet = sealed(self._key, text)
        for one in self._sockets:
            try:  # noqa: SIM105 - contextlib would be one more import
                one.send(packet)
            except OSError:
                pass  # as good as lost

    def close(self) -> None:
        for one in self._sockets:
            one.close()

    def _hear(self, standby: int, packet: bytes) -> None:
        match (opened(self._key, packet) or "").split():
            case ["heard" | "missed" as word, number] if number.isdecimal():
                self.standbys.answered(standby, int(number), hears=word == "heard")


def _socket_to(target: str) -> socket.socket:
    """Only that target's answers come to it.  Raises OSError and ValueError."""
    host, _, port = target.rpartition("/")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    socket.inet_pton(family, host)  # to look up a name would hold up the fencing
    one = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        one.connect((host, int(port)))
    except (OSError, ValueError, OverflowError) as error:
        one.close()
        raise ValueError from error
    return one


def _received(one: socket.socket) -> bytes | None:
    """None: nothing is there."""
    try:
        return one.recv(PACKET)
    except BlockingIOError:
        return None
    except OSError:
        return b""  # nobody listens there, which the kernel was told


class Alarm:
    """A timer on CLOCK_BOOTTIME (timerfd_create(2)): poll(2) alone would sleep the
    time of a suspend on top of its own."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        self.fd = self._libc.timerfd_create(CLOCK_BOOTTIME, os.O_CLOEXEC)
        if self.fd < 0:
            raise OSError(ctypes.get_errno(), "timerfd_create")

    def set(self, instant: float) -> None:
        """Fire at `instant`; 0 never."""
        seconds, fraction = divmod(max(instant, 0.0), 1.0)
        value = struct.pack("qqqq", 0, 0, int(seconds), int(fraction * 1e9))
        if self._libc.timerfd_settime(self.fd, TFD_TIMER_ABSTIME, value, None) < 0:
            raise OSError(ctypes.get_errno(), "timerfd_settime")


def open_process(pid: int) -> int:
    """Its descriptor.  Some Pythons are built where nobody knew this call and the next.  Raises
    OSError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call(PIDFD_OPEN, pid, 0)


def signal_process(descriptor: int, number: int) -> None:
    """Raises OSError."""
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


class Target:
    """A process that is held by its descriptor: no other can be hit in its place."""

    def __init__(self, pid: int) -> None:
        """Raises OSError if there is none."""
        self.pid = pid
        self._fd = open_process(pid)
        try:
            # What is read after the descriptor was opened is of this process, or it
            # has ended, and then the descriptor reaches nobody.
            self.parent, self.started_at = _stat(pid)
            self.directory = _link(pid, "cwd")
            self.executable = _link(pid, "exe").removesuffix(" (deleted)")
        except (OSError, ValueError):
            self.close()
            raise

    def send(self, number: int) -> None:
        try:  # noqa: SIM105 - contextlib would be one more import
            signal_process(self._fd, number)
        except ProcessLookupError:
            pass  # it has ended, which is what we want

    def has_ended(self, within: float = 0.0) -> bool:
        poll = select.poll()
        poll.register(self._fd, select.POLLIN)
        return bool(poll.poll(within * 1000))

    def close(self) -> None:
        os.close(self._fd)


class Guard:
    """Deadline, postmaster, and what is done when the one passes."""

    def __init__(self, data_directory: str, record: str) -> None:
        self._given_as = data_directory
        self._directory = os.path.realpath(data_directory)
        self._record = record
        self._alarm = Alarm()
        self._deadline: float | None = None
        self._end = 0.0
        self._ordered_at = 0.0
        self._postmaster: Target | None = None
        self._vacant_since: float | None = None
        self._beats: Beats | None = None
        self._is_bound = False

    @property
    def beats(self) -> Beats | None:
        """None: none are sent."""
        return self._beats

    @property
    def is_too_late(self) -> bool:
        """Whether the standbys may take over.  PostgreSQL has ended then, and to be heard
        would only keep them from it: they may hear us though we do not hear them."""
        if self._beats is None or not self._is_bound:
            return False
        return now() >= self._beats.standbys.end_at

    @property
    def alarm_fd(self) -> int:
        fd: int = self._alarm.fd
        return fd

    @property
    def is_armed(self) -> bool:
        return self._deadline is not None

    def obey(self, packet: bytes) -> bytes:
        """Do what the packet says; the answer."""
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
                order = after, needed, binding, since, revision
                return self._beat(order, (key, name), targets)
            case ["silence"]:
                self._say_the_last_word()
                self._be_silent()
                return b"ok"
            case ["heard"] if self._beats is not None:
                known = self._beats.standbys
                return (
                    f"ok {known.youngest!r} {known.oldest!r} {known.is_missed:d}"
                ).encode()
            case ["hello"]:
                return f"ok {PROTOCOL} {os.getpid()}".encode()
        return b"error unknown word"

    def look(self) -> None:
        """Fence if it is time."""
        if self._deadline is None:
            return
        if self._beats is not None and self._look_at_the_standbys(
            self._deadline, self._beats.standbys
        ):
            return
        if now() < self._deadline:
            return
        if self._find(started_by=max(self._deadline, self._ordered_at)):
            self._fence(self._deadline)
        elif now() < self._deadline + WATCH_ON:
            self._alarm.set(now() + LOOK_AGAIN)
        else:
            self._disarm()

    def _look_at_the_standbys(self, deadline: float, standbys: Standbys) -> bool:
        """Fence if they may take over soon; whether they may."""
        if not self._is_bound:
            return False
        end_at = standbys.end_at
        if now() < end_at:
            self._alarm.set(max(min(deadline, end_at), 0.001))
            return False
        # Whatever is started here until they hear us must not write either.
        if self._find():
            self._end = min(self._end, end_at + standbys.pause)
            self._fence(end_at)
        else:
            self._alarm.set(now() + LOOK_AGAIN)
        return True

    def _beat(
        self,
        order: tuple[str, str, str, str, str],
        who: tuple[str, str],
        targets: list[str],
    ) -> bytes:
        """The same order but for BINDING, SINCE and REVISION goes on where it was."""
        after, needed, binding, since, revision = order
        has_ended = self._beats is not None and self._beats.standbys.has_ended
        if has_ended and binding == "1":
            return b"ok"  # the last word stands until nobody may take over
        same = " ".join((after, needed, *who, *targets))
        if self._beats is None or self._beats.order != same or has_ended:
            try:
                silence, heard_at = float(after), float(since)
                if not (0 < silence < FARTHEST and 0 < int(needed) <= len(targets)):
                    raise ValueError
                standbys = Standbys(len(targets), int(needed), silence, heard_at)
                beats = Beats(who, targets, standbys, same)
            except ValueError:
                return b"error beats AFTER NEEDED BINDING SINCE REVISION KEY NAME HOST/PORT"
            except OSError as error:
                return f"error {error.strerror}".encode()
            if self._beats is not None:
                beats.remember(self._beats)
            self._be_silent()
            self._beats = beats
        self._is_bound = binding == "1"
        self._beats.revision = revision
        return b"ok"

    def _say_the_last_word(self) -> None:
        if self._beats is not None and self._is_bound:
            self._beats.say_the_last_word()

    def _be_silent(self) -> None:
        if self._beats is not None:
            self._beats.close()
        self._beats, self._is_bound = None, False
        if self._deadline is not None:
            self._alarm.set(max(self._deadline, 0.001))

    def has_nothing_to_fence(self, patience: float) -> bool:
        """Whether no server was there for so long, now that nobody gives orders."""
        if not self.is_armed and not self._is_bound:
            return True
        if self._find() or self._is_any_server_there():
            self._vacant_since = None
            return not self.is_armed
        if self._vacant_since is None:
            self._vacant_since = now()
        if self._is_bound and now() < self._vacant_since + GONE_FOR:
            return False
        self._say_the_last_word()
        return not self.is_armed or now() >= self._vacant_since + patience

    def _is_any_server_there(self) -> bool:
        """One that has written no pid file yet, or a backend without its postmaster."""
        for name in os.listdir("/proc"):
            if not name.isdigit():
                continue
            if "postgres" not in os.path.basename(_link(int(name), "exe")):
                continue
            if _link(int(name), "cwd") == self._directory:
                return True
            if self._given_as in _arguments(int(name)):
                return True
        return False

    def _arm(self, deadline: str, end: str, pid: str) -> bytes:
        try:
            instants, told = (float(deadline), float(end)), int(pid)
            if not -FARTHEST < instants[0] < FARTHEST:
                raise ValueError  # NaN, too
        except ValueError:
            return b"error arm DEADLINE END PID"
        # Armed first: whatever the search meets, the deadline stands.
        self._deadline, self._end = instants
        self._ordered_at = now()
        self._vacant_since = None
        self._alarm.set(max(instants[0], 0.001))
        # Held open while PostgreSQL certainly is the one that we know: at the
        # deadline nobody else can be hit.
        self._find(told)
        return b"ok"

    def _disarm(self) -> None:
        self._deadline = None
        self._alarm.set(0)

    def _find(self, told: int = 0, started_by: float | None = None) -> bool:
        """Whether a postmaster runs that is ours to fence, and we hold it."""
        known = self._postmaster
        if known is not None and known.has_ended():
            known.close()
            known = self._postmaster = None
        if known is None or told not in (0, known.pid):
            found = self._recognise(told, None)
            if found is None and known is None:
                found = self._recognise(*self._in_pid_file())
            if found is not None and known is not None:
                known.close()
            self._postmaster = known = found or known
        if known is None:
            return False
        # Whoever starts it later, when no daemon renews, knows what he does.
        return started_by is None or known.started_at <= started_by

    def _in_pid_file(self) -> tuple[int, float | None]:
        """Pid, 0 if there is none, and when it says that it began (wall clock)."""
        try:
            with open(os.path.join(self._directory, "postmaster.pid")) as file:
                lines = file.read().split("\n")
            # That of a single-user server is negative: it has no clients.
            return int(lines[0]), float(lines[2])
        except (OSError, ValueError, IndexError):
            return 0, None

    def _recognise(self, pid: int, written: float | None) -> Target | None:
        """A server works in its data directory all its life, and is called postgres or
        began when its file says so; anybody else has a recycled pid."""
        if pid <= 0:
            return None
        try:
            target = Target(pid)
        except (OSError, ValueError):
            return None
        began = time.time() - (now() - target.started_at)
        is_named = "postgres" in os.path.basename(target.executable)
        is_dated = written is not None and abs(began - written) <= START_TOLERANCE
        if target.directory == self._directory and (is_named or is_dated):
            return target
        target.close()
        return None

    def _fence(self, deadline: float) -> None:
        postmaster = self._postmaster
        assert postmaster is not None
        self._disarm()
        began_at = now()
        family: list[Target] = []
        # A lease that has ended leaves no time for politeness.
        patience = min(QUIT_PATIENCE, (self._end - began_at) / 2)
        if patience > 0:
            postmaster.send(signal.SIGQUIT)
        # It ends after its children, so that nothing is left then.
        if patience <= 0 or not postmaster.has_ended(patience):
            family = _kill_family(postmaster)
        left = self._sweep(postmaster, family, now())
        if not left:
            self._say_the_last_word()
        self._write_down(postmaster.pid, deadline, began_at, left)
        for target in (postmaster, *family):
            target.close()
        self._postmaster = None

    def _sweep(self, postmaster: Target, family: list[Target], killed_at: float) -> int:
        """Kill what is left; how many processes do not end (state D)."""
        while True:
            for target in self._servers(postmaster.executable, killed_at):
                target.send(signal.SIGKILL)
                if target.pid in [member.pid for member in family]:
                    target.close()
                else:
                    family.append(target)
            left = [one for one in (postmaster, *family) if not one.has_ended()]
            if not left or now() > killed_at + SWEEP_FOR:
                return len(left)
            left[0].has_ended(LOOK_AGAIN)

    def _servers(self, executable: str, killed_at: float) -> Iterator[Target]:
        """Server processes in our data directory that run, and are not of a server
        that was started since."""
        for name in os.listdir("/proc"):
            if not name.isdigit() or _link(int(name), "cwd") != self._directory:
                continue
            try:
                target = Target(int(name))
            except (OSError, ValueError):
                continue
            if (
                target.directory == self._directory
                and target.executable == executable != ""
                and target.started_at <= killed_at
                and not target.has_ended()
            ):
                yield target
            else:
                target.close()

    def _write_down(
        self, pid: int, deadline: float, began_at: float, left: int
    ) -> None:
        """One line of JSON; of the many programs that could help none is imported."""
        wall = time.time() - (now() - began_at)
        line = (
            f'{{"pid": {pid}, "deadline": {deadline!r}, "at": {began_at!r}, '
            f'"late_by": {began_at - deadline!r}, "took": {now() - began_at!r}, '
            f'"left": {left}, "wall": {wall!r}}}\n'
        )
        try:
            fd = os.open(self._record, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
            os.write(fd, line.encode())
            os.close(fd)
        except OSError:
            pass  # the fencing counts, its record is a courtesy


def _stat(pid: int) -> tuple[int, float]:
    """Parent, and when it began on our clock."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        fields = file.read().rpartition(b")")[2].split()
    return int(fields[1]), int(fields[19]) / TICKS


def _link(pid: int, name: str) -> str:
    """Where it works, or what it runs; empty: not ours to know."""
    try:
        return os.readlink(f"/proc/{pid}/{name}")
    except OSError:
        return ""


def _arguments(pid: int) -> list[str]:
    """With which it was started; none: it has ended."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return os.fsdecode(file.read()).split("\0")
    except OSError:
        return []


def _kill_family(postmaster: Target) -> list[Target]:
    """Kill it and all its descendants, the writers first; each is held."""
    # Stopped it forks no more, and its children remain its children.
    postmaster.send(signal.SIGSTOP)
    family = []
    for target in _descendants(postmaster):
        target.send(signal.SIGKILL)
        family.append(target)
    postmaster.send(signal.SIGKILL)
    return family


def _descendants(parent: Target) -> Iterator[Target]:
    """Its children, each after its own."""
    for child in _children(parent):
        yield from _descendants(child)
        yield child


def _children(parent: Target) -> Iterator[Target]:
    try:
        with open(f"/proc/{parent.pid}/task/{parent.pid}/children") as file:
            names = file.read().split()
    except OSError:
        return  # a kernel without it: the sweep finds the servers
    for name in names:
        try:
            child = Target(int(name))
        except (OSError, ValueError):
            continue
        if child.parent == parent.pid and not parent.has_ended():
            yield child
        else:
            child.close()


def harden() -> str:
    """Neither swap, nor a busy host, nor the OOM killer shall hold us up, where that
    is allowed; what we got, as words for the daemon."""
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
        pass  # then it is that of the daemon
    with open("/proc/self/oom_score_adj") as file:
        oom = int(file.read())
    return f"{os.getpid()} {'locked' if locked else 'unlocked'} {schedule} {oom}"


def listen(address: str) -> socket.socket:
    """In the abstract namespace: no file is left behind by a killed guard."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind("\0" + address)
    listener.listen(4)
    return listener


def _is_ours(connection: socket.socket) -> bool:
    """Only our own user, and root, may give orders."""
    packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    _, uid, _ = struct.unpack("iII", packed)
    return uid in (os.geteuid(), 0)


def serve(listener: socket.socket, guard: Guard) -> None:
    """Obey the last that connected, until nobody is left and nothing is to fence."""
    connection: socket.socket | None = None
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    poll.register(guard.alarm_fd, select.POLLIN)
    alone_since: float | None = now()
    had_master = False
    beating: Beats | None = None
    watched: list[int] = []
    while alone_since is None or not _may_go(guard, had_master, alone_since):
        # What was ordered in time counts, though we come to it late: the deadlines
        # are instants, so an order cannot be worth more than when it was given.
        pause = None if connection else LOOK_AGAIN
        if beating is not None:
            pause = min(LOOK_AGAIN if connection else GONE_FOR, beating.due_in)
        for fd, _ in poll.poll(None if pause is None else pause * 1000):
            if fd == listener.fileno():
                newer = _accept(listener)
                if newer is None:
                    continue
                if connection is not None:
                    poll.unregister(connection)
                    connection.close()
                connection, had_master, alone_since = newer, True, None
                poll.register(connection, select.POLLIN)
            elif connection is None or fd != connection.fileno():
                continue  # the alarm, or somebody who has been replaced
            elif not _serve_one(connection, guard):
                poll.unregister(connection)
                connection.close()
                connection, alone_since = None, now()
        if guard.beats is not beating:
            for fd in watched:
                poll.unregister(fd)
            beating = guard.beats
            watched = [one.fileno() for one in beating.sockets] if beating else []
            for fd in watched:
                poll.register(fd, select.POLLIN)
        if beating is not None:
            beating.go_on(silent=guard.is_too_late)
        guard.look()


def _may_go(guard: Guard, had_master: bool, alone_since: float) -> bool:
    """Whether nobody needs us, who are alone."""
    if not had_master:
        return asked_to_end or now() > alone_since + MASTER_WITHIN
    return guard.has_nothing_to_fence(0.0 if asked_to_end else VACANT_FOR)


def _accept(listener: socket.socket) -> socket.socket | None:
    try:
        newer, _ = listener.accept()
    except OSError:
        return None
    if _is_ours(newer):
        return newer
    newer.close()
    return None


def _serve_one(connection: socket.socket, guard: Guard) -> bool:
    """Whether somebody is still there."""
    try:
        packet = connection.recv(PACKET)
        if packet:
            connection.send(guard.obey(packet), socket.MSG_DONTWAIT)
        return bool(packet)
    except BlockingIOError:
        return True  # whoever does not listen to the answer has none
    except OSError:
        return False


def _be_asked_to_end(number: int, frame: object) -> None:
    global asked_to_end
    asked_to_end = True


def main(protocol: str, address: str, data_directory: str, record: str) -> None:
    for number in (signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, _be_asked_to_end)
    if protocol != PROTOCOL:
        os.write(1, b"error the installed program is another version; restart\n")
        return
    try:
        listener = listen(address)
        guard = Guard(data_directory, record)
    except OSError as error:
        os.write(1, f"error {error.strerror}\n".encode())
        return
    if os.fork():
        # Whoever started us waits for this end; the guard is nobody's child.
        os._exit(0)
    # Locks of memory are not inherited by a fork: only now.
    os.write(1, f"ready {harden()}\n".encode())
    os.close(1)
    serve(listener, guard)


if __name__ == "__main__":
    main(*sys.argv[1:5])
