"""Tests for probing other members, whether or not they respond."""

import contextlib
import json
import queue
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.dns import cached_addresses
from regnal.bridges.http.get_handlers import initial_snapshot
from regnal.bridges.http.member_client import MemberClient
from regnal.bridges.http.member_pools import CertificateRejected, MemberPools
from regnal.bridges.http.options import BasicCredentials, UnusableOptions
from regnal.bridges.http.prober import is_running_at
from regnal.bridges.http.status_document import parse_status
from regnal.messages.base import Message
from regnal.messages.probes import (
    AskFailsafe,
    FailsafeAnswered,
    PeersProbed,
    PeerStatus,
    ProbePeers,
    ProbeTarget,
)
from regnal.messages.requests import FailsafePosted, ResponseHeader
from tests.actors.builders import cluster_observed, member
from tests.bridges.http.api_harness import (
    CLIENT,
    PLAIN,
    RunningApi,
    boot_clock,
    envelope,
    primary,
    respond_with,
    serving,
)
from tests.bridges.http.test_tls import certificate
from tests.servers.certificates import create_ca
from tests.servers.http_responder import http_responder
from tests.servers.ports import free_port
from tests.thread_limit import limit_threads
from tests.waiting import TIMEOUT, assert_not_blocked, wait_for

DOCUMENT = json.dumps(
    {
        "name": "pg1",
        "conn_url": "postgres://pg1",
        "api_url": "http://pg1",
        "slots": {"a": 5},
    }
)
REPLICA = {
    "state": "running",
    "role": "replica",
    "xlog": {
        "received_location": 900,
        "replayed_location": 890,
        "replayed_timestamp": None,
        "paused": False,
    },
    "timeline": 3,
    "tags": {"nofailover": True, "failover_priority": 5},
    "watchdog_failed": True,
}


@pytest.fixture(scope="module")
def api() -> Iterator[RunningApi]:
    """The API of pg1, which probes the other members."""
    with serving() as running:
        yield running


def probe(api: RunningApi, *urls: str, timeout: float = 2) -> PeersProbed:
    targets = tuple(
        ProbeTarget(name=f"pg{number}", api_url=url)
        for number, url in enumerate(urls, start=2)
    )
    return run_probe(api, ProbePeers(targets=targets, timeout=timeout, request="r7"))


def run_probe(api: RunningApi, command: ProbePeers) -> PeersProbed:
    api.daemon.perform(command)
    message = api.daemon.next_message()
    assert isinstance(message, PeersProbed)
    return message


def request_failsafe(
    api: RunningApi, *urls: str, timeout: float = 2
) -> FailsafeAnswered:
    targets = tuple(
        ProbeTarget(name=f"pg{number}", api_url=url)
        for number, url in enumerate(urls, start=2)
    )
    api.daemon.perform(AskFailsafe(targets=targets, document=DOCUMENT, timeout=timeout))
    message = api.daemon.next_message()
    assert isinstance(message, FailsafeAnswered)
    return message


def url(other: RunningApi) -> str:
    return f"http://127.0.0.1:{other.port}/patroni"


