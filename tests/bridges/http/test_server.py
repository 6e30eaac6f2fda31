"""Tests for the REST API with a real server and real connections."""

import contextlib
import http.client
import json
import logging
import re
import socket
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
import urllib3

from regnal.bridges.http import server
from regnal.bridges.http.explain_endpoint import ExplainResult
from regnal.bridges.http.http1 import MAXIMUM_WAITING
from regnal.bridges.http.message_sender import MessageSender
from regnal.bridges.http.options import BasicCredentials, UnusableOptions
from regnal.bridges.http.sockets import MINIMUM_BACKLOG, listen
from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.messages.base import Message
from regnal.messages.requests import ReloadRequested, RequestAnswered, RestartRequested
from tests.bridges.http.api_harness import (
    CLIENT,
    PLAIN,
    FixedJournal,
    RunningApi,
    boot_clock,
    primary,
    read_all,
    read_response,
    replica,
    serving,
    snapshot,
)
from tests.servers.ports import free_port
from tests.started_threads import started_threads
from tests.waiting import FOREVER, TIMEOUT, wait_for


@pytest.fixture(scope="module")
def api() -> Iterator[RunningApi]:
    with serving() as running:
        yield running


# Reads.


def test_no_role_check_passes_before_the_first_snapshot(api: RunningApi) -> None:
    """P-REST-25, P-REST-07: liveness and metrics are available nevertheless."""
    with serving() as fresh:
        reply = fresh.request("GET", "/primary")
        assert reply.status == 503
        assert reply.document["patroni"] == {
            "version": "4.1.5",
            "scope": "demo",
            "name": "pg1",
        }
        assert fresh.status("/liveness") == 200
        assert fresh.status("/readiness") == 503
        assert 'patroni_postgres_running{scope="demo",name="pg1"} 0\n' in (
            fresh.request("GET", "/metrics").text
        )


def test_health_check_returns_the_status_document(api: RunningApi) -> None:
    api.publish(primary(dcs_last_seen=1903780000))
    for path in ("/", "/primary", "/primary?lag=5", "/master", "/read-write/x/y"):
        reply = api.request("GET", path)
        assert reply.status == 200, path
        assert reply.headers["content-type"] == "application/json"
        assert reply.document == {
            "state": "running",
            "role": "primary",
            "dcs_last_seen": 1903780000,
        }
    assert api.status("/replica") == 503


def test_read_request_involves_neither_postgres_nor_the_actors() -> None:
    """REST-46, P-REST-11: no database cursor is used, not even for the start time."""
    started = "2030-04-30 11:02:03.123456+00:00"
    queries: list[str] = []
    with serving(ask_postgres=lambda url, timeout: queries.append(url)) as running:
        running.publish(
            primary(document=json.dumps({"postmaster_start_time": started}))
        )
        document = running.request("GET", "/patroni").document
        assert document["postmaster_start_time"] == started
        assert queries == []
        assert running.daemon.emitted.empty()


def test_an_unknown_path_is_a_check_that_fails(api: RunningApi) -> None:
    """Covers docs/wire-contract.md 4.1."""
    api.publish(primary())
    reply = api.request("GET", "/no/such/thing")
    assert reply.status == 503
    assert reply.document["role"] == "primary"


def test_leading_slashes_are_ignored(api: RunningApi) -> None:
    """REST-02: clients append `/replica` to a base URL that ends with a slash."""
    api.publish(primary())
    assert (api.status("//primary"), api.status("//replica")) == (200, 503)


def test_patroni_is_always_200(api: RunningApi) -> None:
    api.publish(snapshot())
    assert api.status("/patroni") == 200
    assert api.status("/patroni/x?y") == 200


