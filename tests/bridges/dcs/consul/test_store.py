"""Tests for behavior specific to Consul: tokens, sessions, the service, agent failures."""

import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.consul.client import ConsulClient
from regnal.bridges.dcs.consul.service import service_name
from regnal.bridges.dcs.consul.settings import consul_settings
from regnal.bridges.dcs.consul.watch import BLOCKING_QUERY_WAIT, ConsulWatch
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
    ReconfigurableDCS,
    SyncDraft,
)
from regnal.bridges.interface import Clock
from regnal.messages.cluster import LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.offset_clock import OffsetClock
from tests.contract.product import find_patroni
from tests.servers.certificates import make_certificates
from tests.servers.fake_consul import AGENT_NODE, ConsulAgent
from tests.waiting import TIMEOUT, wait_for

pytestmark = pytest.mark.server

TTL = 30.0


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_on(
    agent: ConsulAgent,
    member: str | None = "pg1",
    clock: Clock = boottime,
    **options: Any,
) -> DCS:
    return open_dcs(
        "consul",
        {"host": agent.hosts, **options},
        namespace="service",
        scope="My Cluster",
        member=member,
        ttl=TTL,
        clock=clock,
    )


@pytest.fixture
def agent() -> Iterator[ConsulAgent]:
    with ConsulAgent() as running:
        yield running


def member_document(role: str = "replica", state: str = "running") -> str:
    return (
        f'{{"role":"{role}","state":"{state}",'
        '"conn_url":"postgres://10.0.0.1:5433/postgres",'
        '"api_url":"https://10.0.0.1:8008/patroni"}'
    )


def test_the_options_of_the_section_reach_consul(agent: ConsulAgent) -> None:
    host, port = agent.hosts.split(":")
    dcs = open_dcs_on(
        agent,
        host=host,
        port=port,
        scheme="http",
        dc="east",
        consistency="stale",
        checks=["serfHealth"],
    )
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    assert dcs.read(deadline_in()).leader_name == "pg1"
    assert agent.parameters[-1] == {"recurse": "1", "dc": "east", "stale": "1"}
    assert all(each["dc"] == "east" for each in agent.parameters)


