"""Update the incidents actor's state from messages. This module makes no decisions."""

from regnal.actors.incidents.history import apply_event
from regnal.actors.incidents.ids import operation_incident_id
from regnal.actors.incidents.state import (
    Incidents,
    IncidentTrigger,
    MessageContext,
)
from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    LeaderView,
    StoreUnreachable,
)
from regnal.messages.daemon import ActorFailed
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import GuardFenced
from regnal.messages.frozen import replace
from regnal.messages.host import StallNoticed
from regnal.messages.incidents import (
    ExplanationFailed,
    IncidentJudged,
    IncidentName,
    IncidentsRecalled,
    OwnTerm,
)
from regnal.messages.lease import LeaderHandedOver
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import BackendCrashSurvived, PostmasterExited
from regnal.messages.requests import AcknowledgementRequested
from regnal.messages.restore import RestoreRecord
from regnal.messages.terms import TermTracker
from regnal.messages.upgrade import UpgradeRecord

FAILURES_FOR_INCIDENT = 3
"""Number of consecutive errors of an actor that open an incident. Five cause a
demotion.
"""

NOTICEABLE_SUSPENSION: Seconds = 1.0
"""Time for which a primary's host must have been suspended for that to be an outage."""

_PRIMARY: tuple[Phase, ...] = ("primary", "promoting", "checkpointing")


def update(
    before: Incidents, state: Incidents, envelope: Envelope[Message]
) -> Incidents:
    """Return the state updated for the message, before any rule is evaluated."""
    message, now = envelope.message, envelope.at
    context = MessageContext(
        id=envelope.id,
        wall_us=envelope.hlc.wall_us,
        happening=_trigger_from(state, message),
        request=message if isinstance(message, AcknowledgementRequested) else None,
        recalled=isinstance(message, IncidentsRecalled),
        resumed_at=message.reign.writable_at
        if isinstance(message, IncidentsRecalled)
        and message.reign is not None
        and not message.reign.is_released
        else state.resumed_at,
        ended_unasked=isinstance(message, PostmasterExited) and not message.expected,
        is_stopping=isinstance(message, PhaseChanged) and message.phase == "stopping",
        was_promoted_outside=isinstance(message, PhaseChanged)
        and message.previous in ("standby", "checking")
        and "primary" in (message.phase, state.runs)
        and not state.was_primary,
    )
    resumed_at = _find_resume_time(state, message, now)
    state = replace(state, hearing=context, resumed_at=resumed_at)
    updated = _track_commits(_apply_message(before, state, message, now), now)
    updated = _track_step_down(_check_left_primary(updated, now), message, now)
    updated = _track_upgrade(updated, message, now)
    if not updated.is_healthy:
        return replace(updated, well_since=None)
    since = now if updated.well_since is None else updated.well_since
    return replace(updated, well_since=now if context.happening else since)


def _check_left_primary(state: Incidents, now: Instant) -> Incidents:
    """Report a primary that ended while its daemon was down, unless it has been replaced.

    The leader key can survive that, so no term ends.
    """
    if state.cluster is None or state.phase == "unknown":
        return state
    since = state.left_primary_at
    if since is None and state.left_stopped_at is None:
        return state
    if since is None and _find_own_upgrade(state) is not None:
        since = state.left_stopped_at
    state = replace(state, left_primary_at=None, left_stopped_at=None)
    if since is None:
        return state
    is_open = any(one.weight == "outage" for one in state.memory.unsettled)
    if is_open or state.runs != "absent" or _has_other_leader(state):
        return state
    text = "the daemon ended unexpectedly, and found the primary down when it started again"
    return _report(
        state, IncidentTrigger("primary_interrupted", text, lasted=now - since)
    )


