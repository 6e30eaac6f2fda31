"""Entries: the encoded messages and steps that are submitted to the journal."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from regnal.actors.step import Step
from regnal.journal.encoding import (
    Body,
    CoalescingKey,
    message_body,
    message_coalescing_key,
    step_body,
)
from regnal.journal.hlc import format_hlc
from regnal.messages.base import Bytes, Instant, Message
from regnal.messages.daemon import ObservationSuperseded
from regnal.messages.envelope import Envelope, HybridTime, MessageId, PartName

RECORD_OVERHEAD: Bytes = 64
"""Estimated size of a record beyond its body: number, hash and memory overhead."""


class ActorCheckpoint(NamedTuple):
    """An actor's state and its position in the message stream."""

    state: Any
    last_received: MessageId | None
    """ID of the last message that the actor received, or None before the first."""


@dataclass(slots=True, eq=False)
class MessageEntry:
    """An encoded message."""

    id: MessageId
    message_type: type[Message]
    body: Body
    coalescing_key: CoalescingKey | None
    skipped: MessageId | None = None
    """The earlier message that no actor will receive, if this one reports that."""

    is_written: bool = False
    """True if the message has been written or is queued for writing."""

    @property
    def number(self) -> int:
        return message_number(self.id)

    @property
    def messages(self) -> tuple[MessageEntry, ...]:
        return (self,)

    @property
    def bodies(self) -> Iterator[Body]:
        yield self.body


@dataclass(slots=True, eq=False)
class StepEntry:
    """A step and the messages that it emitted, which are written atomically."""

    actor: PartName
    rule: str | None
    checkpoint: ActorCheckpoint
    received: MessageId
    body: Body
    messages: tuple[MessageEntry, ...]

    @property
    def bodies(self) -> Iterator[Body]:
        yield self.body
        for message in self.messages:
            yield message.body


@dataclass(slots=True, eq=False)
class NoteEntry:
    """A record about the journal itself, such as a gap."""

    body: Body
    follows_gap: bool = False
    """True if records are missing before this one, so that a snapshot must follow."""

    @property
    def messages(self) -> tuple[MessageEntry, ...]:
        return ()

    @property
    def bodies(self) -> Iterator[Body]:
        yield self.body


JournalEntry = MessageEntry | StepEntry | NoteEntry


class StateUpdate(NamedTuple):
    """The states of actors that received a message without emitting anything.

    These updates are not recorded, but are kept for the next snapshot.
    """

    checkpoints: Mapping[PartName, ActorCheckpoint]


class RecordGroup(NamedTuple):
    """Records that are written atomically."""

    bodies: list[Body]
    entry: JournalEntry


@dataclass(slots=True)
class DroppedRecords:
    """A summary of records that were dropped because the buffer was full."""

    count: int = 0
    first: str = ""
    last: str = ""
    """Hybrid time of the last dropped record; `first` is that of the first."""

    checkpoints: dict[PartName, ActorCheckpoint] = field(default_factory=dict)
    """The actors' states after the dropped records, kept for the next snapshot."""

    def add(self, entry: JournalEntry, hlc: HybridTime) -> None:
        if isinstance(entry, StepEntry):
            self.checkpoints[entry.actor] = entry.checkpoint
        self.count += 1
        self.last = format_hlc(hlc)
        self.first = self.first or self.last


def entry_size(entry: JournalEntry) -> Bytes:
    """Return the buffer space that the entry occupies."""
    return sum(len(body) + RECORD_OVERHEAD for body in entry.bodies)


def message_number(message: MessageId) -> int:
    """Return the sequence number in a message ID. Messages are numbered in journal
    order.
    """
    return int(message[message.rindex("/") + 1 :])


def message_entry(envelope: Envelope[Message]) -> MessageEntry:
    message = envelope.message
    return MessageEntry(
        id=envelope.id,
        message_type=type(message),
        body=message_body(envelope),
        coalescing_key=message_coalescing_key(envelope),
        skipped=message.skipped if isinstance(message, ObservationSuperseded) else None,
    )


def step_entry(
    actor: PartName,
    received: Envelope[Message],
    step: Step[Any],
    emitted: Sequence[Envelope[Message]],
    stamp: tuple[HybridTime, Instant],
) -> StepEntry | StateUpdate:
    """Encode a step taken at `stamp`, or return only the new state if the step changed
    nothing but the actor's state.
    """
    if step.is_state_only:
        return StateUpdate({actor: ActorCheckpoint(step.state, received.id)})
    return StepEntry(
        actor=actor,
        rule=step.rule,
        checkpoint=ActorCheckpoint(step.state, received.id),
        received=received.id,
        body=step_body(actor, received.id, step, emitted, *stamp),
        messages=tuple(message_entry(envelope) for envelope in emitted),
    )
