"""Tests for etcd servers that crash, freeze, recover or respond incorrectly."""

import contextlib
import itertools
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.etcd import watch as etcd_watch
from regnal.bridges.dcs.etcd3.protocol import encode_base64
from regnal.bridges.dcs.http.retry import ServerFailed
from regnal.bridges.dcs.interface import DCS, DCSUnavailable, DCSUnsupported
from regnal.bridges.interface import Clock
from regnal.messages.cluster import LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.fake_etcd import FakeEtcdServer
from tests.bridges.dcs.offset_clock import OffsetClock
from tests.servers.etcd import (
    EtcdCluster,
    EtcdServer,
    needs_etcd,
    needs_strace,
    stuck_disk,
)
from tests.servers.ports import free_port
from tests.servers.tcp_proxy import TcpProxy
from tests.waiting import FOREVER, TIMEOUT, assert_not_blocked, wait_for

pytestmark = [pytest.mark.server, needs_etcd]

TTL = 30.0


@pytest.fixture(scope="module")
def disposable_cluster(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[EtcdCluster]:
    """A cluster for fault injection. Every test must leave it healthy."""
    with EtcdCluster(tmp_path_factory.mktemp("fragile")) as cluster:
        yield cluster


@pytest.fixture
def untouched(tmp_path: Path) -> Iterator[EtcdCluster]:
    """A fresh cluster, so that expiring keys of other tests cause no extra requests."""
    with EtcdCluster(tmp_path, size=1) as cluster:
        yield cluster


OpenDCS = Callable[..., DCS]


@pytest.fixture
def opener(scope: str) -> Iterator[OpenDCS]:
    opened: list[DCS] = []

    def open_with(
        member: str, clock: Clock = boottime, section: str = "etcd3", **options: Any
    ) -> DCS:
        dcs = open_dcs(
            section,
            options,
            namespace="service",
            scope=scope,
            member=member,
            ttl=TTL,
            clock=clock,
        )
        opened.append(dcs)
        return dcs

    yield open_with
    for dcs in opened:
        dcs.close()


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def server_in_use(dcs: Any, cluster: EtcdCluster) -> EtcdServer:
    current = dcs._client.failover.endpoints.current
    return next(server for server in cluster.servers if server.url == current)


def test_lease_and_watch_survive_a_server_crash(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    local = opener("ours", hosts=disposable_cluster.hosts)
    remote = opener("theirs", hosts=disposable_cluster.hosts)
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    with BackgroundWatch(remote) as watching:
        remote.touch_member("theirs", "{}", TTL, deadline_in())
        victim = server_in_use(remote, disposable_cluster)
        victim.kill()
        assert local.renew_leader("ours", TTL, deadline_in()).granted
        local.release_leader("ours", None, deadline_in())
        watching.until(lambda view: view.leader is None)
        assert watching.failures == []
    disposable_cluster.start(victim)
    disposable_cluster.wait_until_ready()


def test_only_one_server_needs_to_be_configured(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """DCS-ETCD-09, DCS-ETCD-02: the other servers are discovered through it."""
    dcs = opener("ours", hosts=disposable_cluster.hosts[:1])
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    assert server_in_use(dcs, disposable_cluster) is disposable_cluster.servers[0]
    disposable_cluster.servers[0].kill()
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    disposable_cluster.start(disposable_cluster.servers[0])
    disposable_cluster.wait_until_ready()


def test_servers_are_not_discovered_behind_a_proxy(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    dcs: Any = opener("ours", hosts=disposable_cluster.hosts[:1], use_proxies=True)
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    assert dcs._client.endpoints.in_order() == (disposable_cluster.servers[0].url,)


def test_a_frozen_server_leaves_time_for_the_others(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """DCS-ETCD-10: an unresponsive server gets only a share of the timeout."""
    dcs = opener("ours", hosts=disposable_cluster.hosts)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    victim = server_in_use(dcs, disposable_cluster)
    victim.pause()
    assert dcs.renew_leader("ours", TTL, deadline_in(6.0)).granted
    victim.resume()
    disposable_cluster.wait_until_ready()


def test_a_write_does_not_wait_for_the_timeout_of_a_frozen_server(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """TAKE-19: a leader whose standby was on that host has no time for it."""
    dcs: Any = opener("ours", hosts=disposable_cluster.hosts)
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    leader = disposable_cluster.leader
    used = next(one for one in disposable_cluster.servers if one is not leader)
    dcs._client.endpoints.record_response(used.url)
    status = LeaderStatus(optime=1)
    dcs.write_status(status, False, deadline_in())
    used.pause()
    try:
        with assert_not_blocked("the frozen server"):
            assert dcs.write_status(status, False, deadline_in(4 * FOREVER)).written
    finally:
        used.resume()
    disposable_cluster.wait_until_ready()


@pytest.mark.slow
@pytest.mark.parametrize("section", ["etcd3", "etcd"])
def test_a_watch_leaves_a_frozen_server(
    section: str, tmp_path: Path, opener: OpenDCS, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P-DCS-06: this holds even if the member sends no other requests."""
    monkeypatch.setattr(etcd_watch, "IDLE_PROBE_AFTER", 0.5)
    with EtcdCluster(tmp_path, with_v2=True) as cluster:
        local = opener("ours", section=section, hosts=cluster.hosts)
        remote = opener("theirs", section=section, hosts=cluster.hosts)
        with BackgroundWatch(remote) as watching:
            remote.touch_member("theirs", "{}", TTL, deadline_in())
            server_in_use(remote, cluster).pause()
            assert local.acquire_leader("ours", TTL, deadline_in()).granted
            watching.until(lambda view: view.leader is not None)


def test_unconfirmed_release_leads_to_a_new_session(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """Invariant 1: a delayed request is bound to the previous lease.

    A handover that was applied but not confirmed is recognized and can be withdrawn.
    """
    dcs: Any = opener("ours", hosts=disposable_cluster.hosts)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    before = dcs._session.lease
    for server in disposable_cluster.servers:
        server.pause()
    with pytest.raises(DCSUnavailable):
        dcs.release_leader("ours", None, deadline_in(1.0))
    for server in disposable_cluster.servers:
        server.resume()
    disposable_cluster.wait_until_ready()
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    assert dcs._session.lease not in (None, before)
    status = LeaderStatus(optime=7)
    assert dcs.hand_over_leader("ours", "theirs", status, TTL, deadline_in()).granted
    dcs._session.abandon(dcs._session.lease)
    again = dcs.hand_over_leader("ours", "theirs", status, TTL, deadline_in())
    assert again.granted
    assert dcs.withdraw_hand_over("ours", "theirs", deadline_in()).granted


def test_frozen_dcs_is_unavailable_at_the_deadline_and_recovers(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """DCS-05, DCS-ETCD-10: the client retries until the deadline before it fails."""
    local = opener("ours", hosts=disposable_cluster.hosts)
    remote = opener("theirs", hosts=disposable_cluster.hosts)
    with BackgroundWatch(remote) as watching:
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        for server in disposable_cluster.servers:
            server.pause()
        started_at = time.monotonic()
        with assert_not_blocked("unresponsive servers"), pytest.raises(DCSUnavailable):
            local.renew_leader("ours", TTL, deadline_in(2.0))
        assert time.monotonic() - started_at >= 1.9
        for server in disposable_cluster.servers:
            server.resume()
        assert local.renew_leader("ours", TTL, deadline_in()).granted
        local.release_leader("ours", None, deadline_in())
        watching.until(lambda view: view.leader is None)


def test_without_a_majority_nothing_is_granted(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    dcs = opener("ours", hosts=disposable_cluster.hosts)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    for server in disposable_cluster.servers[1:]:
        server.kill()
    started_at = time.monotonic()
    with assert_not_blocked("a majority"), pytest.raises(DCSUnavailable):
        dcs.renew_leader("ours", TTL, deadline_in(1.5))
    assert time.monotonic() - started_at >= 1.4
    with pytest.raises(DCSUnavailable):
        dcs.read(deadline_in(1.0), consistent=True)
    for server in disposable_cluster.servers[1:]:
        disposable_cluster.start(server)
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted
    disposable_cluster.wait_until_ready()


@pytest.mark.slow
def test_watch_reports_when_no_server_responds(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    dcs = opener("ours", hosts=disposable_cluster.hosts)
    with BackgroundWatch(dcs) as watching:
        for server in disposable_cluster.servers:
            server.kill()
        wait_for("the watch to report the failure", lambda: watching.failures)
        watching.clear()
        for server in disposable_cluster.servers:
            disposable_cluster.start(server)
        watching.until(lambda view: True)
        disposable_cluster.wait_until_ready()


def test_refused_connection_does_not_delay_the_request(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """The request takes less than one of the four equal shares of the timeout."""
    hosts = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    dcs = opener("ours", hosts=[*hosts, disposable_cluster.hosts[0]], use_proxies=True)
    started_at = time.monotonic()
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    assert time.monotonic() - started_at < TIMEOUT / 4


def test_client_connects_once_the_dcs_has_started(
    tmp_path: Path, opener: OpenDCS
) -> None:
    cluster = EtcdCluster(tmp_path, size=1)
    dcs = opener("ours", hosts=cluster.hosts)
    with pytest.raises(DCSUnavailable):
        dcs.connect(deadline_in(0.5))
    with cluster:
        dcs.connect(deadline_in())


ERROR = b'{"error":"etcdserver: leader changed","code":14}'


@pytest.mark.parametrize(
    ("status", "body"),
    [
        pytest.param(200, b"{", id="broken JSON"),
        pytest.param(200, ERROR, id="error with a success status"),
        pytest.param(503, ERROR, id="unavailable"),
        pytest.param(300, b"Raft Internal Error", id="raft internal error"),
        pytest.param(500, b"etcdserver: no leader", id="mislabelled"),
        pytest.param(429, b"", id="too many requests"),
        pytest.param(502, b"<html>bad gateway</html>", id="a gateway in between"),
        pytest.param(404, b"404 page not found", id="another version"),
    ],
)
def test_invalid_response_causes_a_switch_to_another_server(
    status: int, body: bytes, disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    fake = FakeEtcdServer(lambda path: (status, body))
    dcs: Any = opener("ours", hosts=[fake.host, *disposable_cluster.hosts])
    try:
        dcs._client.endpoints.record_response(f"http://{fake.host}")
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        assert dcs.renew_leader("ours", TTL, deadline_in()).granted
        assert fake.requests
        (agent,) = fake.user_agents
        assert agent.startswith("Regnal/")
        assert " Python/" in agent
    finally:
        fake.close()


@pytest.mark.parametrize(
    ("version", "path"),
    [
        pytest.param("3.0.4", "/v3alpha/kv/range", id="oldest"),
        pytest.param("3.2.32", "/v3alpha/kv/range", id="3.2"),
        pytest.param("3.3.27", "/v3beta/kv/range", id="3.3"),
        pytest.param("3.4.23", "/v3/kv/range", id="3.4"),
        pytest.param("3.6.0-rc.1", "/v3/kv/range", id="3.6"),
    ],
)
def test_the_path_depends_on_the_version(
    version: str, path: str, opener: OpenDCS
) -> None:
    server = FakeEtcdServer(lambda path: (200, b"{}"), version)
    try:
        dcs = opener("ours", hosts=[server.host], use_proxies=True)
        assert dcs.read(deadline_in()).leader is None
        assert server.requests == [path]
    finally:
        server.close()


def test_next_server_is_assumed_to_have_the_known_version(
    opener: OpenDCS,
) -> None:
    """DCS-ETCD3-02: after a failure there is little time for a version request.

    The version is requested only if the server does not recognize the path.
    """

    def respond(path: str) -> tuple[int, bytes]:
        known = path.startswith("/v3beta/")
        return (200, b"{}") if known else (404, b"404 page not found")

    first = FakeEtcdServer(lambda path: (200, b"{}"), "3.4.23")
    second = FakeEtcdServer(lambda path: (200, b"{}"), "3.4.23")
    third = FakeEtcdServer(respond, "3.3.27")
    hosts = [server.host for server in (first, second, third)]
    dcs: Any = opener("ours", hosts=hosts, use_proxies=True)
    servers = dcs._client.servers
    try:
        assert servers.send_to(f"http://{first.host}", "/kv/range", {}, 5.0) == {}
        assert servers.send_to(f"http://{second.host}", "/kv/range", {}, 5.0) == {}
        assert (first.version_request_count, second.version_request_count) == (1, 0)
        with pytest.raises(ServerFailed):
            servers.send_to(f"http://{third.host}", "/kv/range", {}, 5.0)
        assert servers.send_to(f"http://{third.host}", "/kv/range", {}, 5.0) == {}
        assert third.requests == ["/v3/kv/range", "/v3beta/kv/range"]
    finally:
        for server in (first, second, third):
            server.close()


@pytest.mark.slow_cases
@pytest.mark.parametrize("version", ["3.0.3", "2.3.8", "", "new"])
def test_unsupported_version_is_reported(version: str, opener: OpenDCS) -> None:
    server = FakeEtcdServer(lambda path: (200, b"{}"), version)
    try:
        dcs = opener("ours", hosts=[server.host], use_proxies=True)
        with pytest.raises(DCSUnavailable, match="version"):
            dcs.read(deadline_in(2.0))
    finally:
        server.close()


def test_disabled_grpc_gateway_is_reported(opener: OpenDCS, tmp_path: Path) -> None:
    """P-DCS-07: the error is not mistaken for a wrong address."""
    off = "--enable-grpc-gateway=false"
    with EtcdCluster(tmp_path, size=1, arguments=(off,)) as cluster:
        dcs = opener("ours", hosts=cluster.hosts)
        with pytest.raises(DCSUnsupported, match="enable-grpc-gateway: true"):
            dcs.read(deadline_in())


@pytest.mark.slow
def test_timeout_adapts_to_slow_servers(opener: OpenDCS) -> None:
    """After responses have exceeded an equal share of the timeout, the share grows."""

    def respond(path: str) -> tuple[int, bytes]:
        time.sleep(0.5)
        return 200, b"{}"

    servers = [FakeEtcdServer(respond) for _ in range(3)]
    hosts = [server.host for server in servers]
    dcs = opener("ours", hosts=hosts, use_proxies=True)
    try:
        with pytest.raises(DCSUnavailable):
            dcs.read(deadline_in(1.5))
        for _ in range(3):
            requested = sum(server.prefix_read_count for server in servers)
            assert dcs.read(deadline_in()).leader is None
            assert sum(server.prefix_read_count for server in servers) == requested + 1
    finally:
        for server in servers:
            server.close()


def test_server_with_a_stale_raft_term_is_skipped(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """P-DCS-02: its Raft term is lower than one seen earlier."""
    dcs: Any = opener("ours", hosts=disposable_cluster.hosts)
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    header = disposable_cluster.post("/kv/range", {"key": "eA=="})["header"]
    stale = {**header, "raft_term": str(int(header["raft_term"]) - 1)}
    body = json.dumps({"header": stale, "kvs": []}).encode()
    fake = FakeEtcdServer(lambda path: (200, body))
    try:
        dcs._client.endpoints.update_topology([f"http://{fake.host}"])
        dcs._client.endpoints.record_response(f"http://{fake.host}")
        view = dcs.read(deadline_in(), consistent=True)
        assert view.member("ours") is not None
        assert fake.requests
    finally:
        fake.close()


@pytest.mark.parametrize("section", ["etcd", "etcd3"])
def test_server_of_another_cluster_is_skipped(section: str, tmp_path: Path) -> None:
    """A member that used it would find no leader there and cause a split-brain."""
    other = EtcdCluster(tmp_path / "other", size=1, with_v2=True)
    (tmp_path / "other").mkdir()
    with other, EtcdCluster(tmp_path, with_v2=True) as cluster:

        def open_dcs_for(member: str) -> DCS:
            return open_dcs(
                section,
                {"hosts": [*other.hosts, *cluster.hosts[:2]]},
                namespace="service",
                scope="demo",
                member=member,
                ttl=TTL,
            )

        leader = open_dcs_for("pg0")
        assert leader.acquire_leader("pg0", TTL, deadline_in()).granted
        for number in range(1, 7):  # each starts with a different server
            dcs = open_dcs_for(f"pg{number}")
            found = dcs.acquire_leader(f"pg{number}", TTL, deadline_in())
            assert (found.granted, found.holder) == (False, "pg0")
            dcs.close()
        leader.close()


@pytest.mark.slow
def test_lease_on_a_server_restored_from_backup_is_not_renewed(
    tmp_path: Path, opener: OpenDCS
) -> None:
    """KNOW-07: one of three servers was restored and still has the old leases."""
    restored = EtcdCluster(
        tmp_path / "backup", size=1, arguments=("--initial-cluster-token=backup",)
    )
    (tmp_path / "backup").mkdir()
    with EtcdCluster(tmp_path) as cluster:
        dcs: Any = opener("ours", hosts=cluster.hosts)
        with BackgroundWatch(dcs):
            assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
            lost = server_in_use(dcs, cluster)
            lost.kill()
            restored.servers[0].url = lost.url
            with restored:
                lease = str(dcs._session.lease)
                restored.post("/lease/grant", {"ID": lease, "TTL": "2"})
                former = {"key": encode_base64("/leader"), "value": encode_base64("a")}
                restored.post("/kv/put", {**former, "lease": lease})

                def has_expired() -> bool:
                    dcs._client.endpoints.record_response(lost.url)
                    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
                    return not restored.below("/")

                wait_for("the restored keys to expire", has_expired)


def test_renewal_is_valid_only_in_the_current_raft_term(
    opener: OpenDCS,
) -> None:
    """P-DCS-05: a stuck former etcd leader continues to renew leases."""
    terms = itertools.chain(
        (3, 3, 3), itertools.repeat(4)
    )  # etcd has a new leader from then on

    def respond(path: str) -> tuple[int, bytes]:
        header = {"cluster_id": "1", "raft_term": str(next(terms)), "revision": "7"}
        local = {
            "key": "",
            "value": encode_base64("ours"),
            "mod_revision": "7",
            "lease": "9",
        }
        found = {"header": header, "ID": "9", "kvs": [local], "succeeded": True}
        return 200, json.dumps(
            found | {"result": {"header": header, "TTL": "30"}}
        ).encode()

    server = FakeEtcdServer(respond)
    clock = OffsetClock()
    dcs = opener("ours", clock, hosts=[server.host], use_proxies=True)
    try:
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        server.requests.clear()
        clock.advance_cycle()
        started_at = clock()
        renewed = dcs.renew_leader("ours", TTL, deadline_in())
        assert server.requests == ["/v3/lease/keepalive", "/v3/kv/range"] * 2
        assert renewed.granted
        assert renewed.asked_at > started_at
    finally:
        server.close()


@pytest.mark.slow
@needs_strace
def test_lease_survives_an_etcd_leader_with_a_hung_disk(
    tmp_path: Path, opener: OpenDCS
) -> None:
    """P-DCS-05: it still responds after the other servers have elected a new leader."""
    ttl = 8.0
    with EtcdCluster(tmp_path, syncs=True) as cluster:
        dcs: Any = opener("ours", hosts=cluster.hosts)
        remote = opener("theirs", hosts=cluster.hosts)
        victim = cluster.leader
        assert dcs.acquire_leader("ours", ttl, deadline_in()).granted
        time.sleep(0.5)  # let it write its database, so that only the log blocks
        dcs._client.endpoints.record_response(victim.url)
        with stuck_disk(victim):
            # Use the daemon's short deadlines, so that a blocked request is abandoned
            # soon.
            remote.touch_member("theirs", "{}", 60.0, deadline_in(ttl / 2))
            time.sleep(3.0)  # the new etcd leader restarts the lease's TTL
            renewed = dcs.renew_leader("ours", ttl, deadline_in(ttl / 2))
            assert renewed.granted
            time.sleep(renewed.asked_at + ttl - 0.3 - boottime())
            assert remote.read(deadline_in(), consistent=True).leader_name == "ours"


@pytest.mark.slow
def test_watch_that_delivers_no_events_is_abandoned(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """P-DCS-06: the view does not become stale while the connection appears alive."""
    local = opener("ours", hosts=disposable_cluster.hosts)
    with TcpProxy(disposable_cluster.servers[0].client_port) as proxy:
        proxy.muted = "/watch"
        remote = opener("theirs", hosts=[proxy.host], use_proxies=True)
        with BackgroundWatch(remote) as watching:
            assert local.acquire_leader("ours", TTL, deadline_in()).granted
            watching.until(lambda view: view.leader_name == "ours")


@pytest.mark.slow
def test_unacknowledged_watch_moves_to_the_next_server(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """DCS-ETCD-12: the switch does not request the member list."""
    ports = (server.client_port for server in disposable_cluster.servers[:2])
    with TcpProxy(next(ports)) as muted, TcpProxy(next(ports)) as other:
        muted.muted = "/watch"
        dcs: Any = opener("ours", hosts=[muted.host, other.host])
        dcs.connect(deadline_in())
        dcs._client.endpoints.record_response(f"http://{muted.host}")
        with BackgroundWatch(dcs):
            wait_for("the next server", lambda: "/v3/watch" in other.requested_paths)
        assert "/v3/watch" in muted.requested_paths
        assert "/v3/cluster/member/list" not in {
            *muted.requested_paths,
            *other.requested_paths,
        }


@contextlib.contextmanager
def registered_member(
    cluster: EtcdCluster, opener: OpenDCS, is_leader: bool = False
) -> Iterator[tuple[DCS, TcpProxy, OffsetClock]]:
    """Yield a client whose watch has reported its member key.

    Its requests pass through the proxy. The checks of an idle watch are disabled.
    """
    clock = OffsetClock()
    with (
        TcpProxy(cluster.servers[0].client_port) as proxy,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(etcd_watch, "IDLE_PROBE_AFTER", FOREVER)
        dcs = opener("ours", clock, hosts=[proxy.host], use_proxies=True)
        with BackgroundWatch(dcs) as watching:
            dcs.touch_member("ours", "{}", TTL, clock.deadline_in())
            watching.until(lambda view: view.member("ours") is not None)
            if is_leader:
                assert dcs.acquire_leader("ours", TTL, clock.deadline_in()).granted
                # The watch would count as late if the clock advanced before it reported
                # the key.
                watching.until(lambda view: view.leader is not None)
            yield dcs, proxy, clock


def test_all_keys_are_read_periodically_if_other_clients_write_to_etcd(
    untouched: EtcdCluster, opener: OpenDCS
) -> None:
    """P-DCS-06: the watch covers only this cluster's keys, so a read verifies it is
    alive.
    """
    with registered_member(untouched, opener) as (dcs, proxy, clock):
        requested = []
        for value in ("eA==", "eQ==", "eg=="):
            untouched.post("/kv/put", {"key": "eA==", "value": value})
            proxy.requested_paths.clear()
            clock.advance_cycle()
            clock.advance_cycle()
            dcs.touch_member("ours", "{}", TTL, clock.deadline_in())
            requested.append(len(proxy.requested_paths))
        assert requested == [2, 1, 2]
        assert proxy.requested_paths == ["/v3/lease/keepalive", "/v3/kv/range"]


@pytest.mark.parametrize(
    ("is_leader", "requested"),
    [
        pytest.param(True, ["/v3/lease/keepalive", "/v3/kv/range"] * 4, id="leader"),
        pytest.param(False, ["/v3/lease/keepalive"] * 2, id="another"),
    ],
)
def test_idle_member_sends_minimal_requests_in_four_cycles(
    is_leader: bool, requested: list[str], untouched: EtcdCluster, opener: OpenDCS
) -> None:
    """P-DCS-05: the lock is renewed in every cycle, and nothing is written."""
    with registered_member(untouched, opener, is_leader) as (dcs, proxy, clock):
        proxy.requested_paths.clear()
        for _ in range(4):
            clock.advance_cycle()
            if is_leader:
                assert dcs.renew_leader("ours", TTL, clock.deadline_in()).granted
            assert dcs.touch_member("ours", "{}", TTL, clock.deadline_in()).written
        assert proxy.requested_paths == requested


def test_member_sends_a_request_in_every_cycle_while_the_dcs_is_unresponsive(
    disposable_cluster: EtcdCluster, opener: OpenDCS
) -> None:
    """This keeps its key from expiring and lets the daemon detect the outage."""
    with registered_member(disposable_cluster, opener) as (dcs, proxy, clock):
        proxy.pause()
        with pytest.raises(DCSUnavailable):
            dcs.read(clock.deadline_in(1.0))
        with pytest.raises(DCSUnavailable):
            dcs.touch_member("ours", "{}", TTL, clock.deadline_in(1.0))
        proxy.resume()


@pytest.mark.parametrize("is_withdrawn", [False, True])
def test_handed_over_key_is_attached_without_trying_to_create_it(
    is_withdrawn, untouched, opener
):
    """A watch that is behind must not keep the member from creating a key that is gone."""
    former = opener("theirs", hosts=untouched.hosts)
    assert former.acquire_leader("theirs", TTL, deadline_in()).granted
    with registered_member(untouched, opener) as (dcs, proxy, clock):
        status = LeaderStatus(optime=7)
        assert former.hand_over_leader(
            "theirs", "ours", status, TTL, deadline_in()
        ).granted
        wait_for(
            "the handover",
            lambda: any(key.value == "ours" for key in dcs._cache.keys.values()),
        )
        if is_withdrawn:
            dcs._cache.apply = lambda events, revision: None
            assert former.withdraw_hand_over("theirs", "ours", deadline_in()).granted
        proxy.requested_paths.clear()
        assert dcs.acquire_leader("ours", TTL, clock.deadline_in()).granted
        assert proxy.requested_paths.count("/v3/kv/txn") == 1 + is_withdrawn