def test_certificates_are_verified_unless_disabled(tmp_path: Path) -> None:
    certificates = make_certificates(tmp_path)
    with ConsulAgent(certificate=certificates.server) as agent:
        with pytest.raises(DCSUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            open_dcs_on(agent, scheme="https").connect(deadline_in(2.0))
        dcs = open_dcs_on(agent, scheme="https", verify=False)
        dcs.write_config("{}", None, deadline_in())
        with BackgroundWatch(dcs) as watching:
            watching.until(lambda view: view.config == "{}")


def test_concurrent_requests_log_no_warning(
    agent: ConsulAgent, caplog: pytest.LogCaptureFixture
) -> None:
    dcs = open_dcs_on(agent)
    agent.pause()
    with ThreadPoolExecutor(10) as threads:
        for _ in range(10):
            threads.submit(dcs.connect, deadline_in())
        wait_for("each request and its probe", lambda: len(agent.requests) >= 20)
        agent.resume()
    assert caplog.text == ""


def test_blocking_query_may_exceed_its_wait_time_by_a_sixteenth(
    agent: ConsulAgent, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    now, clock_reads = 0.0, 0

    def clock() -> float:
        nonlocal clock_reads
        clock_reads += 1
        return now

    def wait_for_clock_reads() -> None:
        before = clock_reads
        wait_for("the watch to read the clock", lambda: clock_reads > before + 1)

    client = ConsulClient(consul_settings({"host": agent.hosts}), clock)
    watch = ConsulWatch(client, "service/demo/", clock)
    with ThreadPoolExecutor(1) as threads:
        watching = threads.submit(watch.run, lambda nodes: None)
        try:
            wait_for(
                "a blocking query", lambda: any("wait" in e for e in agent.parameters)
            )
            now = BLOCKING_QUERY_WAIT * 17 / 16
            wait_for_clock_reads()
            assert caplog.text == ""
            now = BLOCKING_QUERY_WAIT * 17 / 16 + 1
            wait_for(
                "the timeout", lambda: "the Consul agent did not respond" in caplog.text
            )
        finally:
            watch.close()
        watching.result(TIMEOUT)
    client.close()


def test_read_after_write_is_consistent(agent: ConsulAgent) -> None:
    """P-DCS-09: another server may not have the write yet."""
    dcs = open_dcs_on(agent, consistency="stale")
    draft = SyncDraft(leader="pg1", standbys=("pg2",), quorum=0)
    assert dcs.write_sync(draft, None, deadline_in()).revision == agent.state.index
    assert agent.requests[-1] == "GET /v1/kv/service/My Cluster/sync"
    assert agent.parameters[-1] == {"consistent": "1"}


@pytest.mark.parametrize("address", ["http://10.0.0.9:8500", "consul", ":"])
def test_consul_environment_variables_are_ignored(
    address: str, agent: ConsulAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P-DCS-23: each client library interprets them differently."""
    monkeypatch.setenv("CONSUL_HTTP_ADDR", address)
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "another")
    assert open_dcs_on(agent).acquire_leader("pg1", TTL, deadline_in()).granted


@pytest.mark.slow
@pytest.mark.skipif(find_patroni() is None, reason="no Patroni is installed")
def test_py_consul_works_in_place_of_python_consul(tmp_path) -> None:
    """DCS-CONSUL-12, P-DCS-23. Patroni uses py-consul. Both are imported as `consul`."""
    (metadata,) = find_patroni().parent.glob("lib/*/site-packages/py_consul-*")
    (tmp_path / "consul").symlink_to(metadata.with_name("consul"))
    selection = "lost or service or environment or options"
    command = [sys.executable, "-m", "pytest", "-q", __file__, "-k", selection]
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def test_the_token_is_in_the_header_of_every_request() -> None:
    with ConsulAgent(token="s3cret") as agent:
        dcs = open_dcs_on(agent, token="s3cret", register_service=True)
        dcs.touch_member("pg1", member_document(), TTL, deadline_in())
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
        assert agent.state.services
        with BackgroundWatch(dcs):
            pass
        with pytest.raises(DCSDenied, match=r"token lacks permission: see consul\.tok"):
            open_dcs_on(agent, token="wrong").connect(deadline_in())


@pytest.mark.parametrize(("shortest", "ttl"), [(0.1, 15.0), (10.0, 15.0), (20.0, 20.0)])
def test_session_ttl_is_half_the_ttl_or_the_consul_minimum(
    shortest: float, ttl: float
) -> None:
    with ConsulAgent(shortest_ttl=shortest) as agent:
        assert open_dcs_on(agent).acquire_leader("pg1", TTL, deadline_in()).granted
        (session,) = agent.state.sessions.values()
        assert (session.ttl, session.lock_delay) == (ttl, 0.001)
        assert (session.behavior, session.document["Checks"]) == ("delete", [])


def test_ttl_above_the_consul_maximum_does_not_yield_a_short_session(
    agent: ConsulAgent,
) -> None:
    with pytest.raises(DCSUnavailable, match="Invalid Session TTL"):
        open_dcs_on(agent).acquire_leader("pg1", 3 * 86400.0, deadline_in())
    assert not agent.state.sessions


def test_lock_survives_removal_of_the_local_agent(agent: ConsulAgent) -> None:
    """KNOW-08, DCS-CONSUL-09: configured health checks remove only the member key."""
    dcs = open_dcs_on(agent, checks=["serfHealth"])
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    dcs.touch_member("pg1", "{}", TTL, deadline_in())
    checks = [each.document["Checks"] for each in agent.state.sessions.values()]
    assert checks == [[], ["serfHealth"]]
    agent.remove_node()
    view = dcs.read(deadline_in())
    assert (view.leader_name, view.members) == ("pg1", ())


def test_token_without_access_to_the_lease_node_causes_a_lock_delay(
    agent: ConsulAgent, caplog: pytest.LogCaptureFixture
) -> None:
    """KNOW-08: the delay applies if the agent is lost, but not after a release."""
    agent.allows_nodes = False
    local, other = open_dcs_on(agent), open_dcs_on(agent, "pg2")
    assert local.acquire_leader("pg1", TTL, deadline_in()).granted
    assert "gives no access to the node regnal-leases" in caplog.text
    local.release_leader("pg1", None, deadline_in())
    assert other.acquire_leader("pg2", TTL, deadline_in()).granted
    agent.remove_node()
    agent.state.nodes.add(AGENT_NODE)
    assert local.acquire_leader("pg1", TTL, deadline_in())[:2] == (False, None)
    assert "lock delay blocks the leader key" in caplog.text


def test_lease_on_the_agent_node_is_no_longer_than_the_lock_delay(
    agent: ConsulAgent,
) -> None:
    dcs = open_dcs_on(agent)
    assert dcs.acquire_leader("pg1", 80.0, deadline_in()).shortened_to is None
    agent.allows_nodes = False
    assert dcs.renew_leader("pg1", 90.0, deadline_in()).shortened_to == 60.0
    session = agent.state.sessions[dcs.read(deadline_in()).leader.session]
    assert session.lock_delay == 60.0


def expire_timer(agent: ConsulAgent) -> None:
    timer = agent.state.entries["service/My Cluster/leader_timer"]
    agent.state.sessions[timer.session].ends_at = 0.0
    wait_for("the timer to expire", lambda: timer.session is None)


@pytest.mark.parametrize("origin", ["acquisition", "handover", "takeover"])
def test_expired_lease_on_the_agent_node_has_no_lock_delay(
    origin: str, agent: ConsulAgent
) -> None:
    agent.allows_nodes = False
    first, second, third = (open_dcs_on(agent, f"pg{n}") for n in (1, 2, 3))
    assert first.acquire_leader("pg1", TTL, deadline_in()).granted
    if origin == "handover":
        status = LeaderStatus(optime=1)
        assert first.hand_over_leader("pg1", "pg2", status, TTL, deadline_in()).granted
    elif origin == "takeover":
        sync = first.write_sync(SyncDraft("pg1", ("pg2",), 0), None, deadline_in())
        assert second.take_over_leader(
            "pg2", "pg1", sync.revision, TTL, deadline_in()
        ).granted
    with BackgroundWatch(third) as watching:
        watching.until(lambda view: view.leader is not None)
        assert not third.acquire_leader("pg3", TTL, deadline_in()).granted
        expire_timer(agent)
        watching.until(lambda view: view.leader is None)
        assert "service/My Cluster/leader" not in agent.state.delayed


def test_lease_with_an_expired_timer_is_not_renewed(agent: ConsulAgent) -> None:
    agent.allows_nodes = False
    dcs = open_dcs_on(agent)
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    expire_timer(agent)
    assert not dcs.renew_leader("pg1", TTL, deadline_in()).granted


def test_missing_or_earlier_timer_does_not_end_a_lease(agent: ConsulAgent) -> None:
    agent.allows_nodes = False
    former, leader = open_dcs_on(agent), open_dcs_on(agent, "pg2")
    assert former.acquire_leader("pg1", TTL, deadline_in()).granted
    former.release_leader("pg1", None, deadline_in())
    agent.allows_nodes = True
    assert leader.acquire_leader("pg2", TTL, deadline_in()).granted
    agent.allows_nodes = False
    expire_timer(agent)
    assert former.acquire_leader("pg1", TTL, deadline_in()).holder == "pg2"
    del agent.state.entries["service/My Cluster/leader_timer"]
    assert former.acquire_leader("pg1", TTL, deadline_in()).holder == "pg2"


def test_lower_index_is_a_rollback_only_if_the_keys_differ(agent: ConsulAgent) -> None:
    """The index of a prefix decreases when Consul drops a deleted key's tombstone."""
    dcs = open_dcs_on(agent)
    for tombstone in (100, 50):
        dcs.write_config("{}", None, deadline_in())
        agent.state.index += tombstone
        before = dcs.read(deadline_in())
        agent.state.index -= tombstone
        assert dcs.read(deadline_in()).may_follow(before)
        agent.wipe()
        assert not dcs.read(deadline_in(), consistent=True).may_follow(before)


def test_lost_sessions_are_recreated(agent: ConsulAgent) -> None:
    dcs = open_dcs_on(agent)
    dcs.touch_member("pg1", "{}", TTL, deadline_in())
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    agent.wipe()
    dcs.touch_member("pg1", "{}", TTL, deadline_in())
    assert not dcs.renew_leader("pg1", TTL, deadline_in()).granted
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    view = dcs.read(deadline_in())
    assert (view.leader_name, [each.name for each in view.members]) == ("pg1", ["pg1"])


def test_member_session_is_renewed_every_second_cycle(agent: ConsulAgent) -> None:
    """DCS-CONSUL-10: the session of the lock is renewed in every cycle."""
    clock = OffsetClock()
    dcs = open_dcs_on(agent, clock=clock)
    with BackgroundWatch(dcs) as watching:
        assert dcs.acquire_leader("pg1", TTL, clock.deadline_in()).granted
        dcs.touch_member("pg1", "{}", TTL, clock.deadline_in())
        watching.until(lambda view: view.member("pg1") is not None)
        renewed = []
        for _ in range(4):
            agent.requests.clear()
            clock.advance_cycle()
            assert dcs.renew_leader("pg1", TTL, clock.deadline_in()).granted
            assert dcs.touch_member("pg1", "{}", TTL, clock.deadline_in()).written
            renewed.append(
                sum(
                    "/session/renew/" in request_line for request_line in agent.requests
                )
            )
        assert renewed == [1, 2, 1, 2]


@pytest.mark.slow
def test_request_is_retried_until_the_deadline_while_consul_has_no_leader(
    agent: ConsulAgent,
) -> None:
    dcs = open_dcs_on(agent)
    agent.has_leader = False
    with pytest.raises(DCSUnavailable, match="No cluster leader"):
        dcs.acquire_leader("pg1", TTL, deadline_in(2.0))
    assert len(agent.requests) > 1
    agent.has_leader = True
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted


@pytest.mark.slow
def test_watch_continues_after_consul_is_reinitialized(agent: ConsulAgent) -> None:
    dcs = open_dcs_on(agent)
    dcs.write_config('{"ttl":30}', None, deadline_in())
    with BackgroundWatch(dcs) as watching:
        watching.until(lambda view: view.config is not None)
        watching.clear()
        agent.wipe()
        watching.until(lambda view: view.config is None)
        dcs.write_config('{"ttl":20}', None, deadline_in())
        watching.until(lambda view: view.config == '{"ttl":20}')


def test_service_has_the_address_and_role_of_postgres(
    agent: ConsulAgent,
) -> None:
    dcs = open_dcs_on(
        agent,
        register_service=True,
        service_tags=["db"],
        service_check_tls_server_name="pg1.example.org",
    )
    dcs.touch_member("pg1", member_document(), TTL, deadline_in())
    assert agent.state.services["My Cluster/pg1"] == {
        "ID": "My Cluster/pg1",
        "Name": "my-cluster",
        "Address": "10.0.0.1",
        "Port": 5433,
        "Tags": ["db", "replica"],
        "Check": {
            "http": "https://10.0.0.1:8008/replica",
            "interval": "5s",
            "DeregisterCriticalServiceAfter": "150s",
            "TLSServerName": "pg1.example.org",
        },
    }
    dcs.touch_member("pg1", member_document("primary"), TTL, deadline_in())
    tags = agent.state.services["My Cluster/pg1"]["Tags"]
    assert tags == ["db", "primary", "master"]
    dcs.touch_member("pg1", member_document("primary", "stopped"), TTL, deadline_in())
    assert agent.state.services == {}


def test_reload_changes_request_parameters_and_the_service() -> None:
    """DCS-CONSUL-16, DCS-CONSUL-17: the member holds the lock throughout."""
    with ConsulAgent(token="first") as agent:
        dcs = open_dcs_on(agent, token="first")
        assert isinstance(dcs, ReconfigurableDCS)
        dcs.touch_member("pg1", member_document(), TTL, deadline_in())
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
        assert agent.state.services == {}

        agent.token = "second"
        section = {"host": agent.hosts, "token": "second", "consistency": "stale"}
        dcs.reconfigure({**section, "register_service": True})
        assert dcs.renew_leader("pg1", TTL, deadline_in()).granted
        dcs.touch_member("pg1", member_document(), TTL, deadline_in())
        assert agent.state.services["My Cluster/pg1"]["Tags"] == ["replica"]
        dcs.read(deadline_in())
        assert agent.parameters[-1] == {"recurse": "1", "stale": "1"}

        tags = {"register_service": True, "service_tags": ["db"]}
        dcs.reconfigure({**section, **tags, "dc": "east"})
        dcs.touch_member("pg1", member_document(), TTL, deadline_in())
        assert agent.state.services["My Cluster/pg1"]["Tags"] == ["db", "replica"]
        assert agent.parameters[-2]["dc"] == "east"

        dcs.reconfigure(section)
        dcs.touch_member("pg1", member_document(), TTL, deadline_in())
        assert agent.state.services == {}


def test_service_dropped_by_the_agent_is_registered_again(
    agent: ConsulAgent,
) -> None:
    """DCS-CONSUL-13: the agent drops a service whose check has failed for a long time."""
    now = boottime()
    dcs = open_dcs(
        "consul",
        {"host": agent.hosts, "register_service": True},
        namespace="service",
        scope="demo",
        member="pg1",
        ttl=TTL,
        clock=lambda: now,
    )
    dcs.touch_member("pg1", member_document(), TTL, now + TIMEOUT)
    agent.state.services.clear()
    now += 60.0
    dcs.touch_member("pg1", member_document(), TTL, now + TIMEOUT)
    assert "demo/pg1" in agent.state.services
    agent.state.services.clear()
    stopped = member_document(state="stopped")
    assert dcs.touch_member("pg1", stopped, TTL, now + TIMEOUT).written


def test_failed_service_registration_does_not_block_the_member_key(
    agent: ConsulAgent, caplog: pytest.LogCaptureFixture
) -> None:
    dcs = open_dcs_on(agent, register_service=True)
    agent.accepts_services = False
    assert dcs.touch_member("pg1", member_document(), TTL, deadline_in()).written
    assert "cannot update its service in Consul" in caplog.text
    agent.accepts_services = True
    dcs.touch_member("pg1", member_document(), TTL, deadline_in())
    assert agent.state.services


@pytest.mark.parametrize(
    ("scope", "name"),
    [("Demo_1.a b", "demo-1-a-b"), ("ünï", "u0252nu0239"), ("x" * 300, "x" * 230)],
)
def test_service_name_is_a_valid_dns_label(scope: str, name: str) -> None:
    """Covers docs/wire-contract.md 1.3."""
    assert service_name(scope) == name


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        ({"scheme": "ftp"}, "consul.scheme: 'ftp': expected http or https"),
        ({"consistency": "odd"}, "consul.consistency: 'odd': expected one of default"),
        ({"host": "a b:c"}, "consul.host: "),
        ({"cacert": "/nowhere"}, "consul.cacert: '/nowhere': "),
    ],
)
def test_invalid_option_is_named_in_the_error(
    options: Mapping[str, Any], expected_text: str
) -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        open_dcs(
            "consul", options, namespace="service", scope="demo", member=None, ttl=TTL
        )
    assert str(raised.value).startswith(expected_text)


def test_a_write_does_not_return_the_revision_of_a_later_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Consul does not return the new index, so the key is read after the write."""
    with ConsulAgent() as agent:
        former, successor = open_dcs_on(agent, "pg1"), open_dcs_on(agent, "pg2")
        read = agent._handle

        def read_after_a_takeover(request: Any) -> Any:
            if request.command != "GET" or "/v1/kv/" not in request.path:
                return read(request)
            monkeypatch.setattr(agent, "_handle", read)
            current = successor.read(deadline_in(), consistent=True).sync
            successor.write_sync(
                SyncDraft("pg2", (), 0), current.revision, deadline_in()
            )
            return read(request)

        monkeypatch.setattr(agent, "_handle", read_after_a_takeover)
        result = former.write_sync(SyncDraft("pg1", ("pg2",), 0), None, deadline_in())

        assert result.written
        assert not former.write_sync(
            SyncDraft("pg1", (), 0), result.revision, deadline_in()
        ).written
        assert successor.read(deadline_in(), consistent=True).sync.leader == "pg2"
        former.close()
        successor.close()
