"""Two sites: replication, switchover, partition, failover and rejoining.

Each test leaves east as the primary site and west as its standby cluster.
"""

import time
from collections.abc import Iterator

import pytest

from regnal.demo.cluster import DemoMember
from tests.faults.lab import TTL, hold_for
from tests.faults.network import needs_namespaces
from tests.faults.two_sites import Site, SitePair, two_sites
from tests.servers.etcd import needs_etcd
from tests.servers.members import journal_messages, last_record

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_etcd]


@pytest.fixture(scope="module")
def shared_sites() -> Iterator[SitePair]:
    with two_sites() as running:
        yield running


@pytest.fixture
def sites(shared_sites: SitePair) -> SitePair:
    shared_sites.wait_until_replicating()
    return shared_sites


def test_standby_cluster_replicates_and_accepts_no_writes(sites: SitePair) -> None:
    """SBY-01, SBY-03, SBY-05, SBY-12, SBY-13, P-SBY-01: the replica cascades from the
    standby leader.
    """
    leader = sites.west.wait_for("standby-leader")
    assert sites.west.cluster.get(leader, "patroni")["role"] == "standby_leader"
    assert sites.west.cluster.status(leader, "primary") == 503
    assert sites.west.writable() == []
    (other,) = (m for m in sites.west.members if m is not leader)
    assert senders(sites.west, leader) == [other.name]
    assert leader.name in senders(sites.east, sites.east.wait_for("primary"))


def test_standby_cluster_survives_restart_switchover_and_failure(
    sites: SitePair,
) -> None:
    """SBY-07: after a restart, a switchover and the loss of the standby leader."""
    west = sites.west
    leader = west.wait_for("standby-leader")
    west.ctl("restart", "west", leader.name, "--force")
    sites.wait_until_replicating()

    leader = west.wait_for("standby-leader")
    (other,) = (m for m in west.members if m is not leader)
    output = west.ctl(
        *("switchover", "west", "--leader", leader.name),
        *("--candidate", other.name, "--force"),
    )
    assert f'Successfully switched over to "{other.name}"' in output
    sites.wait_until_replicating()
    assert west.leader("standby-leader") is other

    west.cluster.kill(other)
    west.wait("another", lambda: west.leader("standby-leader") not in (None, other))
    west.cluster.start(other)
    sites.wait_until_replicating()


def test_standby_cluster_follows_a_remote_switchover(sites: SitePair) -> None:
    """P-SBY-01, SBY-10, SBY-11: its members report the new timeline."""
    east, former = sites.east, sites.east.wait_for("primary")
    (candidate,) = (m for m in east.members if m is not former)
    east.ctl(
        *("switchover", "east", "--leader", former.name),
        *("--candidate", candidate.name, "--force"),
    )
    sites.wait_until_replicating()
    timeline = east.timeline(candidate)
    assert timeline > 1
    for member in sites.west.members:
        sites.west.wait(
            "its timeline", lambda m=member: sites.west.timeline(m) == timeline
        )


def test_changed_remote_settings_apply_at_runtime(sites: SitePair) -> None:
    """SBY-01, SBY-08: another address, and another archive for all members."""
    primary = sites.east.wait_for("primary")
    sites.west.ctl(
        *("edit-config", "west", "--force"),
        *("-s", f"standby_cluster.host={primary.host}"),
        *("-s", "standby_cluster.restore_command=false"),
    )
    leader = sites.west.wait_for("standby-leader")
    sites.west.wait(
        "the address",
        lambda: f"host={primary.host} " in setting(sites.west, leader, "conninfo"),
    )
    for member in sites.west.members:
        sites.west.wait(
            "the archive",
            lambda m=member: setting(sites.west, m, "restore_command") == "false",
        )
    sites.wait_until_replicating()
    sites.west.ctl(
        *("edit-config", "west", "--force"),
        *("-s", f"standby_cluster.host={sites.east.remote['host']}"),
        *("-s", "standby_cluster.restore_command=null"),
    )


