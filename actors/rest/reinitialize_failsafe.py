"""Handle `POST /reinitialize` and `POST /failsafe`, which concern only this member."""

from regnal.actors.rest.responses import (
    ReceiveTime,
    add_pending,
    finish_pending,
    respond,
    text_response,
)
from regnal.actors.rest.restart import action_in_progress
from regnal.actors.rest.state import (
    PendingReinitializeRequest,
    Reinitialization,
    RestState,
)
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.upgrade import UPGRADE_IN_PROGRESS, is_switching
from regnal.messages.base import Message, RequestId
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
)
from regnal.messages.requests import (
    REINITIALIZE_WITHIN,
    FailsafePosted,
    ReinitializeRequested,
    ReinitializeWanted,
    ResponseHeader,
)
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired

FAILSAFE_TIMER = "rest:failsafe"
START_TIMER = "rest:reinitialize:"
"""Timer name prefix, followed by the request ID."""


PHASES_AFTER_CLONE_CHECK = ("stopping", "removing", "cloning")
"""Phases that a reinitialization reaches only after passing the clone check."""


def reinitialize_on_request(
    rest: RestState, request_message: ReinitializeRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `POST /reinitialize`, which is rejected on the leader (REST-20)."""
    remote = rest.settings is not None and rest.settings.is_standby_cluster
    if rest.leader is None and not remote:
        return respond(
            rest,
            request_message.request,
            503,
            "Cluster has no leader, can not reinitialize",
        )
    if rest.leader == rest.member or rest.is_leader(received_at.now):
        return respond(
            rest, request_message.request, 503, "I am the leader, can not reinitialize"
        )
    if (replaced := rest.replaced_leader) is not None and rest.standing != "forked":
        return respond(rest, request_message.request, 503, str(replaced))
    if is_switching(rest.cluster):
        return respond(rest, request_message.request, 503, UPGRADE_IN_PROGRESS)
    action = action_in_progress(rest)
    if action is not None and not request_message.force:
        return respond(
            rest, request_message.request, 503, f"{action} already in progress"
        )
    return RuleResult(
        add_pending(rest, PendingReinitializeRequest(request_message.request)),
        (
            ReinitializeWanted(
                request=request_message.request,
                force=request_message.force,
                from_leader=request_message.from_leader,
            ),
            SetTimer(
                name=START_TIMER + request_message.request,
                at=received_at.now + REINITIALIZE_WITHIN,
            ),
        ),
    )


def reinitialize_has_begun(
    rest: RestState, changed: PhaseChanged, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Respond as soon as the reinitialization has started, because the clone can take
    hours.
    """
    emitted: tuple[Message, ...] = ()
    if (
        changed.intent == "reinitialize_member"
        and changed.phase in PHASES_AFTER_CLONE_CHECK
    ):
        for waiting in rest.pending:
            if isinstance(waiting, PendingReinitializeRequest):
                finished = _finish(rest, waiting.request, 200, "reinitialize started")
                rest = replace(
                    finished.state, reinitialization=Reinitialization("running")
                )
                emitted += finished.emitted
    return RuleResult(rest, emitted)


def with_reinitialize_outcome(
    rest: RestState, outcome: IntentFulfilled | IntentFailed | IntentRefused
) -> RestState:
    """Record how a running reinitialization ended.

    The member's state does not show that: after a failure, it may run on its old data.
    """
    is_running = rest.reinitialization == Reinitialization("running")
    if not is_running or outcome.intent != "reinitialize_member":
        return rest
    match outcome:
        case IntentRefused():
            return rest  # the other of two requests is still being executed
        case IntentFailed(reason=reason) if reason.code != "START_TIMEOUT":
            ended = Reinitialization("failed", str(reason))
        case _:  # after a start timeout, the complete clone is still replaying WAL
            ended = Reinitialization("completed")
    return replace(rest, reinitialization=ended)


def handle_reinitialize_result(
    rest: RestState,
    waiting: PendingReinitializeRequest,
    outcome: IntentFulfilled | IntentFailed | IntentRefused,
) -> RuleResult[RestState]:
    match outcome:
        case IntentFulfilled():
            return _finish(rest, waiting.request, 200, "reinitialize started")
        case IntentFailed(reason=reason) | IntentRefused(reason=reason):
            return _finish(rest, waiting.request, 503, str(reason))


def give_the_reinitialize_up(
    rest: RestState, fired: TimerFired, received_at: ReceiveTime
) -> RuleResult[RestState]:
    request = fired.name.removeprefix(START_TIMER)
    if not isinstance(rest.find_pending(request), PendingReinitializeRequest):
        return RuleResult(rest)
    return finish_pending(
        rest, request, 503, "reinitialize has not started yet; it may still do so"
    )


def _finish(
    rest: RestState, request: RequestId, status: int, text: str
) -> RuleResult[RestState]:
    ended = finish_pending(rest, request, status, text)
    return replace(
        ended, emitted=(*ended.emitted, CancelTimer(name=START_TIMER + request))
    )


def accept_the_primary(
    rest: RestState, request_message: FailsafePosted, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `POST /failsafe`, by which a primary without the DCS asks to continue.

    After consenting, this member stays out of elections for `ttl` (P-FSAFE-04).
    """
    settings, status = rest.settings, rest.postgres
    if settings is None or not settings.failsafe_mode:
        return respond(rest, request_message.request, 502, "failsafe_mode is off")
    if rest.is_leader(received_at.now) or (status is not None and status.is_primary):
        return respond(rest, request_message.request, 500, "Running as a leader")
    position = status.position if status is not None else 0
    # The LSN lets the primary advance the slots of downstream members (P-FSAFE-08).
    headers = (ResponseHeader(name="lsn", value=str(position)),) if position else ()
    until = received_at.now + settings.ttl
    return RuleResult(
        replace(rest, failsafe_active=True, failsafe_until=until),
        (
            text_response(request_message.request, 200, "Accepted", headers),
            SetTimer(name=FAILSAFE_TIMER, at=until),
        ),
        {"primary": request_message.name},
    )


def forget_failsafe_mode(
    rest: RestState, fired: TimerFired, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """End failsafe mode once `ttl` has passed without a failsafe request."""
    if received_at.now < rest.failsafe_until:
        return RuleResult(rest)
    return RuleResult(replace(rest, failsafe_active=False))
