"""Ordering and durability guarantees of the journal writer."""

import errno
import os
import signal
import subprocess
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.journal.durability import Durability
from regnal.journal.options import JournalOptions
from regnal.journal.paths import JournalLocked, JournalUnusable
from regnal.journal.verification import verify
from regnal.journal.writer import JournalWriter
from regnal.messages.cluster import StoreAnswered
from regnal.messages.lease import LeaderReleased
from regnal.messages.timers import TimerFired
from tests.journal.builders import (
    IDENTITY,
    TOY,
    first_incarnation,
    kinds,
    records,
    replay_state,
)
from tests.journal.member_writer import OPTIONS, SHORT_TIMEOUT, speaking
from tests.started_threads import started_threads
from tests.waiting import TIMEOUT, wait_for


class CountedSync:
    """`fdatasync`, counted, and slow or failing on demand."""

    def __init__(self) -> None:
        self.count = 0
        self.may_proceed = threading.Event()
        self.may_proceed.set()
        self.errors: list[int] = []

    def __call__(self, descriptor: int) -> None:
        self.count += 1
        assert self.may_proceed.wait(TIMEOUT)
        if self.errors:
            error = self.errors.pop()
            raise OSError(error, os.strerror(error))
        os.fdatasync(descriptor)


def test_durable_step_is_synced_before_it_is_sent(
    tmp_path: Path,
) -> None:
    sync = CountedSync()
    with speaking(tmp_path, fdatasync=sync) as member:
        assert member.order("acquire", durable=True) is Durability.ON_DISK
        assert sync.count == 1
        *_, step, emitted = records(tmp_path)
        assert kinds([step, emitted]) == ["step", "message"]
        assert emitted.fields["type"] == "acquire_leader"


def test_step_with_command_is_written_before_it_is_sent(
    tmp_path: Path,
) -> None:
    sync = CountedSync()
    with speaking(tmp_path, fdatasync=sync) as member:
        assert member.order("read", durable=False) is Durability.WRITTEN
        assert records(tmp_path)[-1].fields["type"] == "read_cluster"
    assert sync.count == 1  # on close


def test_step_without_external_effect_is_only_queued(tmp_path: Path) -> None:
    with speaking(tmp_path) as member:
        assert member.order("wait", durable=False) is Durability.QUEUED
    assert "set_timer" in [record.fields.get("type") for record in records(tmp_path)]


def test_an_idle_member_needs_no_fdatasync(tmp_path: Path) -> None:
    sync = CountedSync()
    with speaking(tmp_path, fdatasync=sync) as member:
        for number in range(50):
            member.beat(number)
        wait_for(
            "the last beat to be written",
            lambda: (
                replay_state(records(tmp_path, with_held=True, is_live=True))
                == member.memory
            ),
        )
        assert sync.count == 0
    assert replay_state(records(tmp_path)) == member.memory


def test_messages_are_journaled_in_emission_order(tmp_path: Path) -> None:
    with speaking(tmp_path) as member:
        for _ in range(300):
            kept, received = member.emit(LeaderReleased(member="pg1"))
            assert kept is Durability.QUEUED
            member.dispatch(received)
    found = records(tmp_path)
    assert [r.fields["id"] for r in found if r.kind == "message"] == member.said
    assert replay_state(found) == member.memory


@pytest.mark.invented_steps  # many threads write steps here; a real actor uses one
def test_concurrent_durable_steps_share_an_fdatasync(tmp_path: Path) -> None:
    sync = CountedSync()
    options = JournalOptions(patience=20)
    with speaking(tmp_path, options, fdatasync=sync) as member:
        sync.may_proceed.clear()
        kept: list[Durability] = []

        def order() -> None:
            kept.append(member.order("acquire", durable=True))

        threads = [threading.Thread(target=order) for _ in range(20)]
        threads[0].start()
        wait_for("the first fdatasync", lambda: sync.count == 1)
        for thread in threads[1:]:
            thread.start()
        wait_for("all to be written", lambda: member.writer.head.number == 2 + 20 * 3)
        sync.may_proceed.set()
        for thread in threads:
            thread.join()
        assert kept == [Durability.ON_DISK] * 20
        # Writing and requesting a sync are not atomic, so a late thread may need a
        # third.
        assert sync.count <= 3


