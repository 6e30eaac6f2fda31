"""Update the election state from a new DCS snapshot."""

from regnal.actors.election.promotion import LAST_RECORD_TIMEOUT
from regnal.actors.election.state import Election
from regnal.actors.election.substates import (
    LeaseState,
    PendingRequests,
    RaceState,
    TakeoverStatus,
)
from regnal.actors.election.update_promotion import FIRST_STANDBYS_TIMEOUT
from regnal.actors.foreign.update import is_still_disowned, update_foreign
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.last_dcs_state import (
    fill_lost_keys,
    with_deleted_sync,
    with_vanished_members,
)
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace


def update_from_snapshot(
    state: Election,
    updated: Election,
    snapshot: ClusterView,
    envelope: Envelope[Message],
) -> Election:
    """Return the election state updated with the snapshot `snapshot`.

    `state` is the state before the message; `updated` also has the updated shared facts.
    """
    memory = updated.dcs_memory
    filled = fill_lost_keys(memory, snapshot)
    cluster = with_deleted_sync(memory, filled)
    look_due = (
        state.following.look_due
        or _shows_new_standby(state, cluster)
        or _shows_lag(state, cluster)
    )
    following = replace(
        state.following,
        look_due=look_due,
        reconnect_due=_shows_restarted_upstream(state, cluster),
    )
    initialized = state.creation.seen_initialized or cluster.is_initialized
    failed = state.failed
    if cluster.leader_name not in (None, state.last_leader):
        failed = failed.reset_backoff(envelope.at)
    return replace(
        updated,
        failed=failed,
        cluster=cluster,
        foreign=update_foreign(state, cluster, memory, envelope.at),
        known_members=with_vanished_members(state.known_members, cluster),
        lease=_update_lease(state, cluster, memory),
        race=_update_race(state, cluster, envelope.at),
        failsafe=replace(
            state.failsafe, is_handed_over=_is_handed_over(state, cluster, memory)
        ),
        takeover=_drop_outdated_due(
            _update_unclaimed_lease(state, filled, envelope.at), filled
        ),
        requests=_update_requests(state, cluster, envelope),
        following=following,
        creation=replace(state.creation, seen_initialized=initialized),
        reading=replace(state.reading, is_answered=state.reading.answer_by is not None),
    )


def _update_lease(
    state: Election, cluster: ClusterView, memory: DCSMemory
) -> LeaseState:
    # Either this snapshot predates the last renewal, or the key was lost (the etcd
    # leader can revoke a lease that another etcd node has renewed). Renew at once to
    # find out.
    is_lost = state.has_lease and cluster.leader_name not in (None, state.member)
    # A standby that lost the lease before its promotion has no writes to stop, and must
    # be able to accept the next handover.
    is_idle_standby = state.phase == "standby" and state.busy is None
    lease = replace(
        state.lease,
        refused=state.lease.refused and not is_idle_standby,
        renewal_due=state.lease.renewal_due or (is_lost and not state.lease.is_unseen),
        disowned=memory.standing == "foreign"
        and is_still_disowned(state, cluster, memory),
        is_unseen=False,
        is_over=state.lease.is_over and cluster.leader_name == state.member,
    )
    if lease.handed_to is not None and _was_handover_accepted(state, cluster):
        return replace(lease, handed_to=None, handed_at=None)
    return lease


def _is_handed_over(state: Election, cluster: ClusterView, memory: DCSMemory) -> bool:
    """Return True if a handover may end this member's failsafe grant.

    A key that was handed over keeps the session of its previous holder. That
    distinguishes it from one that a delayed request of this member has created.
    """
    before, key = state.cluster.leader if state.cluster else None, cluster.leader
    if before is None or key is None or key.name != state.member:
        return False
    if state.failsafe.promised_until is None or memory.lost_at is not None:
        return False
    if before.name == state.member:
        return state.failsafe.is_handed_over
    has_same_session = key.session is not None and key.session == before.session
    return has_same_session and state.lease.asking is None


def _update_race(state: Election, cluster: ClusterView, now: Instant) -> RaceState:
    race = state.race
    if state.has_lease and _has_new_failover_request(state, cluster):
        # Candidates must be probed after the request, so discard earlier responses.
        race = replace(race, peers_at=float("-inf"))
    leader = cluster.leader_name
    if leader is None:
        return replace(
            race,
            leader_gone_at=now if race.leader_gone_at is None else race.leader_gone_at,
        )
    if leader != state.member and state.settings is not None:
        # This member backed off so that another would become the leader. Shorten the
        # backoff in case that leader fails.
        until = min(race.stand_back_until, now + state.settings.loop_wait)
        race = replace(race, stand_back_until=until)
    return replace(
        race,
        leader_gone_at=None,
        suspicious_since=None if leader != state.last_leader else race.suspicious_since,
        may_try_at=None,
        awaits_since=race.awaits_since if leader == state.member else None,
    )


