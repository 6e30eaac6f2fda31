"""The hash chain, its segments, and crash recovery."""

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic_core import from_json

from regnal.actors.step import ActorDefinition, Step
from regnal.journal.appender import JournalAppender
from regnal.journal.decoding import decode_state
from regnal.journal.encoding import NO_HASH
from regnal.journal.entries import message_entry, step_entry
from regnal.journal.hlc import MessageStamper
from regnal.journal.options import JournalOptions
from regnal.journal.paths import COALESCE_FILE
from regnal.journal.verification import verify
from regnal.messages.base import Bytes
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.lease import LeaderReleased, LeaderRenewed
from regnal.messages.timers import TimerFired
from tests.examples import examples, slow_after
from tests.journal.builders import (
    IDENTITY,
    TOY,
    FakeTime,
    Member,
    ToyState,
    first_incarnation,
    kinds,
    last_segment,
    records,
    replay_state,
)


@contextmanager
def scratch() -> Iterator[Path]:
    """Provide a new journal directory for one Hypothesis example."""
    with tempfile.TemporaryDirectory() as name:
        yield Path(name) / "journal"


def test_journal_starts_with_identity_and_snapshots(
    tmp_path: Path,
) -> None:
    Member(tmp_path).open()
    start, snapshot = records(tmp_path)
    assert start.fields["member"] == IDENTITY.member
    assert start.fields["versions"] == {"regnal": "0.1.0"}
    assert start.fields["boot"] == "boot-1"
    assert start.fields["incarnation"] == 1
    assert start.fields["previous"] == NO_HASH
    assert decode_state(snapshot, TOY) == ToyState()


def test_step_precedes_its_emitted_messages(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    member.deliver(StoreUnreachable(error="acquire", unanswered_for=1.0))
    member.ledger.write()
    *_, received, step, emitted = records(tmp_path)
    assert kinds([received, step, emitted]) == ["message", "step", "message"]
    assert step.fields["heard"] == received.fields["id"]
    assert step.fields["said"] == [emitted.fields["id"]]
    assert step.fields["rule"] == "acquire"
    assert emitted.fields["cause"] == received.fields["id"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        pytest.param(JournalOptions(segment_bytes=2000), "size", id="by size"),
        pytest.param(JournalOptions(segment_age=25), "age", id="by age"),
    ],
)
def test_each_segment_can_be_replayed_alone(
    tmp_path: Path, options: JournalOptions, reason: str
) -> None:
    member = Member(tmp_path, options).open()
    for _ in range(20):
        member.deliver(StoreAnswered())
        member.run_heartbeat()
        member.ledger.tick()
    found = records(tmp_path)
    start_indexes = [i for i, r in enumerate(found) if r.kind == "start"]
    assert len(start_indexes) > 2
    assert {found[i].fields["why"] for i in start_indexes[1:]} == {reason}
    for index in start_indexes[1:]:
        assert found[index - 1].kind == "seal"
        assert found[index].fields["previous"] == found[index - 1].fields["hash"]
        assert decode_state(found[index + 1], TOY) == replay_state(found[:index])
        assert replay_state(found[index:]) == replay_state(found)


def test_undelivered_messages_are_repeated_in_next_segment(
    tmp_path: Path,
) -> None:
    member = Member(tmp_path).open()
    member.deliver(StoreAnswered())
    waiting = [member.enter(StoreAnswered()), member.enter(LeaderReleased(member="x"))]
    member.ledger.rotate("asked")
    while member.mailbox:
        member.dispatch_next()
    member.ledger.write()
    found = records(tmp_path)
    second = found[kinds(found).index("seal") + 1 :]
    assert kinds(second) == ["start", "snapshot", *["message"] * 2, *["step"] * 2]
    assert [r.fields["id"] for r in second if "recalled" in r.fields] == [
        envelope.id for envelope in waiting
    ]
    assert replay_state(second) == replay_state(found) == member.memory


SMALL_QUIET_FILE = JournalOptions(quiet_bytes=4_000)


