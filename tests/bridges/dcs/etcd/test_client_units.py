"""Unit tests for the etcd client: settings, endpoints, errors and name resolution."""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from urllib.parse import parse_qsl

import dns.message
import dns.rcode
import dns.resolver
import dns.rrset
import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.etcd.settings import etcd_settings
from regnal.bridges.dcs.etcd2.client import Etcd2Client, SingleRequest
from regnal.bridges.dcs.etcd2.transport import Etcd2Request, Etcd2Response
from regnal.bridges.dcs.etcd2.watch import Etcd2Feed
from regnal.bridges.dcs.etcd3.cache import MAX_WATCH_LAG, WatchCache, WatchEvent
from regnal.bridges.dcs.etcd3.protocol import (
    Header,
    KeyValue,
    Remedy,
    error_text,
    may_be_applied,
    parse_header,
    parse_key_values,
    parse_response,
    range_end,
    remedy_for,
)
from regnal.bridges.dcs.http.endpoints import Endpoints
from regnal.bridges.dcs.http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.http.retry import AttemptResult, FailoverClient, ServerFailed
from regnal.bridges.dcs.http.srv import SrvDomain
from regnal.bridges.dcs.interface import DCSUnavailable
from tests.servers.http_responder import Request, http_responder
from tests.waiting import FOREVER, TIMEOUT, wait_for


@pytest.mark.parametrize(
    ("options", "servers"),
    [
        pytest.param({"host": "h"}, ("http://h:2379",), id="default port"),
        pytest.param({"host": "h:1"}, ("http://h:1",), id="port"),
        pytest.param(
            {"hosts": ["a:1", "b"], "protocol": "https"},
            ("https://a:1", "https://b:2379"),
            id="list, https",
        ),
        pytest.param(
            {"hosts": "a:1,b:2, c:3 ,"},
            ("http://a:1", "http://b:2", "http://c:3"),
            id="text with and without blanks",
        ),
        pytest.param(
            {"hosts": "'a:1','b:2'"}, ("http://a:1", "http://b:2"), id="quotes"
        ),
        pytest.param({"hosts": ["a:1", "a:1"]}, ("http://a:1",), id="doubled"),
        pytest.param({"host": "[::1]:1"}, ("http://[::1]:1",), id="version 6"),
        pytest.param({"hosts": "[::1]"}, ("http://[::1]:2379",), id="without port"),
        pytest.param(
            {"hosts": "[a:1, b:2]"}, ("http://a:1", "http://b:2"), id="list as text"
        ),
        pytest.param({"url": "https://h:1/x"}, ("https://h:1",), id="url"),
        pytest.param({"proxy": "http://p:1"}, ("http://p:1",), id="proxy"),
        pytest.param({"hosts": ["http://a:1/"]}, ("http://a:1",), id="urls as hosts"),
    ],
)
def test_server_urls_are_derived_from_the_options(
    options: dict[str, object], servers: tuple[str, ...]
) -> None:
    assert etcd_settings("etcd3", options).servers == servers


@pytest.mark.parametrize(
    ("options", "use_proxies"),
    [
        ({"host": "h"}, False),
        ({"host": "h", "use_proxies": True}, True),
        ({"host": "h", "use_proxies": "on"}, True),
        ({"proxy": "http://h:1"}, True),
    ],
)
def test_proxy_options_enable_proxy_mode(
    options: dict[str, object], use_proxies: bool
) -> None:
    assert etcd_settings("etcd3", options).use_proxies is use_proxies


def test_credentials_in_the_url_are_used_and_never_shown() -> None:
    settings = etcd_settings("etcd3", {"url": "http://me:se%23cret@h:1"})
    assert (settings.username, settings.password) == ("me", "se#cret")
    assert settings.servers == ("http://h:1",)
    assert "se#cret" not in repr(settings)


@pytest.mark.parametrize("option", ["srv", "discovery_srv", "srv_domain"])
def test_srv_domain_yields_the_service_names(option: str) -> None:
    settings = etcd_settings("etcd3", {option: "example.org", "srv_suffix": "foo"})
    assert settings.domain is not None
    assert settings.domain.services() == (
        "_etcd-client-ssl-foo._tcp.example.org",
        "_etcd-client-foo._tcp.example.org",
        "_etcd-ssl-foo._tcp.example.org",
        "_etcd-foo._tcp.example.org",
        "_etcd-server-ssl-foo._tcp.example.org",
        "_etcd-server-foo._tcp.example.org",
    )


