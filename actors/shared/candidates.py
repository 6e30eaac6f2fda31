"""Rank the candidates of an election, with the reason why each is eligible or not.

These are pure functions of the members' status responses. The checks run in the order
in which an administrator would make them.
"""

from typing import TypeAlias

from regnal.actors.shared.divergence import lineage_of
from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.sites import site_of
from regnal.messages.base import LSN, MemberName, Timeline
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.frozen import frozen, replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import Settings


@frozen
class ElectionCandidate:
    """A member in an election, with the verdict on its eligibility."""

    member: MemberName
    verdict: Reason
    position: LSN | None = None
    timeline: Timeline | None = None
    priority: int = 1

    @property
    def may_lead(self) -> bool:
        return self.verdict.code in ELIGIBLE_VERDICTS


@frozen
class Impairment:
    severity: int
    """0 for a healthy member. Of members with equal WAL, the lowest value wins."""

    code: str
    """The verdict on a member that loses for this reason."""


EQUAL_WAL_VERDICTS = (
    "CANDIDATE_LEVEL",
    "CANDIDATE_LOWER_PRIORITY",
    "CANDIDATE_AT_ANOTHER_SITE",
    "CANDIDATE_REFUSES_CLIENTS",
    "CANDIDATE_REPLAY_STALLED",
    "CANDIDATE_OTHER_COLLATIONS",
    "CANDIDATE_REFUSES_A_DATABASE",
)
"""Verdicts of candidates that have as much WAL as the best one but are not preferred."""

ELIGIBLE_VERDICTS = ("BEST", "CANDIDATE_BEHIND", *EQUAL_WAL_VERDICTS)
"""Verdicts of eligible candidates, which could be elected if the better ones were
absent.
"""

WalEnd: TypeAlias = tuple[Timeline, LSN]
"""The end of a member's WAL as elections compare it. Timeline 0 means compare by LSN
only.
"""

STARTING_STATES = ("starting", "restarting")
"""Member states in which PostgreSQL is expected to accept connections soon."""


def rank_candidates(
    peers: tuple[PeerStatus, ...],
    cluster: ClusterView,
    settings: Settings,
    *,
    requested: MemberName | None,
    allow_asynchronous: bool,
    former: MemberName | None = None,
    site: str | None = None,
) -> tuple[ElectionCandidate, ...]:
    """Return every member with its verdict, best candidate first.

    - `requested`: the candidate named in a manual request. No other member is then
      eligible.
    - `allow_asynchronous`: True in a manual failover, which may choose an asynchronous,
      lagging or diverged member.
    - `former`: the previous leader, whose higher failover priority is ignored
      (P-ELEC-01).
    - `site`: the previous leader's site, which is preferred among members at the same
      LSN.
    """
    evaluated = [
        ElectionCandidate(
            member=peer.name,
            verdict=_verdict(peer, cluster, settings, requested, allow_asynchronous),
            position=peer.position,
            timeline=peer.timeline,
            priority=peer.failover_priority,
        )
        for peer in peers
    ]
    if not any(c.may_lead for c in evaluated):
        evaluated = [
            _as_last_resort(c, peer, cluster, settings)
            for c, peer in zip(evaluated, peers, strict=True)
        ]
    if settings.is_synchronous and cluster.leader is None and not allow_asynchronous:
        evaluated = [
            _checked_against_voters(c, evaluated, cluster, settings) for c in evaluated
        ]
    eligible = _cap_former_leader_priority([c for c in evaluated if c.may_lead], former)
    newest = max((c.timeline or 0 for c in eligible), default=0)
    known_timeline = _known_timelines(cluster, settings)
    wal_ends = {c.member: _wal_end(c, newest, known_timeline) for c in eligible}
    at_site = {
        peer.name
        for peer in peers
        if site is None or _site(peer, cluster, settings) == site
    }
    impaired = {peer.name: impairment(peer, cluster) for peer in peers}
    eligible.sort(key=lambda c: c.member)
    eligible.sort(
        key=lambda c: (
            wal_ends[c.member],
            -impaired[c.member].severity,
            c.member in at_site,
            c.priority,
        ),
        reverse=True,
    )
    ineligible = sorted(
        (c for c in evaluated if not c.may_lead), key=lambda c: c.member
    )
    return (*_explain_ranking(eligible, wal_ends, impaired, at_site), *ineligible)


