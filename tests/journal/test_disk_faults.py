"""The journal never blocks safety: real disks, full and frozen."""

import os
import time
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.journal.durability import Durability
from regnal.journal.segment_file import PREALLOCATED_BYTES
from regnal.journal.stop_marker import is_marked_stopped
from regnal.journal.verification import verify
from regnal.journal.writer import MIN_FREE_BYTES
from regnal.messages.cluster import StoreUnreachable
from tests.journal.builders import kinds, records, replay_state
from tests.journal.disks import fill, freezable_disk, small_disk
from tests.journal.member_writer import OPTIONS, SHORT_TIMEOUT, WritingMember, speaking
from tests.waiting import TIMEOUT, wait_for

LONG = StoreUnreachable(error="x" * 500, unanswered_for=1.0)


def timed_durable_step(member: WritingMember) -> tuple[Durability, float]:
    started = time.monotonic()
    kept = member.order("acquire", durable=True)
    return kept, time.monotonic() - started


def all_messages_are_written(member: WritingMember, directory: Path) -> bool:
    found = {r.fields["id"] for r in records(directory) if r.kind == "message"}
    return set(member.said) <= found


def lost_in(directory: Path) -> int:
    return sum(
        r.fields["lost"] for r in records(directory, is_live=True) if r.kind == "gap"
    )


def test_full_disk_does_not_block_and_buffered_records_are_kept(
    tmp_path: Path,
) -> None:
    options = replace(OPTIONS, patience=TIMEOUT)
    with small_disk(tmp_path / "disk") as disk:
        directory = disk / "journal"
        with speaking(directory, options) as member:
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            ballast = fill(disk)
            for _ in range(200):
                member.dispatch(member.emit(LONG)[1])
            kept, took = timed_durable_step(member)
            assert kept is Durability.QUEUED
            assert took < options.patience / 2
            assert "No space left" in (member.writer.disk_error or "")
            ballast.unlink()
            wait_for("the disk to be used", lambda: member.writer.disk_error is None)
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            assert all_messages_are_written(member, directory)
        found = records(directory)
        assert "gap" not in kinds(found)
        assert replay_state(found) == member.memory
        assert verify(directory).is_intact


