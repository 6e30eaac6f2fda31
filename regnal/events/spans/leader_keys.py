"""Update the current trace segment (this member's part of a trace) from changes of the
leader key, the `failover` key and the upgrade record.
"""

from regnal.actors.shared.upgrade import parse_upgrade, stops_the_leader
from regnal.events.spans import pending_spans, semantic_attributes
from regnal.events.spans.commands import SUCCESS
from regnal.events.spans.open_trace import SegmentTracker
from regnal.events.spans.span import Span, UnixNanos
from regnal.events.spans.state import TermEnd, TracedUpgrade, TraceSegment
from regnal.events.tracing import upgrade_trace
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterView, FailoverRequest, LeaderView
from regnal.messages.envelope import Envelope
from regnal.messages.upgrade import UpgradeRecord


def handle_snapshot(
    tracker: SegmentTracker, envelope: Envelope[Message], view: ClusterView
) -> list[Span]:
    """Process a cluster snapshot, and return the spans that it completes."""
    memory = tracker.memory
    if memory.facts.store_lost_at is not None:
        tracker.add_event(envelope, "dcs answered")
    before, leader = memory.reigns, view.leader
    memory.reigns = before.with_key(leader, envelope.at)
    spans = _handle_upgrade_record(tracker, envelope, parse_upgrade(view.config))
    spans += _handle_failover_key(tracker, envelope, view.failover)
    if memory.is_down or before.is_stale(leader, envelope.at):
        return spans
    if leader is None:
        return spans + (
            _handle_missing_leader(tracker, envelope) if before.is_led else []
        )
    ended = before.ended_by(leader, envelope.at)
    if ended is not None:
        return spans + _handle_term_end(tracker, envelope, ended, leader)
    if memory.episode is not None:
        if memory.episode.gone_at is not None:
            _end_decision_for(tracker, leader, tracker.timestamp(envelope))
        _record_leader(memory.episode, leader)
    return spans


def _record_leader(segment: TraceSegment, leader: LeaderView) -> None:
    """Record the new leader, unless the snapshot is stale and still shows the key of
    the ended term.
    """
    segment.gone_at = None
    ending = segment.ending
    if ending is None or ending.leader is not None:
        return
    if str(leader.revision) != ending.revision:
        ending.leader = leader.name


def _handle_upgrade_record(
    tracker: SegmentTracker, envelope: Envelope[Message], record: UpgradeRecord | None
) -> list[Span]:
    if record is None:
        return []
    memory, segment = tracker.memory, tracker.memory.episode
    trace = upgrade_trace(record.began)
    upgrade = TracedUpgrade(
        trace=trace,
        leader=record.leader,
        step=record.step,
        stops_the_leader=stops_the_leader(record),
    )
    before, memory.upgrade = memory.upgrade, upgrade
    if upgrade == before or memory.is_down:
        return []
    if upgrade.stops_the_leader:
        spans = tracker.record_symptom(envelope, "upgrade")
        # An undo ends the term on request.
        tracker.segment.has_request |= record.step == "undoing"
        return spans
    if segment is not None and segment.upgrade and segment.upgrade.trace == trace:
        segment.upgrade = upgrade
        tracker.add_event(
            envelope,
            "upgrade record changed",
            {semantic_attributes.OUTCOME: record.step},
        )
        if (
            record.step == "failed"
            and segment.ending is None
            and record.leader == tracker.reporter.member
        ):
            segment.error = record.error or ""
    return []


def _handle_failover_key(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    request: FailoverRequest | None,
) -> list[Span]:
    revision = str(request.revision) if request is not None else None
    is_new = revision is not None and revision != tracker.memory.request
    tracker.memory.request = revision
    if request is None or not is_new or tracker.memory.is_down:
        return []
    if not request.is_due(envelope.wall_us):
        tracker.memory.request = None  # check again later
        return []
    segment = tracker.memory.episode
    is_same_request = segment is not None and segment.has_request
    spans = tracker.record_symptom(envelope, "suspicion", is_fresh=not is_same_request)
    tracker.segment.has_request = True
    return spans


