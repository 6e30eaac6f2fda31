"""Decide which intent may interrupt which, and switch from one intent to the next."""

from regnal.actors.postgres_supervisor.engine import advance
from regnal.actors.postgres_supervisor.state import Supervisor
from regnal.actors.step import Step
from regnal.messages.base import Message
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    Intent,
    IntentFailed,
    IntentRefused,
    Phase,
    ReinitializeMember,
    RestartInPlace,
    StartAsPrimary,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import CancelOperation, ObservePostgres
from regnal.messages.reasons import because


def priority(intent: Intent) -> int:
    """Return the intent's priority. An intent can interrupt one of lower priority.

    A FollowLeader can also replace one with a different upstream, and a forced
    ReinitializeMember can replace any other. An urgent demotion outranks everything,
    including a fast shutdown, because the lease may be expiring.
    """
    match intent:
        case DemotePostgres(mode="graceful"):
            return 4
        case DemotePostgres():
            return 6
        case StopForShutdown():
            return 5
        case BootstrapCluster() | BecomePrimary() | UpgradePrimary() | UpgradeMember():
            return 3
        case ReinitializeMember(force=force):
            return 3 if force else 2
        case StartAsPrimary() | RestartInPlace():
            return 2
        case FollowLeader() | CloneMember():
            return 1


def accept_intent(supervisor: Supervisor, new_intent: Intent) -> Step[Supervisor]:
    """Handle a new intent: start it, interrupt the current one for it, or reject it."""
    current = supervisor.intent or supervisor.waiting
    if current == new_intent:
        return Step(supervisor)
    if current is None:
        if supervisor.background is not None:
            return _interrupt(supervisor, new_intent)
        return _start_intent(supervisor, new_intent)
    if not _may_interrupt(supervisor, new_intent):
        return Step(
            supervisor,
            emitted=(
                IntentRefused(
                    intent=new_intent.kind,
                    reason=because("IN_PROGRESS", action=current.kind),
                    request=getattr(new_intent, "request", None),
                ),
            ),
            rule="refuse_while_busy",
            facts={"busy_with": current.kind, "phase": supervisor.phase},
        )
    return _interrupt(supervisor, new_intent)


def _set_intent(supervisor: Supervisor, new_intent: Intent) -> Supervisor:
    return replace(
        supervisor,
        intent=new_intent,
        waiting=None,
        verdict=None,
        failure=None,
        checkpoints=0,
        silences=0,
        undecided_since=None,
        starts_detached=False,
        leader_check=None,
        delay=None,
        pre_promote_passed=False,
        rewind_failed=False,
        rewind_broke=False,
        clone_checked=False,
        cancelled=False,
    )


def _may_interrupt(supervisor: Supervisor, new_intent: Intent) -> bool:
    current = supervisor.intent or supervisor.waiting
    assert current is not None
    if priority(new_intent) > priority(current):
        return True
    if isinstance(new_intent, ReinitializeMember):
        return new_intent.force and isinstance(current, ReinitializeMember)
    if supervisor.waiting is not None:
        return isinstance(new_intent, FollowLeader) and isinstance(
            current, FollowLeader
        )
    if isinstance(new_intent, FollowLeader) and isinstance(current, FollowLeader):
        # An interrupted rewind would leave the data directory unusable.
        return new_intent.upstream != current.upstream and supervisor.phase in (
            "checking",
            "following",
            "starting",
        )
    return False


def _interrupt(supervisor: Supervisor, new_intent: Intent) -> Step[Supervisor]:
    """Cancel the command in progress. `new_intent` starts once that command has ended."""
    failures = _failure_of_interrupted(
        supervisor.intent or supervisor.waiting, new_intent
    )
    if supervisor.outstanding is None and supervisor.background is None:
        # No command to cancel: the supervisor awaits a retry or an observation.
        step = _start_intent(supervisor, new_intent)
        return replace(step, emitted=(*failures, *step.emitted))
    waiting = replace(supervisor, waiting=new_intent, intent=None, cancelled=True)
    if supervisor.cancelled:
        return Step(waiting, emitted=failures, rule="interrupt")
    return Step(
        waiting,
        emitted=(CancelOperation(reason=new_intent.kind), *failures),
        rule="interrupt",
        facts={"cancelled": supervisor.outstanding or supervisor.background},
    )


def _failure_of_interrupted(
    intent: Intent | None, new_intent: Intent
) -> tuple[Message, ...]:
    """Return the failure message for an intent that `new_intent` interrupts.

    An intent of the same kind is not reported as failed, because that would be mistaken
    for a failure of the new intent. It is reported as refused if a request waits for it.
    """
    request = getattr(intent, "request", None)
    if intent is None or (intent.kind == new_intent.kind and request is None):
        return ()
    reason = because("IN_PROGRESS", action=new_intent.kind)
    outcome = IntentRefused if intent.kind == new_intent.kind else IntentFailed
    return (outcome(intent=intent.kind, reason=reason, request=request),)


def _start_intent(supervisor: Supervisor, new_intent: Intent) -> Step[Supervisor]:
    """Start `new_intent` while no command is in progress, polling first if the phase is
    unknown.
    """
    started = _set_intent(supervisor, new_intent)
    if supervisor.phase == "unknown":
        return Step(started, emitted=(ObservePostgres(),), rule="look_first")
    if not supervisor.is_settled:
        phase: Phase = "standby" if supervisor.running else "stopped"
        started = replace(started, phase=phase)
    return advance(supervisor, started, new_intent)


def continue_after_cancel(
    before: Supervisor, supervisor: Supervisor
) -> Step[Supervisor]:
    """Start the waiting intent after a canceled command has ended, polling first if
    needed.
    """
    new_intent = supervisor.waiting
    idle = replace(supervisor, outstanding=None, background=None, cancelled=False)
    if new_intent is None:
        return Step(replace(idle, phase="unknown"), emitted=(ObservePostgres(),))
    started = _set_intent(idle, new_intent)
    if isinstance(new_intent, DemotePostgres) and new_intent.mode != "graceful":
        # There is no time to poll, and stopping a server that is not running is
        # harmless.
        return advance(before, replace(started, phase="primary"), new_intent)
    if before.phase in ("primary", "standby"):
        return advance(before, started, new_intent)
    return Step(
        replace(started, phase="unknown"),
        emitted=(ObservePostgres(),),
        rule="look_first",
    )