def test_published_documents_are_served(api: RunningApi) -> None:
    api.publish(
        primary(
            cluster='{"members": [], "scope": "demo"}',
            history='[[1, 2, "x"]]',
            config='{"ttl": 30}',
            failsafe='{"pg1": "http://pg1:8008/patroni"}',
        )
    )
    assert api.request("GET", "/cluster").document == {"members": [], "scope": "demo"}
    assert api.request("GET", "/history").document == [[1, 2, "x"]]
    assert api.request("GET", "/config").document == {"ttl": 30}
    assert api.request("GET", "/failsafe").document == {
        "pg1": "http://pg1:8008/patroni"
    }
    api.publish(primary(config=None, failsafe=None))
    assert api.status("/config") == 502
    assert api.status("/failsafe") == 502


def test_additional_metrics_have_the_same_labels() -> None:
    up = Metric("regnal_outbox_up", "gauge", "Value is 1 if it is up.")
    more = [Measurement(up, [Sample(1, {"consumer": "x"})])]
    with serving(more_metrics=lambda: more) as api:
        lines = api.request("GET", "/metrics").text.splitlines()
        assert 'regnal_outbox_up{scope="demo",name="pg1",consumer="x"} 1' in lines
        assert any(line.startswith("patroni_version{") for line in lines)


def test_backup_metrics_are_exported_when_known(api: RunningApi) -> None:
    found = {
        "regnal_archiving_fails": 0,
        "regnal_last_backup_time": 60,
        "regnal_backups_in_order": 0,
        "regnal_backups_trouble": "so",
    }
    api.publish(snapshot(metrics=json.dumps(found)))
    lines = api.request("GET", "/metrics").text.splitlines()
    assert 'regnal_archiving_fails{scope="demo",name="pg1"} 0' in lines
    assert 'regnal_last_backup_time{scope="demo",name="pg1"} 60' in lines
    assert 'regnal_backups_in_order{scope="demo",name="pg1",why="so"} 0' in lines


def test_metrics_are_served_in_prometheus_format(api: RunningApi) -> None:
    api.publish(
        primary(
            scope='a"b',
            metrics=json.dumps({"patroni_version": "040105", "patroni_primary": 1}),
            dcs_last_seen=1903780000,
        )
    )
    reply = api.request("GET", "/metrics")
    assert reply.headers["content-type"] == "text/plain"
    lines = reply.text.splitlines()
    labels = r'{scope="a\"b",name="pg1"}'
    assert f"patroni_version{labels} 040105" in lines
    assert f"patroni_primary{labels} 1" in lines
    assert f"patroni_dcs_last_seen{labels} 1903780000" in lines
    assert f"patroni_replica{labels} 0" in lines
    assert "# TYPE patroni_xlog_location counter" in lines
    samples = [line for line in lines if not line.startswith("#")]
    assert all(
        f"# TYPE {line.partition('{')[0]} gauge" in lines
        or f"# TYPE {line.partition('{')[0]} counter" in lines
        for line in samples
    )


@pytest.mark.parametrize("method", ["HEAD", "OPTIONS"])
@pytest.mark.parametrize(
    ("path", "line"),
    [
        ("/primary", b"HTTP/1.0 200 OK"),
        ("/replica", b"HTTP/1.0 503 Service Unavailable"),
        ("/liveness", b"HTTP/1.0 200 OK"),
        ("/metrics", b"HTTP/1.0 200 OK"),
        ("/config", b"HTTP/1.0 502 Bad Gateway"),
    ],
)
def test_head_and_options_get_the_status_line_alone(
    api: RunningApi, method: str, path: str, line: bytes
) -> None:
    """REST-30, P-REST-05: it is followed by the empty line that HAProxy and Consul
    expect.
    """
    api.publish(primary())
    for version in ("1.0", "1.1"):
        reply = api.raw(f"{method} {path} HTTP/{version}\r\nHost: x\r\n\r\n".encode())
        assert reply == line + b"\r\n\r\n"


