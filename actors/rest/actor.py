"""The `rest` actor, which handles REST requests and maintains the status that the API
serves.

Each message first updates the state (`update.py`). `decide` then passes it to the
rule for that request, result or awaited change. Finally, a new status snapshot is
published if anything in it has changed (`snapshot.py`).
"""

from collections.abc import Callable

from regnal.actors.rest.candidates import (
    ask_who_could_take_over,
    tell_who_could_take_over,
)
from regnal.actors.rest.config import (
    give_up_what_cannot_be_read,
    handle_config_write_result,
    merge_into_what_was_read,
    patch_the_configuration,
    reload_the_configuration,
    replace_the_configuration,
)
from regnal.actors.rest.live_status import (
    look_before_the_answer,
    tell_that_we_gave_way,
    tell_what_was_seen,
)
from regnal.actors.rest.reinitialize_failsafe import (
    FAILSAFE_TIMER,
    START_TIMER,
    accept_the_primary,
    forget_failsafe_mode,
    give_the_reinitialize_up,
    handle_reinitialize_result,
    reinitialize_has_begun,
    reinitialize_on_request,
    with_reinitialize_outcome,
)
from regnal.actors.rest.responses import ReceiveTime
from regnal.actors.rest.restart import TIMER as RESTART_TIMER
from regnal.actors.rest.restart import (
    cancel_the_scheduled_restart,
    handle_restart_result,
    look_at_the_schedule,
    restart_on_request,
)
from regnal.actors.rest.snapshot import publish
from regnal.actors.rest.state import (
    ConfigWrite,
    LeaderChange,
    PendingCandidatesRequest,
    PendingReinitializeRequest,
    PendingRestartRequest,
    PendingSwitchoverCancel,
    RestState,
)
from regnal.actors.rest.switchover import TIMER as CHANGE_TIMER
from regnal.actors.rest.switchover import (
    cancel_the_scheduled_switchover,
    candidates_were_probed,
    change_the_leader,
    give_the_change_up,
    handle_cancel_result,
    handle_failover_write_result,
    look_at_the_leader,
    switchover_was_refused,
)
from regnal.actors.rest.update import is_heartbeat, update
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.citus_notices import answer
from regnal.actors.shared.member_status_update import MEMBER_STATUS_MESSAGES
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import MemberName, Message
from regnal.messages.candidacy import CandidacyJudged, SwitchoverRefused
from regnal.messages.citus import CitusNoticePosted
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    DisableWatchdog,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaderRenewed, LeaseShortened, LeaseUnconfirmed
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
)
from regnal.messages.postgres import PostgresObserved
from regnal.messages.probes import FailsafeAnswered, PeersProbed
from regnal.messages.requests import (
    CandidatesAsked,
    ConfigPatchRequested,
    ConfigReplaceRequested,
    FailsafePosted,
    ReinitializeRequested,
    ReloadRequested,
    RestartCancelRequested,
    RestartRequested,
    StatusAsked,
    SwitchoverCancelRequested,
    SwitchoverRequested,
)
from regnal.messages.timers import SetTimer, TimerFired

DCS_TIMER = "rest:store"
"""Name of the timer after which an unresponsive DCS is considered unreachable."""

NamedResult = tuple[str | None, RuleResult[RestState]]
"""The name of the rule that fired, or None, together with its result."""


def handle(
    before: RestState, rest: RestState, envelope: Envelope[Message]
) -> Step[RestState]:
    updated = update(before, rest, envelope)
    rule, result = decide(updated, envelope)
    is_cycle = _is_cycle_message(updated, envelope)
    after, emitted = publish(before, result.state, envelope.at, is_cycle=is_cycle)
    return Step(after, (*result.emitted, *emitted), rule=rule, facts=result.facts)


def _is_cycle_message(rest: RestState, envelope: Envelope[Message]) -> bool:
    """Return True for the one message per `loop_wait` cycle that refreshes liveness
    data.

    On the leader it is the result of the lease renewal. On a replica it is the election
    actor's cycle timer.
    """
    if rest.is_leader(envelope.at):
        return isinstance(envelope.message, LeaderRenewed | LeaseUnconfirmed)
    return is_heartbeat(envelope.message)


