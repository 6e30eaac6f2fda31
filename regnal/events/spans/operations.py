"""Create spans for intents and commands, and end them on their outcomes."""

from regnal.actors.shared.upgrade import is_for_upgrade
from regnal.events.spans import pending_spans, semantic_attributes
from regnal.events.spans.commands import (
    COMMANDS,
    HEARTBEATS,
    INTENT_KINDS,
    INTENTS,
    OPERATION_KINDS,
    OUTCOMES,
    SUCCESS,
    Attributes,
    CommandResult,
    command_attributes,
    failure_result,
    intent_attributes,
    reason_attributes,
    result_of,
)
from regnal.events.spans.leader_keys import end_decision, record_own_term_end
from regnal.events.spans.open_trace import PRIMARY_PHASES, SegmentTracker
from regnal.events.spans.semantic_attributes import RootName
from regnal.events.spans.span import Span, UnixNanos
from regnal.events.spans.state import LinkDraft, SpanDraft, TraceSegment
from regnal.messages import fencing, lease, operations, probes
from regnal.messages import postgres as pg
from regnal.messages.base import Message, kind_of
from regnal.messages.cluster import KeyWritten
from regnal.messages.envelope import Envelope
from regnal.messages.reasons import Reason

_ROOT_BY_INTENT: dict[type[Message], RootName] = {
    operations.BootstrapCluster: "bootstrap",
    operations.CloneMember: "rebuild",
    operations.ReinitializeMember: "reinitialize",
    operations.StartAsPrimary: "restart",
    operations.RestartInPlace: "restart",
    operations.StopForShutdown: "shutdown",
    operations.DemotePostgres: "step down",
    operations.FollowLeader: "follow",
    operations.BecomePrimary: "promotion",
    operations.UpgradePrimary: "upgrade",
    operations.UpgradeMember: "upgrade",
}
_STANDBY = ("standby", "following", "checking")
"""Supervisor phases in which acquiring the lease leads to a promotion."""


def handle_operation(
    tracker: SegmentTracker, envelope: Envelope[Message]
) -> list[Span]:
    """Process an intent, command, outcome or supervisor decision, and return the spans
    that it completes.
    """
    message = envelope.message
    spans: list[Span] = []
    if isinstance(message, INTENTS):
        spans = _start_intent(tracker, envelope)
    elif isinstance(message, (*COMMANDS, *HEARTBEATS)):
        spans = _start_command(tracker, envelope)
    elif isinstance(message, (*OUTCOMES, KeyWritten)):
        _end_command(tracker, envelope)
    else:
        _handle_decision(tracker, envelope)
    segment = tracker.memory.episode
    if segment is not None and envelope.id not in segment.owners:
        key = segment.owners.get(envelope.cause or "")
        pending_spans.assign_message(segment, envelope.id, key)
    return spans


def _handle_decision(tracker: SegmentTracker, envelope: Envelope[Message]) -> None:
    message, segment = envelope.message, tracker.memory.episode
    if isinstance(message, operations.PhaseChanged):
        if segment is not None and message.phase in PRIMARY_PHASES:
            segment.awaits_stream = False
        return
    if segment is None:
        return
    now = tracker.timestamp(envelope)
    match message:
        case operations.IntentFulfilled(intent=intent):
            _end_intent(tracker, envelope, intent, SUCCESS)
        case operations.IntentFailed(intent=intent, reason=reason):
            result = failure_result(reason, reason_attributes(reason))
            _end_intent(tracker, envelope, intent, result)
        case operations.IntentRefused(intent=intent, reason=reason):
            rejected: Attributes = {semantic_attributes.OUTCOME: "refused"}
            _end_intent(
                tracker,
                envelope,
                intent,
                CommandResult(rejected | reason_attributes(reason)),
            )
        case fencing.FencingWanted():
            promotion = pending_spans.find_phase(segment, "promotion")
            pending_spans.start_phase(
                segment,
                "fencing",
                now,
                tracker.rule_attributes(envelope),
                parent=promotion.key if promotion else None,
            )
        case fencing.FencingJudged(verdict=verdict, reason=reason):
            _end_fencing(tracker, now, verdict, reason)
        case _:
            pass


