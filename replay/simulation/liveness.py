"""Liveness check: a cluster does not stay without a leader while some member is able to
lead.

A member is *able to lead* if its host, daemon, PostgreSQL and DCS connection are
healthy, the DCS responds, and its data is eligible. Its lag must be within the limit.
In synchronous mode, the `sync` key and the votes of other healthy members must also
allow it. There are some special cases:

- A member with the data of a drill has no vote, because they do not show which commits it confirmed.
- If the `sync` key is lost, all members must be healthy.
- A `sync` key restored from a backup can name a member that lacks acknowledged rows.
  That member is not able to lead.
- In failsafe mode, a member that the `failsafe` key does not list is not able to lead.
  No member is while a restarted daemon may have allowed the leader to continue before
  its restart.
- A member whose promotion is bound to fail is not able to lead, and its claim of `sync` does not
  count against the others. In asynchronous mode, they must not discard its WAL.
- No member is able to lead while one with later WAL responds to it, but cannot reach the DCS.
- In synchronous mode, a majority must be healthy after the DCS has lost its data, and no member
  that `sync` omits may have more WAL.
- A member whose data are obsolete after a major version upgrade is not able to lead.

A primary that cannot read its data directory counts as none.

Time is counted while no member accepts writes, some member is able to lead, and the
lease holder is not starting PostgreSQL after a crash, shutting it down cleanly, or
promoting it. If a promotion is aborted other than by a fault, its duration is counted
afterwards. If a fault hits the member that acquired or renewed the lease, that lease
must expire first, so the count restarts, but not if that member keeps renewing it without a primary.
A member that has missed the end of a pause does not restart its PostgreSQL, and the election may wait
another `ttl` for its WAL.
"""

from collections.abc import Collection
from math import inf
from typing import Protocol

from regnal.actors.shared.authority import Authority
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.postgres import PromotePostgres
from regnal.messages.settings import Settings
from regnal.replay.fakes.invariants import is_recovered
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.limits import LimitWatch
from regnal.replay.simulation.member import SimulatedMember
from regnal.replay.simulation.network import DCS_ENDPOINT, Network
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.upgrade_invariants import UpgradeHistory

ELECTION_ALLOWANCE: Seconds = 15.0
"""Time allowed in addition to `ttl`, for an election, a promotion and one or two
delayed commands.
"""


class LivenessState(Protocol):
    """The simulation state that the liveness check reads."""

    postgres: dict[MemberName, SimulatedPostgres]
    hosts: dict[MemberName, SimulatedHost]
    members: dict[MemberName, SimulatedMember]
    network: Network
    dcs: SimulatedDCS
    upgrades: UpgradeHistory
    limits: LimitWatch
    lossy: float
    sync_of_last_primary: SyncState | None

    @property
    def now(self) -> Instant: ...

    @property
    def is_paused(self) -> bool: ...

    @property
    def primaries(self) -> set[MemberName]: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def has_all_acknowledged(self, name: MemberName) -> bool:
        """Return True if the member has every acknowledged row."""
        ...

    def is_caught_up(self, name: MemberName) -> bool:
        """Return True if the member's daemon is running and has caught up with its
        messages.
        """
        ...

    def authority_of(self, name: MemberName) -> Authority | None: ...

    def is_promoting(self, name: MemberName) -> bool:
        """Return True if a promotion is in progress on the member."""
        ...


