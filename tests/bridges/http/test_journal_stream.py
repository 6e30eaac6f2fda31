"""Tests for GET /journal, which streams the journal as JSON lines."""

import contextlib
import json
import queue
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from regnal.bridges.http.journal_stream import MAXIMUM_READERS
from regnal.bridges.http.options import BasicCredentials
from tests.bridges.http.api_harness import (
    PLAIN,
    FixedJournal,
    RunningApi,
    primary,
    read_response,
    serving,
)
from tests.waiting import TIMEOUT, wait_for

LINES = [json.dumps({"n": number}).encode() for number in range(1200)]
JournalQuery = tuple[str | None, str | None, bool | None]


class FakeJournal:
    """A journal to which the test appends lines."""

    def __init__(self) -> None:
        self.queries: list[JournalQuery] = []
        self.new: queue.Queue[bytes | None] = queue.Queue()
        self.closed = threading.Event()

    def lines(
        self, since: str | None, until: str | None, *, follow: bool
    ) -> Iterator[bytes]:
        self.queries.append((since, until, follow))
        if since == "nonsense":
            raise ValueError("since: not a moment: nonsense")
        return self._follow() if follow else iter(LINES)

    def archive(self, since: str | None, until: str | None) -> Iterator[bytes]:
        self.queries.append((since, until, None))
        return iter(ARCHIVE)

    def _follow(self) -> Iterator[bytes]:
        try:
            yield from LINES[:3]
            yield b""
            while True:
                try:
                    line = self.new.get(timeout=0.05)
                except queue.Empty:
                    yield b""
                    continue
                if line is None:
                    return
                yield line
                yield b""
        finally:
            self.closed.set()


ARCHIVE = [b"\x1f\x8b\n\n", b"", b"\xff" * 300_000, b"end"]
"""Binary data that is neither lines nor text."""


@pytest.fixture
def record() -> FakeJournal:
    return FakeJournal()


@pytest.fixture
def api(record: FakeJournal) -> Iterator[RunningApi]:
    with serving(journal=record) as running:
        yield running


def test_whole_journal_is_returned(api: RunningApi, record: FakeJournal) -> None:
    reply = api.request("GET", "/journal")
    assert reply.status == 200
    assert reply.headers["content-type"] == "application/x-ndjson"
    assert reply.text.encode().splitlines() == LINES
    assert record.queries == [(None, None, False)]


def test_time_range_and_limit_are_applied(api: RunningApi, record: FakeJournal) -> None:
    reply = api.request("GET", "/journal?since=2026-11-23T07:00&until=-5min&limit=700")
    assert reply.text.encode().splitlines() == LINES[:700]
    assert record.queries == [("2026-11-23T07:00", "-5min", False)]


@pytest.mark.parametrize("limit", [0, 1, 500, 501, 1200, 5000])
def test_limit_caps_the_number_of_lines(api: RunningApi, limit: int) -> None:
    reply = api.request("GET", f"/journal?limit={limit}")
    assert reply.text.encode().splitlines() == LINES[:limit]


def test_whole_segments_are_returned_as_a_tar_archive(
    api: RunningApi, record: FakeJournal
) -> None:
    with contextlib.closing(api.connect()) as client:
        client.request("GET", "/journal?whole&since=10m")
        response = client.getresponse()
        assert response.headers["Content-Type"] == "application/x-tar"
        assert response.read() == b"".join(ARCHIVE)
    assert record.queries == [("10m", None, None)]


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("since=nonsense", "since: not a moment"),
        ("limit=-1", "limit must be a number"),
        ("limit=x", "limit must be a number"),
        ("follow=perhaps", "follow must be true or false"),
        ("whole=perhaps", "whole must be true or false"),
        ("whole=true&follow=true", "whole can be combined only with since and until"),
        ("whole=true&limit=3", "whole can be combined only with since and until"),
        ("colour=red", "unknown parameter 'colour'"),
    ],
)
def test_invalid_parameters_are_rejected(
    api: RunningApi, query: str, reason: str
) -> None:
    """Invariant 8: the error message is clear."""
    for _ in range(MAXIMUM_READERS + 1):
        reply = api.request("GET", f"/journal?{query}")
        assert reply.status == 400
        assert reason in reply.text