def _track_step_down(state: Incidents, message: Message, now: Instant) -> Incidents:
    """Report a primary that stepped down and resumed, unless another incident covers that.

    If it has kept the leader key, no term ends.
    """
    match message:
        case PhaseChanged(
            previous="primary", phase="stopping", intent="demote_postgres"
        ):
            state = replace(state, stepped_down_at=now)
    since = state.stepped_down_at
    if since is None:
        return state
    is_covered = any(one.is_open for one in state.memory.unsettled)
    if is_covered or _has_other_leader(state):
        return replace(state, stepped_down_at=None)
    if state.phase != "primary":
        return state
    text = "the daemon stopped the primary as a precaution, and then resumed as leader"
    trigger = IncidentTrigger("primary_stopped", text, lasted=now - since)
    return _report(replace(state, stepped_down_at=None), trigger)


def _track_upgrade(state: Incidents, message: Message, now: Instant) -> Incidents:
    """Report a primary that stopped for an upgrade and resumed on the old version."""
    match message:
        case PhaseChanged(phase="stopping", intent="upgrade_primary"):
            state = replace(state, upgrading_since=now)
    since = state.upgrading_since
    if since is None or not (state.phase == "primary" or _has_other_leader(state)):
        return state
    record = _find_own_upgrade(state)
    if record is not None and record.step == "switching":
        return state  # The failure may not be recorded yet.
    state = replace(state, upgrading_since=None)
    if record is None or record.step != "failed" or _has_other_leader(state):
        return state
    text = f"the upgrade to PostgreSQL {record.new_version} was abandoned after the primary had stopped"
    name = operation_incident_id("upgrade_abandoned", record.began)
    return _report(state, IncidentTrigger("upgrade_abandoned", text, now - since, name))


def _find_own_upgrade(state: Incidents) -> UpgradeRecord | None:
    """Return the record of the last upgrade if this member was to run pg_upgrade, or None."""
    record = parse_upgrade(state.cluster.config) if state.cluster else None
    return record if record is not None and record.leader == state.member else None


def _has_other_leader(state: Incidents) -> bool:
    return state.leader not in (None, state.member)


def _report(state: Incidents, trigger: IncidentTrigger) -> Incidents:
    return replace(state, hearing=replace(state.context, happening=trigger))


def _track_commits(state: Incidents, now: Instant) -> Incidents:
    if state.blocks_commits and state.blocked_since is None:
        state = replace(state, blocked_since=now)
    elif not state.blocks_commits and state.blocked_since is not None:
        state = replace(state, blocked_since=None, unblocked_at=now)
    if state.has_replicated:
        return state
    names = state.postgres.synchronous_standby_names if state.postgres else None
    is_following = state.phase == "standby" and _has_other_leader(state)
    if is_following or (names and names != PLACEHOLDER):
        return replace(state, has_replicated=True)
    return state


def _find_resume_time(
    state: Incidents, message: Message, now: Instant
) -> Instant | None:
    match message:
        case PostmasterExited() | GuardFenced() | PhaseChanged(phase="standby"):
            return None
        case PhaseChanged(phase="primary" | "checkpointing") if (
            state.resumed_at is None
        ):
            return now
        case BackendCrashSurvived() if state.was_primary:
            return now
        case ServiceObserved(silent_for=silent_for) if silent_for > 0:
            return None
        case ServiceObserved() if state.is_unresponsive and state.phase == "primary":
            return now
        case _:
            return state.resumed_at


def _apply_message(
    before: Incidents, state: Incidents, message: Message, now: Instant
) -> Incidents:
    if state.store_lost_at is None:
        state = replace(state, silent_since=None, store_told=False)
    match message:
        case ClusterObserved(view=view):
            return _apply_snapshot(
                before.cluster, _resume_released_term(state, view), view, now
            )
        case PostmasterExited() if before.postmaster.is_stale_exit(message):
            return state
        case _:
            return _apply_other_message(state, message, now)


