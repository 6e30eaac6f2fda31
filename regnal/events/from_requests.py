"""Convert switchover and failover requests, and their responses, to events."""

from regnal.events.cloudevents import EventDraft
from regnal.events.requests import (
    SwitchoverCancelled,
    SwitchoverFailed,
    SwitchoverRefused,
    SwitchoverRequested,
    SwitchoverScheduled,
)
from regnal.events.translator_state import TrackedRequest, TranslatorState
from regnal.messages.base import Message
from regnal.messages.requests import (
    Caller,
    RequestAnswered,
    RequestRejected,
    SwitchoverCancelRequested,
)
from regnal.messages.requests import SwitchoverRequested as Requested

REQUEST_MESSAGES: tuple[type[Message], ...] = (
    Requested,
    SwitchoverCancelRequested,
    RequestAnswered,
    RequestRejected,
)

_PATHS = ("/switchover", "/failover")


def request_events(
    memory: TranslatorState, message: Message
) -> tuple[TranslatorState, list[EventDraft]] | None:
    """Return the updated state and the events for a request message, or None for any
    other message.
    """
    match message:
        case Requested():
            pending = TrackedRequest(
                request=message.request, scheduled_at=message.scheduled_at
            )
            return memory.with_request(pending), [EventDraft(_requested_event(message))]
        case SwitchoverCancelRequested(request=request, caller=caller):
            pending = TrackedRequest(
                request=request, scheduled_at=None, cancels=_caller_name(caller)
            )
            return memory.with_request(pending), []
        case RequestAnswered():
            return _response_events(memory, message)
        case RequestRejected(path=path, status=status, why=why):
            if not path.startswith(_PATHS):
                return memory, []
            return memory, [EventDraft(SwitchoverRefused(status=status, reason=why))]
        case _:
            return None


def _requested_event(message: Requested) -> SwitchoverRequested:
    return SwitchoverRequested(
        request=message.request,
        action="switchover" if message.leader is not None else message.action,
        leader=message.leader,
        candidate=message.candidate,
        scheduled_at=message.scheduled_at,
        by=_caller_name(message.caller),
    )


def _response_events(
    memory: TranslatorState, response: RequestAnswered
) -> tuple[TranslatorState, list[EventDraft]]:
    pending = memory.find_request(response.request)
    if pending is None:
        return memory, []
    memory = memory.without_request(response.request)
    request, status, body = response.request, response.status, response.body
    if pending.cancels is not None:
        if status != 200:
            return memory, []
        return memory, [EventDraft(SwitchoverCancelled(by=pending.cancels))]
    if status == 202:
        at = pending.scheduled_at
        return memory, [
            EventDraft(SwitchoverScheduled(request=request, scheduled_at=at))
        ]
    if status < 400:
        return memory, []  # the new leader reports success
    outcome = SwitchoverRefused if status < 500 else SwitchoverFailed
    return memory, [EventDraft(outcome(request=request, status=status, reason=body))]


def _caller_name(caller: Caller) -> str:
    return caller.username or caller.address