def impairment(peer: PeerStatus, cluster: ClusterView) -> Impairment:
    """Return the reason to prefer an equal member to this one.

    A host that does not suit the databases ranks last, because it damages their indexes or cannot
    serve them. That is read from the member key, so that all members find the same order.
    """
    member = cluster.member(peer.name)
    if member is not None and member.other_collations is not None:
        return Impairment(2, "CANDIDATE_OTHER_COLLATIONS")
    if member is not None and member.refuses_a_database:
        return Impairment(2, "CANDIDATE_REFUSES_A_DATABASE")
    if peer.replay_stalled:
        return Impairment(1, "CANDIDATE_REPLAY_STALLED")
    if peer.is_impaired:
        return Impairment(1, "CANDIDATE_REFUSES_CLIENTS")
    return Impairment(0, "BEST")


def _as_last_resort(
    candidate: ElectionCandidate,
    peer: PeerStatus,
    cluster: ClusterView,
    settings: Settings,
) -> ElectionCandidate:
    """Evaluate the last leader without the `history` key, which it may have had no time to correct.

    Its WAL contradicts that key if an administrator has started it from an older backup.
    """
    is_holder = cluster.term is not None and cluster.term.holder == peer.name
    if not is_holder or candidate.verdict.code != "CANDIDATE_DIVERGED":
        return candidate
    without_history = cluster.model_copy(update={"history": None})
    verdict = _verdict(peer, without_history, settings, None, False)
    return replace(candidate, verdict=verdict)


def _checked_against_voters(
    candidate: ElectionCandidate,
    evaluated: list[ElectionCandidate],
    cluster: ClusterView,
    settings: Settings,
) -> ElectionCandidate:
    """Reject a candidate outside `sync` whose WAL may belong to another history.

    Only the members in `sync` are known to have the last leader's history. A former
    primary can have a higher LSN and still lack acknowledged commits. The `history` key
    does not show that if it is truncated, or if two timelines have the same number.
    A standby that was promoted outside the cluster lacks them although its timeline is
    the latest.
    """
    sync, name = cluster.sync, candidate.member
    if sync is None or sync.leader is None or sync.allows(name):
        return candidate
    listed = [c for c in evaluated if sync.allows(c.member) and c.position is not None]
    if not candidate.may_lead or not listed:
        return candidate
    required_timeline = max(c.timeline or 0 for c in listed)
    if 0 < (candidate.timeline or 0) < required_timeline:
        verdict = because(
            "CANDIDATE_TIMELINE",
            member=name,
            timeline=candidate.timeline,
            wanted=required_timeline,
        )
        return replace(candidate, verdict=verdict)
    last_timeline = max(required_timeline, cluster.timeline)
    if not settings.is_standby_cluster and 0 < last_timeline < (
        candidate.timeline or 0
    ):
        verdict = because("CANDIDATE_NOT_SYNCHRONOUS", member=name)
        return replace(candidate, verdict=verdict)
    # The most advanced listed member gets the same votes, so it is elected instead. One
    # that runs Patroni would wait for this candidate.
    end = max(c.position or 0 for c in listed)
    best = [
        cluster.member(c.member) for c in listed if c.may_lead and c.position == end
    ]
    if (candidate.position or 0) > end and any(m and m.protocol for m in best):
        verdict = because("CANDIDATE_NOT_SYNCHRONOUS", member=name)
        return replace(candidate, verdict=verdict)
    return candidate


def has_more_wal(
    peer: PeerStatus, own_status: PeerStatus, cluster: ClusterView, settings: Settings
) -> bool:
    """Return True if `peer` is known to have more WAL than this member."""
    newest = max(peer.timeline or 0, own_status.timeline or 0)
    known_timeline = _known_timelines(cluster, settings)
    return _wal_end(peer, newest, known_timeline) > _wal_end(
        own_status, newest, known_timeline
    )


def _wal_end(
    one: PeerStatus | ElectionCandidate, newest: Timeline, known_timeline: Timeline
) -> WalEnd:
    """Return the key by which an election compares the WAL of members.

    On timelines that the cluster's history covers, the LSN is sufficient. Beyond those,
    the newer timeline wins, because a member with a higher LSN on an older timeline may
    have diverged. `newest` is assumed for a member that reports no timeline.
    """
    timeline = one.timeline or newest
    return (timeline if timeline > known_timeline else 0, one.position or 0)


def _known_timelines(cluster: ClusterView, settings: Settings) -> Timeline:
    """Return the last timeline whose start the cluster's history records, or 0 if none.

    The history of a standby cluster is ignored, because it predates replication from
    the remote cluster.
    """
    return 0 if settings.is_standby_cluster else cluster.timeline


