"""Log messages about the guard and the watchdog."""

import logging

import pytest

from regnal.actors.step import Step
from regnal.messages.base import Message
from regnal.messages.fencing import (
    FencingJudged,
    GuardFailed,
    GuardFenced,
    GuardStarted,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogNotUsable,
)
from regnal.messages.reasons import because
from tests.actors.builders import HEARTBEAT, configured, envelope
from tests.regnal.runtime.logger_driver import LoggerDriver

REASON = because("GUARD_FAILED", error="no memory")


def log_messages(*messages: Message, mode: str = "automatic") -> None:
    driver = LoggerDriver("pg1")
    driver("configuration_files", envelope(configured(watchdog_mode=mode)), None)
    for message in messages:
        if isinstance(message, WatchdogNotUsable | FencingJudged):
            driver("watchdog", envelope(HEARTBEAT), Step(None, (message,)))
        else:
            driver("guard", envelope(message), None)


def started(locked: bool, schedule: str) -> GuardStarted:
    return GuardStarted.model_validate(
        {"pid": 7, "taken_over": False, "memory_locked": locked, "schedule": schedule}
    )


@pytest.mark.parametrize(
    ("message", "level", "words"),
    [
        (
            started(True, "realtime"),
            logging.INFO,
            "its memory is locked, it has real-time",
        ),
        (
            started(False, "preferred"),
            logging.INFO,
            "LimitMEMLOCK=32M), it runs with nice -20",
        ),
        (started(True, "normal"), logging.INFO, "LimitRTPRIO=1"),
        (
            GuardStarted(pid=7, taken_over=True, memory_locked=None, schedule=None),
            logging.INFO,
            "Reusing the running guard (pid 7)",
        ),
        (GuardFailed(error="no memory"), logging.ERROR, "no memory"),
        (
            GuardFenced(postmaster_pid=4, at=1.0, late_by=0.0, left=2),
            logging.WARNING,
            "2 processes hung in the kernel",
        ),
        (WatchdogActivated(timeout=25), logging.INFO, "25 s after the last renewal"),
        (
            FencingJudged(verdict="failed", reason=REASON),
            logging.ERROR,
            "cannot be the leader: the guard failed: no memory",
        ),
    ],
)
def test_fencing_events_are_logged_with_a_remedy(
    message: Message, level: int, words: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "regnal")
    log_messages(message)
    (record,) = caplog.records
    assert record.levelno == level
    assert words in record.getMessage()


@pytest.mark.parametrize(
    ("mode", "level"), [("automatic", logging.DEBUG), ("required", logging.WARNING)]
)
def test_watchdog_errors_are_warnings_only_if_it_is_required(
    mode: str, level: int, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "regnal")
    log_messages(
        WatchdogFailed(error="/dev/watchdog: No such file or directory"),
        WatchdogFailed(error="/dev/watchdog: No such file or directory"),
        WatchdogNotUsable(timeout=10, loop_wait=10),
        mode=mode,
    )
    assert [record.levelno for record in caplog.records] == [level, level]
    assert "No such file" in caplog.messages[0]
    assert "raise ttl" in caplog.messages[1]
