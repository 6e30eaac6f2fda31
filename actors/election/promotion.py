"""Rules for a standby that holds the lease: the checks before promotion, and the
promotion.
"""

from collections.abc import Mapping

from regnal.actors.election.actions import poll_postgres, release_lease, write_claim
from regnal.actors.election.pause import is_about_to_promote_in_pause
from regnal.actors.election.ranking import has_acknowledged_commits, votes_needed
from regnal.actors.election.state import (
    POLL_INTERVAL,
    PROMOTION_RESERVE,
    Election,
    Informed,
)
from regnal.actors.election.substates import AwaitedRecord, RaceState
from regnal.actors.election.switchover import clear_failover_command
from regnal.actors.election.term_records import standby_claim
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.step import Fact
from regnal.messages.base import LSN, Instant
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.operations import BecomePrimary
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because

LAST_RECORD_POLL_INTERVAL = 0.02
"""Seconds between polls of the local LSN while the former leader's last WAL arrives."""

LAST_RECORD_TIMEOUT = 0.5
"""Seconds without new WAL after which no more is expected from the former leader.

A host that loses power, or is cut off in one direction, does not close its connections.
WAL receivers then appear to stream from it until wal_receiver_timeout (60 s).
"""

HANDOVER_STREAM_TIMEOUT = 5.0
"""The same for an open stream after a handover. The former leader was running a moment
ago, so a busy disk or network is the likely cause, and giving up fails the switchover.
"""

YIELDED_REASON = because("GAVE_WAY")


