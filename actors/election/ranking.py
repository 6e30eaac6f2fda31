"""Rank the candidates and count the votes of an election from this member's point of
view.
"""

from regnal.actors.election.state import Election, Informed
from regnal.actors.shared.candidates import (
    ElectionCandidate,
    has_more_wal,
    rank_candidates,
)
from regnal.actors.shared.sites import site_of
from regnal.actors.shared.votes import is_not_ahead, required_votes
from regnal.messages.base import Instant, MemberName
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason, because


def ranked_candidates(state: Informed) -> tuple[ElectionCandidate, ...]:
    """Return all members, including this one, with their verdicts, best candidate
    first.

    A candidate named in a manual request excludes the others only if it is reachable
    and eligible. The candidate of a switchover must also be able to win the vote.
    """
    request = state.cluster.failover
    requested = request.candidate if request else None
    # A failover may go to an asynchronous member, a switchover may not (P-SYNC-02).
    allow_asynchronous = request is not None and request.leader is None
    everyone = _evaluate_all(state, None, False)
    if requested is None:
        return everyone
    if not allow_asynchronous and _cannot_win(state, requested, everyone):
        return everyone
    candidates = _evaluate_all(state, requested, allow_asynchronous)
    return candidates if candidates[0].may_lead else everyone


def _cannot_win(
    state: Informed, name: MemberName, everyone: tuple[ElectionCandidate, ...]
) -> bool:
    """Return True if the member is ineligible, or too many voters are ahead of it.

    Responses from before the leader key vanished do not show the latter, because the
    member may still have been receiving the leader's last WAL.
    """
    if not any(one.member == name and one.may_lead for one in everyone):
        return True
    sync, gone_at = state.cluster.sync, state.race.leader_gone_at
    if sync is None or gone_at is None or state.race.peers_at < gone_at:
        return False
    peers = _all_peers(state)
    candidate = next(peer for peer in peers if peer.name == name)
    voters = [
        peer
        for peer in peers
        if peer.name != name
        and _is_voter(state, peer.name)
        and peer.position is not None
        and not has_more_wal(peer, candidate, state.cluster, state.settings)
    ]
    return len(voters) < _votes_needed_by(state, name)


def _all_peers(state: Informed) -> tuple[PeerStatus, ...]:
    others = (peer for peer in state.race.peers if peer.name != state.member)
    return (local_peer_status(state), *others)


def _evaluate_all(
    state: Informed, requested: MemberName | None, allow_asynchronous: bool
) -> tuple[ElectionCandidate, ...]:
    return rank_candidates(
        _all_peers(state),
        state.cluster,
        state.settings,
        requested=requested,
        allow_asynchronous=allow_asynchronous,
        former=state.last_leader,
        site=site_of(state.last_leader, state.known_members),
    )


def local_peer_status(state: Informed) -> PeerStatus:
    """Return this member's status in the form in which the other members would receive
    it.
    """
    postgres = state.postgres
    return PeerStatus(
        name=state.settings.name,
        answered=True,
        role="replica",
        state="running",
        timeline=postgres.end_timeline,
        position=state.position,
        watchdog_failed=state.fencing.answer == "failed",
        barred=state.is_barred,
        end="unknown" if postgres.end_is_unknown else "known",
        diverged=postgres.has_diverged,
        refuses_clients=state.refuses_every_client,
        disk_full=postgres.full_disk is not None,
        replay_stalled=state.is_replay_stalled,
    ).with_tags(state.settings.tags)


def own_candidate(
    candidates: tuple[ElectionCandidate, ...], state: Election
) -> ElectionCandidate | None:
    for candidate in candidates:
        if candidate.member == state.member:
            return candidate
    return None


def has_enough_votes(state: Informed, now: Instant) -> bool:
    """Return True if the quorum election allows this member's promotion.

    Enough standbys in `sync` must have reported that they are not ahead of this member,
    unless no votes are needed (P-QUORUM-03).
    """
    return len(supporting_voters(state, now)) >= votes_needed(state)


