"""Malformed REST requests get a response or a closed connection.

They never cause a traceback or a hang, and only a well-formed request changes state.
"""

import contextlib
import socket
from collections.abc import Iterator
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.rest.actor import REST
from regnal.bridges.http import explain_endpoint, health, journal_stream, post_handlers
from regnal.bridges.http.auth import decode_basic
from regnal.bridges.http.callers import parse_network
from regnal.bridges.http.get_handlers import split_target
from regnal.bridges.http.request import HttpRequest
from regnal.bridges.schema.addresses import parse_ip_address
from regnal.messages.requests import Caller, RequestAnswered
from tests.actors.rest.requests import leader, replica
from tests.bridges.http.api_harness import RunningApi, respond_with, serving
from tests.bridges.http.api_harness import replica as harness_replica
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
from tests.waiting import TIMEOUT

NAMES = st.sampled_from(["pg1", "pg2", "pg3", "nobody", ""])
FLAGS = st.booleans() | TEXTS
TIMES = st.sampled_from(["2031-01-01T00:00:00Z", "2031-01-01", "now", "1 h", "25:61"])
FIELDS = {
    **dict.fromkeys(("leader", "candidate", "member", "name"), NAMES),
    **dict.fromkeys(("scheduled_at", "schedule"), TIMES),
    "role": st.sampled_from(["primary", "master", "replica", "standby_leader", "any"]),
    "postgres_version": st.sampled_from(["15.3", "16", "9.6.1", "x", "1.2.3.4"]),
    "timeout": st.sampled_from(["5", "10s", "-1", "1e3"]) | NUMBERS,
    **dict.fromkeys(("restart_pending", "force", "from_leader", "from-leader"), FLAGS),
    **dict.fromkeys(("ttl", "loop_wait", "retry_timeout"), NUMBERS),
    **dict.fromkeys(("pause", "failsafe_mode", "synchronous_mode"), FLAGS),
    "postgresql": objects({"parameters": VALUES, "use_slots": FLAGS}),
    "slots": st.dictionaries(TEXTS, NUMBERS, max_size=3),
    **dict.fromkeys(("conn_url", "api_url"), TEXTS),
    "acknowledge": st.just("all") | st.lists(TEXTS, max_size=3),
    "comment": TEXTS,
}
BODIES = json_texts(objects(FIELDS)).map(lambda text: text.encode("utf-8", "replace"))
ROUTES = st.sampled_from(sorted(post_handlers.ROUTES))
QUERIES = st.sampled_from(
    [
        "lag=16kB&tag_x=y&mode=write&replication_state=streaming",
        "since=2030-01-01&until=x&follow=1&limit=10",
        "incident=latest&format=html",
        "open",
        "&".join(["tag_a=b"] * 200),
        "lag=%FF%00&lag=" + "9" * 400 + "PB",
    ]
)
LEADER, REPLICA = leader(), replica()
CALLER = Caller(address="", username=None, user_agent=None)


@many_examples
@given(ROUTES, BODIES)
def test_any_write_request_is_parsed_or_rejected_with_a_reason(
    route: tuple[str, str], body: bytes
) -> None:
    """REST-16, invariant 8: a leader and a replica can both handle a parsed request."""
    request = HttpRequest(method=route[0], body=body, headers={"content-length": "1"})
    message = result_or_error(
        post_handlers.InvalidRequest,
        lambda: post_handlers.build_message(
            post_handlers.ROUTES[route], request, "r1", CALLER
        ),
    )
    if message is None:
        return
    assert type(message).model_validate_json(message.model_dump_json()) == message
    if type(message) not in REST.handles:
        return  # handled by the `incidents` actor
    for result in (LEADER.receive(message), REPLICA.receive(message)):
        for response in result.of(RequestAnswered):
            assert 200 <= response.status < 600
            response.body.encode()


@many_examples
@given(QUERIES | QUERIES.flatmap(damaged) | TEXTS)
def test_any_query_string_is_parsed_or_rejected(query: str) -> None:
    for parse in (
        health.parse_parameters,
        journal_stream.parse_journal_query,
        explain_endpoint.parse_explain_query,
    ):
        result_or_error(ValueError, partial(parse, query))
    split_target(query)


@many_examples
@given(TEXTS)
def test_any_credentials_or_address_raise_no_error(text: str) -> None:
    decode_basic(f"Basic {text}")
    decode_basic(text)
    parse_ip_address(text)
    parse_network(text)


PATHS = [
    "",
    *(path for _, path in post_handlers.ROUTES),
    "patroni",
    "journal",
    "explain",
]
HEADERS = st.sampled_from(
    [
        "Content-Length: 5",
        "Content-Length: -1",
        "Content-Length: 99999999999999999999",
        "Transfer-Encoding: chunked",
        "Expect: 100-continue",
        "Upgrade: h2c\r\nConnection: Upgrade",
        "Authorization: Basic ====",
        "X-Regnal-HLC: 9999999999.0/0 pg2/1",
        "Host:",
        "A: " + "b" * 40_000,
        ": x",
        "Connection: keep-alive",
    ]
)


def build_request(
    method: str, path: str, query: str, version: str, headers: list[str], body: bytes
) -> bytes:
    lines = [f"{method} /{path}?{query} {version}", *headers, "", ""]
    return "\r\n".join(lines).encode("utf-8", "replace") + body


REQUESTS = st.builds(
    build_request,
    st.sampled_from(["GET", "HEAD", "OPTIONS", "POST", "PATCH", "DELETE", "BREW", ""]),
    st.sampled_from(PATHS) | TEXTS,
    QUERIES | TEXTS,
    st.sampled_from(["HTTP/1.1", "HTTP/1.0", "HTTP/2.0", "HTTP/9", "RTSP/1.0", ""]),
    st.lists(HEADERS | TEXTS, max_size=4),
    BODIES | st.binary(max_size=40),
)


@pytest.fixture(scope="module")
def api() -> Iterator[RunningApi]:
    with serving(responder=respond_with(202, "done")) as running:
        running.publish(harness_replica())
        yield running


def read_until_closed(api: RunningApi, request: bytes) -> bytes:
    """Send the request and return everything received until the server closes the
    connection.

    The server may close it before it has read the whole request.
    """
    received = b""
    with (
        socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as client,
        contextlib.suppress(ConnectionError),
    ):
        client.sendall(request)
        with contextlib.suppress(OSError):  # ENOTCONN after the server's reset
            client.shutdown(socket.SHUT_WR)
        while data := client.recv(65536):
            received += data
    return received


@few_examples
@given(st.lists(REQUESTS, min_size=1, max_size=3).map(b"".join) | st.binary())
def test_arbitrary_bytes_do_not_crash_or_change_the_server(
    api: RunningApi, request_bytes: bytes
) -> None:
    """All emitted messages are valid, and the next client is served."""
    assert b"Internal error" not in read_until_closed(api, request_bytes)
    assert api.status("/replica") == 200
    assert api.status("/primary") == 503
    while not api.daemon.emitted.empty():
        emitted = api.daemon.next_message()
        assert type(emitted).model_validate_json(emitted.model_dump_json()) == emitted
