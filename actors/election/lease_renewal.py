"""The election actor's periodic tasks: polling PostgreSQL, renewing the lease, setting
timers.

They run after every decision, in the same step, and never change the state of
PostgreSQL.
"""

from math import inf

from regnal.actors.election.actions import release_lease
from regnal.actors.election.leader_shutdown import successor_deadline
from regnal.actors.election.lease import failsafe_request_at
from regnal.actors.election.pitr import reason_to_leave_the_data
from regnal.actors.election.state import (
    CRASH_COUNT_TIMEOUT,
    POLL_INTERVAL,
    STREAM_TIMEOUT,
    Election,
)
from regnal.actors.election.switchover import HANDOVER_TIMEOUT, SHUTDOWN_TIMEOUT
from regnal.actors.election.sync_standby_stop import RELEASE_GRACE
from regnal.actors.election.takeover import reason_for_awaiting_the_leader
from regnal.actors.election.update import HEARTBEAT
from regnal.actors.shared.candidates import running_primary
from regnal.actors.shared.lease import update_lease
from regnal.actors.shared.lease_margins import renewal_limit
from regnal.messages.base import Instant, Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.lease import (
    LeaseLapsed,
    LeaseShortened,
    RenewLeader,
)
from regnal.messages.postgres import ObservePostgres, ReconnectStandby
from regnal.messages.timers import SetTimer

WAKEUP_TIMER = "election:wake"


def run_periodic_tasks(
    state: Election, now: Instant
) -> tuple[Election, tuple[Message, ...]]:
    """Run the tasks that are due. Return the new state and the messages to emit."""
    emitted: list[Message] = []
    for task in PERIODIC_TASKS:
        state = task(state, now, emitted)
    return state, tuple(emitted)


def start_cycle(state: Election, now: Instant, emitted: list[Message]) -> Election:
    """Every `loop_wait`, poll PostgreSQL, mark the lease for renewal and set the next
    timer.
    """
    if state.settings is None:
        return state
    if state.heartbeat_at is not None and now < state.heartbeat_at:
        return state
    # Schedule from the previous due time. Otherwise the cycles would drift, and one
    # late renewal would delay all later ones.
    interval = state.settings.loop_wait
    due = (state.heartbeat_at or now) + interval
    if due <= now:
        due = now + interval
    emitted += (SetTimer(name=HEARTBEAT, at=due), ObservePostgres())
    return replace(
        state, heartbeat_at=due, lease=replace(state.lease, renewal_due=True)
    )


def poll_postgres_if_due(
    state: Election, now: Instant, emitted: list[Message]
) -> Election:
    """Poll PostgreSQL at once if the DCS shows a new standby or newer WAL.

    The choice of synchronous standbys needs a new standby's LSN promptly.
    """
    if not state.following.look_due:
        return state
    if ObservePostgres() not in emitted:
        emitted.append(ObservePostgres())
    return replace(state, following=replace(state.following, look_due=False))


def reconnect_standby_if_due(
    state: Election, now: Instant, emitted: list[Message]
) -> Election:
    """Make the standby reconnect to its restarted upstream, where commits may wait for
    it (REPL-32).
    """
    if not state.following.reconnect_due:
        return state
    emitted.append(ReconnectStandby())
    return replace(state, following=replace(state.following, reconnect_due=False))


def withdraw_ineligibility(
    state: Election, now: Instant, emitted: list[Message]
) -> Election:
    """Withdraw the published reason for not taking over once the cluster has a leader
    again, the primary that it names has stopped, or the policy or the restore no longer
    applies.
    """
    unfit = state.race.unfit
    if unfit is None or unfit.code == "LEADER_SILENT":
        return state
    has_primary_stopped = (
        unfit.code in ("PRIMARY_STILL_RUNS", "PRIMARY_WITHOUT_DAEMON")
        and running_primary(state.race.peers, state.member) is None
    )
    is_lifted = (
        (unfit.code == "CRASH_LOOP" and not state.is_barred)
        or (unfit.code == "FAILOVER_HELD" and not state.failover_is_held(now))
        or (
            unfit.code in ("RESTORE", "BEFORE_THE_RESTORE")
            and reason_to_leave_the_data(state) is None
        )
    )
    if state.leader is None and not has_primary_stopped and not is_lifted:
        return state
    is_releasing = not state.has_lease or state.lease.asking == "release"
    if state.leader == state.member and is_releasing:
        return state  # the snapshot predates the release
    emitted.append(CandidacyJudged(reason=None))
    return replace(state, race=replace(state.race, unfit=None))


def publish_missed_heartbeats(
    state: Election, now: Instant, emitted: list[Message]
) -> Election:
    """Publish or withdraw the wait for an unresponsive leader that still holds the key."""
    unfit, reason = state.race.unfit, reason_for_awaiting_the_leader(state, now)
    if unfit == reason or (unfit is not None and unfit.code != "LEADER_SILENT"):
        return state
    emitted.append(CandidacyJudged(reason=reason))
    return replace(state, race=replace(state.race, unfit=reason))


