"""Reconstruct which actor received which message, in which order, and how it responded.

    tracker = DeliveryTracker(ACTORS)
    for item in scan(directory, with_held=True):
        for event in tracker.process(item): ...
    for event in tracker.finish(): ...

Each actor's messages (see `RoutingTable`) are queued in journal order, as the daemon's bus
delivered them. A message stays queued until the actor's next step, failure or snapshot
proves that it was received. This module does not run the actors.

After damage, a gap or a coalesced (quiet) period, messages may be missing. An actor's
input is then *doubtful* until its next snapshot.
"""

from collections import deque
from collections.abc import Generator, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition
from regnal.journal.chain_check import Damage
from regnal.journal.decoding import (
    JournaledStep,
    UndecodableRecord,
    decode_envelope,
    decode_step,
)
from regnal.journal.entries import message_number
from regnal.journal.paths import RecordNumber
from regnal.journal.reader import JournalRecord
from regnal.messages.base import MemberName, Message, kind_of
from regnal.messages.daemon import SHELL, ActorFailed, ObservationSuperseded
from regnal.messages.envelope import Envelope, MessageId, PartName
from regnal.messages.frozen import frozen
from regnal.messages.registry import MESSAGE_TYPES

MAX_QUEUED = 100_000
"""Maximum number of queued messages per actor. Beyond it, the oldest are dropped.

A segment holds fewer messages, and the next segment starts with a snapshot.
"""

_MAKES_DOUBTFUL = frozenset({"quiet", "gap", "tail_cut"})
"""Record kinds which indicate that other records are missing."""


@frozen
class RecordedDelivery:
    """A step as recorded in the journal, with the messages that it emitted."""

    record: RecordNumber
    taken: JournaledStep
    emitted: tuple[Envelope[Message] | None, ...]
    """The emitted messages in order, with None for each missing or unreadable record."""


@frozen
class JournaledFailure:
    """A journal record of an actor that raised an exception while handling a message.
    The message did not change the actor's private state.
    """

    record: RecordNumber
    failure: ActorFailed


class RunStarted(NamedTuple):
    """Event: a daemon run starts, or the journal begins in the middle of one."""

    member: MemberName
    record: RecordNumber
    is_opened: bool
    """True if the daemon started here, so that every actor is in its initial state."""


class MessageDelivered(NamedTuple):
    """Event: an actor received a message."""

    actor: PartName
    envelope: Envelope[Message]
    record: RecordNumber
    """Record number of the message."""

    recorded: RecordedDelivery | JournaledFailure | None
    """The recorded result, or None if the actor only updated its state, which is not
    recorded.
    """

    is_doubtful: bool


class SnapshotReached(NamedTuple):
    """Event: a snapshot of an actor's state, after all its preceding messages were
    delivered.
    """

    actor: PartName
    record: JournalRecord
    is_doubtful: bool
    """True if records may be missing between the previous snapshot and this one."""


class UnusableRecord(NamedTuple):
    """Event: a part of the journal could not be used. Replay continues with the rest."""

    record: RecordNumber
    """The record number, or 0 if it is unknown."""

    text: str


class StepSkipped(NamedTuple):
    """Event: a recorded step is skipped because it cannot be replayed.

    Either a snapshot of a later state precedes it in the journal, as happens after a
    coalesced period, or the actor's state or the message is unknown.
    """

    actor: PartName
    record: RecordNumber
    """Record number of the step."""


DeliveryEvent: TypeAlias = (
    RunStarted | MessageDelivered | SnapshotReached | StepSkipped | UnusableRecord
)


class QueuedMessage(NamedTuple):
    envelope: Envelope[Message]
    record: RecordNumber


@dataclass(slots=True)
class _Mailbox:
    """One actor's queue of messages, and its progress through them."""

    waiting: deque[QueuedMessage] = field(default_factory=deque)
    """Messages that the actor is not yet known to have received."""

    last_queued: int = 0
    """Number of the last message that was queued."""

    last_received: int = 0
    """Number of the last message that the actor is known to have received."""

    is_doubtful: bool = False
    is_seen: bool = False
    """True if the recorded daemon had this actor. One added later has no snapshots or
    steps.
    """


