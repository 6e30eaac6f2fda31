"""Tests for copying logical slots to a standby and using them, on real servers."""

import os
import re
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg2.errors
import pytest

from regnal.bridges.postgres.replication.slot_copies import write_state
from regnal.bridges.postgres.server.missing_wal import WalDirectory
from regnal.messages.postgres import (
    AdvanceSlot,
    CopyLogicalSlots,
    CreateSlot,
    PostgresPromoted,
    PostgresStarted,
    PostgresStopped,
    PromotePostgres,
    SlotChanged,
    SlotRefused,
)
from regnal.messages.slots import (
    AlterSlot,
    CompareLogicalSlots,
    LogicalSlotsCompared,
    SetSynchronizedSlots,
    SynchronizedSlotsSet,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    STOP_NOW,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import BIN_DIR, sql
from tests.servers.postgres import needs_postgres

VERSION_PATTERN = re.compile(r"postgres \(PostgreSQL\) (\d+)")


def major_version() -> int:
    """Return the major version of the test servers, or 0 if none is installed."""
    program = BIN_DIR / "postgres"
    if not program.exists():
        return 0
    result = subprocess.run([program, "-V"], capture_output=True, text=True, check=True)
    found = VERSION_PATTERN.match(result.stdout)
    return int(found[1]) if found else 0


needs_17 = needs_postgres(17, "it synchronizes slots")

FEED = CreateSlot(
    name="feed", slot_type="logical", database="postgres", plugin="test_decoding"
)
MUCH_WAL = (
    "CREATE TABLE IF NOT EXISTS much (text text)",
    "SELECT pg_switch_wal()",
    "INSERT INTO much VALUES ('x')",
    "SELECT pg_switch_wal()",
    "INSERT INTO much VALUES ('x')",
    "CHECKPOINT",
)
CHANGES = "SELECT data FROM pg_logical_slot_get_changes('feed', NULL, NULL)"


@pytest.fixture
def parameters(sandbox: Path) -> dict[str, str]:
    return {
        "unix_socket_directories": str(sandbox),
        "wal_level": "logical",
        "hot_standby_feedback": "on",
        "wal_receiver_status_interval": "1",
    }


@pytest.fixture
def options(parameters: dict[str, str]) -> dict[str, Any]:
    """Options with a permanent logical slot, so that PostgreSQL is configured to keep
    it.
    """
    return {"parameters": parameters, "has_logical_slots": True}


@pytest.fixture
def leader(new_member: MemberFactory, options: dict[str, Any]) -> MemberHarness:
    """A primary with a physical slot for its standby."""
    primary = new_member.make(**options)
    primary.do(START_PRIMARY, PostgresStarted)
    primary.do(CreateSlot(name="pg2"), SlotChanged)
    sql(primary.options, "CREATE TABLE rows (name text)")
    return primary


@pytest.fixture
def new_standby(
    leader: MemberHarness, new_member: MemberFactory, options: dict[str, Any]
) -> Callable[[], MemberHarness]:
    def make() -> MemberHarness:
        standby = new_member.copy(leader, "pg2", **options)
        standby.do(start_standby(leader, slot="pg2"), PostgresStarted)
        standby.observe_until(is_streaming, "streamed")
        return standby

    return make


def compare(standby: MemberHarness, leader: MemberHarness) -> LogicalSlotsCompared:
    return standby.do(
        CompareLogicalSlots(
            names=("feed", "unknown"),
            leader_conn_url=f"postgres://127.0.0.1:{leader.options.port}/postgres",
            feedback_slot="pg2",
        ),
        LogicalSlotsCompared,
    )


def begin_insert(driven: MemberHarness, name: str) -> Any:
    """Return an open transaction that has inserted a row."""
    return driven.open_transaction(f"INSERT INTO rows VALUES ('{name}')")


@pytest.mark.slow
@pytest.mark.server
def test_leader_retains_rows_once_standby_feedback_arrives(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    standby = new_standby()
    leader.do(FEED, SlotChanged)
    found = compare(standby, leader)
    assert [(s.name, s.database, s.plugin) for s in found.slots] == [
        ("feed", "postgres", "test_decoding")
    ]
    assert found.error is None
    assert found.feedback_xmin is None
    assert found.oldest_wal is not None
    assert found.slots[0].restart_lsn is not None
    assert found.slots[0].restart_lsn >= found.oldest_wal

    assert standby.copy_slots(leader, "feed") == {"feed": SlotChanged}

    standby.wait_until(lambda: compare(standby, leader).feedback_xmin is not None)
    (local_slot,) = standby.observe().slots
    assert local_slot.catalog_xmin == compare(standby, leader).feedback_xmin


@pytest.mark.server
def test_unreachable_leader_is_reported(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    standby = new_standby()
    leader.do(STOP_NOW, PostgresStopped)
    assert compare(standby, leader).error is not None


@pytest.mark.slow
@pytest.mark.server
def test_commit_among_overlapping_transactions_reaches_the_consumer(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    """SLOT-08: transactions always overlap, so decoding needs the leader's snapshot to
    find a starting point.
    """
    standby = new_standby()
    leader.do(FEED, SlotChanged)
    first = begin_insert(leader, "first")
    sql(
        leader.options, "CHECKPOINT", CHANGES
    )  # snapshot includes the first transaction
    second = begin_insert(leader, "second")
    first.commit()
    sql(leader.options, "CHECKPOINT", CHANGES)
    sql(leader.options, "CHECKPOINT", CHANGES)

    assert standby.copy_slots(leader, "feed") == {"feed": SlotChanged}

    sql(leader.options, "INSERT INTO rows VALUES ('third')")
    standby.observe_until(is_streaming, "streamed again")
    end = leader.observe().write_lsn or 0
    standby.observe_until(lambda status: status.position >= end, "received all WAL")
    leader.do(STOP_NOW, PostgresStopped)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    changes = " ".join(row[0] for row in sql(standby.options, CHANGES))
    assert "'third'" in changes
    assert "'second'" not in changes
    second.close()
    first.close()


@pytest.mark.slow
@pytest.mark.server
def test_wal_needed_by_a_slot_is_copied_with_it(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    """SLOT-08: a new replica has no WAL from before its base backup."""
    leader.do(FEED, SlotChanged)
    sql(leader.options, "INSERT INTO rows VALUES ('early')", *MUCH_WAL)
    standby = new_standby()
    found = compare(standby, leader)
    assert found.oldest_wal is not None
    assert found.slots[0].restart_lsn is not None
    assert found.slots[0].restart_lsn < found.oldest_wal

    assert standby.copy_slots(leader, "feed") == {"feed": SlotChanged}

    sql(standby.options, "CHECKPOINT")
    wal = standby.options.data_dir / "pg_wal"
    assert not (wal / "copied.tmp").exists()
    assert (wal / "archive_status" / "000000010000000000000001.done").exists()
    leader.do(STOP_FAST, PostgresStopped)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    assert any("'early'" in row[0] for row in sql(standby.options, CHANGES))


@pytest.mark.slow
@pytest.mark.server
def test_a_slot_without_its_wal_is_dead(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    """P-SLOT-14: such a slot appears healthy, and may have been copied manually."""
    leader.do(FEED, SlotChanged)
    sql(leader.options, *MUCH_WAL)
    standby = new_standby()
    ((state,),) = sql(
        leader.options, "SELECT pg_read_binary_file('pg_replslot/feed/state')"
    )
    standby.do(STOP_FAST, PostgresStopped)
    write_state(standby.options.data_dir, "feed", bytes(state))
    standby.do(start_standby(leader, slot="pg2"), PostgresStarted)
    end = leader.observe().write_lsn or 0
    standby.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")
    assert standby.observe().slots[0].wal_status != "lost"
    advance = AdvanceSlot(name="feed", lsn=end, database="postgres")
    assert standby.do(advance, SlotRefused).is_dead


@pytest.mark.slow
@pytest.mark.server
def test_slot_copy_yields_to_a_promotion(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    """The leader may have died during the copy, and this standby may be its successor."""
    standby = new_standby()
    leader.do(FEED, SlotChanged)
    postmaster = leader.observe().postmaster_pid
    assert postmaster is not None
    os.kill(postmaster, signal.SIGSTOP)
    url = f"postgres://127.0.0.1:{leader.options.port}/postgres"
    copying = standby.send(CopyLogicalSlots(names=("feed",), leader_conn_url=url))
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    assert isinstance(standby.outcome_of(copying), SlotRefused)
    os.kill(postmaster, signal.SIGCONT)


@needs_17
@pytest.mark.server
def test_postgresql_synchronizes_failover_slots(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    """P-SLOT-15: the generated settings suffice, even if the slot was marked later."""
    standby = new_standby()
    leader.do(FEED, SlotChanged)
    leader.do(FEED.model_copy(update={"name": "second", "failover": True}), SlotChanged)
    mark = AlterSlot(name="feed", database="postgres", failover=True)
    leader.do(mark, SlotChanged)
    assert [slot.failover for slot in leader.observe().slots] == [True, False, True]

    def are_synced() -> bool:
        # Synchronization starts once consumers have read past the standby's start
        # position.
        row = "INSERT INTO rows VALUES ('next')"
        sql(leader.options, row, "SELECT pg_log_standby_snapshot()")
        sql(leader.options, CHANGES, CHANGES.replace("feed", "second"))
        slots = standby.observe().slots
        return [(s.name, s.synced) for s in slots] == [("feed", True), ("second", True)]

    standby.wait_until(are_synced)


@needs_17
@pytest.mark.server
def test_consumers_wait_for_the_standbys_that_are_named(
    leader: MemberHarness, new_standby: Callable[[], MemberHarness]
) -> None:
    standby = new_standby()
    leader.do(FEED.model_copy(update={"failover": True}), SlotChanged)
    command = SetSynchronizedSlots(names=("pg2",), timeout=10.0)
    leader.do(command, SynchronizedSlotsSet)
    standby.do(STOP_FAST, PostgresStopped)
    sql(leader.options, "INSERT INTO rows VALUES ('first')")
    with pytest.raises(psycopg2.errors.QueryCanceled):
        sql(leader.options, "SET statement_timeout = '1s'", CHANGES)
    leader.do(SetSynchronizedSlots(names=(), timeout=10.0), SynchronizedSlotsSet)
    assert sql(leader.options, CHANGES)


@pytest.mark.server
def test_temporary_slots_are_ignored(leader: MemberHarness) -> None:
    session = leader.open_transaction(
        "SELECT pg_create_physical_replication_slot('passing', true, true)"
    )
    assert [slot.name for slot in leader.observe().slots] == ["pg2"]
    session.close()


def test_oldest_wal_is_the_start_of_the_last_contiguous_range(tmp_path: Path) -> None:
    assert WalDirectory(tmp_path).start_lsn() is None
    for name in (
        "000000010000000000000FFD",
        "000000010000000000000FFF",
        "000000020000000000000FFF",
        "000000020000000100000000",
        "00000002.history",
        "000000010000000000000FFE.00000028.backup",
        "archive_status",
    ):
        (tmp_path / name).write_bytes(bytes(1 << 20))
    assert WalDirectory(tmp_path).start_lsn() == 0xFFF * (1 << 20)