class FakeDNSServer:
    """A DNS server on the loopback interface that serves a few SRV records."""

    def __init__(self, records: dict[str, list[str]]) -> None:
        self.records = records
        self.requests: list[str] = []
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def resolver(self) -> dns.resolver.Resolver:
        resolver = dns.resolver.Resolver(configure=False)
        resolver.nameservers = ["127.0.0.1"]
        resolver.port = self._socket.getsockname()[1]
        return resolver

    def close(self) -> None:
        self._socket.sendto(b"", self._socket.getsockname())
        self._thread.join()
        self._socket.close()

    def _serve(self) -> None:
        while True:
            packet, client = self._socket.recvfrom(4096)
            if not packet:
                return
            query = dns.message.from_wire(packet)
            name = query.question[0].name.to_text(omit_final_dot=True)
            self.requests.append(name)
            response = dns.message.make_response(query)
            if name in self.records:
                response.answer.append(
                    dns.rrset.from_text(
                        f"{name}.", 60, "IN", "SRV", *self.records[name]
                    )
                )
            else:
                response.set_rcode(dns.rcode.NXDOMAIN)
            self._socket.sendto(response.to_wire(), client)


@pytest.fixture
def name_server() -> Iterator[FakeDNSServer]:
    server = FakeDNSServer(
        {
            "_etcd-client-ssl._tcp.a.example": ["0 0 2379 n1.a.", "0 0 2380 n2.a."],
            "_etcd-client._tcp.a.example": ["0 0 1 never."],
            "_etcd-server._tcp.b.example": ["0 0 2380 n1.b."],
        }
    )
    yield server
    server.close()


def test_srv_records_are_queried_in_order(name_server: FakeDNSServer) -> None:
    resolver = name_server.resolver()
    found = SrvDomain("a.example", None).look_up(2.0, resolver)
    assert set(found.urls) == {"https://n1.a:2379", "https://n2.a:2380"}
    assert not found.are_peers

    name_server.requests.clear()
    found = SrvDomain("b.example", None).look_up(2.0, resolver)
    assert found == (("http://n1.b:2380",), True)
    assert len(name_server.requests) == 6

    assert SrvDomain("c.example", None).look_up(2.0, resolver).urls == ()


