"""An undeclared logical slot is kept, and one that was removed is not (SLOT-11)."""

from typing import Any

import pytest

from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.actors.slot_manager.state import SlotManager
from regnal.messages.base import Message
from regnal.messages.cluster import LeaderStatus
from regnal.messages.host import DiskSpace
from regnal.messages.lease import LeaderReleased
from regnal.messages.postgres import ControlData, DropSlot, SlotChanged, SlotView
from regnal.messages.settings import PROTOCOL, SlotMatcher
from tests.actors.builders import (
    SYSTEM,
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    phase,
    primary,
    slot,
    standby,
    start_actor,
)
from tests.actors.slot_manager.scenarios import (
    CDC,
    dropped,
    leader,
    next_cycle,
    published,
    replica,
)

MB, GB = 1 << 20, 1 << 30
END = 100 * GB
PG16 = {"server_version": 160004}
WITH, WITHOUT = '{"slots": {"cdc": {}}}', "{}"


def cdc(lsn: int = 1000, name: str = "cdc", **fields: Any) -> SlotView:
    definition = {"type": "logical", "database": "app", "plugin": "pgoutput"}
    return slot(name, lsn, confirmed_flush_lsn=lsn, **definition, **fields)


def stored(
    config: str, status: LeaderStatus | None = None, **settings: Any
) -> tuple[Message, ...]:
    """Return the messages by which pg1 sees and applies a configuration."""
    applied = configured(
        slots=(CDC,) if config == WITH else (), protocol=PROTOCOL, **settings
    )
    return (
        cluster_observed("pg1", config=config, status=status),
        applied.model_copy(update={"dynamic": config}),
    )


def leading(*messages: Message, held: SlotView) -> ActorHarness[SlotManager]:
    return start_actor(
        SLOT_MANAGER, *messages, phase("primary"), acquired(), primary(slots=(held,))
    )


def risks(harness: ActorHarness[SlotManager]) -> list[str]:
    return [one.reason.code for one in harness.state.judged if one.reason]


def reasons(harness: ActorHarness[SlotManager]) -> list[str | None]:
    drops = [one for one in harness.all_emitted if isinstance(one, DropSlot)]
    return [one.reason.code if one.reason else None for one in drops]


@pytest.mark.parametrize(
    ("name", "risk"),
    [
        ("cdc", "SLOT_NOT_PERMANENT"),
        ("pg_16394_sync_16385_7727580522204766375", "SLOT_COPIES_TABLE"),
    ],
)
def test_inactive_slot_stays_on_the_primary_and_is_reported(
    name: str, risk: str
) -> None:
    harness = leader("pg2", held=(cdc(name=name), slot("physical")))
    assert dropped(harness) == ["physical"]
    assert risks(harness) == [risk]
    assert name not in {one.name for one in published(harness).slots}


def test_invalidated_slot_is_dropped_with_a_warning() -> None:
    (drop,) = leader(held=(cdc(wal_status="lost"),)).of(DropSlot)
    (line,) = drop.log_lines()
    assert line.level == "warning"
    assert "cdc" in line.text
    assert "invalidated" in line.text


def with_disk(
    *held: SlotView, free: int, size: int, unarchived: str = "", **settings: Any
) -> ActorHarness[SlotManager]:
    disk = DiskSpace(path="/wal", free=free, size=size, free_files=None)
    return leader("pg2", **settings).receive(
        primary(slots=held, write_lsn=END, wal_disk=disk, unarchived=unarchived)
    )


@pytest.mark.parametrize(
    ("retained", "free", "size", "is_dropped"),
    [
        (50 * GB, 4 * GB, 100 * GB, True),
        (50 * GB, 6 * GB, 100 * GB, False),
        (3 * GB, 4 * GB, 100 * GB, False),
        (90 * GB, 11 * GB, 1000 * GB, False),
        (5 * GB, 900 * MB, 10 * GB, True),
        (300 * MB, 100 * MB, 512 * MB, True),
        (300 * MB, 200 * MB, 512 * MB, False),
        (100 * MB, 0, 10 * GB, False),
    ],
)
def test_slot_is_dropped_only_if_its_wal_is_about_to_fill_the_disk(
    retained: int, free: int, size: int, is_dropped: bool
) -> None:
    harness = with_disk(cdc(END - retained), free=free, size=size)
    assert reasons(harness) == ["SLOT_FILLS_DISK"] * is_dropped
    assert all(drop.then_checkpoint for drop in harness.of(DropSlot))


FULL: dict[str, Any] = {"free": GB, "size": 100 * GB}


def test_slot_stays_if_its_wal_would_be_retained_anyway() -> None:
    old = cdc(40 * GB)
    assert dropped(with_disk(old, slot("pg2", 40 * GB), **FULL)) == []
    assert dropped(with_disk(old, unarchived="000000010000000A00000001", **FULL)) == []
    recent = "0000000100000018000000F0"
    assert dropped(with_disk(old, unarchived=recent, **FULL)) == ["cdc"]


def test_only_the_slots_that_fill_the_disk_are_dropped() -> None:
    held = (cdc(GB, "a"), cdc(GB, "b"), cdc(END - MB, "c"))
    assert dropped(with_disk(*held, **FULL)) == ["a", "b"]


