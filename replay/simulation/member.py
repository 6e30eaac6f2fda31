"""A simulated member: the real deciders, and bridges to the simulated world."""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from regnal.actors.hearers import Hearers
from regnal.actors.incidents.decider import INCIDENTS
from regnal.actors.incidents.memory import Memory
from regnal.actors.member import Member, hear, started
from regnal.actors.step import Decider, Step
from regnal.journal.stamps import Clocks, Stamper, parse_hlc
from regnal.messages.base import Command, Instant, MemberName, Message, Seconds
from regnal.messages.daemon import ExitDaemon, ShutdownCompleted
from regnal.messages.envelope import Envelope
from regnal.messages.incidents import IncidentsRecalled
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from regnal.replay.simulation.host import Host
from regnal.replay.simulation.recording import Recorder
from regnal.replay.simulation.scheduler import Scheduler

HANDLING = 0.0002
"""Seconds until a message is heard; the same for all, so that order is kept."""


CATCHES_UP_WITHIN: Seconds = 1.0
"""A daemon that goes on has heard by then what it missed."""


@dataclass(frozen=True)
class Recorded:
    """A step of a simulated actor."""

    actor: str
    heard: Envelope[Message]
    step: Step[Any]


@dataclass
class Daemon:
    """One incarnation of a daemon: its actors and their states."""

    name: MemberName
    stamper: Stamper
    member: Member
    started_at: Instant
    alive: bool = True
    frozen: bool = False
    frozen_at: Instant = 0.0
    thawed_at: Instant = float("-inf")
    timers: dict[str, float] = field(default_factory=dict)
    backlog: list[Callable[[], None]] = field(default_factory=list)
    """What happened to a frozen daemon, for when it goes on."""

    mailbox: deque[Envelope[Message]] = field(default_factory=deque)
    waits_for_the_disk: bool = False
    """Whether orders do, which decide who writes; nothing is heard meanwhile."""

    def is_late(self, now: Instant) -> bool:
        """Whether it is stopped, or has not yet heard all that came meanwhile."""
        if self.frozen or now < self.thawed_at + CATCHES_UP_WITHIN:
            return True
        return any(due <= now for due in self.timers.values())


ORDERS = (Command, ShutdownCompleted)
"""What leaves the actors: the end of a shutdown is the process's business."""

Perform = Callable[[Daemon, Envelope[Command]], None]
AtMoment = Callable[[MemberName, Message], None]