def renew_lease(state: Election, now: Instant, emitted: list[Message]) -> Election:
    """Renew the lease if a renewal is due and this member intends to keep it."""
    early_at = _early_renewal_at(state)
    is_due = state.lease.renewal_due or (early_at is not None and now >= early_at)
    if not is_due or not intends_to_keep_lease(state):
        return state
    state = _shorten_lease(state, now, emitted)
    assert state.settings is not None
    assert state.lease.until is not None
    step_down_at = state.lease.until - state.margin
    limit = renewal_limit(state.settings, state.lease.ttl) or inf
    deadline = min(now + min(state.settings.retry_timeout, limit), step_down_at)
    if state.paused or deadline <= now:
        deadline = now + state.settings.retry_timeout
    if state.claim.is_confirmed and not state.lease_remaining(now):
        emitted.append(LeaseLapsed())
    emitted.append(
        RenewLeader(member=state.member, ttl=state.settings.ttl, deadline=deadline)
    )
    return replace(state, lease=replace(state.lease, renewal_due=False, asking="renew"))


def _shorten_lease(state: Election, now: Instant, emitted: list[Message]) -> Election:
    """Advance the end of the lease, and so of the guard's wait, before a renewal that does."""
    assert state.settings is not None
    until, ttl = state.lease.until, state.settings.ttl
    if until is None or until <= now + ttl or state.lease.ttl == ttl:
        return state
    shortened = LeaseShortened(valid_until=now + ttl, ttl=ttl)
    emitted.append(shortened)
    return replace(state, lease=update_lease(state.lease, shortened, state.settings))


def _early_renewal_at(state: Election) -> Instant | None:
    """Return when to renew a lease that is too short to wait for the next cycle, or None
    if there is no such lease.
    """
    until, ttl = state.lease.until, state.lease.ttl
    if state.settings is None or until is None or ttl is None:
        return None
    limit = renewal_limit(state.settings, ttl)
    return None if limit is None else until - ttl + limit


def release_expired_lease(
    state: Election, now: Instant, emitted: list[Message]
) -> Election:
    """Release in the DCS an expired lease that this member has dropped.

    The release may reach the DCS only after an outage. One attempt is enough, because no later
    request renews that lease.
    """
    if not state.lease.is_over or state.lease.asking is not None:
        return state
    lease = replace(state.lease, is_over=False)
    released = release_lease(replace(state, lease=lease), now, last_lsn=state.last_lsn)
    emitted += released.emitted
    return released.state


def intends_to_keep_lease(state: Election) -> bool:
    """Return True if this member intends to keep the lease and has no request pending."""
    return (
        state.has_lease
        and not state.lease.refused
        and state.lease.asking is None
        and state.lease.handed_to is None
        and not state.stepping_down
        and not state.shutdown.said
    )


def set_wakeup_timer(state: Election, now: Instant, emitted: list[Message]) -> Election:
    """Set the wakeup timer to the earliest time at which a rule may start to apply."""
    wake_at = next_wakeup_time(state, now)
    if wake_at is None or wake_at == state.wake_at:
        return state
    emitted.append(SetTimer(name=WAKEUP_TIMER, at=wake_at))
    return replace(state, wake_at=wake_at)


def next_wakeup_time(state: Election, now: Instant) -> Instant | None:
    """Return the earliest future time that a rule waits for, or None if there is none."""
    instants: list[Instant | None] = [
        state.race.may_try_at,
        state.failed.retry_at,
        state.upgrade.retry_at,
        state.upgrade.task_retry_at,
        state.race.stand_back_until,
        state.race.poll_at,
        state.promotion.detach_by,
        state.following.start_by,
        state.requests.schedule_at,
        state.failsafe_grant_ends_at,
        _early_renewal_at(state),
        state.lease.must_lead_by,
        state.lease.answer_by,
        state.fencing.answer_by,
        state.reading.answer_by,
        state.service.replace_at,
        state.leaving.until,
        state.shutdown.stop_by,
        successor_deadline(state),
        state.takeover.write_until,
        state.promotion.first_standbys_by,
    ]
    if state.takeover.unclaimed is not None:
        instants.append(state.takeover.unclaimed.until)
    if state.takeover.missed is not None:
        instants.append(state.takeover.missed.report_at)
    if now - state.following.told_at < STREAM_TIMEOUT:
        instants.append(state.following.looked_at + POLL_INTERVAL)
    if state.lease.until is not None and state.settings is not None:
        instants += (state.step_down_at, failsafe_request_at(state))
    if state.starting_since is not None and state.settings is not None:
        instants.append(state.starting_since + state.primary_start_timeout)
    if state.requests.reinitialize is not None:
        instants.append(state.requests.reinitialize.until)
    if state.leaving.released_at is not None:
        instants.append(state.leaving.released_at + RELEASE_GRACE)
    if state.policy.hold is not None:
        instants.append(state.policy.hold.until)
    if state.policy.crashed_at is not None:
        instants.append(state.policy.crashed_at + CRASH_COUNT_TIMEOUT)
    if state.lease.handed_at is not None:
        instants.append(state.lease.handed_at + HANDOVER_TIMEOUT)
    if state.shutdown.waits_since is not None:
        instants.append(state.shutdown.waits_since + SHUTDOWN_TIMEOUT)
    if state.race.suspicious_since is not None or state.race.leader_gone_at is not None:
        instants.append(state.peers_are_fresh_until)
    future = [instant for instant in instants if instant is not None and instant > now]
    return min(future) if future else None


PERIODIC_TASKS = (
    start_cycle,
    poll_postgres_if_due,
    reconnect_standby_if_due,
    withdraw_ineligibility,
    publish_missed_heartbeats,
    renew_lease,
    release_expired_lease,
    set_wakeup_timer,
)
"""The tasks, in the order in which they run. Each appends its messages to `emitted`."""
