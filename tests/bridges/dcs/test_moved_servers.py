"""Tests for DCS servers whose addresses change."""

import socket
from collections.abc import Iterator
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.http.connect import connect_to_host
from regnal.bridges.dcs.interface import DCS, ReconfigurableDCS
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.offset_clock import OffsetClock
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.fake_consul import ConsulAgent
from tests.servers.nats import needs_nats
from tests.servers.nats_cluster import NatsCluster
from tests.servers.tcp_proxy import TcpProxy
from tests.servers.zookeeper import needs_zookeeper
from tests.waiting import TIMEOUT, wait_for

TTL = 30.0


def deadline_in() -> float:
    return boottime() + TIMEOUT


def section_of(name: str, address: str) -> dict[str, Any]:
    match name:
        case "etcd" | "etcd3":
            return {"hosts": [address], "use_proxies": True}
        case "consul":
            return {"host": address}
        case "nats_kv":
            return {"servers": [f"nats://{address}"]}
        case _:
            return {"hosts": [address]}


def first_address(servers: Any) -> str:
    match servers:
        case NatsCluster():
            return str(servers.urls[0]).removeprefix("nats://")
        case ConsulAgent():
            return servers.hosts
        case _:
            return str(servers.hosts[0])


@pytest.mark.server
@pytest.mark.parametrize(
    ("name", "fixture"),
    [
        pytest.param("consul", "consul_stand_in"),
        pytest.param("etcd", "etcd_with_v2", marks=needs_etcd),
        pytest.param("etcd3", "etcd", marks=needs_etcd),
        pytest.param("nats_kv", "nats_cluster", marks=needs_nats),
        pytest.param("zookeeper", "zookeeper", marks=needs_zookeeper),
    ],
)
def test_reload_applies_a_new_address(
    name: str, fixture: str, scope: str, request: pytest.FixtureRequest
) -> None:
    """WAIT-06: the member keeps the lock."""
    address = first_address(request.getfixturevalue(fixture))
    with TcpProxy(int(address.rpartition(":")[2])) as former:
        dcs = open_dcs(
            name,
            section_of(name, former.host),
            namespace="service",
            scope=scope,
            member="pg1",
            ttl=TTL,
        )
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    assert isinstance(dcs, ReconfigurableDCS)
    dcs.reconfigure(section_of(name, address))
    assert dcs.renew_leader("pg1", TTL, deadline_in()).granted
    dcs.close()


@pytest.fixture
def proxied(etcd: EtcdCluster, scope: str) -> Iterator[tuple[DCS, Any, OffsetClock]]:
    """A client that knows only one server until it discovers the others."""
    clock = OffsetClock()
    with TcpProxy(etcd.servers[0].client_port) as proxy:
        dcs = open_dcs(
            "etcd3",
            {"hosts": [proxy.host]},
            namespace="service",
            scope=scope,
            member="pg1",
            ttl=TTL,
            clock=clock,
        )
        yield dcs, proxy, clock
        dcs.close()


@pytest.mark.server
@needs_etcd
def test_etcd_member_list_is_refreshed_periodically(
    proxied: tuple[Any, TcpProxy, OffsetClock],
) -> None:
    """WAIT-06: this happens every second cycle, since servers may be replaced one by
    one.
    """
    dcs, _, clock = proxied
    endpoints = dcs._client.endpoints
    assert dcs.touch_member("pg1", "{}", TTL, clock.deadline_in()).written
    endpoints.update_topology(["http://127.0.0.1:1"])
    for _ in range(2):
        clock.advance_cycle()
        assert dcs.touch_member("pg1", "{}", TTL, clock.deadline_in()).written
    assert "http://127.0.0.1:1" not in endpoints.in_order()


def test_name_is_resolved_again_after_a_failed_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """WAIT-06: the address may have just changed."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        addresses = ["127.0.0.2"]

        def look_up(*_: Any, **__: Any) -> list[Any]:
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (addresses[0], 0))]

        monkeypatch.setattr(socket, "getaddrinfo", look_up)
        with pytest.raises(OSError, match="refused"):
            connect_to_host("moved.example", port, TIMEOUT)
        addresses[0] = "127.0.0.1"

        def is_reached() -> bool:
            try:
                connect_to_host("moved.example", port, TIMEOUT).close()
            except ConnectionRefusedError:
                return False
            return True

        wait_for("the new address", is_reached)
