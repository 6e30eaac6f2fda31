"""Tests for a DCS that was restored from a backup, emptied or replaced (KNOW-07)."""

import shutil
import threading
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.etcd.watch import WatchFeed
from regnal.bridges.dcs.etcd2.watch import Etcd2Feed
from regnal.bridges.dcs.etcd3.watch import Etcd3Feed
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyWritten,
    Revision,
    StoreWentBack,
)
from regnal.messages.dcs_commands import (
    ReadCluster,
    TouchMember,
    WriteConfig,
    WriteSync,
)
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.members import TTL, BridgeMember, deadline_in
from tests.servers.consul import ConsulCluster, needs_consul
from tests.servers.etcd import EtcdCluster, EtcdServer, back_up, needs_etcd, restore
from tests.servers.nats import NatsServer, needs_nats
from tests.servers.tcp_proxy import TcpProxy
from tests.servers.zookeeper import ZooKeeperEnsemble, needs_zookeeper
from tests.waiting import TIMEOUT, wait_for

pytestmark = pytest.mark.server

JoinCluster = Callable[..., BridgeMember]

FORMER = '{"ttl":21}'
LATER = '{"ttl":22}'


@pytest.fixture
def join() -> Iterator[JoinCluster]:
    members: list[BridgeMember] = []

    def join_as(
        section: str, options: dict[str, Any], ttl: float = TTL
    ) -> BridgeMember:
        dcs = open_dcs(
            section,
            options,
            namespace="service",
            scope="demo",
            member="ours",
            ttl=ttl,
        )
        members.append(BridgeMember("ours", dcs))
        return members[-1]

    yield join_as
    for member in members:
        member.bridge.stop()


def write(member: BridgeMember, config: str) -> None:
    """Write the configuration, and wait for both the response and the watch.

    The watch can be first. If the server were killed before it responds, the client
    would repeat the write on the server that replaces it.
    """
    command = WriteConfig(document=config, if_revision=None, deadline=deadline_in())
    member.request(KeyWritten, command)
    member.view(lambda view: view.config == config)


def observation_after_rollback(member: BridgeMember) -> ClusterObserved:
    """Check that the rollback is reported once, and return the observation that follows
    it.
    """
    member.emitter.wait_for_message(StoreWentBack)
    messages = [message for message, _ in member.emitter.emitted]
    index = next(
        n for n, each in enumerate(messages) if isinstance(each, StoreWentBack)
    )
    wait_for("the next message", lambda: len(member.emitter.emitted) > index + 1)
    assert member.emitter.count(StoreWentBack) == 1
    following, _ = member.emitter.emitted[index + 1]
    assert isinstance(following, ClusterObserved)
    return following


@needs_etcd
@pytest.mark.parametrize("section", ["etcd", "etcd3"])
def test_etcd_restored_from_a_backup_is_detected(
    section: str, join: JoinCluster, tmp_path: Path
) -> None:
    with EtcdCluster(tmp_path, size=1, with_v2=True) as cluster:
        member = join(section, {"hosts": cluster.hosts})
        write(member, FORMER)
        back_up(cluster, tmp_path / "backup")
        write(member, LATER)

        restore(cluster, tmp_path / "backup")
        assert observation_after_rollback(member).view.config == FORMER
        write(member, '{"ttl":23}')