def decide(rest: RestState, envelope: Envelope[Message]) -> NamedResult:
    """Run the rule for this message, if there is one."""
    message, received_at = envelope.message, ReceiveTime(envelope.at, envelope.wall_us)
    match message:
        case SwitchoverRequested():
            return _run_rule(change_the_leader, rest, message, received_at)
        case StatusAsked():
            return _run_rule(look_before_the_answer, rest, message, received_at)
        case CandidatesAsked():
            return _run_rule(ask_who_could_take_over, rest, message, received_at)
        case SwitchoverCancelRequested():
            return _run_rule(
                cancel_the_scheduled_switchover, rest, message, received_at
            )
        case RestartRequested():
            return _run_rule(restart_on_request, rest, message, received_at)
        case RestartCancelRequested():
            return _run_rule(cancel_the_scheduled_restart, rest, message, received_at)
        case ReinitializeRequested():
            return _run_rule(reinitialize_on_request, rest, message, received_at)
        case ConfigPatchRequested():
            return _run_rule(patch_the_configuration, rest, message, received_at)
        case ConfigReplaceRequested():
            return _run_rule(replace_the_configuration, rest, message, received_at)
        case ReloadRequested():
            return _run_rule(reload_the_configuration, rest, message, received_at)
        case FailsafePosted():
            return _run_rule(accept_the_primary, rest, message, received_at)
        case CitusNoticePosted() if not (
            rest.settings and rest.settings.is_citus_coordinator
        ):
            # In the coordinator group, the Citus actor responds.
            return "ignore_citus_notice", RuleResult(rest, answer(message.request))
        case _:
            return _decide_on_outcome(rest, message, received_at)


def _decide_on_outcome(
    rest: RestState, message: Message, received_at: ReceiveTime
) -> NamedResult:
    match message:
        case KeyWritten() | KeyRefused() | KeyUnconfirmed():
            return _run_rule(key_was_written, rest, message, received_at)
        case IntentFulfilled() | IntentFailed() | IntentRefused():
            return _run_rule(intent_ended, rest, message, received_at)
        case PeersProbed(request=request):
            waiting = rest.find_pending(request)
            if isinstance(waiting, LeaderChange):
                return candidates_were_probed.__name__, candidates_were_probed(
                    rest, waiting, message, received_at
                )
            if isinstance(waiting, PendingCandidatesRequest):
                return _run_rule(tell_who_could_take_over, rest, message, received_at)
            return None, RuleResult(rest)
        case _:
            return _decide_on_change(rest, message, received_at)


def _decide_on_change(
    rest: RestState, message: Message, received_at: ReceiveTime
) -> NamedResult:
    match message:
        case ClusterObserved():
            checked = _run_rule(look_at_the_leader, rest, message, received_at)
            merged = merge_into_what_was_read(checked[1].state, received_at)
            return _combine(checked, merge_into_what_was_read.__name__, merged)
        case SwitchoverRefused():
            return _run_rule(switchover_was_refused, rest, message, received_at)
        case PhaseChanged():
            return _run_rule(reinitialize_has_begun, rest, message, received_at)
        case CandidacyJudged():
            return _run_rule(tell_that_we_gave_way, rest, message, received_at)
        case PostgresObserved():
            checked = _run_rule(look_at_the_schedule, rest, message, received_at)
            responded = tell_what_was_seen(checked[1].state, message, received_at)
            return _combine(checked, tell_what_was_seen.__name__, responded)
        case StoreUnreachable():
            tolerated = _run_rule(bear_with_the_store, rest, message, received_at)
            failed = give_up_what_cannot_be_read(tolerated[1].state)
            return _combine(tolerated, give_up_what_cannot_be_read.__name__, failed)
        case TimerFired(name=name):
            rule = _rule_for_timer(name)
            if rule is not None:
                return _run_rule(rule, rest, message, received_at)
    return None, RuleResult(rest)


def _rule_for_timer(
    name: str,
) -> Callable[[RestState, TimerFired, ReceiveTime], RuleResult[RestState]] | None:
    if name == RESTART_TIMER:
        return look_at_the_schedule
    if name == DCS_TIMER:
        return count_the_store_as_lost
    if name == FAILSAFE_TIMER:
        return forget_failsafe_mode
    if name.startswith(CHANGE_TIMER):
        return give_the_change_up
    if name.startswith(START_TIMER):
        return give_the_reinitialize_up
    return None


