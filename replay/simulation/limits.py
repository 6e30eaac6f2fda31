"""Recognize the limits of the guarantees that the manual states, so that runs can be counted.

Each test uses the true state of the simulation, and is as narrow as the manual's wording. The
simulated administrator does not avoid these situations.
"""

from collections.abc import Mapping
from math import inf
from typing import NoReturn, Protocol

from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.settings import Settings
from regnal.messages.term_record import Term
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.network import DCS_ENDPOINT, Network
from regnal.replay.simulation.postgres import SimulatedPostgres

LIMITS: Mapping[str, str] = {
    "second_cluster": "an empty member reached a wiped DCS alone",
    "revived_term": "a member that missed the last term led after data loss in the DCS",
    "older_disk": "a member that `sync` trusts returned with older data",
    "deleted_leader_key": "the leader key was deleted while its daemon could not react",
    "drill_meets_empty_dcs": "a member returned from a drill to a DCS that had lost its keys",
    "drill_without_record": "a member returned from a drill to a cluster without a term record",
    "unfenced_primary": "a primary that no guard could stop ran beside its successor",
    "lag_limit": "every standby exceeded maximum_lag_on_failover",
    "diverged_candidates": "only members that had diverged from the lost leader were left",
    "lost_candidates": "the members that `sync` allows lost their data",
    "omitted_member": "after data loss in the DCS, `sync` omitted the member with the most WAL",
    "disputed_term": "too few members showed that the DCS had been restored",
    "missed_upgrades": "a standby returned with data that the current upgrade's record does not name",
}
"""The name and description of each limit. The manual gives the conditions and remedies."""

NOTICE_TIME: Seconds = 5.0
"""Time that a running daemon gets to reach the DCS or another member."""


class LimitReached(Exception):
    """Raised if a run has met a limit after which the invariants no longer apply."""


class LimitState(Protocol):
    """The simulation state that `LimitWatch` reads."""

    postgres: dict[MemberName, SimulatedPostgres]
    hosts: dict[MemberName, SimulatedHost]
    unfenced: set[MemberName]
    network: Network
    dcs: SimulatedDCS
    lossy: float

    @property
    def now(self) -> Instant: ...

    @property
    def primaries(self) -> set[MemberName]: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def is_caught_up(self, name: MemberName) -> bool: ...

    def has_all_acknowledged(self, name: MemberName) -> bool: ...


class LimitWatch:
    def __init__(self, cluster: LimitState) -> None:
        self.met: set[str] = set()
        """The keys of `LIMITS` that the run has met."""

        self.has_ended_run = False
        self.emptied: set[MemberName] = set()
        """Members that have lost their disk."""

        self.reverted: set[MemberName] = set()
        """Members whose disk was replaced by an older one, and that have not caught up since."""

        self._cluster = cluster
        self._lacked_record = False
        self._without_key: dict[MemberName, Instant] = {}
        self._silent_at: dict[tuple[str, str], Instant] = {}
        """The last time that the daemon of the first endpoint could not reach the second."""

    def watch(self) -> None:
        """Note which daemons cannot communicate now."""
        cluster = self._cluster
        for name in cluster.postgres:
            is_down = not cluster.is_caught_up(name)
            for other in (DCS_ENDPOINT, *cluster.postgres):
                is_slow = other == DCS_ENDPOINT and (
                    cluster.lossy or cluster.dcs.watch_lag or cluster.dcs.read_lag
                )
                if (
                    is_down
                    or is_slow
                    or not cluster.network.is_healthy_between(name, other)
                ):
                    self._silent_at[name, other] = cluster.now
        self.reverted = {
            name
            for name in self.reverted
            if not (
                cluster.postgres[name].streaming and cluster.has_all_acknowledged(name)
            )
        }

    def note_deleted_key(self) -> None:
        for name in self._cluster.primaries:
            self._without_key[name] = self._cluster.now

    def note_return_from_drill(self, name: MemberName) -> None:
        """Note a member whose later record would be the only one that an empty DCS gets."""
        dcs = self._cluster.dcs
        if dcs.keys.initialize is None or dcs.is_losing_data:
            self.end_run("drill_meets_empty_dcs")
        self._lacked_record |= dcs.keys.term is None

    def check_creation(self, name: MemberName) -> None:
        """Raise LimitReached if initdb runs because no member with data can tell the DCS."""
        servers = self._cluster.postgres
        with_data = [other for other in servers if servers[other].exists]
        if not with_data or self._cluster.dcs.lost_at == -inf:
            return
        since = max(self._cluster.dcs.lost_at, self._cluster.now - 2 * NOTICE_TIME)
        if not any(self._has_reached(one, DCS_ENDPOINT, since) for one in with_data):
            self.end_run("second_cluster")

    def check_claim(self, name: MemberName, term: Term) -> None:
        """Raise LimitReached if a member claims without the acknowledged commits or beside another
        primary, and nothing could have shown it that.
        """
        cluster = self._cluster
        lacks_commits = not cluster.has_all_acknowledged(name)
        if not lacks_commits and cluster.primaries <= {name}:
            return
        if lacks_commits and self.reverted and cluster.settings_of(name).is_synchronous:
            sync = cluster.dcs.keys.sync
            if sync is not None and any(map(sync.allows, self.reverted)):
                self.end_run("older_disk")
        if not cluster.dcs.has_forgotten(term):
            return
        since = cluster.now - NOTICE_TIME
        found, endpoints = cluster.dcs.keys.term, [DCS_ENDPOINT, name]
        if cluster.dcs.keys.sync is None and cluster.dcs.deleted_sync is not None:
            found, endpoints = term, [name]  # no member writes a deleted key back
        if not any(
            self._has_reached(other, endpoint, since)
            for other in self.find_later_records(found)
            for endpoint in endpoints
        ):
            self.end_run("revived_term")

    def check_new_primary(self, name: MemberName) -> None:
        """Raise LimitReached if nothing could show that the member comes from a drill."""
        cluster = self._cluster
        is_mixed = any(host.runs_patroni for host in cluster.hosts.values())
        if cluster.postgres[name].has_drill_rows and (is_mixed or self._lacked_record):
            self.end_run("drill_without_record")

    def check_promotion(self, name: MemberName) -> None:
        """As `check_new_primary`, or if the former primary could not react to the deletion of its key."""
        self.check_new_primary(name)
        cluster = self._cluster
        for former in cluster.primaries - {name}:
            if former in cluster.unfenced:
                self.met.add("unfenced_primary")
            deleted_at = self._without_key.get(former, -inf)
            is_recent = cluster.now < deleted_at + cluster.settings_of(former).ttl
            if is_recent and not self._has_reached(former, name, deleted_at):
                self.end_run("deleted_leader_key")

    def find_later_records(self, found: Term | None) -> list[MemberName]:
        """Return the members that have stored writes which the record `found` lacks."""
        return [
            name
            for name, server in self._cluster.postgres.items()
            if server.saved_view
            and (own := server.saved_view.term)
            and not (found and found.descends_from(own))
        ]

    def _has_reached(self, name: MemberName, other: str, since: Instant) -> bool:
        return self._silent_at.get((name, other), -inf) < since

    def end_run(self, limit: str) -> NoReturn:
        self.met.add(limit)
        self.has_ended_run = True
        raise LimitReached(limit)
