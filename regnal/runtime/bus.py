"""The bus: carries every message, in the order in which the journal has it.

One lock makes numbering, recording and delivery one act, so that the member hears
messages in the order of the journal; that is what lets a replay repeat it.
Orders to bridges leave after the lock, and where they decide who writes, after
the disk has them.
"""

import contextlib
import logging
import threading
import traceback
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from regnal.actors.facts import Facts
from regnal.actors.hearers import Hearers
from regnal.actors.member import Turn, started
from regnal.actors.shell import Outlet, Shell
from regnal.actors.step import Step
from regnal.bridges.contract import Bridge
from regnal.journal.waiting import Ticket
from regnal.journal.writer import JournalWriter
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import ClusterObserved
from regnal.messages.daemon import (
    SHELL,
    ActorFailed,
    ObservationSuperseded,
    ShutdownCompleted,
)
from regnal.messages.envelope import Envelope, MessageId, PartName
from regnal.messages.host import ClockSkewSeen, MailboxAge
from regnal.messages.postgres import PostgresObserved
from regnal.runtime.other_clocks import OtherClocks

logger = logging.getLogger(__name__)

SUPERSEDABLE = (PostgresObserved, ClusterObserved)
"""Observations that tell everything anew: of several waiting the last one counts."""

FAILURES_BEFORE_DEMOTION = 5
"""Messages in a row that an actor may fail on before PostgreSQL is demoted."""

Listener = Callable[[PartName, Envelope[Message], Step[object] | None], None]
"""Hears of every step (for the log); must be quick and never raise."""


class _Recorded(NamedTuple):
    """A step whose orders have yet to leave."""

    actor: PartName
    step: Step[object]
    said: list[Envelope[Message]]
    ticket: Ticket


