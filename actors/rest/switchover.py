"""Handle switchover and failover requests (docs/wire-contract.md 4.7).

A request has three stages: probe the candidates, write the `failover` key, and wait for
a new leader.
"""

from collections.abc import Sequence

from regnal.actors.rest.responses import (
    ReceiveTime,
    add_pending,
    finish_pending,
    replace_pending,
    respond,
)
from regnal.actors.rest.schedule import BadSchedule, parse_schedule
from regnal.actors.rest.state import LeaderChange, PendingSwitchoverCancel, RestState
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.candidates import ineligibility_reason
from regnal.actors.shared.collation_consent import reason_for_consent
from regnal.actors.shared.sites import best_at_site, describe_missing_candidate
from regnal.actors.shared.upgrade import UPGRADE_IN_PROGRESS, is_switching
from regnal.messages.base import MemberName, Message, Seconds
from regnal.messages.candidacy import SwitchoverRefused
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    MemberView,
)
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.frozen import replace
from regnal.messages.probes import PeersProbed, ProbePeers, ProbeTarget
from regnal.messages.reasons import Reason
from regnal.messages.requests import SwitchoverCancelRequested, SwitchoverRequested
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired

PROBE_TIMEOUT: Seconds = 2
DEFAULT_WRITE_TIMEOUT: Seconds = 10
"""Timeout for a DCS write before the settings are known."""

TIMER = "rest:change:"
"""Timer name prefix, followed by the request ID."""