def test_held_records_are_written_after_coalescing_interval(tmp_path: Path) -> None:
    member = Member(tmp_path, replace(SMALL_QUIET_FILE, coalesce_seconds=300)).open()
    for _ in range(60):  # ten minutes
        member.run_heartbeat()
        member.ledger.tick()
    found = records(tmp_path)
    quiet = [r.fields["omitted"] for r in found if r.kind == "quiet"]
    steps = [r.fields.get("repeats", 0) for r in found if r.kind == "step"]
    # 31 heartbeats per interval, each with two messages and one step with output.
    assert quiet == [3 * 30]
    assert steps == [30]
    assert replay_state(found).beat_at == member.memory.beat_at - 290


@dataclass(frozen=True, slots=True)
class Large:
    """An actor's state in a large cluster."""

    members: str = "m" * 50_000


def test_quiet_file_with_large_states_is_rewritten_rarely(
    tmp_path: Path,
) -> None:
    large_actor = ActorDefinition(
        name="election",
        handles=(LeaderRenewed,),
        state=Large,
        initial=lambda member: Large(),
        handle=lambda before, state, received: Step(state),
    )
    time = FakeTime()
    stamper = MessageStamper("pg1", 1, time.clocks)
    ledger = JournalAppender(
        tmp_path, IDENTITY, stamper, (large_actor,), SMALL_QUIET_FILE
    )
    ledger.open()
    held: Bytes = 0
    files: list[int] = []
    while held < 1_000_000:
        emitted = LeaderRenewed(member="m" * 1000, valid_until=30.0)
        envelope = stamper.envelope(emitted, emitted_by="dcs", cause=None, trace=None)
        ledger.submit(message_entry(envelope))
        stamp = stamper.stamp(), time.seconds
        ledger.submit(step_entry("election", envelope, Step(Large()), [], stamp))
        ledger.write()
        held += 1000
        files.append((tmp_path / COALESCE_FILE).stat().st_ino)
    rewritten = sum(one != other for one, other in pairwise(files))
    assert 10 <= rewritten <= 25


