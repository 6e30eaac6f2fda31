"""Tests for behavior specific to NATS: server failures, credentials and the bucket."""

import asyncio
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import nats
import pytest
from nats.js.api import StreamConfig

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
)
from regnal.bridges.dcs.nats.bucket import escape_segment, unescape_segment
from regnal.bridges.dcs.nats.retry import NatsResponse, RepeatedRequest
from regnal.messages.cluster import LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.members import BridgeMember, assert_recovers_with
from tests.servers.nats import NatsServer, needs_nats
from tests.servers.nats_cluster import NatsCluster, NatsMember
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_nats]

TTL = 300.0
"""The TTL in seconds. NATS needs up to ten seconds to detect a frozen server."""


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_on(servers: list[str], member: str | None = "pg1", **options: Any) -> DCS:
    return open_dcs(
        "nats_kv",
        {"servers": servers, **options},
        namespace="service",
        scope="demo",
        member=member,
        ttl=TTL,
    )


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[NatsCluster]:
    with NatsCluster(tmp_path) as servers:
        yield servers


@pytest.mark.slow
@pytest.mark.parametrize("damage", [NatsMember.kill, NatsMember.pause])
def test_lease_survives_the_loss_of_one_server(
    damage: Any, cluster: NatsCluster
) -> None:
    """The server may be the leader of the bucket or the one the client is connected to."""
    local, remote = open_dcs_on(cluster.urls), open_dcs_on(cluster.urls, "pg2")
    assert local.acquire_leader("pg1", TTL, deadline_in()).granted
    with BackgroundWatch(remote) as watching:
        for server in cluster.servers:
            damage(server)
            assert local.renew_leader("pg1", TTL, deadline_in()).granted
            assert not remote.acquire_leader("pg2", TTL, deadline_in()).granted
            local.write_config(f'{{"name":"{server.name}"}}', None, deadline_in())
            watching.until(lambda view, of=server: of.name in (view.config or ""))
            server.resume()
            if server.process is None:
                cluster.start(server)
    local.close()


def test_slow_response_is_accepted_after_a_retry() -> None:
    """The response is timed from the first request. The retry may also have been
    applied.
    """

    async def send_twice() -> NatsResponse[str]:
        slow: asyncio.Future[str] = asyncio.Future()
        request: RepeatedRequest[str] = RepeatedRequest()
        request.send(slow, now=1.0)
        assert await request.wait_for_response(timeout=0.0) is None
        request.send(asyncio.Future(), now=2.0)
        slow.set_result("granted")
        response = await request.wait_for_response(timeout=TIMEOUT)
        await request.cancel_all()
        assert response is not None
        return response

    assert asyncio.run(send_twice()) == NatsResponse(
        "granted", asked_at=1.0, is_first=False
    )


@pytest.mark.slow
def test_requests_fail_without_a_majority(cluster: NatsCluster) -> None:
    local = open_dcs_on(cluster.urls)
    assert local.acquire_leader("pg1", TTL, deadline_in()).granted
    for server in cluster.servers[:2]:
        server.pause()
    with pytest.raises(DCSUnavailable):
        local.renew_leader("pg1", TTL, deadline_in(3.0))
    for server in cluster.servers[:2]:
        server.resume()
    assert local.renew_leader("pg1", TTL, deadline_in()).granted
    local.close()


