"""Rules by which synchronous standbys replace an unresponsive leader without data loss.

Each standby listed in the `sync` key listens for the leader's heartbeats and sends the
others its vote ("stance"): `hears`, `misses` or `promised`. With q as the quorum in the
key, a standby that misses the leader, as do q others, *promises* to receive no more WAL
from it. It may take over once q others have promised and are not ahead of it.

No acknowledged commit is lost. Any q + 1 standbys in `sync` overlap with every group
that can acknowledge a commit (`actors/sync_standby_manager/plan.py`). After q + 1
promises, the leader can therefore acknowledge nothing more, and a standby that has at
least the WAL of q others has every acknowledged commit.

A session can commit without waiting for a standby, and no other session can see that. A
standby that lacks more than `MAX_ABANDONED_WAL` of the leader's last announced position
therefore does not take over, so that a leader which returns within its lease keeps those
commits. The standby decides this itself, because the leader may be gone before it could
write to the DCS. WAL that was only in transit has arrived by then, and does not count.

A promise does not depend on time. The DCS grants the takeover only while `sync` has the
revision that the promises name, and a promise ends only after that revision has
changed. The takeover itself changes the revision, and the old primary may still be
running, so the promise also lasts until the standby can no longer reconnect to a
deposed primary (`may_resume`).

LSNs are comparable because every standby in `sync` has streamed from this leader, so
its WAL is a prefix of the leader's. The first standbys of a new leader may not have
streamed from it yet, and must prove separately that they lack nothing
(`has_earlier_commits`). So must a standby outside `sync` (`local_standbys.py`).

Acknowledging a heartbeat commits a standby to one thing only: it makes no promise until
`takeover_after` has passed since that heartbeat. A standby without a promise can always
keep to that, because it promises only after a full timeout under its latest listen
command. It therefore also acknowledges while it could not take over at all, so that the
guard does not stop a primary that cannot reach the DCS to revoke the permission:

- In failsafe mode, after the leader key has expired. A takeover needs that key. The
  ordinary election that is possible instead never relies on heartbeats; the lease and the
  members' failsafe consent keep it from overlapping with the primary.
- While its own PostgreSQL is down or restarting.

A standby with a promise acknowledges in neither case. The promise would count at once if
the leader key returned.
"""

from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.candidates import excess_lag
from regnal.actors.shared.early_takeover import MAX_ABANDONED_WAL, outdated_member
from regnal.actors.shared.sites import site_of
from regnal.actors.shared.upstreams import upstream_to_follow
from regnal.actors.takeover.local_standbys import (
    LOCAL_TAKEOVER_TIMEOUT,
    RESPONSE_TIMEOUT,
    has_leaders_history,
    local_votes,
    wants_to_take_over,
)
from regnal.actors.takeover.state import ReplicationPromise, TakeoverState
from regnal.messages.base import LSN, Instant, MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.frozen import replace
from regnal.messages.probes import ProbeTarget
from regnal.messages.reasons import Reason, because
from regnal.messages.takeover import (
    IgnoreBeats,
    ListenForLeader,
    ReceiveAgain,
    StopReceiving,
    TakeoverDeclined,
    TakeoverDue,
    TakeoverVote,
    TellStance,
)
from regnal.messages.timers import SetTimer

RANK_TIMER = "takeover:try"
"""Name of the timer that ends the wait for better-ranked standbys."""

LOCAL_TIMERS = {
    "takeover:response": RESPONSE_TIMEOUT,
    "takeover:local": LOCAL_TAKEOVER_TIMEOUT,
}
"""The timers that end the waits for the local standbys, with their durations."""

RETRY_TIMER = "takeover:again"
"""Name of the timer for retrying a promise that PostgreSQL could not fulfill."""

RETRY_DELAY: Seconds = 1.0

RECEIVER_STOP_TIMEOUT: Seconds = 3.0
"""Timeout for stopping the WAL receiver, which normally takes 0.1 s."""

VOTES_PER_INTERVAL = 8
"""Number of times that a vote is sent per `takeover_after` interval."""


