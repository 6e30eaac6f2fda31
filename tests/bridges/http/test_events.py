"""Tests for GET /events, the stream of server-sent events."""

import http.client
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from regnal.bridges.http.event_stream import MAXIMUM_READERS, EventFrame, frame_bytes
from regnal.events.cloudevents import Reporter
from regnal.journal.public_events import EventReader
from regnal.messages.dcs_changes import MemberJoined, MemberLeft
from regnal.runtime.lazy_imports import LazyEventSource
from tests.bridges.http.api_harness import RunningApi, primary, serving
from tests.journal.builders import Member, records
from tests.waiting import TIMEOUT

DEMO = Path(__file__).parent.parent.parent / "journals" / "0.1.0-demo" / "pg2"


class GrowingJournal:
    """A journal to which the test appends records."""

    def __init__(self, directory: Path) -> None:
        self.member = Member(directory).open()
        self._grown = threading.Condition()
        self.source = LazyEventSource(
            directory, ("demo", "pg1"), self._head, self._wait_beyond
        )

    def _head(self) -> int:
        return self.member.ledger.head.number

    def _wait_beyond(self, number: int, timeout: float) -> bool:
        with self._grown:
            return self._grown.wait_for(lambda: self._head() > number, 0.05)

    def set_clock(self, unix_time: float) -> None:
        fake = self.member.time
        fake.seconds += unix_time - fake.clocks.wall() / 1e6

    def record_joins(self, *names: str) -> None:
        with self._grown:
            for name in names:
                self.member.enter(MemberJoined(member=name))
            self.member.ledger.write()
            self._grown.notify_all()


@pytest.fixture
def live(tmp_path: Path) -> GrowingJournal:
    return GrowingJournal(tmp_path / "journal")


@pytest.fixture
def api(live: GrowingJournal) -> Iterator[RunningApi]:
    with serving(events=live.source) as running:
        running.publish(primary())
        yield running


@contextmanager
def event_stream(
    api: RunningApi, query: str = "", last_event_id: str | None = None
) -> Iterator[http.client.HTTPResponse]:
    connection = http.client.HTTPConnection("127.0.0.1", api.port, timeout=TIMEOUT)
    headers = {} if last_event_id is None else {"Last-Event-ID": last_event_id}
    connection.request("GET", f"/events{query}", headers=headers)
    response = connection.getresponse()
    try:
        yield response
    finally:
        response.close()
        connection.close()


def next_event(response: http.client.HTTPResponse) -> dict[str, str]:
    """Read the next event, skipping keepalive comments."""
    fields: dict[str, str] = {}
    while True:
        line = response.readline().decode()
        assert line, "the stream ended"
        if line == "\n" and fields:
            return fields
        name, _, value = line.rstrip("\n").partition(": ")
        if name and not line.startswith(":"):
            fields[name] = value


def joined_member(event: dict[str, str]) -> str:
    name: str = json.loads(event["data"])["data"]["member"]
    return name


def test_client_receives_only_new_events(live: GrowingJournal, api: RunningApi) -> None:
    live.record_joins("before")
    with event_stream(api) as response:
        assert response.status == 200
        assert response.headers["content-type"] == "text/event-stream; charset=utf-8"
        assert response.readline() == b":\n", "the stream starts immediately"
        live.record_joins("pg2")
        event = next_event(response)
        assert event["event"] == "regnal.member.joined.v1"
        assert joined_member(event) == "pg2"


def test_reconnecting_client_receives_missed_events(
    live: GrowingJournal, api: RunningApi
) -> None:
    with event_stream(api) as response:
        response.readline()
        live.record_joins("pg2")
        last_event_id = next_event(response)["id"]
    live.record_joins("pg3", "pg4")
    with event_stream(api, last_event_id=last_event_id) as response:
        assert [joined_member(next_event(response)) for _ in range(2)] == ["pg3", "pg4"]


def test_unknown_last_event_id_replays_the_whole_journal(
    live: GrowingJournal, api: RunningApi
) -> None:
    live.record_joins("pg2")
    with event_stream(api, last_event_id="4711") as response:
        assert joined_member(next_event(response)) == "pg2"


def test_events_are_filtered_by_type_and_member(
    live: GrowingJournal, api: RunningApi
) -> None:
    with event_stream(api, "?type=member.*&type=x&member=pg3") as response:
        response.readline()
        live.record_joins("pg2", "pg3")
        assert joined_member(next_event(response)) == "pg3"
    with event_stream(api, "?type=leader.*&follow=false&since=1d") as response:
        assert b"event" not in response.read()


def test_stream_without_follow_returns_past_events_and_ends(
    live: GrowingJournal, api: RunningApi
) -> None:
    live.member.enter(MemberLeft(member="pg9"))
    live.record_joins("pg2")
    with event_stream(api, "?follow=false") as response:
        text = response.read()
    assert text.count(b"event: ") == 2


@pytest.mark.parametrize(
    ("query", "last"),
    [
        ("?follow=perhaps", None),
        ("?since=nonsense", None),
        ("?colour=red", None),
        ("", "x"),
    ],
)
def test_invalid_query_is_rejected(
    api: RunningApi, query: str, last: str | None
) -> None:
    with event_stream(api, query, last) as response:
        assert response.status == 400


def test_clients_beyond_the_reader_limit_get_503(api: RunningApi) -> None:
    held = [event_stream(api) for _ in range(MAXIMUM_READERS)]
    opened = [one.__enter__() for one in held]
    try:
        assert {one.status for one in opened} == {200}
        with event_stream(api) as response:
            assert response.status == 503
    finally:
        for one in held:
            one.__exit__(None, None, None)


def test_events_return_503_without_an_event_source() -> None:
    with serving() as running:
        running.publish(primary())
        with event_stream(running) as response:
            assert response.status == 503


def test_only_the_last_event_of_a_record_has_an_id() -> None:
    assert frame_bytes(EventFrame(None, "t", b"{}")) == b"event: t\ndata: {}\n\n"
    assert frame_bytes(EventFrame(7, "t", b"{}")).startswith(b"id: 7\n")


def test_recorded_journal_streams_the_same_events_as_are_published() -> None:
    reader = EventReader(Reporter("demo", "pg2"))
    published = [event for record in records(DEMO) for event in reader.read(record)]
    source = LazyEventSource(
        DEMO, ("demo", "pg2"), lambda: 10**6, lambda number, timeout: False
    )
    with serving(events=source) as running:
        running.publish(primary())
        with event_stream(running, "?follow=false") as response:
            documents = [
                json.loads(line.removeprefix(b"data: "))
                for line in response.read().splitlines()
                if line.startswith(b"data: ")
            ]
    assert [(d["source"], d["id"]) for d in documents] == [
        (event.source, event.id) for event in published
    ]


def test_an_unknown_type_is_accepted_and_logged(
    api: RunningApi, caplog: pytest.LogCaptureFixture
) -> None:
    with event_stream(api, "?type=leader.electd&follow=false") as response:
        assert (response.status, response.read()) == (200, b":\n\n")
    assert "did you mean leader.elected?" in caplog.text
