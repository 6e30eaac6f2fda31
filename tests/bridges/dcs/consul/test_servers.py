"""Tests with real Consul servers: service discovery and the loss of a server."""

import json
from base64 import b64decode
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.consul.client import ConsulClient
from regnal.bridges.dcs.consul.service import ServiceRegistration
from regnal.bridges.dcs.consul.settings import consul_settings
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
)
from regnal.messages.cluster import ClusterView
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.members import BridgeMember, assert_recovers_with
from tests.servers.consul import (
    ConsulCluster,
    ConsulServer,
    consul_request,
    needs_consul,
)
from tests.servers.fake_member import fake_members
from tests.waiting import TIMEOUT, wait_for

pytestmark = [pytest.mark.server, needs_consul]

TTL = 300.0
ALIVE = 1
"""The status of a reachable agent in `/agent/members`."""
ADMIN_TOKEN = "11111111-2222-3333-4444-555555555555"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"master": ADMIN_TOKEN}}


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_on(server: ConsulServer, member: str, **options: Any) -> DCS:
    return open_dcs(
        "consul",
        {"host": server.host, **options},
        namespace="service",
        scope="demo",
        member=member,
        ttl=TTL,
    )


def test_clients_find_the_primary_by_its_role(consul: ConsulCluster) -> None:
    (server,) = consul.servers

    def healthy_ports(role: str) -> list[int]:
        healthy = consul_request(
            server, f"/health/service/demo?passing=true&tag={role}"
        )
        return [each["Service"]["Port"] for each in healthy]

    with fake_members("pg1") as members:
        members["pg1"].responses |= {
            "GET /replica": (200, ""),
            "GET /primary": (200, ""),
        }
        section = {"register_service": True, "service_check_interval": "1s"}
        dcs = open_dcs_on(server, "pg1", **section)

        def publish(role: str, state: str = "running") -> None:
            document = (
                f'{{"role":"{role}","state":"{state}",'
                '"conn_url":"postgres://127.0.0.1:5433/postgres",'
                f'"api_url":"{members["pg1"].url}"}}'
            )
            assert dcs.touch_member("pg1", document, TTL, deadline_in()).written

        publish("replica")
        wait_for("the replica", lambda: healthy_ports("replica") == [5433])
        publish("primary")
        wait_for("the primary", lambda: healthy_ports("primary") == [5433])
        assert healthy_ports("replica") == []
        publish("primary", "stopped")
        assert consul_request(server, "/agent/services") == {}
    dcs.close()


def test_role_tag_reaches_the_catalog_after_an_outage_of_the_servers(
    tmp_path: Path,
) -> None:
    """DCS-CONSUL-13: with EnableTagOverride, the agent would take the catalog's old tags."""
    with ConsulCluster(tmp_path) as cluster, fake_members("pg1") as members:
        (server,) = cluster.servers
        (tmp_path / "host").mkdir()
        with ConsulCluster(
            tmp_path / "host",
            server=False,
            bootstrap_expect=0,
            retry_join=[f"127.0.0.1:{server.serf_port}"],
            performance={"rpc_hold_timeout": "10ms"},
            node_name="host",
            gossip_lan={"probe_interval": "200ms", "probe_timeout": "100ms"},
        ) as host:
            (agent,) = host.servers
            settings = consul_settings({"host": agent.host, "register_service": True})
            service = ServiceRegistration(
                ConsulClient(settings, boottime), "demo", boottime
            )

            def register(role: str, port: int) -> None:
                url = f"postgres://127.0.0.1:{port}/postgres"
                fields = {
                    "state": "running",
                    "conn_url": url,
                    "api_url": members["pg1"].url,
                }
                service.update(
                    "pg1", json.dumps({**fields, "role": role}), TTL, deadline_in()
                )

            def tags_by_port() -> dict[int, list[str]]:
                found = consul_request(server, "/catalog/service/demo")
                return {each["ServicePort"]: each["ServiceTags"] for each in found}

            def is_server_alive() -> bool:
                known = consul_request(agent, "/agent/members")
                return any(
                    m["Name"] == server.name and m["Status"] == ALIVE for m in known
                )

            register("replica", 5433)
            wait_for("the replica", lambda: tags_by_port() == {5433: ["replica"]})
            server.pause()
            wait_for("the loss of the server", lambda: not is_server_alive())
            register("primary", 5434)  # The port shows when the catalog is updated.
            server.resume()
            wait_for("the update of the catalog", lambda: 5434 in tags_by_port())
            assert tags_by_port() == {5434: ["primary", "master"]}


def test_lock_survives_deregistration_of_the_agent_node(tmp_path: Path) -> None:
    """KNOW-08: the catalog drops a node when its agent leaves or its server dies."""
    with ConsulCluster(tmp_path) as cluster:
        (server,) = cluster.servers
        local, other = open_dcs_on(server, "pg1"), open_dcs_on(server, "pg2")
        assert local.acquire_leader("pg1", TTL, deadline_in()).granted
        consul_request(server, "/catalog/deregister", "PUT", {"Node": server.name})
        assert other.acquire_leader("pg2", TTL, deadline_in()).holder == "pg1"
        assert local.renew_leader("pg1", TTL, deadline_in()).granted


def create_token(server: ConsulServer, rules: str) -> str:
    policy = {"Name": "regnal", "Rules": rules}
    consul_request(server, "/acl/policy", "PUT", policy, ADMIN_TOKEN)
    request = {"Policies": [{"Name": "regnal"}]}
    return consul_request(server, "/acl/token", "PUT", request, ADMIN_TOKEN)["SecretID"]