@logged_as("releasing the lease, because the sync key excludes this member")
def leave_a_lease_that_sync_does_not_allow(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease instead of promoting if the current `sync` key excludes this
    member.

    The election used an outdated key. Other members have been the leader or synchronous
    since, and may have commits that this one lacks (SYNC-15). Alternatively, the member
    that handed the lease over has taken it back (TAKE-14). A lease that comes with neither
    votes nor the former leader's final LSN is released too. A delayed DCS write can cause
    that, by acquiring the key or by overwriting `status`.
    """
    settings = state.settings
    if not settings.is_synchronous:
        return None
    if not _is_promotion_due(state, now) or _sync_allows_promotion(state, now):
        return None
    return release_lease(state, now, {"sync": state.cluster.sync})


def _sync_allows_promotion(state: Informed, now: Instant) -> bool:
    if state.is_forced_candidate:
        return True
    if state.promotion.is_elected:
        return has_acknowledged_commits(state, now)
    if _was_handed_over(state):
        # During a pause, the lease is not taken back, and no election would follow.
        return state.paused or not state.is_excluded_by_sync
    return state.promotion.sync_is_claimed or not votes_needed(state)


def _is_promotion_due(state: Informed, now: Instant) -> bool:
    return is_about_to_promote(state, now) or is_about_to_promote_in_pause(state, now)


@logged_as("waiting for the choice of synchronous standbys before the promotion")
def wait_for_the_first_standbys(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the promotion briefly until the first synchronous standbys are chosen.

    Unless the claim of `sync` names them, no member could replace this one if it failed
    directly after its promotion (TAKE-13).
    """
    deadline = state.promotion.first_standbys_by
    if deadline is None or now >= deadline or not is_about_to_promote(state, now):
        return None
    return RuleResult(state)


@logged_as("waiting for PostgreSQL to respond before the promotion")
def wait_for_postgres_before_the_claim(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Poll PostgreSQL before the claim of `sync` if the choice of first standbys timed out.

    The server may hang. After the claim, the former leader could not take the lease back,
    and no other member would be eligible (TAKE-14). A failed poll prevents the promotion.
    """
    timed_out_at = state.promotion.first_standbys_by
    if timed_out_at is None or not is_about_to_promote(state, now):
        return None
    if state.race.pending_claim or state.promotion.sync_is_claimed:
        return None
    if state.observed_at >= timed_out_at:
        return None
    if now >= timed_out_at + state.settings.retry_timeout:
        return None
    return poll_postgres(state, now + POLL_INTERVAL)


@logged_as("recording this member as the leader in the sync key before the promotion")
def claim_the_sync_key(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Before a promotion, begin a term. In synchronous mode, write this member into `sync` as
    the leader.

    The key must stop listing other members as eligible before this one accepts writes
    that they do not have (SYNC-02).
    """
    if not _is_promotion_due(state, now):
        return None
    if _is_claim_confirmed(state, now):
        return None
    if state.race.pending_claim or state.standing == "rolled_back":
        return RuleResult(state)
    first = state.promotion.first_standbys
    if first is not None:
        # More of the former leader's WAL may have arrived since they were chosen.
        first = first.model_copy(update={"lsn": max(first.lsn, state.position)})
    claim = standby_claim(state, now, first)
    return write_claim(state, claim, {"sync": state.cluster.sync})


@known_as("wait_for_the_last_record")
@logged_as("waiting for the former leader's last WAL before the promotion")
def wait_for_the_last_record(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the promotion while the former leader's last WAL records are still
    arriving.

    Promoting now would discard them. On a busy host, the timeout can elapse before the
    report of the WAL that has arrived is processed. The wait therefore ends only with a
    later observation, or after `retry_timeout` without one.
    """
    if not _is_promotion_due(state, now):
        return None
    target_lsn = state.cluster.status.optime if state.cluster.status else 0
    if state.position >= target_lsn:
        return None
    streams = state.postgres.replication_state == "streaming"
    if not streams and not _was_handed_over(state):
        return None
    is_expected = streams and _was_handed_over(state)
    timeout = HANDOVER_STREAM_TIMEOUT if is_expected else LAST_RECORD_TIMEOUT
    awaited = state.promotion.awaited
    if awaited is None or (awaited.wanted, awaited.position) != (
        target_lsn,
        state.position,
    ):
        awaited = AwaitedRecord(wanted=target_lsn, position=state.position, since=now)
    if state.observed_at >= awaited.since + timeout:
        return None
    if now >= awaited.since + state.settings.retry_timeout:
        return None
    facts = {"wanted": target_lsn, "position": state.position}
    waiting = replace(state, promotion=replace(state.promotion, awaited=awaited))
    return poll_postgres(waiting, now + LAST_RECORD_POLL_INTERVAL, facts)


@logged_as(
    "releasing the lease, because this member is not known to have all of the former "
    "leader's WAL"
)
def leave_a_lease_without_the_last_record(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a handed-over lease if this member did not receive all of the old
    leader's WAL.

    The switchover has then failed. An election follows, which may wait for the old
    leader to return (SYNC-20). No election follows during a pause, so the lease is then
    released only in synchronous mode, where no acknowledged commit may be lost.
    """
    is_due = is_about_to_promote(state, now) or (
        state.is_synchronous and is_about_to_promote_in_pause(state, now)
    )
    if not is_due or not _was_handed_over(state):
        return None
    status, request = state.cluster.status, state.cluster.failover
    if status is None or state.position >= status.optime:
        return None
    facts = {
        "left_by": status.left_by,
        "wanted": status.optime,
        "position": state.position,
    }
    released = release_lease(state, now, facts)
    return (
        released
        if request is None
        else _after_clearing_the_request(state, now, released)
    )


@logged_as("removed leader lock because the WAL volume has no space for a promotion")
def leave_a_lease_without_space_for_the_promotion(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """In synchronous mode, release the lease if the promotion would fail for lack of space.

    After the claim of `sync`, no other member could be elected until space was freed. The
    candidate of a manual failover tries regardless.
    """
    if not state.is_synchronous or not is_about_to_promote(state, now):
        return None
    if not state.postgres.lacks_promotion_space or state.is_forced_candidate:
        return None
    if state.race.pending_claim or state.promotion.sync_is_claimed:
        return None
    if state.lease.asking:
        return RuleResult(state)
    facts = {"full_disk": state.postgres.full_disk}
    return release_and_yield(state, now, facts)


def _was_handed_over(state: Informed) -> bool:
    """Return True if a cleanly stopped leader chose this member, without an election.

    Return False for the candidate of a manual failover, which is promoted even if it
    lacks WAL.
    """
    status = state.cluster.status
    if status is None or status.left_by is None or state.promotion.is_elected:
        return False
    return not state.is_forced_candidate


@logged_as("promoted self to leader by acquiring session lock")
def promote_with_the_lease(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Promote the standby once it holds the lease with time to spare and fencing is
    armed.

    Its claim must also be confirmed (invariants 2 and 3).
    """
    if not is_about_to_promote(state, now) or state.fencing.answer != "stands":
        return None
    if not _is_claim_confirmed(state, now):
        return None
    race = replace(state.race, awaits_since=None)
    return RuleResult(
        replace(state, busy="become_primary", race=race),
        emitted=(
            BecomePrimary(
                not_after=state.step_down_at,
                above=state.last_undone_timeline,
                reason=because("LEADER_CHANGED", leader=state.member),
            ),
        ),
        facts={
            "lease_left": state.lease_remaining(now),
            "position": state.position,
            "timeline": state.postgres.timeline,
        },
    )


@logged_as(
    "treating the promotion as complete, because PostgreSQL was a primary when it exited"
)
def take_a_promotion_for_done(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Treat an unconfirmed promotion as complete if PostgreSQL was a primary when it
    exited.

    The server has started a new timeline. Another member would reuse that number, and
    the two timelines could not be told apart. The server is therefore restarted like a
    crashed primary (ELEC-11).
    """
    if (
        not state.has_lease
        or state.failed.intent != "become_primary"
        or state.lease.asking
    ):
        return None
    if state.phase != "stopped" or state.control is None or state.control.was_standby:
        return None
    return RuleResult(
        replace(
            state,
            failed=replace(state.failed, intent=None),
            following=replace(state.following, was_primary=True),
        ),
        emitted=(ObservePostgres(),),
        facts={"reason": state.failed.reason, "control": state.control},
    )


@logged_as("releasing the lease, because the promotion failed")
def release_after_a_failed_promotion(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release the lease after a failed promotion (CB-08, ELEC-14)."""
    if (
        not state.has_lease
        or state.failed.intent != "become_primary"
        or state.lease.asking
    ):
        return None
    if state.phase == "primary":
        return None
    failed = replace(state.failed, intent=None, retry_at=now + state.settings.loop_wait)
    facts = {"reason": state.failed.reason}
    return release_and_yield(replace(state, failed=failed), now, facts)


def release_and_yield(
    state: Informed,
    now: Instant,
    facts: Mapping[str, Fact],
    last_lsn: LSN | None = None,
) -> RuleResult[Election]:
    """Release the lease, and back off so that another member can become the leader.

    A request that names this member as the candidate is cleared, because it would keep the
    other members out.
    """
    request = state.cluster.failover
    names_this_member = request is not None and request.candidate == state.member
    released = release_lease(
        replace(state, race=yield_leadership(state, now)),
        now,
        {**facts, "request": request if names_this_member else None},
        last_lsn=last_lsn,
    ).preceded_by(CandidacyJudged(reason=YIELDED_REASON))
    return (
        _after_clearing_the_request(state, now, released)
        if names_this_member
        else released
    )


def _after_clearing_the_request(
    state: Informed, now: Instant, result: RuleResult[Election]
) -> RuleResult[Election]:
    requests = replace(result.state.requests, clearing_failover=True)
    clearing = replace(result, state=replace(result.state, requests=requests))
    return clearing.preceded_by(clear_failover_command(state, now))


def yield_leadership(state: Informed, now: Instant) -> RaceState:
    """Return the election state of a member that yields leadership for `loop_wait`.

    The other members then do not wait for it, even if it has WAL that they lack.
    """
    until = now + state.settings.loop_wait
    return replace(state.race, stand_back_until=until, unfit=YIELDED_REASON)


def is_about_to_promote(state: Informed, now: Instant) -> bool:
    """Return True if PostgreSQL is a promotable standby and enough of the lease remains
    for a promotion.
    """
    if state.is_standby_cluster or state.paused:
        return False
    if state.is_barred or state.lease.given_up:
        return False
    if (
        not state.is_standby
        or state.lease.handed_to is not None
        or state.lease.asking in ("release", "hand_over")
    ):
        return False
    if state.failed.intent == "become_primary" or state.leader not in (
        None,
        state.member,
    ):
        return False
    return state.lease_remaining(now) >= state.margin + PROMOTION_RESERVE


def _is_claim_confirmed(state: Informed, now: Instant) -> bool:
    """Return True if the DCS has accepted a claim for this promotion."""
    term = state.claim.term
    if state.keeps_terms:
        if term is None or not state.has_claimed(now):
            return False
        if term.timeline <= state.own_timeline:
            return False  # this member has been a primary in that term
    return not state.is_synchronous or _is_sync_claim_confirmed(state)


def _is_sync_claim_confirmed(state: Informed) -> bool:
    """Return True if this member's claim of `sync` is confirmed, so no other is
    eligible.

    A key that this member wrote in an earlier term is not sufficient. It may list
    standbys, and the first commits after the promotion would not wait for them.
    """
    sync = state.cluster.sync
    if sync is None or not state.promotion.sync_is_claimed:
        return False
    if sync.leader != state.member or sync.standbys:
        return False
    written, chosen = sync.first_standbys, state.promotion.first_standbys
    if written is None or chosen is None:
        return written == chosen
    as_chosen = written.model_copy(update={"lsn": chosen.lsn})
    return as_chosen == chosen and written.lsn >= chosen.lsn