class SimulatedMember:
    """A host: its daemon comes and goes."""

    def __init__(
        self,
        name: MemberName,
        scheduler: Scheduler,
        deciders: Sequence[Decider[Any]],
        perform: Perform,
        host: Host,
        at_moment: AtMoment,
        recorder: Recorder | None = None,
    ) -> None:
        """`at_moment` is told of every order before it leaves, and of what a bridge
        says before it is heard.  `recorder`: who writes the journal; None: nobody."""
        self.name = name
        self._host = host
        self._at_moment = at_moment
        self._recorder = recorder
        self._hearers = Hearers(deciders)
        self.daemon: Daemon | None = None
        self.steps: list[Recorded] = []
        self.exited: str | None = None
        self._scheduler = scheduler
        self._perform = perform
        self._incarnation = 0
        self._last: Daemon | None = None

    def recall(self) -> IncidentsRecalled:
        """What the journal of the incarnation before remembers of incidents."""
        state = self._last.member.states.get(INCIDENTS.name) if self._last else None
        memory = state.memory if state is not None else Memory()
        return IncidentsRecalled(
            incidents=memory.incidents,
            crashes=memory.crashes,
            reign=None,
            trouble=None,
        )

    def start(self) -> Daemon:
        """A new incarnation; says nothing by itself."""
        self._incarnation += 1
        clocks = Clocks(wall=self._host.wall, boot=lambda: self._scheduler.now)
        self.exited = None
        self.daemon = self._last = Daemon(
            name=self.name,
            stamper=Stamper(self.name, self._incarnation, clocks),
            member=started(self._hearers, self.name),
            started_at=self._scheduler.now,
        )
        if self._recorder is not None:
            self._recorder.begin(self.daemon.stamper, self._host.boot_id)
        return self.daemon

    @property
    def incarnation(self) -> int:
        return self._incarnation

    def observe_stamp(self, stamp: str) -> None:
        """Another member's hybrid clock was seen."""
        if self.daemon is not None:
            self.daemon.stamper.observe(parse_hlc(stamp))

    def kill(self, *, orderly: bool = False) -> None:
        """SIGKILL (or its own end): the daemon is gone, mailboxes and timers with it."""
        if self.daemon is not None:
            self.daemon.alive = False
            if self._recorder is not None:
                self._recorder.end(orderly=orderly)
        self.daemon = None

    def freeze(self) -> None:
        """SIGSTOP."""
        if self.daemon is not None and not self.daemon.frozen:
            self.daemon.frozen = True
            self.daemon.frozen_at = self._scheduler.now

    def frozen_for(self, now: Instant) -> Seconds:
        """0 if it is not frozen."""
        daemon = self.daemon
        return now - daemon.frozen_at if daemon and daemon.frozen else 0.0

    def thaw(self) -> None:
        """SIGCONT."""
        daemon = self.daemon
        if daemon is None or not daemon.frozen:
            return
        daemon.frozen = False
        daemon.thawed_at = self._scheduler.now
        backlog, daemon.backlog = daemon.backlog, []
        for event in backlog:
            event()

    def say(
        self,
        daemon: Daemon,
        part: str,
        message: Message,
        cause: Envelope[Message] | None = None,
    ) -> None:
        """A bridge says something to this incarnation."""
        if daemon.alive and not daemon.frozen:
            self._at_moment(self.name, message)
        if not daemon.alive:
            return
        if daemon.frozen:
            daemon.backlog.append(lambda: self.say(daemon, part, message, cause))
            return
        envelope = daemon.stamper.from_bridge(part, message, cause)
        if self._recorder is not None:
            self._recorder.message(envelope)
        self._deliver(daemon, envelope)

    def later(self, daemon: Daemon, delay: Seconds, event: Callable[[], None]) -> None:
        """A bridge of this incarnation does something: never if it is dead by then, when it
        goes on if it is frozen."""

        def when_it_runs() -> None:
            if daemon.frozen:
                daemon.backlog.append(when_it_runs)
            elif daemon.alive:
                event()

        self._scheduler.after(delay, when_it_runs)

    def _deliver(self, daemon: Daemon, envelope: Envelope[Message]) -> None:
        if self._hearers[type(envelope.message)]:
            daemon.mailbox.append(envelope)
            self.later(daemon, HANDLING, partial(self._hear, daemon))

    def _hear(self, daemon: Daemon) -> None:
        """What is first in the mailbox, as the bus of a daemon has it heard."""
        if daemon.waits_for_the_disk or not daemon.mailbox:
            return
        envelope = daemon.mailbox.popleft()
        daemon.member, turns = hear(daemon.member, envelope)
        at_once: list[Envelope[Message]] = []
        from_the_disk: list[Envelope[Message]] = []
        for turn in turns:
            step = turn.taken()
            if step.said or step.facts:
                self.steps.append(Recorded(turn.actor, envelope, step))
            said = daemon.stamper.from_actor(turn.actor, envelope, step)
            if self._recorder is not None:
                self._recorder.step(turn.actor, envelope, step, said)
            for one in said:
                self._deliver(daemon, one)
            waits = step.decides_who_writes and self._host.journal_delay
            (from_the_disk if waits else at_once).extend(said)
        self._send(daemon, at_once)
        if from_the_disk:
            daemon.waits_for_the_disk = True
            go_on = partial(self._go_on, daemon, from_the_disk)
            self.later(daemon, self._host.journal_delay, go_on)

    def _go_on(self, daemon: Daemon, said: list[Envelope[Message]]) -> None:
        """The disk has the steps that these were said in."""
        daemon.waits_for_the_disk = False
        self._send(daemon, said)
        for _ in daemon.mailbox:
            self.later(daemon, HANDLING, partial(self._hear, daemon))

    def _send(self, daemon: Daemon, said: list[Envelope[Message]]) -> None:
        for order in said:
            if isinstance(order.message, ORDERS):
                self._order(daemon, order)

    def _order(self, daemon: Daemon, envelope: Envelope[Any]) -> None:
        if daemon.alive and not daemon.frozen:
            self._at_moment(self.name, envelope.message)
        if not daemon.alive:
            return
        if daemon.frozen:
            daemon.backlog.append(lambda: self._order(daemon, envelope))
            return
        match envelope.message:
            case SetTimer(name=name, at=at):
                daemon.timers[name] = at
                self._scheduler.at(at, lambda: self._fire(daemon, name, at, envelope))
            case CancelTimer(name=name):
                daemon.timers.pop(name, None)
            case ExitDaemon(message=message):
                self.exited = message
                self._perform(daemon, envelope)
            case _:
                self._perform(daemon, envelope)

    def _fire(
        self, daemon: Daemon, name: str, at: float, cause: Envelope[Message]
    ) -> None:
        if daemon.timers.get(name) != at:
            return
        del daemon.timers[name]
        self.say(daemon, "timers", TimerFired(name=name, due_at=at), cause)
