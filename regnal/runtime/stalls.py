"""The stall detector, a thread that repeatedly sleeps briefly and checks the clock.

If the thread oversleeps, the daemon was not running: it was stopped, starved of
resources or suspended. The detector reports this with the kernel's counters for that
period, and makes no decisions. It also reports wall clock steps and mailbox backlogs.
"""

import logging
import os
import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from regnal.bridges.host.kernel_stats import KernelSample, KernelSampler
from regnal.bridges.interface import Emitter
from regnal.messages.base import Command, Instant, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.frozen import frozen
from regnal.messages.host import (
    STALL_RESOLUTION,
    ActorsLate,
    ClockStepped,
    MailboxAge,
    StallNoticed,
)

SLEEP_INTERVAL: Seconds = STALL_RESOLUTION
"""The sleep interval. Each cycle costs 80 to 250 microseconds of CPU time, mostly for
waking up.
"""

STALL_THRESHOLD: Seconds = 0.75
"""Oversleep that is reported as a stall, so that every stall of 1.25 s is detected. A
merely busy host is late by tenths of a second.
"""

STEP_THRESHOLD: Seconds = 0.5
MAXIMUM_SLEW = 0.1
"""A wall clock change is a step if it exceeds both the step threshold and this fraction
of the elapsed time. NTP slewing is at most one twelfth (chrony), and usually far less.
"""

COUNTER_INTERVAL: Seconds = 5.0
"""Interval between readings of the kernel's counters. It limits how much earlier
activity a stall report includes, at a higher cost than a sleep cycle.
"""

CHECK_INTERVAL: Seconds = 1.0
"""Interval between checks of the mailboxes."""

LATE_THRESHOLD: Seconds = 2.0
"""Time in a mailbox after which a message is late. An actor needs milliseconds, and
waits at most half a second for the disk.
"""

SIGNAL_GRACE: Seconds = 0.02
"""Time to wait after a stall for the delivery of the signal that ended it."""

SIGNAL_PIPE_SIZE = 65536
"""Capacity of the signal pipe in bytes."""

logger = logging.getLogger(__name__)

Mailboxes: TypeAlias = Callable[[], tuple[MailboxAge, ...]]
"""A function that returns the backlog of each mailbox that is not empty."""

OnCheck: TypeAlias = Callable[[Seconds], None]
"""A callback that receives, on each check, how long the oldest overdue message has
waited for the actors, or 0 if none is overdue. It must not block.
"""


@frozen
class StallClocks:
    """The host's three clocks, in seconds."""

    boot: Callable[[], float] = lambda: time.clock_gettime(time.CLOCK_BOOTTIME)
    monotonic: Callable[[], float] = time.monotonic
    """The monotonic clock, which stops during system suspend."""

    wall: Callable[[], float] = time.time


class ClockSample(NamedTuple):
    """A sample of the values that are cheap enough to read after every sleep."""

    boot: Seconds
    monotonic: Seconds
    wall: Seconds
    cpu_time: Seconds
    """CPU time that the daemon has used."""


def oversleep(before: ClockSample, now: ClockSample) -> Seconds:
    """Return the time between two samples in excess of the sleep interval, including
    system suspend.
    """
    return now.boot - before.boot - SLEEP_INTERVAL


def suspended_time(before: ClockSample, now: ClockSample) -> Seconds:
    elapsed = now.boot - before.boot
    return max(0.0, elapsed - (now.monotonic - before.monotonic))


def wall_step(before: ClockSample, now: ClockSample) -> Seconds:
    """Return the change of the wall clock relative to the boot clock between two
    samples.
    """
    return (now.wall - before.wall) - (now.boot - before.boot)


def is_step(before: ClockSample, now: ClockSample) -> bool:
    """Return True if the wall clock was stepped, rather than slewed, between two
    samples.
    """
    elapsed = now.boot - before.boot
    return abs(wall_step(before, now)) > max(STEP_THRESHOLD, MAXIMUM_SLEW * elapsed)


@dataclass(slots=True)
class Baseline:
    """The earlier samples with which the next one is compared."""

    sample: ClockSample
    reading: KernelSample
    last_on_time: ClockSample
    """The last sample at which no mailbox was late."""

    checked_at: Instant
    """Time of the last mailbox check."""


class ReportedDelays:
    """A record of the mailbox delays that have already been reported."""

    def __init__(self) -> None:
        self._reported: dict[str, Seconds] = {}

    def to_report(self, ages: tuple[MailboxAge, ...]) -> tuple[MailboxAge, ...]:
        """Return `ages`, the late mailboxes, if one is newly late or twice as late as
        last reported. Otherwise return an empty tuple.
        """
        self._reported = {age.actor: self._reported.get(age.actor, 0.0) for age in ages}
        if not any(age.oldest >= 2 * self._reported[age.actor] for age in ages):
            return ()
        self._reported = {age.actor: age.oldest for age in ages}
        return ages


