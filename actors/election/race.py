"""Rules of the election (the "race") that chooses a new leader after the old one is
lost.

When the leader is suspected to be down, the members query each other in advance, but
they act only once the leader key is gone. The member that considers itself the best
candidate requests the lease at once. The others wait according to their rank, which
avoids a burst of requests. The DCS grants the lease to only one of them.
"""

from regnal.actors.election.actions import acquire_lease, probe_members, release_lease
from regnal.actors.election.ranking import (
    has_enough_votes,
    is_election_open,
    may_enter_election,
    own_candidate,
    ranked_candidates,
    reason_for_missing_votes,
)
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, known_as, logged_as
from regnal.actors.shared.candidates import (
    EQUAL_WAL_VERDICTS,
    ElectionCandidate,
    running_primary,
)
from regnal.messages.base import Instant, Seconds
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.postgres import ObservePostgres
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason, because

DELAY_PER_RANK = 0.5
"""Seconds that this member waits, per better-ranked candidate, before it requests the
lease.
"""

MAX_OBSERVATION_AGE = 1.0
"""Seconds for which an observation of the local server is recent enough for an
election.
"""

REEVALUATION_INTERVAL = 2.0
"""Seconds after which a member that must not become the leader reevaluates."""

_REASONS_OF_A_GRANT = ("FAILSAFE_GRANT", "PRIMARY_STILL_RUNS")
"""The verdict concludes from these whether a primary continues in failsafe mode."""


@logged_as("querying the other members, because the leader may have failed")
def probe_the_members_on_suspicion(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Query the other members' status if the leader is gone or suspected to be down.

    A suspicion alone never leads to a lease request.
    """
    if state.race.suspicious_since is None and state.leader is not None:
        return None
    if state.race.probing or state.peers_are_fresh(now):
        return None
    if not state.is_standby or state.lease.asking:
        return None
    if not state.cluster.is_initialized:
        return None
    if _is_leader_switching_over(state):
        return None
    facts = {"leader": state.leader, "suspicious_since": state.race.suspicious_since}
    if now < state.observed_at + MAX_OBSERVATION_AGE:
        return probe_members(state, facts)
    race = replace(state.race, looked_for_at=now)
    return probe_members(replace(state, race=race), facts).followed_by(
        ObservePostgres()
    )


def _is_leader_switching_over(state: Informed) -> bool:
    """Return True if a Regnal leader is stopping replication for a requested
    switchover.

    It will hand the lease to a successor, which status queries would only delay.
    """
    cluster = state.cluster
    request = cluster.failover
    leader = cluster.leader_member
    if request is None or request.scheduled_at is not None or leader is None:
        return False
    return leader.runs_regnal and leader.name in (request.leader, request.candidate)


@known_as("wait_for_the_answers")
@logged_as("waiting for the other members to report their status")
def wait_for_the_answers(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Wait for fresh status responses from the other members before deciding the
    election.
    """
    if (
        not may_enter_election(state, now)
        or not state.race.probing
        or state.peers_are_fresh(now)
    ):
        return None
    return RuleResult(state)


@known_as("stay_out_of_the_race")
@logged_as("not trying to take the leader lock because {reason}")
def stay_out_of_the_race(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Stay out of the election, and publish why, if this member's tags forbid
    promotion.
    """
    settings = state.settings
    if not is_election_open(state, now) or settings.tags.may_lead:
        return None
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return None
    own = ElectionCandidate(
        member=state.member,
        verdict=because("CANDIDATE_NOFAILOVER", member=state.member),
        position=state.position,
        timeline=state.postgres.timeline,
        priority=settings.tags.failover_priority,
    )
    return stay_out(state, now + REEVALUATION_INTERVAL, own.verdict, (own,))


@known_as("stay_out_of_a_race_that_we_must_not_win")
@logged_as("not trying to take the leader lock because {reason}")
def stay_out_of_a_race_that_we_must_not_win(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stay out of the election if this member is ineligible or lacks a quorum of votes."""
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(state)
    best = candidates[0]
    if (
        best.member == state.member
        and best.may_lead
        and not has_enough_votes(state, now)
    ):
        best = replace(best, verdict=reason_for_missing_votes(state, now))
        candidates = (best, *candidates[1:])
    own = own_candidate(candidates, state)
    if own is None or own.may_lead or own.verdict.code == "CANDIDATE_NOT_ASKED_FOR":
        return None
    reason = _with_deleted_key(state, own.verdict)
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"reason": reason})
    return stay_out(state, now + _rank_delay(candidates, state), reason, candidates)


def _with_deleted_key(state: Informed, verdict: Reason) -> Reason:
    """Return the verdict, or name the members of a deleted `sync` key if it rests on that key."""
    deleted = state.dcs_memory.deleted_sync
    if deleted is None or verdict.code not in (
        "CANDIDATE_NOT_SYNCHRONOUS",
        "TOO_FEW_VOTERS",
    ):
        return verdict
    others = sorted({str(deleted.leader), *deleted.standbys} - {state.member})
    return because("SYNC_KEY_DELETED", member=state.member, members=", ".join(others))


def stay_out(
    state: Informed,
    until: Instant,
    reason: Reason,
    candidates: tuple[ElectionCandidate, ...],
) -> RuleResult[Election]:
    """Stay out of the election until `until`.

    The reason is published once for `regnalctl list`, and logged in every `loop_wait`
    cycle.
    """
    is_published = state.race.unfit is not None and state.race.unfit.code == reason.code
    return RuleResult(
        replace(state, race=replace(state.race, may_try_at=until, unfit=reason)),
        emitted=() if is_published else (CandidacyJudged(reason=reason),),
        facts={
            "reason": reason,
            "leader_gone_at": state.race.leader_gone_at,
            "candidates": candidates,
        },
    )