@pytest.mark.parametrize("path", ["/ui", "/overview", "/candidates", "/explain"])
def test_head_returns_200_for_existing_routes(path: str) -> None:
    with serving(explain=lambda requested, dropped: ExplainResult(200, b"")) as running:
        reply = running.raw(f"HEAD {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert reply == b"HTTP/1.0 200 OK\r\n\r\n"


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        pytest.param(b"HEAD /candidates HTTP/1.0\r\n\r\n", 401, id="not allowed"),
        pytest.param(b"HEAD / HTTP/1.1\r\nx: " + b"x" * 40000, 431, id="endless"),
    ],
)
def test_rejected_head_request_has_no_body(request_: bytes, status: int) -> None:
    options = replace(PLAIN, credentials=BasicCredentials("operator", "secret"))
    with serving(options) as running:
        reply = running.raw(request_)
    assert reply.startswith(f"HTTP/1.1 {status} ".encode())
    assert reply.endswith(b"\r\n\r\n")
    assert b"Content-Length" in reply


@pytest.mark.parametrize(("version", "is_reported"), [("1.0", False), ("1.1", True)])
def test_100_continue_is_sent_only_to_http_1_1_clients(
    api: RunningApi, version: str, is_reported: bool
) -> None:
    """RFC 9110, 10.1.1."""
    headers = "Host: x\r\nExpect: 100-continue\r\nConnection: close\r\n"
    reply = api.raw(f"GET /patroni HTTP/{version}\r\n{headers}\r\n".encode())
    assert reply.startswith(b"HTTP/1.1 100 Continue") == is_reported
    assert b"HTTP/1.1 200 OK" in reply


