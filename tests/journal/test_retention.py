"""Sealed segments are compressed, kept within size and age limits, and can be pinned."""

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from regnal.journal.options import JournalOptions
from regnal.journal.paths import Segment, list_segments
from regnal.journal.pins import pin, unpin
from regnal.journal.retention import ExpiredRange, compress, expired_segments, remove
from regnal.journal.verification import verify
from regnal.messages.cluster import StoreUnreachable
from regnal.replay.evidence.history_builder import build_history
from tests.journal.builders import Member, records
from tests.journal.member_writer import OPTIONS, speaking
from tests.waiting import wait_for

NOW = 1_800_000_000
DAY = 86_400
KEEP_ALL = JournalOptions(keep_bytes=10**9, keep_age=10 * DAY)


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    """Four segments of 10,000 bytes each and more; the oldest four days old."""
    member = Member(tmp_path).open()
    for _ in range(3):
        member.deliver(StoreUnreachable(error="x" * 10_000, unanswered_for=1.0))
        member.ledger.rotate("asked")
    for age, segment in enumerate(reversed(list_segments(tmp_path)), 1):
        os.utime(segment.path, (NOW - age * DAY, NOW - age * DAY))
    return tmp_path


def expired(journal: Path, options: JournalOptions) -> list[ExpiredRange]:
    holes = []
    for segment, ranges in list(expired_segments(journal, options, NOW * 1_000_000)):
        remove(segment)
        holes += ranges
    return holes


def first_records(journal: Path) -> list[int]:
    return [segment.first for segment in list_segments(journal)]


def test_no_segment_is_removed_within_the_limits(journal: Path) -> None:
    assert expired(journal, KEEP_ALL) == []
    assert len(first_records(journal)) == 4


def test_oldest_segments_are_removed_above_size_limit(journal: Path) -> None:
    before = first_records(journal)
    gone = expired(journal, replace(KEEP_ALL, keep_bytes=25_000))
    assert first_records(journal) == before[1:]
    assert gone == [ExpiredRange(before[0], before[1] - 1)]
    assert verify(journal).is_intact


@pytest.mark.parametrize(
    ("lacking", "always_kept", "removed"),
    [(0, 0, 0), (1, 0, 1), (10**8, 25_000, 1), (10**8, 10**6, 0)],
)
def test_oldest_segments_give_way_on_a_nearly_full_volume(
    journal, monkeypatch, lacking, always_kept, removed
):
    volume = SimpleNamespace(total=10**9, free=10**8 - lacking)
    monkeypatch.setattr("shutil.disk_usage", lambda _: volume)
    monkeypatch.setattr("regnal.journal.retention.ALWAYS_KEPT", always_kept)
    before = first_records(journal)
    expired(journal, KEEP_ALL)
    assert first_records(journal) == before[removed:]


def test_old_segments_are_removed_except_the_newest(journal: Path) -> None:
    before = first_records(journal)
    expired(journal, replace(KEEP_ALL, keep_age=2.5 * DAY))
    assert first_records(journal) == before[2:]
    expired(journal, replace(KEEP_ALL, keep_age=0, keep_bytes=0))
    assert first_records(journal) == before[3:]


def test_a_pinned_segment_stays_until_it_is_unpinned_or_very_old(journal: Path) -> None:
    oldest = list_segments(journal)[0]
    strict = replace(KEEP_ALL, keep_age=0)
    pin(oldest, "reign-7")
    expired(journal, strict)
    assert first_records(journal) == [oldest.first, first_records(journal)[-1]]
    expired(journal, replace(strict, keep_pinned_age=3.5 * DAY))
    assert oldest.first not in first_records(journal)
    assert not oldest.pin.exists()


def test_pinned_segments_have_a_size_limit_of_their_own(journal: Path) -> None:
    before = list_segments(journal)
    limit = sum(one.path.stat().st_size for one in before[:2])
    for segment in before[:2]:
        pin(segment, "reign-7")
    assert expired(journal, replace(KEEP_ALL, keep_bytes=limit)) == []
    expired(journal, replace(KEEP_ALL, keep_bytes=limit - 1))
    assert list_segments(journal) == before[1:]


