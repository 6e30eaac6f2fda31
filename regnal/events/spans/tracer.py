"""The tracer, which converts a member's journal to spans one record at a time.

    tracer = Tracer(reporter)
    tracer.record_rule(rule)       # for each step, before its messages
    spans = tracer.process(envelope)

A *trace segment* is a period of activity on this member, from the first symptom until
recovery. Its spans are returned as soon as their trace is known. If a leadership term
ends, they belong to that event's trace, which all members share. Otherwise the trace segment
gets its own trace when it closes. `triggers.handle_message`, `leader_keys` and `operations` interpret
the messages.
"""

from typing import get_args

from pydantic import ValidationError

from regnal.actors.facts_update import update_facts_from_journal
from regnal.events.cloudevents import Reporter
from regnal.events.spans import semantic_attributes
from regnal.events.spans.commands import (
    COMMANDS,
    HEARTBEATS,
    INTENTS,
    OUTCOMES,
    CommandResult,
)
from regnal.events.spans.open_trace import Clock, SegmentTracker
from regnal.events.spans.span import Span
from regnal.events.spans.state import FiredRule, TracerState
from regnal.events.spans.triggers import handle_daemon_start, handle_message
from regnal.messages import (
    daemon,
    fencing,
    incidents,
    lease,
    operations,
    requests,
    takeover,
)
from regnal.messages import postgres as pg
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Instant, JsonText, Message, kind_of
from regnal.messages.cluster import ClusterObserved, StoreAnswered, StoreUnreachable
from regnal.messages.dcs_changes import StoreBack, StoreLost
from regnal.messages.envelope import Envelope

_DECISIONS: tuple[type[Message], ...] = get_args(operations.SupervisorDecision)
_TRACED_MESSAGES: tuple[type[Message], ...] = (
    *COMMANDS,
    *INTENTS,
    *_DECISIONS,
    *(word for word in OUTCOMES if word is not lease.LeaderRenewed),
    ClusterObserved,
    StoreUnreachable,
    StoreAnswered,
    StoreLost,
    StoreBack,
    ServiceObserved,
    daemon.DaemonStarted,
    daemon.ShutdownRequested,
    daemon.ShutdownCompleted,
    pg.BackendCrashSurvived,
    pg.PostmasterExited,
    pg.ReplicationEnded,
    takeover.LeaderEnded,
    takeover.LeaderFellSilent,
    fencing.GuardFenced,
    fencing.FencingWanted,
    fencing.FencingJudged,
    incidents.IncidentOpened,
    incidents.IncidentContinued,
    incidents.IncidentSettled,
    incidents.SuccessorNoted,
    requests.SwitchoverRequested,
    requests.RestartRequested,
    requests.RestartWanted,
    requests.ReinitializeRequested,
    requests.RequestAnswered,
)
_KINDS = frozenset(kind_of(word) for word in _TRACED_MESSAGES)
_ROUTINE_MESSAGES: tuple[type[Message], ...] = (*HEARTBEATS, lease.LeaderRenewed)
_ROUTINE_KINDS = frozenset(kind_of(word) for word in _ROUTINE_MESSAGES)


class Tracer:
    """A converter from one member's journal to spans. Pass each record once, in order."""

    def __init__(
        self,
        reporter: Reporter,
        memory: JsonText | None = None,
        *,
        sample_rate: float = 0.0,
        clock: Clock | None = None,
    ) -> None:
        """Create a tracer.

        - `memory` is the saved state of a tracer that stopped at the same record. It is
          ignored if it cannot be parsed.
        - `sample_rate` is the fraction (0 to 1) of routine traces to export. If it is above
          0, heartbeat commands also become spans.
        - `clock` provides the span times. If it is None, the member's wall clock is
          used.
        """
        self.reporter = reporter
        self._tracker = SegmentTracker(reporter, sample_rate, clock)
        self.restore(memory)

    @property
    def memory(self) -> JsonText:
        return self._tracker.memory.model_dump_json(exclude_defaults=True)

    def restore(self, memory: JsonText | None) -> None:
        self._tracker.memory = TracerState()
        if memory is not None:
            try:
                self._tracker.memory = TracerState.model_validate_json(memory)
            except ValidationError:
                self._tracker.memory = TracerState()

    @property
    def is_idle(self) -> bool:
        """Return True if no trace segment is open, so that `tick` has nothing to do."""
        return self._tracker.memory.episode is None

    def handles(self, kind: str) -> bool:
        """Return True if messages of this kind currently affect the tracer. Others need
        not be decoded.
        """
        if kind in _KINDS:
            return True
        if kind in _ROUTINE_KINDS:
            return self._tracker.sample_rate > 0
        segment = self._tracker.memory.episode
        if kind == "key_written":
            return segment is not None
        if kind == "postgres_observed":
            return segment is not None and segment.awaits_stream
        return False

    def set_boot(self, boot: str) -> None:
        """Set the boot ID for the records that follow."""
        self._tracker.memory.boot = boot

    def record_rule(self, rule: FiredRule) -> None:
        """Record the name of the rule by which an actor made a decision. Call this
        before passing the resulting messages to `process`.
        """
        self._tracker.memory.rule = rule

    def tick(self, at: Instant) -> list[Span]:
        """Advance the time to `at`. If that closes the trace segment, return its spans."""
        return self._tracker.tick(at)

    def finish(self) -> list[Span]:
        """Close the open trace segment at the end of the journal, and return its spans
        marked as unfinished.
        """
        segment = self._tracker.memory.episode
        if segment is None:
            return []
        segment.attributes[semantic_attributes.UNFINISHED] = True
        return self._tracker.close(
            CommandResult({semantic_attributes.UNFINISHED: True})
        )

    def process(self, envelope: Envelope[Message]) -> list[Span]:
        """Process a message, and return the spans that are now finished and assigned to
        a trace.
        """
        message = envelope.message
        if isinstance(message, daemon.DaemonStarted):
            return handle_daemon_start(self._tracker, envelope, message)
        spans = self._tracker.tick(envelope.at)
        spans += handle_message(self._tracker, envelope)
        memory = self._tracker.memory
        memory.facts = update_facts_from_journal(memory.facts, message, envelope.at)
        return spans + self._tracker.flush_finished_spans()