@pytest.mark.parametrize("path", ["/liveness", "/readiness"])
def test_liveness_and_readiness_return_only_a_status_line(
    api: RunningApi, path: str
) -> None:
    api.publish(primary())
    reply = api.raw(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert reply == b"HTTP/1.0 200 OK\r\n\r\n"


def test_withdrawing_acts_at_once_and_until_the_next_snapshot(api: RunningApi) -> None:
    """Covers safety invariant 6."""
    api.publish(primary())
    assert api.status("/primary") == 200
    api.withdraw()
    assert api.status("/primary") == 503
    assert api.status("/leader") == 503
    assert api.status("/health") == 200
    api.publish(primary())
    assert api.status("/primary") == 200


def test_primary_check_fails_when_the_lease_expires(api: RunningApi) -> None:
    """Invariant 6: the API needs no notification, which stuck actors could not send."""
    api.publish(primary(leader_until=boot_clock() + 0.3))
    assert api.status("/primary") == 200
    deadline = time.monotonic() + TIMEOUT
    while api.status("/primary") == 200:
        assert time.monotonic() < deadline, "the lease never expired"
    assert api.daemon.emitted.empty()


def test_reads_do_not_wait_for_the_daemon(api: RunningApi) -> None:
    """REST-29, DCS-09: health checks respond while everything else is stuck."""
    stuck, hold = threading.Event(), threading.Event()

    def hang(message: Message) -> None:
        stuck.set()
        hold.wait(FOREVER)

    with serving(responder=hang) as other:
        other.publish(replica())
        waiting = other.connect()
        waiting.request("POST", "/reload", b"{}")
        assert stuck.wait(TIMEOUT)
        assert other.status("/replica") == 200
        hold.set()
        waiting.close()


# The HTTP protocol.


def test_connections_are_kept_alive(api: RunningApi) -> None:
    """Covers docs/wire-contract.md 4.1."""
    api.publish(primary())
    with contextlib.closing(api.connect()) as connection:
        for _ in range(3):
            connection.request("GET", "/primary")
            assert read_response(connection).status == 200
            assert connection.sock is not None


@pytest.mark.parametrize(
    "request_",
    [
        b"GET /primary HTTP/1.0\r\n\r\n",
        b"GET /primary HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
        b"GET /primary HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
    ],
)
def test_connection_is_closed_for_clients_without_keep_alive(
    api: RunningApi, request_: bytes
) -> None:
    """docs/wire-contract.md 4.1: clients must not be required to use keep-alive."""
    api.publish(primary())
    reply = api.raw(request_)
    assert reply.startswith(b"HTTP/1.1 200 OK\r\n")
    assert b"\r\nConnection: close\r\n" in reply


def test_pipelined_requests_get_responses_in_order(api: RunningApi) -> None:
    api.publish(primary())
    paths = (b"/primary", b"/replica", b"/patroni", b"/primary")
    reply = api.raw(
        b"".join(b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n" % path for path in paths)
        + b"GET /leader HTTP/1.0\r\n\r\n"
    )
    statuses = re.findall(rb"HTTP/1\.1 (\d+)", reply)
    assert statuses == [b"200", b"503", b"200", b"200", b"200"]


def test_a_request_may_come_byte_by_byte(api: RunningApi) -> None:
    api.publish(primary())
    with socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as client:
        for byte in b"GET /primary HTTP/1.0\r\nX-Long: y\r\n\r\n":
            client.sendall(bytes([byte]))
        assert read_all(client).startswith(b"HTTP/1.1 200 OK")


def test_absolute_url_is_accepted(api: RunningApi) -> None:
    api.publish(primary())
    reply = api.raw(b"GET http://pg1:8008/primary HTTP/1.0\r\n\r\n")
    assert reply.startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        pytest.param(b"GET / HTTP/9.9\r\n\r\n", b"400", id="version"),
        pytest.param(b"\x16\x03\x01\x02\x00\x01\x00", b"501", id="TLS to plain"),
        pytest.param(b"GET / HTTP/1.1\r\nbad header\r\n\r\n", b"400", id="header"),
        pytest.param(
            b"GET / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", b"400", id="length"
        ),
        pytest.param(
            b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
            b"400",
            id="two lengths",
        ),
        pytest.param(b"FOO / HTTP/1.1\r\n\r\n", b"501", id="no method"),
        pytest.param(b"PROPFIND / HTTP/1.1\r\n\r\n", b"501", id="WebDAV method"),
        pytest.param(b"TRACE / HTTP/1.0\r\n\r\n", b"501", id="trace"),
        pytest.param(b"POST /no-such HTTP/1.0\r\n\r\n", b"501", id="no such request"),
        pytest.param(b"GET /" + b"x" * 40000, b"431", id="endless line"),
        pytest.param(
            b"GET / HTTP/1.1\r\nX: " + b"x" * 40000, b"431", id="endless header"
        ),
        pytest.param(
            b"POST /restart HTTP/1.1\r\nContent-Length: 3000000\r\n\r\n"
            + b"x" * 1100000,
            b"413",
            id="large body",
        ),
    ],
)
def test_malformed_request_gets_one_error_response(
    api: RunningApi, sent: bytes, status: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    """Covers docs/wire-contract.md 4.1, REST-43."""
    with socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as client:
        with contextlib.suppress(OSError):
            client.sendall(sent)
        received = b""
        with contextlib.suppress(ConnectionResetError):
            received = client.recv(65536)
    assert received[9:12] == status
    assert received.count(b"HTTP/1.1 ") == 1
    assert not [r for r in caplog.records if r.levelno >= logging.WARNING]


def test_trailing_data_does_not_affect_a_valid_request(api: RunningApi) -> None:
    """Old clients send an empty line after a body."""
    api.publish(primary())
    for rest in (b"\r\n", b"garbage"):
        reply = api.raw(b"GET /primary HTTP/1.0\r\n\r\n" + rest)
        assert reply.startswith(b"HTTP/1.1 200 OK")
        assert reply.count(b"HTTP/1.1 ") == 1
    reply = api.raw(b"GET /primary HTTP/1.1\r\n\r\n" + b"garbage\r\n\r\n")
    assert [reply.startswith(b"HTTP/1.1 200 OK"), reply.count(b"HTTP/1.1 ")] == [
        True,
        2,
    ]


def test_protocol_upgrade_is_ignored(api: RunningApi) -> None:
    """`curl --http2` requests an upgrade."""
    api.publish(primary())
    reply = api.raw(
        b"GET /primary HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\n"
        b"Upgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n"
    )
    assert reply.startswith(b"HTTP/1.1 200 OK")


def test_pipelined_requests_are_limited(api: RunningApi) -> None:
    """A client that never reads its responses must not exhaust the memory."""
    flood = b"GET / HTTP/1.1\r\n\r\n" * (MAXIMUM_WAITING + 20)
    with socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as client:
        client.sendall(flood)
        with contextlib.suppress(ConnectionResetError):
            assert read_all(client).count(b"HTTP/1.1") <= MAXIMUM_WAITING
    assert api.status("/patroni") == 200


def test_early_disconnects_log_no_warning(
    api: RunningApi, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    for sent in (b"", b"GET /prim", b"GET /primary HTTP/1.1\r\n\r\n"):
        client = socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
        client.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00"
        )
        client.sendall(sent)
        client.close()
    assert api.status("/patroni") == 200
    assert not caplog.records


def test_ipv6_client_is_identified_by_its_address(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """P-REST-26: the log and the journal show the address without scope ID and flow
    info.
    """
    caplog.set_level(logging.DEBUG)
    with serving(replace(PLAIN, listen_host="::1")) as running:
        client = socket.create_connection(("::1", running.port), TIMEOUT)
        client.sendall(b"POST /reload HTTP/1.1\r\n\r\n")
        message = running.daemon.next_message()
        assert isinstance(message, ReloadRequested)
        assert message.caller.address == "::1"
        client.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, b"\x01\x00\x00\x00\x00\x00\x00\x00"
        )
        client.close()
        wait_for("the log line", lambda: "Lost the connection of ::1: " in caplog.text)


def test_many_concurrent_clients_are_served() -> None:
    """REST-45: clients do not need a thread each."""
    with started_threads() as threads, serving() as api:
        api.publish(primary())
        before = threads()
        clients = [
            socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
            for _ in range(300)
        ]
        for client in clients:
            client.sendall(b"GET /primary HTTP/1.0\r\n\r\n")
        for client in clients:
            with client:
                assert read_all(client).startswith(b"HTTP/1.1 200")
        assert threads() == before


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"GET /pri",
        b"PATCH /config HTTP/1.1\r\nContent-Length: 9\r\n\r\n{",
        b"GET / HTTP/1.1\r\n\r\nGET /pri",
    ],
)
def test_client_without_a_complete_request_is_dropped_after_request_timeout(
    sent: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "IDLE_TIMEOUT", FOREVER)
    with (
        serving(replace(PLAIN, request_timeout=0.2)) as running,
        socket.create_connection(("127.0.0.1", running.port), TIMEOUT) as client,
    ):
        client.sendall(sent)
        with contextlib.suppress(ConnectionResetError):
            assert read_all(client)[:12] in (b"", b"HTTP/1.1 503")


