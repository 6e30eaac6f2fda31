"""Open and update trace segments in response to failures, requests and incidents."""

from regnal.events.spans import pending_spans, semantic_attributes
from regnal.events.spans.commands import SUCCESS, Attributes, CommandResult
from regnal.events.spans.leader_keys import handle_snapshot
from regnal.events.spans.open_trace import SegmentTracker, to_nanoseconds
from regnal.events.spans.operations import handle_operation
from regnal.events.spans.semantic_attributes import RootName
from regnal.events.spans.span import Span
from regnal.events.spans.state import NO_FACTS
from regnal.messages import daemon, fencing, incidents, requests, takeover
from regnal.messages import postgres as pg
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import ClusterObserved, StoreAnswered, StoreUnreachable
from regnal.messages.dcs_changes import StoreBack, StoreLost
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace
from regnal.messages.terms import SAME_TERM_WINDOW

MAXIMUM_TEXT = 500
"""Maximum number of characters of a response body that are stored as the span's error."""

_ROOT_BY_INCIDENT: dict[incidents.IncidentType, RootName] = {
    "reign_ended": "suspicion",
    "primary_interrupted": "postgres crash",
    "primary_stopped": "postgres crash",
    "backend_crashed": "postgres crash",
    "primary_unresponsive": "postgres hang",
    "fenced": "fencing",
    "store_outage": "dcs outage",
    "stall": "stall",
    "actor_failed": "actor failure",
}


def handle_message(tracker: SegmentTracker, envelope: Envelope[Message]) -> list[Span]:
    """Dispatch any message to its handler, and return the spans that it completes."""
    message = envelope.message
    if isinstance(message, ClusterObserved):
        return handle_snapshot(tracker, envelope, message.view)
    if tracker.memory.is_down:
        return []
    match message:
        case pg.PostmasterExited(expected=False):
            spans = tracker.record_symptom(envelope, "postgres crash")
            tracker.add_event(envelope, "postmaster exited", _exit_attributes(message))
            return spans
        case pg.BackendCrashSurvived(lasted=lasted):
            return _handle_backend_crash(tracker, envelope, lasted)
        case fencing.GuardFenced(postmaster_pid=pid):
            spans = tracker.record_symptom(envelope, "fencing")
            tracker.add_event(envelope, "guard fenced", {semantic_attributes.PID: pid})
            return spans
        case pg.ReplicationEnded() if tracker.memory.facts.phase == "standby":
            return _handle_symptom(tracker, envelope, "replication ended")
        case takeover.LeaderEnded() if not message.is_outdated(
            tracker.memory.facts.cluster
        ):
            return _handle_symptom(tracker, envelope, "leader exited")
        case takeover.LeaderFellSilent(last_beat_at=last_beat_at):
            return _handle_symptom(tracker, envelope, "heartbeat timeout", last_beat_at)
        case StoreUnreachable(error=error):
            spans = tracker.record_symptom(envelope, "upkeep")
            tracker.add_event(
                envelope, "dcs unreachable", {semantic_attributes.REASON_TEXT: error}
            )
            return spans
        case StoreLost():
            return tracker.record_symptom(envelope, "dcs outage")
        case StoreAnswered() | StoreBack():
            tracker.add_event(envelope, "dcs answered")
            return []
        case daemon.ShutdownRequested():
            return tracker.record_symptom(envelope, "shutdown")
        case daemon.ShutdownCompleted():
            tracker.memory.is_down = True
            return tracker.close()
        case pg.PostgresObserved(status=status):
            if status.replication_state == "streaming":
                _handle_streaming(tracker, envelope)
            return []
    return _handle_incident_or_request(tracker, envelope)


