"""Coalescing routine records does not change the result of replay.

Two actors run independently: `election` receives messages from bridges, and `listener`
receives those of `election`. After each event of a random scenario, replay must
reproduce every step with the same rule, facts (the whole state) and emitted messages.
"""

import tempfile
from collections import deque
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.appender import JournalAppender
from regnal.journal.entries import message_entry, step_entry
from regnal.journal.hlc import MessageStamper
from regnal.journal.options import JournalOptions
from regnal.journal.reader import JournalRecord
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import StoreAnswered
from regnal.messages.envelope import Envelope
from regnal.messages.lease import LeaderRenewed, RenewLeader
from regnal.messages.timers import TimerFired
from tests.actors.builders import run_step
from tests.examples import examples, slow_after
from tests.journal.builders import IDENTITY, TOY, FakeTime, ToyState, records
from tests.journal.replaying import Replay


@dataclass(frozen=True, slots=True)
class ListenerState:
    """State of the listener."""

    deadline: Instant = 0.0


def listen(
    before: ListenerState, received: ListenerState, envelope: Envelope[Message]
) -> Step[ListenerState]:
    """Record a step without output whenever the deadline changes."""
    assert isinstance(envelope.message, RenewLeader)
    now = ListenerState(envelope.message.deadline)
    if now == received:
        return Step(now)
    return Step(now, rule="listened", facts={"before": received})


LISTENER = ActorDefinition(
    name="listener",
    handles=(RenewLeader,),
    state=ListenerState,
    initial=lambda member: ListenerState(),
    handle=listen,
)


@dataclass
class Scenario:
    """A member with two actors whose mailboxes the test processes."""

    directory: Path
    options: JournalOptions
    time: FakeTime = field(default_factory=FakeTime)
    election: ToyState = field(default_factory=ToyState)
    listener: ListenerState = field(default_factory=ListenerState)
    for_election: deque[Envelope[Message]] = field(default_factory=deque)
    for_listener: deque[Envelope[Message]] = field(default_factory=deque)

    def __post_init__(self) -> None:
        self.stamper = MessageStamper("pg1", 1, self.time.clocks)
        self.ledger = JournalAppender(
            self.directory, IDENTITY, self.stamper, (TOY, LISTENER), self.options
        )
        self.ledger.open()

    def emit(self, message: Message, *, trace: str | None = None) -> None:
        emitted = self.stamper.envelope(
            message, emitted_by="dcs", cause=None, trace=trace
        )
        self.ledger.submit(message_entry(emitted))
        self.for_election.append(emitted)

    def elect(self) -> None:
        """Dispatch one message to the election actor."""
        if self.for_election:
            received = self.for_election.popleft()
            step = run_step(TOY, self.election, received)
            self.election = step.state
            self._record("election", received, step)

    def listen(self) -> None:
        """Dispatch one message to the listener."""
        if self.for_listener:
            received = self.for_listener.popleft()
            step = run_step(LISTENER, self.listener, received)
            self.listener = step.state
            self._record("listener", received, step)

    def apply_event(self, event: str) -> None:
        self.time.seconds += 1
        now = self.time.seconds
        match event:
            case "timer" | "incident":
                trace = "pg1/1/1" if event == "incident" else None
                self.emit(TimerFired(name="heartbeat", due_at=now), trace=trace)
            case "renewed":
                # A short lease, so that stale state would make the actor give up.
                self.emit(LeaderRenewed(member="pg1", valid_until=now + 6))
            case "answered":
                self.emit(StoreAnswered())
            case "elect":
                self.elect()
            case "listen":
                self.listen()
            case "beat":
                self.beat()
            case "quiet":
                for _ in range(12):
                    self.time.seconds += 1
                    self.beat()
            case "roll":
                self.ledger.rotate("asked")

    def beat(self) -> None:
        self.emit(LeaderRenewed(member="pg1", valid_until=self.time.seconds + 6))
        self.emit(TimerFired(name="heartbeat", due_at=self.time.seconds))
        for _ in range(3):
            self.elect()
        for _ in range(2):
            self.listen()

    def _record(
        self,
        actor: str,
        received: Envelope[Message],
        step: Step[ToyState] | Step[ListenerState],
    ) -> None:
        emitted = [
            self.stamper.envelope(
                m, emitted_by=actor, cause=received, trace=received.trace
            )
            for m in step.emitted
        ]
        self.for_listener.extend(
            e for e in emitted if isinstance(e.message, RenewLeader)
        )
        stamp = self.stamper.stamp(), self.time.seconds
        self.ledger.submit(step_entry(actor, received, step, emitted, stamp))

    @property
    def expected_states(self) -> tuple[ToyState, ListenerState]:
        """The states after both actors handle all queued messages."""
        election, listener = self.election, self.listener
        for envelope in self.for_election:
            election = run_step(TOY, election, envelope).state
        for envelope in self.for_listener:
            listener = run_step(LISTENER, listener, envelope).state
        return election, listener

    def read(self) -> list[JournalRecord]:
        return records(self.directory, with_held=True)