def wait_for_request_timeout(port: int) -> None:
    with (
        socket.create_connection(("127.0.0.1", port), TIMEOUT) as silent,
        contextlib.suppress(ConnectionResetError),
    ):
        read_all(silent)


def test_connection_is_kept_between_requests_despite_request_timeout() -> None:
    with (
        serving(replace(PLAIN, request_timeout=1)) as running,
        contextlib.closing(running.connect()) as client,
    ):
        for _ in range(2):
            client.request("GET", "/primary")
            assert read_response(client).status == 503
            wait_for_request_timeout(running.port)


def test_idle_client_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "IDLE_TIMEOUT", 0.2)
    with (
        serving(replace(PLAIN, request_timeout=0.2)) as running,
        socket.create_connection(("127.0.0.1", running.port), TIMEOUT) as client,
    ):
        client.sendall(b"GET / HTTP/1.1\r\n\r\n")
        with contextlib.suppress(ConnectionResetError):
            assert read_all(client)[:12] in (b"", b"HTTP/1.1 503")


def test_client_awaiting_a_response_is_not_disconnected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "IDLE_TIMEOUT", 0.1)
    with (
        serving(replace(PLAIN, request_timeout=1)) as running,
        contextlib.closing(running.connect()) as client,
    ):
        client.request("POST", "/restart")
        message = running.daemon.next_message()
        assert isinstance(message, RestartRequested)
        wait_for_request_timeout(running.port)
        running.daemon.perform(
            RequestAnswered(request=message.request, status=200, body="done")
        )
        assert read_response(client).text == "done"


