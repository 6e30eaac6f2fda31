"""`api.subscribe` while members stop, start, move and deny access."""

import json
import queue
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from regnal import api
from regnal.bridges.http.event_stream import EventQuery
from regnal.bridges.http.options import BasicCredentials
from regnal.cli.analysis import event_sources
from regnal.journal.event_layout import PREFIX, STREAM
from regnal.messages.dcs_changes import MemberJoined
from tests.bridges.http.api_harness import PLAIN, primary, serving
from tests.bridges.http.test_events import GrowingJournal
from tests.journal.builders import Member
from tests.servers.nats import NatsServer, Published, needs_nats
from tests.servers.ports import free_port
from tests.started_threads import started_threads
from tests.waiting import TIMEOUT, wait_for

LAST = "last"
LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)


class FakeMember:
    """A member whose journal continues while its REST API is stopped."""

    def __init__(self, directory: Path) -> None:
        self.journal = GrowingJournal(directory)
        self.port = free_port()
        self.request_count = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def events(self, query):
        frames = self.journal.source.events(query)
        self.request_count += 1
        return frames

    @contextmanager
    def running(self, other: FakeMember | None = None) -> Iterator[None]:
        members = [{"name": "pg2", "api_url": other.url}] if other else []
        with serving(replace(PLAIN, listen_port=self.port), events=self) as running:
            cluster = json.dumps({"members": members})
            running.publish(primary(cluster=cluster, cluster_is_known=True))
            yield


@pytest.fixture(autouse=True)
def short_delays(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(event_sources, "RECONNECT_DELAY", 0.05)
    monkeypatch.setattr(event_sources, "DISCOVERY_INTERVAL", 0.05, raising=False)
    with started_threads() as threads:
        yield
    wait_for("the threads to exit", lambda: not threads())


def subscribe(place: str | Path, since: datetime | None = None) -> queue.Queue[str]:
    """Collect the subjects of the events, up to `LAST`."""
    subjects: queue.Queue[str] = queue.Queue()

    def collect() -> None:
        with closing(api.subscribe(place, since=since)) as events:
            for event in events:
                subjects.put(event.subject)
                if event.subject == LAST:
                    return

    threading.Thread(target=collect, daemon=True).start()
    return subjects


def record_late(member: FakeMember, subject: str) -> None:
    """Record an event that is later than the start by more than any request's latency."""
    member.journal.set_clock(time.time() + TIMEOUT)
    member.journal.record_joins(subject)


def test_a_disconnection_before_the_first_event_loses_nothing(tmp_path: Path) -> None:
    member = FakeMember(tmp_path)
    member.journal.record_joins("earlier")
    with member.running():
        subjects = subscribe(member.url)
        wait_for("the connection", lambda: member.request_count)
    record_late(member, LAST)
    with member.running():
        assert subjects.get(timeout=TIMEOUT) == LAST


def test_members_are_discovered_after_an_outage_and_at_a_new_address(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    given, other = FakeMember(tmp_path / "1"), FakeMember(tmp_path / "2")
    subjects = subscribe(given.url)
    wait_for("the failed connection", lambda: "retrying" in caplog.text)
    for subject in ("missed", LAST):
        other.port = free_port()
        record_late(other, subject)
        with other.running(), given.running(other):
            assert subjects.get(timeout=TIMEOUT) == subject


@pytest.mark.parametrize(
    ("restriction", "advice"),
    [
        ({"credentials": BasicCredentials("a", "b")}, "401: .* in ctl.authentication"),
        ({"allowlist": ("127.0.0.2",)}, "403: .*restapi.allowlist"),
    ],
    ids=["401", "403"],
)
def test_denied_access_is_an_error(restriction, advice: str) -> None:
    with serving(replace(PLAIN, **restriction)) as member:
        member.publish(primary())
        with pytest.raises(api.RegnalError, match=advice):
            next(api.subscribe(f"http://127.0.0.1:{member.port}"))


def test_a_replaced_journal_is_read_from_its_beginning(tmp_path: Path) -> None:
    directory = tmp_path / "journal"
    GrowingJournal(directory).record_joins("old")
    subjects = subscribe(directory, LONG_AGO)
    assert subjects.get(timeout=TIMEOUT) == "old"
    shutil.rmtree(directory)
    new = Member(directory)
    new.time.seconds += 60
    new.open().enter(MemberJoined(member=LAST))
    new.ledger.write()
    assert subjects.get(timeout=TIMEOUT) == LAST


@pytest.mark.server
@needs_nats
def test_a_recreated_stream_is_read_from_its_beginning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regnal.bridges.nats.stream_reader.IDLE_TIMEOUT", 0.2)
    journal = GrowingJournal(tmp_path / "journal")
    journal.record_joins("old", "new", LAST)
    old, *new = (
        Published(f"{PREFIX}.demo.pg1.member.joined", frame.document)
        for frame in journal.source.events(EventQuery(None, None, False, (), ()))
        if frame is not None
    )
    (tmp_path / "new").mkdir()
    with NatsServer(tmp_path) as server:
        server.publish(STREAM, [f"{PREFIX}.>"], [old])
        subjects = subscribe(server.url, LONG_AGO)
        assert subjects.get(timeout=TIMEOUT) == "old"
    with NatsServer(tmp_path / "new") as other:
        other.publish(STREAM, [f"{PREFIX}.>"], new)
    shutil.rmtree(tmp_path / "nats")
    (tmp_path / "new" / "nats").rename(tmp_path / "nats")
    with server:
        assert [subjects.get(timeout=TIMEOUT) for _ in new] == ["new", LAST]