class LeaderlessCheck:
    """A periodic check that accumulates the time for which the cluster needlessly has
    no leader.
    """

    def __init__(self, cluster: LivenessState) -> None:
        self._cluster = cluster
        self._checked_at: Instant | None = None
        self._counted: Seconds = 0.0
        self._promoting: Seconds = 0.0
        self._awaits_paused_member = False
        self._promoted: MemberName | None = None
        """The member that was last seen promoting."""

        self._failed_holder: tuple[MemberName, Instant] | None = None
        """The lease holder and its lease expiry, if its daemon became unresponsive
        after the lease was granted.
        """

        self._excused_at: Instant = 0.0
        """The last time at which a primary or a promotion justified a renewal, or the holder's
        daemon could not have decided to stop renewing.
        """

    def check(self) -> str:
        """Update the count. Return a description of the violation, or an empty string
        if there is none.
        """
        cluster = self._cluster
        elapsed = cluster.now - (self._checked_at or cluster.now)
        self._checked_at = cluster.now
        able = find_able_to_lead(cluster)
        if cluster.dcs.keys.holder is None and _is_blocked_by_lag(cluster):
            cluster.limits.met.add("lag_limit")
        if able and _is_blocked_by_divergence(cluster, able):
            cluster.limits.met.add("diverged_candidates")
            able = []
        usable = (not cluster.postgres[one].is_locked_out for one in cluster.primaries)
        if any(usable) or not able:
            self._counted = self._promoting = 0.0
            self._excused_at = cluster.now
            self._awaits_paused_member = False
            return ""
        best = max(cluster.postgres[name].lsn for name in able)
        self._awaits_paused_member |= any(
            _is_stopped_and_paused(cluster, name) and server.lsn >= best
            for name, server in cluster.postgres.items()
        )
        holder = cluster.dcs.keys.holder
        hangs = holder is not None and cluster.hosts[holder].replay_hangs
        if self._has_holder_failed() or (
            hangs and holder and cluster.is_promoting(holder)
        ):
            self._counted = self._promoting = 0.0
        if self._is_killed_in_its_promotion(since=cluster.now - elapsed):
            self._promoting = 0.0
        if holder is not None and cluster.is_promoting(holder):
            self._promoted, self._promoting = holder, self._promoting + elapsed
            return ""
        if holder is None or not _is_busy(cluster.postgres[holder]):
            self._counted += self._promoting + elapsed
            self._promoting = 0.0
        ttl = max(cluster.settings_of(name).ttl for name in cluster.members)
        upgrade = cluster.upgrades.record
        limit = ttl + ELECTION_ALLOWANCE + (ttl if self._awaits_paused_member else 0)
        if upgrade is not None and upgrade.step in ("switching", "failed"):
            limit += (
                ttl  # the election waits for a leader that has the WAL of pg_upgrade
            )
        if self._counted <= limit:
            return ""
        return (
            f"{cluster.now:.3f}: there has been no leader for {self._counted:.0f} s, "
            f"though {able[0]} could lead"
        )

    def _has_holder_failed(self) -> bool:
        """Return True if the lease holder has become unresponsive, or lost the DCS, since the last check.

        Between two checks, it may have recovered, renewed the lease and failed again.
        """
        cluster, lock = self._cluster, self._cluster.dcs.keys.lock
        if lock is None or (
            cluster.is_caught_up(lock.name)
            and _can_communicate(cluster, lock.name, DCS_ENDPOINT)
        ):
            self._failed_holder = None
            return False
        before, self._failed_holder = self._failed_holder, (lock.name, lock.ends_at)
        if (
            before is None
            or before[0] != lock.name
            or not cluster.is_caught_up(lock.name)
            or cluster.is_promoting(lock.name)
            or _is_busy(cluster.postgres[lock.name])
        ):
            self._excused_at = cluster.now
        is_excused = cluster.now - self._excused_at <= ELECTION_ALLOWANCE
        return is_excused and before != self._failed_holder

    def _is_killed_in_its_promotion(self, since: Instant) -> bool:
        if self._promoted is None:
            return False
        killed_at = self._cluster.hosts[self._promoted].postgres_killed_at
        return killed_at is not None and killed_at >= since


def find_able_to_lead(cluster: LivenessState) -> list[MemberName]:
    """Return the members that are able to lead now, sorted by name."""
    if _is_term_disputed(cluster):
        return []
    status = cluster.dcs.keys.status
    return [
        name
        for name in _find_able_but_for_lag(cluster)
        if (status.optime if status else 0) - cluster.postgres[name].lsn
        <= cluster.settings_of(name).maximum_lag_on_failover
    ]


