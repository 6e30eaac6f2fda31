"""Rules for a cluster whose DCS has lost its keys.

Members that have data remember the keys (`shared/last_dcs_state.py`) and elect a leader
on that basis. The leader then rewrites the keys. A member without data first checks
whether other members have data.
"""

from regnal.actors.election.dcs_refresh import read_dcs_since
from regnal.actors.election.race import stay_out
from regnal.actors.election.ranking import (
    local_peer_status,
    may_enter_election,
    own_candidate,
    ranked_candidates,
)
from regnal.actors.election.state import Election, Informed
from regnal.actors.foreign.data_loss import rival_standbys
from regnal.actors.foreign.rules import was_promoted_outside
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.candidates import EQUAL_WAL_VERDICTS, STARTING_STATES
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import because

RECHECK_INTERVAL: Seconds = 2.0
"""Interval between checks while members that may have more WAL are missing."""

KEY_REWRITE_GRACE: Seconds = 1.0
"""Time that members with data get to rewrite their keys after the DCS is first seen
empty.
"""


@logged_as("not trying to take the leader lock yet because {reason}")
def wait_for_members_that_are_not_back(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """After data loss in the DCS, delay the election while known members do not
    respond.

    A missing member may have been the leader and can accept writes until its lease
    expires. After `ttl`, a majority of the members is generally still required, because
    the others may have continued on their own. A manual failover to this member
    overrides the wait (KNOW-04).
    """
    lost_at = state.dcs_memory.lost_at
    if lost_at is None or not may_enter_election(state, now):
        return None
    if not state.peers_are_fresh(now) or state.is_requested_candidate:
        return None
    missing = _missing_members(state)
    if not missing or (
        now >= lost_at + state.leader_lease and _has_enough_members(state, missing)
    ):
        return None
    reason = because(
        "MEMBERS_NOT_BACK", members=", ".join(missing), member=state.member
    )
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"missing": missing, "reason": reason})
    return stay_out(state, now + RECHECK_INTERVAL, reason, ())


def _missing_members(state: Informed) -> tuple[MemberName, ...]:
    """Return the previously known members that did not respond."""
    responded = {peer.name for peer in state.race.peers if peer.answered}
    return tuple(
        member.name
        for member in state.known_members
        if member.name != state.member and member.name not in responded
    )


def _has_enough_members(state: Informed, missing: tuple[MemberName, ...]) -> bool:
    """Return True if enough members respond to elect a leader without the missing ones.

    A majority suffices. In asynchronous mode, where a failover may lose data anyway, so
    does one member that watched the DCS up to the loss. No majority replaces a standby
    that may have been synchronous last.
    """
    is_inferred = state.is_synchronous and state.standing == "foreign"
    if is_inferred and set(missing) & set(
        rival_standbys(state.dcs_memory, state.member)
    ):
        return False
    if 2 * len(missing) < len(state.known_members):
        return True
    return state.dcs_memory.is_seen and not state.settings.is_synchronous


@logged_as("not trying to take the leader lock because {reason}")
def wait_while_the_term_is_disputed(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Stay out of the election while another member has a later term record than the DCS.

    That member writes its record back if it has evidence that the DCS was restored. Otherwise an
    administrator must stop it or choose a leader (KNOW-06).
    """
    if state.disputant is None or state.is_forced_candidate:
        return None
    if not may_enter_election(state, now):
        return None
    reason = because("LATER_TERM_REPORTED", member=state.disputant)
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"reason": reason})
    return stay_out(state, now + RECHECK_INTERVAL, reason, ())


@logged_as("not trying to take the leader lock yet because {reason}")
def wait_for_members_that_sync_may_omit(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Do not rely on a possibly outdated `sync` key while another member may be ahead.

    After data loss in the DCS, the key is this member's own copy, which lacks the changes
    made while the member was down. A DCS that was restored to the state of that copy shows
    this member no loss. Another member reveals it by reporting the loss, a later `sync`
    key, or a timeline that `history` does not know. Any member may then have been
    synchronous last. If only `sync` was deleted, the members' term records show whose copy is
    the latest. A manual failover overrides the wait (KNOW-04, KNOW-06, KNOW-13).
    """
    if (
        not state.is_synchronous
        or state.is_standby_cluster
        or state.is_forced_candidate
    ):
        return None
    if not may_enter_election(state, now) or not state.peers_are_fresh(now):
        return None
    ahead = [peer.name for peer in state.race.peers if _may_be_ahead(state, peer)]
    own = own_candidate(ranked_candidates(state), state) if ahead else None
    if own is None or own.verdict.code not in ("BEST", *EQUAL_WAL_VERDICTS):
        return None
    reason = because("SYNC_MAY_BE_OUTDATED", members=", ".join(ahead))
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"ahead": ahead, "reason": reason})
    return stay_out(state, now + RECHECK_INTERVAL, reason, ())