def _handle_incident_or_request(
    tracker: SegmentTracker, envelope: Envelope[Message]
) -> list[Span]:
    message = envelope.message
    match message:
        case incidents.IncidentOpened(what="cluster_restored"):
            return _handle_restore(tracker, envelope, message)
        case incidents.IncidentOpened():
            return _handle_opened_incident(tracker, envelope, message)
        case incidents.IncidentContinued(text=text):
            tracker.add_event(
                envelope, "incident continued", {semantic_attributes.REASON_TEXT: text}
            )
        case ServiceObserved(silent_for=0):
            if (segment := tracker.memory.episode) is not None and segment.is_hanging:
                segment.is_hanging = False
                tracker.add_event(envelope, "postgres responds")
        case incidents.IncidentSettled(incident=name):
            segment = tracker.memory.episode
            if segment and segment.incident == name and segment.ending is None:
                return tracker.split()
        case incidents.SuccessorNoted(change=change):
            segment = tracker.memory.episode
            if segment is not None:
                segment.change = change
        case requests.SwitchoverRequested(request=request):
            spans = tracker.record_symptom(
                envelope, "switchover", {semantic_attributes.REQUEST: request}
            )
            tracker.segment.has_request = True
            return spans
        case requests.RestartRequested(request=request):
            return tracker.record_symptom(
                envelope, "restart", {semantic_attributes.REQUEST: request}
            )
        case requests.RestartWanted():
            return tracker.record_symptom(envelope, "restart", is_fresh=False)
        case requests.ReinitializeRequested(request=request):
            return tracker.record_symptom(
                envelope, "reinitialize", {semantic_attributes.REQUEST: request}
            )
        case requests.RequestAnswered(request=request, status=status, body=body):
            _handle_response(tracker, request, status, body)
        case _:
            return handle_operation(tracker, envelope)
    return []


def _handle_symptom(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    name: str,
    failed_at: Instant | None = None,
) -> list[Span]:
    """Record a symptom of a lost leader. `failed_at` is the time of the failure if the
    symptom shows that it was earlier.
    """
    upgrade = tracker.memory.upgrade
    is_silent = isinstance(envelope.message, takeover.LeaderFellSilent)
    if upgrade is not None and upgrade.stops_the_leader and not is_silent:
        spans = tracker.record_symptom(envelope, "upgrade", is_fresh=False)
        tracker.add_event(envelope, name)
        tracker.segment.awaits_stream = True
        return spans
    # Heartbeats also stop for a failure that the current trace segment already covers.
    is_fresh = isinstance(envelope.message, pg.ReplicationEnded)
    spans = tracker.record_symptom(envelope, "suspicion", is_fresh=is_fresh)
    segment, now = tracker.segment, tracker.timestamp(envelope)
    pending_spans.add_event(segment, name, now)
    segment.awaits_stream = True
    is_new = segment.ending is None and segment.gone_at is None
    if not is_new or pending_spans.find_phase(segment, "decision") is not None:
        return spans
    if failed_at is not None:
        start = now - to_nanoseconds(envelope.at - failed_at)
        segment.start = min(segment.start, start)
        pending_spans.start_phase(segment, "detection", start, {})
        detection = pending_spans.find_phase(segment, "detection")
        if detection is not None:
            pending_spans.end_span(segment, detection, now, SUCCESS)
    pending_spans.start_phase(segment, "decision", now, {})
    return spans


def _handle_backend_crash(
    tracker: SegmentTracker, envelope: Envelope[Message], lasted: Seconds
) -> list[Span]:
    """End the trace of an earlier crash before this one, which is reported only once it is over."""
    segment = tracker.memory.episode
    if segment is None or segment.what != "postgres crash" or segment.ending:
        return []
    crashed_at = tracker.timestamp(envelope) - to_nanoseconds(lasted)
    return tracker.split(crashed_at) if crashed_at > segment.start else []


def _handle_streaming(tracker: SegmentTracker, envelope: Envelope[Message]) -> None:
    segment = tracker.memory.episode
    if segment is None or tracker.memory.facts.phase != "standby" or segment.gone_at:
        return
    now = tracker.timestamp(envelope)
    segment.awaits_stream = False
    pending_spans.add_event(segment, "streaming", now)
    rejoining = pending_spans.find_phase(segment, "rejoin")
    if rejoining is not None:
        pending_spans.end_span(segment, rejoining, now, SUCCESS)