def test_when_every_server_has_failed_the_records_are_looked_up_again(
    name_server: FakeDNSServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolver = name_server.resolver()
    monkeypatch.setattr(dns.resolver, "Resolver", lambda: resolver)
    rounds = FailoverClient(etcd_settings("etcd3", {"srv": "a.example"}), boottime)
    requests: list[str] = []

    def send(server: str, timeout: float) -> str:
        requests.append(server)
        if server == "https://n3.a:2379":
            return "here"
        name_server.records["_etcd-client-ssl._tcp.a.example"] = ["0 0 2379 n3.a."]
        raise ServerFailed("it has moved", may_be_applied=False)

    result = rounds.call(send, boottime() + TIMEOUT, lambda: None)
    rounds.close()
    assert result.response == "here"
    assert set(requests[:-1]) == {"https://n1.a:2379", "https://n2.a:2380"}


def test_refused_connections_are_retried_with_backoff() -> None:
    """DCS-ETCD-14: retries respect the minimum delay, and the error is one line."""
    rounds = FailoverClient(etcd_settings("etcd3", {"host": "h"}), boottime)
    requests: list[str] = []

    def send(server: str, timeout: float) -> str:
        requests.append(server)
        raise ServerFailed("connection refused", may_be_applied=False)

    with pytest.raises(DCSUnavailable) as raised:
        rounds.call(send, boottime() + 0.3, lambda: None)
    rounds.close()
    assert str(raised.value) == "etcd3: http://h:2379: connection refused"
    assert 1 <= len(requests) <= 5


def test_python_etcd_only_builds_requests_and_never_sends_them() -> None:
    """DCS-ETCD-17: the transport of any python-etcd version is therefore irrelevant."""
    requests: list[Etcd2Request] = []

    def transport(request: Etcd2Request) -> AttemptResult[Etcd2Response]:
        requests.append(request)
        node = {"key": "/k", "value": "v", "createdIndex": 7, "modifiedIndex": 7}
        body = json.dumps({"action": "set", "node": node}).encode()
        headers = {"x-etcd-index": "7"}
        return AttemptResult(Etcd2Response(200, body, headers, None), 0.0, True)

    request_builder = SingleRequest(transport)
    assert request_builder.write("/k", "v", ttl=30, prevExist=False).value == "v"
    assert request_builder.read("/k", recursive=True).modifiedIndex == 7
    put, get = requests
    assert (put.method, put.url) == ("PUT", "/v2/keys/k")
    assert set(parse_qsl((put.form or b"").decode())) == {
        ("value", "v"),
        ("ttl", "30"),
        ("prevExist", "false"),
    }
    assert (get.method, get.url) == ("GET", "/v2/keys/k?recursive=true")


def test_reload_applies_a_new_password_to_api_v2() -> None:
    section = {"host": "h", "username": "me", "password": "former"}
    client = Etcd2Client(etcd_settings("etcd", section), boottime)
    client.servers.configure(etcd_settings("etcd", section | {"password": "new"}))
    assert client.servers.headers == {"Authorization": "Basic bWU6bmV3"}
    client.close()


@pytest.mark.parametrize(
    ("code", "message"),
    [
        (400, "watcher is cleared due to etcd recovery"),
        (401, "The event in requested index is outdated and cleared"),
    ],
)
def test_cleared_watch_ends_and_requests_no_index(code: int, message: str) -> None:
    watches: list[dict[str, str]] = []
    error = {"errorCode": code, "message": message, "cause": "", "index": 9}

    def respond(request: Request) -> tuple[int, str]:
        watches.append(dict(parse_qsl(request.line.partition("?")[2])))
        return 200, ""

    client = Etcd2Client(etcd_settings("etcd", {"host": "h"}), boottime)
    feed = Etcd2Feed(client, "/service/demo", boottime)
    with closing(client), http_responder(respond) as server:
        for number in (1, 2):
            with closing(LineStream()) as stream:
                feed.open(stream, server, FOREVER)
                wait_for("the request", lambda n=number: len(watches) == n)
            with pytest.raises(StreamEnded, match=message):
                feed.apply(error)
    assert watches == 2 * [{"wait": "true", "recursive": "true", "stream": "true"}]


@pytest.mark.parametrize("end", ["", "\n"])
def test_each_event_is_delivered_as_soon_as_it_is_complete(end: str) -> None:
    """WAIT-12: this holds even if etcd sends no newline after an event."""
    events = [{"kv": {"value": "}{"}, "number": number} for number in range(3)]
    stream = LineStream()
    for event in events:
        text = json.dumps(event) + end
        stream.on_body(text[:19].encode())  # ends with a brace, like a complete event
        assert stream._lines == events[: event["number"]]
        stream.on_body(text[19:].encode())
    stream.on_body("".join(json.dumps(event) + end for event in events).encode())
    assert stream._lines == events + events
    stream.close()


def test_last_responsive_server_is_tried_first() -> None:
    endpoints = Endpoints(["a", "b", "a"])
    assert sorted(endpoints.in_order()) == ["a", "b"]
    endpoints.record_response("b")
    assert endpoints.in_order() == ("b", "a")
    endpoints.update_topology(["c", "b", "c"])
    assert endpoints.in_order()[0] == "b"
    assert sorted(endpoints.in_order()) == ["a", "b", "c"]
    assert endpoints.in_order()[-1] == "a"  # configured, but no longer a member


def test_failed_server_is_tried_last() -> None:
    endpoints = Endpoints(["a", "b", "c"])
    endpoints.record_response("b")
    endpoints.record_failure("b")
    assert endpoints.current is None
    assert endpoints.in_order()[-1] == "b"


def test_server_on_this_host_is_tried_first_until_it_fails() -> None:
    local, others = "http://127.0.0.1:2379", [f"http://etcd{n}:2379" for n in range(99)]
    endpoints = Endpoints([*others, "http://[invalid", local])
    assert endpoints.in_order()[0] == local
    endpoints.record_failure(local)
    assert endpoints.in_order()[-1] == local


def test_empty_member_list_is_ignored() -> None:
    endpoints = Endpoints(["a"])
    endpoints.update_topology(["b"])
    endpoints.update_topology([])
    assert set(endpoints.in_order()) == {"a", "b"}


@pytest.mark.parametrize(
    ("status", "text", "problem"),
    [
        (404, "etcdserver: requested lease not found", Remedy.LEASE_GONE),
        (500, "rpc error: etcdserver: requested lease not found", Remedy.LEASE_GONE),
        (400, "etcdserver: user name is empty", Remedy.LOGIN),
        (500, "etcdserver: user name is empty", Remedy.LOGIN),
        (401, "etcdserver: invalid auth token", Remedy.LOGIN),
        (400, "etcdserver: revision of auth store is old", Remedy.LOGIN),
        (401, "something new", Remedy.LOGIN),
        (403, "etcdserver: permission denied", Remedy.DENIED),
        (
            400,
            "etcdserver: authentication failed, invalid user ID or password",
            Remedy.DENIED,
        ),
        (503, "etcdserver: no leader", Remedy.NODE),
        (503, "etcdserver: request timed out", Remedy.NODE),
        (300, "etcdserver: server stopped", Remedy.NODE),
        (500, "raft internal error", Remedy.NODE),
        (
            400,
            "etcdserver: mvcc: required revision has been compacted",
            Remedy.COMPACTED,
        ),
        (502, "<html>bad gateway</html>", Remedy.NODE),
    ],
)
def test_errors_are_classified_by_their_text(
    status: int, text: str, problem: Remedy
) -> None:
    """P-DCS-07, P-DCS-04, DCS-ETCD-11: servers return misleading status codes."""
    assert remedy_for(status, text) is problem


def test_some_errors_prove_that_the_request_was_not_applied() -> None:
    assert not may_be_applied("etcdserver: no leader")
    assert may_be_applied("etcdserver: request timed out")
    assert may_be_applied("etcdserver: leader changed")


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b'{"error":"a","code":5,"message":"a"}', "a"),
        (b'{"error":{"grpc_code":5,"http_code":404,"message":"b"}}', "b"),
        (b'{"code":5,"message":"c"}', "c"),
        (b"404 page not found", "404 page not found"),
        (b"\xff", "\ufffd"),
        (b"[]", "error without a message"),
        (b"{}", "error without a message"),
    ],
)
def test_error_text_is_extracted_from_the_body(body: bytes, text: str) -> None:
    assert error_text(body) == text


