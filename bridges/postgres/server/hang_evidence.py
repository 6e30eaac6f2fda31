"""Measure how long a server that does not answer has been provably blocked.

An unanswered probe proves nothing: the server might be overloaded, authentication might be
slow, or a table lock might block only the probe.  The evidence of a hang comes from the
kernel, and needs no connection.  It is one of the following:

- The postmaster is stopped or blocked, and does not run at all.
- The backends that serve the probe are stopped or blocked in the same way.
- They wait for a lightweight lock, while another process is stopped or blocked, or while
  no process is doing any work.
- A write to the WAL disk does not return, and a server process is blocked on a disk.

A process that waits for a CPU is never blocked, nor is one that waits for a saturated disk
that still completes writes.  A process that cannot be inspected provides no evidence.
"""

import re
from collections.abc import Collection, Iterable, Mapping

from regnal.bridges.postgres.process.process_waits import ProcessWait, Wait, read_wait
from regnal.bridges.postgres.process.processes import (
    child_pids,
    children_of,
    inspect_process,
)
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

BLOCKED: tuple[Wait, ...] = ("stopped", "disk", "output")
WORKING: tuple[Wait, ...] = ("cpu", "disk")

LOGIN_TITLE = re.compile(
    r"^(?!postgres: )"  # just forked: it still has the postmaster's title
    r"|(\[local\]|\(\d+\))( (initializing|authentication|startup))?( waiting)?$"
)

WAITING_LOGIN = re.compile(r"(\[local\]|\(\d+\)) (authentication|startup) waiting\s*$")
"""Process title of a backend that waits for a lock before its session has started."""


@frozen
class ServerSample:
    """The processes of a server at one moment."""

    postmaster: int
    processes: Mapping[int, ProcessWait]
    awaited: tuple[int, ...]
    """The backends that the probe is waiting for; empty if they are not known."""


def sample_server(
    postmaster: int, backends: Iterable[int], *, logins_since: int | None
) -> ServerSample:
    """Sample what the server's processes are waiting for. `backends` are the PIDs that
    have not answered a statement of the health probe.

    The backend of a connection attempt is not known, so the logins that started with or
    after the probe (`logins_since`, in ticks; None if it is not connecting) stand for
    it. The process title alone does not identify a login: without
    `update_process_title`, every session keeps that title.
    """
    children = tuple(child_pids(postmaster))
    waits = {pid: read_wait(pid) for pid in (postmaster, *children)}
    awaited = tuple(pid for pid in backends if pid in children)
    if logins_since is not None:
        logins = tuple(pid for pid in children if _is_logging_in(pid, logins_since))
        awaited = (*awaited, *logins) if logins else ()
    return ServerSample(
        postmaster=postmaster,
        processes={pid: wait for pid, wait in waits.items() if wait is not None},
        awaited=awaited,
    )


def has_waiting_login(postmaster: int) -> bool:
    return any(
        WAITING_LOGIN.search(one.command_line) for one in children_of(postmaster)
    )


def _is_logging_in(pid: int, since: int) -> bool:
    process = inspect_process(pid)
    if process is None or process.is_zombie or process.started_ticks < since:
        return False
    return LOGIN_TITLE.search(process.command_line) is not None


class HangEvidence:
    """Accumulates the samples taken while one probe is unanswered."""

    def __init__(self) -> None:
        self._sample: ServerSample | None = None
        self._waits: dict[int, tuple[Wait, Seconds]] = {}
        """What each process waits for, and how long it has done so without progress."""

        self._idle_for: Seconds = 0.0
        """Time since any server process was last seen working in two consecutive
        samples.
        """

    def add(
        self, sample: ServerSample, elapsed: Seconds, *, disk_is_saturated: bool
    ) -> None:
        """Record a sample, which stands for the `elapsed` seconds before it."""
        previous = (self._sample or sample).processes
        waits: dict[int, tuple[Wait, Seconds]] = {}
        self._idle_for += elapsed
        for pid, current in sample.processes.items():
            before = previous.get(pid)
            if before is None:
                continue  # started since the previous sample
            if current.wait == "lock":
                # Signals and timers wake a process that still does not get its lock.
                is_stuck = before.wait == "lock"
            elif current.wait == "disk" and disk_is_saturated:
                is_stuck = False
            else:
                is_stuck = current.wait in BLOCKED and current == before
            so_far = self._waits[pid][1] if pid in self._waits else 0.0
            waits[pid] = (current.wait, so_far + elapsed if is_stuck else 0.0)
            if not is_stuck and current.wait in WORKING and before.wait in WORKING:
                self._idle_for = 0.0
        self._sample, self._waits = sample, waits

    @property
    def postmaster_blocked_for(self) -> Seconds:
        """How long the server has been unable to accept connections."""
        if self._sample is None:
            return 0.0
        postmaster = (self._sample.postmaster,)
        return max(self._blocked_for(postmaster), self._longest(postmaster, "lock"))

    def backends_blocked_for(self, disk_pending_for: Seconds) -> Seconds:
        """How long the probe has been held up by something other than the postmaster.

        `disk_pending_for` is how long the test write to the WAL disk has been pending.
        """
        by_disk = min(disk_pending_for, self._longest(self._waits, "disk"))
        sampled = self._sample.awaited if self._sample is not None else ()
        awaited = [pid for pid in sampled if pid in self._waits]
        if any(self._waits[pid][0] not in (*BLOCKED, "lock") for pid in awaited):
            return by_disk
        lock_holder = max(self._blocked_for(self._waits), self._idle_for)
        by_lock = min(self._longest(awaited, "lock"), lock_holder)
        return max(by_disk, by_lock, self._blocked_for(awaited))

    def _blocked_for(self, pids: Collection[int]) -> Seconds:
        # An uninterruptible sleep can also be a wait for a kernel lock whose holder is
        # waiting for a CPU.  It therefore counts only while no process is working.
        on_disk = min(self._longest(pids, "disk"), self._idle_for)
        return max(
            on_disk, self._longest(pids, "stopped"), self._longest(pids, "output")
        )

    def _longest(self, pids: Collection[int], kind: Wait) -> Seconds:
        found = (self._waits[pid] for pid in pids if pid in self._waits)
        return max((seconds for wait, seconds in found if wait == kind), default=0.0)