def may_have_more_wal(
    peer: PeerStatus, own_status: PeerStatus, cluster: ClusterView, settings: Settings
) -> bool:
    """Return True if `peer` responds and may turn out to be eligible with more WAL.

    That applies while its server is starting or it has not yet determined the end of
    the WAL on its disk (KNOW-01, KNOW-02).
    """
    has_final_position = peer.end == "known" and peer.position is not None
    is_up = peer.state in ("running", None)
    if not peer.answered or peer.stands_aside or (is_up and has_final_position):
        return False
    if peer.state == "unknown":
        return False  # its server hangs, which is treated as no response
    if peer.position is None and peer.state not in STARTING_STATES:
        return False  # it has no data, or runs Patroni, which reports no LSN then
    assumed: dict[str, object] = {"state": "running"}
    if not has_final_position:
        # Its reported lower bound could wrongly fail the lag or timeline check.
        optime = cluster.status.optime if cluster.status else 0
        assumed |= {"position": max(own_status.position or 0, optime), "timeline": None}
    elif not has_more_wal(peer, own_status, cluster, settings):
        return False
    when_running = peer.model_copy(update=assumed)
    return (
        _verdict(when_running, cluster, settings, None, False).code in ELIGIBLE_VERDICTS
    )


def _cap_former_leader_priority(
    eligible: list[ElectionCandidate], former: MemberName | None
) -> list[ElectionCandidate]:
    """Cap the former leader's failover priority at the lowest priority of the others."""
    lowest = min((c.priority for c in eligible if c.member != former), default=None)
    return [
        replace(c, priority=min(c.priority, lowest))
        if c.member == former and lowest is not None
        else c
        for c in eligible
    ]


def _explain_ranking(
    eligible: list[ElectionCandidate],
    wal_ends: dict[MemberName, WalEnd],
    impaired: dict[MemberName, Impairment],
    at_site: set[MemberName],
) -> tuple[ElectionCandidate, ...]:
    """Give each eligible candidate after the first the reason why it is not the best."""
    if not eligible:
        return ()
    best = eligible[0]
    return (
        best,
        *(
            replace(c, verdict=_why_not_best(c, best, wal_ends, impaired, at_site))
            for c in eligible[1:]
        ),
    )


def _why_not_best(
    candidate: ElectionCandidate,
    best: ElectionCandidate,
    wal_ends: dict[MemberName, WalEnd],
    impaired: dict[MemberName, Impairment],
    at_site: set[MemberName],
) -> Reason:
    (newest, end), (timeline, position) = (
        wal_ends[best.member],
        wal_ends[candidate.member],
    )
    if timeline < newest:
        return because(
            "CANDIDATE_TIMELINE",
            member=candidate.member,
            timeline=candidate.timeline,
            wanted=best.timeline,
        )
    behind = end - position
    if behind > 0:
        return because(
            "CANDIDATE_BEHIND",
            member=candidate.member,
            lag=behind,
            best=best.member,
        )
    if impaired[best.member].severity < impaired[candidate.member].severity:
        code = impaired[candidate.member].code
        return because(code, member=candidate.member, best=best.member)
    if best.member in at_site and candidate.member not in at_site:
        return because(
            "CANDIDATE_AT_ANOTHER_SITE", member=candidate.member, best=best.member
        )
    if candidate.priority < best.priority:
        return because(
            "CANDIDATE_LOWER_PRIORITY", member=candidate.member, best=best.member
        )
    return because("CANDIDATE_LEVEL", member=candidate.member, best=best.member)


def _site(peer: PeerStatus, cluster: ClusterView, settings: Settings) -> str | None:
    if peer.name == settings.name:
        return settings.site
    return site_of(peer.name, cluster.members)


def ineligibility_reason(
    peer: PeerStatus, *, in_election: bool = False
) -> Reason | None:
    """Return why the member's own status makes it ineligible, or None if it does not.

    A switchover or failover request needs a member that reports a running server. An election
    needs its LSN, accepts a status without a state, and may wait for a server that is starting.
    """
    name = peer.name
    if not peer.answered:
        return because("CANDIDATE_NOT_REACHABLE", member=name)
    if in_election and peer.state in STARTING_STATES:
        return because("CANDIDATE_STARTING", member=name)
    if peer.state != "running" and not (in_election and peer.state is None):
        return because("CANDIDATE_NOT_RUNNING", member=name)
    if in_election and peer.position is None:
        return because("CANDIDATE_NOT_REACHABLE", member=name)
    if peer.nofailover or peer.failover_priority <= 0:
        return because("CANDIDATE_NOFAILOVER", member=name)
    if peer.watchdog_failed:
        return because("CANDIDATE_WATCHDOG", member=name)
    if peer.barred:
        return because("CANDIDATE_BARRED", member=name)
    return None


