"""The host: what its kernel tells when something did not run, or had no room.

A daemon that was absent cannot see what happened meanwhile; the kernel kept account.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import Bytes, LogLine, MemberName, Observation, Seconds, Value

SKEW: Seconds = 1.0
"""A difference of clocks that people should hear of; also how much it must change to be told
again.  Hosts that ask NTP differ by milliseconds."""


class KernelAccount(Value):
    """What the kernel counted between two moments; None: it does not tell here."""

    ran: Seconds
    """CPU time that all threads of the daemon used since it was last seen to run."""

    over: Seconds
    """What follows is read every few seconds: it was counted from that long ago, time
    of suspend not counted."""

    cpus: int
    """Of the host."""

    waited: Seconds | None = None
    """How long the thread that watches was ready and had no CPU."""

    another_waited: Seconds | None = None
    """The longest that any other of its threads did: perhaps the one that had the
    interpreter, for which all the others wait."""

    blocked_on_io: Seconds | None = None
    """How long it waited for disks, where the kernel keeps delay accounts."""

    major_faults: int | None = None
    """Pages of the daemon that had to be read from disk."""

    stolen: Seconds | None = None
    """CPU time that the hypervisor gave to others, over all CPUs."""

    throttled: Seconds | None = None
    """For which the cgroup was held back by its CPU quota, over all CPUs."""

    frozen: Seconds | None = None
    """For which the cgroup was frozen, as that of a paused container is."""

    cpu_pressure: Seconds | None = None
    """For which some task of the host waited for a CPU (PSI, `some`)."""

    memory_pressure: Seconds | None = None
    """For which all tasks of the host waited for memory (PSI, `full`)."""

    io_pressure: Seconds | None = None
    """For which all tasks of the host waited for disks (PSI, `full`)."""

    @property
    def text(self) -> str:
        """`ran 0.0 s, waited 30.9 s for a CPU, ...`, as far as it is known."""
        told = (
            (self.ran, "ran {:.1f} s"),
            (self.waited, "waited {:.1f} s for a CPU"),
            (self.blocked_on_io, "waited {:.1f} s for a disk"),
            (self.major_faults, "read {:.0f} pages of its own from disk"),
            (self.throttled, "held back {:.1f} s by its CPU quota"),
            (self.frozen, "frozen {:.1f} s"),
            (self.stolen, "hypervisor took {:.1f} s"),
            (self.memory_pressure, "the host waited {:.1f} s for memory"),
            (self.io_pressure, "{:.1f} s for disks"),
        )
        return ", ".join(text.format(one) for one, text in told if one is not None)


class MailboxAge(Value):
    """What waits in a mailbox."""

    actor: str
    waiting: int
    oldest: Seconds
    """How long the message that is handled, or comes next, has been waiting."""


class StallNoticed(Observation):
    """The daemon did not run for a while, says a thread that does nothing but sleep
    a little and look at the clock."""

    kind: Literal["stall_noticed"] = "stall_noticed"
    told_as: ClassVar[str] = "the daemon had not run for {missing} s"
    missing: Seconds
    """How much longer than it should the thread slept, suspend included."""

    suspended: Seconds
    """Of these, how long the machine was suspended (BOOTTIME against MONOTONIC)."""

    wall_step: Seconds
    """By how much the wall clock moved against the others; negative: back."""

    continued: bool
    """Whether SIGCONT came meanwhile: a signal had stopped the daemon."""

    account: KernelAccount
    mailboxes: tuple[MailboxAge, ...]
    """Of the actors that have something to hear."""

    def logged(self) -> Iterable[LogLine]:
        beside = []
        if self.suspended:
            beside.append(f"suspended {self.suspended:.1f} s")
        if self.continued:
            beside.append("stopped by a signal")
        if abs(self.wall_step) > SKEW:
            beside.append(f"the wall clock moved by {self.wall_step:+.1f} s")
        known = "; ".join((*beside, self.account.text))
        yield LogLine(
            "warning",
            f"The daemon did not run for {self.missing:.1f} s ({known}). See who stops it, "
            "its limits of CPU and memory, and the load of the host; `regnal explain` tells "
            "what came of it.",
        )


class ClockStepped(Observation):
    """The wall clock was set while the daemon ran; that NTP lets it run a little
    faster or slower is no step.  (For one during a stall see `StallNoticed`.)"""

    kind: Literal["clock_stepped"] = "clock_stepped"
    told_as: ClassVar[str] = "the wall clock was set by {step} s"
    step: Seconds
    """Negative: back."""

    def logged(self) -> Iterable[LogLine]:
        way = "forward" if self.step > 0 else "back"
        yield LogLine(
            "warning",
            f"The wall clock was set {way} by {abs(self.step):.1f} s; see who did, and "
            "that NTP runs.",
        )


class ClockSkewSeen(Observation):
    """Another member's wall clock differs from ours, as its stamps show; told when it
    first does by more than a second, and when that changes by more than one."""

    kind: Literal["clock_skew_seen"] = "clock_skew_seen"
    told_as: ClassVar[str] = "the wall clock of {member} is {ahead} s ahead"
    member: MemberName
    ahead: Seconds
    """At least so much, since a stamp is older than the moment it is seen; negative:
    behind.  Who cannot know how old a stamp is never says behind."""

    def logged(self) -> Iterable[LogLine]:
        clock = f"The wall clock of {self.member}"
        if abs(self.ahead) <= SKEW:
            yield LogLine("info", f"{clock} agrees with ours again.")
            return
        way = "ahead of" if self.ahead > 0 else "behind"
        yield LogLine(
            "warning",
            f"{clock} is at least {abs(self.ahead):.1f} s {way} ours; see that NTP runs "
            "on both hosts.",
        )


class ActorsLate(Observation):
    """The daemon runs, but its actors do not get through their mailbox.  Told once, and
    again when it is twice as late."""

    kind: Literal["actors_late"] = "actors_late"
    mailboxes: tuple[MailboxAge, ...]
    """Of the late ones."""

    account: KernelAccount
    """Since they were last in time."""

    def logged(self) -> Iterable[LogLine]:
        late = ", ".join(
            f"{box.actor} has {box.waiting}, the oldest for {box.oldest:.1f} s"
            for box in self.mailboxes
        )
        yield LogLine(
            "warning",
            f"Messages wait too long: {late}; {self.account.text}. See whether the "
            "machine, or the disk of the journal, is overloaded.",
        )


class DiskRoom(Value):
    """A file system, as statvfs(3) shows it to the daemon's user."""

    path: str
    free: Bytes
    size: Bytes
    free_files: int | None
    """How many files more it can have; None: as many as there is room for."""

    @property
    def is_full(self) -> bool:
        """Whether PostgreSQL cannot count on room there for what it writes next."""
        is_short_of_files = self.free_files is not None and self.free_files < 1
        is_short = self.free < LEAST_FREE or self.free < LEAST_SHARE * self.size
        return is_short or is_short_of_files


LEAST_FREE: Bytes = 16 * 1024 * 1024
"""A file system with less room cannot take the next segment of WAL."""

LEAST_SHARE = 0.002