def test_longest_idle_client_is_dropped_at_the_connection_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A health check must always get through."""
    monkeypatch.setattr(server, "MAXIMUM_CONNECTIONS", 5)
    with serving() as running:
        idle = [
            socket.create_connection(("127.0.0.1", running.port), TIMEOUT)
            for _ in range(8)
        ]
        assert running.status("/patroni") == 200
        with contextlib.suppress(ConnectionResetError):
            assert idle[0].recv(1) == b""
        for client in idle:
            client.close()


def test_health_checks_work_while_all_other_clients_await_responses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "MAXIMUM_CONNECTIONS", 5)
    with serving() as running, contextlib.ExitStack() as waiting:
        for _ in range(8):
            client = waiting.enter_context(contextlib.closing(running.connect()))
            client.request("POST", "/restart")
            assert isinstance(running.daemon.next_message(), RestartRequested)
            assert running.status("/patroni") == 200


def test_urllib3_is_served(api: RunningApi) -> None:
    api.publish(primary())
    with urllib3.HTTPConnectionPool("127.0.0.1", api.port, maxsize=2) as pool:
        assert pool.request("GET", "/primary").status == 200
        assert pool.request("OPTIONS", "/primary").status == 200
        assert pool.request("HEAD", "/replica", retries=False).status == 503


# Headers.


@pytest.mark.parametrize(
    ("tokens", "pattern"),
    [
        ("original", r"Regnal/[\d.]+\w* Python/3[\d.]+\w*"),
        ("productonly", r"Regnal"),
        ("minimal", r"Regnal/[\d.]+\w*"),
    ],
)
def test_server_header_follows_server_tokens(tokens: Any, pattern: str) -> None:
    with serving(replace(PLAIN, server_tokens=tokens)) as running:
        server = running.request("GET", "/patroni").headers["server"]
    assert re.fullmatch(pattern, server)


def test_extra_headers_are_on_every_full_response() -> None:
    """REST-41: bare status lines have none, and HTTPS headers require TLS."""
    options = replace(
        PLAIN,
        http_extra_headers={"X-Frame-Options": "SAMEORIGIN"},
        https_extra_headers={"Strict-Transport-Security": "max-age=1"},
    )
    with serving(options) as running:
        for method, path in (("GET", "/patroni"), ("GET", "/x"), ("POST", "/x")):
            headers = running.request(method, path).headers
            assert headers["x-frame-options"] == "SAMEORIGIN"
            assert "strict-transport-security" not in headers
        assert running.raw(b"HEAD / HTTP/1.1\r\n\r\n").count(b"\r\n") == 2


def test_requests_are_logged_at_debug_level(
    api: RunningApi, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.DEBUG, "regnal.bridges.http"):
        api.request("GET", "/replica?lag=1")
    (record,) = [r for r in caplog.records if "answered in" in r.message]
    assert record.message.startswith('127.0.0.1 "GET /replica?lag=1" answered in ')


# Listening.


@pytest.mark.parametrize("host", ["", "*", "::"])
def test_wildcard_address_listens_on_ipv4_and_ipv6(host: str) -> None:
    with serving(replace(PLAIN, listen_host=host)) as running:
        for address in ("127.0.0.1", "::1"):
            connection = http.client.HTTPConnection(
                address, running.port, timeout=TIMEOUT
            )
            connection.request("GET", "/patroni")
            assert read_response(connection).status == 200
            connection.close()


@pytest.mark.parametrize("host", ["::1", "localhost"])
def test_listen_accepts_an_address_or_a_host_name(host: str) -> None:
    if host == "localhost":
        port = free_port()
        options = replace(PLAIN, listen_host=host, listen_port=port)
    else:
        options = replace(PLAIN, listen_host=host)
    with serving(options) as running:
        connection = http.client.HTTPConnection(host, running.port, timeout=TIMEOUT)
        connection.request("GET", "/patroni")
        assert read_response(connection).status == 200
        connection.close()


def test_port_in_use_is_reported_with_its_option() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with (
            pytest.raises(UnusableOptions) as raised,
            serving(replace(PLAIN, listen_port=port)),
        ):
            pass
    text = str(raised.value)
    assert f"127.0.0.1:{port}" in text
    assert "restapi.listen" in text
    assert "Address already in use" in text


@pytest.mark.parametrize("host", ["192.0.2.1", "no-such-host.invalid", "a..b"])
def test_nonlocal_listen_address_is_rejected(host: str) -> None:
    with (
        pytest.raises(UnusableOptions, match=r"restapi\.listen"),
        serving(replace(PLAIN, listen_host=host)),
    ):
        pass


def test_new_listen_address_applies_without_dropping_connections() -> None:
    """REST-36, P-REST-16: existing connections stay open."""
    with serving() as running:
        running.publish(primary())
        former = running.port
        kept = running.connect()
        kept.request("GET", "/primary")
        assert read_response(kept).status == 200
        running.bridge.reconfigure(replace(PLAIN, listen_host="::1"), CLIENT)
        assert running.bridge.port != 0
        kept.request("GET", "/primary")
        assert read_response(kept).status == 200
        kept.close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", former), 1)


@pytest.mark.parametrize(("requested", "length"), [(5, MINIMUM_BACKLOG), (300, 300)])
def test_listen_backlog_follows_request_queue_size(requested: int, length: int) -> None:
    """P-REST-14: a minimum applies, because a short queue would fail health checks."""
    (listener,) = listen(replace(PLAIN, request_queue_size=requested))
    with listener:
        tcp_info = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
    assert struct.unpack("8x6I", tcp_info)[5] == length


def test_an_address_that_cannot_be_used_changes_nothing(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Invariant 8: the previous listener keeps running."""
    with serving() as running:
        running.bridge.reconfigure(replace(PLAIN, listen_host="192.0.2.1"), CLIENT)
        assert "keeping the previous settings" in caplog.text
        assert running.status("/patroni") == 200