def _verdict(
    peer: PeerStatus,
    cluster: ClusterView,
    settings: Settings,
    requested: MemberName | None,
    allow_asynchronous: bool,
) -> Reason:
    name = peer.name
    if requested is not None and name != requested:
        return because("CANDIDATE_NOT_ASKED_FOR", member=name)
    if (reason := ineligibility_reason(peer, in_election=True)) is not None:
        return reason
    assert peer.position is not None
    if not allow_asynchronous and not _sync_allows(cluster.sync, settings, name):
        return because("CANDIDATE_NOT_SYNCHRONOUS", member=name)
    if not _failsafe_allows(cluster, settings, name):
        return because("CANDIDATE_NOT_IN_FAILSAFE", member=name)
    if settings.is_standby_cluster:
        # The data comes from the remote cluster, so the history from when this cluster
        # had a primary does not apply. Electing a member that is behind loses no data.
        return because("BEST")
    lineage = lineage_of(
        peer.timeline or 0, peer.position, cluster, is_marked=peer.diverged
    )
    if lineage.is_contradicted and not allow_asynchronous:
        # Its promotion would discard the rows of the cluster's history (invariant 3).
        if lineage.fork is None:
            return because("CANDIDATE_OF_ANOTHER_HISTORY", member=name)
        return because(
            "CANDIDATE_DIVERGED",
            member=name,
            timeline=peer.timeline,
            left_at=lineage.fork,
        )
    restored = parse_restore(cluster.config)
    if restored is not None and not restored.concerns(cluster.initialize):
        restored = None
    oldest = restored.timeline if restored is not None and not allow_asynchronous else 0
    if 0 < (peer.timeline or 0) < oldest:
        # Its data predates the point-in-time recovery of the cluster (BACK-13).
        return because(
            "CANDIDATE_TIMELINE", member=name, timeline=peer.timeline, wanted=oldest
        )
    # A manual failover overrides both limits, unless another member still leads.
    is_forced = allow_asynchronous and cluster.leader_name in (None, name)
    required_timeline = cluster.timeline
    is_older = 0 < (peer.timeline or 0) < required_timeline
    if settings.check_timeline and is_older and not is_forced:
        return because(
            "CANDIDATE_TIMELINE",
            member=name,
            timeline=peer.timeline,
            wanted=required_timeline,
        )
    lag = None if is_forced else excess_lag(name, peer.position, cluster, settings)
    return lag or because("BEST")


def excess_lag(
    member: MemberName, position: LSN, cluster: ClusterView, settings: Settings
) -> Reason | None:
    """Return the verdict if `maximum_lag_on_failover` rules the member out, or else None.

    The lag is measured from the LSN that the leader last published. `position` must have been
    read after `cluster`, or else the WAL written in between counts as lag. The limit also
    applies in synchronous mode, because some commits may not have waited for a standby.
    """
    status, limit = cluster.status, settings.maximum_lag_on_failover
    if status is None or settings.is_standby_cluster:
        return None
    lag = (status.switch_lsn or status.optime) - position
    if lag <= limit:
        return None
    return because("CANDIDATE_LAG", member=member, lag=lag, limit=limit)


def _sync_allows(
    sync: SyncState | None, settings: Settings, member: MemberName
) -> bool:
    """Return True if the `sync` key permits an automatic failover to `member`.

    It permits the last leader and the listed standbys. In quorum mode it permits any
    member, subject to the vote, if the key lists enough voters (SYNC-01).
    """
    if not settings.is_synchronous or sync is None or sync.leader is None:
        return True
    if settings.synchronous_mode == "quorum" and len(sync.standbys) > sync.quorum:
        return True
    return sync.allows(member)


def _failsafe_allows(
    cluster: ClusterView, settings: Settings, member: MemberName
) -> bool:
    """Return False if failsafe mode is on and the `failsafe` key omits `member`
    (P-FSAFE-03).
    """
    if not settings.failsafe_mode or not cluster.failsafe:
        return True
    return any(listed.name == member for listed in cluster.failsafe)


def running_primary(peers: tuple[PeerStatus, ...], me: MemberName) -> PeerStatus | None:
    """Return another member that is still a primary, or None.

    The member either reports that role (P-ELEC-06), or its unfenced PostgreSQL was
    found to accept writes.
    """
    for peer in peers:
        is_primary = peer.answered and peer.role in ("primary", "promoted")
        if peer.name != me and (is_primary or peer.takes_writes):
            return peer
    return None
