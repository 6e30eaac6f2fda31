"""Rules that demote a primary without a valid lease, and that recover or release a
lease.

The demotion rules prevent split-brain, so they come first in the rule list.
"""

import json
from collections.abc import Mapping

from regnal.actors.election.probe import probe_all_command
from regnal.actors.election.state import Election
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import running_primary
from regnal.actors.shared.slot_positions import positions_of
from regnal.actors.step import Fact
from regnal.messages.base import Instant, MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import DemotePostgres
from regnal.messages.probes import AskFailsafe, ProbeTarget
from regnal.messages.reasons import Reason, because

FAILSAFE_TIMEOUT = 2.0
"""Seconds that members have to respond to a failsafe request (docs/contracts.md 4.11)."""


@logged_as("demoting self because I do not hold the lock, {leader} does")
def step_down_when_another_leads(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary immediately if the leader key names another member."""
    if not state.is_writable or state.paused or _is_stopping(state):
        return None
    leader = state.leader
    if leader is None or leader == state.member:
        return None
    renewed = state.lease_is_safe(now) and not state.failsafe.active
    if renewed and not state.lease.refused:
        # This snapshot predates the last successful renewal. Wait for the next
        # snapshot.
        return None
    return demote(state, "immediate", because("LEASE_LOST", holder=leader))


@logged_as("demoting self because the lock is lost")
def step_down_when_the_lease_is_refused(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary immediately if the DCS has rejected its lease (ELEC-02)."""
    if not state.lease.refused or state.paused or _is_stopping(state):
        return None
    if not state.is_writable or state.lease.asking == "acquire":
        return None
    return demote(state, "immediate", because("LEASE_GONE"))


@logged_as(
    "the lease could not be renewed; asking all members to confirm this leader (failsafe_mode)"
)
def ask_the_members_before_stepping_down(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """In failsafe mode, ask all members to extend a lease that cannot be renewed.

    The request also carries the slot positions, which the members cannot read from the
    DCS during the outage (P-FSAFE-01, P-FSAFE-06).
    """
    settings, cluster = state.settings, state.cluster
    if settings is None or cluster is None or not settings.failsafe_mode:
        return None
    if state.paused or not state.is_writable or state.lease.until is None:
        return None
    if state.failsafe.asked or state.lease.refused:
        return None
    if state.store_lost_at is None and not state.lease.renewal_failed:
        return None
    if state.lease_remaining(now) > state.margin + 2 * FAILSAFE_TIMEOUT:
        return None
    targets = _failsafe_targets(cluster, state.member)
    document = json.dumps(
        {
            "name": state.member,
            "conn_url": settings.conn_url,
            "api_url": settings.api_url,
            "slots": positions_of(state.postgres, state.member)
            if state.postgres
            else {},
        },
        separators=(",", ":"),
    )
    return RuleResult(
        replace(state, failsafe=replace(state.failsafe, asked=True)),
        emitted=(
            AskFailsafe(targets=targets, document=document, timeout=FAILSAFE_TIMEOUT),
        ),
        facts={"lease_left": state.lease_remaining(now)},
    )


def _failsafe_targets(cluster: ClusterView, me: MemberName) -> tuple[ProbeTarget, ...]:
    """Return every other member that could enter an election.

    These are the members in the `failsafe` key, and those that a write in flight may
    add to it.
    """
    urls = {member.name: member.api_url for member in cluster.members if member.api_url}
    urls |= {listed.name: listed.api_url for listed in cluster.failsafe or ()}
    return tuple(
        ProbeTarget(name=name, api_url=urls[name])
        for name in sorted(urls)
        if name != me
    )


@logged_as("demoting self because DCS is not accessible and I was a leader")
def step_down_before_the_lease_ends(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary when its lease is about to expire.

    No write may be accepted after expiry, and stopping takes up to the safety margin
    (invariant 1).
    """
    if not state.is_writable or state.paused or _is_stopping(state):
        return None
    if state.lease.until is None or state.lease_is_safe(now):
        return None
    remaining = max(0.0, state.lease.until - now)
    return demote(state, "offline", because("LEASE_ENDING", seconds=remaining))


@logged_as("demoting self because DCS is not accessible and I was a leader")
def step_down_without_a_lease(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Demote a primary that has no lease and could not acquire one in time.

    The primary was found running at daemon startup, or its leader key vanished
    (ELEC-03, ELEC-04).
    """
    if state.lease.must_lead_by is None or now < state.lease.must_lead_by:
        return None
    if state.paused or not state.is_writable or _is_stopping(state):
        return None
    error = "no response" if state.store_lost_at is not None else "no lease"
    return demote(state, "offline", because("STORE_UNREACHABLE", error=error))


@logged_as("the lease has expired; this member accepts no writes")
def let_an_ended_lease_go(state: Election, now: Instant) -> RuleResult[Election] | None:
    """Drop an expired lease on a member that accepts no writes.

    The leader of a standby cluster is not stopped when its lease expires, so no
    demotion does this (WAIT-01).
    """
    if not state.has_lease or state.paused or state.shutdown.asked or state.is_writable:
        return None
    if state.phase == "stopped" or state.lease_remaining(now):
        return None
    if state.lease.handed_to is not None:
        return None
    return RuleResult(drop_expired_lease(state), facts={"phase": state.phase})


def drop_expired_lease(state: Election) -> Election:
    """Return the state with the expired lease dropped and marked for release in the
    DCS.

    Otherwise, delayed renewals could keep the key alive for as long as this daemon
    runs, and no other member could become the leader (WAIT-01).
    """
    lease = replace(state.lease, until=None, due_until=None, is_over=True)
    return replace(state, lease=lease)


@logged_as("acquiring the lease, because the leader key names this member")
def take_up_our_lease(state: Election, now: Instant) -> RuleResult[Election] | None:
    """Acquire the lease if the leader key legitimately names this member.

    The key dates from before a daemon restart, was handed over to this member, or
    results from an acquisition whose response was lost.
    """
    if not _has_unused_key(state, now) or not _may_use_key(state, now):
        return None
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="acquire")),
        emitted=(acquire_lease_command(state, now, only_if_ours=True),),
        facts={"leader": state.leader, "phase": state.phase},
    )


