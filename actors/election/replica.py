"""Rules for replicas, for restart and reinitialize requests, and for the idle state."""

from regnal.actors.election.actions import release_lease
from regnal.actors.election.state import (
    POLL_INTERVAL,
    STREAM_TIMEOUT,
    Election,
    Informed,
)
from regnal.actors.election.substates import SyncStandbyStop
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.shared.divergence import Lineage, local_lineage
from regnal.actors.shared.upstreams import (
    is_copy_unfit_for_sync,
    leader_to_compare_with,
    remote_upstream,
    upstream_from,
    upstream_to_follow,
)
from regnal.messages.base import Instant, RequestId
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    FollowLeader,
    IntentDelayed,
    IntentRefused,
    LeaveAnnounced,
    ReinitializeMember,
    RestartInPlace,
)
from regnal.messages.postgres import (
    ObservePostgres,
    PostgresStatus,
    ResumeReplay,
    Upstream,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.requests import REINITIALIZE_WITHIN

COMPARE_AGAIN_AFTER = 30.0
"""Seconds without streaming after which histories are compared despite equal timelines.

Two members can have created the same timeline number independently.
"""

RESTART_PATIENCE = 10.0
"""Seconds for which a change of upstream may take before it causes restarts to be rejected."""

SYNC_WAIT_MARGIN = 10.0
"""Seconds by which a reinitialization's wait for `sync` ends before `REINITIALIZE_WITHIN`.

They are left for the clone check, so that the caller gets a definite response.
"""

REPLAY_PAUSE_MIN_VERSION = 140000
REPLAY_PAUSE_GRACE = 10.0
"""Seconds for which paused WAL replay is left paused.

This gives time to the administrator who paused it, and lets the leader choose another
synchronous standby.
"""

RESUME_INTERVAL = 5.0
"""Seconds between attempts to resume paused WAL replay."""


@known_as("wait_for_the_supervisor")
@logged_as("{action} in progress")
def wait_for_the_supervisor(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Wait until the PostgreSQL operation in progress has finished."""
    if state.busy is None:
        return None
    if _leader_changed_while_following(state):
        return None
    return RuleResult(state)


@logged_as(
    "no longer waiting to compare timeline histories, because that leader is gone"
)
def wait_no_longer_for_a_leader_that_is_gone(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stop waiting to compare timeline histories with a leader that is gone.

    PostgreSQL is stopped during the comparison and would otherwise stay down (RWD-05).
    A successor from which this member took the lease back counts as gone (TAKE-14).
    """
    if state.busy != "follow_leader" or state.phase != "checking":
        return None
    if state.following.upstream is None:
        return None
    if state.leader is not None and not _has_taken_the_lease(state):
        return None
    if state.following.upstream.member is None:
        return None  # the remote of a standby cluster never holds the lease
    if state.postgres.process != "absent":
        return None
    return RuleResult(
        replace(state, following=replace(state.following, upstream=None)),
        emitted=(
            FollowLeader(
                upstream=None,
                check_divergence=True,
                reason=because("WAITING_FOR_LEADER"),
            ),
        ),
        facts={"before": state.following.upstream},
    )


@logged_as(
    "releasing the lease, because the comparison of timeline histories has not finished"
)
def release_a_lease_that_found_us_waiting(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease that was handed over while PostgreSQL awaited a divergence check.

    The check waits for another member, which in turn waits for this one, so the cluster
    would never get a primary.
    """
    if state.lease.asking:
        return None
    if state.busy != "follow_leader" or state.phase != "checking":
        return None
    if _has_taken_the_lease(state):
        return None
    if state.following.upstream is None or state.following.upstream.member in (
        None,
        state.leader,
    ):
        return None
    if state.postgres.process != "absent":
        return None
    return release_lease(state, now, {"following": state.following.upstream})


def _has_taken_the_lease(state: Informed) -> bool:
    """Return True if this member holds both the lease and its own claim of `sync`.

    A snapshot that shows another leader clears the claim.
    """
    return state.has_lease and state.promotion.sync_is_claimed


@logged_as("reinitializing this member on request")
def reinitialize_this_member(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Reinitialize this member on request (BOOT-29, BOOT-30)."""
    request, source = state.requests.reinitialize, _requested_source(state)
    if request is None or source is None or _must_wait_for_sync(state):
        return None
    return begin_reinitialize(
        replace(state, requests=replace(state.requests, reinitialize=None)),
        source,
        because("REINITIALIZE_REQUESTED"),
        force=request.force,
        request=request.request,
    )


@logged_as(
    "asking the leader to remove this member from the sync key before a reinitialization"
)
def delay_a_reinitialization_until_sync_omits_this_member(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Ask to be removed from `sync` if the new copy could lack acknowledged commits.

    Until then, PostgreSQL keeps running on its data. This rule fires only once, so that the
    member can still replace a leader that is lost in the meantime (SYNC-24).
    """
    request = state.requests.reinitialize
    if request is None or request.awaits_sync or not _must_wait_for_sync(state):
        return None
    until = (request.until or now + REINITIALIZE_WITHIN) - SYNC_WAIT_MARGIN
    waiting = replace(request, awaits_sync=True, until=until)
    return RuleResult(
        replace(state, requests=replace(state.requests, reinitialize=waiting)),
        emitted=(
            LeaveAnnounced(),
            IntentDelayed(
                intent="reinitialize_member", reason=because("REINITIALIZE_AWAITS_SYNC")
            ),
        ),
    )


def _must_wait_for_sync(state: Election) -> bool:
    source = _requested_source(state)
    if source is None or state.cluster is None or state.settings is None:
        return False
    return is_copy_unfit_for_sync(state.cluster, state.settings, source)


def _requested_source(state: Election) -> Upstream | None:
    """Return the source for a pending reinitialization, or None if there is none."""
    request, settings, cluster = (
        state.requests.reinitialize,
        state.settings,
        state.cluster,
    )
    if request is None or settings is None or cluster is None or state.has_lease:
        return None
    is_forked = state.standing == "forked"
    if state.has_replaced_leader and not is_forked:
        return None
    leader = cluster.leader_member
    source = state.clone_source
    if (request.from_leader or is_forked) and leader is not None:
        source = upstream_from(leader, settings, is_leader=True)
    if source is None:
        # All members of a standby cluster may have diverged from the remote server.
        source = remote_upstream(settings)
    return source


def begin_reinitialize(
    state: Informed,
    source: Upstream,
    reason: Reason,
    *,
    force: bool = False,
    request: RequestId | None = None,
) -> RuleResult[Election]:
    """Return the decision to replace the local data with a clone of `source`."""
    upstream = desired_upstream(state) or source
    return RuleResult(
        replace(
            state,
            busy="reinitialize_member",
            following=replace(state.following, upstream=upstream),
        ),
        emitted=(
            ReinitializeMember(
                source=source,
                upstream=upstream,
                force=force,
                request=request,
                reason=reason,
            ),
        ),
        facts={"source": source},
    )


def without_stale_reinitialize(
    view: Election, now: Instant
) -> tuple[Election, tuple[IntentRefused, ...]]:
    """Reject a pending reinitialize request if it has expired or this member leads.

    Otherwise it would be executed at some later time, and delete data that the
    administrator did not mean, such as the last commits of a former leader.
    """
    request = view.requests.reinitialize
    if request is None:
        return view, ()
    if not view.has_lease and (request.until is None or now < request.until):
        return view, ()
    refused = IntentRefused(
        intent="reinitialize_member",
        reason=because("SYNC_STILL_LISTS_MEMBER")
        if _must_wait_for_sync(view)
        else because("REINITIALIZE_DISCARDED"),
        request=request.request,
    )
    requests = replace(view.requests, reinitialize=None)
    return replace(view, requests=requests, leaving=SyncStandbyStop()), (refused,)


@known_as("restart_this_member")
@logged_as("restarting PostgreSQL on request")
def restart_this_member(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Restart PostgreSQL on request."""
    request, settings = state.requests.restart, state.settings
    if request is None or state.busy is not None:
        return None
    if state.phase not in ("primary", "standby"):
        return None
    return RuleResult(
        replace(
            state,
            busy="restart_in_place",
            requests=replace(state.requests, restart=None),
        ),
        emitted=(
            RestartInPlace(
                timeout=request.timeout or settings.start_timeout,
                request=request.request,
                reason=because("RESTART_REQUESTED"),
            ),
        ),
    )


@logged_as(
    "not restarting postgres, because the comparison with the leader has not finished"
)
def reject_a_restart_during_a_long_comparison(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Reject a restart request that waits for a comparison of histories, or for its rewind.

    The comparison is repeated for as long as the upstream cannot be queried.
    """
    request = state.requests.restart
    if request is None or state.busy != "follow_leader":
        return None
    is_overdue = now >= state.following.told_at + RESTART_PATIENCE
    if state.phase in ("standby", "following") or (
        state.phase == "checking" and not is_overdue
    ):
        return None
    return RuleResult(
        replace(state, requests=replace(state.requests, restart=None)),
        emitted=(
            IntentRefused(
                intent="restart_in_place",
                reason=because("IN_PROGRESS", action="follow"),
                request=request.request,
            ),
        ),
    )


@logged_as("resuming paused WAL replay")
def let_replay_go_on(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Resume paused WAL replay, restarting the standby if necessary.

    Since PostgreSQL 14, a standby pauses replay when max_connections or a similar
    parameter on the primary exceeds its own. The restart applies the primary's values.
    Any other pause is ended after `REPLAY_PAUSE_GRACE` (REPL-29).
    """
    postgres, settings = state.postgres, state.settings
    if state.phase != "standby" or state.busy is not None:
        return None
    if not postgres.is_standby or not postgres.replay_paused:
        return None
    if postgres.server_version < REPLAY_PAUSE_MIN_VERSION:
        return None
    if now < state.following.resumed_at + RESUME_INTERVAL:
        return None
    resumed = replace(state, following=replace(state.following, resumed_at=now))
    if not postgres.replay_needs_restart:
        since = state.following.paused_since
        if since is None or now < since + REPLAY_PAUSE_GRACE:
            return None
        return RuleResult(resumed, emitted=(ResumeReplay(),))
    return RuleResult(
        replace(resumed, busy="restart_in_place"),
        emitted=(
            RestartInPlace(
                timeout=settings.start_timeout,
                request=None,
                reason=because("REPLAY_PAUSED"),
            ),
        ),
    )


@logged_as("following a different leader because the leader is now {leader}")
def follow_the_leader(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Point the standby at the correct upstream if it is configured for a different
    one.
    """
    if now < state.failed.retry_at:
        return None
    if _must_keep_upstream(state):
        return None
    desired = desired_upstream(state)
    if desired is None and not _allows_no_upstream(state):
        return None  # the next leader is not known yet
    if _is_following(state, desired):
        return None
    return RuleResult(
        replace(
            state,
            busy="follow_leader",
            following=replace(
                state.following,
                upstream=desired,
                timeline=leader_timeline(state),
                told_at=now,
            ),
        ),
        emitted=(
            FollowLeader(
                upstream=desired,
                check_divergence=state.following.was_primary
                or _needs_comparison(state),
                reason=because("LEADER_CHANGED", leader=state.leader),
            ),
        ),
        facts={"upstream": desired, "before": state.following.upstream},
    )


@known_as("look_whether_we_stream")
@logged_as("checking whether replication has started")
def look_whether_we_stream(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Poll a standby that was just given an upstream until it streams.

    An older observation proves nothing, and other members wait for this one to report
    that it streams.
    """
    postgres = state.postgres
    if state.phase != "standby" or state.busy is not None:
        return None
    if postgres.replication_state == "streaming":
        return None
    if now - state.following.told_at > STREAM_TIMEOUT + POLL_INTERVAL:
        return None
    if now - state.following.looked_at < POLL_INTERVAL:
        return None
    return RuleResult(
        replace(state, following=replace(state.following, looked_at=now)),
        emitted=(ObservePostgres(),),
    )


@logged_as(
    "comparing timeline histories with the leader, because this standby does not "
    "stream or has diverged"
)
def compare_histories_of_a_standby_that_does_not_stream(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Check for divergence if the standby does not stream, or is known to have diverged.

    The check runs soon if the leader is on another timeline, and after
    `COMPARE_AGAIN_AFTER` otherwise (RWD-02, P-ELEC-18). A running standby can reach a later
    timeline than the leader's through the archive, and then serves another server's rows.
    """
    if state.phase != "standby" or state.busy is not None:
        return None
    cluster, postgres = state.cluster, state.postgres
    if now < state.failed.retry_at:
        return None
    following = state.following
    since = max(following.told_at, following.without_stream_since or state.observed_at)
    waited = state.observed_at - since
    has_diverged = _lineage(state).verdict == "diverged"
    # An observation from before the last comparison proves nothing.
    is_urgent = has_diverged and state.observed_at > following.told_at + POLL_INTERVAL
    if waited < STREAM_TIMEOUT and not is_urgent:
        return None
    leader = cluster.leader_member
    if leader is None or leader.role != "primary" or not leader.timeline:
        return None
    is_streaming = postgres.replication_state == "streaming"
    if (is_streaming and not has_diverged) or not postgres.is_accepting:
        return None
    if state.takeover.has_promised:
        return None  # it stopped streaming deliberately, for an early takeover
    if postgres.timeline == leader.timeline and waited < COMPARE_AGAIN_AFTER:
        return None
    desired = desired_upstream(state)
    if desired is None:
        return None
    # A standby with a fixed target timeline does not follow its upstream to a later one,
    # and no standby follows it back to an earlier one.
    upstream = cluster.member(desired.member) if desired.member else None
    is_on_other_timeline = upstream is not None and (
        0 < (postgres.timeline or 0) != leader.timeline == upstream.timeline
    )
    if not (desired.is_leader or has_diverged or is_on_other_timeline):
        return None
    return RuleResult(
        *compare_histories(
            state, desired, because("LEADER_CHANGED", leader=leader.name), now
        ),
        facts={"timeline": postgres.timeline, "leader_timeline": leader.timeline},
    )


def compare_histories(
    state: Informed, upstream: Upstream, reason: Reason, now: Instant
) -> tuple[Election, tuple[FollowLeader]]:
    """Return the new state and the command to follow `upstream`, rewinding first if
    needed.
    """
    following = replace(state.following, upstream=upstream, told_at=now)
    follow = FollowLeader(upstream=upstream, check_divergence=True, reason=reason)
    return replace(state, busy="follow_leader", following=following), (follow,)


@known_as("keep_leading")
@logged_as("no action. I am ({me}), the {kind} with the lock")
def keep_leading(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Do nothing: this member is the leader and no other rule applies."""
    return RuleResult(state) if state.has_lease else None


@logged_as("no action. I am ({me}); {reason}")
def ignore_a_replaced_leader(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Log why a standby does not follow the member that the leader key names (PAUSE-03)."""
    if not state.has_replaced_leader:
        return None
    return RuleResult(state, facts={"reason": state.replaced_leader})


@known_as("keep_following")
@logged_as("no action. I am ({me}), a secondary, and following a {kind} ({leader})")
def keep_following(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Do nothing: this member is a replica and no other rule applies."""
    return RuleResult(state)


def desired_upstream(state: Informed) -> Upstream | None:
    """Return the server that this member should stream from, or None if there is none."""
    settings = state.settings
    if state.standing == "forked":
        return _leader_of_the_other_branch(state)
    if state.has_replaced_leader:
        return None
    if settings.is_standby_cluster and state.leader in (None, settings.name):
        remote = remote_upstream(settings)
        if remote is None or state.has_lease or state.leader == settings.name:
            return remote
        # All members follow the remote until one is the leader, but only one can use
        # the remote's slot (SBY-07).
        return remote.model_copy(update={"slot": None})
    if settings.tags.nostream and _needs_comparison(state):
        return leader_to_compare_with(state.cluster, settings)
    return upstream_to_follow(state.cluster, settings)


def _leader_of_the_other_branch(state: Informed) -> Upstream | None:
    """Return the leader with which a forked member compares its WAL, or None if that is pointless.

    The fork ends if the member has nothing that the leader lacks. It is never rewound.
    """
    leader, memory = state.cluster.leader_member, state.dcs_memory
    if leader is None or leader.role != "primary" or state.has_lease:
        return None
    if memory.is_disputed or memory.has_other_wal or _lineage(state).is_contradicted:
        return None
    return leader_to_compare_with(state.cluster, state.settings)


def _lineage(state: Informed) -> Lineage:
    # The history of a standby cluster predates replication from the remote cluster.
    cluster = None if state.is_standby_cluster else state.cluster
    return local_lineage(state.postgres, cluster)


def _needs_comparison(state: Informed) -> bool:
    """Return True if the local WAL must be compared with that of the next upstream.

    A member that streams is compared whenever streaming fails. For one tagged `nostream`, a lack
    of evidence must suffice, once the leader has had time to write the `history` key.
    """
    if state.standing == "forked":
        return True
    lineage = _lineage(state)
    if lineage.verdict != "unverified":
        return lineage.is_contradicted
    leader = state.cluster.leader_member
    is_settled = leader is not None and leader.checkpoint_after_promote is not False
    return is_settled and state.settings.tags.nostream


def _must_keep_upstream(state: Informed) -> bool:
    """Return True if this member's upstream must not be changed now.

    The leader has no upstream. The leader of a standby cluster does follow the remote
    server, except that its upstream is left alone during bootstrap and lease
    acquisition.
    """
    if state.settings.is_standby_cluster:
        return state.creation.initialize != "no" or state.lease.asking == "acquire"
    return state.has_lease


def _allows_no_upstream(state: Informed) -> bool:
    """Return True if the settings allow no upstream, so that WAL comes only from the
    archive.
    """
    if state.settings.tags.nostream or state.standing == "forked":
        return True
    is_leader = state.leader == state.settings.name
    return is_leader and state.settings.is_standby_cluster


def _is_following(state: Informed, desired: Upstream | None) -> bool:
    if state.standing == "forked" and desired is not None:
        return state.busy is not None and state.following.upstream == desired
    if state.following.upstream == desired:
        return not _has_different_upstream(state, desired)
    status = state.postgres
    return (
        state.following.upstream is None
        and _is_configured_for(status, desired)
        and not state.following.was_primary
    )


def _has_different_upstream(state: Informed, desired: Upstream | None) -> bool:
    """Return True if the standby reports another upstream, or none, well after being
    given one.

    An administrator may have edited its files, or a restart that was already in
    progress may have restored the earlier settings.
    """
    status = state.postgres
    if not status.is_accepting or not status.is_standby:
        return False
    if state.observed_at < state.following.told_at + STREAM_TIMEOUT:
        return False
    reports_upstream = (
        status.server_version >= REPORTS_UPSTREAM_MIN_VERSION
        or status.receiver is not None
    )
    if not reports_upstream or state.takeover.has_promised:
        return False
    return not _is_configured_for(status, desired)


def _is_configured_for(status: PostgresStatus, desired: Upstream | None) -> bool:
    if desired is None:
        return status.primary_conninfo_host is None
    return (status.primary_conninfo_host, status.primary_conninfo_port) == (
        desired.host.replace("[", "").replace("]", ""),
        desired.port,
    )


REPORTS_UPSTREAM_MIN_VERSION = 120000
"""First PostgreSQL version that reports its configured upstream even when not
streaming.
"""


def _leader_changed_while_following(state: Informed) -> bool:
    if state.busy != "follow_leader":
        return False
    if state.phase not in ("following", "checking"):
        return False
    desired = desired_upstream(state)
    return desired is not None and desired != state.following.upstream


def leader_timeline(state: Informed) -> int:
    """Return the leader's timeline, or 0 if there is no leader or it reports none."""
    leader = state.cluster.leader_member
    return leader.timeline or 0 if leader else 0
