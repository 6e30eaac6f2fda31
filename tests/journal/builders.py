"""Builders for small test journals: a member and a toy actor."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.appender import JournalAppender, JournalIdentity
from regnal.journal.chain_check import Damage
from regnal.journal.entries import message_entry, step_entry
from regnal.journal.hlc import HostClocks, MessageStamper
from regnal.journal.options import JournalOptions
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.dcs_commands import ReadCluster
from regnal.messages.envelope import Envelope
from regnal.messages.lease import (
    AcquireLeader,
    LeaderReleased,
    LeaderRenewed,
    ReleaseLeader,
    RenewLeader,
)
from regnal.messages.timers import SetTimer, TimerFired
from tests.journal.replaying import Replay

IDENTITY = JournalIdentity(
    member="pg1", scope="demo", versions=(("regnal", "0.1.0"),), boot_id="boot-1"
)


COMMANDS_BY_NAME: dict[str, Message] = {
    "acquire": AcquireLeader(member="pg1", ttl=30, deadline=1.0),
    "read": ReadCluster(deadline=1.0),
    "wait": SetTimer(name="wake", at=1.0),
}
"""Commands that the toy actor emits on `StoreUnreachable`, keyed by the error text."""


@dataclass(frozen=True, slots=True)
class ToyState:
    """State of the toy actor: the latest value from each message type."""

    beat_at: Instant = 0.0
    valid_until: Instant = float("inf")
    answers: int = 0
    """Number of non-routine messages received. Routine messages may be coalesced."""


def handle_toy_message(memory: ToyState, envelope: Envelope[Message]) -> Step[ToyState]:
    """Handle a message in the toy actor, which renews a valid lease in each HA loop
    cycle.

    Its facts contain its whole state, so replay detects every difference.
    """
    facts = {"memory": memory}
    match envelope.message:
        case TimerFired(due_at=at) if at > memory.valid_until:
            # Reached if replay uses stale state.
            gone = ReleaseLeader(member="pg1", last_lsn=None, deadline=at)
            return Step(replace(memory, answers=-1), (gone,), "give_up", facts)
        case TimerFired(due_at=at):
            renewal = RenewLeader(member="pg1", ttl=30, deadline=at + 10)
            return Step(replace(memory, beat_at=at), (renewal,), "renew", facts)
        case LeaderRenewed(valid_until=until):
            return Step(replace(memory, valid_until=until))
        case StoreUnreachable(error=order) if order in COMMANDS_BY_NAME:
            updated = replace(memory, answers=memory.answers + 1)
            return Step(updated, (COMMANDS_BY_NAME[order],), order, facts)
        case _:
            return Step(replace(memory, answers=memory.answers + 1), (), "count", facts)


TOY = ActorDefinition(
    name="election",
    handles=(
        TimerFired,
        LeaderRenewed,
        StoreAnswered,
        StoreUnreachable,
        LeaderReleased,
    ),
    state=ToyState,
    initial=lambda member: ToyState(),
    handle=lambda before, memory, envelope: handle_toy_message(memory, envelope),
)


@dataclass
class FakeTime:
    """Clocks that the test advances."""

    seconds: float = 1_000.0
    clocks: HostClocks = field(init=False)

    def __post_init__(self) -> None:
        self.clocks = HostClocks(
            wall=lambda: 1_700_000_000_000_000 + int(self.seconds * 1_000_000),
            boot=lambda: self.seconds,
        )


@dataclass
class Member:
    """A member that writes its journal from one thread."""

    directory: Path
    options: JournalOptions = field(default_factory=JournalOptions)
    time: FakeTime = field(default_factory=FakeTime)
    incarnation: int = 1
    memory: ToyState = field(default_factory=ToyState)
    identity: JournalIdentity = IDENTITY
    stamper: MessageStamper = field(init=False)
    ledger: JournalAppender = field(init=False)
    mailbox: deque[Envelope[Message]] = field(default_factory=deque)

    def __post_init__(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        name = self.identity.member
        self.stamper = MessageStamper(name, self.incarnation, self.time.clocks)
        self.ledger = JournalAppender(
            self.directory, self.identity, self.stamper, (TOY,), self.options
        )

    def open(self) -> Member:
        self.ledger.open()
        return self

    def make_envelope(self, message: Message, by: str = "dcs") -> Envelope[Message]:
        return self.stamper.envelope(message, emitted_by=by, cause=None, trace=None)

    def enter(self, message: Message, by: str = "dcs") -> Envelope[Message]:
        """Journal a bridge's message and queue it for the actor."""
        envelope = self.make_envelope(message, by)
        self.ledger.submit(message_entry(envelope))
        if isinstance(message, TOY.handles):
            self.mailbox.append(envelope)
        return envelope

    def dispatch_next(self) -> None:
        """Dispatch the next queued message to the actor."""
        received = self.mailbox.popleft()
        step = handle_toy_message(self.memory, received)
        self.memory = step.state
        emitted = [
            self.stamper.envelope(
                one, emitted_by="election", cause=received, trace=None
            )
            for one in step.emitted
        ]
        stamp = self.stamper.stamp(), self.time.seconds
        self.ledger.submit(step_entry("election", received, step, emitted, stamp))

    def deliver(self, message: Message) -> None:
        """Journal the message and dispatch all queued messages."""
        self.enter(message)
        while self.mailbox:
            self.dispatch_next()

    def run_heartbeat(self) -> None:
        """Run one routine HA loop cycle: two external messages and two steps."""
        self.time.seconds += 10
        self.deliver(TimerFired(name="heartbeat", due_at=self.time.seconds))
        self.deliver(LeaderRenewed(member="pg1", valid_until=self.time.seconds + 30))

    @property
    def expected_state(self) -> ToyState:
        """The actor's state after it handles all queued messages."""
        memory = self.memory
        for envelope in self.mailbox:
            memory = handle_toy_message(memory, envelope).state
        return memory


def records(
    directory: Path, *, with_held: bool = False, is_live: bool = False
) -> list[JournalRecord]:
    """Return all records, and assert that the journal has no damage.

    A live journal may end inside the record that the writer is appending.
    """
    items = list(scan(directory, with_held=with_held))
    damages = [
        item
        for item in items
        if isinstance(item, Damage) and (item.is_serious or not is_live)
    ]
    assert damages == [], damages
    return [item for item in items if isinstance(item, JournalRecord)]


def damages(directory: Path) -> list[Damage]:
    return [item for item in scan(directory) if isinstance(item, Damage)]


def kinds(found: Sequence[JournalRecord]) -> list[str]:
    return [record.kind for record in found]


def replay_state(found: Sequence[JournalRecord]) -> ToyState:
    """Return the toy actor's state after replaying all records."""
    return Replay(TOY).take_all(found).final_state()


def first_incarnation(found: Sequence[JournalRecord]) -> Sequence[JournalRecord]:
    """The records of the first incarnation."""
    starts = [
        index
        for index, record in enumerate(found)
        if record.kind == "start" and record.fields["why"] == "opened"
    ]
    return found[: [*starts, len(found)][1]]


def last_segment(directory: Path) -> Path:
    return max(directory.glob("journal-*.jsonl"))