@logged_as(
    "checking that no other member has been the leader before reusing the leader key"
)
def ask_whether_another_has_led(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Check that no other member was the leader before reusing a key found at startup.

    This applies if the key names this member and PostgreSQL is not a primary. The key
    may come from the previous daemon run or from a backup of the DCS. The other
    members' roles and timelines show which (KNOW-06). Their LSNs show whether this member
    has lost WAL since.
    """
    if not state.lease.is_found or not _has_unused_key(state, now):
        return None
    if state.memory.lost_at is not None:
        return None
    if not state.peers_are_fresh(now):
        if state.race.probing:
            return RuleResult(state)
        return RuleResult(
            replace(state, race=replace(state.race, probing=True)),
            emitted=(probe_all_command(state),),
        )
    later = _find_later_leader(state)
    if later is not None:
        return _release_stale_key(state, now, {"later": later})
    ahead = _find_standby_ahead(state)
    if ahead is not None:
        if state.postgres is not None and state.postgres.end_is_unknown:
            # The local WAL is being scanned. The wait ends when the key expires.
            return RuleResult(state, facts={"ahead": ahead})
        return _release_stale_key(state, now, {"ahead": ahead, "lsn": state.position})
    assert state.settings is not None
    return RuleResult(
        replace(
            state,
            lease=replace(state.lease, asking="acquire", is_found=False),
            race=replace(state.race, is_elected=_may_come_from_an_election(state)),
        ),
        emitted=(acquire_lease_command(state, now, only_if_ours=True),),
        facts={"leader": state.leader, "phase": state.phase},
    )


def _may_come_from_an_election(state: Election) -> bool:
    """Return True if the winner's checks of `sync` must be repeated for a key found at
    startup.

    The previous daemon run may have exited before the voters left the old primary. The
    checks are unnecessary only if the leader in `sync` has stopped and published its final
    LSN, which the promotion then requires instead.
    """
    assert state.cluster is not None
    sync, status = state.cluster.sync, state.cluster.status
    if not state.is_synchronous or sync is None or sync.leader is None:
        return False
    return status is None or status.left_by != sync.leader


@logged_as(
    "releasing the leader key, which names this member but no longer entitles it to the lease"
)
def let_go_of_a_key_that_is_no_right(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Release a leader key that names this member but gives it no right to the lease.

    The member has been demoted since, or the DCS has lost the record of a later leader.
    The next leader must win an election, which cannot start while the key exists
    (KNOW-06).
    """
    if not _has_unused_key(state, now) or now < state.failed.retry_at:
        return None
    if state.phase == "primary" and not state.paused:
        # `retake_a_deleted_lease` acquires the lease or demotes the primary.
        return None
    return _release_stale_key(state, now, {"lost_at": state.memory.lost_at})


@logged_as("releasing the lease, which was acquired only to remove a stale leader key")
def release_what_was_taken_to_let_it_go(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease that was acquired only so that a stale leader key could be
    removed.

    Only the owner of a key can remove it before it expires.
    """
    if not state.lease.is_vain or not state.has_lease or state.lease.asking:
        return None
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="release", is_vain=False)),
        emitted=(release_lease_command(state, now),),
    )


@logged_as(
    "giving up the lease, because another member may have led since this primary did"
)
def give_up_the_lease_of_a_replaced_primary(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease that a replaced primary has acquired. Unless the cluster is paused,
    demote the primary first.

    A daemon that resumes after a suspension can acquire the lease before it receives the
    snapshot that shows its successor (PAUSE-03).
    """
    if not state.has_lease or not state.has_leased_as_replaced_primary:
        return None
    if state.lease.asking or state.stepping_down:
        return RuleResult(state)
    if state.is_writable and not state.paused:
        return demote(state, "immediate", because("LEADER_REPLACED"))
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="release", due_until=None)),
        emitted=(release_lease_command(state, now),),
    )


