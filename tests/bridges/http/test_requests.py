"""Tests for unsafe requests: access control, parsing and responses."""

import base64
import json
import re
import socket
import threading
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from regnal.bridges.http import auth, router
from regnal.bridges.http.options import BasicCredentials
from regnal.messages.base import Message
from regnal.messages.requests import (
    ConfigPatchRequested,
    ConfigReplaceRequested,
    FailsafePosted,
    ReinitializeRequested,
    ReloadRequested,
    RequestAnswered,
    RequestRejected,
    ResponseHeader,
    RestartCancelRequested,
    RestartRequested,
    SwitchoverCancelRequested,
    SwitchoverRequested,
)
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from tests.bridges.http.api_harness import (
    PLAIN,
    RunningApi,
    read_all,
    read_response,
    respond_with,
    serving,
)
from tests.waiting import FOREVER, TIMEOUT

DEEP = b'{"a":' * 9000 + b"1" + b"}" * 9000

FAILSAFE = {
    "name": "pg1",
    "conn_url": "postgres://pg1:5432/postgres",
    "api_url": "http://pg1:8008/patroni",
}
SECRET = BasicCredentials(username="admin", password="se:cret")
WITH_PASSWORD = replace(PLAIN, credentials=SECRET)


@pytest.fixture(scope="module")
def api() -> Iterator[RunningApi]:
    with serving(responder=respond_with(200, "done")) as running:
        yield running


def basic(pair: str) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}


def payload_of(message: Message) -> dict[str, Any]:
    return message.model_dump(exclude={"caller", "request"})


# Parsing.


@pytest.mark.parametrize(
    ("method", "path", "body", "message_type"),
    [
        ("PATCH", "/config", {"ttl": 20}, ConfigPatchRequested),
        ("PUT", "/config", {"ttl": 20}, ConfigReplaceRequested),
        ("POST", "/reload", None, ReloadRequested),
        ("POST", "/switchover", {"leader": "pg1"}, SwitchoverRequested),
        ("POST", "/failover", {"candidate": "pg2"}, SwitchoverRequested),
        ("DELETE", "/switchover", None, SwitchoverCancelRequested),
        ("POST", "/restart", None, RestartRequested),
        ("POST", "/restart/", {}, RestartRequested),
        ("DELETE", "/restart", None, RestartCancelRequested),
        ("POST", "/reinitialize", None, ReinitializeRequested),
        ("POST", "/failsafe", FAILSAFE, FailsafePosted),
    ],
)
def test_every_request_becomes_a_message(
    api: RunningApi, method: str, path: str, body: Any, message_type: type[Message]
) -> None:
    reply = api.request(method, path, body, {"User-Agent": "ctl", **basic("bob:x")})
    assert (reply.status, reply.text) == (200, "done")
    message = api.daemon.next_message()
    assert type(message) is message_type
    caller = message.caller  # type: ignore[attr-defined]
    assert (caller.address, caller.username, caller.user_agent) == (
        "127.0.0.1",
        "bob",
        "ctl",
    )


@pytest.mark.parametrize(
    ("path", "body", "fields"),
    [
        (
            "/switchover",
            {"leader": "pg1", "member": "pg2", "scheduled_at": "2030-05-01T00:00Z"},
            {
                "action": "switchover",
                "leader": "pg1",
                "candidate": "pg2",
                "scheduled_at": "2030-05-01T00:00Z",
            },
        ),
        (
            "/failover",
            {"candidate": "pg2", "leader": "", "scheduled_at": None},
            {"action": "failover", "leader": None, "candidate": "pg2"},
        ),
        (
            "/restart",
            {"role": "master", "timeout": 90, "restart_pending": False},
            {"role": "master", "timeout": "90", "restart_pending": False},
        ),
        (
            "/restart",
            {"postgres_version": 15.4, "schedule": ["soon"], "colour": 1},
            {
                "postgres_version": "15.4",
                "schedule": '["soon"]',
                "unknown_filter": "colour",
            },
        ),
        (
            "/restart",
            dict.fromkeys(("schedule", "role", "postgres_version", "timeout")),
            {
                "schedule": "null",
                "role": "null",
                "postgres_version": "null",
                "timeout": None,
            },
        ),
        ("/restart", {"restart_pending": "True"}, {"restart_pending": True}),
        ("/restart", {"restart_pending": "false"}, {"restart_pending": False}),
        ("/reinitialize", {"from-leader": True}, {"from_leader": True, "force": False}),
        (
            "/reinitialize",
            {"from_leader": True, "force": True},
            {"from_leader": True, "force": True},
        ),
        (
            "/failsafe",
            FAILSAFE | {"slots": {"b": 2, "a": 1}},
            {"slots": (("a", 1), ("b", 2))},
        ),
        ("/failsafe", FAILSAFE | {"slots": None}, {"slots": ()}),
    ],
)
def test_request_fields_are_normalized(
    api: RunningApi, path: str, body: Any, fields: dict[str, Any]
) -> None:
    """REST-18, REST-20 to REST-22: old field names, alternative spellings, and null or
    empty values are accepted.
    """
    api.request("POST", path, body)
    message = payload_of(api.daemon.next_message())
    assert {name: message[name] for name in fields} == fields