def _rank_delay(candidates: tuple[ElectionCandidate, ...], state: Election) -> Seconds:
    """Return how long this member waits for better candidates, in proportion to its
    rank.
    """
    rank = [candidate.member for candidate in candidates].index(state.member)
    return max(DELAY_PER_RANK * rank, DELAY_PER_RANK)


@logged_as("not trying to take the leader lock because {reason}")
def stand_back_for_a_running_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stay out of the election while another member still runs as a primary.

    That member must reacquire the lease or stop before any promotion. After a pause, it
    can be running without its daemon (P-ELEC-06).
    """
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    primary = running_primary(state.race.peers, state.member)
    if primary is None or _leads_under_another_dcs(state, primary):
        return None
    code = "PRIMARY_STILL_RUNS" if primary.answered else "PRIMARY_WITHOUT_DAEMON"
    reason = because(code, member=primary.name)
    facts = {"reason": reason}
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts=facts)
    race = replace(state.race, may_try_at=now + REEVALUATION_INTERVAL)
    # A primary that has just lost its lease usually stops before the reevaluation.
    if state.race.may_try_at is None or race.unfit == reason:
        return RuleResult(replace(state, race=race), facts=facts)
    return RuleResult(
        replace(state, race=replace(race, unfit=reason)),
        emitted=(CandidacyJudged(reason=reason),),
        facts=facts,
    )


def _leads_under_another_dcs(state: Informed, primary: PeerStatus) -> bool:
    """Return True if a manual failover may ignore `primary`, because this member is a copy.

    A daemon that keeps its primary running for longer than a lease, without a key in this DCS, has
    its lease elsewhere.
    """
    gone_at = state.race.leader_gone_at
    if not state.is_forced_candidate or not primary.answered or gone_at is None:
        return False
    is_absent = state.cluster.member(primary.name) is None
    return is_absent and state.race.peers_at >= gone_at + state.leader_lease


@known_as("acquire_as_the_best_candidate")
@logged_as("trying to take the leader lock as the best candidate")
def acquire_as_the_best_candidate(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Acquire the free lease if this member is the best candidate."""
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(state)
    if candidates[0].member != state.member or not candidates[0].may_lead:
        return None
    if not has_enough_votes(state, now):
        return None
    return _acquire_as_elected(state, now, candidates)


@known_as("acquire_as_the_next_candidate")
@logged_as(
    "trying to acquire the lease, because no preferred candidate acquired it in time"
)
def acquire_as_the_next_candidate(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Acquire the free lease if the preferred candidates did not do so in time.

    Only a member with as much WAL as the best candidate may do this. The better
    candidate is reachable, so promoting a member that is behind would cause avoidable
    data loss.
    """
    if (
        not may_enter_election(state, now)
        or state.race.may_try_at is None
        or now < state.race.may_try_at
    ):
        return None
    if not state.peers_are_fresh(now):
        return None
    own = own_candidate(ranked_candidates(state), state)
    if own is None or own.verdict.code not in EQUAL_WAL_VERDICTS:
        return None
    if not has_enough_votes(state, now):
        return None
    return _acquire_as_elected(state, now, ranked_candidates(state))


def _acquire_as_elected(
    state: Informed, now: Instant, candidates: tuple[ElectionCandidate, ...]
) -> RuleResult[Election]:
    elected = replace(
        state,
        race=replace(state.race, may_try_at=None),
        promotion=replace(state.promotion, is_elected=True),
    )
    facts = {"leader_gone_at": state.race.leader_gone_at, "candidates": candidates}
    return acquire_lease(elected, now, facts)


@known_as("leave_the_race_to_a_better_one")
@logged_as("not trying to take the leader lock yet because {reason}")
def leave_the_race_to_a_better_one(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Wait for a better candidate to acquire the lease."""
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(state)
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        own = own_candidate(candidates, state)
        return RuleResult(state, facts={"reason": own.verdict if own else None})
    until = now + _rank_delay(candidates, state)
    return RuleResult(
        replace(state, race=replace(state.race, may_try_at=until)),
        facts={"leader_gone_at": state.race.leader_gone_at, "candidates": candidates},
    )


@logged_as("leaving the leader lock alone because a primary may run in failsafe mode")
def leave_the_lease_to_a_primary_without_a_store(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Leave the lease alone while a primary may be running in failsafe mode.

    That primary's lease has expired, and it continues because this member consented. A
    lease that was requested before the consent is released (P-FSAFE-06).
    """
    if not state.has_failsafe_grant(now) or state.lease.asking:
        return None
    if not state.is_standby:
        return None
    facts = {
        "promised_until": state.failsafe_grant_ends_at,
        "known": state.failsafe.promise_is_known,
    }
    if not state.has_lease:
        if state.leader is not None or not state.peers_are_fresh(now):
            return None
        reason = because("FAILSAFE_GRANT", member=state.member)
        primary = running_primary(state.race.peers, state.member)
        if primary is not None and primary.answered:
            reason = because("PRIMARY_STILL_RUNS", member=primary.name)
        unfit = state.race.unfit
        if unfit == reason or (unfit and unfit.code not in _REASONS_OF_A_GRANT):
            return RuleResult(state, facts=facts)
        return RuleResult(
            replace(state, race=replace(state.race, unfit=reason)),
            emitted=(CandidacyJudged(reason=reason),),
            facts=facts,
        )
    return release_lease(state, now, facts)
