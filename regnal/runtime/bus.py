"""The message bus, which delivers every message in journal order.

A single lock covers the numbering, recording and delivery of a message. The actors
therefore receive messages in the order of the journal, which makes replay possible.
Commands are sent to bridges after the lock is released. A command that decides who may
accept writes is sent only after its step is on disk.

That order rules out a priority for the renewal of the lease. Instead, the sources of
bulk messages wait before their message is numbered, which keeps the mailbox short.
"""

import contextlib
import logging
import threading
import traceback
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from regnal.actors.facts import Facts
from regnal.actors.member import ActorResult, initial_member
from regnal.actors.routing import RoutingTable
from regnal.actors.shell import Shell, StepSink
from regnal.actors.step import Step
from regnal.bridges.interface import Bridge
from regnal.journal.durability import WriteTicket
from regnal.journal.writer import JournalWriter
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
)
from regnal.messages.daemon import (
    SHELL,
    ActorFailed,
    ObservationSuperseded,
    ShutdownCompleted,
)
from regnal.messages.envelope import Envelope, MessageId, PartName
from regnal.messages.host import ClockSkewSeen, MailboxAge
from regnal.messages.postgres import PostgresObserved, SlotChanged, SlotRefused
from regnal.messages.settings import ConfigurationApplied, ConfigurationRejected
from regnal.runtime.clock_skew import RemoteClocks

logger = logging.getLogger(__name__)

SUPERSEDABLE = (PostgresObserved, ClusterObserved)
"""Observations that are complete snapshots. If several of one type are queued, only the
newest is handled.
"""

MAX_PACING_WAIT: Seconds = 5.0
"""Time after which a paced message is queued anyway, so that stuck actors cannot block
its source forever.
"""

FAILURES_BEFORE_DEMOTION = 5
"""Number of consecutive messages on which an actor must fail before PostgreSQL is
demoted.
"""

Listener = Callable[[PartName, Envelope[Message], Step[object] | None], None]
"""A callback for bridge messages and actor steps, used for logging. It must be fast and
must never raise.
"""


def is_paced(message: Message) -> bool:
    """Return True if the message can arrive in bulk, and so must wait until the previous
    one of its type has been handled. No event loop and no thread that renews the lease may
    emit such a message.
    """
    match message:
        case (
            SlotChanged()
            | SlotRefused()
            | ConfigurationApplied()
            | ConfigurationRejected()
        ):
            return True
        case KeyWritten() | KeyRefused() | KeyUnconfirmed():
            return message.request is not None and message.key != "sync"
        case _:
            return "caller" in type(message).model_fields  # a request to the REST API


class _RecordedStep(NamedTuple):
    """A recorded step whose commands have not been sent yet."""

    actor: PartName
    step: Step[object]
    emitted: list[Envelope[Message]]
    ticket: WriteTicket


