"""Tests for ZooKeeper servers that crash, freeze, recover and lose their data."""

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from kazoo.client import KazooClient

from regnal.actors.rest.cluster import cluster_document
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSUnavailable
from regnal.bridges.dcs.lease_commands import perform_lease_command
from regnal.bridges.dcs.zookeeper.connection import (
    REPORT_FRACTION,
    ZooKeeperConnection,
    session_counted_from,
)
from regnal.messages.cluster import LeaderStatus
from regnal.messages.lease import (
    AcquireLeader,
    LeaderAcquired,
    LeaderRenewed,
    RenewLeader,
)
from regnal.runtime.open_dcs import open_dcs
from tests.actors.builders import configured
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.servers.ports import free_port
from tests.servers.zookeeper import (
    ZooKeeperEnsemble,
    ZooKeeperServer,
    needs_zookeeper,
)
from tests.waiting import TIMEOUT, assert_not_blocked, wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_zookeeper]

TTL = 30.0
SHORT_TTL = 3.0
STATUS = LeaderStatus(optime=7)

OpenDCS = Callable[..., DCS]


@pytest.fixture(scope="module")
def disposable_cluster(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[ZooKeeperEnsemble]:
    """Three servers for fault injection. Every test must leave them healthy."""
    with ZooKeeperEnsemble(tmp_path_factory.mktemp("fragile"), size=3) as ensemble:
        yield ensemble


@pytest.fixture
def opener(scope: str) -> Iterator[OpenDCS]:
    opened: list[DCS] = []

    def open_with(member: str, *hosts: str, ttl: float = TTL) -> DCS:
        dcs = open_dcs(
            "zookeeper",
            {"hosts": list(hosts)},
            namespace="service",
            scope=scope,
            member=member,
            ttl=ttl,
        )
        opened.append(dcs)
        return dcs

    yield open_with
    for dcs in opened:
        dcs.close()


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


@pytest.fixture
def operator(zookeeper: ZooKeeperEnsemble) -> Iterator[KazooClient]:
    """A client with which an administrator changes znodes manually."""
    client = KazooClient(zookeeper.hosts[0])
    client.start()
    yield client
    client.stop()
    client.close()


def server_of(
    connection: ZooKeeperConnection, ensemble: ZooKeeperEnsemble
) -> ZooKeeperServer:
    """Return the server that the connection uses."""
    dialing = connection._handler
    assert dialing is not None
    assert dialing.wire is not None
    port = dialing.wire.getpeername()[1]
    return next(server for server in ensemble.servers if server.client_port == port)


def server_of_the_lock(dcs: Any, ensemble: ZooKeeperEnsemble) -> ZooKeeperServer:
    return server_of(dcs._lock._sessions.current.connection, ensemble)


def test_lease_starts_at_the_last_request_known_to_the_zookeeper_leader() -> None:
    """Invariant 1: a follower may be cut off before it reports the last request."""
    timeout = 30.0
    reported_at = 100.0 - timeout * REPORT_FRACTION

    def lease_start(opened_at: float, *asked_at: float) -> float:
        wire = SimpleNamespace(
            opened_at=opened_at, asked_at=[*asked_at, 100.0], session_timeout=timeout
        )
        reply: Any = SimpleNamespace(wire=wire, asked_at=100.0)
        return session_counted_from(reply)

    assert (
        lease_start(10.0, 90.0, reported_at - 0.5, reported_at + 0.5)
        == reported_at - 0.5
    )
    assert lease_start(10.0, 90.0) == 90.0
    assert lease_start(99.9) == 99.9, "the leader knows of a new session immediately"


@pytest.mark.slow
def test_holder_s_lease_expires_before_the_session_on_an_isolated_follower(
    tmp_path: Path, opener: OpenDCS
) -> None:
    """Invariant 1, with a realistic tick time. The session expires less than one TTL
    after the last response.
    """
    ttl = 20.0
    with ZooKeeperEnsemble(tmp_path, size=3, tick_ms=2000) as ensemble:
        follower = ensemble.server_in("follower")
        local = opener("ours", follower.host)
        remote = opener("theirs", ensemble.server_in("leader").host)
        assert local.acquire_leader("ours", ttl, deadline_in()).granted
        started_at = boottime()
        while boottime() < started_at + 4:
            held = local.renew_leader("ours", ttl, deadline_in())
            assert held.granted
        follower.pause()
        wait_for(
            "the lease to expire",
            lambda: remote.acquire_leader("theirs", ttl, deadline_in()).granted,
        )
        assert boottime() >= held.asked_at + ttl
        follower.resume()


@pytest.mark.parametrize("fails", ["killed", "frozen"])
def test_the_loss_of_a_server_is_survived(
    fails: str, disposable_cluster: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    local, remote = (
        opener("ours", *disposable_cluster.hosts),
        opener("theirs", *disposable_cluster.hosts),
    )
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    with BackgroundWatch(remote) as watching:
        victim = server_of_the_lock(local, disposable_cluster)
        if fails == "killed":
            victim.kill()
        else:
            victim.pause()
        renewed = local.renew_leader("ours", TTL, deadline_in(TTL / 2))
        assert renewed.granted
        local.release_leader("ours", None, deadline_in())
        watching.until(lambda view: view.leader is None)
    if fails == "killed":
        disposable_cluster.start(victim)
    victim.resume()
    disposable_cluster.wait_until_ready()


def test_without_a_majority_nothing_is_granted(
    disposable_cluster: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    dcs = opener("ours", *disposable_cluster.hosts)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    for server in disposable_cluster.servers[1:]:
        server.pause()
    with assert_not_blocked("a majority"), pytest.raises(DCSUnavailable):
        dcs.renew_leader("ours", TTL, deadline_in(2.0))
    with pytest.raises(DCSUnavailable):
        dcs.read(deadline_in(1.0), consistent=True)
    for server in disposable_cluster.servers[1:]:
        server.resume()
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted
    disposable_cluster.wait_until_ready()


def test_watch_reports_when_no_server_responds(
    disposable_cluster: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    with BackgroundWatch(opener("ours", *disposable_cluster.hosts)) as watching:
        for server in disposable_cluster.servers:
            server.pause()
        wait_for("the watch to report the failure", lambda: watching.failures)
        watching.clear()
        for server in disposable_cluster.servers:
            server.resume()
        watching.until(lambda view: True)
    disposable_cluster.wait_until_ready()


def test_unconfirmed_release_leads_to_a_new_session(
    disposable_cluster: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    """Invariant 1: a delayed request is bound to the previous session."""
    dcs: Any = opener("ours", *disposable_cluster.hosts)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    before = dcs._lock._sessions.current
    for server in disposable_cluster.servers:
        server.pause()
    with pytest.raises(DCSUnavailable):
        dcs.release_leader("ours", STATUS, deadline_in(1.0))
    for server in disposable_cluster.servers:
        server.resume()
    disposable_cluster.wait_until_ready()
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    assert dcs._lock._sessions.current not in (None, before)
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted


def test_refused_connection_does_not_delay_the_request(
    disposable_cluster: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    hosts = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    dcs = opener("ours", *hosts, disposable_cluster.hosts[0])
    with assert_not_blocked("an unreachable server"):
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted


def test_lease_is_lost_with_the_session_and_can_be_acquired_again(
    tmp_path: Path, opener: OpenDCS
) -> None:
    """A server that was frozen for longer than the TTL expires all sessions."""
    with ZooKeeperEnsemble(tmp_path) as ensemble:
        local = opener("ours", *ensemble.hosts)
        remote = opener("theirs", *ensemble.hosts)
        assert local.acquire_leader("ours", SHORT_TTL, deadline_in()).granted
        local.touch_member("ours", "{}", SHORT_TTL, deadline_in())
        ensemble.servers[0].pause()
        with pytest.raises(DCSUnavailable):
            local.renew_leader("ours", SHORT_TTL, deadline_in(2 * SHORT_TTL))
        ensemble.servers[0].resume()
        wait_for(
            "the session to expire",
            lambda: remote.acquire_leader("theirs", TTL, deadline_in()).granted,
        )
        rejected = local.renew_leader("ours", SHORT_TTL, deadline_in())
        assert (rejected.granted, rejected.holder) == (False, "theirs")
        assert local.touch_member("ours", "{}", SHORT_TTL, deadline_in()).written


def test_wiped_dcs_is_repopulated(tmp_path: Path, opener: OpenDCS) -> None:
    """All sessions and parent znodes are lost."""
    with ZooKeeperEnsemble(tmp_path) as ensemble:
        dcs = opener("ours", *ensemble.hosts, ttl=SHORT_TTL)
        assert dcs.acquire_leader("ours", SHORT_TTL, deadline_in()).granted
        dcs.touch_member("ours", "{}", SHORT_TTL, deadline_in())
        with BackgroundWatch(
            opener("theirs", *ensemble.hosts, ttl=SHORT_TTL)
        ) as watching:
            (server,) = ensemble.servers
            server.kill()
            shutil.rmtree(server.folder)
            ensemble.start(server)
            ensemble.wait_until_ready()
            watching.until(lambda view: view.leader is None and not view.members)
            assert not dcs.renew_leader("ours", SHORT_TTL, deadline_in()).granted
            assert dcs.acquire_leader("ours", SHORT_TTL, deadline_in()).granted
            assert dcs.touch_member("ours", "{}", SHORT_TTL, deadline_in()).written
            assert dcs.write_config("{}", "absent", deadline_in()).written
            watching.until(
                lambda view: view.leader_name == "ours" and view.config == "{}"
            )


def test_invalid_foreign_znodes_are_ignored(
    zookeeper: ZooKeeperEnsemble, operator: KazooClient, opener: OpenDCS, scope: str
) -> None:
    dcs = opener("ours", *zookeeper.hosts)
    dcs.touch_member("ours", '{"state":"running"}', TTL, deadline_in())
    root = f"/service/{scope}"
    for path, value in {
        "config": b"\xff\xfe",
        "history": b"{",
        "sync": b"[]",
        "status": b"x" * 500_000,
        "members/odd": b"\x00",
        "members/folder/with/nothing": b"",
        "notes/of/others": b"else",
    }.items():
        operator.create(f"{root}/{path}", value, makepath=True)
    view = dcs.read(deadline_in(), consistent=True)
    assert [member.name for member in view.members] == ["odd", "ours"]
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    dcs.delete_cluster(deadline_in())
    assert dcs.read(deadline_in(), consistent=True).members == ()


def test_unchanged_member_key_is_not_written(
    zookeeper: ZooKeeperEnsemble, operator: KazooClient, opener: OpenDCS, scope: str
) -> None:
    dcs = opener("ours", *zookeeper.hosts)
    path = f"/service/{scope}/members/ours"
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    before = operator.get(path)[1]
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    assert operator.get(path)[1] == before
    dcs.touch_member("ours", '{"state":"running"}', TTL, deadline_in())
    assert operator.get(path)[1].version == before.version + 1


def test_cluster_document_shows_the_current_member_state(
    zookeeper: ZooKeeperEnsemble, opener: OpenDCS
) -> None:
    """DCS-ZK-10: the response to `GET /cluster` is built from the latest view."""
    local, remote = (opener(name, *zookeeper.hosts) for name in ("ours", "theirs"))
    with BackgroundWatch(remote) as watching:
        local.touch_member("ours", '{"state":"running"}', TTL, deadline_in())
        watching.until(lambda view: view.member("ours") is not None)
        watching.clear()
        local.touch_member("ours", '{"state":"stopped"}', TTL, deadline_in())
        _, view = watching.until(lambda view: True)
    document = json.loads(cluster_document(view, configured().settings))
    assert [each["state"] for each in document["members"]] == ["stopped"]


def test_manually_deleted_leader_key_is_lost_and_can_be_acquired(
    zookeeper: ZooKeeperEnsemble, operator: KazooClient, opener: OpenDCS, scope: str
) -> None:
    local, remote = (
        opener("ours", *zookeeper.hosts),
        opener("theirs", *zookeeper.hosts),
    )
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    operator.delete(f"/service/{scope}/leader")
    assert not local.renew_leader("ours", TTL, deadline_in()).granted
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    operator.delete(f"/service/{scope}/leader")
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    local.release_leader("ours", STATUS, deadline_in())
    assert remote.renew_leader("theirs", TTL, deadline_in()).granted


def test_lease_is_no_longer_than_the_granted_session(
    zookeeper: ZooKeeperEnsemble, opener: OpenDCS, caplog: pytest.LogCaptureFixture
) -> None:
    """The test server's `maxSessionTimeout` is one hour."""
    dcs = opener("ours", *zookeeper.hosts)
    for command in (AcquireLeader, RenewLeader):
        before = boottime()
        request = command(member="ours", ttl=7200.0, deadline=before + TIMEOUT)
        outcome = perform_lease_command(dcs, request, None, boottime)
        assert isinstance(outcome, LeaderAcquired | LeaderRenewed)
        assert outcome.ttl == 3600
        assert outcome.valid_until <= boottime() + 3600
    assert caplog.text.count("Raise maxSessionTimeout") == 1