@contextlib.contextmanager
def raw_server(
    reply: bytes, before: Callable[[], object] = lambda: None
) -> Iterator[str]:
    """Run a server that calls `before` and then sends these bytes on every connection."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def respond(client: socket.socket) -> None:
            with client, contextlib.suppress(OSError):
                client.recv(65536)
                before()
                client.sendall(reply)

        def serve() -> None:
            handlers = []
            while True:
                try:
                    client, _ = listener.accept()
                except OSError:
                    break
                handlers.append(threading.Thread(target=respond, args=(client,)))
                handlers[-1].start()
            for each in handlers:
                each.join()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}/patroni"
        listener.shutdown(socket.SHUT_RDWR)
    thread.join(TIMEOUT)


# Probe targets.


def test_postgres_is_probed_along_with_its_daemon() -> None:
    """Both are queried concurrently, because a running daemon may have no status yet."""
    queries: list[tuple[str, float]] = []

    def ask_postgres(conn_url: str, timeout: float) -> bool | None:
        queries.append((conn_url, timeout))
        return {"postgres://writes": True, "postgres://silent": None}[conn_url]

    def target(name: str, api_url: str, conn_url: str | None) -> ProbeTarget:
        return ProbeTarget(name=name, api_url=api_url, conn_url=conn_url)

    with (
        serving(ask_postgres=ask_postgres) as api,
        raw_server(
            b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(REPLICA).encode()
        ) as responding_url,
    ):
        unreachable_url = "http://127.0.0.1:1/patroni"
        targets = (
            target("pg2", unreachable_url, "postgres://writes"),
            target("pg3", unreachable_url, "postgres://silent"),
            target("pg4", responding_url, "postgres://writes"),
            target("pg5", unreachable_url, None),
        )
        found = run_probe(api, ProbePeers(targets=targets, timeout=2)).peers
    assert [(peer.answered, peer.takes_writes) for peer in found] == [
        (False, True),
        (False, None),
        (True, True),
        (False, None),
    ]
    assert queries.count(("postgres://writes", 2)) == 2


def test_probe_has_a_result_if_no_thread_can_be_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    target = ProbeTarget(
        name="pg2", api_url="http://127.0.0.1:1/patroni", conn_url="postgres://pg2"
    )
    with serving(ask_postgres=lambda *_: True) as api, monkeypatch.context() as patch:
        limit_threads(patch, 0)
        (peer,) = run_probe(api, ProbePeers(targets=(target,), timeout=2)).peers
    assert (peer.answered, peer.takes_writes) == (False, None)


@pytest.mark.parametrize("failure", ["error", "hang", "no thread"])
def test_failsafe_request_reaches_a_named_member_without_dns(monkeypatch, failure):
    resolve, is_down, is_over = socket.getaddrinfo, threading.Event(), threading.Event()

    def look_up(host, *arguments, **options):
        if not is_down.is_set():
            return resolve("127.0.0.1", *arguments, **options)
        if failure == "hang":
            is_over.wait()
        raise socket.gaierror(socket.EAI_AGAIN, "no response")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    with serving(responder=respond_with(200, "Accepted")) as other, serving() as api:
        named = url(other).replace("127.0.0.1", "pg2.test")
        observed = cluster_observed(member("pg2", api_url=named, conn_url=None))
        api.bridge.observe("dcs", envelope(observed), None)
        wait_for("the lookup", lambda: cached_addresses("pg2.test"))
        is_down.set()
        with monkeypatch.context() as patch:
            if failure == "no thread":
                limit_threads(patch, 0)
            (vote,) = request_failsafe(api, named).votes
        is_over.set()
    assert vote.accepted, vote.error


# Parsing of status documents.


@pytest.mark.parametrize(
    ("document", "fields"),
    [
        pytest.param(
            REPLICA,
            {
                "role": "replica",
                "state": "running",
                "timeline": 3,
                "position": 900,
                "nofailover": True,
                "failover_priority": 5,
                "watchdog_failed": True,
            },
            id="replica",
        ),
        pytest.param(
            {"role": "master", "xlog": {"location": 1000}},
            {"role": "primary", "position": 1000},
            id="old primary",
        ),
        pytest.param({"wal": {"location": 7}}, {"position": 7}, id="wal"),
        pytest.param(
            {"xlog": {"replayed_location": 7}}, {"position": 7}, id="replayed only"
        ),
        pytest.param({"xlog": {}}, {"position": None}, id="no position"),
        pytest.param(
            {"xlog": "x", "tags": 5, "role": 1}, {"role": None}, id="wrong types"
        ),
        pytest.param(
            {"tags": {"nofailover": "true", "failover_priority": "2"}},
            {"nofailover": True, "failover_priority": 2},
            id="tags as text",
        ),
        pytest.param(
            {"tags": {"nofailover": "false", "failover_priority": "high"}},
            {"nofailover": False, "failover_priority": 1},
            id="invalid tags",
        ),
        pytest.param(
            {"tags": {"nofailover": False, "failover_priority": 0}},
            {"nofailover": False, "failover_priority": 1},
            id="tags that contradict each other",
        ),
        pytest.param(
            {"timeline": -1, "xlog": {"location": 1.5}},
            {"timeline": None, "position": None},
            id="bad numbers",
        ),
    ],
)
def test_status_documents_are_parsed(
    document: dict[str, Any], fields: dict[str, Any]
) -> None:
    """docs/wire-contract.md 4.3: documents of Regnal, Patroni and older versions."""
    status = parse_status("pg2", json.dumps(document).encode())
    assert status.answered
    assert {name: status.model_dump()[name] for name in fields} == fields


@given(st.binary(max_size=100))
def test_arbitrary_bytes_raise_no_unexpected_error(body: bytes) -> None:
    with contextlib.suppress(ValueError):
        assert parse_status("pg2", body).answered


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda children: (
        st.lists(children, max_size=2)
        | st.dictionaries(
            st.sampled_from(
                [
                    "xlog",
                    "tags",
                    "role",
                    "location",
                    "nofailover",
                    "failover_priority",
                    "timeline",
                ]
            ),
            children,
        )
    ),
    max_leaves=8,
)


@given(st.dictionaries(st.sampled_from(sorted(REPLICA)), JSON))
def test_arbitrary_document_gives_a_serializable_status(
    document: dict[str, Any],
) -> None:
    status = parse_status("pg2", json.dumps(document).encode())
    assert PeerStatus.model_validate_json(status.model_dump_json()) == status


# Probes.


def test_all_probe_results_arrive_in_one_message(api: RunningApi) -> None:
    """ELEC-26: one message has the results in target order and the request ID."""
    with serving() as other:
        other.publish(primary(document=json.dumps(REPLICA)))
        before = boot_clock()
        message = probe(api, url(other), "http://127.0.0.1:1/patroni", url(other))
        assert before <= message.asked_at <= boot_clock()
        assert message.request == "r7"
        first, second, third = message.peers
        assert (first.name, first.answered, first.position) == ("pg2", True, 900)
        assert (second.name, second.answered) == ("pg3", False)
        assert second.error is not None
        assert "refused" in second.error.lower()
        assert (third.name, third.answered) == ("pg4", True)


def test_hung_member_does_not_respond_with_stale_status(api: RunningApi) -> None:
    """KNOW-01: its last known WAL position may be outdated."""
    with serving() as other:
        other.publish(primary(document=json.dumps(REPLICA)))
        other.daemon.is_hung = True
        assert other.status("/patroni") == 200
        assert not probe(api, url(other), timeout=0.2).peers[0].answered


def test_probe_without_targets_gives_an_empty_result(api: RunningApi) -> None:
    assert probe(api).peers == ()
    assert request_failsafe(api).votes == ()


def test_members_are_probed_in_parallel(api: RunningApi) -> None:
    """docs/wire-contract.md 4.11: the server responds only after all requests have arrived."""
    barrier = threading.Barrier(5)
    with raw_server(b"HTTP/1.0 200 OK\r\n\r\n{}", barrier.wait) as present:
        message = probe(api, *[present] * 5, timeout=TIMEOUT / 2)
    assert [peer.answered for peer in message.peers] == [True] * 5


def test_unresponsive_member_delays_the_probe_only_until_the_timeout(
    api: RunningApi,
) -> None:
    """docs/wire-contract.md 4.11: a probe that times out is not retried."""
    with serving() as other, socket.create_server(("127.0.0.1", 0)) as silent:
        other.publish(primary())
        unresponsive_url = f"http://127.0.0.1:{silent.getsockname()[1]}/patroni"
        with assert_not_blocked("an unresponsive member"):
            message = probe(api, *[unresponsive_url] * 5, url(other), timeout=1.5)
    assert [peer.answered for peer in message.peers] == [False] * 5 + [True]
    assert message.peers[0].error == "no response within 1.5 s"


def test_target_can_have_a_shorter_timeout(api: RunningApi) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        unresponsive_url = f"http://127.0.0.1:{silent.getsockname()[1]}/patroni"
        target = ProbeTarget(name="pg2", api_url=unresponsive_url, within=0.2)
        started_at = time.monotonic()
        message = run_probe(
            api, ProbePeers(targets=(target,), timeout=60, request="r7")
        )
        took = time.monotonic() - started_at
    assert 0.2 <= took < 30
    assert message.peers[0].error == "no response within 0.2 s"


@pytest.mark.parametrize(
    ("reply", "error"),
    [
        pytest.param(b"", "closed without a response", id="nothing"),
        pytest.param(b"hello\r\n", "not HTTP", id="not HTTP"),
        pytest.param(b"HTTP/1.0 200 OK\r\n\r\n<html>", "Expecting value", id="HTML"),
        pytest.param(b"HTTP/1.0 200 OK\r\n\r\n[]", "not a status document", id="array"),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\n{", "cut off", id="cut off"
        ),
        pytest.param(
            b"HTTP/1.0 200 OK\r\n\r\n" + b" " * (2 << 20), "larger than", id="endless"
        ),
        pytest.param(
            b"HTTP/1.0 200 OK\r\n\r\n" + b"[" * 200_000, "too deeply", id="deep"
        ),
    ],
)
def test_invalid_response_counts_as_no_response(
    api: RunningApi, reply: bytes, error: str
) -> None:
    with raw_server(reply) as present:
        (peer,) = probe(api, present).peers
    assert not peer.answered
    assert error in (peer.error or "")


@pytest.mark.parametrize(
    "present", ["", "pg2:8008", "ftp://x/", "http://", "http://[", "http://x:port/"]
)
def test_invalid_address_counts_as_no_response(api: RunningApi, present: str) -> None:
    """Invariant 8: another client wrote these addresses to the DCS."""
    (peer,) = probe(api, present).peers
    assert not peer.answered
    (vote,) = request_failsafe(api, present).votes
    assert not vote.accepted


def test_response_in_the_style_of_patroni_is_parsed(api: RunningApi) -> None:
    """Patroni uses HTTP/1.0 without Content-Length and closes the connection after the
    body.
    """
    with raw_server(
        b'HTTP/1.0 503 Service Unavailable\r\n\r\n{"role": "master"}'
    ) as present:
        (peer,) = probe(api, present).peers
    assert (peer.answered, peer.role) == (True, "primary")


def test_chunked_response_is_parsed(api: RunningApi) -> None:
    reply = (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        b'5\r\n{"rol\r\nd\r\ne":"replica"}\r\n0\r\n\r\n'
    )
    with raw_server(reply) as present:
        (peer,) = probe(api, present).peers
    assert peer.role == "replica"


# Failsafe.


def test_failsafe_votes_are_collected(api: RunningApi, caplog) -> None:
    accepting = respond_with(
        200, "Accepted", headers=(ResponseHeader(name="lsn", value="900"),)
    )
    with (
        serving(responder=accepting) as one,
        serving(responder=respond_with(500, "Running as a leader")) as two,
    ):
        message = request_failsafe(
            api, url(one), url(two), "http://127.0.0.1:1/patroni"
        )
        posted = one.daemon.next_message()
    assert isinstance(posted, FailsafePosted)
    assert (posted.name, posted.slots) == ("pg1", (("a", 5),))
    yes, no, silent = message.votes
    assert (yes.accepted, yes.lsn) == (True, 900)
    assert (no.accepted, no.error) == (False, "500 Running as a leader")
    assert not silent.accepted
    assert f"{no.name} did not accept the failsafe request: '500 Running" in caplog.text
    assert f"{silent.name} did not accept" in caplog.text
    assert f"{yes.name} did not accept" not in caplog.text


@pytest.mark.parametrize(
    "reply",
    [
        pytest.param(b"HTTP/1.0 200 OK\r\n\r\nOK", id="another text"),
        pytest.param(b"HTTP/1.0 202 Accepted\r\n\r\nAccepted", id="another status"),
    ],
)
def test_failsafe_vote_needs_the_right_status_and_body(
    api: RunningApi, reply: bytes
) -> None:
    """Covers docs/wire-contract.md 4.9."""
    with raw_server(reply) as present:
        assert not request_failsafe(api, present).votes[0].accepted


def test_a_connection_that_failed_is_tried_once_more(api: RunningApi) -> None:
    """docs/wire-contract.md 4.11: one retry within the same timeout."""
    tries: queue.Queue[int] = queue.Queue()
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            for reply in (b"", b"HTTP/1.0 200 OK\r\n\r\nAccepted"):
                client, _ = listener.accept()
                with client:
                    client.recv(65536)
                    client.sendall(reply)
                    tries.put(1)

        thread = threading.Thread(target=serve)
        thread.start()
        message = request_failsafe(
            api, f"http://127.0.0.1:{listener.getsockname()[1]}/patroni"
        )
        thread.join(TIMEOUT)
    assert message.votes[0].accepted
    assert tries.qsize() == 2


def test_credentials_are_sent_with_unsafe_requests() -> None:
    """docs/wire-contract.md 4.11: read-only requests do not need them."""
    secret = BasicCredentials(username="ä", password="b:c")
    with (
        serving(
            replace(PLAIN, credentials=secret), responder=respond_with(200, "Accepted")
        ) as other,
        serving(client=replace(CLIENT, credentials=secret)) as api,
    ):
        assert request_failsafe(api, url(other)).votes[0].accepted
        assert probe(api, url(other)).peers[0].answered


def test_certificates_of_members_are_not_verified_without_a_ca(tmp_path: Path) -> None:
    certfile, keyfile = create_ca(tmp_path).issue("pg2")
    secure = replace(PLAIN, tls=certificate(certfile, keyfile))
    with serving(secure) as other, serving() as api:
        other.publish(primary())
        (peer,) = probe(api, url(other).replace("http:", "https:")).peers
        assert peer.answered, peer.error


@pytest.mark.parametrize("insecure", [False, True])
def test_password_goes_only_to_a_server_that_the_configured_ca_has_signed(
    tmp_path, monkeypatch, insecure
):
    signer, public_ca = create_ca(tmp_path), create_ca(tmp_path, "public")
    monkeypatch.setenv("SSL_CERT_FILE", str(public_ca.certificate))
    account = BasicCredentials("admin", "secret")
    client = replace(
        CLIENT, credentials=account, cacert=signer.certificate, insecure=insecure
    )
    for issuer in (signer, public_ca, create_ca(tmp_path, "other")):
        server = replace(PLAIN, tls=certificate(*issuer.issue("pg2")))
        with (
            serving(server, responder=respond_with(200, "Accepted")) as other,
            serving(client=client) as api,
            contextlib.closing(MemberPools(client, "test")) as pools,
        ):
            address = url(other).replace("http:", "https:")
            assert request_failsafe(api, address).votes[0].accepted is (
                issuer is signer
            )
            assert other.daemon.emitted.empty() is (issuer is not signer)
            if issuer is not signer:
                with pytest.raises(CertificateRejected):
                    pools.request("GET", address, read_timeout=TIMEOUT)


@pytest.fixture
def as_newer_pythons_do(monkeypatch: pytest.MonkeyPatch) -> None:
    """Enable strict verification, which is the default in newer Python versions.

    It rejects certificates without an authority key identifier, like those used here.
    """
    make = ssl.create_default_context

    def make_strict(*arguments: Any, **options: Any) -> ssl.SSLContext:
        context = make(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", make_strict)


@pytest.mark.usefixtures("as_newer_pythons_do")
def test_chain_is_verified_if_a_client_certificate_is_set(tmp_path: Path) -> None:
    """docs/wire-contract.md 4.11, OPS-11: the chain is verified, but the host name is not."""
    signer, other_ca = create_ca(tmp_path), create_ca(tmp_path, "stranger")
    certfile, keyfile = signer.issue("member")
    client_options = replace(
        CLIENT, certfile=certfile, keyfile=keyfile, cacert=signer.certificate
    )
    for issuer, verified in ((signer, True), (other_ca, False)):
        server_certificate = certificate(
            *issuer.issue("pg2"), verify_client="required", cafile=signer.certificate
        )
        with (
            serving(replace(PLAIN, tls=server_certificate)) as other,
            serving(client=client_options) as api,
        ):
            present = url(other).replace("http:", "https:")
            assert probe(api, present).peers[0].answered is verified
            named = present.replace("127.0.0.1", "localhost")
            assert probe(api, named).peers[0].answered is verified


def test_a_client_certificate_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    """Covers safety invariant 8."""
    missing = replace(CLIENT, certfile=tmp_path / "none.crt")
    with pytest.raises(UnusableOptions, match=r"ctl\.certfile"):
        MemberClient(missing)


# Detection of a duplicate member name.


@contextlib.contextmanager
def serving_as(name):
    with serving() as other:
        other.publish(initial_snapshot(name, "demo", "4.1.6", 0.0))
        yield other


def test_running_daemon_with_the_same_name_is_detected(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """P-ELEC-14. P-ELEC-23: a missing response is not logged."""
    with serving_as("pg1") as other:
        assert is_running_at(url(other), "demo", "pg1", CLIENT)
    caplog.clear()
    assert not is_running_at(unused_url(), "demo", "pg1", CLIENT)
    assert not is_running_at("nonsense", "demo", "pg1", CLIENT)
    assert caplog.records == []


def test_another_program_at_the_former_address_is_no_namesake() -> None:
    with serving_as("pg1") as other:
        assert not is_running_at(url(other), "demo", "pg2", CLIENT)
        assert not is_running_at(url(other), "other", "pg1", CLIENT)
    with raw_server(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok") as address:
        assert not is_running_at(address, "demo", "pg1", CLIENT)


def test_a_daemon_that_reports_only_its_scope_is_a_namesake():
    with http_responder(lambda _: (200, '{"patroni": {"scope": "demo"}}')) as address:
        assert is_running_at(address, "demo", "pg1", CLIENT)
        assert not is_running_at(address, "other", "pg1", CLIENT)


@pytest.mark.server
def test_a_daemon_whose_status_is_stalled_is_a_namesake():
    checked = threading.Event()

    def respond(request):
        if request.line == "GET /patroni":
            checked.wait()
        return 200, ""

    with http_responder(respond) as address:
        try:
            assert is_running_at(address, "demo", "pg1", CLIENT)
        finally:
            checked.set()


def test_member_at_the_former_address_of_another_does_not_answer_for_it(api) -> None:
    """Otherwise its WAL position would count twice in an election."""
    with serving_as("pg3") as other:
        peer, owner = probe(api, url(other), url(other)).peers
    assert (peer.answered, owner.answered) == (False, True)
    assert peer.error == "the member 'pg3' responds at its address"


def unused_url() -> str:
    return f"http://127.0.0.1:{free_port()}/patroni"


def test_probe_result_has_its_command_as_cause() -> None:
    """The journal needs this link to explain an incident."""
    causes: list[object] = []
    with serving() as api:
        emit = api.daemon.emit

        def note(message: Message, cause: Any = None) -> None:
            causes.append(cause)
            emit(message, cause)

        api.bridge._prober._emitter.emit = note  # type: ignore[method-assign]
        command = envelope(ProbePeers(targets=(), timeout=1))
        api.bridge.perform(command)
        api.daemon.next_message()
    assert causes == [command]
