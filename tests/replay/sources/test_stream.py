"""Journals are published to a NATS stream as docs/explain.md describes, and read back."""

import importlib.util
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.journal.encoding import encode_line
from regnal.journal.stream_layout import STREAM, journal_subject, message_id
from regnal.replay.sources import stream
from regnal.replay.sources.journal_set import open_journals
from tests.journal.builders import damages, records
from tests.journal.corruption import RECORDED_JOURNALS
from tests.replay.sources.cases import (
    MEMBERS,
    codes,
    has_problem,
    lines_in,
    names,
    small_journal,
)
from tests.servers.nats import NatsServer, Published, needs_nats
from tests.servers.ports import free_port

pytestmark = [pytest.mark.server, needs_nats]

ALL_SUBJECTS = ["regnal.journal.>"]


def published(directory: Path, member: str, scope: str = "demo") -> list[Published]:
    """Return a message for every record of the chain, as the outbox publishes them."""
    return [
        Published(
            journal_subject(scope, member),
            record.line.rstrip(b"\n"),
            message_id(scope, member, record.n, record.hash),
        )
        for record in records(directory)
    ]


def demo_messages() -> list[Published]:
    return [
        one for name in MEMBERS for one in published(RECORDED_JOURNALS / name, name)
    ]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsServer]:
    """Yield a server to which the demo journals were published twice.

    The second copy is shuffled. Half of it has message IDs, which the stream
    deduplicates; the other half has none, as if published again days later.
    """
    again = [
        one if number % 2 else one._replace(id=None)
        for number, one in enumerate(demo_messages())
    ]
    random.Random(4711).shuffle(again)
    first = demo_messages()
    with NatsServer(tmp_path_factory.mktemp("nats")) as running:
        running.publish(STREAM, ALL_SUBJECTS, [*first, *again])
        assert len(first) < running.count(STREAM) < len(first) * 2
        yield running


def test_the_journals_come_back_byte_for_byte(server: NatsServer) -> None:
    with open_journals([f"{server.url}/demo"]) as case:
        assert names(case) == list(MEMBERS)
        assert case.problems == ()
        for journal in case.journals:
            assert damages(journal.directory) == []
            assert lines_in(journal.directory) == lines_in(
                RECORDED_JOURNALS / journal.member
            )
            assert journal.origin == f"{server.url}/demo"


def test_the_only_cluster_need_not_be_named(server: NatsServer) -> None:
    with open_journals([server.url]) as case:
        assert names(case) == list(MEMBERS)


def test_a_stream_and_a_directory_are_joined(server: NatsServer) -> None:
    with open_journals([str(RECORDED_JOURNALS / "pg1"), server.url]) as case:
        assert names(case) == list(MEMBERS)
        assert codes(case) == ["journal_joined"]


def test_records_that_come_in_any_order_are_sorted(tmp_path: Path) -> None:
    mixed = published(RECORDED_JOURNALS / "pg1", "pg1")
    random.Random(7).shuffle(mixed)
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, mixed)
        with open_journals([running.url]) as case:
            assert names(case) == ["pg1"]
            assert lines_in(case.journals[0].directory) == lines_in(
                RECORDED_JOURNALS / "pg1"
            )
            assert codes(case) == ["member_missing", "member_missing"]


def test_stream_that_lost_its_oldest_messages_is_not_damaged(tmp_path: Path) -> None:
    """Stream limits remove the oldest messages regardless of segment boundaries."""
    whole = published(RECORDED_JOURNALS / "pg2", "pg2")
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, whole, max_msgs=100)
        with open_journals([running.url]) as case:
            (journal,) = case.journals
            assert (journal.member, journal.scope) == ("pg2", "demo")
            assert damages(journal.directory) == []
            # The first remaining record only supplies the previous hash.
            assert (
                lines_in(journal.directory) == lines_in(RECORDED_JOURNALS / "pg2")[-99:]
            )


def test_only_messages_for_the_requested_time_are_read(server: NatsServer) -> None:
    """Messages published more than a day before `since` are not read."""
    with open_journals([server.url], since="2200-01-01T00:00:00.000000Z") as case:
        assert case.journals == ()
        assert codes(case) == ["no_journal"]


def test_lost_messages_are_detected_by_the_hash_chain(tmp_path: Path) -> None:
    some = published(RECORDED_JOURNALS / "pg1", "pg1")
    del some[10:13]
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, some)
        with open_journals([running.url]) as case:
            (damage,) = damages(case.journals[0].directory)
            assert (damage.what, damage.first, damage.last) == ("missing", 11, 13)


