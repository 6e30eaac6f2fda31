"""Replace a crashed primary if that is faster than its recovery (`Settings.may_skip_recovery`).

The lease is released only after PostgreSQL has stopped, and an ordinary election follows, as with
a `primary_start_timeout` of 0. The crashed primary is then rewound, although its disk is healthy.
It therefore recovers in place unless everything shows that a failover costs next to nothing.
"""

from regnal.actors.election.actions import demote, probe_members
from regnal.actors.election.dcs_refresh import read_dcs_since
from regnal.actors.election.promotion import release_and_yield
from regnal.actors.election.startup import may_restart_primary
from regnal.actors.election.state import Election, Informed
from regnal.actors.election.substates import PrimaryFailure
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.early_takeover import MAX_ABANDONED_WAL
from regnal.actors.shared.failover_forecast import (
    UNCONFIRMED_COMMIT_LEVELS,
    would_block_commits,
)
from regnal.messages.base import Bytes, Instant, Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import replace
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import Reason, because
from regnal.messages.takeover import RecoverySkipped

FAILOVER_TIME: Seconds = 1.0
"""The usual duration of a failover. Recovery gets as long."""

MAX_RECOVERY_WAL: Bytes = 32 << 20
"""The WAL that a restart can be expected to replay and to checkpoint in that time."""


MIN_INTERVAL: Seconds = 300.0
"""Minimum time between two such failovers. A job that crashes one primary crashes the next too."""

EVIDENCE_TIMEOUT: Seconds = 0.5
"""Time for which a restart waits for the positions of the standbys and the end of the local WAL."""


def track_failure(before: Election, state: Election, now: Instant) -> Election:
    """Update `Election.failure` after a message about PostgreSQL."""
    failure = state.failure
    if _is_serving(before) and not _is_serving(state) and state.busy is None:
        failure = _build_failure(before, now)
    if failure is None:
        return state
    control = state.control if state.phase == "stopped" else None
    if (
        _is_serving(state)
        or not state.has_lease
        or state.paused
        or (control and not control.was_crashed_primary)
    ):
        return replace(state, failure=None)
    if failure.crashed_at is None and (control or _is_recovering(state)):
        failure = replace(failure, crashed_at=now)
    return replace(state, failure=failure)


def recovery_deadline(state: Election) -> Instant | None:
    since = state.failure.crashed_at if state.failure else None
    return None if since is None else since + FAILOVER_TIME


