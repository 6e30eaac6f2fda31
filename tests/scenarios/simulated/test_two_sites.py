"""Simulated switchover and failover between two sites (SBY, P-SBY)."""

from typing import Any

import pytest

from regnal.actors.registry import ACTORS
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.sites import TwoSites

pytestmark = pytest.mark.heavy


REBUILT: dict[str, Any] = {
    "remove_data_directory_on_diverged_timelines": True,
    "remove_data_directory_on_rewind_failure": True,
}
"""Promoting a member that missed the last promotion reuses a timeline number."""


def stable_sites(seed: int = 0, **settings: Any) -> TwoSites:
    sites = TwoSites(ACTORS, seed=seed, **settings)
    sites.start()
    return sites


def test_site_switchover_and_back_needs_no_rewind_and_loses_nothing() -> None:
    sites = stable_sites()
    for source, target in ((sites.east, sites.west), (sites.west, sites.east)):
        logs = {name: s.generation for name, s in source.postgres.items()}
        sites.switch_over(source, target)
        sites.run_until(lambda s=source: sites.is_following(s), "it follows")
        (primary,) = target.primaries
        assert target.has_all_acknowledged(primary)
        assert {n: s.generation for n, s in source.postgres.items()} == logs


@pytest.mark.slow
def test_after_an_unplanned_move_the_lost_site_is_rewound_and_follows() -> None:
    """SBY-09, SBY-10: both sites accept writes meanwhile, at the administrator's
    request.
    """
    sites = stable_sites()
    sites.cut()
    sites.run(20)
    sites.promote(sites.west)
    sites.run_until(lambda: sites.west.primaries, "west accepts writes")
    sites.run(20)
    assert len(sites.writable) == 2
    sites.reconnect()
    sites.demote(sites.east)
    sites.run_until(lambda: sites.is_following(sites.east), "east follows")
    assert sites.writable == sites.west.primaries
    sites.switch_over(sites.west, sites.east)
    sites.run_until(lambda: sites.is_following(sites.west), "west follows")


def test_standby_cluster_survives_failures_of_its_leader() -> None:
    """SBY-07: a crash, a switchover, and the loss of its host."""
    sites = stable_sites()
    west = sites.west
    leader = leader_of(west)
    west.kill_postgres(leader)
    sites.run(5)
    sites.run_until(lambda: sites.is_following(west), "a restarted leader follows")
    assert leader_of(west) == leader
    (other,) = set(west.members) - {leader}
    west.request_switchover(leader, other)
    sites.run_until(lambda: leader_of(west) == other, "a switchover")
    sites.run_until(lambda: sites.is_following(west), "the new leader follows")
    assert west.dcs.keys.failover is None
    west.kill_host(other)
    sites.run_until(lambda: leader_of(west) == leader, "a failover")
    west.start(other)
    sites.run_until(lambda: sites.is_following(west), "both follow")


def test_the_new_primary_of_the_remote_is_followed() -> None:
    sites = stable_sites()
    (former,) = sites.east.primaries
    sites.east.kill_host(former)
    sites.run_until(lambda: sites.east.primaries, "another primary")
    sites.run_until(lambda: sites.is_following(sites.west), "west follows it")
    sites.east.start(former)
    sites.run(30)
    assert sites.is_following(sites.west)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_standby_cluster_never_accepts_writes_under_random_faults(seed: int) -> None:
    """The invariants are checked after every event (docs/architecture.md)."""
    sites = stable_sites(seed, **REBUILT)
    rng = sites.east.scheduler.rng
    source, target = sites.both
    for _ in range(4):
        for _ in range(4):
            site = rng.choice(sites.both)
            name = rng.choice(sorted(site.members))
            inject_fault(
                sites, site, name, rng.choice(("host", "daemon", "cut", "key"))
            )
            sites.run(rng.uniform(0, 40))
            sites.reconnect()
            for each in sites.both:
                each.repair_all()
        sites.run_until(lambda t=target: sites.is_following(t), "it follows again")
        sites.switch_over(source, target)
        source, target = target, source


def inject_fault(sites: TwoSites, site: SimulatedCluster, name: str, what: str) -> None:
    match what:
        case "host":
            site.kill_host(name)
        case "daemon":
            site.freeze(name)
        case "cut":
            sites.cut()
        case "key":
            site.request_switchover(leader_of(site), name)


def leader_of(site: SimulatedCluster) -> str | None:
    return site.dcs.keys.holder


def test_standby_leader_restores_the_initialize_key_after_a_dcs_wipe() -> None:
    sites = stable_sites()
    west = sites.west
    identifier = west.dcs.keys.initialize

    west.dcs.wipe()
    sites.run(60)

    assert west.dcs.keys.initialize == identifier
    assert sites.is_following(west)