@pytest.mark.slow
@needs_etcd
@pytest.mark.parametrize(
    ("section", "feed"), [("etcd", Etcd2Feed), ("etcd3", Etcd3Feed)]
)
def test_etcd_restored_between_read_and_watch_is_detected(
    section: str,
    feed: type[WatchFeed],
    join: JoinCluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """etcd accepts a watch from a revision that it has not reached."""
    is_restored, original_open = threading.Event(), feed.open

    def open_late(*arguments: Any) -> None:
        is_restored.wait(TIMEOUT)
        original_open(*arguments)

    with EtcdCluster(tmp_path, size=1, with_v2=True) as cluster:
        writer = join(section, {"hosts": cluster.hosts})
        write(writer, FORMER)
        back_up(cluster, tmp_path / "backup")
        write(writer, LATER)
        monkeypatch.setattr(feed, "open", open_late)
        member = join(section, {"hosts": cluster.hosts})
        member.view(lambda view: view.config == LATER)

        restore(cluster, tmp_path / "backup")
        cluster.wait_until_ready()
        is_restored.set()

        assert observation_after_rollback(member).view.config == FORMER


@needs_etcd
@pytest.mark.parametrize("section", ["etcd", "etcd3"])
def test_restored_etcd_is_detected_after_its_revision_has_advanced(
    section: str, join: JoinCluster, tmp_path: Path
) -> None:
    """Other clients advanced the revision, but the `sync` key is older than before."""

    def name_in_sync(leader: str, revision: Revision | None) -> Revision:
        command = WriteSync(
            leader=leader,
            standbys=(),
            quorum=0,
            if_revision=revision,
            deadline=deadline_in(),
        )
        member.request(KeyWritten, command)
        sync = member.view(lambda view: is_led_by(view, leader)).sync
        assert sync is not None
        return sync.revision

    def is_led_by(view: ClusterView, leader: str) -> bool:
        return view.sync is not None and view.sync.leader == leader

    with EtcdCluster(tmp_path, size=1, with_v2=True) as cluster:
        (server,) = cluster.servers
        with TcpProxy(server.client_port) as proxy:
            member = join(section, {"hosts": [proxy.host], "use_proxies": True})
            former = name_in_sync("pg1", None)
            back_up(cluster, tmp_path / "backup")
            name_in_sync("pg2", former)

            proxy.pause()
            restore(cluster, tmp_path / "backup")
            cluster.wait_until_ready()
            advance_revision(server, section)
            proxy.resume()
            member.send(ReadCluster(deadline=deadline_in()))
            assert is_led_by(observation_after_rollback(member).view, "pg1")


def advance_revision(server: EtcdServer, section: str) -> None:
    """Advance the revision by writing as another client of this etcd."""
    path, body, method = "/v3/kv/put", b'{"key":"eA==","value":"eA=="}', "POST"
    if section == "etcd":
        path, body, method = "/v2/keys/x", b"value=x", "PUT"
    request = urllib.request.Request(server.url + path, body, method=method)
    for _ in range(50):
        urllib.request.urlopen(request, timeout=5).close()


@pytest.mark.slow
@needs_etcd
def test_reinitialized_etcd_is_adopted_after_all_original_servers_are_lost(
    join: JoinCluster, tmp_path: Path
) -> None:
    """One of three servers was reinitialized and has a different cluster ID."""
    (tmp_path / "reinitialized").mkdir()
    reinitialized = EtcdCluster(
        tmp_path / "reinitialized",
        size=1,
        arguments=("--initial-cluster-token=reinitialized",),
    )
    with EtcdCluster(tmp_path) as cluster:
        member = join("etcd3", {"hosts": cluster.hosts})
        # Writing the member key makes the client discover the servers and the lease
        # TTL.
        touch = TouchMember(
            member="ours", document="{}", ttl=2.0, deadline=deadline_in()
        )
        member.request(KeyWritten, touch)
        write(member, FORMER)
        lost, *others = cluster.servers
        lost.kill()
        reinitialized.servers[0].url = lost.url
        with reinitialized:
            write(member, LATER)  # only the two original servers are used
            assert member.emitter.count(StoreWentBack) == 0
            for server in others:
                server.kill()
            rollback = member.emitter.wait_for_message(StoreWentBack)
            assert rollback.now.store != rollback.before.store
            write(member, '{"ttl":23}')


@needs_nats
def test_emptied_nats_is_detected(join: JoinCluster, tmp_path: Path) -> None:
    """WAIT-12: the member can also write to it again."""
    with NatsServer(tmp_path) as server:
        member = join("nats_kv", {"servers": [server.url]})
        write(member, FORMER)
    shutil.rmtree(tmp_path / "nats")
    with server:
        assert observation_after_rollback(member).view.config is None
        write(member, LATER)


@pytest.mark.slow
@needs_zookeeper
def test_emptied_zookeeper_is_detected(join: JoinCluster, tmp_path: Path) -> None:
    """ZooKeeper rejects a client that has seen a later transaction until its session
    ends.
    """
    with ZooKeeperEnsemble(tmp_path) as ensemble:
        (server,) = ensemble.servers
        member = join("zookeeper", {"hosts": ensemble.hosts}, ttl=2.0)
        for number in range(20):  # exceed the transactions that a fresh start creates
            write(member, f'{{"ttl":{20 + number}}}')
        server.kill()
        shutil.rmtree(server.folder)
        ensemble.start(server)
        ensemble.wait_until_ready()
        assert observation_after_rollback(member).view.config is None
        write(member, LATER)


@needs_consul
def test_emptied_consul_is_detected(join: JoinCluster, tmp_path: Path) -> None:
    with ConsulCluster(tmp_path, size=1) as cluster:
        (server,) = cluster.servers
        member = join("consul", cluster.section("ours"))
        for number in range(50):
            write(member, f'{{"ttl":{20 + number}}}')
        server.kill()
        shutil.rmtree(server.folder)
        cluster.start(server)
        cluster.wait_until_ready()
        assert observation_after_rollback(member).view.config is None
        write(member, LATER)