def _drop_outdated_due(
    takeover: TakeoverStatus, cluster: ClusterView
) -> TakeoverStatus:
    """Forget a due takeover with its promises, because a revision of `sync` can recur."""
    due, sync = takeover.due, cluster.sync
    if due is None or (sync is not None and sync.revision == due.revision):
        return takeover
    return replace(takeover, due=None)


def _update_unclaimed_lease(
    state: Election, cluster: ClusterView, now: Instant
) -> TakeoverStatus:
    """Update `TakeoverStatus.unclaimed`, the right to take a handed-over lease back.

    The right ends when `sync` changes, and in a pause, during which an administrator may
    promote any member. A successor that acquires the lease has shown that it is running,
    so its time to claim `sync` starts again. Its usual waits before the claim do not count
    toward that time, but a stalled WAL stream does (TAKE-14).
    """
    unclaimed, sync = state.takeover.unclaimed, cluster.sync
    if unclaimed is None:
        return state.takeover
    is_sync_unchanged = sync is not None and sync.revision == unclaimed.sync_revision
    is_either_leader = cluster.leader_name in (state.member, unclaimed.to)
    if not is_sync_unchanged or not is_either_leader or state.paused:
        return replace(state.takeover, unclaimed=None)
    if state.lease.handed_to is None or not _was_handover_accepted(state, cluster):
        return state.takeover
    assert sync is not None
    waits = LAST_RECORD_TIMEOUT + FIRST_STANDBYS_TIMEOUT
    until = max(unclaimed.until, now + waits + (sync.takeover_after or 0.0))
    return replace(state.takeover, unclaimed=replace(unclaimed, until=until))


def _update_requests(
    state: Election, cluster: ClusterView, envelope: Envelope[Message]
) -> PendingRequests:
    requests, request = state.requests, cluster.failover
    if cluster.leader_name not in (None, state.member):
        requests = replace(requests, switchover=None)
    wait = _seconds_until_due(cluster, envelope)
    is_same = request is not None and not _has_new_failover_request(state, cluster)
    return replace(
        requests,
        clearing_failover=requests.clearing_failover and is_same,
        awaits_stream_since=requests.awaits_stream_since if is_same else None,
        schedule_at=None if wait is None else envelope.at + wait,
        schedule_is_due=wait is not None and wait <= 0,
    )


def _has_new_failover_request(state: Election, cluster: ClusterView) -> bool:
    """Return True if the `failover` key holds a new or changed request."""
    before = state.cluster.failover if state.cluster else None
    now = cluster.failover
    return now is not None and (before is None or before.revision != now.revision)


def _seconds_until_due(
    cluster: ClusterView, envelope: Envelope[Message]
) -> float | None:
    """Return the seconds until a scheduled switchover by the local clock, or None if
    none.
    """
    due = cluster.failover.due if cluster.failover else None
    return None if due is None else due - envelope.wall_us / 1e6


def _was_handover_accepted(state: Election, cluster: ClusterView) -> bool:
    """Return True if the successor, or another member, has acquired the handed-over
    key.
    """
    leader = cluster.leader
    if leader is None or leader.name != state.lease.handed_to:
        return leader is not None and leader.name != state.member
    if state.lease.own_session is None:
        return False
    return leader.session != state.lease.own_session


def _shows_new_standby(state: Election, cluster: ClusterView) -> bool:
    """Return True if a member newly reports streaming but the local primary did not
    list it.
    """
    if state.phase != "primary" or state.postgres is None:
        return False
    sender_names = {
        sender_key(sender.application_name) for sender in state.postgres.senders
    }
    before = state.cluster
    return any(
        member.replication_state == "streaming"
        and sender_key(member.name) not in sender_names
        and member.name != state.member
        and (before is None or before.member(member.name) != member)
        for member in cluster.members
    )


def _shows_restarted_upstream(state: Election, cluster: ClusterView) -> bool:
    """Return True if the upstream of this disconnected standby newly reports running."""
    upstream, postgres = state.following.upstream, state.postgres
    if state.phase != "standby" or upstream is None or upstream.member is None:
        return False
    if postgres is None or postgres.replication_state == "streaming":
        return False
    before = state.cluster and state.cluster.member(upstream.member)
    after = cluster.member(upstream.member)
    return bool(after and after.is_running and not (before and before.is_running))


def _shows_lag(state: Election, cluster: ClusterView) -> bool:
    """Return True if the leader has published an LSN beyond the last observed local
    one.

    The standby must then be polled again. Other members, including the leader before a
    switchover, query its LSN and must not get an outdated value.
    """
    before, now = state.cluster, cluster.status
    if now is None or state.phase != "standby" or now.optime <= state.position:
        return False
    return before is None or before.status is None or before.status.optime < now.optime