def test_sigterm_request_is_acknowledged_and_ignored(api: RunningApi) -> None:
    """P-REST-22, docs/wire-contract.md 4.9: the daemon keeps running."""
    response = api.request("POST", "/sigterm")
    assert (response.status, response.text) == (202, "shutdown scheduled")
    assert api.status("/patroni") == 200


def test_a_configuration_is_passed_on_as_it_is(api: RunningApi) -> None:
    document = {"ttl": 30, "a": [1, 2.5, None, True], "ü": {"x": None}}
    api.request("PATCH", "/config", document)
    message = api.daemon.next_message()
    assert isinstance(message, ConfigPatchRequested)
    assert json.loads(message.document) == document


def test_requests_are_numbered(api: RunningApi) -> None:
    """IDs are unique without randomness: they combine member, incarnation and a
    counter.
    """
    numbers = []
    for _ in range(2):
        api.request("POST", "/reload")
        message = api.daemon.next_message()
        assert isinstance(message, ReloadRequested)
        member, incarnation, number = message.request.split("/")
        assert (member, incarnation) == ("pg1", "3")
        numbers.append(int(number.removeprefix("r")))
    assert numbers[1] == numbers[0] + 1


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "reason"),
    [
        pytest.param("PATCH", "/config", b"{", 400, "not JSON", id="no JSON"),
        pytest.param("PATCH", "/config", [1], 400, "not a JSON object", id="array"),
        pytest.param("PATCH", "/config", {}, 400, "empty object", id="empty object"),
        pytest.param("PATCH", "/config", b"", 400, "not JSON", id="empty body"),
        pytest.param("PUT", "/config", b'{"a":NaN}', 400, "NaN", id="NaN"),
        pytest.param("POST", "/switchover", {}, 400, "empty object", id="nothing"),
        pytest.param(
            "POST",
            "/switchover",
            {"leader": 5},
            400,
            "leader must be text",
            id="number",
        ),
        pytest.param(
            "POST",
            "/failover",
            {"candidate": ["a"]},
            400,
            "candidate must be",
            id="list",
        ),
        pytest.param(
            "POST",
            "/failover",
            {"candidate": "x" * 2000},
            400,
            "longer than",
            id="long",
        ),
        pytest.param("POST", "/restart", b"[]", 400, "not a JSON object", id="restart"),
        pytest.param(
            "POST",
            "/restart",
            {"restart_pending": "maybe"},
            400,
            "true or false",
            id="maybe",
        ),
        ("POST", "/restart", {"restart_pending": None}, 400, "true or false"),
        ("POST", "/restart", {"restart_pending": ""}, 400, "true or false"),
        pytest.param(
            "POST", "/reinitialize", {"force": 2}, 400, "true or false", id="two"
        ),
        pytest.param(
            "POST", "/failsafe", {"name": "a"}, 400, "conn_url is missing", id="part"
        ),
        pytest.param(
            "POST",
            "/failsafe",
            FAILSAFE | {"slots": [1]},
            400,
            "slots must be",
            id="slots",
        ),
        pytest.param(
            "POST",
            "/failsafe",
            FAILSAFE | {"slots": {"a": "1"}},
            400,
            "'a' is not an LSN",
            id="LSN as text",
        ),
        pytest.param(
            "POST",
            "/failsafe",
            FAILSAFE | {"slots": {"a": 2**64}},
            400,
            "'a' is not an LSN",
            id="LSN too large",
        ),
        pytest.param("POST", "/failsafe", DEEP, 400, "nested deeper", id="deep"),
    ],
)
def test_invalid_request_is_rejected_and_journaled(
    api: RunningApi, method: str, path: str, body: Any, status: int, reason: str
) -> None:
    """REST-16, REST-18, invariant 8: a clear response, a journal entry and no
    traceback.
    """
    reply = api.request(method, path, body)
    assert reply.status == status
    assert reason in reply.text
    rejected = api.daemon.next_message()
    assert isinstance(rejected, RequestRejected)
    assert (rejected.method, rejected.path, rejected.status) == (method, path, status)
    assert reason in rejected.why


