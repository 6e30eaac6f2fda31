"""Segments are pinned for incidents, in a many-to-many relation."""

import json
import os
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from regnal.journal import pins as pins_module
from regnal.journal.paths import Segment, list_segments
from regnal.journal.pins import Pins, pin, unpin
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.cluster import StoreUnreachable
from tests.journal.builders import Member
from tests.journal.member_writer import OPTIONS, speaking
from tests.waiting import wait_for


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    member = Member(tmp_path).open()
    for _ in range(3):
        member.deliver(StoreUnreachable(error="x", unanswered_for=1.0))
        member.time.seconds += 60
        member.ledger.rotate("asked")
    return tmp_path


def pinned(journal: Path) -> list[list[str]]:
    """Return, for each segment in order, the incidents for which it is pinned."""
    return [
        json.loads(s.pin.read_text()).get("incidents", []) if s.pin.exists() else []
        for s in list_segments(journal)
    ]


def start_time(segment: Segment) -> str:
    """Return the time of the segment's first record."""
    for item in scan(segment.path.parent):
        if isinstance(item, JournalRecord) and item.n == segment.first:
            return item.wall
    raise AssertionError(segment)


def test_all_segments_since_incident_start_are_pinned(journal: Path) -> None:
    started = start_time(list_segments(journal)[1])
    Pins(journal).cover("reign-7", started[:-2] + "9Z")  # some microseconds later
    assert pinned(journal) == [[], ["reign-7"], ["reign-7"], ["reign-7"]]


def test_a_segment_is_kept_for_each_of_its_incidents(journal: Path) -> None:
    pins = Pins(journal)
    pins.cover("reign-7", "")
    pins.cover("stall-1", start_time(list_segments(journal)[3]))
    assert pinned(journal)[3] == ["reign-7", "stall-1"]
    pins.release("reign-7")
    assert pinned(journal)[0] == []
    assert pinned(journal)[3] == ["stall-1"]
    pins.release("stall-1")
    assert not any(segment.pin.exists() for segment in list_segments(journal))


def test_later_segments_are_pinned_while_incident_is_open(journal: Path) -> None:
    pins = Pins(journal)
    pins.cover("reign-7", "")
    list_segments(journal)[3].pin.unlink()
    pins.pin_new_segments()
    assert pinned(journal)[3] == ["reign-7"]
    pins.release("reign-7")
    pins.pin_new_segments()
    assert pinned(journal) == [[]] * 4


def test_segments_after_the_end_of_an_incident_are_not_pinned(journal: Path) -> None:
    pins = Pins(journal)
    pins.cover("reign-7", "")  # An earlier release left its pins like this.
    pins.cover("reign-7", "", start_time(list_segments(journal)[2]))
    pins.pin_new_segments()
    assert pinned(journal) == [["reign-7"], ["reign-7"], [], []]


def test_the_work_does_not_grow_with_the_open_incidents(journal, monkeypatch):
    pins, names = Pins(journal), [f"reign-{number}" for number in range(5)]
    for name in names:
        pins.cover(name, "")
    read = Mock(wraps=pins_module._read_pin)
    monkeypatch.setattr(pins_module, "_read_pin", read)
    pins.cover("stall-1", "")
    list_segments(journal)[3].pin.unlink()
    pins.pin_new_segments()
    assert read.call_count == 2 * 4
    assert pinned(journal) == [[*names, "stall-1"]] * 4


def test_releasing_unknown_pin_is_harmless(journal: Path) -> None:
    Pins(journal).release("reign-7")
    unpin(list_segments(journal)[0], "reign-7")
    assert pinned(journal) == [[]] * 4


def test_pins_of_previous_daemon_can_be_released(journal: Path) -> None:
    Pins(journal).cover("reign-7", "")
    Pins(journal).release("reign-7")
    assert not any(segment.pin.exists() for segment in list_segments(journal))


@pytest.mark.parametrize(
    "content",
    ['{"reason": "failover of pg1"}', "[1]", "{", '{"incidents": 7}', "\udcff"],
)
def test_foreign_pin_file_is_preserved(journal: Path, content: Any) -> None:
    """The pin file is from an older release, written by hand, or damaged."""
    first = list_segments(journal)[0]
    first.pin.write_bytes(os.fsencode(content))
    pin(first, "reign-7")
    assert json.loads(first.pin.read_text())["incidents"] == ["reign-7"]
    unpin(first, "reign-7")
    assert first.pin.exists() or content == '{"incidents": 7}'


@pytest.mark.invented_steps
def test_a_writer_pins_what_it_writes_while_an_incident_is_open(tmp_path: Path) -> None:
    options = replace(OPTIONS, segment_bytes=5_000, keep_age=0)
    with speaking(tmp_path, options) as member:
        member.writer.pins.cover("reign-7", "")
        for number in range(300):
            member.emit(StoreUnreachable(error=f"{number}" * 100, unanswered_for=1.0))
            member.order("read", durable=False)
        wait_for(
            "segments to be compressed",
            lambda: all(s.is_compressed for s in list_segments(tmp_path)[:-2]),
        )
        assert list_segments(tmp_path)[0].first == 1
        assert len(list_segments(tmp_path)) > 5
        member.writer.pins.release("reign-7")
        for number in range(100):
            member.emit(StoreUnreachable(error=f"{number}" * 100, unanswered_for=1.0))
            member.order("read", durable=False)
        wait_for(
            "the oldest to be removed", lambda: list_segments(tmp_path)[0].first > 1
        )
