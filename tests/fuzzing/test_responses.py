"""Malformed responses from other members' REST APIs and from etcd.

The bridge treats such a response as a failed request and continues.
"""

import asyncio
import contextlib
import itertools
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.etcd3.protocol import encode_base64
from regnal.bridges.dcs.interface import DCS, DCSUnavailable, SyncDraft
from regnal.bridges.http.member_client import MemberClient, MemberRequestFailed
from regnal.bridges.http.status_document import parse_status
from regnal.messages.cluster import ClusterView, LeaderStatus
from regnal.messages.probes import PeerStatus
from regnal.operations.rest_client import RestResponse
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.fake_etcd import FakeEtcdServer
from tests.bridges.http.api_harness import CLIENT
from tests.fuzzing.strategies import (
    NUMBERS,
    TEXTS,
    VALUES,
    damaged,
    few_examples,
    json_texts,
    many_examples,
    objects,
    result_or_error,
)

STATUS = objects(
    {
        "role": st.sampled_from(["primary", "master", "replica"]) | TEXTS,
        "state": st.just("running") | TEXTS,
        "timeline": NUMBERS,
        "xlog": objects(
            dict.fromkeys(
                ("location", "received_location", "replayed_location"), NUMBERS
            )
        ),
        "tags": objects({"nofailover": VALUES, "failover_priority": NUMBERS | TEXTS}),
        "watchdog_failed": VALUES,
        "barred": VALUES,
    }
)


@many_examples
@example(r'{"role": "\ud800"}')
@given(json_texts(STATUS))
def test_any_member_status_is_parsed_or_rejected(text: str) -> None:
    body = text.encode("utf-8", "surrogatepass")
    status = result_or_error(ValueError, lambda: parse_status("pg2", body))
    if status is not None:
        assert PeerStatus.model_validate_json(status.model_dump_json()) == status


HEADS = st.sampled_from(
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\nlsn: 5\r\n\r\nAccepted",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n\r\n",
        b"HTTP/1.1 101 Switching\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\nxx",
        b"HTTP/1.0 200 OK\r\n\r\nAccepted",
        b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999\r\n\r\n",
    ]
)


@many_examples
@example(b"HTTP/1.1 101 No\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\nxx")
@given(HEADS.flatmap(lambda head: damaged(head.decode())).map(str.encode) | st.binary())
def test_any_response_bytes_are_parsed_or_rejected(data: bytes) -> None:
    """`MemberClient.call` converts every parse error into its no-response exception."""

    async def exchange() -> None:
        async def respond(
            reader: asyncio.StreamReader, writer: asyncio.StreamWriter
        ) -> None:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(data)
            writer.close()

        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            url = f"http://127.0.0.1:{port}/patroni"
            with contextlib.suppress(MemberRequestFailed):
                response = await CALLER.call("GET", url, timeout=5)
                assert 0 <= response.status < 1000

    asyncio.run(exchange())


CALLER = MemberClient(CLIENT)


@many_examples
@given(TEXTS.map(lambda text: f"http://{text}/patroni") | TEXTS)
def test_any_member_url_raises_only_the_expected_error(url: str) -> None:
    """None of the URLs points to a listening server."""

    async def send_request() -> None:
        await CALLER.call("GET", url.replace("h", ""), timeout=0.05)

    result_or_error(MemberRequestFailed, lambda: asyncio.run(send_request()))


@many_examples
@given(json_texts(VALUES))
def test_regnalctl_parses_any_response(text: str) -> None:
    assert isinstance(RestResponse(200, text).document(), dict)


