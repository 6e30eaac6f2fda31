"""Rules of the race: the leader is gone, who leads next.

Suspicion makes the members look early; only the missing key makes them act.
The best candidate, by its own view, asks for the lease at once, the others later
the worse they are placed: the store picks one, and there is no stampede.
"""

from regnal.actors.election.lease import ask_for_the_lease, give_the_lease_back
from regnal.actors.election.probe import probe_all
from regnal.actors.election.ranking import (
    has_the_votes,
    may_race,
    own_place,
    race_is_on,
    ranked_candidates,
)
from regnal.actors.election.state import Election
from regnal.actors.known.candidates import (
    AS_GOOD,
    Candidate,
    running_primary,
)
from regnal.actors.rule_list import Conclusion, known_as, logged_as
from regnal.messages.base import Instant, Seconds
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import Reason, because

DELAY_PER_RANK = 0.5
"""Seconds that each better candidate is given before we try ourselves."""

SEEN_FRESH_FOR = 1.0
"""Seconds after a look at our own server in which a race needs no other."""

STAND_BACK_FOR = 2.0
"""Seconds until a member that must not lead looks again."""


def probe_the_members_on_suspicion(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """The leader may be gone: see in advance where everybody stands.  Nothing is
    acquired on suspicion."""
    if view.race.suspicious_since is None and view.leader is not None:
        return None
    if view.race.probing or view.peers_are_fresh(now) or view.has_lease:
        return None
    if not view.is_standby or view.cluster is None or view.lease.asking:
        return None
    if not view.cluster.is_initialized or view.paused or view.shutdown.asked:
        return None
    if _leader_makes_way(view):
        return None
    targets, race = probe_all(view), replace(view.race, probing=True)
    if now < view.observed_at + SEEN_FRESH_FOR:
        looks: tuple[ObservePostgres, ...] = ()
    else:
        looks, race = (ObservePostgres(),), replace(race, looked_for_at=now)
    return Conclusion(
        replace(view, race=race),
        said=(targets, *looks),
        facts={"leader": view.leader, "suspicious_since": view.race.suspicious_since},
    )


def _leader_makes_way(view: Election) -> bool:
    """Whether it was asked to, and so ends our stream on purpose.  One of ours hands the
    lease to a successor, whom our questions would only hold up."""
    cluster = view.cluster
    request = cluster.failover if cluster else None
    leader = cluster.leader_member if cluster else None
    if request is None or request.scheduled_at is not None or leader is None:
        return False
    return leader.runs_regnal and leader.name in (request.leader, request.candidate)


@known_as("wait_for_the_answers")
def wait_for_the_answers(view: Election, now: Instant) -> Conclusion[Election] | None:
    """The race is decided on fresh answers only."""
    if not may_race(view, now) or not view.race.probing or view.peers_are_fresh(now):
        return None
    return Conclusion(view)


@known_as("stay_out_of_the_race")
@logged_as("not trying to take the leader lock because {reason}")
def stay_out_of_the_race(view: Election, now: Instant) -> Conclusion[Election] | None:
    """The key is gone, and we must not lead: say so, for whoever asks why nobody does."""
    settings = view.settings
    if not race_is_on(view, now) or settings is None or settings.tags.may_lead:
        return None
    if view.race.may_try_at is not None and now < view.race.may_try_at:
        return None
    own = Candidate(
        member=view.member,
        verdict=because("CANDIDATE_NOFAILOVER", member=view.member),
        position=view.position,
        timeline=view.postgres.timeline if view.postgres else 0,
        priority=settings.tags.failover_priority,
    )
    return stay_out(view, now + STAND_BACK_FOR, own.verdict, (own,))


@known_as("stay_out_of_a_race_that_we_must_not_win")
@logged_as("not trying to take the leader lock because {reason}")
def stay_out_of_a_race_that_we_must_not_win(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """The key is gone, and by what is known of us we must not lead, whoever else may."""
    if not may_race(view, now) or not view.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(view)
    best = candidates[0]
    if best.member == view.member and best.may_lead and not has_the_votes(view, now):
        best = replace(best, verdict=because("TOO_FEW_VOTERS"))
        candidates = (best, *candidates[1:])
    own = own_place(candidates, view)
    if own is None or own.may_lead or own.verdict.code == "CANDIDATE_NOT_ASKED_FOR":
        return None
    if view.race.may_try_at is not None and now < view.race.may_try_at:
        return Conclusion(view, facts={"reason": own.verdict})
    return stay_out(view, now + _delay(candidates, view), own.verdict, candidates)


def stay_out(
    view: Election, until: Instant, reason: Reason, candidates: tuple[Candidate, ...]
) -> Conclusion[Election]:
    """Say why, once, for `regnalctl list`; the log has it at each heartbeat."""
    known = view.race.unfit is not None and view.race.unfit.code == reason.code
    return Conclusion(
        replace(view, race=replace(view.race, may_try_at=until, unfit=reason)),
        said=() if known else (CandidacyJudged(reason=reason),),
        facts={
            "reason": reason,
            "leader_gone_at": view.race.leader_gone_at,
            "candidates": candidates,
        },
    )


def _delay(candidates: tuple[Candidate, ...], view: Election) -> Seconds:
    """The longer the worse we are placed."""
    rank = [candidate.member for candidate in candidates].index(view.member)
    return max(DELAY_PER_RANK * rank, DELAY_PER_RANK)


@logged_as("not trying to take the leader lock because {reason}")
def stand_back_for_a_running_primary(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """P-ELEC-06: the old leader still runs as primary; it must retake the key or
    stop before anybody promotes.  After a pause it may run without its daemon."""
    if not may_race(view, now) or not view.peers_are_fresh(now):
        return None
    primary = running_primary(view.race.peers, view.member)
    if primary is None:
        return None
    why = "PRIMARY_STILL_RUNS" if primary.answered else "PRIMARY_WITHOUT_DAEMON"
    facts = {"reason": because(why, member=primary.name)}
    if view.race.may_try_at is not None and now < view.race.may_try_at:
        return Conclusion(view, facts=facts)
    return Conclusion(
        replace(view, race=replace(view.race, may_try_at=now + STAND_BACK_FOR)),
        facts=facts,
    )


@known_as("acquire_as_the_best_candidate")
@logged_as("trying to take the leader lock as the best candidate")
def acquire_as_the_best_candidate(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """The key is gone, and by our view nobody is better placed."""
    if not may_race(view, now) or not view.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(view)
    if candidates[0].member != view.member or not candidates[0].may_lead:
        return None
    if not has_the_votes(view, now):
        return None
    return Conclusion(
        replace(
            view,
            lease=replace(view.lease, asking="acquire"),
            race=replace(view.race, may_try_at=None, is_elected=True),
        ),
        said=(ask_for_the_lease(view, now),),
        facts={"leader_gone_at": view.race.leader_gone_at, "candidates": candidates},
    )


@known_as("acquire_as_the_next_candidate")
def acquire_as_the_next_candidate(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """Those that were better placed had their time and did not take the lease.

    Only one that is level may do so: who is behind stays behind, since the better
    one answered and its rows would be lost.
    """
    if (
        not may_race(view, now)
        or view.race.may_try_at is None
        or now < view.race.may_try_at
    ):
        return None
    if not view.peers_are_fresh(now):
        return None
    own = own_place(ranked_candidates(view), view)
    if own is None or own.verdict.code not in AS_GOOD:
        return None
    if not has_the_votes(view, now):
        return None
    return Conclusion(
        replace(
            view,
            lease=replace(view.lease, asking="acquire"),
            race=replace(view.race, may_try_at=None, is_elected=True),
        ),
        said=(ask_for_the_lease(view, now),),
        facts={
            "leader_gone_at": view.race.leader_gone_at,
            "candidates": ranked_candidates(view),
        },
    )


@known_as("leave_the_race_to_a_better_one")
@logged_as("not trying to take the leader lock yet because {reason}")
def leave_the_race_to_a_better_one(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """Somebody else is better placed."""
    if not may_race(view, now) or not view.peers_are_fresh(now):
        return None
    candidates = ranked_candidates(view)
    if view.race.may_try_at is not None and now < view.race.may_try_at:
        own = own_place(candidates, view)
        return Conclusion(view, facts={"reason": own.verdict if own else None})
    until = now + _delay(candidates, view)
    return Conclusion(
        replace(view, race=replace(view.race, may_try_at=until)),
        facts={"leader_gone_at": view.race.leader_gone_at, "candidates": candidates},
    )


def leave_the_lease_to_a_primary_without_a_store(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """P-FSAFE-06: it goes on because we let it, though its lease has expired.  What we
    asked for before we said yes is given back."""
    if not view.has_promised(now) or view.settings is None or view.lease.asking:
        return None
    if not view.is_standby or view.paused or view.shutdown.asked:
        return None
    facts = {
        "promised_until": view.failsafe.promised_until,
        "known": view.failsafe.promise_is_known,
    }
    if not view.has_lease:
        if view.leader is not None or not view.peers_are_fresh(now):
            return None
        return Conclusion(view, facts=facts)
    return Conclusion(
        replace(view, lease=replace(view.lease, asking="release")),
        said=(give_the_lease_back(view, now),),
        facts=facts,
    )