def test_failure_lasts_while_the_volume_is_nearly_full(tmp_path):
    options = replace(OPTIONS, patience=TIMEOUT)
    with (
        small_disk(tmp_path / "disk") as disk,
        speaking(disk / "journal", options) as member,
    ):
        writer, ballast = member.writer, fill(disk)
        while writer.disk_error is None:
            member.dispatch(member.emit(LONG)[1])
            timed_durable_step(member)
        os.truncate(ballast, ballast.stat().st_size - MIN_FREE_BYTES // 2)
        wait_for("a successful write", lambda: writer.disk_error is None)
        assert "No space left" in writer.failure
        ballast.unlink()
        wait_for("the recovery", lambda: writer.failure is None)


def test_stopped_journal_is_marked_and_reported_until_writing_resumes(tmp_path):
    with small_disk(tmp_path / "disk") as disk, speaking(disk / "journal") as member:
        writer, failures = member.writer, []
        writer.on_failure_change(lambda: failures.append(writer.failure))
        ballast = fill(disk)
        for _ in range(200):
            member.dispatch(member.emit(LONG)[1])
        wait_for("the stop", lambda: writer.is_stopped() and failures)
        assert is_marked_stopped(disk / "journal")
        assert "No space left" in failures[0]
        ballast.unlink()
        wait_for("the recovery", lambda: failures[-1] is None and not writer.failure)
        wait_for(
            "the marker's removal", lambda: not is_marked_stopped(disk / "journal")
        )


def test_next_daemon_records_that_its_predecessor_lost_records(tmp_path):
    with small_disk(tmp_path / "disk") as disk:
        directory = disk / "journal"
        with speaking(directory) as member:
            ballast = fill(disk)
            for _ in range(200):
                member.dispatch(member.emit(LONG)[1])
        ballast.unlink()
        for _ in range(2):
            with speaking(directory):
                pass
        starts = [one.fields for one in records(directory) if one.kind == "start"]
        assert ["follows_gap" in one for one in starts] == [False, True, False]


def test_reserved_space_allows_final_records_on_full_disk(tmp_path: Path) -> None:
    """KNOW-11: another process, such as PostgreSQL, fills the disk."""
    with small_disk(tmp_path / "disk", 4 * PREALLOCATED_BYTES) as disk:
        directory = disk / "journal"
        with speaking(directory, OPTIONS) as member:
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            fill(disk)
            member.dispatch(member.emit(LONG)[1])
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            assert all_messages_are_written(member, directory)
        assert verify(directory).is_intact


def test_buffer_overflow_writes_gap_and_snapshot(
    tmp_path: Path,
) -> None:
    options = replace(OPTIONS, buffer_bytes=50_000)
    with small_disk(tmp_path / "disk") as disk:
        directory = disk / "journal"
        with speaking(directory, options) as member:
            ballast = fill(disk)
            lost = 0
            for _ in range(300):
                kept, received = member.emit(LONG)
                lost += kept is Durability.LOST
                lost += member.dispatch(received) is Durability.LOST
            assert lost > 0
            for _ in range(20):  # These might still fit.
                kept, received = member.emit(LONG.model_copy(update={"error": ""}))
                assert kept is Durability.LOST
                lost += 1 + (member.dispatch(received) is Durability.LOST)
            ballast.unlink()
            wait_for("the gap to be noted", lambda: lost_in(directory) == lost)
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            assert all_messages_are_written(member, directory)
        found = records(directory)
        (gap,) = (r for r in found if r.kind == "gap")
        assert gap.fields["first"] <= gap.fields["last"]
        after = found[found.index(gap) :]
        assert kinds(after)[:4] == ["gap", "seal", "start", "snapshot"]
        verdict = verify(directory)
        assert verdict.is_intact
        assert verdict.lost == lost


def test_a_daemon_starts_on_a_full_disk_and_writes_as_soon_as_it_can(
    tmp_path: Path,
) -> None:
    with small_disk(tmp_path / "disk") as disk:
        directory = disk / "journal"
        with speaking(directory) as member:
            member.order("acquire", durable=True)
        ballast = fill(disk)
        with speaking(directory) as member:
            assert member.writer.disk_error is not None
            assert timed_durable_step(member)[0] is Durability.QUEUED
            ballast.unlink()
            wait_for("the disk to be used", lambda: member.writer.disk_error is None)
            assert timed_durable_step(member)[0] is Durability.ON_DISK
        found = records(directory)
        starts = [r for r in found if r.kind == "start"]
        assert len({r.fields["incarnation"] for r in starts}) == 2
        second = found[found.index(starts[1]) :]
        assert replay_state(second) == member.memory
        ids = {r.fields["id"] for r in second if r.kind == "message"}
        assert ids == set(member.said)
        assert verify(directory).is_intact


def test_frozen_disk_blocks_only_once_and_briefly(
    tmp_path: Path,
) -> None:
    with freezable_disk(tmp_path / "disk") as disk:
        directory = disk.mount_point / "journal"
        with speaking(directory, SHORT_TIMEOUT) as member:
            assert timed_durable_step(member)[0] is Durability.ON_DISK
            disk.freeze()
            try:
                assert timed_durable_step(member)[0] is Durability.QUEUED
                started = time.monotonic()
                for _ in range(20):
                    assert timed_durable_step(member)[0] is Durability.QUEUED
                assert time.monotonic() - started < 20 * SHORT_TIMEOUT.patience / 2
            finally:
                disk.thaw()
            wait_for(
                "the disk to be waited for again",
                lambda: timed_durable_step(member)[0] is Durability.ON_DISK,
            )
            assert all_messages_are_written(member, directory)
        assert replay_state(records(directory)) == member.memory
        assert verify(directory).is_intact


def test_disk_hang_and_recovery_are_logged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("regnal.journal.writer.STUCK_THRESHOLD", 1.0)
    caplog.set_level("INFO", "regnal.journal.writer")
    with (
        freezable_disk(tmp_path / "disk") as disk,
        speaking(disk.mount_point / "journal", SHORT_TIMEOUT) as member,
    ):

        def is_logged(text: str) -> bool:
            timed_durable_step(member)
            return text in caplog.text

        disk.freeze()
        try:
            wait_for("the hang to be logged", lambda: is_logged("has not responded"))
            timed_durable_step(member)  # must not be logged again
        finally:
            disk.thaw()
        wait_for("the recovery to be logged", lambda: is_logged("responds again"))
    logged = [record.getMessage() for record in caplog.records]
    assert all("has not responded" in line for line in logged[::2])
    assert all("responds again" in line for line in logged[1::2])
