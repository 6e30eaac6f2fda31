"""The candidates of a race, each with why it may lead or was passed over.

Pure functions on what the members answered.  The order of the checks is the
order in which an operator would ask.
"""

from typing import TypeAlias

from regnal.actors.known.restores import restore_of
from regnal.actors.known.sites import site_of
from regnal.messages.base import LSN, MemberName, Timeline
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.frozen import frozen, replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import Settings


@frozen
class Candidate:
    """One member in a race, and the verdict on it."""

    member: MemberName
    verdict: Reason
    position: LSN | None = None
    timeline: Timeline | None = None
    priority: int = 1

    @property
    def may_lead(self) -> bool:
        return self.verdict.code in MAY_LEAD


AS_GOOD = (
    "CANDIDATE_LEVEL",
    "CANDIDATE_LOWER_PRIORITY",
    "CANDIDATE_AT_ANOTHER_SITE",
)
"""Verdicts of candidates by which no row would be lost, though another one is preferred."""

MAY_LEAD = ("BEST", "CANDIDATE_BEHIND", *AS_GOOD)
"""Verdicts of candidates that could lead if the better ones were not there."""

Reach: TypeAlias = tuple[Timeline, LSN]
"""How far a member has WAL, as a race compares it; 0: the timeline does not matter."""

STARTING = ("starting", "restarting")
"""States of a member whose PostgreSQL will soon accept connections, or so it is hoped."""


def myself(
    settings: Settings,
    position: LSN,
    timeline: Timeline,
    *,
    unfenced: bool,
    barred: bool,
    end_is_unknown: bool = False,
    diverged: bool = False,
) -> PeerStatus:
    """This member, as the others would see it."""
    return PeerStatus(
        name=settings.name,
        answered=True,
        role="replica",
        state="running",
        timeline=timeline,
        position=position,
        nofailover=not settings.tags.may_lead,
        failover_priority=settings.tags.failover_priority,
        watchdog_failed=unfenced,
        barred=barred,
        end="unknown" if end_is_unknown else "known",
        diverged=diverged,
    )


def judge(
    peers: tuple[PeerStatus, ...],
    cluster: ClusterView,
    settings: Settings,
    *,
    asked_for: MemberName | None,
    any_sync: bool,
    former: MemberName | None = None,
    site: str | None = None,
) -> tuple[Candidate, ...]:
    """Every member with its verdict, the best first.

    `asked_for`: the candidate of a manual request; nobody else may then lead.
    `any_sync`: a manual failover may go to an asynchronous member, and to one that has
    diverged.
    `former`: the last leader, whose higher priority counts for nothing (P-ELEC-01).
    `site`: where it stood; of members that are level, one of there is preferred.
    """
    judged = [
        Candidate(
            member=peer.name,
            verdict=_verdict(peer, cluster, settings, asked_for, any_sync),
            position=peer.position,
            timeline=peer.timeline,
            priority=peer.failover_priority,
        )
        for peer in peers
    ]
    able = _without_precedence([c for c in judged if c.may_lead], former)
    newest = max((c.timeline or 0 for c in able), default=0)
    known = _known_timelines(cluster, settings)
    reach = {c.member: _reach(c, newest, known) for c in able}
    near = {
        peer.name
        for peer in peers
        if site is None or _site(peer, cluster, settings) == site
    }
    able.sort(key=lambda c: c.member)
    able.sort(
        key=lambda c: (reach[c.member], c.member in near, c.priority), reverse=True
    )
    rest = sorted((c for c in judged if not c.may_lead), key=lambda c: c.member)
    return (*_compare(able, reach, near), *rest)


def has_more(
    peer: PeerStatus, mine: PeerStatus, cluster: ClusterView, settings: Settings
) -> bool:
    """Whether its WAL reaches further than ours, as far as both are known."""
    newest = max(peer.timeline or 0, mine.timeline or 0)
    known = _known_timelines(cluster, settings)
    return _reach(peer, newest, known) > _reach(mine, newest, known)


def _reach(one: PeerStatus | Candidate, newest: Timeline, known: Timeline) -> Reach:
    """What a race compares.  On timelines whose beginnings the history knows positions
    will do.  On others the newer one counts: who is further on an older one may have gone
    on by itself.  `newest`: for whoever does not tell its timeline."""
    timeline = one.timeline or newest
    return (timeline if timeline > known else 0, one.position or 0)


def _known_timelines(cluster: ClusterView, settings: Settings) -> Timeline:
    """The last timeline whose beginning the cluster's history knows; 0: none.  That of a
    standby cluster is of times before it followed the remote."""
    return 0 if settings.is_standby_cluster else cluster.timeline


def may_have_more(
    peer: PeerStatus, mine: PeerStatus, cluster: ClusterView, settings: Settings
) -> bool:
    """KNOW-01, KNOW-02: whether it answers, and could lead with WAL that we lack once its
    server is up, or once it has seen how much is on its disk."""
    tells_all = peer.end == "known" and peer.position is not None
    is_up = peer.state in ("running", None)
    if not peer.answered or peer.stands_aside or (is_up and tells_all):
        return False
    if peer.state == "unknown":
        return False  # its server stands still: that is no better than no answer
    if peer.position is None and peer.state not in STARTING:
        return False  # it has no data, or runs the peer, which tells nothing then
    known: dict[str, object] = {"state": "running"}
    if not tells_all:
        # By what it has at least it would lag too much, or be on an old timeline.
        optime = cluster.status.optime if cluster.status else 0
        known |= {"position": max(mine.position or 0, optime), "timeline": None}
    elif not has_more(peer, mine, cluster, settings):
        return False
    once_it_is_up = peer.model_copy(update=known)
    return _verdict(once_it_is_up, cluster, settings, None, False).code in MAY_LEAD


