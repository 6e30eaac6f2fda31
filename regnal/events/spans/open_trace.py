"""The lifecycle of the current trace segment: when it opens and closes, and when its
spans are exported.

`leader_keys`, `operations` and `triggers` interpret messages and update the trace
segment.
"""

from collections.abc import Callable
from typing import TypeAlias

from regnal.events.cloudevents import Reporter
from regnal.events.spans import pending_spans, semantic_attributes
from regnal.events.spans.commands import (
    INTENT_KINDS,
    OPERATION_KINDS,
    SUCCESS,
    Attributes,
    CommandResult,
)
from regnal.events.spans.semantic_attributes import RootName
from regnal.events.spans.span import Span, TraceId, UnixNanos
from regnal.events.spans.span_builder import SpanBuilder, trace_of
from regnal.events.spans.state import MAXIMUM_TRACES, TracerState, TraceSegment
from regnal.events.tracing import trace_id
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.envelope import Envelope

LINGER: Seconds = 5.0
"""Time after its last activity at which a trace segment is closed."""

ROUTINE_LINGER: Seconds = 1.0
STREAM_TIMEOUT: Seconds = 600.0
"""Time for which a trace segment stays open while a standby has not resumed streaming.
"""

OUTCOME_TIMEOUT: Seconds = 60.0
"""Time after which a command without an outcome is considered unanswered. PostgreSQL
operations are exempt.
"""

Clock: TypeAlias = Callable[[str, Instant], UnixNanos]
"""A function that converts a boot ID and an instant of that boot to wall clock time."""

PRIMARY_PHASES = ("primary", "promoting", "checkpointing")
_SETTLED = ("unknown", "absent", "stopped", "primary", "standby")
_BUSY_PHASES = ("elect", "promotion", "fencing")
_PROVISIONAL_ROOTS: frozenset[RootName] = frozenset(
    {*semantic_attributes.ROUTINE_ROOTS, "start"}
)
"""Provisional trace segment types, which a later symptom reclassifies instead of
starting a new trace segment.
"""


