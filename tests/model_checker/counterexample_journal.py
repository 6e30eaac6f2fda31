"""Write a counterexample as the journals that the members' daemons would have written.

    write_journals(scenario, report, directory)

The model keeps its clock fixed and caches the daemons' steps. This module delivers the
same messages to the same actors again with advancing timestamps, and records each step.
`regnal explain` can then report the counterexample, and `regnal replay verify`
reproduces the same decisions.
"""

from collections import deque
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from regnal.actors.member import dispatch, initial_member
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition
from regnal.journal.hlc import HostClocks, MessageStamper, Microseconds
from regnal.messages.base import Instant, MemberName, Message, Seconds, kind_of
from regnal.messages.daemon import DaemonStarted
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.lease import TakeOverLeader
from regnal.messages.term_record import Term, term_id
from regnal.messages.timers import SetTimer, TimerFired
from regnal.replay.simulation.recording import VERSIONS, Recorder
from tests.model_checker.canonical import NOW, shift_time
from tests.model_checker.counterexample import apply_move
from tests.model_checker.daemon import MODELED_ACTORS
from tests.model_checker.daemon_events import (
    DaemonEvent,
    DaemonExits,
    DaemonHandlesNext,
    DaemonReceives,
    DaemonStarts,
    DrillRuns,
    TimeAdvances,
)
from tests.model_checker.explore import ExplorationResult, build_initial_state
from tests.model_checker.scenarios import ModelScenario
from tests.model_checker.successors import Model

SCOPE = "model"
START_US: Microseconds = 1_767_225_600_000_000
"""Wall-clock time at which the journals start. The value, January 1, 2026, is
arbitrary.
"""

TRANSITION_US: Microseconds = 100
"""Wall-clock time added for each transition.

Transitions take no time in the model, but journal readers need distinct timestamps to
order them.
"""

SENDER_BY_MODULE: dict[str, PartName] = {
    "cluster": "dcs",
    "daemon": "process",
    "dcs_cache": "configuration_files",
    "fencing": "guard",
    "lease": "dcs",
    "operations": "operator",
    "postgres": "operator",
    "probes": "prober",
    "requests": "http",
    "settings": "configuration_files",
    "takeover": "beats",
    "timers": "timers",
}
"""The bridge recorded as the sender of a message, by the name of the module that
defines the message.
"""

SENDER_BY_KIND: dict[str, PartName] = {
    "postgres_observed": "monitor",
    "postmaster_exited": "monitor",
    "replication_ended": "monitor",
    "beats_begun": "guard",
    "standbys_heard": "guard",
    "receiving_stopped": "tuner",
    "receiving_goes_on": "tuner",
    "promise_found": "postgres",
}
"""Overrides of `SENDER_BY_MODULE` for individual message kinds."""


def write_journals(
    scenario: ModelScenario,
    report: ExplorationResult,
    directory: Path,
    actors: Sequence[ActorDefinition[Any]] = MODELED_ACTORS,
) -> None:
    """Write one journal per member under `directory`, from the first daemon start to
    the invariant violation.

    Raises OSError if a journal cannot be written.
    """
    model = Model(scenario.bounds, actors)
    cluster = RecordedCluster(scenario, actors, directory)
    model.context.on_events = cluster.apply_events
    try:
        state = build_initial_state(model, scenario.initial_state)
        for move in report.path:
            state = apply_move(model, state, move).after
    finally:
        cluster.close()