def _apply_other_message(state: Incidents, message: Message, now: Instant) -> Incidents:
    match message:
        case IncidentsRecalled(reign=OwnTerm(is_released=True) as term):
            return replace(
                state, released_term=term, memory=apply_event(state.memory, message)
            )
        case IncidentsRecalled(reign=OwnTerm(revision=revision, until=until) as term):
            own_key = LeaderView(name=state.member, revision=revision)
            updated = replace(
                state,
                reigns=TermTracker(own_key, is_led=True),
                left_at=until,
                left_primary_at=None if term.writable_at is None else until,
                left_stopped_at=until if term.writable_at is None else None,
            )
            return replace(updated, memory=apply_event(state.memory, message))
        case IncidentsRecalled() | IncidentJudged():
            updated = replace(state, memory=apply_event(state.memory, message))
            return _apply_explanation_result(updated, message, now)
        case ExplanationFailed():
            return _apply_explanation_result(state, message, now)
        case StoreUnreachable(unanswered_for=unanswered_for) if (
            state.silent_since is None
        ):
            return replace(state, silent_since=now - unanswered_for)
        case ServiceObserved(silent_for=silent_for):
            return replace(state, is_unresponsive=state.was_primary and silent_for > 0)
        case LeaderHandedOver():
            return replace(state, handed_over=True)
        case PostmasterExited(expected=False):
            return replace(state, was_primary=False)
        case PhaseChanged(phase="standby"):
            return replace(state, was_primary=False)
        case PhaseChanged(phase=phase) if phase in _PRIMARY:
            return replace(state, was_primary=True)
        case _:
            return state


def _resume_released_term(state: Incidents, view: ClusterView) -> Incidents:
    """Track the term that ended with this member's shutdown, if no other member has led since.

    No successor has then explained the outage, and this member is likely to lead again.
    """
    term = state.released_term
    if term is None:
        return state
    state = replace(state, released_term=None)
    promoted = view.history[-1].leader if view.history else state.member
    if view.leader is not None or promoted != state.member or not view.is_initialized:
        return state
    own_key = LeaderView(name=state.member, revision=term.revision)
    reigns = TermTracker(own_key, gone_at=term.until)
    return replace(state, reigns=reigns, left_at=term.until, handed_over=True)


def _apply_snapshot(
    before: ClusterView | None, state: Incidents, view: ClusterView, now: Instant
) -> Incidents:
    leader, terms = view.leader, state.reigns
    restore = parse_restore(view.config)
    context = replace(
        state.context,
        back=_newly_streaming(before, view),
        accepted_restore=restore if _is_newly_accepted(before, restore) else None,
    )
    is_restoring = restore is not None and not restore.is_accepted
    state = replace(state, is_restoring=state.is_restoring or is_restoring)
    updated = replace(state, hearing=context, reigns=terms.with_key(leader, now))
    if leader is None or terms.is_stale(leader, now):
        return updated
    updated = replace(
        updated,
        request=view.failover,
        is_restoring=is_restoring,
        left_at=None,
        gone_told=False,
    )
    if terms.ended_by(leader, now) is None:
        return updated
    return replace(
        updated,
        handed_over=state.handed_over and leader.name != state.member,
        hearing=replace(context, former=state.key, gone_at=terms.gone_at),
    )


def _is_newly_accepted(
    before: ClusterView | None, restore: RestoreRecord | None
) -> bool:
    """Canceling a restore puts back the record of the previous one, which began earlier."""
    if before is None or restore is None or not restore.is_accepted:
        return False
    earlier = parse_restore(before.config)
    return (
        earlier is not None
        and not earlier.is_accepted
        and earlier.began == restore.began
    )


def _newly_streaming(
    before: ClusterView | None, now: ClusterView
) -> tuple[MemberName, ...]:
    if before is None:
        return ()
    streamed = {m.name for m in before.members if m.replication_state == "streaming"}
    return tuple(
        m.name
        for m in now.members
        if m.replication_state == "streaming" and m.name not in streamed
    )


