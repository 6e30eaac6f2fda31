"""A two-site simulation: a cluster, a standby cluster that replicates from it, and the
link between them.

    sites = TwoSites(ACTORS, seed=7)
    sites.start()
    sites.switch_over(sites.east, sites.west)     # planned site switchover
    sites.cut()
    sites.run(seconds=60)

Each site has its own DCS. After every event, the safety invariants are checked at both
sites, together with one more: a standby cluster accepts no writes. After a planned site
switchover, only one site is therefore writable.
"""

from collections.abc import Sequence
from itertools import product
from typing import Any

from regnal.actors.step import ActorDefinition
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.settings import StandbyCluster
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.world import SimulatedCluster

DEMOTION_TIMEOUT: Seconds = 90.0
"""Time within which a cluster must stop accepting writes when it becomes a standby
cluster.

It covers a checkpoint and a fast shutdown, which waits for an unresponsive standby
until the WAL sender times out.
"""

DEFAULT_TIMEOUT: Seconds = 300.0


class TwoSites:
    """Two simulated clusters. Initially, `east` accepts writes and `west` is its
    standby cluster.
    """

    def __init__(
        self,
        actors: Sequence[ActorDefinition[Any]],
        *,
        seed: int = 0,
        members: int = 2,
        **settings: Any,
    ) -> None:
        east = tuple(f"east{number + 1}" for number in range(members))
        west = tuple(f"west{number + 1}" for number in range(members))
        self.east = SimulatedCluster(east, actors, seed=seed, **settings)
        self.west = SimulatedCluster(
            west,
            actors,
            other_site=self.east,
            standby_cluster=remote_of(self.east),
            **settings,
        )
        self._demoted_at: dict[int, Instant] = {}
        """The time at which each site last became a standby cluster, keyed by its index
        in `both`.
        """

    @property
    def both(self) -> tuple[SimulatedCluster, SimulatedCluster]:
        return self.east, self.west

    @property
    def now(self) -> Instant:
        return self.east.now

    @property
    def writable(self) -> set[MemberName]:
        """Return the members that accept writes, at either site."""
        return self.east.primaries | self.west.primaries

    def start(self) -> None:
        """Create `east`, clone `west` from it, and start the clients."""
        self.east.start()
        self.east.start_traffic()
        self.run(30)
        self.west.start()
        self.west.start_traffic()
        self.run_until(lambda: self.is_following(self.west), "west follows")

    def run(self, seconds: Seconds) -> None:
        self.east.scheduler.run_until(self.now + seconds, self.check_invariants)

    def run_until(
        self, condition: Any, what: str, within: Seconds = DEFAULT_TIMEOUT
    ) -> None:
        """Run until `condition()` is true. Raises AssertionError if that takes longer than
        `within`.
        """
        end = self.now + within
        while not condition():
            assert self.now < end, f"{self.now:.0f}: timed out waiting until {what}"
            self.run(0.1)

    def is_following(self, site: SimulatedCluster) -> bool:
        """Return True if the site's leader streams from the other site and all of its
        other members stream too.
        """
        leader = site.dcs.keys.holder
        return (
            leader is not None
            and not site.primaries
            and all(server.streaming for server in site.postgres.values())
            and site.postgres[leader].sender not in site.postgres
        )

    def cut(self) -> None:
        """Cut the link between the sites, so that no member reaches the other site."""
        for pair in product(self.east.members, self.west.members):
            self.east.partition(*pair)

    def reconnect(self) -> None:
        """Restore the link between the sites."""
        for pair in product(self.east.members, self.west.members):
            self.east.network.cut.discard(frozenset(pair))

    def demote(self, site: SimulatedCluster) -> None:
        """Make the site a standby cluster of the other site, as `demote-cluster` does."""
        other = self.west if site is self.east else self.east
        self._demoted_at[self.both.index(site)] = self.now
        site.configure(standby_cluster=remote_of(other))

    def promote(self, site: SimulatedCluster) -> None:
        """Promote a standby cluster, as `promote-cluster` does."""
        site.configure(standby_cluster=None)

    def switch_over(self, source: SimulatedCluster, target: SimulatedCluster) -> None:
        """Perform a planned site switchover: wait until `source` no longer accepts
        writes, then promote `target`.
        """
        self.demote(source)
        self.run_until(lambda: _has_standby_leader(source), "writes have stopped")
        self.promote(target)
        self.run_until(lambda: target.primaries, "the other site accepts writes")

    def check_invariants(self) -> None:
        """Check the invariants of both sites, and that no standby cluster accepts
        writes. Raises InvariantViolation on a violation.
        """
        for number, site in enumerate(self.both):
            site.check_invariants()
            if not site.primaries or site.settings.get("standby_cluster") is None:
                continue
            demoted_at = self._demoted_at.get(number, float("-inf"))
            if self.now > demoted_at + DEMOTION_TIMEOUT:
                (name, *_) = sorted(site.primaries)
                raise InvariantViolation(
                    f"{self.now:.3f}: invariant 1: {name} accepts writes "
                    "in a standby cluster"
                )


def remote_of(site: SimulatedCluster) -> StandbyCluster:
    """Return the `standby_cluster` setting with which another site replicates from this
    site's current leader.
    """
    return StandbyCluster(host=",".join(site.members))


def _has_standby_leader(site: SimulatedCluster) -> bool:
    leader = site.dcs.keys.holder
    if leader is None or site.primaries:
        return False
    server = site.postgres[leader]
    return server.is_open and server.role == "standby"