def _may_be_ahead(state: Informed, peer: PeerStatus) -> bool:
    """Return True if `peer` may have acknowledged commits that this member lacks."""
    if peer.name == state.member or not peer.answered or peer.diverged:
        return False
    own = local_peer_status(state)
    own_timeline = own.timeline or 0
    timeline = peer.timeline or own_timeline
    if state.dcs_memory.deleted_sync and state.dcs_memory.lost_at is None:
        if state.stored_term and peer.term:
            return peer.term.is_later_than(state.stored_term)
    elif state.dcs_memory.lost_at is None and state.rollback_witness is None:
        if state.standing != "foreign" and peer.term is not None:
            return False  # a later timeline was started outside the cluster
        is_later = timeline > max(own_timeline, state.cluster.timeline)
        return own_timeline > 0 and is_later and not was_promoted_outside(state, peer)
    if peer.position is None:
        # A daemon also reports no data until it has examined its data directory.
        is_starting = peer.state in STARTING_STATES or not state.cluster.member(
            peer.name
        )
        return is_starting or peer.role != "uninitialized"
    position = peer.position
    if peer.replayed_lsn is not None and _has_led_last(state, peer):
        position = peer.replayed_lsn  # a crash can have interrupted its last record
    is_ahead = (timeline, position) > (own_timeline, own.position or 0)
    return is_ahead or peer.end == "unknown"


def _has_led_last(state: Informed, peer: PeerStatus) -> bool:
    """Return True if this member was promoted in the latest term that `peer` knows of."""
    own = state.term
    if own is None or peer.term is None or not own.descends_from(peer.term):
        return False
    return own.holder == state.member and own.timeline == state.own_timeline


@logged_as("not bootstrapping a new cluster because {reason}")
def let_members_with_data_begin(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Do not bootstrap a new cluster while other members may have the existing one's
    data.

    A DCS that has lost all keys looks like that of a new cluster. Members with data
    rewrite their keys as soon as they reach the DCS (KNOW-05).
    """
    cluster = state.cluster
    if not _would_bootstrap(state, cluster):
        return None
    with_data = _members_with_data(state, cluster)
    if with_data:
        if state.race.may_try_at is not None and now < state.race.may_try_at:
            return RuleResult(state, facts={"with_data": with_data})
        reason = because("DATA_ARE_ELSEWHERE", members=", ".join(with_data))
        return stay_out(state, now + RECHECK_INTERVAL, reason, ())
    if state.race.leader_gone_at is None or cluster.position is None:
        return None  # members with data can still object during the bootstrap
    until = state.race.leader_gone_at + KEY_REWRITE_GRACE
    if now >= until:
        return read_dcs_since(
            state, until, now
        )  # the watch may deliver their keys late
    race = replace(state.race, may_try_at=until)
    return RuleResult(replace(state, race=race), facts={"until": until})


def _would_bootstrap(state: Informed, cluster: ClusterView) -> bool:
    if cluster.initialize is not None or cluster.leader is not None:
        return False
    is_empty = state.phase == "absent" and state.data_is_missing
    return is_empty and state.creation.initialize == "no"


def _members_with_data(state: Informed, cluster: ClusterView) -> tuple[MemberName, ...]:
    return tuple(
        member.name
        for member in cluster.members
        if member.name != state.member and member.role != "uninitialized"
    )