def test_published_head_is_synced_to_disk(tmp_path: Path) -> None:
    sync = CountedSync()
    with speaking(tmp_path, fdatasync=sync) as member:
        member.order("read", durable=False)
        assert sync.count == 0
        kept = member.writer.sync()
        assert sync.count == 1
        assert kept == member.writer.head
        assert kept.number == records(tmp_path)[-1].n


def test_unsynced_head_is_not_published(tmp_path: Path) -> None:
    """After a power failure, such a head would make the journal look forged."""
    sync = CountedSync()
    with speaking(tmp_path, SHORT_TIMEOUT, fdatasync=sync) as member:
        member.order("read", durable=False)
        sync.errors.append(errno.EIO)
        assert member.writer.sync() is None
        sync.may_proceed.clear()
        assert member.writer.sync() is None, "the sync is still pending"
        sync.may_proceed.set()
        wait_for("the head to be synced", lambda: member.writer.sync() is not None)


def test_a_slow_disk_is_waited_for_once_and_briefly(tmp_path: Path) -> None:
    sync = CountedSync()
    with speaking(tmp_path, SHORT_TIMEOUT, fdatasync=sync) as member:
        sync.may_proceed.clear()
        try:
            started = time.monotonic()
            kept = member.order("acquire", durable=True)
            assert kept is Durability.QUEUED
            assert time.monotonic() - started >= SHORT_TIMEOUT.patience

            started = time.monotonic()
            for _ in range(20):
                kept = member.order("acquire", durable=True)
                assert kept is Durability.WRITTEN
            assert time.monotonic() - started < 20 * SHORT_TIMEOUT.patience / 2
            assert member.writer.disk_error is None
        finally:
            sync.may_proceed.set()

        def is_on_disk() -> bool:
            kept = member.order("acquire", durable=True)
            return kept is Durability.ON_DISK

        wait_for("the disk to be waited for again", is_on_disk)
    assert verify(tmp_path).is_intact


def test_failed_fdatasync_records_gap_and_starts_new_segment(
    tmp_path: Path,
) -> None:
    sync = CountedSync()
    with speaking(tmp_path, fdatasync=sync) as member:
        sync.errors = [errno.EIO]
        kept = member.order("acquire", durable=True)
        assert kept is Durability.WRITTEN
        wait_for(
            "a new segment",
            lambda: (
                [r.kind for r in records(tmp_path, is_live=True)].count("start") == 2
            ),
        )
        assert member.order("acquire", durable=True) is Durability.ON_DISK
    gaps = [r for r in records(tmp_path) if r.kind == "gap"]
    assert len(gaps) == 1
    assert "Input/output error" in gaps[0].fields["why"]
    assert verify(tmp_path).is_intact


def test_journal_is_readable_only_by_its_owner(tmp_path: Path) -> None:
    options = replace(OPTIONS, segment_bytes=3_000, quiet_bytes=1_000)
    with speaking(tmp_path / "journal", options) as member:
        for number in range(20):
            member.beat(number)
            member.order("acquire", durable=True)
        member.beat(20)
        wait_for(
            "a segment to be sealed", lambda: list((tmp_path / "journal").glob("*.gz"))
        )
    modes = {path.stat().st_mode & 0o777 for path in tmp_path.glob("journal/*")}
    assert modes == {0o600}
    assert (tmp_path / "journal").stat().st_mode & 0o777 == 0o700


def test_only_one_process_writes_a_journal(tmp_path: Path) -> None:
    with (
        speaking(tmp_path),
        pytest.raises(JournalLocked, match="being written by another process"),
    ):
        JournalWriter(tmp_path, IDENTITY, (TOY,))