def _apply_explanation_result(
    state: Incidents, message: Message, now: Instant
) -> Incidents:
    """Record the result of an explanation.

    A verdict is accepted however late it arrives. The failure of a canceled explanation
    is ignored.
    """
    explaining = state.explaining
    match message:
        case IncidentJudged(incident=name):
            return _finish_explanation(state, name)
        case ExplanationFailed(incident=name) if (
            explaining is not None and name == explaining.incident
        ):
            if explaining.attempt >= MAX_EXPLAIN_ATTEMPTS:
                return _finish_explanation(state, name)
            again = replace(explaining, retry_at=now + RETRY_AFTER)
            return replace(state, explaining=again)
        case _:
            return state


def _finish_explanation(state: Incidents, done: IncidentName) -> Incidents:
    explaining = state.explaining
    is_current = explaining is not None and explaining.incident == done
    return replace(
        state,
        unexplained=tuple(name for name in state.unexplained if name != done),
        explaining=None if is_current else explaining,
    )


MAX_EXPLAIN_ATTEMPTS = 3
"""Maximum number of attempts to explain an incident. More would be unlikely to succeed."""

RETRY_AFTER: Seconds = 60.0


def _trigger_from(state: Incidents, message: Message) -> IncidentTrigger | None:
    match message:
        case PostmasterExited(expected=False) if state.was_primary:
            return _primary_exit_trigger(message)
        case BackendCrashSurvived(lasted=lasted) if state.was_primary:
            how = "was killed by the OOM killer" if message.oom_killed else "crashed"
            text = f"a process of the PostgreSQL primary {how}; all connections were closed"
            return IncidentTrigger("backend_crashed", text, lasted=lasted)
        case PhaseChanged(phase="stopping") if _is_in_crash_recovery(state):
            text = "a process of the PostgreSQL primary crashed, and the recovery was not completed"
            return IncidentTrigger("backend_crashed", text)
        case ServiceObserved(silent_for=silent_for) if (
            silent_for > 0 and state.was_primary and not state.is_unresponsive
        ):
            text = "the PostgreSQL primary stopped responding to clients"
            return IncidentTrigger("primary_unresponsive", text, lasted=silent_for)
        case GuardFenced(postmaster_pid=pid):
            return IncidentTrigger("fenced", f"the guard killed PostgreSQL (pid {pid})")
        case StallNoticed(missing=missing) if missing >= state.loop_wait or (
            state.was_primary and message.suspended > NOTICEABLE_SUSPENSION
        ):
            text = f"the daemon did not run for {missing:.1f} s"
            return IncidentTrigger("stall", text, lasted=missing)
        case ActorFailed(actor=actor, failures=failures, error=error) if (
            failures == FAILURES_FOR_INCIDENT
        ):
            return IncidentTrigger(
                "actor_failed", f"actor {actor} failed repeatedly: {error}"
            )
        case _:
            return None


def _is_in_crash_recovery(state: Incidents) -> bool:
    """Return True if a postmaster that has accepted writes is starting up again."""
    status = state.postgres
    return (
        state.resumed_at is not None
        and status is not None
        and status.process == "starting"
    )


def _primary_exit_trigger(exited: PostmasterExited) -> IncidentTrigger:
    control = exited.control
    if control is not None and control.was_shut_down_cleanly:
        text = "PostgreSQL was shut down, but not by the daemon"
        if exited.exit_status:  # A start that fails early leaves pg_control unchanged.
            text = f"PostgreSQL exited with status {exited.exit_status}, probably in a failed start"
        return IncidentTrigger("primary_stopped", text)
    how = "unexpectedly"
    if exited.signal is not None:
        how = f"on signal {exited.signal}"
    elif exited.exit_status is not None:
        how = f"with status {exited.exit_status}"
    return IncidentTrigger(
        "primary_interrupted", f"the PostgreSQL primary exited {how}"
    )