def _start_intent(tracker: SegmentTracker, envelope: Envelope[Message]) -> list[Span]:
    intent = envelope.message
    what = _ROOT_BY_INTENT[type(intent)]
    reason = getattr(intent, "reason", None)
    if isinstance(reason, Reason) and is_for_upgrade(reason):
        what = "upgrade"
    spans = tracker.record_symptom(envelope, what, is_fresh=False)
    segment, now = tracker.segment, tracker.timestamp(envelope)
    if what == "upgrade":
        segment.awaits_stream = False  # a standby that is held back stays stopped
    if isinstance(intent, operations.FollowLeader):
        segment.awaits_stream = intent.upstream is not None
    if isinstance(intent, operations.BecomePrimary):
        segment.awaits_stream = False  # a primary does not stream
        _start_promotion(tracker, now)
    if _is_rejoin(intent, segment):
        pending_spans.start_phase(segment, "rejoin", now, {})
    _start_span(tracker, envelope, intent_attributes(intent))
    if isinstance(intent, operations.DemotePostgres):
        failed = CommandResult(
            {semantic_attributes.ERROR: "demoted"},
            "demoted",
            "the promotion was abandoned",
        )
        _end_promotion(tracker, now, failed)
    return spans


def _start_command(tracker: SegmentTracker, envelope: Envelope[Message]) -> list[Span]:
    command = envelope.message
    if isinstance(command, fencing.ArmGuard) and not _is_fencing(tracker):
        return []
    spans: list[Span] = []
    if tracker.memory.episode is None:
        spans = tracker.record_symptom(envelope, "upkeep")
    segment = tracker.segment
    if isinstance(command, lease.AcquireLeader):
        start = segment.gone_at or tracker.timestamp(envelope)
        candidates = tracker.memory.rule.candidates if tracker.memory.rule else []
        found = tracker.rule_attributes(envelope)
        if candidates:
            found[semantic_attributes.CANDIDATES] = tuple(candidates)
        decision = pending_spans.find_phase(segment, "decision")
        pending_spans.start_phase(
            segment, "elect", start, found, parent=decision.key if decision else None
        )
        election = pending_spans.find_phase(segment, "elect")
        _start_span(tracker, envelope, {}, election.key if election else None)
        return spans
    _start_span(tracker, envelope, command_attributes(command))
    return spans


def _is_rejoin(intent: Message, segment: TraceSegment) -> bool:
    """Return True if the intent starts a former leader's return to the cluster as a
    replica.
    """
    if not isinstance(intent, operations.FollowLeader | operations.CloneMember):
        return False
    was_leading = segment.was_leader and not segment.started
    return was_leading and pending_spans.find_phase(segment, "rejoin") is None


def _is_fencing(tracker: SegmentTracker) -> bool:
    segment = tracker.memory.episode
    if segment is None:
        return False
    return pending_spans.find_phase(segment, "fencing") is not None


def _start_span(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    attributes: Attributes,
    parent: str | None = None,
) -> None:
    segment = tracker.segment
    kind = kind_of(type(envelope.message))
    if parent is None:
        parent = _phase_for(tracker, envelope)
    if parent is None:
        parent = pending_spans.owning_span(segment, envelope.cause)
    if parent is None and kind in OPERATION_KINDS:
        parent = _current_intent(segment)
    draft = SpanDraft(
        key=envelope.id,
        name=kind,
        kind=kind,
        parent=parent,
        start=tracker.timestamp(envelope),
        attributes={**tracker.rule_attributes(envelope), **attributes},
    )
    pending_spans.start_span(segment, draft)
    # A command's span has no children, because it may move to another trace.
    has_children = kind in INTENT_KINDS
    pending_spans.assign_message(
        segment, envelope.id, envelope.id if has_children else parent
    )


def _current_intent(segment: TraceSegment) -> str | None:
    """Return the key of the newest open intent. It is the parent of operations that a
    timer triggered.
    """
    keys = (one.key for one in reversed(segment.open) if one.kind in INTENT_KINDS)
    return next(keys, None)