def test_a_directory_that_cannot_be_written_is_explained(tmp_path: Path) -> None:
    occupied = tmp_path / "file"
    occupied.touch()
    with pytest.raises(JournalUnusable, match=r"cannot write the journal in .*file"):
        JournalWriter(occupied, IDENTITY, (TOY,))


def test_each_start_has_an_incarnation_of_its_own(tmp_path: Path) -> None:
    for incarnation in (1, 2, 3):
        with speaking(tmp_path) as member:
            _, emitted = member.emit(StoreAnswered())
            assert emitted.id == f"pg1/{incarnation}/1"
    (tmp_path / "incarnation").write_text("rubbish")
    with speaking(tmp_path) as member:
        assert member.writer.stamper.incarnation == 4
    assert verify(tmp_path).is_intact


def test_all_threads_start_at_once_and_end_with_the_journal(tmp_path: Path) -> None:
    with started_threads() as threads, speaking(tmp_path) as member:
        started = threads()
        assert started == {"journal-writer", "journal-sync", "journal-retention"}
        member.order("acquire", durable=True)
        assert threads() == started
    assert not threads()


def test_reader_can_wait_for_new_records(tmp_path: Path) -> None:
    with speaking(tmp_path) as member:
        number = member.writer.head.number
        assert not member.writer.wait_for_record_after(number, 0.01)
        member.emit(StoreAnswered())
        assert member.writer.wait_for_record_after(number, 10)


def test_the_head_names_the_last_record(tmp_path: Path) -> None:
    with speaking(tmp_path) as member:
        member.order("acquire", durable=True)
        last = records(tmp_path)[-1]
        head = member.writer.head
        assert str(head) == f"{last.n}:{last.fields['hash']}"
    assert verify(tmp_path, [head]).is_intact
    assert not verify(tmp_path, [head._replace(hash="0" * 32)]).is_intact


WRITER_TO_BE_KILLED = """
import sys, pathlib
from tests.journal.member_writer import speaking
with speaking(pathlib.Path(sys.argv[1])) as speaker:
    number = 0
    while True:
        number += 1
        speaker.beat(number)
        if number % 7 == 0:
            speaker.order("acquire", durable=number % 14 == 0)
        print(number, speaker.memory.beat_at, flush=True)
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("heartbeats", [1, 20, 300])
def test_kill_9_loses_nothing_that_had_an_effect(
    tmp_path: Path, heartbeats: int
) -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", WRITER_TO_BE_KILLED, tmp_path],
        stdout=subprocess.PIPE,
        text=True,
        cwd=Path(__file__).parents[2],
    )
    assert process.stdout is not None
    try:
        for _ in range(heartbeats):
            number, beat_at = process.stdout.readline().split()
    finally:
        process.send_signal(signal.SIGKILL)
        rest, _ = process.communicate()
    for line in rest.splitlines(keepends=True):
        if line.endswith("\n"):
            number, beat_at = line.split()
    with speaking(tmp_path) as member:
        assert member.writer.stamper.incarnation == 2
        found = records(tmp_path)
    assert verify(tmp_path).is_intact
    # Each heartbeat emitted a command, so it was written before it was acknowledged.
    assert replay_state(first_incarnation(found)).beat_at >= float(beat_at)
    orders = [r for r in found if r.fields.get("type") == "acquire_leader"]
    assert len(orders) >= int(number) // 7


def test_routine_timer_records_are_held_and_readable_on_request(
    tmp_path: Path,
) -> None:
    with speaking(tmp_path) as member:
        for number in range(3):
            kept = member.dispatch(member.emit(TimerFired(name="x", due_at=number))[1])
            assert kept is Durability.WRITTEN
        held = [r for r in records(tmp_path, with_held=True) if r.is_held]
        assert kinds(held) == ["message", "step", "message"] * 3
        assert held[0].n == member.writer.head.number + 1