class Bus(Outlet):
    """Delivers by class: to the member what one of its actors hears, to a bridge what it
    performs."""

    def __init__(
        self, journal: JournalWriter, clocks: OtherClocks, hearers: Hearers
    ) -> None:
        self.facts = Facts(journal.stamper.member)
        """As of the last message that the member has heard; for any thread to read."""

        self._journal = journal
        self._stamper = journal.stamper
        self._clocks = clocks
        self._hearers = hearers
        self._lock = threading.Lock()
        self._shell: Any = None
        self._bridges: dict[type[Message], Bridge] = {}
        self._latest: dict[tuple[type[Message], PartName], MessageId] = {}
        self._waiting: deque[Instant] = deque()
        """When what the member has yet to hear, or is hearing, was said; whoever looks
        takes no lock."""

        self._failures: dict[PartName, int] = {}
        """In a row, of the actors whose last turn failed."""

        self._listeners: list[Listener] = []
        self.on_broken_actor: Callable[[PartName], None] = lambda actor: None
        self.on_shutdown: Callable[[], None] = lambda: None
        """Told when all actors have had their last word."""

    def start(self) -> None:
        """The member begins to hear; before the first message."""
        self._shell = Shell.start(started(self._hearers, self._stamper.member), self)

    def stop(self) -> None:
        self._shell.stop(block=False)

    def attach(self, bridge: Bridge) -> None:
        """Deliver the bridge's commands to it; before the first message only."""
        for word in bridge.performs:
            assert word not in self._bridges, f"two bridges perform {word}"
            self._bridges[word] = bridge

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def voice(self, part: PartName) -> "PartVoice":
        """What the bridge `part` says things with."""
        return PartVoice(self, part)

    def say(
        self, part: PartName, message: Message, cause: Envelope[Message] | None
    ) -> None:
        """Record and deliver what a bridge says."""
        skews: tuple[ClockSkewSeen, ...] = ()
        with self._lock:
            if isinstance(message, ClusterObserved):
                # What others wrote came before this observation of it.
                skews = self._clocks.learn(message.view)
            envelope = self._stamper.from_bridge(part, message, cause)
            is_awaited = self._is_idle and bool(self._hearers[type(message)])
            self._journal.message(envelope, more_follows=is_awaited)
            self._deliver(envelope)
        for listener in self._listeners:
            listener(part, envelope, None)
        for skew in skews:
            self.say("clocks", skew, envelope)

    def mailboxes(self) -> tuple[MailboxAge, ...]:
        """What waits; nothing if the member has heard everything."""
        try:
            oldest = self._stamper.clocks.boot() - self._waiting[0]
        except IndexError:
            return ()
        return (MailboxAge(actor=SHELL, waiting=len(self._waiting), oldest=oldest),)

    def is_superseded(self, heard: Envelope[Message]) -> bool:
        if not isinstance(heard.message, SUPERSEDABLE):
            return False
        with self._lock:
            newer = self._latest[type(heard.message), heard.said_by]
        if newer == heard.id:
            return False
        skipped = ObservationSuperseded(actor=SHELL, skipped=heard.id, newer=newer)
        self.say("bus", skipped, heard)
        self._waiting.popleft()
        return True

    def carry_out(
        self, heard: Envelope[Message], facts: Facts, turns: tuple[Turn, ...]
    ) -> None:
        self.facts = facts
        spoken: list[_Recorded] = []
        learned: dict[PartName, object] = {}
        for turn in turns:
            if turn.step is not None and turn.step.is_silent:
                learned[turn.actor] = turn.state
                continue
            with self._held_against(turn.actor, heard):
                spoken += self._record(turn.actor, heard, turn.taken())
                self._failures.pop(turn.actor, None)
        self._note_learning(heard, learned)
        # The orders of one actor need not wait for the disk with those of another.
        for one in sorted(spoken, key=lambda one: one.ticket.is_durable):
            with self._held_against(one.actor, heard):
                self._send(heard, one)
        self._waiting.popleft()
        if self._is_idle:
            self._journal.go_on()
        if isinstance(heard.message, ShutdownCompleted):
            self.on_shutdown()

    @property
    def _is_idle(self) -> bool:
        """Whether the member has heard everything.  What it gets then it hears at once, and
        the journal takes that together with the steps that follow."""
        return not self._waiting

    def _note_learning(
        self, heard: Envelope[Message], learned: Mapping[PartName, object]
    ) -> None:
        """To be handed the facts shows nothing of whether an actor works."""
        self._journal.record_learning(heard, learned)
        for actor in self._failures.keys() & learned:
            if type(heard.message) in self._hearers.deciders[actor].hears:
                del self._failures[actor]

    def _record(
        self, actor: PartName, heard: Envelope[Message], step: Step[object]
    ) -> tuple[_Recorded, ...]:
        """Nothing, if there is nothing to send."""
        if not step.said and not step.facts:
            self._journal.record_step(actor, heard, step, (), durable=False)
            return ()
        with self._lock:
            said = self._stamper.from_actor(actor, heard, step)
            ticket = self._journal.record_step(
                actor, heard, step, said, durable=step.decides_who_writes
            )
            for envelope in said:
                self._deliver(envelope)
        return (_Recorded(actor, step, said, ticket),)

    def _send(self, heard: Envelope[Message], recorded: _Recorded) -> None:
        self._journal.wait_for(recorded.ticket)
        for envelope in recorded.said:
            bridge = self._bridges.get(type(envelope.message))
            if bridge is not None:
                bridge.perform(envelope)  # type: ignore[arg-type]  # bridges name commands
        for listener in self._listeners:
            listener(recorded.actor, heard, recorded.step)

    def _deliver(self, envelope: Envelope[Message]) -> None:
        word = type(envelope.message)
        if not self._hearers[word]:
            return
        if word in SUPERSEDABLE:
            self._latest[word, envelope.said_by] = envelope.id
        self._waiting.append(envelope.at)
        self._shell.tell(envelope)

    @contextlib.contextmanager
    def _held_against(
        self, actor: PartName, heard: Envelope[Message]
    ) -> Iterator[None]:
        """What is raised in the block is that actor's failure; the others go on."""
        try:
            yield
        except Exception as error:  # the edge of the shell's thread
            logger.exception(
                "Actor %s could not handle %s: %s; it goes on from its last state.",
                actor,
                type(heard.message).__name__,
                error,
            )
            failures = self._failures[actor] = self._failures.get(actor, 0) + 1
            trouble = ActorFailed(
                actor=actor,
                heard=heard.id,
                error=f"{type(error).__name__}: {error}",
                traceback="".join(traceback.format_exception(error)),
                failures=failures,
            )
            self.say(actor, trouble, heard)
            if failures >= FAILURES_BEFORE_DEMOTION:
                self.on_broken_actor(actor)


class PartVoice:
    """A bridge's voice (see `bridges.contract.Voice`)."""

    def __init__(self, bus: Bus, part: PartName) -> None:
        self._bus = bus
        self._part = part

    def say(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self._bus.say(self._part, message, cause)
