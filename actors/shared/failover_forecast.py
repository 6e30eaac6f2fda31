"""Predict the outcome of the loss of the leader's host, or of a whole site.

The forecast removes the leader key from a snapshot, and applies the election's own
ranking and voting rules to the published status of the other members. It decides nothing.
"""

from collections.abc import Collection, Sequence
from typing import Literal

from regnal.actors.shared.candidates import (
    EQUAL_WAL_VERDICTS,
    ElectionCandidate,
    impairment,
    rank_candidates,
    running_primary,
)
from regnal.actors.shared.cross_site import (
    REMOTE_MODES,
    commits_leave_site,
    effective_mode,
    is_allowed_site,
    is_remote,
)
from regnal.actors.shared.early_takeover import early_takeover_status
from regnal.actors.shared.sites import known_sites, site_of
from regnal.actors.shared.votes import is_not_ahead, required_votes
from regnal.messages.base import MemberName, Seconds
from regnal.messages.booleans import BOOLEANS
from regnal.messages.cluster import ClusterView, MemberView, SyncState
from regnal.messages.frozen import frozen, replace
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import Settings

UNCONFIRMED_COMMIT_LEVELS = (
    "local",
    *(word for word, is_on in BOOLEANS.items() if not is_on),
)
"""Values of `synchronous_commit` with which commits wait for no standby."""


@frozen
class FailoverForecast:
    """The expected result of losing the leader's host."""

    candidates: tuple[ElectionCandidate, ...]
    """The other members with their verdicts, best candidate first."""

    successor: MemberName | None = None
    """The member that would become the leader, or None if none would."""

    blocker: Reason | Literal["paused", "no_candidate", "no_quorum"] | None = None
    """The reason why no member would become the leader, or None if one would."""

    takeover_after: Seconds | None = None
    """The delay of an early takeover, or None if the lease would have to expire."""

    keeps_commits: bool = False
    """True if the successor is certain to have every acknowledged commit."""


@frozen
class SiteForecast:
    """The expected result of losing all hosts of a site."""

    site: str
    failover: FailoverForecast | None
    """The election that would follow, or None if the leader is at another site."""

    keeps_commits: bool
    """True if every acknowledged commit is certain to exist at another site."""

    keeps_dcs: bool | None
    """Whether the DCS keeps its majority, or None if that is unknown."""

    delays_commits: bool
    """True if too few of the current synchronous standbys remain to confirm a commit."""

    blocks_commits: bool
    """True if strict mode leaves the remaining leader without a synchronous standby."""


def forecast_sites(
    view: ClusterView,
    settings: Settings,
    peers: tuple[PeerStatus, ...],
    dcs_servers: Sequence[Collection[MemberName] | None],
) -> tuple[SiteForecast, ...]:
    """Return a forecast for each site, if there are several and the leader's is known.

    `dcs_servers` has, for each DCS server, the members on its host, or None if it is down. A
    member without a site could be at any of them, so it counts as lost with each.
    """
    leader, sites = view.leader_member, known_sites(view)
    if leader is None or not leader.site or len(sites) < 2:
        return ()
    sync = view.sync if settings.is_synchronous else None
    needed = len(sync.standbys) - sync.quorum if sync else 0
    forecasts = []
    for site in sites:
        lost = {one.name for one in view.members if one.site == site}
        outside = {one.name for one in view.members if is_remote(one.site, site)}
        survivors = tuple(one for one in peers if one.name in outside and one.answered)
        names = {one.name for one in survivors}
        failover = None
        if site == leader.site:
            failover = forecast_failover(view, settings, survivors)
        next_leader = failover.successor if failover else leader.name
        forecasts.append(
            SiteForecast(
                site,
                failover,
                keeps_commits=failover is None or are_commits_remote(view, settings),
                keeps_dcs=_keeps_majority(dcs_servers, lost, names),
                delays_commits=sync is not None
                and sum(map(sync.lists, names)) < needed,
                blocks_commits=would_block_commits(next_leader, names, view, settings),
            )
        )
    return tuple(forecasts)


def are_commits_remote(view: ClusterView, settings: Settings) -> bool:
    """Return True if commits wait for a standby outside the leader's site."""
    return (
        settings.is_synchronous
        and _do_commits_wait(view, settings)
        and commits_leave_site(view)
    )


def _do_commits_wait(view: ClusterView, settings: Settings) -> bool:
    """Return False if `synchronous_commit` is known to be lower anywhere but in a session."""
    leader = view.leader_member
    is_lowered = leader is not None and leader.local_commits
    return (
        not is_lowered and settings.synchronous_commit not in UNCONFIRMED_COMMIT_LEVELS
    )


def settings_as_leader(member: MemberView | None, settings: Settings) -> Settings:
    """Return the settings by which `member` would choose the sites of its standbys."""
    site = member.site if member and member.protocol else None
    return settings.model_copy(update={"site": site})


def would_block_commits(
    leader: MemberName | None,
    remaining: Collection[MemberName],
    view: ClusterView,
    settings: Settings,
) -> bool:
    """Return True if `leader` needs a synchronous standby and finds none in `remaining`."""
    if not (leader and settings.is_synchronous and settings.synchronous_mode_strict):
        return False
    own = settings_as_leader(view.member(leader), settings)
    return not any(
        one.is_running
        and one.tags.may_be_synchronous
        and is_allowed_site(one.site, own)
        for one in view.members
        if one.name in remaining and one.name != leader
    )


