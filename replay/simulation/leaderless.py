"""The law that nobody stays without a leader while somebody could lead.

A member *could lead* when nothing is wrong with its host, its daemon, its PostgreSQL and its
way to the store, the store answers, and its data may lead: by the lag that is allowed or, in
synchronous mode, by the key `sync` and the votes of others that are as well.  Where that key
is lost, all members must be well.  Where it came from a backup it may name somebody who lacks
acknowledged rows: that one could not.  Nor could one that the key `failsafe` does not name;
and in that mode nobody could while a daemon is so young that its former life may have let
the leader go on.

Time counts while nobody takes writes, somebody could lead, and whoever holds the lease is not
busy with its PostgreSQL: starting it after a crash, stopping it in good order, or promoting it.
A promotion that was broken off, other than by a fault, was no reason to wait: its time is
counted afterwards.  Where whoever won or renewed the lease is struck, too, that has to end
first: time counts from then on.
"""

from typing import Protocol

from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.postgres import PromotePostgres
from regnal.messages.settings import Settings
from regnal.replay.simulation.host import Host
from regnal.replay.simulation.member import SimulatedMember
from regnal.replay.simulation.network import STORE, Network
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.store import SimulatedStore

PATIENCE: Seconds = 15.0
"""Beyond the ttl: for a race, a promotion, and an order or two that came too late."""


class Cluster(Protocol):
    """What the law looks at."""

    postgres: dict[MemberName, SimulatedPostgres]
    hosts: dict[MemberName, Host]
    members: dict[MemberName, SimulatedMember]
    network: Network
    store: SimulatedStore
    lossy: float

    @property
    def now(self) -> Instant: ...

    @property
    def is_paused(self) -> bool: ...

    @property
    def primaries(self) -> set[MemberName]: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def has_everything(self, name: MemberName) -> bool:
        """Whether it has every acknowledged row."""
        ...

    def is_attentive(self, name: MemberName) -> bool:
        """Whether its daemon runs and has heard all that came."""
        ...

    def is_promoting(self, name: MemberName) -> bool:
        """Whether PostgreSQL was told to promote itself."""
        ...


class Leaderless:
    """Looks once in a while, and remembers since when it has counted."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._looked_at = cluster.now
        self._counted: Seconds = 0.0
        self._promoting: Seconds = 0.0
        self._promoted: MemberName | None = None
        """Whose promotion was seen last."""

        self._struck: tuple[MemberName, Instant] | None = None
        """Who has the lease and until when, if it was well no longer after it was granted."""

    def look(self) -> str:
        """The law that is broken; empty: it holds."""
        cluster = self._cluster
        passed, self._looked_at = cluster.now - self._looked_at, cluster.now
        able = able_to_lead(cluster)
        if cluster.primaries or not able:
            self._counted = self._promoting = 0.0
            return ""
        holder = cluster.store.keys.holder
        if self._is_struck():
            self._counted = self._promoting = 0.0
        if self._is_killed_in_its_promotion(since=cluster.now - passed):
            self._promoting = 0.0
        if holder is not None and cluster.is_promoting(holder):
            self._promoted, self._promoting = holder, self._promoting + passed
            return ""
        if holder is None or not _is_busy(cluster.postgres[holder]):
            self._counted += self._promoting + passed
            self._promoting = 0.0
        limit = cluster.settings_of(able[0]).ttl + PATIENCE
        if self._counted <= limit:
            return ""
        return (
            f"{cluster.now:.3f}: nobody has led for {self._counted:.0f} s, though "
            f"{able[0]} could"
        )

    def _is_struck(self) -> bool:
        """Whether the holder of the lease was struck since we looked last.  Between two
        looks it may have come back, renewed the lease, and been struck again."""
        lock = self._cluster.store.keys.lock
        if lock is None or self._cluster.is_attentive(lock.name):
            self._struck = None
            return False
        before, self._struck = self._struck, (lock.name, lock.ends_at)
        return before != self._struck

    def _is_killed_in_its_promotion(self, since: Instant) -> bool:
        if self._promoted is None:
            return False
        killed_at = self._cluster.hosts[self._promoted].postgres_killed_at
        return killed_at is not None and killed_at >= since


def able_to_lead(cluster: Cluster) -> list[MemberName]:
    """Who could lead now, by their names."""
    if cluster.is_paused or cluster.store.is_troubled or cluster.lossy:
        return []
    well = [name for name in sorted(cluster.postgres) if _is_well(cluster, name)]
    if any(_may_have_promised(cluster, name) for name in well):
        return []
    return [name for name in well if _may_lead(cluster, name, well)]


def _may_have_promised(cluster: Cluster, name: MemberName) -> bool:
    """P-FSAFE-06: it takes no lease for a ttl, and those behind it leave the race to it."""
    settings, member = cluster.settings_of(name), cluster.members[name]
    if not settings.failsafe_mode or member.daemon is None or member.incarnation == 1:
        return False
    return cluster.now < member.daemon.started_at + settings.ttl


def _is_well(cluster: Cluster, name: MemberName) -> bool:
    server, host, network = cluster.postgres[name], cluster.hosts[name], cluster.network
    if not server.is_open or server.replay_stands_at is not None:
        return False
    if (
        host.disk_is_full
        or host.disk_slowness > 1
        or host.extra.keys() - {PromotePostgres}
    ):
        return False
    return cluster.is_attentive(name) and network.is_well_between(name, STORE)


def _may_lead(cluster: Cluster, name: MemberName, well: list[MemberName]) -> bool:
    settings, server = cluster.settings_of(name), cluster.postgres[name]
    if not settings.tags.may_lead or settings.min_time_between_failovers:
        return False
    if settings.crash_loop_limit or settings.is_standby_cluster:
        return False
    listed = cluster.store.keys.failsafe if settings.failsafe_mode else None
    if listed and all(one.name != name for one in listed):
        return False  # the leader may go on without having asked it (P-FSAFE-03)
    others = [one for one in well if one != name and _talk(cluster, name, one)]
    if not settings.is_synchronous:
        status = cluster.store.keys.status
        lag = (status.optime if status else 0) - server.lsn
        return lag <= settings.maximum_lag_on_failover
    if not cluster.has_everything(name):
        return False
    sync = cluster.store.keys.sync
    if sync is None or sync.leader is None:
        return len(others) == len(cluster.postgres) - 1
    if settings.synchronous_mode != "quorum" or sync.leader == name:
        return sync.allows(name)
    voters = {voter.lower() for voter in sync.standbys}
    behind = sum(
        one.lower() in voters and cluster.postgres[one].lsn <= server.lsn
        for one in others
    )
    return behind >= _votes_needed(sync, is_voter=name.lower() in voters)


def _votes_needed(sync: SyncState, *, is_voter: bool) -> int:
    return sync.quorum if is_voter else sync.quorum + 1


def _talk(cluster: Cluster, one: MemberName, other: MemberName) -> bool:
    return cluster.network.is_well_between(one, other)


def _is_busy(server: SimulatedPostgres) -> bool:
    """Whether it starts, or stops in good order."""
    return server.running and (server.starting or server.stopping)
