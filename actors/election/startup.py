"""Rules for a stopped PostgreSQL: restart the primary, release the lease, or start a
standby.
"""

from regnal.actors.election.actions import demote
from regnal.actors.election.lease import drop_expired_lease
from regnal.actors.election.lost_wal import has_older_timeline
from regnal.actors.election.pause import has_stopped_for_switchover
from regnal.actors.election.promotion import release_and_yield
from regnal.actors.election.replica import desired_upstream, leader_timeline
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.takeover import standbys_may_take_over
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.base import Instant, RequestId, Seconds
from regnal.messages.frozen import replace
from regnal.messages.operations import FollowLeader, StartAsPrimary
from regnal.messages.reasons import Reason, because

START_TIMEOUT: Seconds = 86400
"""Upper bound for a hung start. A slow start is aborted sooner if a failover is
possible.
"""


def may_restart_primary(state: Informed, now: Instant) -> bool:
    """Return True if the leader's primary is down and should be restarted in place."""
    if not state.lease_is_safe(now) or state.lease.asking:
        return False
    if state.lease.given_up or standbys_may_take_over(state, now):
        return False
    if state.requests.switchover is not None or state.lease.handed_to is not None:
        return False
    if state.is_standby_cluster or state.failed.intent == "start_as_primary":
        return False
    if not state.following.was_primary or state.stepping_down or state.is_barred:
        return False
    if state.control is None or state.control.was_standby:
        # The lease was handed to this member before its host crashed. Starting as a
        # primary without a promotion would create a second history on the same
        # timeline.
        return False
    if state.standing != "foreign" and not _holds_term_as_primary(state, now):
        return False
    if _would_lack_space_again(state):
        return False
    has_to_fail_over = _has_start_timed_out(state, now) or state.request_is_due
    return not (state.has_candidates and has_to_fail_over)


def _would_lack_space_again(state: Informed) -> bool:
    """Return True if a failover is better than repeating a recovery that ended on a full disk.

    A restart could still free some temporary files. It is therefore skipped only in synchronous
    mode, where a failover loses no confirmed commit.
    """
    if not (state.was_recovering and state.postgres.lacks_promotion_space):
        return False
    return state.is_synchronous and any(not one.disk_full for one in state.candidates)


def _holds_term_as_primary(state: Informed, now: Instant) -> bool:
    """Return False for a standby's claim, which could be given back after this start, and for a
    disputed one, because a standby may have taken over while the primary was down.
    """
    is_final = state.term is not None and state.term.before is None
    return is_final and state.authority(now) == "holder" and state.disputant is None


def _has_start_timed_out(state: Informed, now: Instant) -> bool:
    """Return True once `primary_start_timeout` has passed, which is at once if it is 0
    (ELEC-11).
    """
    elapsed = 0.0 if state.starting_since is None else now - state.starting_since
    return elapsed >= state.primary_start_timeout


