"""Rules for a leader that shuts down cleanly without a successor.

If no standby has received its shutdown checkpoint, the leader releases the lease, so that
the DCS does not list a stopped member as leader, and records its final LSN in the `status`
key. The same state results if it withdraws a handover that the successor has not used.

A standby that is behind that LSN waits up to `ttl` for the old leader to return before it
competes for the lease. A synchronous standby waits only while that leader's daemon responds.
If no other member has run in the meantime, the old leader resumes as a primary.

After a crash, the final LSN is unknown. The leader then lets the lease expire, unless early
takeover is configured.
"""

from regnal.actors.election.actions import acquire_lease, probe_members, release_lease
from regnal.actors.election.probe import probe_targets
from regnal.actors.election.race import REEVALUATION_INTERVAL, stay_out
from regnal.actors.election.ranking import may_enter_election
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.switchover import withdraw_hand_over_command
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.reasons import because

SUCCESSOR_TIMEOUT: Seconds = 1.0
"""Minimum time that a leader which shuts down gives its successor to acquire the lease.

It can be short, because a successor that is only slow still wins the election that follows.
"""

FAILSAFE_SUCCESSOR_TIMEOUT: Seconds = 4.0
"""The same time in failsafe mode. A successor whose daemon has just started wins no election
without this member's response, as happens when hosts are rebooted in turn.
"""

SUCCESSOR_REQUESTS = 4
"""Number of DCS requests, including the handover, for which the successor gets time."""


def successor_deadline(state: Election) -> Instant | None:
    """Return when a daemon that shuts down withdraws its handover, or None if there is none."""
    lease = state.lease
    if not state.shutdown.asked or state.shutdown.said or lease.handed_at is None:
        return None
    needed = SUCCESSOR_REQUESTS * lease.hand_over_took
    is_failsafe = state.settings is not None and state.settings.failsafe_mode
    shortest = FAILSAFE_SUCCESSOR_TIMEOUT if is_failsafe else SUCCESSOR_TIMEOUT
    return lease.handed_at + max(shortest, needed)


@logged_as("trying to remove the leader lock, which the successor has not taken")
def withdraw_the_hand_over_before_exiting(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """At daemon shutdown, delete a leader key that the successor has not acquired.

    Its daemon may be down or shutting down too. No other member may remove the key, so the
    cluster would have no primary until the key expired.
    """
    deadline, successor = successor_deadline(state), state.lease.handed_to
    if deadline is None or successor is None:
        return None
    if now < deadline or state.lease.asking:
        return None
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="withdraw")),
        emitted=(withdraw_hand_over_command(state, now),),
        facts={"handed_to": successor},
    )


