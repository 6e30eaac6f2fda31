"""Tests for the hourly backup check, with a shell command as the tool (BACK-05)."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from regnal.bridges.backups.bridge import BackupsBridge, MonitoredBackups
from regnal.bridges.backups.custom import CustomRepository, CustomTool
from regnal.bridges.backups.interface import Backup
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Message
from tests.waiting import wait_for


def watch_settings(command: str) -> MonitoredBackups:
    return MonitoredBackups(CustomRepository({"list": command}), max_age=0)


class RecordingEmitter:
    """An emitter that records the messages of the bridge."""

    def __init__(self) -> None:
        self.messages: list[Message] = []

    def emit(self, message: Message, cause: object = None) -> None:
        self.messages.append(message)

    def next(self) -> Message:
        wait_for("a message", lambda: self.messages)
        return self.messages.pop(0)


@pytest.mark.parametrize(
    ("command", "newest", "error"),
    [
        ("echo a 2026-12-24T02:13:00+01:00", "2026-12-24T01:13:00+00:00", None),
        (":", None, None),
        ("echo no disk >&2; exit 3", None, "`echo ***` exited with status 3: no disk"),
        ("echo a yesterday", None, "an end time"),
    ],
)
def test_tool_result_is_reported(
    command: str, newest: str | None, error: str | None
) -> None:
    emitter = RecordingEmitter()
    bridge = BackupsBridge(watch_settings(command), emitter, first_check_delay=0)
    bridge.start()
    observed = emitter.next()
    bridge.stop()
    assert isinstance(observed, BackupsObserved)
    assert observed.newest == newest
    assert (error or "") in (observed.error or "")
    assert (observed.error is None) is (error is None)


@pytest.mark.parametrize(("minutes", "is_reported"), [(1, False), (60, True)])
def test_own_wal_of_the_newest_backup_is_given_time_to_arrive(
    monkeypatch: pytest.MonkeyPatch, minutes: int, is_reported: bool
) -> None:
    segment = "000000010000000000000002"
    ended = datetime.now(UTC) - timedelta(minutes=minutes)
    backup = Backup("x", "full", ended, 0, first_segment=segment, last_segment=segment)
    monkeypatch.setattr(CustomTool, "backups", lambda _: (backup,))
    monkeypatch.setattr(CustomTool, "wal_since", lambda *_: ())
    emitter = RecordingEmitter()
    bridge = BackupsBridge(watch_settings(":"), emitter, first_check_delay=0)
    bridge.start()
    observed = emitter.next()
    bridge.stop()
    assert isinstance(observed, BackupsObserved)
    assert (observed.lacks_wal_after == segment) == is_reported


def test_an_internal_error_makes_the_backups_unknown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(CustomTool, "backups", lambda _: 1 / 0)
    emitter = RecordingEmitter()
    bridge = BackupsBridge(watch_settings(":"), emitter, first_check_delay=0)
    bridge.start()
    observed = emitter.next()
    bridge.stop()
    assert observed == BackupsObserved(error="internal error")


def test_stop_does_not_wait_for_a_hung_tool(tmp_path: Path) -> None:
    started = tmp_path / "began"
    emitter = RecordingEmitter()
    hanging = watch_settings(f"touch {started}; exec sleep 1000")
    bridge = BackupsBridge(hanging, emitter, first_check_delay=0)
    bridge.start()
    wait_for("the program", started.exists)
    bridge.reconfigure(None)
    bridge.stop()
    assert emitter.messages == []


def test_tool_can_be_enabled_and_disabled_at_runtime() -> None:
    emitter = RecordingEmitter()
    bridge = BackupsBridge(None, emitter, first_check_delay=0)
    bridge.start()
    bridge.reconfigure(watch_settings(":"))
    assert emitter.next() == BackupsObserved()
    bridge.reconfigure(None)
    assert emitter.next() == BackupsNotWatched()
    bridge.stop()