def _find_able_but_for_lag(cluster: LivenessState) -> list[MemberName]:
    if cluster.is_paused or cluster.dcs.is_degraded or cluster.lossy:
        return []
    healthy = [name for name in sorted(cluster.postgres) if _is_healthy(cluster, name)]
    if any(_may_have_promised(cluster, name) for name in healthy):
        return []
    return [name for name in healthy if _may_lead(cluster, name, healthy)]


def find_leaderless_limit(cluster: LivenessState) -> str | None:
    """Return the documented limit that explains why no member is able to lead, or None."""
    sync, limits = cluster.dcs.keys.sync, cluster.limits
    if _is_term_disputed(cluster):
        return "disputed_term"
    if find_omitted_member(cluster, cluster.members) is not None:
        return "omitted_member"
    if _is_blocked_by_lag(cluster):
        return "lag_limit"
    lost = {name for name in limits.emptied if not cluster.postgres[name].exists}
    lost |= limits.reverted
    is_allowed = sync is not None and sync.leader is not None and sync.allows
    if lost == set(cluster.members) or (is_allowed and any(map(is_allowed, lost))):
        return "lost_candidates"
    return None


def _is_blocked_by_lag(cluster: LivenessState) -> bool:
    if cluster.primaries or _is_term_disputed(cluster):
        return False
    return bool(_find_able_but_for_lag(cluster)) and not find_able_to_lead(cluster)


def _is_blocked_by_divergence(cluster: LivenessState, able: list[MemberName]) -> bool:
    """Return True if, in asynchronous mode, each has WAL beyond the end of its timeline."""
    if cluster.primaries or cluster.dcs.keys.holder is not None:
        return False
    ends = {line.timeline: line.lsn for line in cluster.dcs.keys.history or ()}
    return all(
        not cluster.settings_of(name).is_synchronous
        and cluster.postgres[name].lsn > ends.get(cluster.postgres[name].timeline, inf)
        for name in able
    )


def _is_term_disputed(cluster: LivenessState) -> bool:
    """Return True if running members have a later record than the DCS, but too little shows whether
    they come from a drill or the DCS was restored.
    """
    found = cluster.dcs.keys.term
    if found is None or found.recovered:
        return False
    later = cluster.limits.find_later_records(found)
    view = cluster.dcs.view()
    if not view.disputants or 2 * len(later) > len(cluster.members):
        return False
    holder, saved = found.holder, cluster.postgres[found.holder].saved_view
    if holder in view.disputants and saved and saved.term and saved.term.id == found.id:
        return False  # it may continue its term
    back = {one.name for one in view.members}.difference(later)
    has_stopped = view.status is not None and view.status.left_by == holder
    has_resumed = 2 * len(back) + (holder in back) > len(cluster.members)
    return not (has_stopped and has_resumed and cluster.dcs.lost_at == -inf)


def find_omitted_member(
    cluster: LivenessState, names: Collection[MemberName]
) -> MemberName | None:
    """Return the member with the most WAL if a `sync` key that was written back omits it.

    It may have been synchronous last, so the others wait for it (KNOW-04).
    """
    sync = cluster.dcs.keys.sync
    if sync is None or not is_recovered(sync):
        return None
    servers = cluster.postgres
    best = max(
        names,
        key=lambda name: (servers[name].timeline, servers[name].lsn, sync.allows(name)),
    )
    return None if sync.allows(best) else best


def _is_stopped_and_paused(cluster: LivenessState, name: MemberName) -> bool:
    daemon = cluster.members[name].daemon
    settings = daemon.member.facts.settings if daemon else None
    return (
        settings is not None and settings.paused and not cluster.postgres[name].running
    )


def _may_have_promised(cluster: LivenessState, name: MemberName) -> bool:
    """Return True if a restarted daemon may, before its restart, have allowed the
    leader to continue in failsafe mode.

    It then does not acquire the lease for `ttl`, and members with less WAL defer to it
    (P-FSAFE-06).
    """
    settings, member = cluster.settings_of(name), cluster.members[name]
    if not settings.failsafe_mode or member.daemon is None or member.incarnation == 1:
        return False
    return cluster.now < member.daemon.started_at + settings.ttl