def _handle_missing_leader(
    tracker: SegmentTracker, envelope: Envelope[Message]
) -> list[Span]:
    spans: list[Span] = []
    segment = tracker.memory.episode
    if segment is None:
        spans = tracker.record_symptom(envelope, "suspicion")
        segment = tracker.segment
    now = tracker.timestamp(envelope)
    segment.gone_at = now
    pending_spans.add_event(segment, "leader key gone", now)
    _start_missed_decision(segment)
    return spans


def _handle_term_end(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    ended: LeaderView,
    leader: LeaderView,
) -> list[Span]:
    revision = str(ended.revision)
    spans = tracker.split_from(revision)
    if tracker.memory.episode is None:
        spans += tracker.record_symptom(envelope, "suspicion")
    segment, now = tracker.segment, tracker.timestamp(envelope)
    _start_missed_decision(segment)
    _end_decision_for(tracker, leader, now)
    if segment.ending is None:
        segment.ending = TermEnd(revision=revision, former=ended.name, at=now)
    ending = segment.ending
    if not segment.ordinal:
        ending.leader = leader.name
    # A lease transfer changes the name in the key but keeps its session.
    is_same_session = leader.session is not None and leader.session == ended.session
    ending.is_planned |= (
        is_same_session and leader.name != ended.name
    ) or segment.has_request
    segment.gone_at = None
    pending_spans.add_event(
        segment, "leader key changed", now, {semantic_attributes.LEADER: leader.name}
    )
    if ending.is_planned:
        _remove_failure_phases(segment)
    return spans


def record_own_term_end(
    tracker: SegmentTracker, envelope: Envelope[Message], to: str | None
) -> None:
    """Record that this member ended its own term by releasing the lease or transferring
    it to `to`.
    """
    term, segment = tracker.memory.reigns.key, tracker.memory.episode
    if term is None or segment is None or segment.ending is not None:
        return
    if term.name != tracker.reporter.member:
        return
    segment.ending = TermEnd(
        revision=str(term.revision),
        former=term.name,
        at=tracker.timestamp(envelope),
        leader=to,
        is_planned=to is not None or segment.has_request,
    )


def end_decision(segment: TraceSegment, now: UnixNanos) -> None:
    """End the `decision` phase, if it is open, because a member holds the lease."""
    decision = pending_spans.find_phase(segment, "decision")
    if decision is not None:
        pending_spans.end_span(segment, decision, now, SUCCESS)


def _end_decision_for(
    tracker: SegmentTracker, leader: LeaderView, now: UnixNanos
) -> None:
    """End the `decision` phase if another member holds the key. The new leader's own
    phase ends with the outcome of its request, which can arrive after the snapshot.
    """
    if leader.name != tracker.reporter.member:
        end_decision(tracker.segment, now)


def _start_missed_decision(segment: TraceSegment) -> None:
    """Start the `decision` phase of a running replica that observed no symptom before
    an unplanned change of the leader key.
    """
    if segment.was_leader or segment.started or segment.has_request:
        return
    if not segment.names.keys() & {"decision", "promotion"}:
        pending_spans.start_phase(segment, "decision", segment.start, {})


def _remove_failure_phases(segment: TraceSegment) -> None:
    """Remove the `detection` and `decision` phases, because the change of leader turned
    out to be planned.
    """
    if segment.ordinal:
        return  # already exported
    drafts = (*segment.open, *segment.ended)
    keys = {one.key for one in drafts if one.name in ("detection", "decision")}
    segment.open = [one for one in segment.open if one.key not in keys]
    segment.ended = [one for one in segment.ended if one.key not in keys]
    for draft in drafts:
        if draft.parent in keys:
            draft.parent = None