@logged_as(
    "stopping the crashed primary, because a failover is faster than its recovery"
)
def stop_a_slow_recovery(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Abort the recovery after a crash of the postmaster or of a backend."""
    if state.failure is None or not _is_recovering(state) or state.stepping_down:
        return None
    reason = _reason_to_fail_over(state, now)
    if reason is None or state.failure.crashed_at is None:
        return None
    if not _is_wal_replicated(state):
        return _probe(state)
    # Without the DCS, no standby could replace this primary.
    reading = read_dcs_since(state, state.failure.crashed_at, now)
    return reading or _announce(demote(state, "immediate", reason), reason)


@logged_as("releasing the lease, because a failover is faster than crash recovery")
def release_the_lease_instead_of_recovering(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Let a synchronous standby replace the crashed primary."""
    if state.failure is None or not may_restart_primary(state, now):
        return None
    reason = _reason_to_fail_over(state, now)
    if reason is None or not (state.reading.is_answered or state.failure.is_announced):
        return None
    if not state.failure.is_announced and not _is_wal_replicated(state):
        return _wait_for_evidence(state, now)
    # Unacknowledged WAL must not disqualify the standbys (`maximum_lag_on_failover`).
    last_lsn = state.failure.confirmed_lsn
    return _announce(
        release_and_yield(state, now, {"reason": reason}, last_lsn), reason
    )


def _is_wal_replicated(state: Informed) -> bool:
    """Return True if a successor has reported, since the crash, nearly all WAL on this disk."""
    if not _has_probed(state) or state.postgres.end_is_unknown:
        return False
    names = {one.name for one in state.candidates if _could_commit(one, state)}
    return state.postgres.disk_lsn is not None and any(
        state.postgres.disk_lsn - peer.position <= MAX_ABANDONED_WAL
        for peer in state.race.peers
        if peer.name in names and peer.position is not None
    )


def _has_probed(state: Informed) -> bool:
    crashed_at = state.failure.crashed_at if state.failure else None
    return crashed_at is not None and state.race.peers_at >= crashed_at


def _probe(state: Informed) -> RuleResult[Election] | None:
    if state.race.probing or _has_probed(state):
        return None
    return probe_members(state).followed_by(ObservePostgres())


def _wait_for_evidence(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Delay a long recovery briefly. If it starts, `stop_a_slow_recovery` can still abort it."""
    assert state.failure is not None
    assert state.failure.crashed_at is not None
    until = state.failure.crashed_at + EVIDENCE_TIMEOUT
    if now >= until or (_has_probed(state) and not state.postgres.end_is_unknown):
        return None
    return _probe(state) or RuleResult(
        replace(state, race=replace(state.race, poll_at=until))
    )


def _is_serving(state: Election) -> bool:
    return (
        state.phase == "primary"
        and state.postgres is not None
        and state.postgres.is_accepting
    )


def _is_recovering(state: Election) -> bool:
    if state.phase != "primary":
        return state.busy == "start_as_primary"
    return (
        state.busy is None
        and state.postgres is not None
        and state.postgres.process == "starting"
    )


def _build_failure(state: Election, now: Instant) -> PrimaryFailure | None:
    """Return None unless `sync` reports the standbys as ready, and commits wait for them."""
    settings, sync = state.settings, state.cluster.sync if state.cluster else None
    if settings is None or not settings.may_skip_recovery or state.postgres is None:
        return None
    if sync is None or sync.leader != state.member or sync.takeover_after is None:
        return None
    if settings.synchronous_commit in UNCONFIRMED_COMMIT_LEVELS:
        return None
    skipped_at = state.recovery_skipped_at
    is_repeated = skipped_at is not None and now < skipped_at + MIN_INTERVAL
    if is_repeated or state.postgres.allows_local_commits:
        return None
    confirmed = [
        one.flush_lsn
        for one in state.postgres.senders
        if one.flush_lsn and one.sync_state in ("sync", "quorum")
    ]
    return PrimaryFailure(min(confirmed)) if confirmed else None


def _reason_to_fail_over(state: Informed, now: Instant) -> Reason | None:
    deadline = recovery_deadline(state)
    if deadline is None or not state.lease_is_safe(now):
        return None
    if state.store_lost_at is not None or not any(
        _could_commit(one, state) for one in state.candidates
    ):
        return None
    others = (one for one in state.cluster.members if one.name != state.member)
    if not all(one.is_running for one in others):
        return None  # it is being rewound or cloned, or is not yet a second copy
    if state.phase == "stopped" and state.control is not None:
        end = max(state.last_lsn or 0, *(one.position for one in state.candidates))
        if (wal := end - state.control.redo_lsn) > MAX_RECOVERY_WAL:
            return because("RECOVERY_LONG", megabytes=wal >> 20)
    if now < deadline:
        return None
    return because("RECOVERY_OVERDUE", seconds=now - deadline + FAILOVER_TIME)


def _could_commit(successor: MemberView, state: Election) -> bool:
    """Return True if the member may lead now, and its commits would not wait for this one."""
    assert state.settings is not None
    assert state.cluster is not None
    if successor.no_failover or successor.is_impaired:
        return False
    others = {one.name for one in state.cluster.members} - {state.member}
    return not would_block_commits(
        successor.name, others, state.cluster, state.settings
    )


def _announce(result: RuleResult[Election], reason: Reason) -> RuleResult[Election]:
    failure = result.state.failure
    assert failure is not None
    if failure.is_announced:
        return result
    state = replace(result.state, failure=replace(failure, is_announced=True))
    return replace(result, state=state).preceded_by(RecoverySkipped(reason=reason))