def test_short_idle_period_is_not_coalesced(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    for _ in range(5):
        member.run_heartbeat()
    member.deliver(StoreAnswered())
    member.ledger.write()
    found = records(tmp_path)
    assert "quiet" not in kinds(found)
    assert len([r for r in found if r.kind == "step"]) == 6
    assert replay_state(found) == member.memory


@pytest.mark.parametrize("hours", slow_after([4, 24], 1))
def test_idle_day_uses_little_disk_space(tmp_path: Path, hours: int) -> None:
    member = Member(tmp_path, JournalOptions(segment_age=1e9)).open()
    for _ in range(hours * 360):
        member.run_heartbeat()
        member.ledger.tick()
    member.ledger.release()
    member.ledger.write()
    assert last_segment(tmp_path).stat().st_size < 200_000 * hours / 24
    assert replay_state(records(tmp_path)) == member.memory


EVENTS = st.lists(
    st.sampled_from(
        ["beat", "beat", "beat", "timer", "answered", "unheard", "pass", "roll"]
    ),
    max_size=40,
)


def run_events(member: Member, events: list[str], check: Callable[[], None]) -> None:
    """Apply the events to the member, and call `check` after each."""
    for event in events:
        match event:
            case "beat":
                member.run_heartbeat()
            case "timer":
                member.time.seconds += 1
                member.deliver(TimerFired(name="other", due_at=member.time.seconds))
            case "answered":
                member.deliver(StoreAnswered())
            case "unheard":
                member.enter(TimerFired(name="heartbeat", due_at=member.time.seconds))
            case "pass":
                member.time.seconds += 200
            case "roll":
                member.ledger.rotate("asked")
        member.ledger.tick()
        check()


@given(EVENTS)
@examples(20)
def test_reader_can_reconstruct_state_at_any_time(events: list[str]) -> None:
    with scratch() as directory:
        member = Member(directory, SMALL_QUIET_FILE).open()

        def check() -> None:
            found = records(directory, with_held=True)
            assert replay_state(found) == member.expected_state
            last = max(i for i, r in enumerate(found) if r.kind == "start")
            assert replay_state(found[last:]) == member.expected_state, (
                "from the last segment alone"
            )

        run_events(member, events, check)


@given(EVENTS)
@examples(20)
def test_crash_at_any_time_loses_nothing(events: list[str]) -> None:
    with scratch() as directory:
        member = Member(directory, SMALL_QUIET_FILE).open()
        run_events(member, events, lambda: None)
        # Simulate a crash: the journal is not closed.
        Member(directory, incarnation=2).open()
        found = records(directory)
        assert replay_state(first_incarnation(found)) == member.expected_state
        assert verify(directory).is_intact
        assert (directory / COALESCE_FILE).read_bytes() == b""


def crashed(directory: Path, *, group: bool) -> tuple[Path, int]:
    """Write an unsealed journal; return its segment and its last record's or group's
    offset.
    """
    member = Member(directory).open()
    for _ in range(3):
        member.run_heartbeat()
    member.deliver(StoreUnreachable(error="refused", unanswered_for=1.0))
    if group:
        member.enter(StoreUnreachable(error="acquire", unanswered_for=1.0))
        member.ledger.write()
        before = last_segment(directory).stat().st_size
        member.dispatch_next()
    else:
        member.ledger.write()
        before = last_segment(directory).stat().st_size
        member.enter(ShutdownRequested(signal=15))
    member.ledger.write()
    return last_segment(directory), before


AT_BYTES = pytest.mark.parametrize(
    "step",
    [
        pytest.param(7, id="some bytes"),
        pytest.param(1, id="every byte", marks=pytest.mark.slow),
    ],
)
"""Stride between truncation offsets. Seven is unrelated to record lengths."""


@AT_BYTES
@pytest.mark.parametrize("group", [False, True], ids=["record", "step with output"])
def test_a_tail_torn_at_any_byte_is_cut_and_noted(
    tmp_path: Path, group: bool, step: int
) -> None:
    original = tmp_path / "original"
    segment, start_offset = crashed(original, group=group)
    content = segment.read_bytes()
    whole = records(original)
    torn_off = 2 if group else 1
    for end in range(start_offset, len(content), step):
        directory = tmp_path / "torn"
        shutil.copytree(original, directory)
        (directory / segment.name).write_bytes(content[:end])
        Member(directory, incarnation=2).open()
        found = records(directory)
        kept = len(whole) - torn_off
        assert found[:kept] == whole[:kept], end
        cut, seal = ([] if end == start_offset else ["tail_cut"]), ["seal"]
        assert kinds(found[kept:]) == [*cut, *seal, "start", "snapshot"], end
        if cut:
            assert found[kept].fields["bytes"] == end - start_offset
            assert found[kept].fields["text"].encode() == content[start_offset:end]
        assert verify(directory).is_intact
        shutil.rmtree(directory)


@pytest.mark.heavy
@pytest.mark.parametrize(
    "garbage",
    [
        pytest.param(b"\0" * 5000, id="zeros after a power failure"),
        pytest.param(b'{"n":9,"kind":"message"}\n', id="a record without a hash"),
        pytest.param(b"[1,2]\n\n\n", id="no record"),
        pytest.param(b"\xff\xfe{}\n" * 300_000, id="larger than one read"),
    ],
)
def test_trailing_garbage_is_truncated(tmp_path: Path, garbage: bytes) -> None:
    segment, _ = crashed(tmp_path, group=True)
    whole = records(tmp_path)
    with segment.open("ab") as file:
        file.write(garbage)
    Member(tmp_path, incarnation=2).open()
    found = records(tmp_path)
    assert found[: len(whole)] == whole
    assert found[len(whole)].kind == "tail_cut"
    assert found[len(whole)].fields["bytes"] == len(garbage)


@pytest.mark.parametrize("garbage", [b"", b"{", b"\0" * 100_000])
def test_a_segment_without_a_record_does_not_stop_the_next(
    tmp_path: Path, garbage: bytes
) -> None:
    member = Member(tmp_path).open()
    member.ledger.rotate("asked")
    segment = last_segment(tmp_path)
    segment.write_bytes(garbage)
    Member(tmp_path, incarnation=2).open()
    assert kinds(records(tmp_path)) == [
        "start",
        "snapshot",
        "seal",
        "start",
        "snapshot",
    ]
    assert verify(tmp_path).is_intact


@AT_BYTES
@pytest.mark.parametrize("heartbeats", [2, 30], ids=["short", "long"])
def test_a_torn_write_of_held_records_is_completed(
    tmp_path: Path, heartbeats: int, step: int
) -> None:
    original = tmp_path / "original"
    member = Member(original, SMALL_QUIET_FILE).open()
    for _ in range(heartbeats):
        member.run_heartbeat()
    member.ledger.write()
    quiet = (original / COALESCE_FILE).read_bytes()
    before = last_segment(original).stat().st_size
    member.ledger.release()
    member.ledger.write()
    (original / COALESCE_FILE).write_bytes(quiet)  # crash before it was emptied
    segment = last_segment(original)
    content = segment.read_bytes()
    for end in range(before, len(content) + 1, step * (2 if heartbeats == 2 else 7)):
        directory = tmp_path / "torn"
        shutil.copytree(original, directory)
        (directory / segment.name).write_bytes(content[:end])
        Member(directory, incarnation=2).open()
        found = first_incarnation(records(directory))
        assert replay_state(found) == member.memory, end
        if heartbeats == 2:
            ids = [r.fields["id"] for r in found if r.kind == "message"]
            assert len(ids) == len(set(ids)) == 6, end
        shutil.rmtree(directory)


@pytest.mark.heavy
@AT_BYTES
def test_torn_quiet_file_loses_only_the_torn_entry(tmp_path: Path, step: int) -> None:
    original = tmp_path / "original"
    member = Member(original).open()
    for _ in range(2):
        member.run_heartbeat()
    member.ledger.write()
    quiet = (original / COALESCE_FILE).read_bytes()
    for end in range(0, len(quiet) + 1, step):
        directory = tmp_path / "torn"
        shutil.copytree(original, directory)
        (directory / COALESCE_FILE).write_bytes(quiet[:end])
        Member(directory, incarnation=2).open()
        found = first_incarnation(records(directory))
        replay_state(found)
        steps = [r for r in found if r.kind in ("message", "step")]
        assert len(steps) == _entries(quiet[:end])
        shutil.rmtree(directory)


def _entries(quiet: bytes) -> int:
    """Count the records in the complete lines."""
    whole = quiet.split(b"\n")[:-1]
    return sum(len(from_json(line)["records"]) for line in whole)


def test_hybrid_clock_resumes_from_last_record(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    member.time.seconds += 3600
    last = member.enter(LeaderReleased(member="pg1"))
    member.ledger.write()
    restarted = Member(tmp_path, incarnation=2).open()  # the wall clock went back
    assert restarted.stamper.stamp() > last.hlc
    assert [r.fields["hlc"] for r in records(tmp_path)] == sorted(
        r.fields["hlc"] for r in records(tmp_path)
    )


def test_deleted_segment_is_detected_and_recreated(tmp_path: Path) -> None:
    member = Member(tmp_path).open()
    member.deliver(StoreAnswered())
    member.ledger.write()
    number = member.ledger.head.number
    shutil.rmtree(tmp_path)
    member.time.seconds += 60
    member.deliver(StoreAnswered())
    member.ledger.write()
    found = records(tmp_path)
    assert kinds(found)[:4] == ["start", "snapshot", "gap", "message"]
    assert found[0].n == number + 1
    assert found[2].fields["lost"] == number
    assert replay_state(found) == member.memory