class SegmentTracker:
    """The tracker of one member's current trace segment and of the trace to which it
    belongs.
    """

    def __init__(
        self, reporter: Reporter, sample_rate: float, clock: Clock | None
    ) -> None:
        """See `Tracer` for the parameters."""
        self.reporter = reporter
        self.memory = TracerState()
        self.sample_rate = sample_rate
        self._clock = clock

    def tick(self, at: Instant) -> list[Span]:
        """Advance the time to `at`. If that closes the trace segment, return its spans."""
        segment = self.memory.episode
        if segment is None:
            return []
        self._expire(segment, at)
        since = at - self._instant(segment, segment.last)
        if self.is_busy(segment):
            return []
        return self.close() if since >= self._linger(segment) else []

    def _linger(self, segment: TraceSegment) -> Seconds:
        """Return the time for which an inactive trace segment stays open."""
        if segment.awaits_stream:
            return STREAM_TIMEOUT
        if segment.ending is None and segment.has_request and self.memory.request:
            return OUTCOME_TIMEOUT  # the switchover is still pending
        return (
            ROUTINE_LINGER
            if segment.what in semantic_attributes.ROUTINE_ROOTS
            else LINGER
        )

    def record_symptom(
        self,
        envelope: Envelope[Message],
        what: RootName,
        attributes: Attributes | None = None,
        *,
        is_fresh: bool = True,
    ) -> list[Span]:
        """Open a trace segment of type `what`, or add this symptom to the current trace
        segment.

        If `is_fresh` is set and the current trace segment is practically finished,
        close it first and return its spans.
        """
        spans: list[Span] = []
        segment = self.memory.episode
        if segment is not None and is_fresh and self._may_be_over(segment):
            spans = self.close()
            segment = None
        now = self.timestamp(envelope)
        if segment is None:
            key = self.memory.reigns.key
            segment = TraceSegment(
                opened_by=envelope.id,
                what=what,
                start=now,
                last=now,
                anchor=envelope.at,
                anchor_wall=now,
                was_leader=self.memory.facts.phase in PRIMARY_PHASES,
                leader=key.name if key else None,
                revision=str(key.revision) if key else "",
            )
            self.memory.episode = segment
        pending_spans.reclassify(segment, what)
        if what == "upgrade":
            segment.upgrade = self.memory.upgrade
        segment.last = max(segment.last, now)
        segment.attributes |= attributes or {}
        return spans

    def _may_be_over(self, segment: TraceSegment) -> bool:
        is_successor = segment.ending and segment.ending.leader == self.reporter.member
        if self.is_busy(segment) or (
            is_successor and self.memory.facts.phase == "standby"
        ):
            return False
        return segment.ending is not None or segment.what not in _PROVISIONAL_ROOTS

    def is_busy(self, segment: TraceSegment) -> bool:
        memory = self.memory
        if segment.is_hanging and memory.facts.phase == "primary":
            return True
        if memory.facts.store_lost_at is not None or memory.facts.phase not in _SETTLED:
            return True
        if (
            memory.reigns.key is not None
            and not memory.reigns.is_led
            and not memory.is_down
        ):
            return True
        return any(
            draft.kind not in INTENT_KINDS if draft.kind else draft.name in _BUSY_PHASES
            for draft in segment.open
        )

    def add_event(
        self,
        envelope: Envelope[Message],
        name: str,
        attributes: Attributes | None = None,
    ) -> None:
        segment = self.memory.episode
        if segment is not None:
            pending_spans.add_event(segment, name, self.timestamp(envelope), attributes)

    def timestamp(self, envelope: Envelope[Message]) -> UnixNanos:
        if self._clock is not None:
            return self._clock(self.memory.boot, envelope.at)
        segment = self.memory.episode
        if segment is None:
            return envelope.wall_us * 1000
        return segment.anchor_wall + to_nanoseconds(envelope.at - segment.anchor)

    def _instant(self, segment: TraceSegment, wall_time: UnixNanos) -> Instant:
        return segment.anchor + (wall_time - segment.anchor_wall) / 1e9

    def _expire(self, segment: TraceSegment, at: Instant) -> None:
        """End the spans of commands whose outcome is overdue, with the error
        `no_answer`.
        """
        for draft in tuple(segment.open):
            if not draft.kind or draft.kind in INTENT_KINDS | OPERATION_KINDS:
                continue
            if at - self._instant(segment, draft.start) >= OUTCOME_TIMEOUT:
                error = CommandResult(
                    {semantic_attributes.ERROR: "no_answer"}, "no_answer", "no response"
                )
                last = segment.last
                pending_spans.end_span(segment, draft, last, error)

    def flush_finished_spans(self) -> list[Span]:
        """Return and discard the finished spans if a term has ended and its successor
        is known, since their trace is then fixed.
        """
        segment = self.memory.episode
        if segment is None or segment.ending is None or not segment.ended:
            return []
        if segment.ending.leader is None:
            return []  # this member might yet own the root span
        return self._flush(segment)

    def _flush(self, segment: TraceSegment) -> list[Span]:
        if not segment.ordinal:
            trace = trace_of(segment)
            segment.ordinal = self.memory.told.pop(trace, 0) + 1
            self.memory.told[trace] = segment.ordinal
            while len(self.memory.told) > MAXIMUM_TRACES:
                del self.memory.told[next(iter(self.memory.told))]
        spans = SpanBuilder(self.reporter, segment).spans(segment.ended)
        segment.ended = []
        return spans

    def close(self, result: CommandResult = SUCCESS) -> list[Span]:
        """Close the trace segment and return its remaining spans. A routine trace
        segment that is not sampled returns none.
        """
        segment = self.memory.episode
        if segment is None:
            return []
        self.memory.episode = None
        pending_spans.end_all(segment, result)
        is_incident = segment.ending is not None or segment.incident is not None
        if not is_incident and segment.what in semantic_attributes.ROUTINE_ROOTS:
            trace = trace_id(self.reporter.cluster, trace_of(segment))
            if not is_sampled(trace, self.sample_rate):
                return []
        spans = self._flush(segment)
        builder = SpanBuilder(self.reporter, segment)
        return [*spans, builder.top_level_span(self.memory.facts.phase)]

    def rule_attributes(self, envelope: Envelope[Message]) -> Attributes:
        found: Attributes = {semantic_attributes.MESSAGE: envelope.id}
        rule = self.memory.rule
        if rule is not None and envelope.id in rule.said:
            found[semantic_attributes.ACTOR] = rule.actor
            if rule.rule:
                found[semantic_attributes.RULE] = rule.rule
        return found

    def split_from(self, revision: str) -> list[Span]:
        """Close the trace segment if it belongs to the end of a different term than
        `revision`, and return its spans.
        """
        segment = self.memory.episode
        if segment is None or segment.ending is None:
            return []
        return [] if segment.ending.revision == revision else self.split()

    def split(self, since: UnixNanos | None = None) -> list[Span]:
        """Close the trace segment and return its spans. Commands in progress move to a new one,
        and so do the spans that started after `since`.
        """
        segment = self.segment
        moving = [
            draft
            for draft in segment.open
            if draft.kind and draft.kind not in INTENT_KINDS
        ]
        segment.open = [one for one in segment.open if one not in moving]
        late = [] if since is None else pending_spans.remove_since(segment, since)
        spans = self.close()
        if moving or late:
            first = min((*moving, *late), key=lambda draft: draft.start)
            instant = self._instant(segment, first.start)
            self.memory.episode = TraceSegment(
                opened_by=first.key,
                what="upkeep",
                start=first.start,
                last=max(one.end or one.start for one in (first, *late)),
                anchor=instant,
                anchor_wall=first.start,
                was_leader=self.memory.facts.phase in PRIMARY_PHASES,
                count=len(moving) + len(late),
                ended=[one.model_copy(update={"parent": None}) for one in late],
                open=[one.model_copy(update={"parent": None}) for one in moving],
            )
        return spans

    @property
    def segment(self) -> TraceSegment:
        """Return the current trace segment, which must exist."""
        segment = self.memory.episode
        assert segment is not None
        return segment


def is_sampled(trace: TraceId, sample_rate: float) -> bool:
    """Return True if the trace is in the sampled fraction `sample_rate`. The result depends
    only on the trace ID, so all members agree.
    """
    return int(trace[16:], 16) < sample_rate * 2**64


def to_nanoseconds(seconds: Seconds) -> int:
    return round(seconds * 1e9)