def end_the_promise(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """End the promise once no takeover can be granted for it and streaming is safe."""
    promise, cluster = state.promise, state.cluster
    if promise is None or cluster is None:
        return None
    if cluster.sync is not None and cluster.sync.revision == promise.revision:
        return None
    if not may_resume(state, promise):
        return None
    return RuleResult(
        replace(state, promise=None),
        emitted=(ReceiveAgain(revision=promise.revision),),
        facts={"promise": promise, "sync": cluster.sync, "upstream": state.upstream},
    )


def may_resume(state: TakeoverState, promise: ReplicationPromise) -> bool:
    """Return True if ending the promise cannot reconnect the standby to a deposed
    primary.

    Either the old leader still holds the lease, or this server was promoted, or the
    standby has been redirected to the upstream that it should follow under the new
    leader.
    """
    cluster, settings, upstream = state.cluster, state.settings, state.upstream
    if promise.is_abandoned or state.runs == "primary":
        return True
    if cluster is None or settings is None:
        return False
    if cluster.leader_name == promise.leader:
        # Some DCS types do not read both keys atomically, so `sync` has to agree.
        return cluster.sync is None or cluster.sync.leader in (None, promise.leader)
    if upstream is None:
        return False
    if upstream.member is None:
        return True  # the remote primary of a standby cluster
    desired = upstream_to_follow(cluster, settings)
    return desired is not None and desired.member == upstream.member


def listen_for_the_leader(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """Start or stop acknowledging the leader's heartbeats.

    An acknowledgment also reports whether this standby is ready to take over.
    """
    desired = _listen_command(state)
    if desired is None:
        if not state.answers:
            return None
        not_listening = replace(
            state, listening=None, answers=False, is_silent=False, told=None
        )
        return RuleResult(not_listening, emitted=(IgnoreBeats(),))
    if desired == state.listening or _has_active_promise(state):
        return None
    return RuleResult(
        replace(
            state,
            listening=desired,
            leader_lsn=None,
            answers=True,
            is_silent=False,
            may_try_at=None,
            local_wait_since=None,
        ),
        emitted=(desired,),
    )


def ask_again_for_the_promise(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """Retry a failed promise, since whatever blocked WAL replay may have finished."""
    if state.key is None or state.refused != state.key.revision:
        return None
    if state.ask_again_at is None:
        at = now + RETRY_DELAY
        return RuleResult(
            replace(state, ask_again_at=at),
            emitted=(SetTimer(name=RETRY_TIMER, at=at),),
        )
    if now < state.ask_again_at:
        return None
    return RuleResult(replace(state, refused=None, ask_again_at=None))


def promise_to_receive_nothing(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """Stop receiving WAL once this standby and `quorum` others miss the leader's
    heartbeats.

    With fewer, the standby keeps streaming.

    A standby that cannot reach the DCS promises only after another standby has. It cannot
    take over itself, and the leader may have revoked the permission and stopped its
    heartbeats. The promise would then stop replication until the DCS is reachable again.
    """
    key = state.key
    if key is None or key.leader is None or not state.can_promise:
        return None
    if not _misses_leader(state, key) or state.promise is not None:
        return None
    if not key.lists(state.member) and len(_promised_votes(state)) <= key.quorum:
        return None
    missing = [other for other in state.other_votes if other.says != "hears"]
    if state.refused == key.revision or len(missing) < key.quorum:
        return None
    has_other_promise = any(other.says == "promised" for other in missing)
    if state.store_lost_at is not None and not has_other_promise:
        return None
    timers = LOCAL_TIMERS if local_votes(state, key) else {}
    return RuleResult(
        replace(
            state,
            promise=ReplicationPromise(key.leader, key.revision),
            local_wait_since=now if timers else None,
        ),
        emitted=(
            StopReceiving(
                leader=key.leader, revision=key.revision, timeout=RECEIVER_STOP_TIMEOUT
            ),
            *(SetTimer(name=name, at=now + after) for name, after in timers.items()),
        ),
        facts={"sync": key, "others": state.other_votes},
    )


def tell_the_others(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """Send this standby's vote to the other standbys whenever it changes."""
    key = state.key
    if key is None or key.takeover_after is None:
        return None
    vote = _own_vote(state, key)
    has_not_voted = state.told is None or state.told.revision != key.revision
    is_due = (
        vote.says != "hears" if key.lists(state.member) else bool(state.other_votes)
    )
    if vote == state.told or (has_not_voted and not is_due):
        return None
    return RuleResult(
        replace(state, told=vote),
        emitted=(
            TellStance(
                to=_recipients(state, key),
                stance=vote,
                every=key.takeover_after / VOTES_PER_INTERVAL,
            ),
        ),
        facts={"stance": vote},
    )


def take_over(state: TakeoverState, now: Instant) -> RuleResult[TakeoverState] | None:
    """Request the takeover once `quorum` other standbys have promised and are not
    ahead.
    """
    key, end = state.key, state.final_lsn
    if key is None or key.leader is None or key.takeover_after is None or end is None:
        return None
    if not state.can_promise or state.due == key.revision:
        return None
    assert state.cluster is not None
    assert state.settings is not None
    lag = excess_lag(state.member, end, state.cluster, state.settings)
    if lag := lag or abandoned_wal(state):
        return _decline(state, key, lag)
    promised, needed = _promised_votes(state), key
    if not key.lists(state.member):
        # Its own promise does not count.
        needed = key.model_copy(update={"quorum": key.quorum + 1})
    if not has_enough_votes(end, promised, needed) or not has_earlier_commits(
        state, end, key
    ):
        return None
    better = [other for other in promised if _ranks_higher(other, end, state)]
    facts = {"end": end, "promised": promised, "sync": key}
    wait = _wait_for_local_standbys(state, key, end)
    if state.local_wait_since is not None and now < state.local_wait_since + wait:
        return None
    if better and state.may_try_at is None:
        # Let better-ranked standbys try first. This one is equally safe if they do not.
        try_at = now + key.takeover_after / 2 * len(better)
        return RuleResult(
            replace(state, may_try_at=try_at),
            emitted=(SetTimer(name=RANK_TIMER, at=try_at),),
            name="leave_the_takeover_to_another",
            facts=facts,
        )
    if better and state.may_try_at is not None and now < state.may_try_at:
        return None
    absent = tuple(
        name for name, vote in local_votes(state, key).items() if vote is None
    )
    return RuleResult(
        replace(state, due=key.revision),
        emitted=(TakeoverDue(leader=key.leader, revision=key.revision, absent=absent),),
        facts=facts,
    )


def abandoned_wal(state: TakeoverState) -> Reason | None:
    """Return a reason if this standby's final WAL is known to lack too much of the leader's."""
    end = state.final_lsn
    if end is None or state.leader_lsn is None:
        return None
    lag = state.leader_lsn - end
    if lag <= MAX_ABANDONED_WAL:
        return None
    return because("TAKEOVER_WAL_MISSING", megabytes=lag / (1 << 20))


def _decline(
    state: TakeoverState, key: SyncState, reason: Reason
) -> RuleResult[TakeoverState] | None:
    """Report why this standby does not take over, once for each revision of `sync`."""
    assert key.leader is not None
    if state.declined == key.revision:
        return None
    return RuleResult(
        replace(state, declined=key.revision),
        emitted=(TakeoverDeclined(leader=key.leader, reason=reason),),
        name="decline_the_takeover",
    )


def _wait_for_local_standbys(state: TakeoverState, key: SyncState, end: LSN) -> Seconds:
    """Return how long this standby leaves the takeover to those at the leader's site."""
    votes = local_votes(state, key).values()
    is_contested = any(
        vote.says == "misses"
        or (vote.says == "promised" and _ranks_higher(vote, end, state))
        for vote in votes
        if vote is not None and not key.lists(vote.member)
    )
    if is_contested:
        return LOCAL_TAKEOVER_TIMEOUT
    return RESPONSE_TIMEOUT if None in votes else 0.0


def _promised_votes(state: TakeoverState) -> list[TakeoverVote]:
    return [other for other in state.other_votes if other.says == "promised"]


def _misses_leader(state: TakeoverState, key: SyncState) -> bool:
    return (
        state.is_silent if key.lists(state.member) else wants_to_take_over(state, key)
    )


def _recipients(state: TakeoverState, key: SyncState) -> tuple[ProbeTarget, ...]:
    """Return the other standbys that take part in the takeover.

    A standby outside `sync` does not know the leader's position, so it gets the promise only
    of a voter that lacks little.
    """
    local = () if abandoned_wal(state) else state.local_standbys
    return state.other_standbys(
        key.model_copy(update={"standbys": (*key.standbys, *local)})
    )


def has_enough_votes(end: LSN, promised: list[TakeoverVote], key: SyncState) -> bool:
    """Return True if `quorum` other standbys in the key have promised and are not
    ahead.
    """
    not_ahead = [one for one in promised if one.lsn <= end]
    return len(not_ahead) >= key.quorum


def has_earlier_commits(state: TakeoverState, end: LSN, key: SyncState) -> bool:
    """Return True if this standby has every commit acknowledged before the leader's
    promotion.

    Later commits need no check, because each of the first standbys has confirmed them.
    """
    if not key.lists(state.member):
        return has_leaders_history(state, key)
    first, streamed = key.first_standbys, state.streamed
    if first is None:
        return True
    if streamed is None or streamed.member not in (key.leader, first.former_leader):
        return False  # the local LSNs may belong to another history
    return streamed.timeline >= first.timeline and end >= first.lsn


RULES = (
    end_the_promise,
    listen_for_the_leader,
    ask_again_for_the_promise,
    promise_to_receive_nothing,
    tell_the_others,
    take_over,
)


def _listen_command(state: TakeoverState) -> ListenForLeader | None:
    """Return the command to listen for the leader, or None if no leader needs this
    member's acknowledgments.
    """
    settings, cluster, key = state.settings, state.cluster, state.key
    if settings is None or cluster is None:
        return None
    leader = cluster.leader_name
    if leader is None or not state.can_promise:
        return _listen_without_timeout(state)
    if _may_be_left_over(state):
        key = None
    if leader == state.member or (settings.takeover_after is None and key is None):
        return None
    voters, needed = _voters_to_test(state)
    return ListenForLeader(
        leader=leader,
        after=key.takeover_after if key and key.lists(state.member) else None,
        revision=key.revision if key else None,
        can_promise=_can_promise_at_once(state),
        voters=voters,
        needed_voters=needed,
    )


def _may_be_left_over(state: TakeoverState) -> bool:
    """Return True if the permission in `sync` may be older than a daemon that does not know it.

    Such a leader sends no heartbeats and has no guard, so its silence means nothing.
    """
    leader = state.cluster.leader_member if state.cluster else None
    is_foreign = leader is not None and not leader.runs_regnal
    return is_foreign or outdated_member(state.cluster, state.settings) is not None


def _can_promise_at_once(state: TakeoverState) -> bool:
    """Return False if a promise would have to wait for a reload or for paused or delayed replay,
    or the promotion for a backlog. A short freeze of the leader would then become a long outage.

    The result does not change after the heartbeats have timed out. A promise pauses replay
    itself, and another listen command would restart the timeout.
    """
    if state.is_silent and state.listening is not None:
        return state.listening.can_promise
    assert state.postgres is not None
    if state.ignores_reloads or (
        state.backlog is not None and state.backlog.is_overdue
    ):
        return False
    return not (state.postgres.replay_paused or state.postgres.has_apply_delay)


def _listen_without_timeout(state: TakeoverState) -> ListenForLeader | None:
    """Return the command for a standby that cannot take over now, if the primary's guard
    may still depend on its acknowledgments.
    """
    settings, cluster = state.settings, state.cluster
    assert settings is not None
    assert cluster is not None
    if state.promise is not None:
        return None
    leader = state.key.leader if state.key else None
    if cluster.leader_name is None and settings.failsafe_mode:
        sync = cluster.sync
        if state.answers or (sync is not None and sync.takeover_state is not None):
            last = state.listening.leader if state.listening else None
            leader = (sync.leader if sync else None) or last
    if leader is None or leader == state.member:
        return None
    return ListenForLeader(
        leader=leader, after=None, revision=None, can_promise=state.can_promise
    )


def _voters_to_test(state: TakeoverState) -> tuple[tuple[ProbeTarget, ...], int]:
    """Return the other standbys whose votes must be shown to arrive, and how many must.

    Patroni members take no part in the test, and are assumed to pass it.
    """
    cluster = state.cluster
    assert cluster is not None
    sync = cluster.sync
    testing = {m.name for m in cluster.members if m.protocol}
    if sync is None or sync.leader != cluster.leader_name or sync.leader not in testing:
        return (), 0
    voters = tuple(one for one in state.other_standbys(sync) if one.name in testing)
    needed = sync.quorum - (len(sync.standbys) - 1 - len(voters))
    return (voters, needed) if voters and needed > 0 else ((), 0)


def _has_active_promise(state: TakeoverState) -> bool:
    """Return True if a promise is in effect, during which heartbeats are not
    acknowledged.
    """
    key, promise = state.key, state.promise
    return key is not None and promise is not None and promise.revision == key.revision


def _own_vote(state: TakeoverState, key: SyncState) -> TakeoverVote:
    assert key.leader is not None
    vote = TakeoverVote(
        member=state.member,
        leader=key.leader,
        revision=key.revision,
        says="misses" if _misses_leader(state, key) else "hears",
    )
    end = state.final_lsn
    if end is None:
        return vote
    return vote.model_copy(update={"says": "promised", "lsn": end})


def _ranks_higher(other: TakeoverVote, end: LSN, state: TakeoverState) -> bool:
    """Return True if `other` is eligible and ranks higher than this member."""
    member = state.cluster.member(other.member) if state.cluster else None
    assert state.settings is not None
    if member is None or not member.tags.may_lead:
        return False
    theirs = _rank(state, other.member, other.lsn, member.tags.failover_priority)
    return theirs < _rank(
        state, state.member, end, state.settings.tags.failover_priority
    )


def _rank(
    state: TakeoverState, name: MemberName, end: LSN, priority: int
) -> tuple[int, bool, bool, bool, int, MemberName]:
    """Return a sort key that puts the best candidate first, in the order of an election.

    It uses the member keys even for this member, so that all standbys find the same order.
    """
    assert state.cluster is not None
    members, member = state.cluster.members, state.cluster.member(name)
    site = site_of(state.cluster.leader_name, members)
    is_remote = site is not None and site_of(name, members) != site
    is_last_choice = member is not None and member.is_last_choice
    is_impaired = member is not None and member.is_impaired
    return -end, is_last_choice, is_impaired, is_remote, -priority, name