def test_paused_standby_cluster_keeps_its_upstreams(sites: SitePair) -> None:
    """P-SBY-03, P-SBY-07: the standby leader keeps its key beyond `ttl`. When its
    daemon is killed and the key expires, no member changes its upstream.
    """
    west, leader = sites.west, sites.west.wait_for("standby-leader")
    (other,) = (m for m in west.members if m is not leader)
    west.ctl("pause", "--wait")
    hold_for(TTL + 5)
    assert west.leader("standby-leader") is leader
    followed = setting(west, other, "conninfo")
    west.cluster.kill_daemon(leader)
    west.wait(
        "the leader key to expire",
        lambda: all(
            m["role"] == "replica"
            for m in west.cluster.get(other, "cluster")["members"]
        ),
    )
    assert f"host={leader.host}" in followed
    assert setting(west, other, "conninfo") == followed
    west.cluster.start(leader)
    west.ctl("resume", "--wait")


def test_site_switchover_and_back_needs_no_rewind_and_loses_no_rows(
    sites: SitePair,
) -> None:
    for source, target in ((sites.east, sites.west), (sites.west, sites.east)):
        started = {m.name: last_record(m) for m in source.members}
        demote(source, target)
        assert sites.east.writable() == sites.west.writable() == []
        promote(sites, target)
        sites.wait_until_replicating()
        for member in source.members:
            for kind in ("rewind_postgres", "clone_postgres"):
                assert not journal_messages(member, kind, started[member.name]), (
                    member.name,
                    kind,
                )
        assert sites.lost_rows(target) == set()


def test_isolated_site_rejoins_after_site_failover(sites: SitePair) -> None:
    """SBY-09, SBY-10, P-SBY-02: only the rows written during the partition are lost."""
    sent = list(sites.writer.acknowledged)
    leader = sites.west.wait_for("standby-leader")
    sites.west.wait("its rows", lambda: set(sent) <= sites.west.rows(leader))
    sites.cut()
    since = time.monotonic()
    sites.east.wait("rows", lambda: sites.writer.commits_since(since) > 50)
    promote(sites, sites.west, written=False)
    sites.heal()
    demote(sites.east, sites.west)
    joined_at = len(sites.writer.acknowledged)
    sites.wait_until_replicating()
    sites.west.wait("commits", lambda: len(sites.writer.acknowledged) > joined_at + 50)
    discardable = set(sites.writer.acknowledged[len(sent) : joined_at])
    assert sites.lost_rows(sites.west) <= discardable
    assert sites.lost_rows(sites.west), "east wrote nothing while it was cut off"
    demote(sites.west, sites.east)
    promote(sites, sites.east)


def demote(source: Site, target: Site) -> None:
    """Demote `source` to a standby cluster of `target`."""
    remote = [
        f"--{name.replace('_', '-')}={value}" for name, value in target.remote.items()
    ]
    output = source.ctl("demote-cluster", source.name, "--force", *remote)
    assert "cluster is successfully demoted" in output
    assert source.writable() == []


def promote(sites: SitePair, target: Site, *, written: bool = True) -> None:
    """Promote `target`. If `written`, wait until clients commit there."""
    started = time.monotonic()
    output = target.ctl("promote-cluster", target.name, "--force")
    assert "cluster is successfully promoted" in output
    target.wait_for("primary")
    if written:
        target.wait("commits", lambda: sites.writer.commits_since(started) > 50)


def senders(site: Site, member: DemoMember) -> list[str]:
    query = "SELECT application_name FROM pg_stat_replication ORDER BY 1"
    return [name for (name,) in site.query(member, query) or ()]


def setting(site: Site, member: DemoMember, name: str) -> str:
    name = "primary_conninfo" if name == "conninfo" else name
    return str((site.query(member, f"SHOW {name}") or [("",)])[0][0])