class Bus(StepSink):
    """A router that delivers each message, by its class, to the subscribed actors or to
    the bridge that executes it.
    """

    def __init__(
        self, journal: JournalWriter, clocks: RemoteClocks, routing_table: RoutingTable
    ) -> None:
        self.facts = Facts(journal.stamper.member)
        """The member's facts as of the last handled message. Any thread may read them."""

        self._journal = journal
        self._stamper = journal.stamper
        self._clocks = clocks
        self._routing_table = routing_table
        self._lock = threading.Lock()
        self._paced: Counter[type[Message]] = Counter()
        """Number of paced messages of each type that are queued or being handled."""

        self._paced_handled = threading.Condition(self._lock)
        self._actors_thread: int | None = None
        self._shell: Any = None
        self._bridges: dict[type[Message], Bridge] = {}
        self._latest: dict[tuple[type[Message], PartName], MessageId] = {}
        self._queued_at: deque[Instant] = deque()
        """Emission times of the messages that are queued or being handled. Readers take
        no lock.
        """

        self._failures: dict[PartName, int] = {}
        """Number of consecutive failures of each actor whose last step failed."""

        self._listeners: list[Listener] = []
        self.on_broken_actor: Callable[[PartName], None] = lambda actor: None
        self.on_shutdown: Callable[[], None] = lambda: None
        """Callback that runs after all actors have handled `ShutdownCompleted`."""

    def start(self) -> None:
        """Create the actors in their initial state. Call this before the first message
        is emitted.
        """
        self._shell = Shell.start(
            initial_member(self._routing_table, self._stamper.member), self
        )

    def stop(self) -> None:
        self._shell.stop(block=False)

    def attach(self, bridge: Bridge) -> None:
        """Register `bridge` as the I/O component that executes the command types in
        `bridge.performs`. Call this only before the first message is emitted.
        """
        for message_type in bridge.performs:
            assert message_type not in self._bridges, (
                f"two bridges perform {message_type}"
            )
            self._bridges[message_type] = bridge

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def emitter(self, part: PartName) -> BridgeEmitter:
        """Return the emitter through which the bridge `part` sends its messages."""
        return BridgeEmitter(self, part)

    def emit(
        self, part: PartName, message: Message, cause: Envelope[Message] | None
    ) -> None:
        """Record and deliver a message from a bridge. A paced message waits first."""
        skews: tuple[ClockSkewSeen, ...] = ()
        with self._lock:
            if is_paced(message) and threading.get_ident() != self._actors_thread:
                self._paced_handled.wait_for(
                    lambda: not self._paced[type(message)], MAX_PACING_WAIT
                )
            if isinstance(message, ClusterObserved):
                # Advance the hybrid clock first: the other members' writes precede this
                # observation.
                skews = self._clocks.update(message.view)
            envelope = self._stamper.from_bridge(part, message, cause)
            is_handled_next = self._is_idle and bool(self._routing_table[type(message)])
            self._journal.message(envelope, more_follows=is_handled_next)
            self._deliver(envelope)
        for listener in self._listeners:
            listener(part, envelope, None)
        for skew in skews:
            self.emit("clocks", skew, envelope)

    def mailboxes(self) -> tuple[MailboxAge, ...]:
        """Return the mailbox backlog, or an empty tuple if all messages have been
        handled.
        """
        try:
            oldest = self._stamper.clocks.boot() - self._queued_at[0]
        except IndexError:
            return ()
        return (MailboxAge(actor=SHELL, waiting=len(self._queued_at), oldest=oldest),)

    def is_superseded(self, envelope: Envelope[Message]) -> bool:
        if not isinstance(envelope.message, SUPERSEDABLE):
            return False
        with self._lock:
            newer = self._latest[type(envelope.message), envelope.emitted_by]
        if newer == envelope.id:
            return False
        skipped = ObservationSuperseded(actor=SHELL, skipped=envelope.id, newer=newer)
        self.emit("bus", skipped, envelope)
        self._queued_at.popleft()
        return True

    def record_and_send(
        self,
        envelope: Envelope[Message],
        facts: Facts,
        results: tuple[ActorResult, ...],
    ) -> None:
        self.facts = facts
        self._actors_thread = threading.get_ident()
        recorded: list[_RecordedStep] = []
        states: dict[PartName, object] = {}
        for result in results:
            if result.step is not None and result.step.is_state_only:
                states[result.actor] = result.state
                continue
            with self._catch_actor_failure(result.actor, envelope):
                recorded += self._record(result.actor, envelope, result.step_or_raise())
                self._failures.pop(result.actor, None)
        self._record_state_updates(envelope, states)
        # Send first the commands that need no disk flush, so that they do not wait for
        # another actor's.
        for one in sorted(recorded, key=lambda one: one.ticket.is_durable):
            with self._catch_actor_failure(one.actor, envelope):
                self._send(envelope, one)
        self._queued_at.popleft()
        if is_paced(envelope.message):
            with self._lock:
                self._paced[type(envelope.message)] -= 1
                self._paced_handled.notify_all()
        if self._is_idle:
            self._journal.wake()
        if isinstance(envelope.message, ShutdownCompleted):
            self.on_shutdown()

    @property
    def _is_idle(self) -> bool:
        """Return True if the mailbox is empty. A new message is then handled
        immediately, so the journal can write it together with the resulting steps.
        """
        return not self._queued_at

    def _record_state_updates(
        self, received: Envelope[Message], states: Mapping[PartName, object]
    ) -> None:
        """Record the state updates of actors that emitted nothing.

        An actor's failure count is reset only if it subscribes to the message, because
        merely receiving new facts does not show that it works.
        """
        self._journal.record_state_updates(received, states)
        for actor in self._failures.keys() & states:
            if type(received.message) in self._routing_table.actors[actor].handles:
                del self._failures[actor]

    def _record(
        self, actor: PartName, received: Envelope[Message], step: Step[object]
    ) -> tuple[_RecordedStep, ...]:
        """Record a step and deliver its messages to the actors. Return the step for
        sending, or an empty tuple if there is nothing to send.
        """
        if not step.emitted and not step.facts:
            self._journal.record_step(actor, received, step, (), durable=False)
            return ()
        with self._lock:
            emitted = self._stamper.from_actor(actor, received, step)
            ticket = self._journal.record_step(
                actor, received, step, emitted, durable=step.decides_who_writes
            )
            for envelope in emitted:
                self._deliver(envelope)
        return (_RecordedStep(actor, step, emitted, ticket),)

    def _send(self, received: Envelope[Message], recorded: _RecordedStep) -> None:
        self._journal.wait_for(recorded.ticket)
        for envelope in recorded.emitted:
            bridge = self._bridges.get(type(envelope.message))
            if bridge is not None:
                bridge.perform(envelope)  # type: ignore[arg-type]  # bridges name commands
        for listener in self._listeners:
            listener(recorded.actor, received, recorded.step)

    def _deliver(self, envelope: Envelope[Message]) -> None:
        message_type = type(envelope.message)
        if not self._routing_table[message_type]:
            return
        if message_type in SUPERSEDABLE:
            self._latest[message_type, envelope.emitted_by] = envelope.id
        if is_paced(envelope.message):
            self._paced[message_type] += 1
        self._queued_at.append(envelope.at)
        self._shell.tell(envelope)

    @contextlib.contextmanager
    def _catch_actor_failure(
        self, actor: PartName, received: Envelope[Message]
    ) -> Iterator[None]:
        """Record an exception in the block as a failure of this actor, and let the
        other actors continue.
        """
        try:
            yield
        except Exception as error:  # top level of the shell's thread
            logger.exception(
                "Actor %s could not handle %s: %s; it continues from its last state.",
                actor,
                type(received.message).__name__,
                error,
            )
            failures = self._failures[actor] = self._failures.get(actor, 0) + 1
            failure = ActorFailed(
                actor=actor,
                heard=received.id,
                error=f"{type(error).__name__}: {error}",
                traceback="".join(traceback.format_exception(error)),
                failures=failures,
            )
            self.emit(actor, failure, received)
            if failures >= FAILURES_BEFORE_DEMOTION:
                self.on_broken_actor(actor)


class BridgeEmitter:
    """The emitter of one bridge (see `bridges.interface.Emitter`)."""

    def __init__(self, bus: Bus, part: PartName) -> None:
        self._bus = bus
        self._part = part

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self._bus.emit(self._part, message, cause)