def reason_for_missing_votes(state: Informed, now: Instant) -> Reason:
    """Return why this member lacks votes: voters are missing, or are not ready to vote."""
    supporting = supporting_voters(state, now)
    pending = [
        peer.name
        for peer in state.race.peers
        if _is_voter(state, peer.name)
        and peer.answered
        and (peer.end != "known" or peer.state == "starting")
        and peer not in supporting
    ]
    if len(supporting) + len(pending) < votes_needed(state):
        return because("TOO_FEW_VOTERS")
    return because("VOTERS_NOT_READY", members=", ".join(pending))


def votes_needed(state: Election) -> int:
    """Return how many other standbys in `sync` must not be ahead of this member.

    The key decides, not the configured mode, because the key describes the commits that
    the last leader acknowledged. The candidate of a manual failover needs no votes.
    """
    return 0 if state.is_forced_candidate else _votes_needed_by(state, state.member)


def _votes_needed_by(state: Election, name: MemberName) -> int:
    sync = state.cluster.sync if state.cluster and state.is_synchronous else None
    return required_votes(sync, name, is_voter=_is_voter(state, name))


def _is_voter(state: Election, name: MemberName) -> bool:
    """Return True if `name` is among the standbys that confirmed the last leader's commits.

    In quorum mode, Patroni acknowledges commits before it has written itself into `sync`.
    The leader that the key still names then takes Patroni's place among the standbys: it
    needs votes, and it gives one.
    """
    sync = state.cluster.sync if state.cluster else None
    if sync is None:
        return False
    if name == sync.leader:
        return state.foreign.patroni_led_under == sync.revision
    return sync.lists(name)


def has_acknowledged_commits(state: Informed, now: Instant) -> bool:
    """Return True if `sync` and the votes show that this member has every acknowledged
    commit.
    """
    own = own_candidate(_evaluate_all(state, None, False), state)
    is_allowed = own is None or own.verdict.code != "CANDIDATE_NOT_SYNCHRONOUS"
    return is_allowed and has_enough_votes(state, now)


def supporting_voters(state: Informed, now: Instant) -> tuple[PeerStatus, ...]:
    """Return the standbys in `sync` that were not ahead of this member when they
    responded.

    A voter that has not yet determined the end of the WAL on its disk gives no vote
    (KNOW-01). If its software does not report whether it has, its LSN is accepted after
    a wait of `ttl`.
    """
    settings, cluster = state.settings, state.cluster
    if cluster.sync is None:
        return ()
    if not votes_needed(state):
        return ()
    own_status = local_peer_status(state)
    return tuple(
        peer
        for peer in state.race.peers
        if _is_voter(state, peer.name)
        and is_not_ahead(peer, own_status, cluster, settings)
        and (
            peer.end == "known" or (peer.end == "not_said" and _has_waited(state, now))
        )
    )


def _has_waited(state: Informed, now: Instant) -> bool:
    """Return True if the election has waited `ttl` for members that may have more WAL."""
    since = state.race.awaits_since
    return since is not None and now >= since + state.settings.ttl


def may_enter_election(state: Informed, now: Instant) -> bool:
    """Return True if an election is open to this member and its tags allow promotion."""
    return state.settings.tags.may_lead and is_election_open(state, now)


def is_election_open(state: Informed, now: Instant) -> bool:
    """Return True if the leader key is gone and the local standby could be promoted."""
    if state.leader is not None or state.lease.asking:
        return False
    if now < state.race.stand_back_until:
        return False
    if state.observed_at < state.race.looked_for_at:
        return False  # the server may have hung since it was last observed
    if state.is_barred or state.failover_is_held(now):
        return False
    if _may_be_synchronous_unnoticed(state):
        return False
    if state.standing == "forked" and not state.is_forced_candidate:
        return False
    if not state.cluster.is_initialized or state.store_lost_at is not None:
        return False
    return state.is_standby


def _may_be_synchronous_unnoticed(state: Informed) -> bool:
    """Return True if the DCS has a `sync` key, and a configuration that is not applied yet.

    The saved copy may date from before synchronous mode was enabled. An election by its
    rules would ignore the key, and could lose acknowledged commits.
    """
    cluster = state.cluster
    if state.are_settings_confirmed or state.is_synchronous:
        return False
    has_sync_key = cluster.sync is not None and cluster.sync.leader is not None
    return has_sync_key and cluster.config not in (None, state.reading.dynamic)
