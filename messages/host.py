"""Messages about the host: daemon stalls, clock changes and free disk space.

A stalled daemon cannot observe the cause of its stall, so it reads the kernel's
counters afterward.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import Bytes, LogLine, MemberName, Observation, Seconds, Value

MIN_REPORTED_SKEW: Seconds = 1.0
"""The smallest clock skew that is reported, and the change after which it is reported
again. Hosts that use NTP differ by milliseconds.
"""


class KernelCounters(Value):
    """The increase of the kernel's counters over an interval. A field is None if this
    host does not provide the counter.
    """

    ran: Seconds
    """CPU time used by all the daemon's threads since the daemon was last seen running."""

    over: Seconds
    """Length of the interval that the following fields cover, excluding system suspend.
    Their counters are sampled every few seconds.
    """

    cpus: int
    """Number of CPUs on the host."""

    waited: Seconds | None = None
    """Time for which the stall detector thread was runnable but had no CPU."""

    another_waited: Seconds | None = None
    """The longest CPU wait of any other daemon thread. That thread may have held the
    GIL and thereby blocked all the others.
    """

    blocked_on_io: Seconds | None = None
    """Time spent waiting for disk I/O, if the kernel has delay accounting enabled."""

    major_faults: int | None = None
    """Number of the daemon's memory pages that had to be read from disk."""

    stolen: Seconds | None = None
    """CPU time that the hypervisor gave to other guests, summed over all CPUs."""

    throttled: Seconds | None = None
    """Time for which the cgroup was throttled by its CPU quota, summed over all CPUs."""

    frozen: Seconds | None = None
    """Time for which the cgroup was frozen, for example in a paused container."""

    cpu_pressure: Seconds | None = None
    """Time for which at least one task on the host waited for a CPU (PSI `some`)."""

    memory_pressure: Seconds | None = None
    """Time for which all tasks on the host waited for memory (PSI `full`)."""

    io_pressure: Seconds | None = None
    """Time for which all tasks on the host waited for disk I/O (PSI `full`)."""

    @property
    def text(self) -> str:
        """Return the available counters as text: `ran 0.0 s, waited 30.9 s for a CPU,
        ...`.
        """
        counters = (
            (self.ran, "ran {:.1f} s"),
            (self.waited, "waited {:.1f} s for a CPU"),
            (self.blocked_on_io, "waited {:.1f} s for a disk"),
            (self.major_faults, "had {:.0f} major page faults"),
            (self.throttled, "throttled {:.1f} s by its CPU quota"),
            (self.frozen, "frozen {:.1f} s"),
            (self.stolen, "lost {:.1f} s to the hypervisor"),
            (self.memory_pressure, "the host waited {:.1f} s for memory"),
            (self.io_pressure, "the host waited {:.1f} s for disk I/O"),
        )
        return ", ".join(text.format(one) for one, text in counters if one is not None)


class MailboxAge(Value):
    """The backlog of a mailbox."""

    actor: str
    waiting: int
    oldest: Seconds
    """Time for which the current or next message has been waiting."""


STALL_RESOLUTION: Seconds = 0.5
"""Time by which a stall may have begun earlier than `StallNoticed.missing` implies."""


class StallNoticed(Observation):
    """The daemon did not run for a while. A dedicated thread detects this by sleeping
    briefly and checking the clock.
    """

    kind: Literal["stall_noticed"] = "stall_noticed"
    report_template: ClassVar[str] = "the daemon did not run for {missing} s"
    missing: Seconds
    """Time by which the thread overslept, including system suspend."""

    suspended: Seconds
    """The part of `missing` for which the host was suspended (CLOCK_BOOTTIME minus
    CLOCK_MONOTONIC).
    """

    wall_step: Seconds
    """Step of the wall clock relative to the monotonic clocks. A negative step is
    backward.
    """

    continued: bool
    """True if the daemon received SIGCONT, which indicates that a signal had stopped
    it.
    """

    account: KernelCounters
    mailboxes: tuple[MailboxAge, ...]
    """The backlog of each mailbox that is not empty."""

    def log_lines(self) -> Iterable[LogLine]:
        details = []
        if self.suspended:
            details.append(f"suspended {self.suspended:.1f} s")
        if self.continued:
            details.append("stopped by a signal")
        if abs(self.wall_step) > MIN_REPORTED_SKEW:
            details.append(f"the wall clock moved by {self.wall_step:+.1f} s")
        summary = "; ".join((*details, self.account.text))
        yield LogLine(
            "warning",
            (
                f"The daemon did not run for {self.missing:.1f} s ({summary}). Check whether it "
                "was suspended, its CPU and memory limits, and the load on the host; "
                "`regnal explain` shows the consequences."
            ),
        )


