"""A simulated member: the production actors, connected to simulated bridges."""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.incidents.history import IncidentHistory
from regnal.actors.member import MemberState, dispatch, initial_member
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition, Step
from regnal.journal.hlc import HostClocks, MessageStamper, parse_hlc
from regnal.messages.base import Command, Instant, MemberName, Message, Seconds
from regnal.messages.daemon import ExitDaemon, ShutdownCompleted
from regnal.messages.envelope import Envelope
from regnal.messages.incidents import IncidentsRecalled, OwnTerm
from regnal.messages.takeover import CrossSiteChanged
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from regnal.replay.fakes.invariants import find_emission_violation
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.recording import Recorder
from regnal.replay.simulation.scheduler import Scheduler

HANDLING_DELAY = 0.0002
"""Seconds until a message is handled. The delay is constant, which preserves message
order.
"""


CATCHES_UP_WITHIN: Seconds = 1.0
"""Time that a resumed daemon gets to handle the messages that it missed."""


@dataclass(frozen=True)
class RecordedStep:
    """A step of a simulated actor."""

    actor: str
    received: Envelope[Message]
    step: Step[Any]


@dataclass
class SimulatedDaemon:
    """One incarnation of a daemon: its actors and their states."""

    name: MemberName
    stamper: MessageStamper
    member: MemberState
    started_at: Instant
    alive: bool = True
    frozen: bool = False
    frozen_at: Instant = 0.0
    thawed_at: Instant = float("-inf")
    timers: dict[str, float] = field(default_factory=dict)
    backlog: list[Callable[[], None]] = field(default_factory=list)
    """Events that occurred while the daemon was frozen. They run when it resumes."""

    mailbox: deque[Envelope[Message]] = field(default_factory=deque)
    is_waiting_for_journal: bool = False
    """True while commands that decide who may accept writes wait for the journal. No
    messages are handled meanwhile.
    """

    def find_term(self, now: Instant, *, orderly: bool) -> OwnTerm | None:
        """Return the term that the journal shows if the daemon ends now, or None."""
        state = self.member.states.get(INCIDENTS.name)
        if state is None or state.key is None or state.key.leader.name != self.name:
            return None
        is_released = orderly or state.handed_over
        if not is_released and state.leader is None:
            return None
        return OwnTerm(
            revision=state.key.leader.revision,
            until=self.frozen_at if self.frozen else now,
            writable_at=state.resumed_at,
            is_released=is_released,
        )

    def is_late(self, now: Instant) -> bool:
        """Return True if the daemon is frozen, is still catching up after a freeze, or
        has an overdue timer.
        """
        if self.frozen or now < self.thawed_at + CATCHES_UP_WITHIN:
            return True
        return any(due <= now for due in self.timers.values())


COMMAND_TYPES = (Command, ShutdownCompleted)
"""The message types that leave the actors. `ShutdownCompleted` is included because it
makes the process exit.
"""

Perform = Callable[[SimulatedDaemon, Envelope[Command]], None]
TriggerHook = Callable[[MemberName, Message], None]