def test_rejected_service_is_reported_until_it_is_registered(
    consul: ConsulCluster, caplog: pytest.LogCaptureFixture
) -> None:
    (server,) = consul.servers
    dcs = open_dcs_on(server, "pg1", register_service=True, service_check_interval="10")
    document = (
        '{"role":"replica","state":"running",'
        '"conn_url":"postgres://127.0.0.1:5433/postgres",'
        f'"api_url":"http://{server.host}"}}'
    )
    for _ in range(2):
        result = dcs.touch_member("pg1", document, TTL, deadline_in())
        assert result.written
        assert "missing unit" in result.warning
    assert caplog.text.count("missing unit") == 1
    dcs.reconfigure({"host": server.host, "register_service": True})
    assert dcs.touch_member("pg1", document, TTL, deadline_in()).warning is None
    assert dcs.touch_member("pg1", "{}", TTL, deadline_in()).warning is None
    dcs.close()


def test_keys_hidden_by_acls_are_not_an_empty_cluster(tmp_path: Path) -> None:
    with ConsulCluster(tmp_path, acl=ACL, token=ADMIN_TOKEN) as cluster:
        (server,) = cluster.servers
        token = create_token(server, 'key_prefix "other" {policy = "write"}')
        admin = open_dcs_on(server, "pg1", token=ADMIN_TOKEN)
        admin.write_config("{}", None, deadline_in())
        for options in ({"token": token}, {}):
            dcs = open_dcs_on(server, "pg2", **options)
            with pytest.raises(DCSDenied):
                dcs.read(deadline_in())
            with pytest.raises(DCSDenied):
                dcs.read_groups(deadline_in())

        def lose_access(view: ClusterView) -> None:
            assert view.config == "{}"
            admin.write_history((), deadline_in())
            admin.reconfigure({"host": server.host, "token": token})

        with pytest.raises(DCSDenied):
            admin.watch(lose_access)


def test_lock_delay_applies_to_a_lock_tied_to_the_agent_node(tmp_path: Path) -> None:
    """KNOW-08: this applies if the token permits no other node, but not after expiry."""
    rules = 'key_prefix "" {policy = "write"} session "consul0" {policy = "write"}'
    with ConsulCluster(tmp_path, acl=ACL, token=ADMIN_TOKEN) as cluster:
        (server,) = cluster.servers
        token = create_token(server, rules)
        local, other = (
            open_dcs_on(server, name, token=token) for name in ("pg1", "pg2")
        )
        expiring = other.acquire_leader("pg2", 1.0, deadline_in())
        wait_for(
            "the lease to expire",
            lambda: local.acquire_leader("pg1", 60.0, deadline_in()).holder != "pg2",
        )
        assert boottime() >= expiring.asked_at + 1.0
        assert local.renew_leader("pg1", 60.0, deadline_in()).granted
        local.release_leader("pg1", None, deadline_in())
        assert other.acquire_leader("pg2", 60.0, deadline_in()).granted
        consul_request(
            server, "/catalog/deregister", "PUT", {"Node": server.name}, ADMIN_TOKEN
        )
        # The node registers again within a minute; adding a service makes that
        # immediate.
        consul_request(
            server, "/agent/service/register", "PUT", {"Name": "any"}, ADMIN_TOKEN
        )
        wait_for(
            "the agent to reappear in the catalog",
            lambda: consul_request(
                server, f"/catalog/node/{server.name}", token=ADMIN_TOKEN
            ),
        )
        assert local.acquire_leader("pg1", 60.0, deadline_in())[:2] == (False, None)


@pytest.mark.slow
def test_reload_applies_a_replaced_token(tmp_path: Path) -> None:
    """DCS-CONSUL-03, DCS-CONSUL-17, SEC-07: Consul rejects an unknown token."""
    acl = {**ACL, "default_policy": "allow"}
    with ConsulCluster(tmp_path, acl=acl) as cluster:
        (server,) = cluster.servers
        dcs = open_dcs_on(server, "pg1", token="66666666-2222-3333-4444-555555555555")
        with pytest.raises(DCSDenied, match=r"ACL not found: see consul\.token"):
            dcs.connect(deadline_in())
        member = BridgeMember("pg1", dcs)
        assert_recovers_with(member, {"host": server.host, "token": ADMIN_TOKEN})
        member.view(lambda view: view.leader_name == "pg1")
        member.bridge.stop()


def has_caught_up(server: ConsulServer) -> bool:
    """Return True if the server's local state has the configuration written during its
    outage.

    Consul sends nothing to a frozen server for a few seconds after it resumes.
    """
    try:
        (healthy_ports,) = consul_request(server, "/kv/service/demo/config?stale=1")
    except OSError:
        return False
    return server.name in b64decode(healthy_ports["Value"]).decode()


@pytest.mark.slow
@pytest.mark.parametrize("damage", [ConsulServer.kill, ConsulServer.pause])
def test_lease_survives_the_loss_of_another_server(
    damage: Callable[[ConsulServer], None], tmp_path: Path
) -> None:
    """DCS-CONSUL-11: this holds even if that server was the Consul leader."""
    with ConsulCluster(tmp_path, size=3) as cluster:
        agent = cluster.servers[0]
        local, other = open_dcs_on(agent, "pg1"), open_dcs_on(agent, "pg2")
        assert local.acquire_leader("pg1", TTL, deadline_in()).granted
        with BackgroundWatch(other) as watching:
            for server in cluster.servers[1:]:
                damage(server)
                assert local.renew_leader("pg1", TTL, deadline_in()).granted
                assert not other.acquire_leader("pg2", TTL, deadline_in()).granted
                local.write_config(f'{{"name":"{server.name}"}}', None, deadline_in())
                watching.until(lambda view, of=server: of.name in (view.config or ""))
                server.resume()
                if server.process is None:
                    cluster.start(server)
                wait_for("the server to catch up", lambda of=server: has_caught_up(of))
        local.close()