def test_final_position_is_written_despite_a_delayed_earlier_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next leader needs the last WAL position of this one."""
    with NatsServer(tmp_path) as server:
        dcs = open_dcs_on([server.url])
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
        bucket = dcs._bucket  # type: ignore[attr-defined]
        write, late = bucket.write, iter([LeaderStatus(optime=1)])

        def write_late(key: str, *arguments: Any, **more: Any) -> Any:
            before = next(late, None)
            if before is not None:
                dcs.write_status(before, False, deadline_in())
            return write(key, *arguments, **more)

        monkeypatch.setattr(bucket, "write", write_late)
        dcs.release_leader("pg1", LeaderStatus(optime=2), deadline_in())
        view = dcs.read(deadline_in())
        dcs.close()
    assert (view.leader, view.status) == (None, LeaderStatus(optime=2))


def test_bucket_with_one_replica_logs_a_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING, "regnal")
    with NatsServer(tmp_path) as server:
        dcs = open_dcs_on([server.url])
        dcs.connect(deadline_in())
        dcs.close()
    assert "The NATS bucket regnal has only one replica" in caplog.text


def test_bucket_of_an_older_server_is_upgraded_to_expire_keys(tmp_path: Path) -> None:
    """WAIT-12: a lock that never expires would prevent any failover."""

    async def create_legacy_bucket() -> None:
        client = await nats.connect(server.url)
        stream = StreamConfig(
            name="KV_regnal",
            subjects=["$KV.regnal.>"],
            max_msgs_per_subject=1,
            allow_rollup_hdrs=True,
        )
        await client.jetstream().add_stream(stream)
        await client.close()

    with NatsServer(tmp_path) as server:
        asyncio.run(create_legacy_bucket())
        local, remote = open_dcs_on([server.url]), open_dcs_on([server.url], "pg2")
        with BackgroundWatch(remote) as watching:
            assert local.acquire_leader("pg1", 1.0, deadline_in()).granted
            watching.until(lambda view: view.leader_name == "pg1")
            watching.clear()
            watching.until(lambda view: view.leader is None)
        local.close()


def create_bucket(server: NatsServer, **limits: Any) -> None:
    async def create() -> None:
        client = await nats.connect(server.url)
        await client.jetstream().create_key_value(bucket="regnal", **limits)
        await client.close()

    asyncio.run(create())


def test_lease_is_no_longer_than_the_ttl_of_the_bucket(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with NatsServer(tmp_path) as server:
        create_bucket(server, ttl=200.0)
        dcs = open_dcs_on([server.url])
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).shortened_to == 200
        assert dcs.renew_leader("pg1", TTL, deadline_in()).shortened_to == 200
        assert dcs.renew_leader("pg1", 100.0, deadline_in()).shortened_to is None
        dcs.close()
    assert caplog.text.count("Raise the TTL (max_age) of the bucket") == 1


def test_bucket_with_a_history_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with NatsServer(tmp_path) as server:
        create_bucket(server, history=5)
        dcs = open_dcs_on([server.url])
        dcs.connect(deadline_in())
        dcs.close()
    assert "nats kv edit regnal --history=1" in caplog.text


def test_user_needs_no_permission_for_keys_outside_the_cluster_prefix(
    tmp_path: Path,
) -> None:
    configuration = tmp_path / "nats.conf"
    configuration.write_text(
        """authorization {users: [{user: db, password: secret, permissions: {
            publish: ["$KV.regnal.service.demo.>", "$JS.API.>", "$JS.FC.>"]
            subscribe: ["_INBOX.>"]
        }}]}"""
    )
    with NatsServer(tmp_path, options=["-c", str(configuration)]) as server:
        dcs = open_dcs_on([server.url], username="db", password="secret")
        with BackgroundWatch(dcs) as watching:
            assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
            watching.until(lambda view: view.leader_name == "pg1")
        options = {"servers": [server.url], "username": "db", "password": "secret"}
        other = open_dcs(
            "nats_kv", options, namespace="service", scope="other", member=None, ttl=TTL
        )
        other.connect(deadline_in())
        with pytest.raises(
            DCSUnavailable, match=r"(?i)permissions violation.*service\.other"
        ):
            other.read(deadline_in(2.0))
        other.close()


def test_wrong_credentials_are_rejected_and_reported(tmp_path: Path) -> None:
    with NatsServer(tmp_path, account=("regnal", "s3cret")) as server:
        wrong = open_dcs_on([server.url], username="regnal", password="other")
        with pytest.raises(DCSDenied, match="the server rejected the credentials"):
            wrong.connect(deadline_in())
        wrong.close()
        right = open_dcs_on([server.url], username="regnal", password="s3cret")
        right.connect(deadline_in())
        right.close()


def test_new_password_is_loaded_when_the_server_rejects_the_old_one(
    tmp_path: Path,
) -> None:
    before, after = (
        {"username": "regnal", "password": password} for password in ("a", "b")
    )
    server = NatsServer(tmp_path, account=("regnal", "a"))
    with server:
        member = BridgeMember("pg1", open_dcs_on([server.url], **before))
        member.acquire()
    server.account = ("regnal", "b")
    with server:
        assert_recovers_with(member, {"servers": [server.url], **after})
        member.bridge.stop()


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        ({"servers": []}, "nats_kv.servers: is not set"),
        ({"replicas": 2}, "nats_kv.replicas: '2': expected 1, 3 or 5"),
        ({"cafile": "/nowhere"}, "nats_kv: could not load a certificate or key: "),
    ],
)
def test_invalid_option_is_named_in_the_error(
    options: dict[str, Any], expected_text: str
) -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        open_dcs_on(**{"servers": ["127.0.0.1:1"], **options})
    assert str(raised.value).startswith(expected_text)


@pytest.mark.parametrize("name", ["a.b", "ü *>", "", "a=b", "x/y"])
def test_names_round_trip_through_key_encoding(name: str) -> None:
    part = escape_segment(name)
    assert unescape_segment(part) == name
    assert not set(part) & set(". *>/")