@pytest.mark.parametrize("body", [b"", b"{", b"[]", b"null", b"<html>", b"[" * 99999])
def test_malformed_response_is_parsed_as_none(body: bytes) -> None:
    assert parse_response(body) is None


def test_invalid_fields_in_a_response_get_defaults() -> None:
    assert parse_header({"header": 3}) == ("", 0, 0)
    assert parse_header({"header": {"revision": "x"}}).revision == 0
    assert parse_key_values(
        {"kvs": [None, {}, {"key": "%%", "value": 3, "lease": "-1"}]}
    ) == (
        KeyValue("", "", 0, 0),
        KeyValue("", "", 0, 0),
    )
    assert parse_key_values({"kvs": {}}) == ()


def test_range_end_covers_the_prefix() -> None:
    assert range_end("/service/demo/") == "/service/demo0"


LEADER = KeyValue("/leader", "n1", 5, 7)
HEADER = Header("c0ffee", 5, 2)


def test_a_cache_follows_the_watch() -> None:
    cache = WatchCache()
    cache.load([LEADER], HEADER)
    assert (cache.revision, cache.is_alive) == (5, True)
    assert cache.keys["/leader"] == ("n1", 5, "7")
    cache.apply([WatchEvent(LEADER._replace(mod_revision=6), is_deletion=True)], 6)
    assert (cache.keys, cache.revision) == ({}, 6)
    cache.mark_stale()
    assert not cache.is_alive


def test_watch_that_misses_a_known_change_is_late() -> None:
    cache = WatchCache()
    cache.load([LEADER], HEADER)
    cache.expect(6, now=100.0)
    assert not cache.is_lagging(100.0 + MAX_WATCH_LAG)
    cache.expect(7, now=100.5)
    assert cache.is_lagging(100.1 + MAX_WATCH_LAG)
    cache.apply([WatchEvent(LEADER._replace(value="n2"), is_deletion=False)], 7)
    assert not cache.is_lagging(200.0)


def test_read_that_matches_the_cache_advances_its_revision() -> None:
    cache = WatchCache()
    cache.load([LEADER], HEADER)
    cache.compare([LEADER], 90, now=100.0)  # other clients wrote to etcd
    assert cache.revision == 90
    cache.compare([], 91, now=100.0)
    assert cache.revision == 90
    assert cache.is_lagging(100.1 + MAX_WATCH_LAG)
