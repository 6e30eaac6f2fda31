"""A reference replay of one actor, which checks the guarantees of the journal.

The actor receives each message of its types once, in order. A step record means that it
has handled all messages up to that one; a message without a step has no output. A
snapshot gives its state after the named message.
"""

from collections import deque
from collections.abc import Iterable

from pydantic_core import from_json

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.decoding import (
    JournaledStep,
    decode_envelope,
    decode_state,
    decode_step,
)
from regnal.journal.encoding import json_bytes, to_json_types
from regnal.journal.entries import message_number
from regnal.journal.reader import JournalRecord
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from tests.actors.builders import run_step


class Replay[S]:
    """Replays the records of one journal and asserts that each step is reproduced."""

    def __init__(self, actor: ActorDefinition[S]) -> None:
        self.state = actor.initial("pg1")
        self.compared = 0
        self._actor = actor
        self._waiting: deque[Envelope[Message]] = deque()
        self._queued = 0
        """Number of the last message that was put into the mailbox."""

        self._handled = 0

    def take_all(self, records: Iterable[JournalRecord]) -> Replay[S]:
        for record in records:
            self.take(record)
        return self

    def take(self, record: JournalRecord) -> None:
        match record.kind:
            case "start" if record.fields["why"] == "opened":
                # A new incarnation starts without state or queued messages.
                self.state = self._actor.initial("pg1")
                self._waiting.clear()
                self._queued = self._handled = 0
            case "snapshot" if record.fields["actor"] == self._actor.name:
                self._take_snapshot(record)
            case "message":
                self._take_message(decode_envelope(record))
            case "step" if record.fields["actor"] == self._actor.name:
                self._take_step(decode_step(record))

    def final_state(self) -> S:
        """Return the state after all queued messages are handled."""
        state = self.state
        for envelope in self._waiting:
            state = run_step(self._actor, state, envelope).state
        return state

    def _take_snapshot(self, record: JournalRecord) -> None:
        received = record.fields.get("heard")
        number = message_number(received) if received else 0
        if number < self._handled:
            return
        self.state = decode_state(record, self._actor)
        self._handled = number
        self._queued = max(self._queued, number)
        while self._waiting and message_number(self._waiting[0].id) <= number:
            self._waiting.popleft()

    def _take_message(self, envelope: Envelope[Message]) -> None:
        number = message_number(envelope.id)
        if number > self._queued and isinstance(envelope.message, self._actor.handles):
            self._queued = number
            self._waiting.append(envelope)

    def _take_step(self, taken: JournaledStep) -> None:
        if message_number(taken.received) <= self._handled:
            return
        while True:
            assert self._waiting, f"{taken.received} is not in the journal"
            envelope = self._waiting.popleft()
            step = run_step(self._actor, self.state, envelope)
            self.state = step.state
            self._handled = message_number(envelope.id)
            if envelope.id == taken.received:
                self._compare(taken, step)
                return
            assert not step.emitted
            assert step.rule is None

    def _compare(self, taken: JournaledStep, step: Step[S]) -> None:
        self.compared += 1
        assert taken.rule == step.rule
        assert taken.facts == from_json(json_bytes(to_json_types(step.facts)))
        assert len(taken.emitted) == len(step.emitted)