def handle_daemon_start(
    tracker: SegmentTracker, envelope: Envelope[Message], started: daemon.DaemonStarted
) -> list[Span]:
    """Close the trace segment that the previous run of the daemon left open, and open
    one of type `start`.
    """
    memory, spans = tracker.memory, []
    if memory.episode is not None:
        error = SUCCESS
        if tracker.is_busy(memory.episode):
            memory.episode.error = text = "the daemon exited"
            error = CommandResult(
                {semantic_attributes.ERROR: "daemon_ended"}, "daemon_ended", text
            )
        spans = tracker.close(error)
    memory.boot, memory.facts, memory.is_down = started.boot_id, NO_FACTS, False
    memory.reigns = replace(memory.reigns, gone_at=None, key_at=None)
    spans += tracker.record_symptom(envelope, "start")
    tracker.segment.started = True
    return spans


def _handle_restore(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    opened: incidents.IncidentOpened,
) -> list[Span]:
    """Make the restore the subject of the trace on its host, which becomes the leader."""
    if opened.member != tracker.reporter.member:
        return []
    terms, spans = tracker.memory.reigns, []
    if terms.key is not None and not terms.is_led:
        # The trace of the change of leader that began this term may still be open.
        spans = tracker.split_from(str(terms.key.revision))
    spans += tracker.record_symptom(envelope, "restore", is_fresh=False)
    segment = tracker.segment
    segment.incident = opened.incident
    is_key_just_gone = envelope.at - opened.began_at < SAME_TERM_WINDOW
    if is_key_just_gone and not opened.includes and not segment.ordinal:
        segment.ending = None  # The term continues if the key is back at once.
    return spans


def _has_other_incident(
    tracker: SegmentTracker, opened: incidents.IncidentOpened
) -> bool:
    """Return True if a new incident would become part of the trace of an earlier one."""
    segment = tracker.memory.episode
    if segment is None:
        return False
    return segment.ending is not None or segment.incident not in (
        None,
        *opened.includes,
    )


def _handle_opened_incident(
    tracker: SegmentTracker,
    envelope: Envelope[Message],
    opened: incidents.IncidentOpened,
) -> list[Span]:
    spans: list[Span] = []
    if opened.what not in _ROOT_BY_INCIDENT:
        return spans  # the daemon takes no action that could be traced
    if opened.what == "reign_ended" and tracker.memory.episode is None:
        return spans  # already traced from the leader key
    root, current = _ROOT_BY_INCIDENT[opened.what], tracker.memory.episode
    if opened.what == "primary_interrupted" and (
        current is None or current.what != root
    ):
        root = "primary down"  # no exit was observed, so the host may have failed
    if opened.what != "reign_ended" and _has_other_incident(tracker, opened):
        spans = tracker.split()
    # No symptom precedes these, so the current trace segment is about something else.
    is_fresh = opened.what in ("backend_crashed", "primary_unresponsive")
    spans += tracker.record_symptom(envelope, root, is_fresh=is_fresh)
    segment = tracker.segment
    started_at = tracker.timestamp(envelope) - to_nanoseconds(
        envelope.at - opened.began_at
    )
    if opened.what != "reign_ended":
        segment.incident = opened.incident
        segment.start = min(segment.start, started_at)
    if opened.what == "backend_crashed":
        tracker.add_event(envelope, "postgres responds")
    segment.includes = list(opened.includes)
    segment.is_hanging = opened.what == "primary_unresponsive"
    segment.attributes[semantic_attributes.REASON_TEXT] = opened.text
    return spans


def _handle_response(
    tracker: SegmentTracker, request: str, status: int, body: str
) -> None:
    segment = tracker.memory.episode
    if (
        segment is None
        or segment.attributes.get(semantic_attributes.REQUEST) != request
    ):
        return
    segment.attributes[semantic_attributes.STATUS] = status
    if status >= 400:
        segment.error = body[:MAXIMUM_TEXT]


def _exit_attributes(exited: pg.PostmasterExited) -> Attributes:
    found: Attributes = {semantic_attributes.PID: exited.pid}
    if exited.exit_status is not None:
        found[semantic_attributes.EXIT_CODE] = exited.exit_status
    if exited.signal is not None:
        found[semantic_attributes.SIGNAL] = exited.signal
    return found
