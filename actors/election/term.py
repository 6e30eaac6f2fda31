"""Rules that turn a lease into the right to lead, or give it up.

The leader key is only a timer. A member acquires any key that names it, and then needs evidence
to claim a term: the votes of an election, the former leader's final LSN, an administrator's
request, or a record that shows no later leader. Without evidence, it releases the lease.

A standby claims in `promotion.py`, once it is ready to be promoted.
"""

from collections.abc import Mapping

from regnal.actors.election.actions import (
    acquire_lease,
    demote,
    probe_members,
    release_lease,
    write_claim,
)
from regnal.actors.election.lease import has_unused_key
from regnal.actors.election.lost_wal import find_standby_ahead, has_lost_wal
from regnal.actors.election.pause import has_foreign_data
from regnal.actors.election.probe import PROBE_TIMEOUT
from regnal.actors.election.ranking import own_candidate, ranked_candidates
from regnal.actors.election.state import PROBE_VALIDITY, Election, Informed
from regnal.actors.election.term_records import (
    primary_claim,
    return_of_claim,
    with_published_values,
)
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import EQUAL_WAL_VERDICTS, running_primary
from regnal.actors.step import Fact
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason, because
from regnal.messages.term_record import Term

PRIMARY_PROBE_TIMEOUT: Seconds = 1.0
"""Probe timeout of a running primary, which cannot change its synchronous standbys meanwhile."""

SETTLING_TIME: Seconds = 2.0
"""Time after a promotion in which only the choice of synchronous standbys changes `sync`."""