class ClockStepped(Observation):
    """The wall clock was stepped while the daemon was running. Gradual NTP adjustment
    is not a step, and `StallNoticed` reports a step during a stall.
    """

    kind: Literal["clock_stepped"] = "clock_stepped"
    report_template: ClassVar[str] = "the wall clock was stepped by {step} s"
    step: Seconds
    """Size of the step. A negative step is backward."""

    def log_lines(self) -> Iterable[LogLine]:
        direction = "forward" if self.step > 0 else "back"
        yield LogLine(
            "warning",
            (
                f"The wall clock was set {direction} by {abs(self.step):.1f} s; check what "
                "changed it, and that NTP is running."
            ),
        )


class ClockSkewSeen(Observation):
    """Another member's timestamps show that its wall clock differs from the local one.
    Emitted when the skew first exceeds one second, and whenever it changes by more than
    one second.
    """

    kind: Literal["clock_skew_seen"] = "clock_skew_seen"
    report_template: ClassVar[str] = "the wall clock of {member} is {ahead} s ahead"
    member: MemberName
    ahead: Seconds
    """Lower bound of the time by which the other clock is ahead, since a timestamp ages
    in transit. A negative value means behind, and is reported only if the timestamp's
    age is known.
    """

    def log_lines(self) -> Iterable[LogLine]:
        clock = f"The wall clock of {self.member}"
        if abs(self.ahead) <= MIN_REPORTED_SKEW:
            yield LogLine("info", f"{clock} agrees with the local clock again.")
            return
        direction = "ahead of" if self.ahead > 0 else "behind"
        yield LogLine(
            "warning",
            (
                f"{clock} is at least {abs(self.ahead):.1f} s {direction} the local clock; "
                "check that NTP is running on both hosts."
            ),
        )


class ActorsLate(Observation):
    """The daemon is running, but messages wait too long in the mailbox. Emitted once,
    and again each time the delay doubles.
    """

    kind: Literal["actors_late"] = "actors_late"
    mailboxes: tuple[MailboxAge, ...]
    """The backlog of each delayed mailbox."""

    account: KernelCounters
    """The kernel's counters since the mailboxes were last on time."""

    def log_lines(self) -> Iterable[LogLine]:
        late = ", ".join(
            f"{box.actor} has {box.waiting} queued, the oldest for {box.oldest:.1f} s"
            for box in self.mailboxes
        )
        yield LogLine(
            "warning",
            (
                f"Message processing is delayed: {late}; {self.account.text}. Check "
                "whether the host or the journal's disk is overloaded."
            ),
        )


class DiskSpace(Value):
    """Free space in a file system, as statvfs(3) reports it to the daemon's user."""

    path: str
    free: Bytes
    size: Bytes
    free_files: int | None
    """Number of free inodes, or None if the file system has no fixed limit."""

    @property
    def is_full(self) -> bool:
        """Return True if the file system has too little space or too few inodes for
        PostgreSQL.
        """
        is_short_of_files = (
            self.free_files is not None and self.free_files < MIN_FREE_FILES
        )
        is_short = (
            self.free < MIN_FREE_BYTES or self.free < MIN_FREE_FRACTION * self.size
        )
        return is_short or is_short_of_files


MIN_FREE_BYTES: Bytes = 16 * 1024 * 1024
"""Free space below which a file system cannot hold another WAL segment."""

MIN_FREE_FILES = 10
"""Free inodes below which a file system is full. A server that has failed for lack of inodes
frees a few when it exits, such as that of postmaster.pid.
"""

MIN_FREE_FRACTION = 0.002
