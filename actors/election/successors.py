"""Who could take over from this leader by a planned change, and who is the best of them."""

from regnal.actors.election.knowledge import Switchover
from regnal.actors.election.state import Election
from regnal.actors.known.candidates import Candidate, judge
from regnal.messages.base import LSN, MemberName, Timeline
from regnal.messages.frozen import replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import because
from regnal.messages.sender_names import sender_key


def successor(view: Election) -> tuple[MemberName | None, tuple[Candidate, ...]]:
    """Who takes over from a leader that stopped: the candidate of the switchover,
    else the best member that streamed from us to the end.

    A fast shutdown ends only when every attached standby has our last record
    (PostgreSQL manual, "Shutting Down the Server").
    """
    if view.requests.switchover is not None:
        return view.requests.switchover.candidate, ()
    candidates = candidates_for(
        view, Switchover(candidate=None, asked_by_failover=False)
    )
    if candidates and candidates[0].may_lead:
        return candidates[0].member, candidates
    return None, candidates


def candidates_for(view: Election, switchover: Switchover) -> tuple[Candidate, ...]:
    assert view.cluster is not None
    assert view.settings is not None
    asked_for = switchover.candidate
    any_sync = switchover.asked_by_failover and asked_for is not None
    peers = _streaming_peers(view) if view.shutdown.asked else _answers(view)
    candidates = judge(
        tuple(peer for peer in peers if peer.name != view.member),
        view.cluster,
        view.settings,
        asked_for=asked_for,
        any_sync=any_sync,
        site=view.settings.site,
    )
    if any_sync or view.is_standby_cluster:
        return candidates
    able = tuple(one for one in candidates if _gets_everything(view, one))
    others = (one for one in candidates if one not in able)
    return (*able, *(_not_streaming(one) for one in others))


def _gets_everything(view: Election, candidate: Candidate) -> bool:
    """SYNC-19: nobody votes on a planned change, so that only who streams from us until we
    have stopped, or from another standby, is known to get all that was written."""
    if not candidate.may_lead or _sent(view, candidate.member) is not None:
        return True
    member = view.cluster.member(candidate.member) if view.cluster else None
    return (
        member is not None
        and member.replication_state == "streaming"
        and member.tags.replicatefrom not in (None, view.member)
    )


def _not_streaming(candidate: Candidate) -> Candidate:
    verdict = because("CANDIDATE_NOT_STREAMING", member=candidate.member)
    return replace(candidate, verdict=verdict)


def _answers(view: Election) -> tuple[PeerStatus, ...]:
    """What the members answered.  It may be a heartbeat old, and is held against what we
    know of ourselves now: whoever streams from us has what it has confirmed since, on our
    timeline."""
    return tuple(
        peer
        if peer.position is None or (sent := _sent(view, peer.name)) is None
        else peer.model_copy(
            update={
                "position": max(peer.position, sent),
                "timeline": _own_timeline(view) or peer.timeline,
            }
        )
        for peer in view.race.peers
    )


def _streaming_peers(view: Election) -> tuple[PeerStatus, ...]:
    """Members that stream from us, as the last observation shows them."""
    assert view.cluster is not None
    return tuple(
        PeerStatus(
            name=member.name,
            answered=True,
            state=member.state,
            timeline=_own_timeline(view) or member.timeline,
            position=_sent(view, member.name),
            nofailover=not member.tags.may_lead,
            failover_priority=member.tags.failover_priority,
            barred=member.barred,
        )
        for member in view.cluster.members
        if member.name != view.member
    )


def _own_timeline(view: Election) -> Timeline:
    """0: not known."""
    return view.postgres.timeline if view.postgres else 0


def _sent(view: Election, member: MemberName) -> LSN | None:
    """How far it has confirmed to us; None: it does not stream from us."""
    key = sender_key(member)
    senders = view.postgres.senders if view.postgres else ()
    for sender in senders or view.shutdown.senders:
        if sender_key(sender.application_name) == key and sender.state == "streaming":
            return sender.flush_lsn
    return None


def enough_voters(view: Election) -> bool:
    """P-QUORUM-07: whoever takes over will need the votes of the others."""
    settings, cluster = view.settings, view.cluster
    if settings is None or cluster is None or settings.synchronous_mode != "quorum":
        return True
    sync = cluster.sync
    if sync is None or sync.leader is None:
        return True
    voters = {name.lower() for name in sync.standbys}
    healthy = sum(
        1
        for peer in view.race.peers
        if peer.name.lower() in voters and peer.answered and peer.state == "running"
    )
    return healthy > sync.quorum