def _run_rule[M: Message](
    rule: Callable[[RestState, M, ReceiveTime], RuleResult[RestState]],
    rest: RestState,
    message: M,
    received_at: ReceiveTime,
) -> NamedResult:
    result = rule(rest, message, received_at)
    has_output = result.emitted or result.facts
    return (rule.__name__ if has_output else None), result


def _combine(
    first: NamedResult, name: str, second: RuleResult[RestState]
) -> NamedResult:
    """Combine the results of two rules, the second of which ran on the state left by
    the first.
    """
    rule, result = first
    if not second.emitted:
        return first
    emitted = (*result.emitted, *second.emitted)
    names = name if rule is None else f"{rule}+{name}"
    return names, RuleResult(second.state, emitted, result.facts)


def key_was_written(
    rest: RestState,
    outcome: KeyWritten | KeyRefused | KeyUnconfirmed,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    """Handle the result of a DCS write that a request caused."""
    waiting = rest.find_pending(outcome.request)
    match waiting:
        case ConfigWrite():
            return handle_config_write_result(rest, waiting, outcome, received_at)
        case LeaderChange():
            return handle_failover_write_result(rest, waiting, outcome, received_at)
        case PendingSwitchoverCancel():
            return handle_cancel_result(rest, waiting, outcome)
        case _:
            return RuleResult(rest)


def intent_ended(
    rest: RestState,
    outcome: IntentFulfilled | IntentFailed | IntentRefused,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    """Handle the result of a supervisor intent that a request caused."""
    rest = with_reinitialize_outcome(rest, outcome)
    waiting = rest.find_pending(outcome.request)
    match waiting:
        case PendingRestartRequest():
            return handle_restart_result(rest, waiting, outcome)
        case PendingReinitializeRequest():
            return handle_reinitialize_result(rest, waiting, outcome)
        case _:
            return RuleResult(rest)


def bear_with_the_store(
    rest: RestState, unreachable: StoreUnreachable, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Tolerate an unresponsive DCS for `retry_timeout`.

    A broken watch is not yet an outage, so health checks that depend on the DCS, such
    as `/sync`, keep passing.
    """
    if rest.settings is None or not rest.store_known:
        return RuleResult(rest)
    remaining = rest.settings.retry_timeout - unreachable.unanswered_for
    if remaining <= 0:
        return RuleResult(
            replace(rest, store_known=False),
            facts={"unanswered_for": unreachable.unanswered_for},
        )
    return RuleResult(rest, (SetTimer(name=DCS_TIMER, at=received_at.now + remaining),))


def count_the_store_as_lost(
    rest: RestState, fired: TimerFired, received_at: ReceiveTime
) -> RuleResult[RestState]:
    if rest.store_lost_at is None:
        return RuleResult(rest)
    return RuleResult(replace(rest, store_known=False), facts={"store_known": False})


def initial(member: MemberName) -> RestState:
    return RestState(member)


REST = ActorDefinition(
    name="rest",
    handles=tuple(
        dict.fromkeys(
            (
                *MEMBER_STATUS_MESSAGES,
                ClusterRecalled,
                StoreWentBack,
                ClusterObserved,
                SwitchoverRefused,
                StoreUnreachable,
                StoreAnswered,
                KeyWritten,
                KeyRefused,
                KeyUnconfirmed,
                LeaseUnconfirmed,
                LeaseShortened,
                FailsafeAnswered,
                PeersProbed,
                WatchdogActivated,
                WatchdogFailed,
                DisableWatchdog,
                SetTimer,
                TimerFired,
                SwitchoverRequested,
                StatusAsked,
                CandidatesAsked,
                SwitchoverCancelRequested,
                RestartRequested,
                RestartCancelRequested,
                ReinitializeRequested,
                ConfigPatchRequested,
                ConfigReplaceRequested,
                ReloadRequested,
                CitusNoticePosted,
                FailsafePosted,
            )
        )
    ),
    state=RestState,
    initial=initial,
    handle=handle,
)