BASE64 = TEXTS.map(lambda text: encode_base64(text.encode("utf-8", "replace"))) | TEXTS
NATURALS = NUMBERS.map(str) | NUMBERS | TEXTS
HEADER = objects({"cluster_id": NATURALS, "revision": NATURALS, "raft_term": NATURALS})
KEYS = ["leader", "members/pg1", "config", "sync", "failover", "initialize"]
PAIR = objects(
    {
        "key": st.sampled_from([encode_base64(f"/service/demo/{key}") for key in KEYS]),
        "value": BASE64,
        "mod_revision": NATURALS,
        "lease": NATURALS,
    }
)
PAIRS = st.lists(PAIR | VALUES, max_size=3)
RESULT = objects(
    {
        "header": HEADER,
        "kvs": PAIRS,
        "succeeded": st.booleans(),
        "responses": st.lists(objects({"response_range": objects({"kvs": PAIRS})})),
        "ID": NATURALS,
        "TTL": NATURALS,
        "events": st.lists(objects({"type": TEXTS, "kv": PAIR}) | VALUES, max_size=3),
        "created": st.booleans(),
        "canceled": st.booleans(),
        "cancel_reason": TEXTS | st.just("required revision has been compacted"),
        "members": st.lists(
            objects({"clientURLs": st.lists(TEXTS), "isLearner": VALUES}), max_size=2
        ),
    }
)
ERROR = st.sampled_from(
    [
        "etcdserver: requested lease not found",
        "etcdserver: invalid auth token",
        "etcdserver: permission denied",
        "required revision has been compacted",
        "etcdserver: no leader",
        "\ud800",
        "x\r\ny: z",
    ]
)
RESPONSE_BODIES = json_texts(
    st.one_of(
        RESULT,
        st.builds(lambda result: {"result": result}, RESULT),
        objects({"error": ERROR | objects({"message": ERROR}), "message": ERROR}),
    )
)
STATUSES = st.sampled_from([200, 200, 200, 300, 400, 401, 404, 500, 503])
VERSIONS = st.sampled_from(["3.5.1", "3.5.1", "3.5", "9" * 5000 + ".1.1", "\ud800", ""])


@pytest.mark.slow
@few_examples
@example([(200, '{"header": {"revision": 1e999}, "events": [7]}')], "3.5.1")
@example([(200, '{"members": ["x"]}')], "3.5.1")
@example([(400, '{"error": "etcdserver: requested lease not found"}')], "3.5.1")
@example([(500, '{"error": "\\ud800"}')], "3.5.1")
@given(st.lists(st.tuples(STATUSES, RESPONSE_BODIES), min_size=1, max_size=5), VERSIONS)
def test_any_etcd_response_is_parsed_or_reported_as_unavailable(
    responses: list[tuple[int, str]], version: str
) -> None:
    """Each call returns a result or raises `DCSUnavailable` with a storable message."""
    replies = itertools.cycle(responses)

    def reply(_: str) -> tuple[int, bytes]:
        status, text = next(replies)
        return status, text.encode("utf-8", "surrogatepass")

    with contextlib.closing(FakeEtcdServer(reply, version)) as server:
        dcs = open_dcs(
            "etcd3",
            {"hosts": [server.host]},
            namespace="service",
            scope="demo",
            member="pg1",
            ttl=30.0,
        )
        with contextlib.closing(dcs):
            for send_request in DCS_OPERATIONS:
                response = result_or_error(
                    DCSUnavailable, partial(send_request, dcs, boottime() + 0.04)
                )
                if isinstance(response, ClusterView):
                    text = response.model_dump_json()
                    assert ClusterView.model_validate_json(text) == response
            result_or_error(DCSUnavailable, lambda: watch_briefly(dcs))


def watch_briefly(dcs: DCS) -> None:
    """Run the watch, which blocks until the DCS client is closed."""
    closer = threading.Timer(0.05, dcs.close)
    closer.start()
    try:
        dcs.watch(lambda view: None)
    finally:
        closer.join()


DCS_OPERATIONS: tuple[Callable[[DCS, float], Any], ...] = (
    lambda dcs, at: dcs.connect(at),
    lambda dcs, at: dcs.read(at),
    lambda dcs, at: dcs.acquire_leader("pg1", 30.0, at),
    lambda dcs, at: dcs.renew_leader("pg1", 30.0, at),
    lambda dcs, at: dcs.touch_member("pg1", "{}", 30.0, at),
    lambda dcs, at: dcs.write_sync(SyncDraft("pg1", (), 0), None, at),
    lambda dcs, at: dcs.write_status(LeaderStatus(optime=5), True, at),
)
