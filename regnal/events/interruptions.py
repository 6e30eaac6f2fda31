"""Convert the record of a primary's service and standbys to pairs of events.

A state that occurs briefly in a healthy cluster is reported only after `REPORT_DELAY`. The
member key reports it at the same time, so the journal then has a message for the event.
An unknown state neither starts nor ends an interruption.
"""

from regnal.actors.shared.member_service import REPORT_DELAY
from regnal.actors.shared.upstreams import configured_upstream
from regnal.events.base import Event
from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.interruption_state import MAXIMUM_STANDBYS, Interruption
from regnal.events.service import (
    ReplicationInterrupted,
    ReplicationInterruptionEnded,
    ServiceInterrupted,
    ServiceInterruptionEnded,
)
from regnal.events.translator_state import TranslatorState
from regnal.events.wall_time import subtract_seconds
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, MemberName, Message, WallTime
from regnal.messages.daemon import DaemonStarted, ShutdownCompleted
from regnal.messages.envelope import Envelope
from regnal.messages.service import Change, ConfirmationChanged, ServiceChanged

RECORD_MESSAGES: tuple[type[Message], ...] = (ServiceChanged, ConfirmationChanged)

type _Result = tuple[TranslatorState, list[Event]]


def is_awaiting_report(memory: TranslatorState) -> bool:
    """Return True if the mere passing of time can cause an event."""
    return any(one.is_awaiting_report for one in memory.interruptions)


def interruption_events(
    memory: TranslatorState,
    envelope: Envelope[Message],
    reporter: Reporter,
    time: WallTime,
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state and the events that are due. Call this for each message."""
    message, now = envelope.message, envelope.at
    events: list[Event] = []
    match message:
        case DaemonStarted() | ShutdownCompleted():
            memory, events = _end_all(memory, "unknown", None)
        case ServiceChanged() | ConfirmationChanged():
            # A former state that lasted long enough is reported even if it has ended.
            memory, events = _report_due(memory, now - message.first_seen_ago)
            memory, ends = _apply_change(memory, message, now, time, reporter)
            events += ends
    memory, starts = _report_due(memory, now)
    return memory, [
        EventDraft(event, f"{envelope.id}/{number}")
        for number, event in enumerate((*events, *starts), 1)
    ]


def _apply_change(
    memory: TranslatorState,
    change: ServiceChanged | ConfirmationChanged,
    now: Instant,
    time: WallTime,
    reporter: Reporter,
) -> _Result:
    if isinstance(change, ServiceChanged):
        if change.state == "absent":
            return _end_all(memory, "stopped", now - change.first_seen_ago)
        is_committing = change.state != "stalled" and change.obstacle != "no_response"
        memory = memory.model_copy(update={"is_committing": is_committing})
        found = _build_interruption(change, change.state, now, time).model_copy(
            update={"obstacle": change.obstacle, "reason": str(change.reason or "")}
        )
        is_certain = change.refuses_every_client
    else:
        memory, standby = _identify_standby(memory, change, reporter)
        if standby is None:
            return memory, []
        found = _build_interruption(change, change.state, now, time).model_copy(
            update={"standby": standby}
        )
        is_certain = change.state == "disconnected"
    return _follow(
        memory, found.model_copy(update={"due_at": now}) if is_certain else found
    )


def _build_interruption(
    change: Change, state: str, now: Instant, time: WallTime
) -> Interruption:
    since = now - change.first_seen_ago
    began = subtract_seconds(time, change.first_seen_ago)
    return Interruption(
        state=state, since=since, began=began, due_at=since + REPORT_DELAY
    )


def _identify_standby(
    memory: TranslatorState, change: ConfirmationChanged, reporter: Reporter
) -> tuple[TranslatorState, MemberName | None]:
    """Return the member that should stream from this one under the name, or None.

    Other clients, such as pg_basebackup, disconnect for good. The key of a member that shuts
    down can disappear before the probe finds its connection gone.
    """
    view, known = memory.facts.cluster, memory.standbys
    members = view.members if view is not None else ()
    member = next((m for m in members if sender_key(m.name) == change.standby), None)
    if view is None or member is None:
        return memory, next((n for n in known if sender_key(n) == change.standby), None)
    if member.name not in known:
        if len(known) >= MAXIMUM_STANDBYS:
            return memory, None
        memory = memory.model_copy(update={"standbys": (*known, member.name)})
    is_cascading = configured_upstream(view, member) != reporter.member
    has_left = is_cascading and change.state == "disconnected"
    return memory, None if has_left else member.name


def _follow(memory: TranslatorState, found: Interruption) -> _Result:
    """Continue, replace or end the interruption of the same subject."""
    others = tuple(one for one in memory.interruptions if one.standby != found.standby)
    former = next((one for one in memory.interruptions if one not in others), None)
    is_over = found.state in ("serving", "confirming")
    ends: list[Event] = []
    if former is not None and not is_over:
        # Both states of a standby mean that it confirms nothing.
        is_same = found.state == former.state or found.standby is not None
        if former.is_reported and (is_same or found.state == "unknown"):
            return memory, []
        update: dict[str, object] = {"due_at": min(former.due_at, found.due_at)}
        if is_same and former.state != "unknown":
            update |= {"since": former.since, "began": former.began}
        found = found.model_copy(update=update)
    if former is not None and former.is_reported:
        ends.append(_end_event(former, found.state, found.since))
    remaining = others if is_over else (*others, found)
    return memory.model_copy(update={"interruptions": remaining}), ends


def _report_due(memory: TranslatorState, now: Instant) -> _Result:
    due = [
        one
        for one in memory.interruptions
        if one.is_awaiting_report and one.due_at <= now
    ]
    if not due:
        return memory, []
    updated = tuple(
        one.model_copy(update={"is_reported": True}) if one in due else one
        for one in memory.interruptions
    )
    memory = memory.model_copy(update={"interruptions": updated})
    return memory, [_start_event(one) for one in due]


def _end_all(memory: TranslatorState, outcome: str, at: Instant | None) -> _Result:
    reported = [one for one in memory.interruptions if one.is_reported]
    forgotten = {"interruptions": (), "standbys": (), "is_committing": False}
    return memory.model_copy(update=forgotten), [
        _end_event(one, outcome, at) for one in reported
    ]


def _start_event(one: Interruption) -> Event:
    if one.standby is not None:
        return ReplicationInterrupted(
            standby=one.standby, state=one.state, began=one.began
        )
    return ServiceInterrupted(
        state=one.state, obstacle=one.obstacle or "", reason=one.reason, began=one.began
    )


def _end_event(one: Interruption, outcome: str, at: Instant | None) -> Event:
    lasted = None if at is None else max(0.0, at - one.since)
    if one.standby is not None:
        return ReplicationInterruptionEnded(
            standby=one.standby, outcome=outcome, began=one.began, lasted_seconds=lasted
        )
    return ServiceInterruptionEnded(
        outcome=outcome, began=one.began, lasted_seconds=lasted
    )