def replayed(found: list[JournalRecord]) -> tuple[ToyState, ListenerState]:
    return (
        Replay(TOY).take_all(found).final_state(),
        Replay(LISTENER).take_all(found).final_state(),
    )


EVENTS = st.sampled_from(
    [
        *("timer", "renewed", "incident", "answered", "roll"),
        *("elect", "elect", "listen", "listen", "beat", "beat", "quiet"),
    ]
)


@given(st.lists(EVENTS, max_size=12) | st.lists(EVENTS, min_size=20, max_size=40))
@examples(15)
def test_replay_reproduces_every_retained_step(events: list[str]) -> None:
    with tempfile.TemporaryDirectory() as name:
        scenario = Scenario(Path(name), JournalOptions(quiet_bytes=3_000))
        for event in events:
            scenario.apply_event(event)
            scenario.ledger.tick()
            found = scenario.read()
            assert replayed(found) == scenario.expected_states
            last = max(i for i, r in enumerate(found) if r.kind == "start")
            assert replayed(found[last:]) == scenario.expected_states, (
                "the last segment alone"
            )


@given(st.lists(EVENTS, max_size=40))
@examples(25)
def test_retained_steps_are_complete_and_omitted_records_are_counted(
    events: list[str],
) -> None:
    with tempfile.TemporaryDirectory() as name:
        scenario = Scenario(Path(name), JournalOptions(quiet_bytes=3_000))
        for event in events:
            scenario.apply_event(event)
        scenario.ledger.release()
        scenario.ledger.write()
        found = [r for r in records(scenario.directory) if "recalled" not in r.fields]
    ids = [r.fields["id"] for r in found if r.kind == "message"]
    assert len(ids) == len(set(ids))
    steps = [r for r in found if r.kind == "step"]
    for step in steps:
        index = found.index(step)
        emitted = step.fields.get("said", [])
        after = [r.fields.get("id") for r in found[index + 1 :]]
        assert after[: len(emitted)] == emitted, "a step is followed by its output"
        assert step.fields["heard"] in ids, "the input of a step is journaled"
    omitted = sum(r.fields["omitted"] for r in found if r.kind == "quiet")
    assert omitted == sum(r.fields.get("repeats", 0) for r in found)


@pytest.mark.heavy
@pytest.mark.parametrize("hours", slow_after([4, 24], 1))
def test_idle_day_produces_few_records(tmp_path: Path, hours: int) -> None:
    scenario = Scenario(tmp_path, replace(JournalOptions(), segment_age=1e9))
    for _ in range(hours * 360):
        scenario.time.seconds += 10
        scenario.beat()
        scenario.ledger.tick()
    scenario.ledger.release()
    scenario.ledger.write()
    found = scenario.read()
    assert replayed(found) == scenario.expected_states
    quiet = [r for r in found if r.kind == "quiet"]
    assert len(quiet) == hours  # one per hour
    # Per hour: a `quiet` record, two snapshots, two messages, two steps and one output.
    assert len(found) <= 3 + hours * (3 + 5 + 2)


def test_undelivered_messages_are_not_coalesced(tmp_path: Path) -> None:
    scenario = Scenario(tmp_path, JournalOptions(quiet_bytes=1_000))
    for _ in range(6):
        scenario.time.seconds += 1
        scenario.emit(TimerFired(name="heartbeat", due_at=scenario.time.seconds))
    scenario.ledger.tick()
    found = [r for r in scenario.read() if r.kind == "message"]
    assert len(found) == 6
    for _ in range(6):
        scenario.elect()
    scenario.ledger.tick()
    assert replayed(scenario.read()) == scenario.expected_states
