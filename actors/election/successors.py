"""Choose the leader's successor for a switchover or a daemon shutdown."""

from regnal.actors.election.state import Informed
from regnal.actors.election.substates import SwitchoverState
from regnal.actors.shared.candidates import (
    ElectionCandidate,
    impairment,
    rank_candidates,
)
from regnal.actors.shared.collation_consent import reason_for_consent
from regnal.messages.application_name import sender_key
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import because


def choose_successor(
    state: Informed,
) -> tuple[MemberName | None, tuple[ElectionCandidate, ...]]:
    """Return the successor of a stopped leader, or None, and the candidates considered.

    The successor is the switchover's candidate, or else the best member that streamed
    until the shutdown. A fast shutdown completes only when every connected standby has
    the last WAL record (PostgreSQL manual, "Shutting Down the Server").
    """
    if state.requests.switchover is not None:
        return state.requests.switchover.candidate, ()
    candidates = candidates_for(
        state, SwitchoverState(candidate=None, asked_by_failover=False)
    )
    if candidates and candidates[0].may_lead:
        return candidates[0].member, candidates
    return None, candidates


def candidates_for(
    state: Informed, switchover: SwitchoverState
) -> tuple[ElectionCandidate, ...]:
    requested = switchover.candidate
    allow_asynchronous = switchover.asked_by_failover and requested is not None
    peers = _streaming_peers(state) if state.shutdown.asked else _updated_peers(state)
    candidates = rank_candidates(
        tuple(peer for peer in peers if peer.name != state.member),
        state.cluster,
        state.settings,
        requested=requested,
        allow_asynchronous=allow_asynchronous,
        site=state.settings.site,
    )
    if requested is None and not state.shutdown.asked:
        candidates = _without_other_collations(candidates, state.cluster)
    if allow_asynchronous or state.is_standby_cluster:
        return candidates
    # Each of these gets all WAL, so its current lead is no reason to choose an impaired one.
    severity = {peer.name: impairment(peer, state.cluster).severity for peer in peers}
    eligible = sorted(
        (one for one in candidates if _receives_all_wal(state, one)),
        key=lambda one: (not one.may_lead, severity[one.member] if one.may_lead else 0),
    )
    others = (one for one in candidates if one not in eligible)
    return (*eligible, *(_mark_not_streaming(one) for one in others))


def _without_other_collations(
    candidates: tuple[ElectionCandidate, ...], cluster: ClusterView
) -> tuple[ElectionCandidate, ...]:
    """Reject the candidates that need consent, which only a request that names one can give.

    A leader that shuts down has no such choice, because the cluster would have no leader.
    """
    judged = (
        replace(one, verdict=reason)
        if one.may_lead and (reason := reason_for_consent(cluster, one.member))
        else one
        for one in candidates
    )
    return tuple(sorted(judged, key=lambda one: not one.may_lead))


def _receives_all_wal(state: Informed, candidate: ElectionCandidate) -> bool:
    """Return False for an eligible candidate that might not receive all of this
    leader's WAL.

    A planned change has no vote, so the candidate must stream from this leader or from
    another standby (SYNC-19).
    """
    if not candidate.may_lead or _confirmed_lsn(state, candidate.member) is not None:
        return True
    member = state.cluster.member(candidate.member)
    return (
        member is not None
        and member.replication_state == "streaming"
        and member.tags.replicatefrom not in (None, state.member)
    )


def _mark_not_streaming(candidate: ElectionCandidate) -> ElectionCandidate:
    verdict = because("CANDIDATE_NOT_STREAMING", member=candidate.member)
    return replace(candidate, verdict=verdict)


def _updated_peers(state: Informed) -> tuple[PeerStatus, ...]:
    """Return the members' responses, updated with what the local WAL senders report.

    A response can be `loop_wait` old but is compared with the leader's current state. A
    streaming member has at least the LSN that it has confirmed, on the leader's
    timeline.
    """
    return tuple(
        peer
        if peer.position is None
        or (confirmed := _confirmed_lsn(state, peer.name)) is None
        else peer.model_copy(
            update={
                "position": max(peer.position, confirmed),
                "timeline": state.postgres.timeline or peer.timeline,
            }
        )
        for peer in state.race.peers
    )


def _streaming_peers(state: Informed) -> tuple[PeerStatus, ...]:
    """Return the other members' status, with LSNs only for those that stream from this
    one.
    """
    return tuple(
        PeerStatus.of_member(
            member,
            _confirmed_lsn(state, member.name),
            state.postgres.timeline or member.timeline,
        )
        for member in state.cluster.members
        if member.name != state.member
    )


def _confirmed_lsn(state: Informed, member: MemberName) -> LSN | None:
    """Return the flush LSN that `member` has confirmed, or None if it does not stream
    from here.
    """
    key = sender_key(member)
    senders = state.postgres.senders
    for sender in senders or state.shutdown.senders:
        if sender_key(sender.application_name) == key and sender.state == "streaming":
            return sender.flush_lsn
    return None


def has_enough_voters(state: Informed) -> bool:
    """Return True if enough voters are running for a successor to get a quorum
    (P-QUORUM-07).
    """
    settings, cluster = state.settings, state.cluster
    if settings.synchronous_mode != "quorum":
        return True
    sync = cluster.sync
    if sync is None or sync.leader is None:
        return True
    healthy = sum(
        1
        for peer in state.race.peers
        if sync.lists(peer.name) and peer.answered and peer.state == "running"
    )
    return healthy > sync.quorum