def test_messages_that_are_not_records_are_skipped_and_counted(tmp_path: Path) -> None:
    subject = journal_subject("demo", "pg1")
    text, _ = encode_line(10**11, b'"hlc":"x"', "0" * 32)
    garbage = [b"", b"rubbish", b'{"n":1}', text, b"x" * 500_000, b'{"n":1,"hlc":"\n"}']
    messages = published(RECORDED_JOURNALS / "pg1", "pg1")
    for number, payload in enumerate(garbage):
        messages.insert(number * 20, Published(subject, payload))
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, messages)
        with open_journals([running.url]) as case:
            assert lines_in(case.journals[0].directory) == lines_in(
                RECORDED_JOURNALS / "pg1"
            )
            assert codes(case)[0] == "stream_rubbish"
            assert has_problem(
                case, [f"{len(garbage)} messages are not journal records"]
            )


def test_journal_started_from_scratch_is_a_separate_journal(tmp_path: Path) -> None:
    old = small_journal(tmp_path / "old", started=1_000.0)
    new = small_journal(tmp_path / "new", started=50_000.0)
    both = [*published(old, "pg1"), *published(new, "pg1")]
    random.Random(1).shuffle(both)
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, both)
        with open_journals([running.url]) as case:
            (journal,) = case.journals
            assert codes(case) == ["journal_conflict"]
            assert lines_in(journal.directory) == [r.line for r in records(new)]


def test_cluster_must_be_named_if_the_stream_has_several(tmp_path: Path) -> None:
    small_journal(tmp_path / "a", "a.1", "north east")
    small_journal(tmp_path / "b", "b*2", "south")
    messages = [
        *published(tmp_path / "a", "a.1", "north east"),
        *published(tmp_path / "b", "b*2", "south"),
    ]
    with NatsServer(tmp_path) as running:
        running.publish(STREAM, ALL_SUBJECTS, messages)
        with open_journals([running.url]) as case:
            assert codes(case) == ["stream_unusable"]
            assert has_problem(
                case, ["several clusters", "north east, south", "add /CLUSTER"]
            )
        with open_journals([f"{running.url}/north%20east"]) as case:
            assert names(case) == ["a.1"]
            assert case.journals[0].scope == "north east"
        with open_journals([f"{running.url}/west"]) as case:
            assert has_problem(case, ["no journal of west", "north east, south"])


def test_a_stream_may_have_another_name(tmp_path: Path) -> None:
    with NatsServer(tmp_path) as running:
        running.publish("AUDIT", ALL_SUBJECTS, demo_messages()[:50])
        with open_journals([running.url]) as case:
            assert has_problem(case, ["there is no such stream"])
        with open_journals([f"{running.url}/demo?stream=AUDIT"]) as case:
            assert names(case) == ["pg1"]


def test_credentials_are_required_and_never_shown(tmp_path: Path) -> None:
    with NatsServer(tmp_path, account=("someone", "s3cret")) as running:
        running.publish(STREAM, ALL_SUBJECTS, demo_messages()[:50])
        named = running.url.replace("//", "//someone:s3cret@")
        with open_journals([named]) as case:
            assert names(case) == ["pg1"]
            assert case.journals[0].origin == running.url.replace(
                "//", "//someone:***@"
            )
        for wrong in (running.url, running.url.replace("//", "//someone:wr0ng@")):
            with open_journals([wrong]) as case:
                assert codes(case) == ["stream_unusable"]
                assert has_problem(case, ["Authorization Violation"])
                assert "wr0ng" not in str(case.problems)


def test_unreachable_server_or_missing_jetstream_is_reported(tmp_path: Path) -> None:
    with open_journals([f"nats://127.0.0.1:{free_port()}"]) as case:
        assert codes(case) == ["stream_unusable"]
        assert has_problem(case, ["Connection refused"])
    with (
        NatsServer(tmp_path, jetstream=False) as running,
        open_journals([running.url]) as case,
    ):
        assert codes(case) == ["stream_unusable"]


def test_amount_read_is_limited(
    server: NatsServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stream, "MAX_READ_SIZE", 50_000)
    with open_journals([server.url]) as case:
        assert names(case) == ["pg1"]
        assert codes(case)[0] == "answer_cut_off"
        assert has_problem(
            case, ["was read only in part", "specify a later start time"]
        )


def test_missing_library_error_names_the_package_to_install(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    with open_journals(["nats://127.0.0.1/demo"]) as case:
        assert has_problem(case, ["pip install 'nats-py>="])
