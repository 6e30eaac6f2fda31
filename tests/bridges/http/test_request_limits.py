"""Tests for the limits on the size of requests and on the memory that they occupy."""

import contextlib
import gc
import select
import socket
import tracemalloc
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from regnal.bridges.http import server
from regnal.bridges.http.bodies import MAXIMUM_BYTES
from regnal.bridges.http.options import BasicCredentials, RestOptions
from regnal.messages.requests import ReloadRequested, RequestRejected
from tests.bridges.http.api_harness import PLAIN, RunningApi, read_all, serving
from tests.waiting import FOREVER, TIMEOUT, wait_for

PATIENT = replace(PLAIN, request_timeout=FOREVER)
WITH_PASSWORD = replace(PATIENT, credentials=BasicCredentials("operator", "secret"))
LARGE_POST = b"POST /reload HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % MAXIMUM_BYTES


def send(api: RunningApi, data: bytes) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
    client.sendall(data)
    return client


@pytest.fixture
def allocated() -> Iterator[Callable[[], int]]:
    """A function that returns the bytes in use. The cycle collector is off, because it
    seldom runs in a daemon.
    """
    gc.disable()
    tracemalloc.start()
    yield lambda: tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    gc.enable()


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        pytest.param(
            b"GET / HTTP/1.0\r\nX: %s\r\n\r\n" % (b"x" * 40_000), 431, id="header"
        ),
        pytest.param(b"GET /%s HTTP/1.0\r\n\r\n" % (b"x" * 40_000), 431, id="path"),
        pytest.param(
            b"GET / HTTP/1.0\r\n%s\r\n" % (b"X: y\r\n" * 101), 431, id="headers"
        ),
        pytest.param(
            b"GET / HTTP/1.0\r\nX: %s\r\n\r\n" % (b"x" * 30_000), 503, id="fits"
        ),
        pytest.param(
            b"PUT /config HTTP/1.1\r\nContent-Length: 10000000000\r\n\r\n",
            413,
            id="length",
        ),
        pytest.param(
            b"PUT /config HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n200000\r\n"
            + b"x" * 0x200000,
            413,
            id="chunked",
        ),
    ],
)
def test_size_limits_apply_to_a_request_in_one_piece(sent: bytes, status: int) -> None:
    with serving(PATIENT) as api, send(api, sent) as client:
        assert int(read_all(client)[9:12]) == status


@pytest.mark.parametrize(
    ("options", "status"),
    [(WITH_PASSWORD, 401), (replace(PATIENT, allowlist=("127.0.0.9",)), 403)],
)
def test_unauthorized_request_is_rejected_before_its_body_arrives(
    options: RestOptions, status: int
) -> None:
    with serving(options) as api, send(api, LARGE_POST) as client:
        assert int(read_all(client)[9:12]) == status
        rejected = api.daemon.next_message()
        assert isinstance(rejected, RequestRejected)
        assert (rejected.path, rejected.status) == ("/reload", status)


@pytest.mark.parametrize(("size", "status"), [(MAXIMUM_BYTES, 401), (6 << 20, 413)])
def test_client_that_sends_its_whole_body_first_receives_the_rejection(
    size: int, status: int
) -> None:
    with serving(WITH_PASSWORD) as api, contextlib.closing(api.connect()) as client:
        client.request("PATCH", "/config", b" " * size)
        assert client.getresponse().status == status


def test_unfinished_bodies_are_bounded_and_do_not_block_other_requests(
    monkeypatch: pytest.MonkeyPatch, allocated: Callable[[], int]
) -> None:
    monkeypatch.setattr(server, "MAXIMUM_BUFFERED", 4 * MAXIMUM_BYTES)
    unfinished = LARGE_POST + b" " * (MAXIMUM_BYTES - 1000)
    with serving(PATIENT) as api, contextlib.ExitStack() as stack:
        before = allocated()
        clients = [stack.enter_context(send(api, unfinished)) for _ in range(30)]
        responses = select.poll()
        for client in clients:
            responses.register(client, select.POLLIN)
        wait_for("the rejections", lambda: len(responses.poll(0)) >= 26)
        assert allocated() - before < 8 * MAXIMUM_BYTES
        # Which ones remain depends on when each was admitted.
        ready = dict(responses.poll(0))
        rejected = [one for one in clients if one.fileno() in ready]
        assert {one.recv(12) for one in rejected} == {b"HTTP/1.1 503"}
        # A request displaces admitted ones only after it has been admitted itself.
        member = stack.enter_context(send(api, LARGE_POST))
        assert api.status("/patroni") == 200
        member.sendall(b"{}".ljust(MAXIMUM_BYTES))
        assert isinstance(api.daemon.next_message(), ReloadRequested)


@pytest.mark.parametrize(
    ("options", "head", "missing"),
    [
        pytest.param(WITH_PASSWORD, LARGE_POST, 0, id="rejected"),
        pytest.param(PATIENT, LARGE_POST, 1, id="abandoned"),
    ],
)
def test_closed_connection_leaves_no_memory_behind(
    options: RestOptions, head: bytes, missing: int, allocated: Callable[[], int]
) -> None:
    request = head + b" " * (MAXIMUM_BYTES - missing)
    with serving(options) as api:
        before = allocated()
        for _ in range(10):
            with send(api, request) as client:
                client.shutdown(socket.SHUT_WR)
                read_all(client)
        wait_for("the release", lambda: allocated() - before < MAXIMUM_BYTES)


@pytest.mark.parametrize("start", [b"GET /patroni", b"POST /sigterm"])
def test_open_connection_does_not_keep_a_finished_body(
    start: bytes, allocated: Callable[[], int]
) -> None:
    request = LARGE_POST.replace(b"POST /reload", start) + b" " * MAXIMUM_BYTES
    with serving(PATIENT) as api, contextlib.ExitStack() as stack:
        before = allocated()
        for _ in range(10):
            assert stack.enter_context(send(api, request)).recv(11) == b"HTTP/1.1 20"
        wait_for("the release", lambda: allocated() - before < MAXIMUM_BYTES)