def _is_healthy(cluster: LivenessState, name: MemberName) -> bool:
    server, host, network = cluster.postgres[name], cluster.hosts[name], cluster.network
    if not server.is_open or server.replay_blocked_at is not None:
        return False
    if (
        host.disk_is_full
        or server.is_locked_out
        or host.disk_slowness > 1
        or host.extra_delays.keys() - {PromotePostgres}
    ):
        return False
    return cluster.is_caught_up(name) and network.is_healthy_between(name, DCS_ENDPOINT)


def _may_lead(
    cluster: LivenessState, name: MemberName, healthy: list[MemberName]
) -> bool:
    settings, server = cluster.settings_of(name), cluster.postgres[name]
    if cluster.upgrades.is_obsolete(name) or cluster.hosts[name].has_failing_hook:
        return False
    if settings.paused or cluster.authority_of(name) == "forked":
        return False
    if not settings.tags.may_lead or settings.min_time_between_failovers:
        return False
    if settings.crash_loop_limit or settings.is_standby_cluster:
        return False
    listed = cluster.dcs.keys.failsafe if settings.failsafe_mode else None
    if listed and all(one.name != name for one in listed):
        return False  # the leader may continue without its consent (P-FSAFE-03)
    others = [
        one for one in healthy if one != name and _can_communicate(cluster, name, one)
    ]
    if _awaits_member_without_dcs(cluster, name, others):
        return False
    if not settings.is_synchronous:
        return not any(
            cluster.hosts[one].has_failing_hook and _is_ahead(cluster, one, name)
            for one in cluster.members
        )
    if not cluster.has_all_acknowledged(name):
        return False
    sync = cluster.dcs.keys.sync or cluster.dcs.deleted_sync
    if sync and sync.leader in healthy and cluster.hosts[sync.leader].has_failing_hook:
        sync = cluster.sync_of_last_primary
    if sync is None or sync.leader is None:
        return len(others) == len(cluster.postgres) - 1
    if is_recovered(sync) and 2 * (len(others) + 1) <= len(cluster.postgres):
        return False
    if find_omitted_member(cluster, [name, *others]) not in (None, name):
        return False
    if settings.synchronous_mode != "quorum" or sync.leader == name:
        return sync.allows(name)
    voters = {voter.lower() for voter in sync.standbys}
    behind = sum(
        one.lower() in voters and cluster.postgres[one].lsn <= server.lsn
        for one in others
        if not cluster.postgres[one].has_drill_rows
    )
    return behind >= _votes_needed(sync, is_voter=name.lower() in voters)


def _awaits_member_without_dcs(
    cluster: LivenessState, name: MemberName, others: list[MemberName]
) -> bool:
    """Return True if this member waits for such a one, or for a better member that does."""
    waiting = (name, *(one for one in others if _is_ahead(cluster, one, name)))
    return any(
        _is_ahead(cluster, one, waiter)
        for one in cluster.members
        if not _can_communicate(cluster, one, DCS_ENDPOINT)
        for waiter in waiting
    )


def _is_ahead(cluster: LivenessState, one: MemberName, other: MemberName) -> bool:
    """Return True if `one` responds to `other`, and has later WAL."""
    first, second = cluster.postgres[one], cluster.postgres[other]
    return (
        (first.timeline, first.lsn) > (second.timeline, second.lsn)
        and cluster.is_caught_up(one)
        and _can_communicate(cluster, one, other)
    )


def _votes_needed(sync: SyncState, *, is_voter: bool) -> int:
    return sync.quorum if is_voter else sync.quorum + 1


def _can_communicate(
    cluster: LivenessState, one: MemberName, other: MemberName
) -> bool:
    return cluster.network.is_healthy_between(one, other)


def _is_busy(server: SimulatedPostgres) -> bool:
    """Return True if the server is starting up or shutting down cleanly."""
    return server.running and (server.starting or server.stopping)