@logged_as("waiting until no standby may take over before restarting postgres")
def wait_until_nobody_may_take_over(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the primary's restart while `sync` permits an early takeover that is not
    fenced.

    An earlier daemon run wrote the key, and no guard would stop PostgreSQL before the
    standbys take over. The key is being rewritten (invariant 1).
    """
    sync = state.cluster.sync
    if sync is None or sync.leader != state.member or sync.takeover_state is None:
        return None
    if state.takeover.is_heard or not may_restart_primary(state, now):
        return None
    return RuleResult(state, facts={"sync": sync})


@logged_as("restarting the primary, because this member still holds the lease")
def start_the_primary_again(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Restart a stopped primary that still holds the lease, once fencing is armed.

    No other member has been the leader since, so a restart avoids a failover (ELEC-11,
    P-ELEC-11).
    """
    if not may_restart_primary(state, now) or state.fencing.answer != "stands":
        return None
    return RuleResult(
        replace(
            state,
            busy="start_as_primary",
            starting_since=now
            if state.starting_since is None
            else state.starting_since,
        ),
        emitted=(
            StartAsPrimary(
                not_after=state.step_down_at,
                timeout=START_TIMEOUT,
                reason=state.failed.reason or because("POSTGRES_NOT_RUNNING"),
            ),
        ),
        facts={"lease_left": state.lease_remaining(now), "control": state.control},
    )


@logged_as(
    "aborting the start of the primary, because it exceeded primary_start_timeout"
)
def make_way_after_a_long_start(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Abort a start that exceeds `primary_start_timeout` if another member can take
    over.

    Without a candidate, aborting would only restart the crash recovery (ELEC-11,
    PG-35).
    """
    if state.busy != "start_as_primary" or not state.has_lease:
        return None
    if not state.has_candidates:
        return None
    if state.starting_since is None or not _has_start_timed_out(state, now):
        return None
    elapsed = now - state.starting_since
    reason = because("START_TIMEOUT", seconds=elapsed)
    return demote(state, "immediate", reason, {"took": elapsed})


@logged_as("removed leader lock because postgres is not running")
def release_the_lease_of_a_dead_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease if PostgreSQL failed to start or must not be restarted.

    A lease that is about to expire is left to do so (ELEC-14).
    """
    if not state.lease_is_safe(now):
        return None
    if state.lease.asking or state.requests.switchover is not None:
        return None
    if state.lease.handed_to is not None:
        return None
    facts = {"reason": state.failed.reason, "last_lsn": state.last_lsn}
    failed = replace(state.failed, intent=None)
    return release_and_yield(replace(state, failed=failed), now, facts, state.last_lsn)


@logged_as("waiting for another member to become the leader before starting postgres")
def stay_down_until_another_leads(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """After releasing the lease of a crashed primary, stay down briefly for the
    election.

    As a standby, this member would have the most WAL and win the lease back (ELEC-14).
    """
    if state.leader is not None:
        return None
    if now >= state.race.stand_back_until or not state.has_candidates:
        return None
    return RuleResult(state, facts={"stand_back_until": state.race.stand_back_until})


@logged_as("waiting for the promotion of {leader} before starting postgres")
def wait_for_the_promotion_of_the_successor(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """After a handover, delay the start as a standby until the successor is promoted.

    Clients are waiting for the promotion, which the start would slow down if the hosts
    share CPUs or disks. The successor's first checkpoint shows that it serves clients.
    """
    if state.phase != "stopped" or state.busy is not None or state.leader is None:
        return None
    if now >= state.following.start_by:
        return None
    leader = state.cluster.leader_member
    is_promoted = (
        leader is not None
        and leader.role in ("primary", "standby_leader")
        and leader.checkpoint_after_promote is not False
    )
    if is_promoted and state.leader != state.member:
        return None
    return RuleResult(state, facts={"start_by": state.following.start_by})


@logged_as("starting as a secondary")
def start_as_standby(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Start a stopped PostgreSQL as a standby if the lease is not held or is expiring.

    The data is first checked for divergence (invariant 5). The standby also starts
    during a DCS outage, to serve reads (ELEC-03, P-ELEC-09).
    """
    if state.phase != "stopped":
        return None
    if (
        state.busy is not None
        or (state.paused and not has_stopped_for_switchover(state))
        or now < state.failed.retry_at
    ):
        return None
    was_handed_over = state.lease.handed_to is not None
    if state.has_lease and not was_handed_over:
        has_pending_request = (
            state.lease.asking is not None and state.store_lost_at is None
        )
        if state.lease_is_safe(now) or has_pending_request:
            return None
    if state.postgres.data_directory != "valid":
        return None
    if state.has_lease and not was_handed_over:
        state = drop_expired_lease(state)
    return start_following(state, because("POSTGRES_NOT_RUNNING"))


def start_following(
    state: Informed, reason: Reason, request: RequestId | None = None
) -> RuleResult[Election]:
    """Start PostgreSQL as a standby, with a divergence check unless the lease was
    handed over.
    """
    upstream = desired_upstream(state)
    return RuleResult(
        replace(
            state,
            busy="follow_leader",
            following=replace(
                state.following, upstream=upstream, timeline=leader_timeline(state)
            ),
            stepping_down=False,
        ),
        emitted=(
            FollowLeader(
                upstream=upstream,
                check_divergence=state.lease.handed_to is None,
                reason=reason,
                request=request,
            ),
        ),
        facts={"upstream": upstream, "was_primary": state.following.was_primary},
    )


@logged_as("starting PostgreSQL on request")
def start_on_request(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """During a pause, start a stopped PostgreSQL on a restart request.

    The server gets its previous role, unless another member is or has since been the
    leader (PAUSE-02).
    """
    request, settings = state.requests.restart, state.settings
    if request is None or state.lease.asking:
        return None
    if state.phase != "stopped" or state.busy is not None:
        return None
    state = replace(state, requests=replace(state.requests, restart=None))
    if not _is_still_primary(state):
        return start_following(state, because("RESTART_REQUESTED"), request.request)
    return RuleResult(
        replace(state, busy="start_as_primary", starting_since=now),
        emitted=(
            StartAsPrimary(
                timeout=request.timeout or settings.start_timeout,
                reason=because("RESTART_REQUESTED"),
                request=request.request,
            ),
        ),
        facts={"control": state.control},
    )


def _is_still_primary(state: Informed) -> bool:
    control, cluster = state.control, state.cluster
    if control is None or control.was_standby:
        return False
    if state.is_standby_cluster:
        return False
    if state.leader not in (None, state.member) or state.is_excluded_by_sync:
        return False
    others = [one for one in cluster.members if one.name != state.member]
    if any(one.role in ("primary", "promoted") for one in others):
        return False
    if state.standing == "foreign":
        return all((one.timeline or 0) <= control.timeline for one in others)
    return not state.is_replaced and not has_older_timeline(state)