def test_other_options_apply_without_a_new_listener() -> None:
    """REST-36: the listener is not restarted, even right after startup."""
    with serving() as running:
        running.withdraw()
        port = running.port
        running.bridge.reconfigure(
            replace(PLAIN, http_extra_headers={"X-New": "1"}, allowlist=("192.0.2.1",)),
            CLIENT,
        )
        assert running.port == port
        assert running.request("GET", "/patroni").headers["x-new"] == "1"
        assert running.request("POST", "/reload").status == 403


def test_server_stops_with_clients_connected() -> None:
    with (
        started_threads() as threads,
        serving(journal=FixedJournal(lambda: iter(()))) as running,
    ):
        assert threads()
        idle = running.connect()
        idle.connect()
        waiting = running.connect()
        waiting.request("POST", "/reload")
        running.daemon.next_message()
    assert not threads()
    idle.close()
    waiting.close()


def test_queue_of_messages_for_the_journal_is_bounded() -> None:
    """The queue has a fixed limit."""
    sender = MessageSender(lambda message: None)
    message = snapshot()
    accepted = 0
    while sender.emit(message) and accepted < 5000:  # type: ignore[arg-type]
        accepted += 1
    assert accepted == 1000


def test_flood_of_one_type_neither_delays_nor_displaces_another() -> None:
    sent: list[Message] = []
    sender = MessageSender(sent.append)
    flood, other = ReloadRequested.model_construct(), RestartRequested.model_construct()
    while sender.emit(flood):
        pass

    assert sender.emit(other)
    sender.start()
    sender.stop()

    assert sent[1] is other
    assert len(sent) == 1001


def test_contact_of_an_idle_watch_advances_only_dcs_last_seen(api: RunningApi) -> None:
    api.publish(primary(dcs_last_seen=1))
    api.withdraw()
    api.bridge.record_dcs_contact()
    reply = api.request("GET", "/primary")
    seen_at = reply.document["dcs_last_seen"]
    assert reply.status == 503
    assert seen_at > 1
    for published, served in ((2, seen_at), (seen_at + 1, seen_at + 1)):
        api.publish(primary(dcs_last_seen=published))
        assert api.request("GET", "/patroni").document["dcs_last_seen"] == served