def _phase_for(tracker: SegmentTracker, envelope: Envelope[Message]) -> str | None:
    """Return the key of the open phase to which this type of message belongs regardless
    of its cause, or None.
    """
    phases: tuple[semantic_attributes.PhaseName, ...] = ()
    match envelope.message:
        case probes.ProbePeers() | lease.TakeOverLeader() if (
            envelope.emitted_by == "election"
        ):
            phases = ("decision",)
        case fencing.ArmGuard() | fencing.ActivateWatchdog():
            phases = ("fencing", "promotion")
        case operations.BecomePrimary():
            phases = ("promotion",)
        case operations.FollowLeader() | operations.CloneMember():
            phases = ("rejoin",)
        case _:
            return None
    found = pending_spans.find_phase(tracker.segment, *phases)
    return found.key if found else None


def _end_command(tracker: SegmentTracker, envelope: Envelope[Message]) -> None:
    segment, outcome = tracker.memory.episode, envelope.message
    if segment is None:
        return
    now, draft = (
        tracker.timestamp(envelope),
        pending_spans.find_span(segment, envelope.cause),
    )
    parent = pending_spans.owning_span(segment, envelope.cause)
    if draft is not None:
        result = result_of(outcome)
        parent = draft.parent
        pending_spans.end_span(segment, draft, now, result)
        if draft.kind == "acquire_leader":
            election = pending_spans.find_phase(segment, "elect")
            if election is not None:
                pending_spans.end_span(segment, election, now, result)
            parent = None
    match outcome:
        case lease.LeaderAcquired() if tracker.memory.facts.phase in _STANDBY:
            parent = _start_promotion(tracker, now) or parent
        case lease.LeaderReleased():
            record_own_term_end(tracker, envelope, None)
        case lease.LeaderHandedOver(to=to):
            record_own_term_end(tracker, envelope, to)
        case pg.PostgresPromoted():
            _end_promotion(tracker, now, result_of(outcome))
        case (
            lease.LeaseRefused(action="renew") | lease.LeaseUnconfirmed(action="renew")
        ):
            pending_spans.add_event(segment, outcome.kind, now)
        case _:
            pass
    pending_spans.assign_message(segment, envelope.id, parent)


def _start_promotion(tracker: SegmentTracker, now: UnixNanos) -> str | None:
    """Open the `promotion` phase and return its key. Return None if it is already open."""
    segment = tracker.segment
    if pending_spans.find_phase(segment, "promotion") is not None:
        return None
    end_decision(segment, now)
    links = []
    term = tracker.memory.reigns.key
    if segment.has_request and term is not None:
        former = segment.ending.former if segment.ending else term.name
        if former != tracker.reporter.member:
            links = [LinkDraft(member=former, phase="", why="handed_over")]
    pending_spans.start_phase(segment, "promotion", now, {}, links)
    promotion = pending_spans.find_phase(segment, "promotion")
    return promotion.key if promotion else None


def _end_promotion(
    tracker: SegmentTracker, now: UnixNanos, result: CommandResult
) -> None:
    """End the promotion's spans, after a success or a failure."""
    segment = tracker.segment
    for draft in tuple(reversed(segment.open)):
        if draft.kind == "become_primary" or draft.name == "promotion":
            pending_spans.end_span(segment, draft, now, result)


def _end_intent(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    intent: str,
    result: CommandResult,
) -> None:
    segment, now = tracker.segment, tracker.timestamp(envelope)
    parent = None
    for draft in tuple(reversed(segment.open)):
        if draft.kind == intent:
            parent = draft.parent
            pending_spans.end_span(segment, draft, now, result)
    if result.error and intent == "become_primary":
        _end_promotion(tracker, now, result)
    pending_spans.assign_message(segment, envelope.id, parent)


def _end_fencing(
    tracker: SegmentTracker, now: UnixNanos, verdict: str, reason: Reason | None
) -> None:
    segment = tracker.segment
    phase = pending_spans.find_phase(segment, "fencing")
    if phase is None or verdict == "idle":
        return
    result = CommandResult({semantic_attributes.OUTCOME: verdict})
    if reason is not None:
        found = {semantic_attributes.OUTCOME: verdict, **reason_attributes(reason)}
        result = CommandResult(
            found, reason.code, str(found[semantic_attributes.REASON_TEXT])
        )
    for draft in tuple(segment.open):
        if draft.kind == "arm_guard":
            pending_spans.end_span(segment, draft, now, SUCCESS)
    pending_spans.end_span(segment, phase, now, result)
