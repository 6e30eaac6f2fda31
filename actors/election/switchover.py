"""Rules for switchover, lease handover and daemon shutdown.

A switchover shuts the primary down cleanly and then hands the leader key over to a
member that has all its WAL. A leader whose daemon shuts down performs the same
handover.
"""

from collections.abc import Mapping

from regnal.actors.election.actions import (
    demote,
    poll_postgres,
    probe_members,
    release_lease,
)
from regnal.actors.election.state import (
    POLL_INTERVAL,
    STREAM_TIMEOUT,
    Election,
    Informed,
)
from regnal.actors.election.substates import SwitchoverState, UnclaimedLease
from regnal.actors.election.successors import (
    candidates_for,
    choose_successor,
    has_enough_voters,
)
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.shared.candidates import ElectionCandidate
from regnal.actors.shared.cross_site import REMOTE_MODES
from regnal.actors.step import Fact
from regnal.messages.base import LSN, Instant, MemberName
from regnal.messages.candidacy import SwitchoverRefused
from regnal.messages.cluster import FailoverRequest
from regnal.messages.daemon import ShutdownCompleted
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.frozen import replace
from regnal.messages.lease import HandOverLeader, WithdrawHandOver
from regnal.messages.operations import StopForShutdown
from regnal.messages.reasons import Reason, because

HANDOVER_TIMEOUT = 5.0
"""Seconds within which the successor must acquire the leader key that it was handed."""

EXPECTED_PROMOTION_TIME = 1.0
"""Seconds after a handover within which the new leader usually accepts writes."""

MAX_LATE_CYCLES = 1.5
"""Number of `loop_wait` cycles by which a scheduled switchover may be late."""

SHUTDOWN_TIMEOUT = 5.0
"""Seconds that daemon shutdown waits for the DCS and the successor after PostgreSQL has
stopped.
"""