def _without_precedence(
    able: list[Candidate], former: MemberName | None
) -> list[Candidate]:
    """The former leader is no better than the least of the others."""
    least = min((c.priority for c in able if c.member != former), default=None)
    return [
        replace(c, priority=min(c.priority, least))
        if c.member == former and least is not None
        else c
        for c in able
    ]


def _compare(
    able: list[Candidate], reach: dict[MemberName, Reach], near: set[MemberName]
) -> tuple[Candidate, ...]:
    """Say of each able candidate why it is not the best."""
    if not able:
        return ()
    best = able[0]
    return (
        best,
        *(replace(c, verdict=_why_not(c, best, reach, near)) for c in able[1:]),
    )


def _why_not(
    candidate: Candidate,
    best: Candidate,
    reach: dict[MemberName, Reach],
    near: set[MemberName],
) -> Reason:
    (newest, end), (timeline, position) = reach[best.member], reach[candidate.member]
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
    if best.member in near and candidate.member not in near:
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


def _verdict(
    peer: PeerStatus,
    cluster: ClusterView,
    settings: Settings,
    asked_for: MemberName | None,
    any_sync: bool,
) -> Reason:
    name = peer.name
    if asked_for is not None and name != asked_for:
        return because("CANDIDATE_NOT_ASKED_FOR", member=name)
    if not peer.answered:
        return because("CANDIDATE_NOT_REACHABLE", member=name)
    if peer.state in STARTING:
        return because("CANDIDATE_STARTING", member=name)
    if peer.state not in ("running", None):
        return because("CANDIDATE_NOT_RUNNING", member=name)
    if peer.position is None:
        return because("CANDIDATE_NOT_REACHABLE", member=name)
    if peer.nofailover or peer.failover_priority <= 0:
        return because("CANDIDATE_NOFAILOVER", member=name)
    if peer.watchdog_failed:
        return because("CANDIDATE_WATCHDOG", member=name)
    if peer.barred:
        return because("CANDIDATE_BARRED", member=name)
    if not any_sync and not _sync_allows(cluster.sync, settings, name):
        return because("CANDIDATE_NOT_SYNCHRONOUS", member=name)
    if not _failsafe_allows(cluster, settings, name):
        return because("CANDIDATE_NOT_IN_FAILSAFE", member=name)
    if settings.is_standby_cluster:
        # Its data are the remote's, whose history is another than what is known of times
        # when this cluster had a primary; and nothing is lost by whoever is behind.
        return because("BEST")
    left_at = _left_at(peer, cluster)
    if left_at is not None and not any_sync:
        return because(
            "CANDIDATE_DIVERGED", member=name, timeline=peer.timeline, left_at=left_at
        )
    if peer.diverged and not any_sync:
        # Of a timeline whose number the cluster has, too (KNOW-09).
        return because("CANDIDATE_OF_ANOTHER_HISTORY", member=name)
    restored = restore_of(cluster.config)
    oldest = restored.timeline if restored is not None and not any_sync else 0
    if 0 < (peer.timeline or 0) < oldest:
        # Its data are of before the cluster was restored (BACK-13).
        return because(
            "CANDIDATE_TIMELINE", member=name, timeline=peer.timeline, wanted=oldest
        )
    wanted = cluster.timeline
    if settings.check_timeline and peer.timeline and peer.timeline < wanted:
        return because(
            "CANDIDATE_TIMELINE", member=name, timeline=peer.timeline, wanted=wanted
        )
    lag = (cluster.status.optime if cluster.status else 0) - peer.position
    if lag > settings.maximum_lag_on_failover:
        return because(
            "CANDIDATE_LAG",
            member=name,
            lag=lag,
            limit=settings.maximum_lag_on_failover,
        )
    return because("BEST")


def _left_at(peer: PeerStatus, cluster: ClusterView) -> LSN | None:
    """Law 3: where it went on by itself on a timeline that the cluster had left; None: it
    has not, as far as the history knows.  It would begin a timeline that there is."""
    for line in cluster.history or ():
        if line.timeline == peer.timeline and (peer.position or 0) > line.lsn:
            return line.lsn
    return None


def _sync_allows(
    sync: SyncState | None, settings: Settings, member: MemberName
) -> bool:
    """SYNC-01: automatic failover only to the last leader or a member of `sync`; in quorum
    mode also to one that the voters may elect, if there are enough of them at all."""
    if not settings.is_synchronous or sync is None or sync.leader is None:
        return True
    if settings.synchronous_mode == "quorum" and len(sync.standbys) > sync.quorum:
        return True
    return sync.allows(member)


def _failsafe_allows(
    cluster: ClusterView, settings: Settings, member: MemberName
) -> bool:
    """P-FSAFE-03: a member that the failsafe key does not name must not race."""
    if not settings.failsafe_mode or not cluster.failsafe:
        return True
    return any(listed.name == member for listed in cluster.failsafe)


def running_primary(peers: tuple[PeerStatus, ...], me: MemberName) -> PeerStatus | None:
    """Another member that says it still runs as primary (P-ELEC-06), or whose PostgreSQL
    does where nobody fences it."""
    for peer in peers:
        is_primary = peer.answered and peer.role in ("primary", "promoted")
        if peer.name != me and (is_primary or peer.takes_writes):
            return peer
    return None