def test_journal_can_be_followed(api: RunningApi, record: FakeJournal) -> None:
    """Each record is sent immediately, without waiting for a buffer to fill."""
    with contextlib.closing(api.connect()) as client:
        client.request("GET", "/journal?follow=true")
        response = client.getresponse()
        assert [response.readline() for _ in range(3)] == [
            line + b"\n" for line in LINES[:3]
        ]
        for line in (b'{"n": 7}', b'{"n": 8}'):
            record.new.put(line)
            assert response.readline() == line + b"\n"
        record.new.put(None)
        assert response.read() == b""


def test_disconnect_of_a_following_client_is_detected(
    api: RunningApi, record: FakeJournal
) -> None:
    client = api.connect()
    client.request("GET", "/journal?follow=1")
    response = client.getresponse()
    response.readline()
    response.close()
    client.close()
    assert record.closed.wait(TIMEOUT), "the disconnect was not detected"


def test_reader_limit_does_not_affect_health_checks(
    api: RunningApi, record: FakeJournal
) -> None:
    """REST-29: everything has a limit."""
    api.publish(primary())
    readers = []
    for _ in range(MAXIMUM_READERS):
        client = api.connect()
        client.request("GET", "/journal?follow=1")
        readers.append(client.getresponse())  # keeps the connection open
        readers[-1].readline()
    assert api.request("GET", "/journal").status == 503
    assert api.status("/primary") == 200
    for reader in readers:
        reader.close()
    wait_for("a free reader slot", lambda: api.status("/journal") == 200)


def test_stalled_reader_uses_bounded_memory() -> None:
    """A slow client must not cause the whole journal to be read into memory, and its
    reader thread is freed when it disconnects.
    """
    lines_read = 0
    is_closed = threading.Event()

    def endless() -> Iterator[bytes]:
        nonlocal lines_read
        try:
            while True:
                lines_read += 1
                yield b"x" * 1000
        finally:
            is_closed.set()

    with serving(journal=FixedJournal(endless)) as running:
        with socket.create_connection(("127.0.0.1", running.port), TIMEOUT) as client:
            client.sendall(b"GET /journal HTTP/1.1\r\n\r\n")
            wait_for("reading to pause", lambda: is_stable(lambda: lines_read))
            # The limit covers both kernel socket buffers and a small buffer in the
            # server.
            assert lines_read < 30_000
        wait_for("the journal to be closed", is_closed.is_set)
        assert running.status("/patroni") == 200


def test_journal_requires_authentication() -> None:
    """The journal reveals much more than a health check does."""
    options = replace(PLAIN, credentials=BasicCredentials(username="a", password="b"))
    with serving(options, journal=FixedJournal(lambda: iter(LINES))) as running:
        assert running.request("GET", "/journal").status == 401
        allowed = running.request(
            "GET", "/journal", headers={"Authorization": "Basic YTpi"}
        )
        assert allowed.text.encode().splitlines() == LINES


def test_journal_returns_503_without_a_source() -> None:
    with serving() as running:
        assert running.request("GET", "/journal").status == 503


def test_read_error_ends_the_response(caplog: pytest.LogCaptureFixture) -> None:

    def broken() -> Iterator[bytes]:
        yield LINES[0]
        raise OSError("the disk is gone")

    with serving(journal=FixedJournal(broken)) as running:
        for _ in range(MAXIMUM_READERS + 1):
            # The reader slot is released shortly after the client sees the end of the
            # response.
            wait_for(
                "a free reader slot",
                lambda: running.request("GET", "/journal").status == 200,
            )
        assert "the disk is gone" in caplog.text
        assert "Traceback" not in caplog.text


def test_health_checks_continue_while_the_journal_is_read(api: RunningApi) -> None:
    api.publish(primary())
    with contextlib.closing(api.connect()) as client:
        client.request("GET", "/journal")
        assert api.status("/primary") == 200
        assert read_response(client).status == 200


def is_stable(value: Callable[[], int]) -> bool:
    """Return True if the value does not change for a short time."""
    before = value()
    return not threading.Event().wait(0.2) and value() == before
