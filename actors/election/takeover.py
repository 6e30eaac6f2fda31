"""Rules for an early takeover, in which a standby replaces the leader before lease
expiry.

On a standby, the `takeover` actor reports when enough standbys have promised to receive
no more WAL from the leader. On the leader, the guard reports how many standbys still
acknowledge its heartbeats.
"""

from regnal.actors.election.actions import demote
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.switchover import clear_failover_command
from regnal.actors.election.term_records import term_before_promotion
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.early_takeover import outdated_member
from regnal.messages.base import Instant
from regnal.messages.frozen import replace
from regnal.messages.lease import TakeOverLeader
from regnal.messages.reasons import Reason, because


def standbys_may_take_over(state: Election, now: Instant) -> bool:
    """Return True if a possible early takeover forbids writes although the lease is
    valid.
    """
    until = state.takeover.write_until
    return until is not None and now >= until and not state.paused


def reason_for_awaiting_the_leader(state: Election, now: Instant) -> Reason | None:
    """Return the reason to publish if the leader's heartbeats have stopped but it has not
    been replaced, or None.
    """
    missed, sync = state.takeover.missed, state.cluster.sync if state.cluster else None
    if missed is None or sync is None or now < missed.report_at:
        return None
    if (state.leader, sync.revision) != (missed.leader, missed.revision):
        return None
    if state.paused or state.store_lost_at is not None:
        return None
    return because("LEADER_SILENT", member=state.member, leader=missed.leader)


@logged_as("demoting self because too few standbys respond, and they may take over")
def step_down_before_the_standbys_take_over(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary if too few standbys acknowledge its heartbeats.

    The standbys may soon take the leader key without this member noticing (invariant
    1). The lease is therefore dropped too, and must be acquired again.
    """
    if not standbys_may_take_over(state, now) or not state.is_writable:
        return None
    if state.stepping_down:
        return None
    stepping_down = demote(state, "offline", because("STANDBYS_SILENT"))
    lease = replace(stepping_down.state.lease, until=None)
    return replace(stepping_down, state=replace(stepping_down.state, lease=lease))


@logged_as("trying to take over from an unresponsive leader")
def take_over_from_a_silent_leader(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Take the lease from an unresponsive leader once the standbys have agreed.

    The restrictions of an ordinary election, such as tags, policy and fencing, still
    apply. A failsafe grant does not: it only extends the lease, and the leader's guard
    stops PostgreSQL before a takeover however long the lease lasts (TAKE-22).
    """
    due, cluster, settings = state.takeover.due, state.cluster, state.settings
    if due is None or not state.is_standby:
        return None
    if cluster.leader_name != due.leader or cluster.sync is None:
        return None
    if cluster.sync.revision != due.revision or state.store_lost_at is not None:
        return None
    if state.dcs_memory.lost_at is not None or state.standing == "forked":
        return None  # keys from a backup give no right to the lease (KNOW-06)
    if state.disputant is not None or outdated_member(cluster, settings):
        return None
    if state.lease.asking or now < state.failed.retry_at:
        return None
    if not settings.tags.may_lead:
        return None
    if state.is_barred or state.failover_is_held(now):
        return None
    if state.fencing.answer == "failed" or now < state.race.stand_back_until:
        return None
    if state.postgres.lacks_promotion_space:
        return None  # The takeover would remove the other standbys from `sync`.
    return RuleResult(
        replace(
            state,
            lease=replace(state.lease, asking="take_over"),
            failsafe=replace(state.failsafe, has_requested_takeover=True),
        ),
        emitted=(
            TakeOverLeader(
                member=state.member,
                leader=due.leader,
                sync_revision=due.revision,
                ttl=settings.ttl,
                deadline=now + settings.retry_timeout,
                term=term_before_promotion(state, now),
            ),
        ),
        facts={"leader": due.leader, "sync": cluster.sync, "position": state.position},
    )


@logged_as("trying to take the leader lock back from {leader}, which has not used it")
def take_back_an_unclaimed_lease(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Take back a handed-over lease if the successor has not claimed `sync` in time.

    The successor is promoted only after that claim. While the key is unchanged, it has
    accepted no writes, and this member has all the WAL (TAKE-14).
    """
    unclaimed, cluster, settings = (
        state.takeover.unclaimed,
        state.cluster,
        state.settings,
    )
    if unclaimed is None:
        return None
    if now < unclaimed.until or state.has_lease or state.lease.asking:
        return None
    if state.leader != unclaimed.to or state.store_lost_at is not None:
        return None
    if state.paused or state.shutdown.asked or state.is_barred:
        return None
    if outdated_member(cluster, settings):
        return None
    if state.postgres.lacks_promotion_space:
        return None  # The other standbys would be removed from `sync`.
    has_request = cluster.failover is not None
    return RuleResult(
        replace(
            state,
            lease=replace(state.lease, asking="take_over"),
            takeover=replace(state.takeover, unclaimed=None),
            requests=replace(state.requests, clearing_failover=has_request),
        ),
        emitted=(
            TakeOverLeader(
                member=state.member,
                leader=unclaimed.to,
                sync_revision=unclaimed.sync_revision,
                ttl=settings.ttl,
                deadline=now + settings.retry_timeout,
                term=term_before_promotion(state, now),
            ),
            *((clear_failover_command(state, now),) if has_request else ()),
        ),
        facts={"handed_to": unclaimed.to, "sync": cluster.sync},
    )
