"""Election rules that infer whether a leader key entitles this member to the lease.

With a term record, the rules in `election/term.py` apply instead.
"""

from collections.abc import Mapping
from functools import wraps

from regnal.actors.election.actions import (
    acquire_lease,
    demote,
    probe_members,
    release_lease,
)
from regnal.actors.election.lease import has_unused_key
from regnal.actors.election.lost_wal import find_standby_ahead
from regnal.actors.election.pause import has_foreign_data
from regnal.actors.election.rule_table import ElectionRule
from regnal.actors.election.state import Election, Informed
from regnal.actors.foreign.provisional_lease import has_leased_as_replaced_primary
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import running_primary
from regnal.actors.step import Fact
from regnal.messages.base import Instant, MemberName
from regnal.messages.frozen import replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import because


def _without_record(rule: ElectionRule) -> ElectionRule:
    @wraps(rule)
    def restricted(state: Informed, now: Instant) -> RuleResult[Election] | None:
        return rule(state, now) if state.standing == "foreign" else None

    return restricted


@logged_as("releasing the lease, which was acquired only to remove a stale leader key")
def release_what_was_taken_to_let_it_go(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease that was acquired only so that a stale leader key could be
    removed.

    Only the owner of a key can remove it before it expires.
    """
    if not state.foreign.is_vain or not state.has_lease or state.lease.asking:
        return None
    foreign = replace(state.foreign, is_vain=False)
    return release_lease(replace(state, foreign=foreign), now)


@logged_as(
    "giving up the lease, because another member may have led since this primary did"
)
@_without_record
def give_up_the_lease_of_a_replaced_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease that a replaced primary has acquired. Unless the cluster is paused,
    demote the primary first.

    A daemon that resumes after a suspension can acquire the lease before it receives the
    snapshot that shows its successor (PAUSE-03).
    """
    if not state.has_lease or not has_leased_as_replaced_primary(state):
        return None
    if state.lease.asking or state.stepping_down:
        return RuleResult(state)
    if state.is_writable and not state.paused:
        return demote(state, "immediate", because("LEADER_REPLACED"))
    foreign = replace(state.foreign, due_until=None)
    return release_lease(replace(state, foreign=foreign), now)


@logged_as("acquiring the lease, because the leader key names this member")
@_without_record
def take_up_our_lease(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Acquire the lease if the leader key legitimately names this member.

    The key dates from before a daemon restart, was handed over to this member, or
    results from an acquisition whose response was lost.
    """
    if not has_unused_key(state, now) or not _may_use_key(state, now):
        return None
    facts = {"leader": state.leader, "phase": state.phase}
    return acquire_lease(state, now, facts, only_if_ours=True)


@logged_as(
    "checking that no other member has been the leader before reusing the leader key"
)
@_without_record
def ask_whether_another_has_led(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Check that no other member was the leader before reusing a key found at startup.

    This applies if the key names this member and PostgreSQL is not a primary. The key
    may come from the previous daemon run or from a backup of the DCS. The other
    members' roles and timelines show which (KNOW-06). Their LSNs show whether this member
    has lost WAL since.
    """
    if not state.foreign.is_found or not has_unused_key(state, now):
        return None
    if state.dcs_memory.lost_at is not None:
        return None
    if not state.peers_are_fresh(now):
        return probe_members(state)
    later = _find_later_leader(state)
    if later is not None:
        return _release_stale_key(state, now, {"later": later})
    ahead = find_standby_ahead(state)
    if ahead is not None:
        if state.postgres.end_is_unknown:
            # The local WAL is being scanned. The wait ends when the key expires.
            return RuleResult(state, facts={"ahead": ahead})
        return _release_stale_key(state, now, {"ahead": ahead, "lsn": state.position})
    checked = replace(
        state,
        foreign=replace(state.foreign, is_found=False),
        promotion=replace(
            state.promotion, is_elected=_may_come_from_an_election(state)
        ),
    )
    facts = {"leader": state.leader, "phase": state.phase}
    return acquire_lease(checked, now, facts, only_if_ours=True)


def _may_come_from_an_election(state: Informed) -> bool:
    """Return True if the winner's checks of `sync` must be repeated for a key found at
    startup.

    The previous daemon run may have exited before the voters left the old primary. The
    checks are unnecessary only if the leader in `sync` has stopped and published its final
    LSN, which the promotion then requires instead.
    """
    sync, status = state.cluster.sync, state.cluster.status
    if not state.is_synchronous or sync is None or sync.leader is None:
        return False
    return status is None or status.left_by != sync.leader


@logged_as(
    "releasing the leader key, which names this member but no longer entitles it to the lease"
)
@_without_record
def let_go_of_a_key_that_is_no_right(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a leader key that names this member but gives it no right to the lease.

    The member has been demoted since, or the DCS has lost the record of a later leader.
    The next leader must win an election, which cannot start while the key exists
    (KNOW-06).
    """
    if not has_unused_key(state, now) or now < state.failed.retry_at:
        return None
    if state.phase == "primary" and not state.paused:
        # `retake_a_deleted_lease` acquires the lease or demotes the primary.
        return None
    return _release_stale_key(state, now, {"lost_at": state.dcs_memory.lost_at})


def _release_stale_key(
    state: Informed, now: Instant, facts: Mapping[str, Fact]
) -> RuleResult[Election]:
    """Release the leader key, acquiring it first if necessary.

    A key from an earlier daemon run or from a backup can be bound to another DCS
    session.
    """
    if not state.foreign.is_found and state.dcs_memory.lost_at is None:
        return release_lease(state, now, facts)
    foreign = replace(state.foreign, is_found=False, is_vain=True)
    return acquire_lease(replace(state, foreign=foreign), now, facts, only_if_ours=True)


def _may_use_key(state: Informed, now: Instant) -> bool:
    """Return True if this member's name in the leader key entitles it to the lease.

    That holds after a recent acquisition or handover. Unless the DCS has lost data, it
    also holds for a running primary, during a pause, and in a standby cluster, where
    the lease permits no writes.
    """
    due_until = state.foreign.due_until
    if due_until is not None and (now < due_until or state.phase == "primary"):
        return True
    if state.dcs_memory.lost_at is not None:
        return False
    return state.phase == "primary" or state.paused or state.is_standby_cluster


def _find_later_leader(state: Informed) -> MemberName | None:
    """Return a member that runs as a primary, is on a later timeline, or has seen later
    keys than the DCS holds. Return None if there is none.
    """
    primary = running_primary(state.race.peers, state.member)
    if primary is not None:
        return primary.name
    postgres = state.control if state.phase == "stopped" else state.postgres
    timeline = (postgres.timeline if postgres else None) or 0
    for peer in state.race.peers:
        if peer.answered and (peer.timeline or 0) > timeline:
            return peer.name
    return state.rollback_witness


@logged_as(
    "the leader key is missing or outdated; trying to reacquire it for the running primary"
)
@_without_record
def retake_a_deleted_lease(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Reacquire the lease for a running primary whose leader key was deleted, or is from
    before a loss of the DCS's data.

    The primary is demoted instead if `sync` excludes it or the cluster has moved to a
    later timeline (ELEC-21, P-ELEC-05).
    """
    cluster = state.cluster
    is_outdated = state.dcs_memory.lost_at is not None and has_unused_key(state, now)
    if state.leader is not None and not state.lease.disowned and not is_outdated:
        return None
    if state.has_unobserved_lease:
        return None
    if (
        state.phase != "primary"
        or state.lease.asking
        or state.shutdown.asked
        or state.paused
    ):
        return None
    if state.busy is not None or not cluster.is_initialized:
        return None
    if state.is_excluded_by_sync:
        # Another member was the leader since and may have acknowledged commits that
        # this one lacks.
        return demote(
            state,
            "immediate",
            because("CANDIDATE_NOT_SYNCHRONOUS", member=state.member),
        )
    timeline = state.postgres.timeline
    required_timeline = max(
        cluster.timeline, state.restore.timeline if state.restore else 0
    )
    if timeline and required_timeline and timeline < required_timeline:
        return demote(
            state,
            "immediate",
            because(
                "CANDIDATE_TIMELINE",
                member=state.member,
                timeline=timeline,
                wanted=required_timeline,
            ),
        )
    facts = {"timeline": timeline, "cluster_timeline": cluster.timeline}
    return acquire_lease(state, now, facts)


@logged_as("acquiring the free lease, because PostgreSQL runs as a primary")
@_without_record
def take_the_free_lease_in_pause(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """During a pause, acquire a free lease if PostgreSQL runs as a primary.

    A primary whose data belongs to another cluster does not acquire it (PAUSE-03,
    PAUSE-06). Neither does a former primary that lacks acknowledged commits.
    """
    if state.leader is not None or state.lease.asking:
        return None
    if state.phase != "primary" or state.busy is not None:
        return None
    if state.has_unobserved_lease or now < state.race.stand_back_until:
        return None
    if has_foreign_data(state) or state.is_replaced:
        return None
    return acquire_lease(state, now)


def was_promoted_outside(state: Informed, peer: PeerStatus) -> bool:
    """Return True if no leader of the cluster can have started the timeline of `peer`.

    This applies if no member reports data loss in the DCS. That alone proves nothing,
    because `peer` may have lost its saved snapshot, or may not have read the DCS yet. It
    must therefore have published its timeline there, and this daemon must have seen the
    leader in `sync` at work, which a daemon that was down since a backup has not.
    """
    sync, member = state.cluster.sync, state.cluster.member(peer.name)
    if sync is None or sync.leader is None or sync.allows(peer.name):
        return False
    if peer.sync_revision is None or member is None or member.timeline != peer.timeline:
        return False
    return state.foreign.streamed_under == sync.leader