class StallDetector:
    """The bridge that runs the stall detector thread (see `bridges.interface.Bridge`)."""

    name: PartName = "host"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        emitter: Emitter,
        mailboxes: Mailboxes,
        clocks: StallClocks | None = None,
        on_check: OnCheck = lambda oldest: None,
    ) -> None:
        self._on_check = on_check
        self._emitter = emitter
        self._mailboxes = mailboxes
        self._clocks = clocks or StallClocks()
        self._reported_delays = ReportedDelays()
        self._signals, self._signal_writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        """The wakeup pipe, which receives one byte for each handled signal. It is
        written immediately, whereas Python's handlers wait for the main thread.
        """

        self._stall_ended_at: Instant = 0.0
        """End of the last stall. Delays that the stall caused are not reported as a
        backlog.
        """

        # Waiting on a lock is cheaper than waiting on an Event.
        self._stopping = threading.Lock()
        self._stopping.acquire()
        self._started = threading.Event()
        self._thread = threading.Thread(
            target=self._run, name="stall-watch", daemon=True
        )

    def start(self) -> None:
        """Start the detector, and return once it is active. Call this in the main
        thread, which alone can install signal handlers.
        """
        signal.signal(signal.SIGCONT, lambda number, frame: None)
        signal.set_wakeup_fd(self._signal_writer, warn_on_full_buffer=False)
        self._thread.start()
        self._started.wait()

    def stop(self) -> None:
        self._stopping.release()
        self._thread.join()
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCONT, signal.SIG_DFL)
        os.close(self._signals)
        os.close(self._signal_writer)

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def _run(self) -> None:
        counters = KernelSampler()
        baseline = self._new_baseline(counters)
        self._started.set()
        while not self._stopping.acquire(timeout=SLEEP_INTERVAL):
            try:
                baseline = self._inspect(baseline, counters)
            except Exception:  # top level of the thread
                logger.exception("The stall detector failed; continuing.")
        counters.close()

    def _inspect(self, baseline: Baseline, counters: KernelSampler) -> Baseline:
        """Take a sample, report any stall, clock step or backlog, and return the next
        baseline.
        """
        now = self._take_sample()
        if oversleep(baseline.sample, now) > STALL_THRESHOLD:
            self._report_stall(baseline, now, counters)
            self._stall_ended_at = now.boot
            # Start a new baseline, so that the time spent on the report is not counted
            # as a stall.
            return self._new_baseline(counters)
        if is_step(baseline.sample, now):
            step = round(wall_step(baseline.sample, now), 3)
            self._emitter.emit(ClockStepped(step=step))
        baseline.sample = now
        if now.boot >= baseline.checked_at + CHECK_INTERVAL:
            self._check(baseline, counters)
        return baseline

    def _check(self, baseline: Baseline, counters: KernelSampler) -> None:
        """Report late mailboxes. While there are none, periodically refresh the kernel
        counter baseline.
        """
        now = baseline.sample
        baseline.checked_at = now.boot
        late = self._late_mailboxes(now)
        self._on_check(max((age.oldest for age in late), default=0.0))
        reportable = self._reported_delays.to_report(late)
        if reportable:
            cpu_time = now.cpu_time - baseline.last_on_time.cpu_time
            usage = counters.since(baseline.reading, cpu_time)
            self._emitter.emit(ActorsLate(mailboxes=reportable, account=usage))
            baseline.sample = self._take_sample()
        if late:
            return
        baseline.last_on_time = now
        if now.monotonic >= baseline.reading.at + COUNTER_INTERVAL:
            baseline.reading = counters.read()
            self._read_signals()  # discard signals that predate a stall

    def _new_baseline(self, counters: KernelSampler) -> Baseline:
        sample = self._take_sample()
        return Baseline(
            sample, counters.read(), last_on_time=sample, checked_at=sample.boot
        )

    def _report_stall(
        self, baseline: Baseline, now: ClockSample, counters: KernelSampler
    ) -> None:
        time.sleep(SIGNAL_GRACE)
        before, mailboxes = baseline.sample, self._mailboxes()
        account = counters.since(baseline.reading, now.cpu_time - before.cpu_time)
        continued = signal.SIGCONT in self._read_signals()
        # Those steps can take a starved daemon seconds, which belong to the stall.
        now = self._take_sample()
        account = account.model_copy(
            update={"ran": round(now.cpu_time - before.cpu_time, 6)}
        )
        self._emitter.emit(
            StallNoticed(
                missing=round(oversleep(before, now), 3),
                suspended=round(suspended_time(before, now), 3),
                wall_step=round(wall_step(before, now), 3),
                continued=continued,
                account=account,
                mailboxes=mailboxes,
            )
        )

    def _late_mailboxes(self, now: ClockSample) -> tuple[MailboxAge, ...]:
        if now.boot - self._stall_ended_at <= LATE_THRESHOLD:
            return ()
        return tuple(age for age in self._mailboxes() if age.oldest > LATE_THRESHOLD)

    def _take_sample(self) -> ClockSample:
        clocks = self._clocks
        return ClockSample(
            clocks.boot(), clocks.monotonic(), clocks.wall(), time.process_time()
        )

    def _read_signals(self) -> bytes:
        """Return the numbers of the signals received since the last call."""
        try:
            return os.read(self._signals, SIGNAL_PIPE_SIZE)
        except BlockingIOError:
            return b""