@pytest.mark.parametrize(
    "settings",
    [
        {"paused": True},
        {"use_slots": False},
        {"ignore_slots": (SlotMatcher(type="logical"),)},
    ],
)
def test_protected_slots_stay_even_if_they_are_harmful(
    settings: dict[str, Any],
) -> None:
    held = (cdc(GB), cdc(END, "lost", wal_status="lost"))
    assert dropped(with_disk(*held, **FULL)) == ["cdc", "lost"]
    assert dropped(with_disk(*held, **FULL, **settings)) == []


def test_slot_that_is_removed_from_the_configuration_is_dropped() -> None:
    harness = leading(*stored(WITH), held=cdc())
    assert reasons(harness.receive(*stored(WITHOUT))) == [None]


def test_removal_is_remembered_across_a_restart_while_the_consumer_is_connected() -> (
    None
):
    harness = leading(*stored(WITH), held=cdc(active=True))
    harness = harness.receive(*stored(WITHOUT, published(harness)))
    harness = next_cycle(harness, primary(slots=(cdc(2000, active=True),)))
    assert risks(harness) == ["SLOT_REMOVED"]
    assert reasons(leading(*stored(WITHOUT, published(harness)), held=cdc())) == [None]


def test_status_key_that_patroni_wrote_declares_nothing() -> None:
    status = published(leading(*stored(WITH), held=cdc()))
    assert dropped(leading(*stored(WITHOUT, status), held=cdc())) == ["cdc"]
    foreign = status.model_copy(update={"roster": ()})
    assert dropped(leading(*stored(WITHOUT, foreign), held=cdc())) == []


def test_consumer_may_reuse_the_name_of_a_removed_slot() -> None:
    harness = leading(*stored(WITH), held=cdc()).receive(*stored(WITHOUT))
    harness = harness.receive(SlotChanged(name="cdc", change="dropped"))
    assert "cdc" not in {one.name for one in published(harness).slots}
    assert next_cycle(harness, primary(slots=(cdc(),))).of(DropSlot) == ()


def test_slot_that_was_moved_to_ignore_slots_is_no_longer_declared() -> None:
    ignored = stored(WITHOUT, ignore_slots=(SlotMatcher(name="cdc"),))
    harness = leading(*stored(WITH), held=cdc())
    harness = harness.receive(*ignored, primary(slots=(cdc(),)), *stored(WITHOUT))
    assert dropped(harness) == []


def test_lost_configuration_is_no_removal() -> None:
    harness = leading(*stored(WITH), held=cdc())
    status = published(harness)
    harness = harness.receive(
        cluster_observed("pg1", config=None, status=status), *stored(WITHOUT, status)
    )
    assert dropped(harness) == []


def test_dcs_that_was_restored_to_before_the_declaration_is_no_removal() -> None:
    earlier = published(leading(*stored(WITHOUT), held=cdc()))
    harness = leading(*stored(WITH), held=cdc())
    harness = harness.receive(*stored(WITH, published(harness)))
    assert dropped(harness.receive(*stored(WITHOUT, earlier))) == []


@pytest.mark.parametrize("server", [{}, PG16])
def test_former_primary_drops_the_slot_once_another_member_leads(
    server: dict[str, Any],
) -> None:
    harness = leader("pg2", held=(cdc(),)).receive(
        LeaderReleased(member="pg1"),
        cluster_observed("pg1", "pg2", leader=None),
        phase("standby"),
        standby(slots=(cdc(),), **server),
    )
    assert dropped(harness) == []
    harness = harness.receive(cluster_observed("pg1", "pg2", leader="pg2"))
    assert reasons(harness) == ["SLOT_LEFT_ON_STANDBY"]


@pytest.mark.parametrize(
    ("state", "expected"), [("shut down", ["cdc"]), ("shut down in recovery", [])]
)
def test_new_daemon_tells_a_former_primary_by_its_control_file(
    state: str, expected: list[str]
) -> None:
    control = ControlData(
        system_identifier=SYSTEM,
        state=state,
        timeline=1,
        checkpoint_lsn=1000,
        redo_lsn=1000,
        wal_log_hints=True,
        checksums=True,
    )
    harness = replica().receive(
        standby(process="absent", control=control), standby(slots=(cdc(),), **PG16)
    )
    assert dropped(harness) == expected


def test_standby_keeps_a_slot_from_which_a_consumer_can_read() -> None:
    assert dropped(replica(held=(cdc(),), server=PG16)) == []
    assert dropped(replica(held=(cdc(wal_status="lost"),), server=PG16)) == ["cdc"]
    assert dropped(replica(held=(cdc(),))) == ["cdc"]


def test_standby_drops_its_copy_of_a_slot_that_was_removed_while_it_was_down() -> None:
    harness = start_actor(
        SLOT_MANAGER,
        configured("pg2", slots=(CDC,)),
        cluster_observed("pg1", "pg2"),
        configured("pg2"),
        phase("standby"),
        standby(slots=(cdc(),), **PG16),
        name="pg2",
    )
    assert dropped(harness) == ["cdc"]
