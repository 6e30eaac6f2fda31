"""Rules of a takeover before the lease has ended: by our standbys, or by us.

The `takeover` actor says when enough standbys have promised to receive nothing more from
the leader; the guard, how many of ours still hear us.
"""

from regnal.actors.election.lease import demote
from regnal.actors.election.planned_change import clear_failover
from regnal.actors.election.state import Election
from regnal.actors.rule_list import Conclusion, logged_as
from regnal.messages.base import Instant
from regnal.messages.frozen import replace
from regnal.messages.lease import TakeOverLeader
from regnal.messages.reasons import because


def standbys_may_take_over(view: Election, now: Instant) -> bool:
    """Whether our PostgreSQL must not take writes, though the lease has not ended."""
    until = view.takeover.write_until
    return until is not None and now >= until and not view.paused


@logged_as("demoting self because too few standbys answer, and may take over")
def step_down_before_the_standbys_take_over(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """Law 1: they may have the leader key soon, and we would not hear of it.

    Nor does our lease say anything from now on: the store must grant it anew.
    """
    if not standbys_may_take_over(view, now) or not view.is_writable:
        return None
    if view.stepping_down:
        return None
    stepping_down = demote(view, "offline", because("STANDBYS_SILENT"))
    lease = replace(stepping_down.state.lease, until=None)
    return replace(stepping_down, state=replace(stepping_down.state, lease=lease))


@logged_as("trying to take over from a silent leader")
def take_over_from_a_silent_leader(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """The standbys agree; what else forbids that we lead holds as in any race."""
    due, cluster, settings = view.takeover.due, view.cluster, view.settings
    if due is None or cluster is None or settings is None or not view.is_standby:
        return None
    if cluster.leader_name != due.leader or cluster.sync is None:
        return None
    if cluster.sync.revision != due.revision or view.store_lost_at is not None:
        return None
    if view.memory.lost_at is not None:
        return None  # KNOW-06: keys from a backup give no right to lead
    if view.has_lease or view.lease.asking or now < view.failed.retry_at:
        return None
    if view.paused or view.shutdown.asked or not settings.tags.may_lead:
        return None
    if view.is_barred or view.failover_is_held(now) or view.has_promised(now):
        return None
    if view.fencing.answer == "failed" or now < view.race.stand_back_until:
        return None
    return Conclusion(
        replace(view, lease=replace(view.lease, asking="take_over")),
        said=(
            TakeOverLeader(
                member=view.member,
                leader=due.leader,
                sync_revision=due.revision,
                ttl=settings.ttl,
                deadline=now + settings.retry_timeout,
            ),
        ),
        facts={"leader": due.leader, "sync": cluster.sync, "position": view.position},
    )


@logged_as("trying to take the leader lock back from {leader}, which does not use it")
def take_back_an_unclaimed_lease(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """TAKE-14: our successor is promoted only after it has claimed `sync`.  As long as the
    store shows that it has not, it has taken no writes, and we have all that there is."""
    unclaimed, cluster, settings = view.takeover.unclaimed, view.cluster, view.settings
    if unclaimed is None or cluster is None or settings is None:
        return None
    if now < unclaimed.until or view.has_lease or view.lease.asking:
        return None
    if view.leader != unclaimed.to or view.store_lost_at is not None:
        return None
    if view.paused or view.shutdown.asked or view.is_barred:
        return None
    is_asked_for = cluster.failover is not None
    return Conclusion(
        replace(
            view,
            lease=replace(view.lease, asking="take_over"),
            takeover=replace(view.takeover, unclaimed=None),
            requests=replace(view.requests, clearing_failover=is_asked_for),
        ),
        said=(
            TakeOverLeader(
                member=view.member,
                leader=unclaimed.to,
                sync_revision=unclaimed.sync_revision,
                ttl=settings.ttl,
                deadline=now + settings.retry_timeout,
            ),
            *((clear_failover(view, now),) if is_asked_for else ()),
        ),
        facts={"handed_to": unclaimed.to, "sync": cluster.sync},
    )