@dataclass(slots=True)
class _PendingStep:
    """A step whose emitted messages, which follow it in the journal, are still to be
    read.
    """

    received: QueuedMessage
    recorded: RecordedDelivery
    emitted: dict[MessageId, Envelope[Message] | None]
    is_doubtful: bool


class DeliveryTracker:
    """Converter from one member's journal records, in order, to message delivery
    events.
    """

    def __init__(self, actors: Sequence[ActorDefinition[Any]]) -> None:
        self._actors = tuple(actor_definition.name for actor_definition in actors)
        routes = RoutingTable(actors)
        self._routes = {
            kind: routes[message_type] for kind, message_type in MESSAGE_TYPES.items()
        }
        for kind, names in _FORMER_RECIPIENTS.items():
            self._routes[kind] += tuple(one for one in names if one in self._actors)
        self._mailboxes: dict[PartName, _Mailbox] = {}
        self._run_prefix = ""
        """The `member/incarnation` prefix of the current run's message IDs; empty if
        not yet known.
        """

        self._pending: _PendingStep | None = None
        self._unknown_actors: set[str] = set()

    def waiting(self, actor: PartName) -> Sequence[QueuedMessage]:
        """Return the queued messages that the actor is not yet known to have received."""
        box = self._mailboxes.get(actor)
        return () if box is None else tuple(box.waiting)

    def last_received_id(self, actor: PartName) -> MessageId | None:
        """Return the ID of the last message that the actor is known to have received,
        or None.
        """
        box = self._mailboxes.get(actor)
        if box is None or not box.last_received or not self._run_prefix:
            return None
        return f"{self._run_prefix}/{box.last_received}"

    def is_seen(self, actor: PartName) -> bool:
        """Return True if the records read so far show that the daemon had this actor."""
        box = self._mailboxes.get(actor)
        return box is not None and box.is_seen

    def is_doubtful(self, actor: PartName) -> bool:
        """Return True if records may be missing since the actor's last snapshot."""
        box = self._mailboxes.get(actor)
        return box is not None and box.is_doubtful

    def process(self, item: JournalRecord | Damage) -> Iterator[DeliveryEvent]:
        """Process one record, or the damage found in its place, and yield the resulting
        events.
        """
        if isinstance(item, Damage):
            yield from self._end_step()
            if item.is_serious:
                self._mark_doubtful()
            yield UnusableRecord(item.first, str(item))
            return
        try:
            match item.kind:
                case "message":
                    yield from self._process_message(item)
                case "step":
                    yield from self._end_step()
                    yield from self._process_step(item)
                case "snapshot":
                    yield from self._end_step()
                    yield from self._process_snapshot(item)
                case "start":
                    yield from self._end_step()
                    yield from self._process_start(item)
                case kind if kind in _MAKES_DOUBTFUL:
                    yield from self._end_step()
                    self._mark_doubtful()
        except UndecodableRecord as error:
            self._mark_doubtful()
            yield UnusableRecord(item.n, str(error))

    def finish(self) -> Iterator[DeliveryEvent]:
        """Complete the pending step at the end of the journal. Queued messages stay
        undelivered.
        """
        yield from self._end_step()

    def _mark_doubtful(self) -> None:
        for box in self._mailboxes.values():
            box.is_doubtful = True

    def _start_run(
        self, member: str, record: JournalRecord, *, run_prefix: str, is_opened: bool
    ) -> Iterator[DeliveryEvent]:
        self._run_prefix = run_prefix
        self._mailboxes = {name: _Mailbox() for name in self._actors}
        yield RunStarted(MemberName(member), record.n, is_opened)

    def _process_start(self, record: JournalRecord) -> Iterator[DeliveryEvent]:
        member, incarnation = record.fields["member"], record.fields["incarnation"]
        run_prefix = f"{member}/{incarnation}"
        is_opened = record.fields["why"] == "opened"
        if is_opened or run_prefix != self._run_prefix:
            yield from self._start_run(
                member, record, run_prefix=run_prefix, is_opened=is_opened
            )
            return
        for box in self._mailboxes.values():
            if not box.is_seen:
                box.waiting.clear()

    def _ensure_run(
        self, identifier: MessageId, record: JournalRecord
    ) -> Iterator[DeliveryEvent]:
        """Start a new run if the message ID belongs to one whose start record is
        missing.
        """
        run_prefix = identifier.rpartition("/")[0]
        if run_prefix == self._run_prefix:
            return
        if not self._run_prefix and self._mailboxes:
            self._run_prefix = run_prefix
            return
        member = run_prefix.rpartition("/")[0]
        yield from self._start_run(
            member, record, run_prefix=run_prefix, is_opened=False
        )
        yield UnusableRecord(
            record.n, f"record {record.n}: the start record of {run_prefix} is missing"
        )

    def _process_message(self, record: JournalRecord) -> Iterator[DeliveryEvent]:
        pending = self._pending
        identifier = record.fields["id"]
        is_awaited = pending is not None and identifier in pending.emitted
        if not is_awaited:
            yield from self._end_step()
        subscribers = self._routes.get(record.fields["type"], ())
        affects_delivery = record.fields["type"] in _DELIVERY_TYPES
        if not (is_awaited or subscribers or affects_delivery) and self._is_known(
            record
        ):
            return
        envelope = decode_envelope(record)
        yield from self._ensure_run(envelope.id, record)
        match envelope.message:
            case ObservationSuperseded(actor=actor, skipped=skipped):
                self._skip(actor, skipped)
            case ActorFailed() as failure:
                yield from self._process_failure(record, failure)
        self._deliver(QueuedMessage(envelope, record.n), subscribers)
        if is_awaited and pending is not None:
            pending.emitted[identifier] = envelope
            if None not in pending.emitted.values():
                yield from self._end_step()

    def _is_known(self, record: JournalRecord) -> bool:
        """Return True if this version knows the message type, and therefore its
        recipients.
        """
        return record.fields["type"] in MESSAGE_TYPES

    def _deliver(self, message: QueuedMessage, subscribers: Sequence[PartName]) -> None:
        number = message_number(message.envelope.id)
        for name in subscribers:
            box = self._mailboxes[name]
            # A new segment repeats the messages that were in flight when it started.
            if number <= box.last_queued:
                continue
            box.last_queued = number
            box.waiting.append(message)
            if len(box.waiting) > MAX_QUEUED:
                box.waiting.popleft()
                box.is_doubtful = True

    def _skip(self, actor: PartName, skipped: MessageId) -> None:
        for name, box in self._mailboxes.items():
            if actor in (name, SHELL):
                box.waiting = deque(w for w in box.waiting if w.envelope.id != skipped)

    def _process_snapshot(self, record: JournalRecord) -> Iterator[DeliveryEvent]:
        """Advance an actor to its snapshot.

        The messages before the snapshot may be absent, because an idle member omits
        repetitions.
        """
        actor, received = record.fields["actor"], record.fields.get("heard")
        if actor not in self._actors:
            yield from self._report_unknown_actor(actor, record)
            return
        number = _parse_number(received, record)
        if received is not None:
            yield from self._ensure_run(received, record)
        box = self._mailboxes.get(actor)
        if box is None or (received is None and box.last_received):
            # The snapshot belongs to a daemon run whose start record is missing.
            member = record.fields["hlc"].rpartition("/")[2]
            yield from self._start_run(member, record, run_prefix="", is_opened=False)
            box = self._mailboxes[actor]
        if number < box.last_received:
            return
        if not box.is_doubtful:
            yield from self._deliver_up_to(actor, box, number)
        box.waiting = deque(
            w for w in box.waiting if message_number(w.envelope.id) > number
        )
        box.last_received, box.last_queued = number, max(box.last_queued, number)
        was_doubtful, box.is_doubtful, box.is_seen = box.is_doubtful, False, True
        yield SnapshotReached(actor, record, was_doubtful)

    def _process_step(self, record: JournalRecord) -> Iterator[DeliveryEvent]:
        taken = decode_step(record)
        if taken.actor not in self._actors:
            yield from self._report_unknown_actor(taken.actor, record)
            return
        yield from self._ensure_run(taken.received, record)
        box = self._mailboxes[taken.actor]
        box.is_seen = True
        received = yield from self._advance_to(taken.actor, taken.received, record)
        if received is None:
            yield StepSkipped(taken.actor, record.n)
            return
        recorded = RecordedDelivery(record.n, taken, ())
        emitted: dict[MessageId, Envelope[Message] | None] = dict.fromkeys(
            taken.emitted
        )
        self._pending = _PendingStep(received, recorded, emitted, box.is_doubtful)
        if not emitted:
            yield from self._end_step()

    def _end_step(self) -> Iterator[DeliveryEvent]:
        """Emit the pending step, once its messages have all been read or can no longer
        follow.
        """
        pending, self._pending = self._pending, None
        if pending is None:
            return
        taken = pending.recorded.taken
        recorded = RecordedDelivery(
            pending.recorded.record, taken, tuple(pending.emitted.values())
        )
        yield MessageDelivered(
            taken.actor, *pending.received, recorded, pending.is_doubtful
        )

    def _process_failure(
        self, record: JournalRecord, failure: ActorFailed
    ) -> Iterator[DeliveryEvent]:
        if failure.actor not in self._actors:
            return
        received = yield from self._advance_to(failure.actor, failure.heard, record)
        if received is not None:
            box = self._mailboxes[failure.actor]
            failed = JournaledFailure(record.n, failure)
            yield MessageDelivered(failure.actor, *received, failed, box.is_doubtful)

    def _advance_to(
        self, actor: PartName, identifier: MessageId, record: JournalRecord
    ) -> Generator[DeliveryEvent, None, QueuedMessage | None]:
        """Deliver the actor's earlier messages, then return the message with this ID.

        Return None if that message was already delivered or is not in the journal.
        """
        box = self._mailboxes[actor]
        number = _parse_number(identifier, record)
        if number <= box.last_received:
            return None
        yield from self._deliver_up_to(actor, box, number - 1)
        box.last_received, box.last_queued = number, max(box.last_queued, number)
        if box.waiting and box.waiting[0].envelope.id == identifier:
            return box.waiting.popleft()
        box.is_doubtful = True
        text = f"record {record.n}: {actor} received {identifier}, which is missing"
        yield UnusableRecord(record.n, text)
        return None

    def _deliver_up_to(
        self, actor: PartName, box: _Mailbox, number: int
    ) -> Iterator[DeliveryEvent]:
        """Deliver the queued messages up to `number`, for which the actor recorded no
        step.
        """
        while box.waiting and message_number(box.waiting[0].envelope.id) <= number:
            yield MessageDelivered(actor, *box.waiting.popleft(), None, box.is_doubtful)

    def _report_unknown_actor(
        self, actor: str, record: JournalRecord
    ) -> Iterator[DeliveryEvent]:
        if (
            actor not in self._unknown_actors
            and len(self._unknown_actors) < _MAX_UNKNOWN_ACTORS
        ):
            self._unknown_actors.add(actor)
            text = f"record {record.n}: this version has no actor {actor[:_MAX_NAME_LENGTH]!r}"
            yield UnusableRecord(record.n, text)


_FORMER_RECIPIENTS = {"recovery_skipped": ("dcs_watcher",)}
"""The actors whose steps in stored journals refer to a message that they no longer receive."""

_DELIVERY_TYPES = frozenset({kind_of(ObservationSuperseded), kind_of(ActorFailed)})

_MAX_UNKNOWN_ACTORS = 100
"""Maximum number of unknown actors to report. A forged journal can name any number."""

_MAX_NAME_LENGTH = 40


def _parse_number(identifier: MessageId | None, record: JournalRecord) -> int:
    """Return the sequence number in a message ID, or 0 for None. May raise UndecodableRecord."""
    if identifier is None:
        return 0
    try:
        return message_number(identifier)
    except (ValueError, AttributeError) as error:
        raise UndecodableRecord(f"record {record.n}: {error}") from error