def _keeps_majority(
    servers: Sequence[Collection[MemberName] | None],
    lost: set[MemberName],
    survivors: set[MemberName],
) -> bool | None:
    located = [one for one in servers if one]
    if 2 * sum(map(survivors.issuperset, located)) > len(servers):
        return True
    failed = sum(map(lost.issuperset, located)) + servers.count(None)
    if failed and 2 * failed >= len(servers):
        return False
    return None


def forecast_failover(
    view: ClusterView,
    settings: Settings,
    peers: tuple[PeerStatus, ...],
) -> FailoverForecast:
    """Return the forecast for a cluster that has a leader. `peers` has the status of all members."""
    leader = view.leader_name
    assert leader is not None
    by_name = {peer.name: peer for peer in peers}
    sync = view.sync if settings.is_synchronous else None
    others = tuple(peer for peer in peers if peer.name != leader)
    candidates = _rank(others, view, settings, _requested(others, sync, view, settings))
    local = _local_successor(others, view, settings)
    if local is not None:
        candidates = (local, *(c for c in candidates if c.member != local.member))
    forecast = FailoverForecast(candidates)
    if settings.paused:
        return replace(forecast, blocker="paused")
    primary = running_primary(others, leader)
    if primary is not None:
        reason = because("PRIMARY_STILL_RUNS", member=primary.name)
        return replace(forecast, blocker=reason)
    # A member with less WAL than the best candidate never requests the lease.
    contenders = [
        by_name[one.member]
        for one in candidates
        if one.verdict.code in ("BEST", *EQUAL_WAL_VERDICTS)
    ]
    if not contenders:
        return replace(forecast, blocker="no_candidate")
    elected = [
        one for one in contenders if _has_votes(one, others, sync, view, settings)
    ]
    if not elected:
        return replace(forecast, blocker="no_quorum")
    # A member that takes over early precedes those that wait for the lease.
    early = (one for one in elected if _takeover_delay(one, others, view, settings))
    successor = next(early, elected[0])
    return replace(
        forecast,
        successor=successor.name,
        takeover_after=_takeover_delay(successor, others, view, settings),
        keeps_commits=sync is not None
        and sync.leader == leader
        and _do_commits_wait(view, settings),
    )


def _requested(
    others: tuple[PeerStatus, ...],
    sync: SyncState | None,
    view: ClusterView,
    settings: Settings,
) -> MemberName | None:
    """Return the candidate of a pending switchover, unless it cannot win the vote."""
    name = view.failover.candidate if view.failover else None
    peer = next((one for one in others if one.name == name), None)
    return name if peer and _has_votes(peer, others, sync, view, settings) else None


def _rank(
    others: tuple[PeerStatus, ...],
    view: ClusterView,
    settings: Settings,
    candidate: MemberName | None,
) -> tuple[ElectionCandidate, ...]:
    """Rank the members as an election would. `candidate` excludes the others if it is eligible."""

    def rank(requested: MemberName | None) -> tuple[ElectionCandidate, ...]:
        return rank_candidates(
            others,
            view.model_copy(update={"leader": None}),
            settings,
            requested=requested,
            allow_asynchronous=False,
            former=view.leader_name,
            site=site_of(view.leader_name, view.members),
        )

    candidates = rank(candidate)
    return candidates if candidates and candidates[0].may_lead else rank(None)


def _local_successor(
    others: tuple[PeerStatus, ...],
    view: ClusterView,
    settings: Settings,
) -> ElectionCandidate | None:
    """Return the standby at the leader's site that takes over although `sync` omits it."""
    local = tuple(
        one
        for one in others
        if not impairment(one, view).severity
        and _is_unlisted_local(one.name, view, settings)
        and _takeover_delay(one, others, view, settings)
    )
    # The votes prove what `sync` otherwise would.
    ranked = _rank(
        local,
        view.model_copy(update={"sync": None}),
        settings,
        _requested(local, None, view, settings),
    )
    return next((one for one in ranked if one.may_lead), None)


def _is_unlisted_local(name: MemberName, view: ClusterView, settings: Settings) -> bool:
    member = view.member(name)
    return (
        member is not None
        and effective_mode(settings_as_leader(member, settings)) in REMOTE_MODES
        and member.site == site_of(view.leader_name, view.members)
        and member.replication_state == "streaming"
        and member.tags.replicatefrom in (None, view.leader_name)
        and member.no_failover is None
        and not (view.sync and (view.sync.lists(name) or view.sync.first_standbys))
    )


def _has_votes(
    candidate: PeerStatus,
    others: tuple[PeerStatus, ...],
    sync: SyncState | None,
    view: ClusterView,
    settings: Settings,
) -> bool:
    if sync is None:
        return True
    own = view.member(candidate.name)
    votes = sum(
        peer.name != candidate.name
        and sync.lists(peer.name)
        and peer.end == "known"
        and not (own and own.cannot_query(peer.name))
        and is_not_ahead(peer, candidate, view, settings)
        for peer in others
    )
    is_voter = sync.lists(candidate.name)
    return votes >= required_votes(sync, candidate.name, is_voter=is_voter)


def _takeover_delay(
    successor: PeerStatus,
    others: tuple[PeerStatus, ...],
    view: ClusterView,
    settings: Settings,
) -> Seconds | None:
    sync = view.sync.takeover_state if view.sync else None
    name = successor.name
    if sync is None or not (
        sync.lists(name) or _is_unlisted_local(name, view, settings)
    ):
        return None
    if not _has_votes(successor, others, sync, view, settings):
        return None
    return early_takeover_status(view).after