def _release_stale_key(
    state: Election, now: Instant, facts: Mapping[str, Fact]
) -> RuleResult[Election]:
    """Release the leader key, acquiring it first if necessary.

    A key from an earlier daemon run or from a backup can be bound to another DCS
    session.
    """
    if not state.lease.is_found and state.memory.lost_at is None:
        return RuleResult(
            replace(state, lease=replace(state.lease, asking="release")),
            emitted=(release_lease_command(state, now),),
            facts=facts,
        )
    lease = replace(state.lease, asking="acquire", is_found=False, is_vain=True)
    return RuleResult(
        replace(state, lease=lease),
        emitted=(acquire_lease_command(state, now, only_if_ours=True),),
        facts=facts,
    )


def _has_unused_key(state: Election, now: Instant) -> bool:
    """Return True if the leader key names this member, which does not hold the lease.

    Return False during a DCS outage, because another member may have been the leader in
    the meantime.
    """
    if (
        state.settings is None
        or not state.has_initial_state
        or state.leader != state.member
    ):
        return False
    if (
        state.has_lease
        or state.lease.asking
        or state.lease.refused
        or state.shutdown.asked
    ):
        return False
    return not (
        state.lease.handed_to is not None
        or state.lease.disowned
        or state.store_lost_at is not None
        or now < state.race.stand_back_until
    )


def _may_use_key(state: Election, now: Instant) -> bool:
    """Return True if this member's name in the leader key entitles it to the lease.

    That holds after a recent acquisition or handover. Unless the DCS has lost data, it
    also holds for a running primary, during a pause, and in a standby cluster, where
    the lease permits no writes.
    """
    due_until = state.lease.due_until
    if due_until is not None and (now < due_until or state.phase == "primary"):
        return True
    if state.memory.lost_at is not None:
        return False
    return state.phase == "primary" or state.paused or state.is_standby_cluster


def _find_later_leader(state: Election) -> MemberName | None:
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


def _find_standby_ahead(state: Election) -> MemberName | None:
    """If `sync` names this member as the leader, return a standby that has replayed WAL
    which this member is not known to have. Return None if there is none.

    A primary sends only flushed WAL, so it has then returned with older data, as from a
    disk snapshot. Received LSNs prove nothing, because a crash can interrupt a record.
    """
    sync = state.cluster.sync if state.cluster else None
    if sync is None or sync.leader != state.member or state.postgres is None:
        return None
    timeline = state.postgres.end_timeline
    if state.control is not None:
        timeline = max(timeline, state.control.timeline)
    for peer in state.race.peers:
        is_ahead = (peer.replayed_lsn or 0) > state.position
        if is_ahead and peer.timeline == timeline and not peer.diverged:
            return peer.name
    return None


@logged_as(
    "the leader key is missing or outdated; trying to reacquire it for the running primary"
)
def retake_a_deleted_lease(
    state: Election, now: Instant
) -> RuleResult[Election] | None:
    """Reacquire the lease for a running primary whose leader key was deleted, or is from
    before a loss of the DCS's data.

    The primary is demoted instead if `sync` excludes it or the cluster has moved to a
    later timeline (ELEC-21, P-ELEC-05).
    """
    cluster = state.cluster
    if not state.has_initial_state or cluster is None:
        return None
    is_outdated = state.memory.lost_at is not None and _has_unused_key(state, now)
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
    timeline = state.postgres.timeline if state.postgres else 0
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
    return RuleResult(
        replace(state, lease=replace(state.lease, asking="acquire")),
        emitted=(acquire_lease_command(state, now),),
        facts={"timeline": timeline, "cluster_timeline": cluster.timeline},
    )


def acquire_lease_command(
    state: Election, now: Instant, *, only_if_ours: bool = False
) -> AcquireLeader:
    """Return the command to acquire the lease within `retry_timeout`."""
    assert state.settings is not None
    return AcquireLeader(
        member=state.member,
        ttl=state.settings.ttl,
        deadline=now + state.settings.retry_timeout,
        only_if_ours=only_if_ours,
    )


def release_lease_command(state: Election, now: Instant) -> ReleaseLeader:
    """Return the command to release the lease without publishing a final LSN.

    This is for a member that wrote no WAL under the lease or has lost it.
    """
    assert state.settings is not None
    return ReleaseLeader(
        member=state.member,
        last_lsn=None,
        deadline=now + state.settings.retry_timeout,
    )


def _is_stopping(state: Election) -> bool:
    """Return True if PostgreSQL has already been told to stop immediately."""
    return state.stepping_down


def demote(state: Election, mode: str, reason: Reason) -> RuleResult[Election]:
    return RuleResult(
        replace(
            state,
            busy="demote_postgres",
            stepping_down=True,
            requests=replace(state.requests, switchover=None),
            following=replace(state.following, was_primary=True),
        ),
        emitted=(DemotePostgres(mode=mode, reason=reason),),  # type: ignore[arg-type]
        facts={
            "phase": state.phase,
            "leader": state.leader,
            "lease_until": state.lease.until,
            "margin": state.margin if state.settings else None,
        },
    )
