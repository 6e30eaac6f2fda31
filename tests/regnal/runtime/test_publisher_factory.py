"""Journals of three members through a real NATS server that is killed under load."""

import importlib.util
import json
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.registry import ACTORS
from regnal.events.cloudevents import CloudEvent, Reporter
from regnal.journal.appender import JournalIdentity
from regnal.journal.public_events import EventReader
from regnal.journal.stream_layout import STREAM as JOURNALS
from regnal.journal.stream_layout import journal_subject
from regnal.journal.writer import JournalWriter
from regnal.messages.cluster import ClusterObserved
from regnal.messages.dcs_changes import MemberJoined, MemberLeft
from regnal.runtime import publisher
from regnal.runtime.consumers import NatsJournalConsumer
from regnal.runtime.publisher import Publisher
from regnal.runtime.publisher_factory import publishers
from tests.actors.builders import view
from tests.journal.builders import records
from tests.servers.nats import NatsServer, needs_nats
from tests.servers.ports import free_port
from tests.waiting import wait_for

NAMES = ("pg1", "pg2", "pg3")
EVENTS = "REGNAL_EVENTS"
ROUNDS = 4


class FakeConfiguration:
    def __init__(self, **nats: Any) -> None:
        defaults = {
            "events": "on",
            "journal": "off",
            "jetstream": "on",
            "create_streams": "on",
            "stream": EVENTS,
            "journal_stream": JOURNALS,
            "subject_prefix": "regnal.events",
            "max_age": 3600,
            "replicas": 1,
        }
        self.document: dict[str, Any] = {"nats": {**defaults, **nats}}


class DaemonRun:
    """One run of a daemon, reduced to its journal and publishers."""

    def __init__(
        self, directory: Path, name: str, configured: FakeConfiguration
    ) -> None:
        identity = JournalIdentity(
            member=name, scope="demo", versions=(("regnal", "0"),), boot_id="b"
        )
        self.name = name
        self.journal = JournalWriter(directory, identity, ACTORS)
        self.publishers = publishers(
            configured, Reporter("demo", name), directory, self.journal
        )
        for one in self.publishers:
            one.start()

    def write_events(self, count: int) -> None:
        for number in range(count):
            message_type = (MemberJoined, MemberLeft)[number % 2]
            seen = ClusterObserved(view=view(f"x{number}", leader=None))
            for message in (seen, message_type(member=f"x{number}")):
                envelope = self.journal.stamper.envelope(
                    message, emitted_by="dcs_watcher", cause=None, trace=None
                )
                self.journal.message(envelope)

    def stop(self) -> None:
        for one in self.publishers:
            one.stop()
        self.journal.close()


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(publisher, "FIRST_BACKOFF", 0.05)
    monkeypatch.setattr(publisher, "MAXIMUM_BACKOFF", 0.2)
    monkeypatch.setattr(publisher, "DRAIN_TIMEOUT", 0.2)
    monkeypatch.setattr(NatsJournalConsumer, "linger", 0.1)


def events_in(directory: Path, name: str) -> Iterator[CloudEvent]:
    """Yield the journal's events; the publishers started at its second record."""
    reader = EventReader(Reporter("demo", name))
    for record in records(directory):
        yield from reader.read(record)


@pytest.mark.server
@needs_nats
def test_no_event_is_lost_and_none_is_invented(tmp_path: Path) -> None:
    with NatsServer(tmp_path) as server, ExitStack() as stack:
        configured = FakeConfiguration(servers=[server.url], journal="on")
        directories = {name: tmp_path / name for name in NAMES}
        daemons = {
            name: DaemonRun(directories[name], name, configured) for name in NAMES
        }
        for name in NAMES:
            stack.callback(lambda name=name: daemons[name].stop())  # type: ignore[misc]
        for number in range(ROUNDS):
            writers = [
                threading.Thread(target=daemon.write_events, args=(20,))
                for daemon in daemons.values()
            ]
            for writer in writers:
                writer.start()
            if number % 2:
                server.__exit__()  # SIGKILL while records are being written.
            for writer in writers:
                writer.join()
            if number == 3:
                # A daemon restarts while the server is down.
                daemons["pg2"].stop()
                daemons["pg2"] = DaemonRun(directories["pg2"], "pg2", configured)
            if number % 2:
                server.__enter__()
        for daemon in daemons.values():
            for one in daemon.publishers:
                wait_for(f"{daemon.name} {one.name}", lambda one=one: one.pending == 0)  # type: ignore[misc]
        journaled = {n: list(events_in(directories[n], n)) for n in NAMES}
        stored = server.received(EVENTS)
        journals = server.received(JOURNALS)

    received = [CloudEvent.model_validate_json(one.payload) for one in stored]
    expected = {event.key: event for events in journaled.values() for event in events}
    assert len(expected) == 3 * ROUNDS * 20
    assert {event.key for event in received} == expected.keys()
    assert all(expected[event.key] == event for event in received)
    for name in NAMES:
        received_ids = [event.id for event in received if event.reporter == name]
        assert list(dict.fromkeys(received_ids)) == [
            event.id for event in journaled[name]
        ]
        lines = [r.stored_line.rstrip(b"\n") for r in records(directories[name])]
        subject = journal_subject("demo", name)
        published = [one.payload for one in journals if one.subject == subject]
        numbers = {json.loads(line)["n"]: line for line in published}
        assert [numbers[n] for n in sorted(numbers)] == lines[: len(numbers)]
        assert len(numbers) >= len(lines) - 1, "all but the seal, written at the end"


@pytest.mark.server
@needs_nats
def test_changed_password_is_used_after_the_server_rejects_the_old_one(
    tmp_path: Path,
) -> None:
    with NatsServer(tmp_path, account=("regnal", "after")) as server:
        account = {"username": "regnal", "password": "before"}
        configured = FakeConfiguration(servers=[server.url], **account)
        daemon = DaemonRun(tmp_path / "pg1", "pg1", configured)
        (events,) = daemon.publishers
        daemon.write_events(1)
        wait_for("the authentication failure", lambda: events.counters.failures)
        events.on_refused = lambda: configured.document["nats"].update(password="after")
        wait_for("the event", lambda: events.counters.sent)
        daemon.stop()


def test_no_publishers_are_created_unless_configured(tmp_path: Path) -> None:
    off = FakeConfiguration()
    del off.document["nats"]
    identity = JournalIdentity(member="pg1", scope="demo", versions=(), boot_id="b")
    journal = JournalWriter(tmp_path / "journal", identity, ACTORS)
    try:
        reporter = Reporter("demo", "pg1")
        assert publishers(off, reporter, tmp_path / "journal", journal) == ()
    finally:
        journal.close()
    assert not (tmp_path / "journal" / "outbox").exists()


def wait_for_error(publisher: Publisher[Any]) -> str:
    wait_for("a publishing error", lambda: publisher.counters.error is not None)
    return publisher.counters.error or ""


def test_missing_package_and_wrong_address_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def first_error(directory: Path) -> str:
        unreachable = FakeConfiguration(servers=[f"nats://127.0.0.1:{free_port()}"])
        daemon = DaemonRun(directory, "pg1", unreachable)
        try:
            daemon.write_events(1)
            return wait_for_error(daemon.publishers[0])
        finally:
            daemon.stop()

    assert "127.0.0.1" in first_error(tmp_path / "one")
    find_spec = importlib.util.find_spec
    monkeypatch.setattr(
        importlib.util,
        "find_spec",
        lambda name: None if name == "nats" else find_spec(name),
    )
    assert "pip install 'nats-py>=" in first_error(tmp_path / "two")
    assert "could not publish, will retry" in caplog.text