def test_last_segment_of_the_previous_run_outlasts_the_start(journal: Path) -> None:
    """The daemon recalls its open incidents from it, however long it was down."""
    last = list_segments(journal)[-1]
    Member(journal).open()
    expired(journal, replace(KEEP_ALL, keep_age=0, keep_bytes=0))
    assert list_segments(journal)[:-1] == (last,)


@pytest.mark.invented_steps
def test_gaps_between_incidents_outlast_the_records_of_their_removal(
    tmp_path: Path,
) -> None:
    options = replace(OPTIONS, segment_bytes=5_000, keep_age=0)
    with speaking(tmp_path, options) as member:
        for name in ("reign-7", "reign-8", "reign-9"):
            pin(list_segments(tmp_path)[-1], name)
            for _ in range(4):
                fill_segment(member, tmp_path)
    verdict = verify(tmp_path)
    assert verdict.is_intact, verdict.damages
    assert len({one.first for one in verdict.expired}) == 3
    assert build_history(tmp_path).problems == []


def fill_segment(member: Any, journal: Path) -> None:
    """Write until a segment is sealed, and wait until only pinned ones precede the newest."""
    newest = list_segments(journal)[-1]
    while list_segments(journal)[-1].first == newest.first:
        member.emit(StoreUnreachable(error="x" * 1000, unanswered_for=1.0))
        member.order("read", durable=False)
        member.writer.sync()
    wait_for("removal", lambda: all(s.is_pinned for s in list_segments(journal)[:-1]))


def test_unreadable_pin_prevents_removal(journal: Path) -> None:
    first = list_segments(journal)[0]
    first.pin.symlink_to(first.pin)
    with pytest.raises(OSError, match="symbolic links"):
        expired(journal, replace(OPTIONS, keep_bytes=0))


def test_unpinned_segment_can_be_removed(journal: Path) -> None:
    oldest = list_segments(journal)[0]
    pin(oldest, "reign-7")
    unpin(oldest, "reign-7")
    expired(journal, replace(KEEP_ALL, keep_age=0))
    assert oldest.first not in first_records(journal)


def test_compression_keeps_every_byte_and_the_age(journal: Path) -> None:
    before = records(journal)
    oldest = list_segments(journal)[0]
    modified = oldest.path.stat().st_mtime
    packed = compress(oldest.path)
    assert records(journal) == before
    assert list_segments(journal)[0] == Segment(oldest.first, packed)
    assert packed.stat().st_mtime == modified
    assert packed.stat().st_size < 2_000


@pytest.mark.invented_steps
def test_writer_compresses_segments_and_records_their_removal(tmp_path: Path) -> None:
    options = replace(OPTIONS, segment_bytes=20_000, keep_bytes=50_000)
    with speaking(tmp_path, options) as member:
        for number in range(1000):
            member.emit(StoreUnreachable(error=f"{number}" * 100, unanswered_for=1.0))
            member.order("read", durable=False)
        wait_for("a segment to be removed", lambda: verify(tmp_path).expired)
    with speaking(tmp_path, options):
        wait_for(
            "everything that is sealed to be compressed",
            lambda: all(s.is_compressed for s in list_segments(tmp_path)[:-1]),
        )
    verdict = verify(tmp_path)
    assert verdict.is_intact
    assert verdict.first > 1
    assert sum(s.path.stat().st_size for s in list_segments(tmp_path)) < 100_000


@pytest.mark.slow
@pytest.mark.invented_steps
def test_a_hole_that_retention_made_around_a_pin_is_no_damage(tmp_path: Path) -> None:
    options = replace(OPTIONS, segment_bytes=5_000, keep_bytes=10_000)
    with speaking(tmp_path, options) as member:
        pin(list_segments(tmp_path)[0], "reign-7")
        for number in range(1000):
            member.emit(StoreUnreachable(error=f"{number}" * 100, unanswered_for=1.0))
            member.order("read", durable=False)
        wait_for("a segment to be removed", lambda: verify(tmp_path).expired)
    verdict = verify(tmp_path)
    assert verdict.first == 1
    assert verdict.expired
    assert verdict.is_intact, verdict.damages


def test_outdated_copy_of_a_compressed_segment_is_ignored(journal: Path) -> None:
    plain = list_segments(journal)[0].path
    beginning = plain.read_bytes()[:1000]
    compressed = compress(plain)
    plain.write_bytes(beginning)
    assert list_segments(journal)[0].path == compressed
    assert verify(journal).is_intact
