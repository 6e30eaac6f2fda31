"""Synchronous standbys, slots and replay on real servers."""

import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.bridges.postgres.executor import dispatch
from regnal.bridges.postgres.pgdata.config_paths import main_file
from regnal.bridges.postgres.replication.synchronous import senders_agree, standby_names
from regnal.bridges.postgres.server import commit_waits
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.postgres import (
    AdvanceSlot,
    CheckpointDone,
    CheckpointPostgres,
    CreateSlot,
    DropSlot,
    OperationFailed,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    PromotePostgres,
    ReloadPostgres,
    RestartPostgres,
    ResumeReplay,
    SetSynchronousStandbys,
    SlotChanged,
    SlotRefused,
    StartPostgres,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import sql
from tests.waiting import wait_for


def with_logical_decoding(sandbox: Path) -> dict[str, str]:
    return {
        "unix_socket_directories": str(sandbox),
        "wal_level": "logical",
        "hot_standby_feedback": "on",
    }


def set_to(value: str) -> SetSynchronousStandbys:
    return SetSynchronousStandbys(value=value, timeout=10.0)


@pytest.mark.parametrize(
    ("value", "names"),
    [
        ("", ()),
        ("*", ("*",)),
        ("pg2", ("pg2",)),
        ('"PG-2"', ("pg-2",)),
        ("2 (a,b)", ("a", "b")),
        ('ANY 1 ("any", pg3)', ("any", "pg3")),
        ("FIRST 2 (b, a)", ("b", "a")),
        ('"with ""quotes"", and comma"', ('with "quotes", and comma',)),
    ],
)
def test_standby_names_are_read_as_the_server_reads_them(
    value: str, names: tuple[str, ...]
) -> None:
    assert standby_names(value) == names


def test_every_sender_must_act_on_the_value() -> None:
    assert senders_agree("pg2", [("PG2", 1), ("pg3", 0)])
    assert not senders_agree("pg2", [("pg2", 0)])
    assert not senders_agree("pg2", [("pg2", 1), ("pg3", 1)])
    assert senders_agree("*", [("anybody", 1)])


@pytest.mark.slow
@pytest.mark.server
def test_synchronous_standbys_are_in_effect_when_confirmed(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, _ = pair

    outcome = primary.do(set_to("pg2"), SynchronousStandbysSet)

    assert outcome.lsn > 0
    status = primary.observe()
    assert status.synchronous_standby_names == "pg2"
    assert [sender.sync_state for sender in status.senders] == ["sync"]


@pytest.mark.server
def test_commits_wait_once_the_checkpointer_has_read_the_files(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """P-SYNC-05: sessions and WAL senders show the new value earlier."""
    primary, _ = pair
    found = sql(
        primary.options,
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'",
    )
    checkpointer = found[0][0]
    os.kill(checkpointer, signal.SIGSTOP)
    try:
        early = primary.do(set_to("pg2"), SynchronousStandbysSet)
    finally:
        os.kill(checkpointer, signal.SIGCONT)
    assert early.commits_wait is False

    later = primary.do(set_to("pg2"), SynchronousStandbysSet)
    assert later.commits_wait
    assert later.lsn > early.lsn


@pytest.mark.slow
@pytest.mark.server
def test_missed_wait_does_not_keep_a_standby_from_becoming_synchronous(
    pair, monkeypatch
):
    """On a busy host, a nearby standby confirms the test commit before it is seen."""
    primary, _ = pair
    monkeypatch.setattr(commit_waits, "_title", lambda pid: "")
    wait_for(
        "commits that wait",
        lambda: primary.do(set_to("pg2"), SynchronousStandbysSet).commits_wait,
    )


@pytest.mark.slow
@pytest.mark.server
def test_read_only_default_does_not_prevent_setting_synchronous_standbys(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, _ = pair
    sql(
        primary.options,
        "ALTER SYSTEM SET default_transaction_read_only = on",
        "ALTER SYSTEM SET update_process_title = off",
        "SELECT pg_reload_conf()",
    )
    assert primary.do(set_to("pg2"), SynchronousStandbysSet).commits_wait


@pytest.mark.slow
@pytest.mark.server
def test_new_synchronous_standby_releases_a_waiting_commit(pair):
    """P-SYNC-14: the standby has no new WAL to confirm, and sends no periodic reply."""
    primary, standby = pair
    for member, setting in (
        (standby, "wal_receiver_status_interval = 3600"),
        (primary, "wal_sender_timeout = 0"),
    ):
        sql(member.options, f"ALTER SYSTEM SET {setting}", "SELECT pg_reload_conf()")
    primary.do(set_to("nobody"), SynchronousStandbysSet)
    is_waiting = """
        SELECT 1 FROM pg_stat_activity, pg_stat_replication
        WHERE wait_event = 'SyncRep' AND replay_lsn = pg_current_wal_lsn()"""
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(sql, primary.options, "CREATE TABLE waiting ()")
        try:
            wait_for("a waiting commit", lambda: sql(primary.options, is_waiting))
            primary.do(set_to("pg2"), SynchronousStandbysSet)
            commit.result(timeout=5)
        finally:
            primary.do(set_to(""), SynchronousStandbysSet)


@pytest.mark.server
def test_waiting_commit_does_not_block_later_commands(primary: MemberHarness) -> None:
    assert primary.do(set_to("nobody"), SynchronousStandbysSet).commits_wait
    assert primary.do(set_to(""), SynchronousStandbysSet).commits_wait is None


@pytest.mark.server
def test_synchronous_standbys_survive_a_restart(primary: MemberHarness) -> None:
    primary.do(set_to('ANY 1 ("a b",pg3)'), SynchronousStandbysSet)

    restart = RestartPostgres(role="primary", upstream=None, timeout=60.0)
    primary.do(restart, PostgresStarted)

    assert primary.observe().synchronous_standby_names == 'ANY 1 ("a b",pg3)'


@pytest.mark.server
@pytest.mark.parametrize(("is_mode_known", "value"), [(False, "pg2"), (True, "")])
def test_reload_removes_synchronous_standbys_only_if_the_mode_is_known_to_be_off(
    primary: MemberHarness, is_mode_known: bool, value: str
) -> None:
    """SYNC-02: a restarted daemon has neither the DCS nor its copy of the configuration."""
    primary.do(set_to("pg2"), SynchronousStandbysSet)
    options = replace(
        primary.options, synchronous_mode=False, is_mode_known=is_mode_known
    )
    restarted = MemberHarness(options)
    try:
        restarted.observe()
        restarted.do(ReloadPostgres(), PostgresReloaded)
    finally:
        restarted.bridge.stop()
    assert sql(options, "SHOW synchronous_standby_names") == [(value,)]


@pytest.mark.server
def test_primary_starts_with_its_synchronous_standbys_while_the_mode_is_unknown(
    primary: MemberHarness,
) -> None:
    """SYNC-02: the saved copy of the configuration may predate synchronous mode."""
    primary.do(set_to("pg2"), SynchronousStandbysSet)
    primary.do(STOP_FAST, PostgresStopped)
    options = replace(primary.options, synchronous_mode=False, is_mode_known=False)
    restarted = MemberHarness(options)
    try:
        restarted.do(START_PRIMARY, PostgresStarted)
        assert sql(options, "SHOW synchronous_standby_names") == [("pg2",)]
    finally:
        restarted.bridge.stop()


@pytest.mark.slow_cases
@pytest.mark.server
@pytest.mark.parametrize(
    ("text", "value"),
    [
        (None, PLACEHOLDER),
        ("max_connections = 100\n", PLACEHOLDER),
        ("# Written by Patroni.\ninclude 'postgresql.base.conf'\n", ""),
    ],
    ids=["deleted", "replaced", "generated without standbys"],
)
def test_commits_wait_if_the_primary_has_lost_its_generated_file(
    primary: MemberHarness, text: str | None, value: str
) -> None:
    """SYNC-02: that file is the only local record of the synchronous standbys."""
    primary.do(STOP_FAST, PostgresStopped)
    options = replace(primary.options, synchronous_mode=True)
    main_file(options).unlink()
    if text is not None:
        main_file(options).write_text(text)
    assert standby_names_under_a_new_daemon(options) == [(value,)]


def standby_names_under_a_new_daemon(options):
    """Start the primary through a new bridge, and return the rows of its setting."""
    restarted = MemberHarness(options)
    try:
        restarted.do(START_PRIMARY, PostgresStarted)
        return sql(options, "SHOW synchronous_standby_names")
    finally:
        restarted.bridge.stop()


@pytest.mark.slow_cases
@pytest.mark.server
@pytest.mark.parametrize(
    ("is_file_lost", "value"), [(False, "pg2"), (True, PLACEHOLDER)]
)
def test_commits_wait_if_the_primary_restarts_after_a_failed_standby_start(
    primary, is_file_lost, value
):
    """SYNC-27: each start is made by a new daemon."""
    primary.do(set_to("pg2"), SynchronousStandbysSet)
    primary.do(STOP_FAST, PostgresStopped)
    options = replace(primary.options, synchronous_mode=True)
    if is_file_lost:
        main_file(options).unlink()
    with ExitStack() as cleanup:
        second = MemberHarness(options)
        cleanup.callback(second.bridge.stop)
        cleanup.enter_context(socket.create_server(("127.0.0.1", int(options.port))))
        second.do(
            StartPostgres(role="standby", upstream=None, timeout=60.0), OperationFailed
        )
    # A crash recovery removes this file.
    (options.data_dir / "standby.signal").unlink(missing_ok=True)
    assert standby_names_under_a_new_daemon(options) == [(value,)]


@pytest.mark.server
def test_setting_synchronous_standbys_fails_without_a_server(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()

    rejected = member.do(set_to("pg2"), SynchronousStandbysRefused)

    assert rejected.value == "pg2"


@pytest.mark.server
def test_a_physical_slot_is_reserved_at_once_advanced_and_dropped(
    primary: MemberHarness,
) -> None:
    primary.do(CreateSlot(name="pg2"), SlotChanged)
    slot = primary.observe().slots[0]
    assert (slot.name, slot.type, slot.active) == ("pg2", "physical", False)
    assert slot.restart_lsn is not None

    sql(primary.options, "CREATE TABLE t ()")
    position = primary.observe().write_lsn
    assert position is not None
    primary.do(AdvanceSlot(name="pg2", lsn=position), SlotChanged)
    assert primary.observe().slots[0].restart_lsn == position

    primary.do(DropSlot(name="pg2"), SlotChanged)
    assert primary.observe().slots == ()


@pytest.mark.server
def test_creating_and_dropping_slots_is_idempotent(primary: MemberHarness) -> None:
    primary.do(CreateSlot(name="pg2"), SlotChanged)

    primary.do(CreateSlot(name="pg2"), SlotChanged)
    primary.do(DropSlot(name="nobody"), SlotChanged)


@pytest.mark.server
def test_existing_slot_of_another_type_blocks_creation(primary: MemberHarness) -> None:
    primary.do(CreateSlot(name="pg2"), SlotChanged)

    rejected = primary.do(
        CreateSlot(
            name="pg2",
            slot_type="logical",
            database="postgres",
            plugin="pgoutput",
        ),
        SlotRefused,
    )

    assert rejected.change == "created"


@pytest.mark.server
def test_an_active_slot_is_not_dropped(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    primary.do(CreateSlot(name="pg2"), SlotChanged)
    standby = new_member.copy(primary, "pg2")
    standby.do(start_standby(primary, slot="pg2"), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")

    rejected = primary.do(DropSlot(name="pg2"), SlotRefused)

    assert "active" in rejected.error
    assert primary.observe().slots[0].active
    receiver = standby.observe().receiver
    assert receiver is not None
    assert receiver.slot_name == "pg2"


@pytest.mark.server
def test_logical_slot_is_managed_in_its_database(new_member: MemberFactory) -> None:
    member = new_member.make()
    member.bridge.reconfigure(member.with_parameters(wal_level="logical"))
    member.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    sql(member.options, "CREATE DATABASE other")

    member.do(
        CreateSlot(
            name="feed", slot_type="logical", database="other", plugin="pgoutput"
        ),
        SlotChanged,
    )

    slot = member.observe().slots[0]
    assert (slot.type, slot.database, slot.plugin) == (
        "logical",
        "other",
        "pgoutput",
    )
    assert not slot.has_xmin
    position = member.observe().write_lsn
    assert position is not None
    member.do(AdvanceSlot(name="feed", lsn=position, database="other"), SlotChanged)


@pytest.mark.server
def test_waiting_logical_slot_creation_does_not_block_other_commands(
    new_member: MemberFactory,
) -> None:
    """P-SLOT-11: creating a logical slot waits for running transactions."""
    member = new_member.make()
    member.bridge.reconfigure(member.with_parameters(wal_level="logical"))
    member.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    writer = member.open_transaction("CREATE TABLE t ()")
    waiting = member.send(
        CreateSlot(
            name="feed",
            slot_type="logical",
            database="postgres",
            plugin="pgoutput",
        )
    )

    member.do(set_to(""), SynchronousStandbysSet)
    member.do(CreateSlot(name="pg2"), SlotChanged)

    assert waiting.id not in [entry.cause for entry in member.emitter.emitted]
    writer.close()
    assert isinstance(member.outcome_of(waiting), SlotChanged)


@pytest.mark.server
def test_synchronous_standbys_are_set_before_queued_slot_commands(
    primary: MemberHarness,
) -> None:
    """Creating 1,000 slots takes many seconds, for which commits must not wait."""
    blocker = primary.open_transaction("LOCK TABLE pg_replication_slots")
    primary.send(DropSlot(name="blocked"))
    queued = [primary.send(CreateSlot(name="pg2")), primary.send(DropSlot(name="pg2"))]
    urgent = primary.send(set_to(""))
    blocker.close()

    assert all(isinstance(primary.outcome_of(one), SlotChanged) for one in queued)
    ids = [one.id for one in (urgent, *queued)]
    causes = [entry.cause for entry in primary.emitter.emitted if entry.cause in ids]
    assert causes == ids


@pytest.mark.server
def test_paused_replay_is_resumed(pair: tuple[MemberHarness, MemberHarness]) -> None:
    _, standby = pair
    sql(standby.options, "SELECT pg_wal_replay_pause()")
    standby.observe_until(lambda status: status.replay_paused, "paused")

    standby.send(ResumeReplay())

    standby.observe_until(lambda status: not status.replay_paused, "resumed")


@pytest.mark.slow
@pytest.mark.server
def test_logical_slots_of_the_leader_are_copied(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """SLOT-08: the copies exist on the standby and work after its promotion."""
    parameters = with_logical_decoding(sandbox)
    primary = new_member.make(parameters=parameters)
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2", parameters=parameters)
    primary.do(CreateSlot(name="pg2"), SlotChanged)
    standby.do(start_standby(primary, slot="pg2"), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    create = CreateSlot(
        name="feed", slot_type="logical", database="postgres", plugin="pgoutput"
    )
    primary.do(create, SlotChanged)

    outcomes = standby.copy_slots(primary, "feed", "unknown")

    assert outcomes == {"feed": SlotChanged, "unknown": SlotRefused}
    status = standby.observe()
    assert status.is_standby
    assert [slot.name for slot in status.slots] == ["feed"]
    standby.observe_until(is_streaming, "streamed again")
    primary.do(STOP_FAST, PostgresStopped)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    position = standby.observe().write_lsn
    assert position is not None
    advance = AdvanceSlot(name="feed", lsn=position, database="postgres")
    standby.do(advance, SlotChanged)


@pytest.mark.server
def test_primary_rejects_slot_copies(primary: MemberHarness) -> None:
    assert primary.copy_slots(primary, "feed") == {"feed": SlotRefused}


def test_checkpoint_after_a_promotion_waits_until_standbys_are_named(
    primary, monkeypatch
):
    checkpoints = []
    monkeypatch.setattr(dispatch, "write_checkpoint", lambda *_: checkpoints.append(1))
    primary.wait_until(
        lambda: primary.do(set_to(PLACEHOLDER), SynchronousStandbysSet).commits_wait
    )
    checkpoint = primary.send(CheckpointPostgres(timeout=30.0, standbys_first=60.0))
    primary.do(set_to(PLACEHOLDER), SynchronousStandbysSet)
    assert not checkpoints

    primary.do(set_to("pg2"), SynchronousStandbysSet)

    assert isinstance(primary.outcome_of(checkpoint), CheckpointDone)
    assert len(checkpoints) == 1