@logged_as("waiting for another member to take the leader lock before exiting")
def wait_for_the_successor_before_exiting(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the daemon's exit until its handover has been accepted or withdrawn."""
    if successor_deadline(state) is None or state.phase != "stopped":
        return None
    return RuleResult(state, facts={"handed_to": state.lease.handed_to})


@logged_as("removed leader lock because the daemon is shutting down")
def let_the_lease_go_at_the_end(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease at daemon shutdown if no successor was found for a handover."""
    if not state.shutdown.asked or state.shutdown.said or state.phase != "stopped":
        return None
    if not state.has_lease or state.lease.asking or state.lease.given_up:
        return None
    if state.store_lost_at is not None:
        return None
    was_standby = state.control is not None and state.control.was_standby
    may_return = not was_standby and state.shutdown_lsn is not None
    if may_return and _has_eligible_patroni_member(state):
        return None  # that member would ignore the final LSN, so let the key expire
    if not was_standby and not may_return and not _expects_early_failover(state):
        return None  # the final LSN is unknown after a crash, so let the key expire
    last_lsn = state.shutdown_lsn if may_return else state.last_lsn
    return release_lease(
        state,
        now,
        {"shutdown_lsn": state.shutdown_lsn, "was_standby": was_standby},
        last_lsn=None if was_standby else last_lsn,
        may_return=may_return,
    )


def _expects_early_failover(state: Informed) -> bool:
    """Return True if `takeover_after` is set and a synchronous standby could be elected.

    A lost leader is then not awaited, and neither is one that exits after a crash. The
    election requires the same votes as after lease expiry, so it loses no commit that a
    standby has confirmed.
    """
    settings, sync = state.settings, state.cluster.sync
    if settings.takeover_after is None:
        return False
    return sync is not None and sync.leader == state.member and state.has_candidates


def _has_eligible_patroni_member(state: Informed) -> bool:
    """Return True if an eligible member runs Patroni, which does not wait for the old
    leader.

    Patroni promotes at once if it lags by less than maximum_lag_on_failover. A stopped
    member counts too, because it may start at any time.
    """
    members = state.cluster.members
    return any(
        member.tags.may_lead and not member.runs_regnal
        for member in members
        if member.name != state.member
    )


@logged_as("not trying to take the leader lock yet because {reason}")
def wait_for_a_leader_that_may_return(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Wait up to `ttl` for a cleanly stopped leader that has WAL which this member
    lacks.

    Its host may only be rebooting. A member that has all the WAL, or that a manual
    request names, does not wait.

    A synchronous standby waits only while the leader's daemon responds, as it does after a
    failed switchover. Otherwise the leader is treated as lost: the votes of the election
    protect every commit that waited for a standby (SYNC-20).
    """
    settings, cluster = state.settings, state.cluster
    if not may_enter_election(state, now):
        return None
    status, gone_at = cluster.status, state.race.leader_gone_at
    if status is None or status.left_by is None or gone_at is None:
        return None
    until, lag = gone_at + settings.ttl, status.optime - state.position
    if lag <= 0 or now >= until:
        return None
    if cluster.member(status.left_by) is None:
        # Its member key lasts as long as its lease would have, so that time has passed.
        return None
    if state.is_requested_candidate:
        return None
    if state.is_synchronous_behind_stopped_leader:
        if not state.peers_are_fresh(now) or not state.stopped_leader_responded:
            return None
        until = min(until, now + REEVALUATION_INTERVAL)
    reason = because(
        "LEADER_MAY_RETURN", leader=status.left_by, member=state.member, lag=lag
    )
    return stay_out(state, until, reason, ())


@logged_as("asking the other members before restarting the cleanly stopped primary")
def query_the_members_before_resuming(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Query the other known members before a cleanly stopped primary resumes.

    The DCS does not prove that they are down: their keys may have expired, or may have been
    restored from a backup.
    """
    if not _may_resume(state, now) or not _needs_responses(state, now):
        return None
    return probe_members(state)


@logged_as("trying to take the leader lock to restart the cleanly stopped primary")
def resume_as_primary_after_a_shutdown(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Acquire the lease for a cleanly stopped primary that no other member could have replaced.

    PostgreSQL is then started as a primary. A start as a standby would empty its unlogged
    tables. If the one attempt fails, the member starts as a standby and enters the election.
    """
    if state.race.has_tried_to_resume:
        return RuleResult(state) if state.lease.asking == "acquire" else None
    if not _may_resume(state, now) or _needs_responses(state, now):
        return None
    if any(peer.answered or peer.takes_writes for peer in state.race.peers):
        return None
    race = replace(state.race, has_tried_to_resume=True)
    return acquire_lease(replace(state, race=race), now, {"control": state.control})


def _may_resume(state: Informed, now: Instant) -> bool:
    """Return True if the DCS and the data directory allow the stopped primary to resume."""
    if state.race.has_tried_to_resume:
        return False
    return _may_lead_without_election(state, now) and _was_the_last_leader(state)


def _needs_responses(state: Informed, now: Instant) -> bool:
    return not state.peers_are_fresh(now) and bool(probe_targets(state))


def _may_lead_without_election(state: Informed, now: Instant) -> bool:
    """Return True if the lease is free, and the DCS shows no other member that runs or has a
    claim to it.
    """
    settings, cluster = state.settings, state.cluster
    if not cluster.is_initialized:
        return False
    if state.store_lost_at is not None or state.dcs_memory.lost_at is not None:
        return False
    if state.leader is not None or state.lease.asking or cluster.failover is not None:
        return False
    if state.is_standby_cluster:
        return False
    if not settings.tags.may_lead or state.is_barred or state.has_failsafe_grant(now):
        return False
    sync = cluster.sync
    if sync is not None and (sync.standbys or sync.leader not in (None, state.member)):
        return False
    others = (one for one in cluster.members if one.name != state.member)
    return all(one.state == "stopped" for one in others)


def _was_the_last_leader(state: Informed) -> bool:
    """Return True if the DCS records this data directory's shutdown as the cluster's last WAL."""
    control, cluster = state.control, state.cluster
    if control is None or control.state != "shut down":
        return False
    status = cluster.status
    if status is None or status.left_by != state.member:
        return False
    if status.optime != (control.checkpoint_end_lsn or control.checkpoint_lsn):
        return False
    if state.standing != "foreign":
        return not state.is_replaced
    timelines = (cluster.timeline, *(one.timeline or 0 for one in state.known_members))
    return control.timeline >= max(timelines)
