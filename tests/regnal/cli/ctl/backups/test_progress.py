"""Long steps of a restore show their progress with an estimate."""

import sys
from pathlib import Path

import pytest

from regnal.bridges.postgres.restore.progress import last_wal_arrival
from regnal.bridges.postgres.restore.replay_progress import last_restored_lsn
from regnal.cli.ctl.backups import progress
from regnal.cli.ctl.backups.progress import describe_progress, showing_progress
from regnal.cli.terminal import CLEAR_LINE
from tests.waiting import wait_for

MB = 1 << 20


def test_failed_fetch_is_no_arrival_of_wal(tmp_path: Path) -> None:
    """Barman's restore command creates RECOVERYXLOG even if it has no such segment."""
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal" / "RECOVERYXLOG").touch()
    assert last_wal_arrival(tmp_path) == 0
    (tmp_path / "pg_wal" / "RECOVERYXLOG").rename(tmp_path / "pg_wal" / f"{1:024X}")
    assert last_wal_arrival(tmp_path) > 0


@pytest.mark.parametrize(
    ("done", "total", "rate", "expected"),
    [
        (100, 400, 10, "100 of 400 MB, about 30 s left"),
        (100, 4000, 10, "100 of 4000 MB, about 6 min left"),
        (100, 400, 0, "100 of 400 MB"),
        (100, 0, 10, "100 MB"),
    ],
)
def test_estimate_needs_a_total_and_a_rate(
    done: int, total: int, rate: int, expected: str
) -> None:
    assert describe_progress(done * MB, total * MB, rate * MB) == expected


@pytest.mark.parametrize("is_terminal", [False, True])
def test_only_a_terminal_gets_a_bar(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    is_terminal: bool,
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setattr(
        progress, "BAR_INTERVAL" if is_terminal else "LINE_INTERVAL", 0.01
    )
    calls: list[None] = []

    def measure() -> int:
        calls.append(None)
        return MB

    with showing_progress(measure, 2 * MB):
        wait_for("a measurement", lambda: len(calls) > 1)
    output = capsys.readouterr().out
    assert "1 of 2 MB" in output
    assert (CLEAR_LINE in output) == ("[##########          ]" in output) == is_terminal


def test_replay_position_is_the_last_fetched_segment(tmp_path: Path) -> None:
    names = ("0000000100000002000000FE", "0000000100000002000000FF", "00000002.history")
    lines = (f'LOG:  restored log file "{name}" from archive\n' for name in names)
    (tmp_path / "log").write_text("".join(lines))
    assert last_restored_lsn(tmp_path / "log", 16 * MB) == 0x2FF000000
