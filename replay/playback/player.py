"""Run the current version's actors on the messages that a journal recorded.

    for event in replay_journal(directory, ACTORS):
        match event:
            case Replayed(actor=actor, before=before, step=step): ...

The result is a stream of events in journal order, one actor step at a time. Only the
actors' states and queued messages are kept in memory, however large the journal is.
"""

from collections.abc import Callable, Container, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from regnal.actors.member import dispatch_to_actor
from regnal.actors.step import ActorDefinition, Step
from regnal.journal.chain_check import Damage
from regnal.journal.decoding import UndecodableRecord, complete_snapshot, decode_state
from regnal.journal.paths import RecordNumber
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.messages.base import Bytes, Message
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.frozen import frozen
from regnal.replay.playback.delivery_order import (
    DeliveryEvent,
    DeliveryTracker,
    JournaledFailure,
    MessageDelivered,
    RecordedDelivery,
    RunStarted,
    SnapshotReached,
    StepSkipped,
    UnusableRecord,
)
from regnal.replay.playback.diff import FieldChange, state_changes
from regnal.replay.playback.wording import with_current_wording


@frozen
class Replayed:
    """Event: the current version of an actor handled a recorded message."""

    actor: PartName
    received: Envelope[Message]
    record: RecordNumber
    """Record number of the message."""

    before: Any
    """The actor's state before the message."""

    step: Step[Any] | None
    """The replayed step, or None if the actor raised `error`."""

    error: Exception | None
    recorded: RecordedDelivery | JournaledFailure | None
    """The recorded result, or None if the actor only updated its state and recorded no
    step.
    """

    is_doubtful: bool
    """True if records may be missing since the last snapshot, so that `before` may be
    wrong.
    """


class SnapshotRestored(NamedTuple):
    """Event: replay reached a snapshot of an actor's state."""

    actor: PartName
    record: JournalRecord
    recorded: Any
    """The state in the snapshot, or None if it is unreadable."""

    replayed: Any
    """The state that replay produced, or None if the actor's state was unknown."""

    changes: tuple[FieldChange, ...]
    """Differences from the recorded to the replayed state, if both are known."""

    is_doubtful: bool


ReplayEvent: TypeAlias = (
    RunStarted | Replayed | SnapshotRestored | StepSkipped | UnusableRecord
)


class JournalReplayer:
    """Replayer of one member's journal, which consumes the records in order."""

    def __init__(self, actors: Sequence[ActorDefinition[Any]]) -> None:
        self.states: dict[PartName, Any] = {}
        """The current state of each actor whose state is known."""

        self.deliveries = DeliveryTracker(actors)
        self._actors = {
            actor_definition.name: actor_definition for actor_definition in actors
        }
        self._snapshot: JournalRecord | None = None
        """The most recent snapshot record."""

    def process(self, item: JournalRecord | Damage) -> Iterator[ReplayEvent]:
        """Replay one record, or the damage found in its place, and yield the resulting
        events.
        """
        if isinstance(item, JournalRecord) and item.kind == "snapshot":
            item = self._snapshot = complete_snapshot(item, self._snapshot)
        for event in self.deliveries.process(item):
            yield from self._handle(event)

    def finish(self) -> Iterator[ReplayEvent]:
        """Yield the remaining events at the end of the journal."""
        for event in self.deliveries.finish():
            yield from self._handle(event)

    def limit_to(self, actors: Container[PartName]) -> None:
        """Stop replaying all other actors. Their recorded steps are reported as skipped."""
        self._actors = {
            name: one for name, one in self._actors.items() if name in actors
        }
        self.states = {name: one for name, one in self.states.items() if name in actors}

    def settled_state(self, actor: PartName) -> Any:
        """Return the actor's state after its queued messages, or None if the state is
        unknown.

        Stop at the first message that would make the actor emit a step. The journal
        would contain that step if the actor had received the message.
        """
        state = self.states.get(actor)
        if state is None:
            return None
        for envelope, _ in self.deliveries.waiting(actor):
            step = dispatch_to_actor(self._actors[actor], state, envelope).step
            if step is None or not step.is_state_only:
                break
            state = step.state
        return state

    def _handle(self, event: DeliveryEvent) -> Iterator[ReplayEvent]:
        match event:
            case MessageDelivered():
                yield from self._dispatch(event)
            case SnapshotReached():
                yield from self._restore(event)
            case RunStarted(member=member, is_opened=is_opened):
                self.states = (
                    {name: d.initial(member) for name, d in self._actors.items()}
                    if is_opened
                    else {}
                )
                yield event
            case StepSkipped() | UnusableRecord():
                yield event

    def _dispatch(self, event: MessageDelivered) -> Iterator[Replayed | StepSkipped]:
        actor, envelope = event.actor, event.envelope
        if actor not in self.states:
            if event.recorded is not None:
                yield StepSkipped(actor, event.recorded.record)
            return
        before = self.states[actor]
        result = dispatch_to_actor(self._actors[actor], before, envelope)
        self.states[actor] = result.state
        yield Replayed(
            actor=actor,
            received=envelope,
            record=event.record,
            before=before,
            step=result.step,
            error=result.error,
            recorded=event.recorded,
            is_doubtful=event.is_doubtful,
        )

    def _restore(
        self, event: SnapshotReached
    ) -> Iterator[SnapshotRestored | UnusableRecord]:
        actor, record, is_doubtful = event
        if actor not in self._actors:
            return
        actor_definition, replayed = self._actors[actor], self.states.get(actor)
        recorded: Any = None
        found: tuple[FieldChange, ...] = ()
        try:
            recorded = with_current_wording(decode_state(record, actor_definition))
        except UndecodableRecord as error:
            yield UnusableRecord(record.n, f"{actor}: {error}")
            if is_doubtful:
                self.states.pop(actor, None)
        else:
            if replayed is not None:
                written = record.fields["state"]
                found = state_changes(actor_definition, written, recorded, replayed)
            # Keep a matching replayed state, because it includes fields that older
            # snapshots lack.
            if replayed is None or is_doubtful or found:
                self.states[actor] = recorded
        yield SnapshotRestored(actor, record, recorded, replayed, found, is_doubtful)


def replay_journal(
    directory: Path,
    actors: Sequence[ActorDefinition[Any]],
    window: JournalWindow = ALL_RECORDS,
    *,
    on_progress: Callable[[Bytes], None] = lambda size: None,
) -> Iterator[ReplayEvent]:
    """Replay one member's journal from its first snapshot or start. May raise OSError.

    `on_progress` is called with the size of each record read. Every segment that overlaps
    `window` is replayed in full, because the snapshots are at its start.
    """
    replayer = JournalReplayer(actors)
    for item in scan(directory, window, with_held=True, whole_segments=True):
        if isinstance(item, JournalRecord):
            on_progress(len(item.stored_line))
        yield from replayer.process(item)
    yield from replayer.finish()