class SimulatedMember:
    """A member whose daemon can be started, frozen and killed repeatedly."""

    def __init__(
        self,
        name: MemberName,
        scheduler: Scheduler,
        actors: Sequence[ActorDefinition[Any]],
        perform: Perform,
        host: SimulatedHost,
        on_message: TriggerHook,
        recorder: Recorder | None = None,
    ) -> None:
        """`on_message` is called before each command is sent, and before each bridge
        message is delivered.

        `recorder` writes the journal. If it is None, no journal is written.
        """
        self.name = name
        self._host = host
        self._on_message = on_message
        self._recorder = recorder
        self._routes = RoutingTable(actors)
        self.daemon: SimulatedDaemon | None = None
        self.steps: list[RecordedStep] = []
        self.exited: str | None = None
        self.has_announced_fallback = False
        """True if it has announced, as the primary, that commits can stay at its site."""

        self._scheduler = scheduler
        self._perform = perform
        self._incarnation = 0
        self._last: SimulatedDaemon | None = None
        self._last_term: OwnTerm | None = None

    def load_incidents(self) -> IncidentsRecalled:
        """Return the incidents that a new daemon would load from the previous
        incarnation's journal.
        """
        state = self._last.member.states.get(INCIDENTS.name) if self._last else None
        memory = state.memory if state is not None else IncidentHistory()
        return IncidentsRecalled(
            incidents=memory.incidents,
            crashes=memory.crashes,
            reign=self._last_term,
            trouble=None,
        )

    def start(self) -> SimulatedDaemon:
        """Start a new incarnation of the daemon. The caller delivers the startup
        messages.
        """
        self._incarnation += 1
        clocks = HostClocks(wall=self._host.wall, boot=lambda: self._scheduler.now)
        self.exited = None
        self.daemon = self._last = SimulatedDaemon(
            name=self.name,
            stamper=MessageStamper(self.name, self._incarnation, clocks),
            member=initial_member(self._routes, self.name),
            started_at=self._scheduler.now,
        )
        if self._recorder is not None:
            self._recorder.start(self.daemon.stamper, self._host.boot_id)
        return self.daemon

    @property
    def incarnation(self) -> int:
        return self._incarnation

    def observe_stamp(self, stamp: str) -> None:
        """Merge another member's timestamp into this daemon's hybrid logical clock."""
        if self.daemon is not None:
            self.daemon.stamper.observe(parse_hlc(stamp))

    def kill(self, *, orderly: bool = False) -> None:
        """Terminate the daemon by SIGKILL, or by a clean exit if `orderly` is True. Its
        mailbox and timers are discarded.
        """
        if self.daemon is not None:
            self.daemon.alive = False
            self._last_term = self.daemon.find_term(
                self._scheduler.now, orderly=orderly
            )
            if self._recorder is not None:
                self._recorder.end(orderly=orderly)
        self.daemon = None

    def freeze(self) -> None:
        """Suspend the daemon, as SIGSTOP does."""
        if self.daemon is not None and not self.daemon.frozen:
            self.daemon.frozen = True
            self.daemon.frozen_at = self._scheduler.now

    def frozen_for(self, now: Instant) -> Seconds:
        """Return how long the daemon has been frozen, or 0 if it is not frozen."""
        daemon = self.daemon
        return now - daemon.frozen_at if daemon and daemon.frozen else 0.0

    def thaw(self) -> None:
        """Resume the daemon, as SIGCONT does, and run the events that it missed."""
        daemon = self.daemon
        if daemon is None or not daemon.frozen:
            return
        daemon.frozen = False
        daemon.thawed_at = self._scheduler.now
        backlog, daemon.backlog = daemon.backlog, []
        for event in backlog:
            event()

    def emit(
        self,
        daemon: SimulatedDaemon,
        part: str,
        message: Message,
        cause: Envelope[Message] | None = None,
    ) -> None:
        """Deliver a message from the bridge `part` to this incarnation of the daemon."""
        if daemon.alive and not daemon.frozen:
            self._on_message(self.name, message)
        if not daemon.alive:
            return
        if daemon.frozen:
            daemon.backlog.append(lambda: self.emit(daemon, part, message, cause))
            return
        envelope = daemon.stamper.from_bridge(part, message, cause)
        if self._recorder is not None:
            self._recorder.message(envelope)
        self._deliver(daemon, envelope)

    def schedule(
        self, daemon: SimulatedDaemon, delay: Seconds, event: Callable[[], None]
    ) -> None:
        """Schedule an action of one of this incarnation's bridges.

        The action is dropped if the daemon has exited by then, and deferred while the
        daemon is frozen.
        """

        def run_when_awake() -> None:
            if daemon.frozen:
                daemon.backlog.append(run_when_awake)
            elif daemon.alive:
                event()

        self._scheduler.after(delay, run_when_awake)

    def _deliver(self, daemon: SimulatedDaemon, envelope: Envelope[Message]) -> None:
        if self._routes[type(envelope.message)]:
            daemon.mailbox.append(envelope)
            self.schedule(daemon, HANDLING_DELAY, partial(self._handle_next, daemon))

    def _handle_next(self, daemon: SimulatedDaemon) -> None:
        """Handle the first message in the mailbox, as the message bus of a real daemon
        does.
        """
        if daemon.is_waiting_for_journal or not daemon.mailbox:
            return
        envelope = daemon.mailbox.popleft()
        daemon.member, results = dispatch(daemon.member, envelope)
        immediate: list[Envelope[Message]] = []
        after_journal: list[Envelope[Message]] = []
        for result in results:
            step = result.step_or_raise()
            if step.emitted or step.facts:
                self.steps.append(RecordedStep(result.actor, envelope, step))
            emitted = daemon.stamper.from_actor(result.actor, envelope, step)
            if self._recorder is not None:
                self._recorder.step(result.actor, envelope, step, emitted)
            if (violation := find_emission_violation(result)) is not None:
                now = self._scheduler.now
                raise InvariantViolation(f"{now:.3f}: on {self.name}, {violation}")
            for one in emitted:
                if isinstance(one.message, CrossSiteChanged):
                    self.has_announced_fallback = not one.message.is_cross_site
                self._deliver(daemon, one)
            waits = step.decides_who_writes and self._host.journal_delay
            (after_journal if waits else immediate).extend(emitted)
        self._send(daemon, immediate)
        if after_journal:
            daemon.is_waiting_for_journal = True
            resume = partial(self._resume_after_journal, daemon, after_journal)
            self.schedule(daemon, self._host.journal_delay, resume)

    def _resume_after_journal(
        self, daemon: SimulatedDaemon, emitted: list[Envelope[Message]]
    ) -> None:
        """Send the commands whose steps have now reached the disk, and resume handling
        messages.
        """
        daemon.is_waiting_for_journal = False
        self._send(daemon, emitted)
        for _ in daemon.mailbox:
            self.schedule(daemon, HANDLING_DELAY, partial(self._handle_next, daemon))

    def _send(self, daemon: SimulatedDaemon, emitted: list[Envelope[Message]]) -> None:
        for command in emitted:
            if isinstance(command.message, COMMAND_TYPES):
                self._execute(daemon, command)

    def _execute(self, daemon: SimulatedDaemon, envelope: Envelope[Any]) -> None:
        if daemon.alive and not daemon.frozen:
            self._on_message(self.name, envelope.message)
        if not daemon.alive:
            return
        if daemon.frozen:
            daemon.backlog.append(lambda: self._execute(daemon, envelope))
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
        self, daemon: SimulatedDaemon, name: str, at: float, cause: Envelope[Message]
    ) -> None:
        if daemon.timers.get(name) != at:
            return
        del daemon.timers[name]
        self.emit(daemon, "timers", TimerFired(name=name, due_at=at), cause)
