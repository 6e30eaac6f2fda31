"""The wait that all commands share."""

import math
from unittest.mock import Mock

from regnal.operations import waiting
from regnal.operations.waiting import on_change, periodically, wait_while


def test_wait_reports_each_new_obstacle_until_none_is_left() -> None:
    reported: list[str] = []
    obstacles = Mock(side_effect=["a", "a", "b", "a", None])
    report = on_change(reported.append)
    assert wait_while(obstacles, timeout=math.inf, interval=0, report=report) is None
    assert reported == ["a", "b", "a"]


def test_expired_wait_looks_once_and_announces_nothing() -> None:
    obstacles, report = Mock(return_value="a"), Mock()
    assert wait_while(obstacles, timeout=0, interval=0, report=report) == "a"
    obstacles.assert_called_once()
    report.assert_not_called()


def test_periodic_report_is_silent_during_a_short_wait(monkeypatch) -> None:
    clock = Mock(monotonic=Mock(side_effect=[0, 9, 11, 20, 22]))
    monkeypatch.setattr(waiting, "time", clock)
    reported: list[str] = []
    report = periodically(10, reported.append)
    for obstacle in "abcd":
        report(obstacle)
    assert reported == ["b", "d"]