@pytest.mark.parametrize("path", ["/config", "/switchover"])
def test_a_body_must_have_a_length(api: RunningApi, path: str) -> None:
    """docs/wire-contract.md 4.1: a request body without Content-Length gets status 411."""
    method = "PATCH" if path == "/config" else "POST"
    for headers, body in (("", ""), ("Transfer-Encoding: chunked\r\n", "0\r\n\r\n")):
        reply = api.raw(
            f"{method} {path} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n{body}".encode()
        )
        assert reply.startswith(b"HTTP/1.1 411 Length Required"), reply
        assert isinstance(api.daemon.next_message(), RequestRejected)


# Responses.


def test_response_has_its_content_type_and_headers() -> None:
    """P-FSAFE-08: the position of the member comes in a header."""
    with serving(
        responder=respond_with(
            200, "Accepted", headers=(ResponseHeader(name="lsn", value="900"),)
        )
    ) as running:
        reply = running.request("POST", "/failsafe", FAILSAFE)
        assert (reply.status, reply.text) == (200, "Accepted")
        assert reply.headers["lsn"] == "900"
        assert reply.headers["content-type"] == "text/plain; charset=utf-8"
    with serving(
        responder=respond_with(200, "{}", content_type="application/json")
    ) as running:
        reply = running.request("PATCH", "/config", {"a": 1})
        assert reply.headers["content-type"] == "application/json"


def test_responses_are_matched_to_their_requests() -> None:
    """Responses may come in any order. Unknown and duplicate responses are dropped."""
    with serving() as running:
        clients = [running.connect() for _ in range(3)]
        numbers = []
        for client in clients:
            client.request("POST", "/restart", b"{}")
            message = running.daemon.next_message()
            assert isinstance(message, RestartRequested)
            numbers.append(message.request)
        for number in reversed(numbers):
            for body in (number, "too late"):
                running.daemon.perform(
                    RequestAnswered(request=number, status=200, body=body)
                )
        running.daemon.perform(RequestAnswered(request="x", status=200, body="nobody"))
        for client, number in zip(clients, numbers, strict=True):
            assert read_response(client).text == number
            client.close()


def test_requests_can_be_pipelined() -> None:
    """Responses are sent in the order of the requests."""
    with (
        serving() as running,
        socket.create_connection(("127.0.0.1", running.port), TIMEOUT) as client,
    ):
        client.sendall(b"POST /reload HTTP/1.1\r\n\r\nGET /config HTTP/1.0\r\n\r\n")
        message = running.daemon.next_message()
        assert isinstance(message, ReloadRequested)
        running.daemon.perform(
            RequestAnswered(request=message.request, status=202, body="ok")
        )
        statuses = re.findall(rb"HTTP/1\.1 (\d+)", read_all(client))
        assert statuses == [b"202", b"502"]