class RecordedCluster:
    """The journal-writing daemons of all members, driven by the transitions of a
    counterexample.
    """

    def __init__(
        self,
        scenario: ModelScenario,
        actors: Sequence[ActorDefinition[Any]],
        directory: Path,
    ) -> None:
        self._elapsed: Seconds = 0
        self._moves = 0
        self._in_drill: list[Seconds] = [0] * scenario.bounds.members
        """The time that has passed for each member alone."""

        self._members = [
            RecordedDaemon(
                name,
                Recorder(directory / name, name, SCOPE, actors),
                actors,
                HostClocks(wall=self._wall, boot=partial(self._boot, index)),
                interleaved=scenario.bounds.interleaved,
            )
            for index, name in enumerate(scenario.bounds.names)
        ]

    def apply_events(self, events: Sequence[DaemonEvent]) -> None:
        """Apply the events of one transition to the daemons that they concern."""
        self._moves += 1
        for one in events:
            match one:
                case TimeAdvances(seconds=seconds):
                    self._elapsed += seconds
                case DaemonStarts(member=index):
                    self._members[index].start()
                case DaemonExits(member=index):
                    self._members[index].stop()
                case DaemonReceives(member=index, message=message):
                    shifted = shift_time(message, NOW - self._boot(index))
                    self._members[index].receive(self._with_recorded_terms(shifted))
                case DaemonHandlesNext(member=index):
                    self._members[index].handle_next()
                case DrillRuns(member=index, events=own):
                    before = self._elapsed
                    self.apply_events(own)
                    self._in_drill[index] += self._elapsed - before
                    self._elapsed = before

    def close(self) -> None:
        for member in self._members:
            member.stop()

    def _with_recorded_terms(self, message: Message) -> Message:
        """Replace the IDs of terms. They contain the time, which is constant in the model."""
        text = original = message.model_dump_json()
        for claimed in (one for member in self._members for one in member.claimed):
            in_model = term_id(claimed.holder, len(claimed.ancestors), NOW)
            text = text.replace(in_model, claimed.id)
        return message if text == original else message.model_validate_json(text)

    def _wall(self) -> Microseconds:
        return START_US + int(self._elapsed) * 1_000_000 + self._moves * TRANSITION_US

    def _boot(self, index: int) -> Instant:
        return NOW + self._elapsed + self._in_drill[index]


class RecordedDaemon:
    """One member's actors and journal. Messages are handled in the order that the model
    chose.
    """

    def __init__(
        self,
        name: MemberName,
        recorder: Recorder,
        actors: Sequence[ActorDefinition[Any]],
        clocks: HostClocks,
        *,
        interleaved: bool,
    ) -> None:
        self._name = name
        self._recorder = recorder
        self._routes = RoutingTable(actors)
        self._clocks = clocks
        self._interleaved = interleaved
        self._incarnation = 0
        self._is_running = False
        self._stamper = MessageStamper(name, 0, clocks)
        self._member = initial_member(self._routes, name)
        self._mailbox: deque[Envelope[Message]] = deque()
        self._timers: dict[str, Envelope[Message]] = {}
        self.claimed: deque[Term] = deque()
        """The terms that this member has asked the DCS to write, newest first."""

    def start(self) -> None:
        self._incarnation += 1
        self._is_running = True
        self._stamper = MessageStamper(self._name, self._incarnation, self._clocks)
        self._member = initial_member(self._routes, self._name)
        self._mailbox.clear()
        self._timers = {}
        self._recorder.start(self._stamper, f"model-{self._name}")
        first = DaemonStarted(
            member=self._name,
            scope=SCOPE,
            incarnation=self._incarnation,
            versions=VERSIONS,
            boot_id=f"model-{self._name}",
            pid=self._incarnation,
        )
        self._recorder.message(self._build_envelope(first, None))

    def stop(self) -> None:
        """Stop the daemon. Every exit is recorded like a kill, which leaves the journal
        unsealed.
        """
        if self._is_running:
            self._recorder.end(orderly=False)
        self._is_running = False

    def receive(self, message: Message) -> None:
        """Record a message from a bridge and deliver it to the actors."""
        cause = None
        if isinstance(message, TimerFired):
            cause = self._timers.pop(message.name, None)
        envelope = self._build_envelope(message, cause)
        self._recorder.message(envelope)
        self._deliver(envelope)
        while self._mailbox and not self._interleaved:
            self.handle_next()

    def handle_next(self) -> None:
        """Handle the first message in the mailbox, and record the resulting steps."""
        received = self._mailbox.popleft()
        self._member, results = dispatch(self._member, received)
        for result in results:
            step = result.step_or_raise()
            emitted = self._stamper.from_actor(result.actor, received, step)
            self._recorder.step(result.actor, received, step, emitted)
            for one in emitted:
                self._deliver(one)
                if isinstance(one.message, SetTimer):
                    self._timers[one.message.name] = one
                elif (
                    isinstance(one.message, WriteSync | TakeOverLeader)
                    and one.message.term
                ):
                    self.claimed.appendleft(one.message.term)

    def _deliver(self, envelope: Envelope[Message]) -> None:
        if self._routes[type(envelope.message)]:
            self._mailbox.append(envelope)

    def _build_envelope(
        self, message: Message, cause: Envelope[Message] | None
    ) -> Envelope[Message]:
        kind = kind_of(type(message))
        subject = type(message).__module__.rpartition(".")[2]
        sender = SENDER_BY_KIND.get(kind) or SENDER_BY_MODULE.get(subject, subject)
        return self._stamper.from_bridge(sender, message, cause)
