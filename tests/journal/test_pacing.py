"""Tests for the pauses of threads that compute for clients."""

import itertools
from functools import partial
from pathlib import Path

import pytest

from regnal.bridges.http.event_stream import parse_event_query
from regnal.journal import http_source, pacing
from regnal.journal.hlc import wall_clock
from regnal.journal.pacing import MAXIMUM_PAUSE, SLICE, paced
from regnal.runtime import event_frames

JOURNAL = Path(__file__).parents[1] / "journals" / "0.1.0-demo" / "pg2"


@pytest.mark.parametrize(
    ("worked", "expected"),
    [(SLICE / 2, []), (SLICE, [2 * SLICE]), (10.0, [MAXIMUM_PAUSE])],
)
def test_thread_pauses_once_for_its_work(worked: float, expected: list[float]) -> None:
    cpu_times = itertools.chain([0.0], itertools.repeat(worked))
    pauses: list[float] = []
    assert list(paced("ab", cpu_times.__next__, pauses.append)) == ["a", "b"]
    assert pauses == expected


def test_long_search_for_events_pauses_and_sends_heartbeats(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pauses: list[float] = []
    monkeypatch.setattr(pacing, "SLICE", 0.0)
    monkeypatch.setattr(event_frames, "HEARTBEAT", 0.0)
    monkeypatch.setattr(event_frames, "paced", partial(paced, sleep=pauses.append))
    source = event_frames.ServedEvents(JOURNAL, ("demo", "pg2"), lambda *_: True)
    frames = list(source.events(parse_event_query("follow=false&member=other", ""), 0))
    assert set(frames) == {None}
    assert len(pauses) == len(frames) > 10


def test_reading_the_journal_for_a_client_pauses(monkeypatch):
    pauses = []
    monkeypatch.setattr(pacing, "SLICE", 0.0)
    monkeypatch.setattr(http_source, "paced", partial(paced, sleep=pauses.append))
    source = http_source.ServedJournal(JOURNAL, lambda *_: True, wall_clock, "test")
    lines = list(source.lines(None, None, follow=False))
    assert len(pauses) == len(lines) > 10