def change_the_leader(
    rest: RestState, request_message: SwitchoverRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    if request_message.site is not None:
        return _change_to_site(rest, request_message, request_message.site, received_at)
    leader_change = LeaderChange(
        request=request_message.request,
        # A request that names the leader is a switchover, on either route (REST-22).
        action="switchover"
        if request_message.leader is not None
        else request_message.action,
        leader=request_message.leader,
        candidate=request_message.candidate,
        scheduled_at=request_message.scheduled_at,
        stage="probing",
        former=rest.leader,
    )
    if request_message.action == "failover" and leader_change.candidate is None:
        text = "Failover could be performed only to a specific candidate"
        return respond(rest, request_message.request, 400, text)
    problem = _check_request(rest, leader_change)
    if problem is not None:
        return respond(rest, request_message.request, 400, problem)
    if leader_change.scheduled_at is not None:
        try:
            schedule = parse_schedule(
                leader_change.scheduled_at, leader_change.action, received_at.wall_us
            )
        except BadSchedule as error:
            return respond(rest, request_message.request, error.status, error.text)
        leader_change = replace(leader_change, scheduled_at=schedule.at)
    problem = _check_leader_and_candidate(rest, leader_change)
    if problem is not None:
        return respond(rest, request_message.request, 400, problem)
    view = rest.cluster
    if view is None:
        return respond(
            rest, request_message.request, 503, "The DCS has not responded yet"
        )
    if leader_change.action == "switchover" and not request_message.accept_collations:
        reason = reason_for_consent(view, leader_change.candidate)
        if reason is not None:
            text = f"switchover is not possible: {reason}"
            return respond(rest, request_message.request, 412, text)
    if leader_change.scheduled_at is not None:
        return write_failover_key(
            add_pending(rest, leader_change), leader_change, received_at
        )
    return _probe_candidates(rest, view, leader_change)


def _probe_candidates(
    rest: RestState, view: ClusterView, leader_change: LeaderChange
) -> RuleResult[RestState]:
    problem = _check_against_cluster(rest, view, leader_change)
    if problem is not None:
        return respond(rest, leader_change.request, 412, problem)
    if (
        leader_change.action == "failover"
        and leader_change.candidate == view.leader_name
    ):
        text = f"Failover failed ({leader_change.candidate} is already the leader)"
        return respond(rest, leader_change.request, 503, text)
    targets = _targets(rest, view, leader_change)
    if not targets:
        return respond(
            rest, leader_change.request, 412, describe_no_candidates(leader_change)
        )
    probe = ProbePeers(
        targets=targets, timeout=PROBE_TIMEOUT, request=leader_change.request
    )
    return RuleResult(add_pending(rest, leader_change), (probe,))


def _change_to_site(
    rest: RestState,
    request_message: SwitchoverRequested,
    site: str,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    """Turn a request for a site into one for the site's currently best candidate.

    This also applies to a scheduled request, so that members which do not support sites
    can execute it.
    """
    if request_message.candidate is not None:
        return respond(
            rest,
            request_message.request,
            400,
            "Specify a candidate or a site, not both",
        )
    if rest.cluster is None:
        return respond(
            rest, request_message.request, 503, "The DCS has not responded yet"
        )
    needs_sync = request_message.leader is not None and _is_synchronous(rest)
    chosen = best_at_site(rest.cluster, site, rest.cluster.sync if needs_sync else None)
    if chosen is None:
        text = describe_missing_candidate(request_message.action, rest.cluster, site)
        return respond(rest, request_message.request, 412, text)
    named = request_message.model_copy(update={"candidate": chosen, "site": None})
    return change_the_leader(rest, named, received_at)


def _check_request(rest: RestState, leader_change: LeaderChange) -> str | None:
    if leader_change.action == "switchover" and leader_change.leader is None:
        return "Switchover could be performed only from a specific leader"
    if leader_change.scheduled_at is None:
        return None
    if leader_change.action == "failover":
        return "Failover can't be scheduled"
    if rest.paused:
        return "Can't schedule switchover in the paused state"
    return None


def _check_leader_and_candidate(
    rest: RestState, leader_change: LeaderChange
) -> str | None:
    if leader_change.action == "failover":
        return None
    if rest.paused and leader_change.candidate is None:
        return "Switchover is possible only to a specific candidate in a paused state"
    if leader_change.candidate == leader_change.leader:
        return "Switchover target and source are the same"
    return None


def _check_against_cluster(
    rest: RestState, view: ClusterView, leader_change: LeaderChange
) -> str | None:
    if is_switching(view):
        return UPGRADE_IN_PROGRESS
    if (
        leader_change.action == "switchover"
        and leader_change.leader != view.leader_name
    ):
        return "leader name does not match"
    synchronous = _is_synchronous(rest)
    if leader_change.candidate is not None:
        listed = _is_synchronous_standby(view, leader_change.candidate)
        if leader_change.action == "switchover" and synchronous and not listed:
            return "candidate name does not match with sync_standby"
        if view.member(leader_change.candidate) is None:
            return "candidate does not exists"
        return None
    if synchronous:
        if not any(_is_synchronous_standby(view, m.name) for m in view.members):
            return f"{leader_change.action} is not possible: can not find sync_standby"
        return None
    if all(member.name == view.leader_name for member in view.members):
        return (
            f"{leader_change.action} is not possible: "
            "cluster does not have members except leader"
        )
    return None


def _is_synchronous(rest: RestState) -> bool:
    """Return True if only a synchronous standby may take over. Quorum mode uses votes
    instead.
    """
    settings = rest.settings
    return (
        settings is not None
        and settings.is_synchronous
        and settings.synchronous_mode == "on"
    )


def _is_synchronous_standby(view: ClusterView, name: MemberName) -> bool:
    standbys = view.sync.standbys if view.sync is not None else ()
    return any(standby.lower() == name.lower() for standby in standbys)


def _targets(
    rest: RestState, view: ClusterView, leader_change: LeaderChange
) -> tuple[ProbeTarget, ...]:
    """Return the members to probe: those that the request and the `sync` key allow."""

    def may_be_probed(member: MemberView) -> bool:
        if member.name == view.leader_name:
            return False
        if leader_change.candidate is not None:
            return member.name == leader_change.candidate
        return not _is_synchronous(rest) or _is_synchronous_standby(view, member.name)

    return tuple(
        ProbeTarget(name=member.name, api_url=member.api_url)
        for member in view.members
        if member.api_url and may_be_probed(member)
    )


def describe_no_candidates(
    leader_change: LeaderChange, reasons: Sequence[Reason] = ()
) -> str:
    text = f"{leader_change.action} is not possible: no good candidates have been found"
    return text + (f" ({'; '.join(map(str, reasons))})" if reasons else "")


def candidates_were_probed(
    rest: RestState,
    leader_change: LeaderChange,
    probed: PeersProbed,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    if leader_change.stage != "probing":
        return RuleResult(rest)
    reasons = [
        reason for peer in probed.peers if (reason := ineligibility_reason(peer))
    ]
    if len(reasons) == len(probed.peers):
        rejection = finish_pending(
            rest,
            leader_change.request,
            412,
            describe_no_candidates(leader_change, reasons),
        )
        return replace(rejection, facts={"peers": probed.peers})
    return write_failover_key(rest, leader_change, received_at)


def switchover_was_refused(
    rest: RestState, rejection: SwitchoverRefused, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Fail the request after the election actor, which also checks the lag, has
    rejected it.
    """
    for waiting in rest.pending:
        if isinstance(waiting, LeaderChange) and waiting.stage in (
            "writing",
            "waiting",
        ):
            text = describe_no_candidates(waiting, rejection.reasons)
            return _finish(rest, waiting, 412, text)
    return RuleResult(rest)


def write_failover_key(
    rest: RestState, leader_change: LeaderChange, received_at: ReceiveTime
) -> RuleResult[RestState]:
    timeout = (
        rest.settings.retry_timeout
        if rest.settings is not None
        else DEFAULT_WRITE_TIMEOUT
    )
    command = WriteFailover(
        leader=leader_change.leader,
        candidate=leader_change.candidate,
        scheduled_at=leader_change.scheduled_at,
        if_revision=None,
        deadline=received_at.now + timeout,
        request=leader_change.request,
    )
    return RuleResult(
        replace_pending(rest, replace(leader_change, stage="writing")), (command,)
    )


def handle_failover_write_result(
    rest: RestState,
    leader_change: LeaderChange,
    outcome: KeyWritten | KeyRefused | KeyUnconfirmed,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    if leader_change.stage != "writing":
        return RuleResult(rest)
    if not isinstance(outcome, KeyWritten):
        return finish_pending(
            rest, leader_change.request, 503, "failed to write failover key into DCS"
        )
    if leader_change.scheduled_at is not None:
        return finish_pending(rest, leader_change.request, 202, "Switchover scheduled")
    waiting = replace(leader_change, stage="waiting")
    # The watch may have delivered the new leader before the response to the write.
    changed = _check_outcome(replace_pending(rest, waiting), waiting)
    timer = SetTimer(
        name=TIMER + leader_change.request, at=received_at.now + change_timeout(rest)
    )
    return changed or RuleResult(replace_pending(rest, waiting), (timer,))


def change_timeout(rest: RestState) -> Seconds:
    """Return how many seconds a request waits for a new leader."""
    loop_wait = rest.settings.loop_wait if rest.settings is not None else 10
    return 2 * max(10, loop_wait)


def look_at_the_leader(
    rest: RestState, observed: ClusterObserved, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Respond to every pending leader change that the new DCS snapshot shows to be
    over.
    """
    emitted: tuple[Message, ...] = ()
    for waiting in rest.pending:
        if not isinstance(waiting, LeaderChange) or waiting.stage == "probing":
            continue
        failover = rest.cluster.failover if rest.cluster is not None else None
        if failover is not None and not waiting.seen:
            waiting = replace(waiting, seen=True)
            rest = replace_pending(rest, waiting)
        if waiting.stage == "waiting":
            ended = _check_outcome(rest, waiting)
            if ended is not None:
                rest, emitted = ended.state, emitted + ended.emitted
    return RuleResult(rest, emitted)


def _check_outcome(
    rest: RestState, waiting: LeaderChange
) -> RuleResult[RestState] | None:
    """Return the response if the leader change has succeeded or failed, else None."""
    view = rest.cluster
    if view is None:
        return None
    leader = view.leader_name
    if leader is not None and leader != waiting.former:
        if _awaits_promotion(view.leader_member):
            return None
        return _finish(rest, waiting, 200, _success_text(waiting, leader))
    # A missing leader key means that the change is still in progress (REST-24).
    # So does a demoted leader, which may remove the request just before it releases the key.
    is_demoted = view.leader_member is not None and view.leader_member.role == "demoted"
    is_unchanged = leader == waiting.former and not is_demoted
    if waiting.seen and view.failover is None and is_unchanged:
        text = f"{waiting.action.capitalize()} failed{_quote_problems(rest, waiting)}"
        return _finish(rest, waiting, 503, text)
    return None


def _quote_problems(rest: RestState, waiting: LeaderChange) -> str:
    """Return what the members that take part in the change report, to be appended to an error."""
    view = rest.cluster
    if view is None:
        return ""
    return "".join(
        f"; {member.name} reports: {member.trouble}"
        for member in view.members
        if member.trouble
        and (waiting.candidate in (None, member.name) or member.name == waiting.former)
    )


def _awaits_promotion(leader: MemberView | None) -> bool:
    """Return True if the member in the leader key may still fail to become the primary.

    The key can be handed to a Regnal member without any action on its part. Patroni takes
    the key itself, and publishes its role up to `loop_wait` later.
    """
    if leader is None:
        return True
    return leader.runs_regnal and leader.role not in ("primary", "standby_leader")


def _success_text(waiting: LeaderChange, leader: MemberName) -> str:
    verb = "switched over" if waiting.action == "switchover" else "failed over"
    if waiting.candidate in (None, leader):
        return f'Successfully {verb} to "{leader}"'
    return f'{verb.capitalize()} to "{leader}" instead of "{waiting.candidate}"'


def give_the_change_up(
    rest: RestState, fired: TimerFired, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Respond that the outcome is unknown once the request has timed out (P-REST-20)."""
    request = fired.name.removeprefix(TIMER)
    waiting = rest.find_pending(request)
    if not isinstance(waiting, LeaderChange):
        return RuleResult(rest)
    return finish_pending(
        rest,
        request,
        503,
        f"{waiting.action.capitalize()} status unknown after "
        f"{change_timeout(rest):.0f} seconds; operation may still be in progress"
        f"{_quote_problems(rest, waiting)}",
    )


def _finish(
    rest: RestState, waiting: LeaderChange, status: int, text: str
) -> RuleResult[RestState]:
    ended = finish_pending(rest, waiting.request, status, text)
    return replace(
        ended, emitted=(*ended.emitted, CancelTimer(name=TIMER + waiting.request))
    )


def cancel_the_scheduled_switchover(
    rest: RestState,
    request_message: SwitchoverCancelRequested,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    """Handle `DELETE /switchover` (REST-23, SCHED-05)."""
    failover = rest.cluster.failover if rest.cluster is not None else None
    if failover is None or failover.scheduled_at is None:
        return respond(rest, request_message.request, 404, "no switchover is scheduled")
    timeout = (
        rest.settings.retry_timeout
        if rest.settings is not None
        else DEFAULT_WRITE_TIMEOUT
    )
    command = WriteFailover(
        leader=None,
        candidate=None,
        scheduled_at=None,
        if_revision=failover.revision,
        deadline=received_at.now + timeout,
        request=request_message.request,
    )
    return RuleResult(
        add_pending(rest, PendingSwitchoverCancel(request_message.request)), (command,)
    )


def handle_cancel_result(
    rest: RestState,
    waiting: PendingSwitchoverCancel,
    outcome: KeyWritten | KeyRefused | KeyUnconfirmed,
) -> RuleResult[RestState]:
    match outcome:
        case KeyWritten():
            return finish_pending(
                rest, waiting.request, 200, "scheduled switchover deleted"
            )
        case KeyRefused():
            return finish_pending(
                rest, waiting.request, 409, "the switchover was changed concurrently"
            )
        case KeyUnconfirmed(error=error):
            return finish_pending(
                rest,
                waiting.request,
                503,
                f"the switchover may not have been deleted: {error}",
            )