@logged_as("trying to acquire the lease, which is free or names this member")
def acquire_the_lease_to_continue(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Acquire a leader key that names this member, or a free one for a running primary.

    Only its owner can remove a key before it expires, so even a member that may not lead acquires
    it. A primary that may not continue leaves a free key alone, and is demoted unless the cluster
    is paused (ELEC-21, PAUSE-03).
    """
    if state.standing == "foreign" or state.stepping_down:
        return None
    is_named = has_unused_key(state, now)
    if not is_named:
        if not _is_primary_without_key(state, now):
            return None
        if (reason := _why_not_primary(state)) is not None:
            return None if state.paused else demote(state, "immediate", reason)
    facts = {"leader": state.leader, "phase": state.phase}
    return acquire_lease(state, now, facts, only_if_ours=is_named)


def _is_primary_without_key(state: Informed, now: Instant) -> bool:
    if state.leader is not None and not state.lease.disowned:
        return False
    if state.phase != "primary" or state.busy is not None or state.shutdown.asked:
        return False
    if state.lease.asking or state.has_unobserved_lease or has_foreign_data(state):
        return False
    if state.paused:
        return now >= state.race.stand_back_until
    return state.cluster.is_initialized


@logged_as("releasing the lease, because nothing entitles this member to lead")
def release_a_lease_without_a_claim(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Release a lease under which this member may not claim. Unless the cluster is paused, demote
    a primary first.
    """
    record = _record_to_justify(state, now)
    if record is None:
        return None
    if state.has_primary_data:
        reason = _why_not_primary(state)
    else:
        reason = _why_not_standby(state, record)
    if reason is not None:
        return _give_up(state, now, reason, {"term": record})
    if _awaits_evidence(state, now):
        return None
    later = state.disputant or _find_later_leader(state, record)
    if later is None and not has_lost_wal(state):
        return None
    ahead = None if state.is_writable else find_standby_ahead(state)
    facts = {"later": later, "ahead": ahead, "lsn": state.position}
    return _give_up(state, now, because("LEADER_REPLACED"), facts)


@logged_as("checking that no other member has been the leader since this one was")
def check_for_a_later_term(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Ask the other members for their records before a claim that rests on the record alone.

    The DCS may have been restored from a backup a moment ago (KNOW-06). Their LSNs show whether a
    stopped server has lost WAL.
    """
    if _record_to_justify(state, now) is None or not _awaits_evidence(state, now):
        return None
    if state.peers_are_fresh(now):
        return RuleResult(state)
    timeout = PRIMARY_PROBE_TIMEOUT if state.is_writable else PROBE_TIMEOUT
    return probe_members(state, timeout=timeout)


def _record_to_justify(state: Informed, now: Instant) -> Term | None:
    """Return the record if it is the only evidence for an unused lease, or else None."""
    record = state.term
    if record is None or not _lacks_claim(state, now):
        return None
    is_chosen = not state.has_primary_data and _is_chosen(state, record, now)
    return None if is_chosen else record


def _awaits_evidence(state: Informed, now: Instant) -> bool:
    if not state.peers_are_fresh(now):
        return True
    if not state.postgres.end_is_unknown or state.is_writable:
        return False
    return has_lost_wal(state)


def _lacks_claim(state: Informed, now: Instant) -> bool:
    """Return True if this member has a valid lease that it has neither used nor begun to give up."""
    if state.authority(now) not in ("current", "forked"):
        return False
    if not state.lease_remaining(now) or state.lease.handed_to is not None:
        return False
    return state.creation.initialize == "no" and not state.shutdown.asked


def _is_chosen(state: Informed, record: Term, now: Instant) -> bool:
    """Return True if an administrator, an election, a takeover or the holder chose this standby.

    The rules in `promotion.py` check that it has the WAL which that choice requires.
    """
    if state.is_forced_candidate:
        return True
    if state.standing == "forked":
        return False
    own, status = state.claim.term, state.cluster.status
    is_own = own is not None and own.id == record.id and not record.recovered
    if is_own and state.is_unused_claim(record):
        return True
    if state.promotion.is_elected:
        return state.is_synchronous or _is_still_the_best(state, now)
    if state.paused and state.is_requested_candidate:
        return True
    has_left = status is not None and status.left_by == record.holder != state.member
    return has_left and not record.recovered


def _is_still_the_best(state: Informed, now: Instant) -> bool:
    """Return False if the DCS granted the lease so late that the election no longer counts.

    In asynchronous mode, a member with more WAL may have returned meanwhile.
    """
    if state.paused or state.promotion.awaited is not None or state.race.pending_claim:
        return True
    if now > state.race.peers_at + PROBE_VALIDITY + state.settings.retry_timeout:
        return False
    own = own_candidate(ranked_candidates(state), state)
    return own is not None and own.verdict.code in ("BEST", *EQUAL_WAL_VERDICTS)


def _why_not_standby(state: Informed, record: Term) -> Reason | None:
    """Return why a standby that was not chosen may not lead, or None if the term is its own."""
    is_intact = state.standing == "current" and not record.recovered
    is_own = record.holder == state.member and is_intact
    return None if is_own else because("LEADER_REPLACED")


def _why_not_primary(state: Informed) -> Reason | None:
    """Return why the local server may not continue as the primary, or None if it may."""
    if state.is_replaced or (state.is_writable and has_lost_wal(state)):
        return because("LEADER_REPLACED")
    if not state.is_writable and state.dcs_memory.lost_at is not None:
        return because("LEADER_REPLACED")  # only an election can tell (KNOW-06)
    if state.paused:
        return None
    if state.is_excluded_by_sync:
        return because("CANDIDATE_NOT_SYNCHRONOUS", member=state.member)
    timeline, wanted = (
        state.own_timeline,
        state.restore.timeline if state.restore else 0,
    )
    if state.is_writable and 0 < timeline < wanted:
        return because(
            "CANDIDATE_TIMELINE", member=state.member, timeline=timeline, wanted=wanted
        )
    return None


def _find_later_leader(state: Informed, record: Term) -> str | None:
    """Return a member that knows of another member's later term, or that is a primary while
    the local server is not.
    """
    for peer in state.race.peers:
        term = peer.term
        if term and term.holder != state.member and term.is_later_than(record):
            return peer.name
    primary = running_primary(state.race.peers, state.member)
    return primary.name if primary and not state.is_writable else None


def _give_up(
    state: Informed, now: Instant, reason: Reason, facts: Mapping[str, Fact]
) -> RuleResult[Election]:
    if state.lease.asking or state.stepping_down:
        return RuleResult(state)
    if state.is_writable and not state.paused:
        return demote(state, "immediate", reason)
    # A paused primary keeps running, and would otherwise acquire the free key again at once.
    backoff = now + state.settings.loop_wait if state.is_writable else 0.0
    race = replace(
        state.race, stand_back_until=max(state.race.stand_back_until, backoff)
    )
    return release_lease(replace(state, race=race), now, {**facts, "reason": reason})


@logged_as("recording the term of this primary in the sync key")
def claim_the_term_of_the_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Write the record for a primary that has not claimed under its lease, or whose published
    values have changed. A stopped primary is started only afterward.

    A primary that has run under its claim without interruption knows that no later term began in
    this DCS. If a member disputes that, the write shows that member that it is on another branch.
    """
    if not state.keeps_terms or not state.has_primary_data or state.shutdown.asked:
        return None
    if not state.lease_remaining(now) or state.lease.given_up or state.stepping_down:
        return None
    if state.lease.asking == "release" or state.lease.handed_to is not None:
        return None
    if state.requests.switchover is not None or not _needs_claim(state, now):
        return None
    if state.store_lost_at is not None:
        return None
    if state.race.pending_claim:
        return RuleResult(state) if state.phase == "stopped" else None
    return write_claim(state, primary_claim(state, now), {"term": state.term})


def _needs_claim(state: Informed, now: Instant) -> bool:
    record, granted = state.term, state.authority(now)
    if granted == "foreign":
        # The record takes effect when the last Patroni member has gone.
        if state.phase != "primary" or not state.may_publish_as_leader(now):
            return False
        if state.dcs_memory.lost_at is not None or state.leader != state.member:
            return False
    elif granted != "holder":
        return granted == "current"
    if record is None or not state.claim.covers(record):
        return True
    if state.phase != "primary":
        return state.phase == "stopped" and record.before is not None
    if state.disputant is not None:
        return True
    if now < (state.last_promotion_at or -SETTLING_TIME) + SETTLING_TIME:
        return False
    is_settled = record.before is None and state.own_timeline in (0, record.timeline)
    return not is_settled or record != with_published_values(state, record)


@logged_as("giving the claim of the sync key back, because no promotion followed")
def give_an_unused_claim_back(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Restore the previous leader and standbys in `sync` after a claim that led to no promotion.

    No commit was acknowledged under the claim, so they are as eligible as before.
    """
    record = state.term
    if record is None or state.standing not in ("current", "foreign"):
        return None
    if not state.is_unused_claim(record) or not _cannot_be_promoted(state, record):
        return None
    may_use_lease = state.has_lease or (
        state.leader == state.member and not state.lease.disowned
    )
    if not state.shutdown.asked and (may_use_lease or state.lease.asking):
        return None
    if state.race.pending_claim or state.store_lost_at is not None:
        return None
    if state.shutdown.said or record.recovered:
        return None
    if state.standing == "foreign" and not _is_last_claim(state, record):
        return None
    return write_claim(state, return_of_claim(state, record, now), {"term": record})


def _is_last_claim(state: Informed, record: Term) -> bool:
    """Return False if a member that keeps no terms may have led since."""
    sync = state.cluster.sync
    is_named = sync is not None and sync.leader == state.member
    return is_named and state.last_leader in (None, state.member)


def _cannot_be_promoted(state: Informed, record: Term) -> bool:
    """Return True if no promotion has been requested that PostgreSQL could still complete."""
    postgres = state.postgres
    if postgres.end_is_unknown or state.busy == "become_primary":
        return False
    if state.phase == "stopped":
        return state.control is not None and state.control.was_standby
    # An earlier daemon may have requested one.
    own = state.claim.term
    is_known = own is not None and own.id == record.id
    is_standby = state.phase in ("standby", "following", "checking")
    return is_known and is_standby and not state.has_primary_data