@logged_as("shutting down without changing PostgreSQL or the lease")
def leave_postgres_alone_when_paused(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, shut the daemon down without touching PostgreSQL or the lease
    (PAUSE-16).
    """
    if not state.shutdown.asked or not state.paused:
        return None
    return _complete_shutdown(state, {"paused": True})


@logged_as("stopping PostgreSQL, because the daemon is shutting down")
def stop_postgres_for_the_shutdown(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Stop PostgreSQL because the daemon is shutting down."""
    if not state.shutdown.asked or state.busy == "stop_for_shutdown":
        return None
    if state.phase in ("stopped", "absent") and state.busy is None:
        return None
    if state.stepping_down:
        return None
    return RuleResult(
        replace(state, busy="stop_for_shutdown"),
        emitted=(StopForShutdown(reason=because("SHUTDOWN")),),
        facts={"phase": state.phase},
    )


@known_as("hand_the_lease_over")
@logged_as("transferring the lease to the successor")
def hand_the_lease_over(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Hand the lease over to a successor after the primary has shut down cleanly
    (P-ELEC-02).
    """
    if not state.has_lease or state.lease.asking:
        return None
    if state.shutdown_lsn is None or state.lease.handed_to is not None:
        return None
    if not state.shutdown.asked and state.requests.switchover is None:
        return None
    chosen, candidates = choose_successor(state)
    if chosen is None:
        return None
    facts = {"shutdown_lsn": state.shutdown_lsn, "candidates": candidates}
    return _transfer_lease(state, now, chosen, state.shutdown_lsn, facts)


def _transfer_lease(
    state: Informed,
    now: Instant,
    chosen: MemberName,
    last_lsn: LSN,
    facts: Mapping[str, Fact],
) -> RuleResult[Election]:
    member = state.cluster.member(chosen)
    if member is None or not member.runs_regnal:
        # Patroni does not support a handover; the `failover` key names the successor.
        return release_lease(state, now, facts, last_lsn=last_lsn)
    start_by = (
        0.0 if _is_needed_for_commits(state, chosen) else now + EXPECTED_PROMOTION_TIME
    )
    return RuleResult(
        replace(
            state,
            lease=replace(
                state.lease, asking="hand_over", handed_to=chosen, handed_at=now
            ),
            takeover=replace(
                state.takeover, unclaimed=_unclaimed_lease(state, chosen, now)
            ),
            following=replace(state.following, start_by=start_by),
        ),
        emitted=(
            HandOverLeader(
                member=state.member,
                to=chosen,
                last_lsn=last_lsn,
                switch_lsn=state.shutdown_switch_lsn,
                ttl=state.settings.ttl,
                deadline=now + state.settings.retry_timeout,
            ),
        ),
        facts=facts,
    )


def _is_needed_for_commits(state: Informed, chosen: MemberName) -> bool:
    """Return True if the successor's first commits may wait for this member.

    That is the case unless enough other members are synchronous standbys already, and their
    sites do not matter.
    """
    if not state.settings.is_synchronous:
        return False
    if state.settings.synchronous_cross_site in REMOTE_MODES:
        return True
    sync = state.cluster.sync
    others = [name for name in sync.standbys if name != chosen] if sync else []
    return len(others) < max(state.settings.synchronous_node_count, 1)


def _unclaimed_lease(
    state: Informed, chosen: MemberName, now: Instant
) -> UnclaimedLease | None:
    """Return the record needed to take the lease back, or None if that would not be
    safe.

    The candidate of a manual failover claims `sync` regardless of the key's content, so
    the lease cannot be taken back from it.
    """
    sync, switchover = state.cluster.sync, state.requests.switchover
    if sync is None or sync.leader != state.member or sync.takeover_after is None:
        return None
    if switchover is None or switchover.asked_by_failover:
        return None
    return UnclaimedLease(chosen, sync.revision, until=now + sync.takeover_after)


@logged_as("canceling the switchover, because the primary did not shut down cleanly")
def give_the_switchover_up_after_a_crash(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Cancel a switchover if the primary crashed or was fenced before its clean
    shutdown.

    No standby can be shown to have its last WAL record. A failed switchover leaves the
    original leader in place (flow 4).
    """
    if state.requests.switchover is None:
        return None
    if state.phase != "stopped" or state.busy is not None or not state.has_lease:
        return None
    if (
        state.shutdown_lsn is not None
        or state.lease.handed_to is not None
        or state.lease.asking
    ):
        return None
    return RuleResult(
        replace(
            state,
            requests=replace(state.requests, switchover=None, clearing_failover=True),
        ),
        emitted=(clear_failover_command(state, now),),
        facts={
            "candidate": state.requests.switchover.candidate,
            "control": state.control,
        },
    )


@known_as("withdraw_an_unanswered_hand_over")
@logged_as(
    "withdrawing the transfer of the lease, because the successor did not accept it in time"
)
def withdraw_an_unanswered_hand_over(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Withdraw a handover that the successor did not accept in time.

    A failed switchover must not leave the cluster without a leader. It is not retried
    automatically.
    """
    if (
        state.lease.handed_to is None
        or state.lease.handed_at is None
        or state.lease.asking
    ):
        return None
    if now - state.lease.handed_at < HANDOVER_TIMEOUT:
        return None
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="withdraw")),
        emitted=(
            withdraw_hand_over_command(state, now),
            clear_failover_command(state, now),
        ),
        facts={
            "handed_to": state.lease.handed_to,
            "waited": now - state.lease.handed_at,
        },
    )


def withdraw_hand_over_command(state: Informed, now: Instant) -> WithdrawHandOver:
    assert state.lease.handed_to is not None
    return WithdrawHandOver(
        member=state.member,
        to=state.lease.handed_to,
        deadline=now + state.settings.retry_timeout,
    )


@logged_as("PostgreSQL is stopped; completing the shutdown of the daemon")
def complete_the_shutdown(state: Election, now: Instant) -> RuleResult[Election] | None:
    """Complete the daemon shutdown once PostgreSQL has stopped.

    By then, the lease has a successor, has been released or is left to expire.
    """
    if not state.shutdown.asked:
        return None
    if state.shutdown.said:
        return RuleResult(state)  # no later rule may fire after the shutdown
    if state.phase not in ("stopped", "absent"):
        return None
    is_lease_pending = (
        state.lease.asking is not None or state.lease.handed_to is not None
    )
    if is_lease_pending or _may_give_claim_back(state):
        started = state.shutdown.waits_since
        if started is not None and now - started < SHUTDOWN_TIMEOUT:
            return None
    return _complete_shutdown(state, {"lease_kept": state.has_lease})


def _may_give_claim_back(state: Election) -> bool:
    """Return True while the WAL is read to show that no promotion happened, or `sync` is written."""
    is_scanning = state.postgres is not None and state.postgres.end_is_unknown
    is_unused = state.term is not None and state.is_unused_claim(state.term)
    return is_unused and (is_scanning or state.race.pending_claim is not None)


def _complete_shutdown(
    state: Election, facts: dict[str, bool]
) -> RuleResult[Election] | None:
    if state.shutdown.said:
        return RuleResult(state)
    return RuleResult(
        replace(state, shutdown=replace(state.shutdown, said=True)),
        emitted=(ShutdownCompleted(),),
        facts=facts,
    )


@logged_as("querying the other members before the switchover")
def probe_before_the_switchover(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Query the other members' status before starting a requested switchover."""
    if not _switchover_is_due(state) or state.requests.switchover is not None:
        return None
    if state.peers_are_fresh(now) and not state.race.probing:
        return None
    return probe_members(state, {"request": state.cluster.failover})


@logged_as("waiting for a candidate to stream before the switchover")
def wait_until_a_candidate_streams(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay a switchover briefly until a candidate streams from this leader.

    Directly after a change of leader, the standbys are still reconnecting (SYNC-19).
    """
    if not _switchover_is_due(state) or state.requests.switchover is not None:
        return None
    assert state.cluster.failover is not None
    since = state.requests.awaits_stream_since
    since = now if since is None else since
    candidates = candidates_for(state, _switchover_from_request(state.cluster.failover))
    if now >= since + STREAM_TIMEOUT or any(one.may_lead for one in candidates):
        return None
    awaited = [c for c in candidates if c.verdict.code == "CANDIDATE_NOT_STREAMING"]
    if not awaited:
        return None
    waiting = replace(
        state, requests=replace(state.requests, awaits_stream_since=since)
    )
    return poll_postgres(waiting, now + POLL_INTERVAL, {"candidates": candidates})


@known_as("drop_a_stale_schedule")
@logged_as(
    "discarding the scheduled switchover, because its time is long past or invalid"
)
def drop_a_stale_schedule(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Discard a scheduled switchover that is overdue or has an unreadable time.

    A switchover more than 1.5 times `loop_wait` late would be unexpected (SCHED-02).
    """
    cluster, settings = state.cluster, state.settings
    if cluster.failover is None:
        return None
    request = cluster.failover
    if (
        request.scheduled_at is None
        or state.requests.clearing_failover
        or not state.has_lease
    ):
        return None
    if state.requests.switchover is not None or state.busy is not None:
        return None
    due_at = state.requests.schedule_at
    if due_at is not None and now - due_at <= MAX_LATE_CYCLES * settings.loop_wait:
        return None
    return RuleResult(
        replace(state, requests=replace(state.requests, clearing_failover=True)),
        emitted=(clear_failover_command(state, now),),
        facts={
            "request": request,
            "late": None if due_at is None else now - due_at,
        },
    )


@logged_as(
    "aborting the start of the primary, because a failover or switchover was requested"
)
def make_way_for_a_request_while_starting(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Abort the start of the primary if a failover or switchover is requested.

    The lease is then released as for a primary that failed to start (ELEC-12).
    """
    if state.busy != "start_as_primary" or not state.has_lease:
        return None
    if not state.request_is_due or not state.has_candidates:
        return None
    request = state.cluster.failover
    assert request is not None
    reason = because("SWITCHOVER", candidate=request.candidate)
    return demote(state, "immediate", reason, {"request": request})


@known_as("begin_the_switchover")
@logged_as("processing the switchover request")
def begin_the_switchover(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Start a requested switchover, or reject it if no candidate is eligible."""
    if not _switchover_is_due(state) or state.requests.switchover is not None:
        return None
    assert state.cluster.failover is not None
    request = state.cluster.failover
    switchover = _switchover_from_request(request)
    candidates = candidates_for(state, switchover)
    best = candidates[0] if candidates and candidates[0].may_lead else None
    if request.candidate is None and not has_enough_voters(state):
        best = None
    facts = {"request": request, "candidates": candidates}
    if best is None:
        return RuleResult(
            replace(state, requests=replace(state.requests, clearing_failover=True)),
            emitted=(
                SwitchoverRefused(reasons=_rejection_reasons(state, candidates)),
                clear_failover_command(state, now),
            ),
            facts={**facts, "refused": True},
        )
    if state.is_standby_cluster:
        # A standby cluster accepts no writes, so PostgreSQL need not stop.
        backoff_until = now + state.settings.loop_wait
        backing_off = replace(
            state, race=replace(state.race, stand_back_until=backoff_until)
        )
        return _transfer_lease(
            backing_off, now, best.member, state.position, {**facts, "at_once": True}
        )
    switchover = replace(switchover, candidate=best.member, stopping=True)
    requests = replace(state.requests, switchover=switchover)
    return demote(
        replace(state, requests=requests, shutdown_lsn=None),
        "graceful",
        because("SWITCHOVER", candidate=best.member),
        facts,
        successor=best.member,
    )


def _switchover_from_request(request: FailoverRequest) -> SwitchoverState:
    return SwitchoverState(
        candidate=request.candidate, asked_by_failover=request.leader is None
    )


def _rejection_reasons(
    state: Informed, candidates: tuple[ElectionCandidate, ...]
) -> tuple[Reason, ...]:
    reasons = tuple(c.verdict for c in candidates if not c.may_lead)
    if len(reasons) == len(candidates):
        return reasons
    return (*reasons, because("TOO_FEW_VOTERS"))


@logged_as("removing a failover request that is complete or names a former leader")
def clear_a_request_that_is_done(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """As the leader, clear a failover request that is complete or names a former
    leader.
    """
    cluster = state.cluster
    if cluster.failover is None or not state.has_lease:
        return None
    if (
        state.requests.clearing_failover
        or state.phase != state.leader_phase
        or state.busy is not None
        or state.is_releasing_commits(now)
    ):
        return None
    request = cluster.failover
    if request.candidate is None and request.leader is None:
        return None
    stale_leader = request.leader not in (None, state.member)
    if request.candidate != state.member and not stale_leader:
        return None
    return RuleResult(
        replace(state, requests=replace(state.requests, clearing_failover=True)),
        emitted=(clear_failover_command(state, now),),
        facts={"request": request},
    )


def clear_failover_command(state: Informed, now: Instant) -> WriteFailover:
    """Return the command to clear the `failover` key if it is unchanged since last
    observed.
    """
    request = state.cluster.failover
    return WriteFailover(
        leader=None,
        candidate=None,
        scheduled_at=None,
        if_revision=request.revision if request else None,
        deadline=now + state.settings.retry_timeout,
    )


def _switchover_is_due(state: Informed) -> bool:
    if not state.has_lease or state.phase != state.leader_phase:
        return False
    if state.busy is not None or state.lease.handed_to is not None:
        return False
    has_pending_request = (
        state.lease.asking is not None and state.leader_phase == "standby"
    )
    return state.request_is_due and not has_pending_request
