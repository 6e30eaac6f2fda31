"""Log messages about replication slots."""

import logging

import pytest

from regnal.messages.base import Message
from regnal.messages.postgres import SlotChanged, SlotRefused
from regnal.messages.reasons import because
from regnal.messages.slots import (
    InheritedSlot,
    LogicalSlotLost,
    LogicalSlotMismatched,
    LogicalSlotsInherited,
    LogicalSlotsJudged,
    LogicalSlotsNotSupported,
    SlotNameClash,
    SlotNamesClash,
    SlotReadiness,
)
from tests.actors.builders import envelope
from tests.regnal.runtime.logger_driver import LoggerDriver


@pytest.fixture(autouse=True)
def every_line(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "regnal")


def make_logger():
    driver = LoggerDriver("pg1")
    return lambda message: driver("postgres", envelope(message), None)


def drop_failed(error: str) -> SlotRefused:
    return SlotRefused(name="x", change="dropped", error=error)


def judged(**slots: str | None) -> LogicalSlotsJudged:
    return LogicalSlotsJudged(
        slots=tuple(
            SlotReadiness(name=name, reason=because(code) if code else None)
            for name, code in slots.items()
        )
    )


def test_repeated_slot_error_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    log = make_logger()
    for pid in (411, 411, 5023):
        log(drop_failed(f"it is active for process {pid}"))
    assert caplog.messages == [
        "Replication slot x could not be dropped: it is active for process 411"
    ]
    log(drop_failed("the disk is full"))
    log(SlotChanged(name="x", change="dropped"))
    log(drop_failed("the disk is full"))
    assert len(caplog.messages) == 4


def test_slot_advance_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    make_logger()(SlotChanged(name="x", change="advanced"))
    assert caplog.messages == []


def test_changes_in_failover_safety_are_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    log = make_logger()
    log(judged(cdc="SLOT_LOST", feed=None))
    log(judged(cdc=None, feed=None))
    log(judged(cdc="SLOT_NOT_KNOWN", feed="SLOT_ROWS_NOT_KEPT"))
    log(judged(cdc=None, feed=None))
    log(judged(feed=None))
    assert caplog.messages == [
        f"Logical slot cdc would not survive a failover now: {because('SLOT_LOST')}",
        "Logical slot feed is safe to use after a failover",
        "Logical slot cdc is safe to use after a failover",
    ]


@pytest.mark.parametrize(
    ("message", "level", "part"),
    [
        pytest.param(
            LogicalSlotsInherited(
                slots=(InheritedSlot(name="cdc", goes_on_at=83886408, reason=None),)
            ),
            logging.INFO,
            "cdc resumes at 0/5000148: its consumer may receive later changes a second time",
            id="P-SLOT-22: safe",
        ),
        pytest.param(
            LogicalSlotsInherited(
                slots=(
                    InheritedSlot(
                        name="cdc",
                        goes_on_at=None,
                        reason=because("SLOT_TO_BE_COPIED"),
                    ),
                )
            ),
            logging.ERROR,
            "cdc may miss changes; verify its data or resynchronize it: it has not been copied yet",
            id="P-SLOT-22: not safe",
        ),
        pytest.param(
            LogicalSlotLost(name="cdc"),
            logging.ERROR,
            "cdc lost WAL that its consumer had not read, and is recreated",
            id="P-SLOT-09",
        ),
        pytest.param(
            LogicalSlotsNotSupported(names=("cdc",), server_version=100023),
            logging.ERROR,
            "require PostgreSQL 11 or later and are not created: cdc",
            id="SLOT-09",
        ),
        pytest.param(
            LogicalSlotMismatched(name="cdc", found="a", configured="b"),
            logging.WARNING,
            "slot cdc is a, but b is configured",
            id="P-SLOT-13",
        ),
        pytest.param(
            SlotNamesClash(
                clashes=(SlotNameClash(slot="pg_2", members=("pg-2", "pg.2")),)
            ),
            logging.ERROR,
            "pg-2 and pg.2 map to the same replication slot pg_2",
            id="SLOT-02",
        ),
    ],
)
def test_slot_events_are_logged_at_the_right_level(
    message: Message, level: int, part: str, caplog: pytest.LogCaptureFixture
) -> None:
    make_logger()(message)
    (record,) = caplog.records
    assert record.levelno == level
    assert part in record.getMessage()


def test_error_that_many_slots_share_is_not_logged_for_each(caplog) -> None:
    log = make_logger()
    for _ in range(2):
        for n in range(500):
            log(SlotRefused(name=f"s{n}", change="created", error="all are in use"))
    assert len(caplog.messages) == 20

    for n in range(500):
        log(SlotChanged(name=f"s{n}", change="created"))
    caplog.clear()
    log(SlotRefused(name="s499", change="created", error="all are in use"))
    assert len(caplog.messages) == 1