def test_request_times_out_with_504(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(router, "RESPONSE_TIMEOUT", 0.05)
    with serving() as running:
        reply = running.request("POST", "/reload")
    assert (reply.status, reply.text) == (
        504,
        "No answer yet; the operation may still be in progress",
    )


def test_response_for_a_disconnected_client_is_dropped() -> None:
    with serving() as running:
        client = running.connect()
        client.request("POST", "/reload")
        message = running.daemon.next_message()
        assert isinstance(message, ReloadRequested)
        client.close()
        running.daemon.perform(
            RequestAnswered(request=message.request, status=202, body="ok")
        )
        assert running.status("/patroni") == 200


# Access control.


@pytest.mark.parametrize(
    ("headers", "status", "text"),
    [
        pytest.param({}, 401, "no auth header received", id="none"),
        pytest.param(basic("admin:se:cret"), 200, "done", id="right"),
        pytest.param(basic("admin:wrong"), 401, "not authenticated", id="password"),
        pytest.param(basic("root:se:cret"), 401, "not authenticated", id="name"),
        pytest.param(basic("admin:se:crett"), 401, "not authenticated", id="longer"),
        pytest.param(basic("admin"), 401, "not authenticated", id="no colon"),
        pytest.param(
            {"Authorization": "Bearer x"}, 401, "not authenticated", id="bearer"
        ),
        pytest.param(
            {"Authorization": "Basic %%"}, 401, "not authenticated", id="no base64"
        ),
        pytest.param(
            {"Authorization": "Basic \xff"}, 401, "not authenticated", id="bytes"
        ),
    ],
)
def test_basic_authentication_accepts_only_the_configured_credentials(
    headers: dict[str, str], status: int, text: str
) -> None:
    with serving(WITH_PASSWORD, responder=respond_with(200, "done")) as running:
        reply = running.request("POST", "/reload", headers=headers)
        assert (reply.status, reply.text) == (status, text)
        if status == 401:
            assert reply.headers["www-authenticate"] == 'Basic realm="Patroni"'
            rejected = running.daemon.next_message()
            assert isinstance(rejected, RequestRejected)
            assert "cret" not in rejected.model_dump_json()


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE"])
def test_every_unsafe_method_is_protected(method: str) -> None:
    path = "/config" if method in ("PUT", "PATCH") else "/restart"
    with serving(WITH_PASSWORD) as running:
        assert running.request(method, path, {"a": 1}).status == 401
        assert running.request("GET", path).status in (502, 503)


def test_access_is_checked_before_the_body() -> None:
    """docs/wire-contract.md 4.1: an unauthenticated client gets no validation errors."""
    with serving(WITH_PASSWORD) as running:
        assert running.request("PATCH", "/config", b"{").status == 401


@pytest.mark.parametrize(
    ("entry", "status"),
    [
        ("127.0.0.1", 200),
        ("127.0.0.0/8", 200),
        ("127.0.0.9/8", 200),
        ("localhost", 200),
        ("::/0", 403),
        ("10.0.0.0/8", 403),
        ("no-such-host.invalid", 403),
        ("not a host at all \x00", 403),
    ],
)
def test_allowlist_matches_addresses_networks_and_names(
    entry: str, status: int
) -> None:
    """REST-40: addresses, networks, names."""
    options = replace(PLAIN, allowlist=(entry,))
    with serving(options, responder=respond_with(200, "done")) as running:
        reply = running.request("POST", "/reload")
        assert reply.status == status
        if status == 403:
            assert reply.text == "Access is denied"


def test_ipv4_through_a_dual_stack_listener_is_ipv4() -> None:
    options = replace(PLAIN, listen_host="", allowlist=("127.0.0.1",))
    with serving(options, responder=respond_with(200, "done")) as running:
        assert running.request("POST", "/reload").status == 200


def test_allowlist_is_checked_before_the_password() -> None:
    """Covers docs/wire-contract.md 4.1."""
    with serving(replace(WITH_PASSWORD, allowlist=("10.0.0.1",))) as running:
        assert running.request("POST", "/reload").status == 403


def test_slow_dns_delays_only_requests_that_need_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """REST-29: health checks continue while a name in the allowlist is resolved."""
    monkeypatch.setattr(auth, "LOOKUP_TIMEOUT", FOREVER)
    resolved = threading.Event()

    def look_up(*arguments, **options):
        resolved.wait(FOREVER)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure")

    resolve = socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *rest, **options: (look_up if host == "slow.invalid" else resolve)(
            host, *rest, **options
        ),
    )
    with serving(replace(PLAIN, allowlist=("slow.invalid",))) as running:
        pending = running.connect()
        pending.request("POST", "/reload")
        assert running.status("/patroni") == 200
        resolved.set()
        assert read_response(pending).status == 403
        pending.close()


@pytest.mark.parametrize(
    ("method", "body", "named"),
    [
        ("PATCH", {"ttl": "soon"}, "ttl: 'soon' is not a number"),
        ("PATCH", {"slots": {"a": {"type": "odd"}}}, "slots.a.type: 'odd' is not"),
        (
            "PATCH",
            {"postgresql": {"parameters": {"max_connections": "many"}}},
            'postgresql.parameters.max_connections: "many" is not valid',
        ),
        ("PUT", {"ttl": 30, "failsafe_mode": "maybe"}, "failsafe_mode: 'maybe' is"),
    ],
)
def test_invalid_configuration_is_rejected(
    method: str, body: dict[str, Any], named: str
) -> None:
    """The error names the field, and no write is requested."""
    with serving(refuse_config=dynamic_configuration_error) as api:
        reply = api.request(method, "/config", body)
        assert reply.status == 400
        assert reply.text.startswith(named)
        assert isinstance(api.daemon.next_message(), RequestRejected)
        assert api.daemon.emitted.empty()


def test_configuration_warnings_are_headers_and_leave_the_body_unchanged() -> None:
    patch = {"synchronus_mode": True, "x\r\nInjected: ü": 1}
    with serving(responder=respond_with(200, "{}")) as running:
        reply = running.request("PATCH", "/config", patch)
        mistyped = running.request("PATCH", "/config", {"synchronus_mode": True})
        correct = running.request("PATCH", "/config", {"ttl": 40})
    assert (reply.status, reply.text) == (200, "{}")
    assert "injected" not in reply.headers
    assert mistyped.headers["regnal-warning"] == (
        "synchronus_mode is not a known option; did you mean synchronous_mode?"
    )
    assert "regnal-warning" not in correct.headers
