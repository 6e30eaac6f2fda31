"""Tests for the status that the monitor reports for a server in each state."""

import dataclasses
import json
import logging
import os
import re
import signal
import time

import pytest

from regnal.bridges.postgres.server.monitor_query import status_query
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PromotePostgres,
    ReloadPostgres,
    RestartPostgres,
    RunPrePromote,
    SetSynchronousStandbys,
    StartPostgres,
    SynchronousStandbysSet,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    now,
    start_standby,
)
from tests.bridges.postgres.servers import sql
from tests.servers.minor_updates import install_minor_update, link_programs
from tests.servers.postgres import needs_postgres

figures = logging.getLogger("figures")


@pytest.mark.parametrize("version", [100000, 110000, 130000, 170000, 180000])
def test_there_is_one_statement_for_each_version(version: int) -> None:
    """PG-22, P-SYNC-06: it includes the fields that synchronous mode needs."""
    statement = status_query(version)

    assert statement.count("%s") == 1
    for key in ("senders", "waiting_commits", "synchronous_standby_names"):
        assert f"'{key}'" in statement
    assert ("failover" in statement) == (version >= 170000)


@needs_postgres(17, "pg_wait_events is new")
@pytest.mark.server
def test_expected_wait_event_names_exist(primary: MemberHarness) -> None:
    """P-PG-07: releases rename wait events, and no query would fail on an obsolete
    name.
    """
    rows = sql(primary.options, "SELECT name FROM pg_wait_events")
    assert {
        *("RecoveryWalStream", "RecoveryRetrieveRetryInterval", "RecoveryApplyDelay"),
        *("SyncRep", "WALWrite", "WalWrite", "WalSync", "WalInitWrite", "WalInitSync"),
    } <= {name for (name,) in rows}


@pytest.mark.slow
@pytest.mark.server
def test_connecting_wal_receiver_is_not_reported(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """P-PG-07: PostgreSQL 19 shows a WAL receiver that is still connecting.

    Its exit would be mistaken for the end of a replication stream.
    """
    primary, standby = pair
    find = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'"
    ((former,),) = sql(standby.options, find)
    postmaster = primary.postmaster_pid()
    os.kill(postmaster, signal.SIGSTOP)
    try:
        os.kill(former, signal.SIGTERM)
        standby.wait_until(lambda: sql(standby.options, find) not in ([], [(former,)]))
        assert standby.observe().receiver is None
    finally:
        os.kill(postmaster, signal.SIGCONT)


@pytest.mark.server
def test_a_primary_is_observed(pair: tuple[MemberHarness, MemberHarness]) -> None:
    primary, _ = pair
    sql(primary.options, "SELECT pg_create_physical_replication_slot('s')")

    status = primary.observe()

    assert status.is_accepting
    assert status.is_primary
    assert status.timeline == 1
    assert status.write_lsn is not None
    assert status.position == status.write_lsn
    assert status.received_lsn is None
    assert re.fullmatch(
        r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6}\+00:00",
        status.postmaster_started_at or "",
    )
    assert [sender.application_name for sender in status.senders] == ["pg2"]
    assert status.senders[0].client_addr == "127.0.0.1"
    assert [slot.name for slot in status.slots] == ["s"]
    assert status.control is None
    assert not status.pending_restart


@pytest.mark.server
def test_a_standby_is_observed(pair: tuple[MemberHarness, MemberHarness]) -> None:
    primary, standby = pair
    sql(primary.options, "CREATE TABLE t ()")

    status = standby.observe_until(
        lambda status: status.replayed_at is not None, "replayed a commit"
    )

    assert status.is_standby
    assert status.timeline == 1
    assert status.replication_state == "streaming"
    assert status.received_lsn is not None
    assert status.replayed_lsn is not None
    assert status.receiver is not None
    assert status.receiver.sender_port == int(primary.options.port)
    assert status.primary_conninfo_host == "127.0.0.1"
    assert status.primary_conninfo_port == primary.options.port
    assert status.system_identifier == primary.observe().system_identifier


@pytest.mark.slow
@pytest.mark.server
def test_a_standby_is_observed_without_new_connections(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """REPL-28, PG-21: a poll opens neither a new session nor a replication connection."""
    _, standby = pair
    standby.observe()

    pids = heartbeat_pids(standby)
    for _ in range(20):
        standby.observe()

    assert heartbeat_pids(standby) == pids
    assert len(pids) == 1


def heartbeat_pids(member: MemberHarness) -> list[int]:
    rows = sql(
        member.options,
        "SELECT pid FROM pg_stat_activity WHERE application_name = 'Patroni heartbeat'",
    )
    return [row[0] for row in rows]


@pytest.mark.server
def test_the_search_path_is_safe(primary: MemberHarness) -> None:
    """P-PG-01: a function planted in the public schema is not called."""
    sql(
        primary.options,
        "CREATE FUNCTION public.pg_is_in_recovery() RETURNS boolean"
        " LANGUAGE sql AS 'SELECT true'",
        "ALTER DATABASE postgres SET search_path = public, pg_catalog",
    )
    primary.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )

    assert primary.observe().is_primary


@pytest.mark.server
def test_daemon_queries_are_not_in_pg_stat_statements(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    changed = member.with_parameters(shared_preload_libraries="pg_stat_statements")
    member.bridge.reconfigure(changed)
    member.do(START_PRIMARY, PostgresStarted)
    sql(member.options, "CREATE EXTENSION pg_stat_statements")

    member.observe()
    member.do(ReloadPostgres(), PostgresReloaded)

    counted = "SELECT query FROM pg_stat_statements WHERE query ~ 'pg_conf_load|json_b'"
    assert sql(member.options, counted) == []


@pytest.mark.server
def test_a_stopped_server_is_observed_by_its_control_file(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()

    status = member.observe()

    assert status.process == "absent"
    assert status.data_directory == "valid"
    assert status.control is not None
    assert status.system_identifier == status.control.system_identifier
    assert status.timeline == 1


@pytest.mark.server
def test_remnants_of_a_removed_data_directory_count_as_empty(
    new_member: MemberFactory,
) -> None:
    """BOOT-33: the server keeps creating files for a while, and they are of no use."""
    member = new_member.make()
    member.do(START_PRIMARY, PostgresStarted)
    # A rename is atomic, so the server cannot add a file in the middle of it.
    (member.options.data_dir / "global").rename(
        member.options.data_dir.with_name("removed")
    )
    assert member.observe().data_directory == "valid"
    (member.options.data_dir / "PG_VERSION").unlink()
    running = member.observe()
    assert running.data_directory == "empty"
    assert running.postmaster_pid is not None
    os.kill(running.postmaster_pid, signal.SIGKILL)
    member.wait_until(lambda: member.observe().process == "absent")
    assert (member.options.data_dir / "base").exists()
    assert member.observe().data_directory == "empty"


@pytest.mark.server
def test_server_is_absent_if_the_postmaster_exits_during_the_query(
    new_member: MemberFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SYNC-21: its WAL senders may have exited first and would look like lost standbys."""
    member = new_member.make()
    member.do(START_PRIMARY, PostgresStarted)
    member.observe_until(lambda status: status.is_accepting, "accepting")
    query = member.bridge._monitor._query_status
    postmaster = member.bridge._monitor._state.postmaster

    def query_then_kill():
        result = query()
        os.kill(postmaster.pid, signal.SIGKILL)
        member.wait_until(lambda: not postmaster.is_running)
        return result

    monkeypatch.setattr(member.bridge._monitor, "_query_status", query_then_kill)
    assert member.observe().process == "absent"


@pytest.mark.server
def test_server_is_accepting_if_only_the_monitoring_session_is_terminated(
    primary: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A job that terminates idle sessions must not make a switchover fail."""
    monitor = primary.bridge._monitor
    query = monitor._query

    def terminate_then_query(session):
        monkeypatch.undo()
        session.query("SELECT pg_terminate_backend(pg_backend_pid())", timeout=30)
        return query(session)

    primary.observe_until(lambda status: status.is_accepting, "accepting")
    monkeypatch.setattr(monitor, "_query", terminate_then_query)
    assert primary.observe().process == "accepting"


@pytest.mark.slow
@pytest.mark.server
def test_unresponsive_server_is_distinguished_from_a_dead_one(
    primary: MemberHarness,
) -> None:
    """P-ELEC-07: the last known status is reported."""
    before = primary.observe()
    backend = heartbeat_pids(primary)[0]
    assert before.postmaster_pid is not None
    os.kill(backend, signal.SIGSTOP)
    os.kill(before.postmaster_pid, signal.SIGSTOP)
    try:
        status = primary.observe()
        assert status.process == "unresponsive"
        assert status.is_primary
        assert status.write_lsn == before.write_lsn
        assert status.postmaster_pid == before.postmaster_pid
        offset = len(primary.emitter.emitted)
    finally:
        os.kill(backend, signal.SIGCONT)
        os.kill(before.postmaster_pid, signal.SIGCONT)
    primary.emitter.wait_for(
        PostgresObserved,
        lambda entry: (
            isinstance(entry.message, PostgresObserved)
            and entry.message.status.is_accepting
            and entry.cause is None
        ),
        "unrequested observation that it responds again",
        offset,
    )


@pytest.mark.slow
@pytest.mark.server
def test_a_server_that_restarts_by_itself_is_seen_at_once(
    primary: MemberHarness,
) -> None:
    """P-REST-24: after a backend crash the postmaster recovers, and the monitor
    reconnects.
    """
    rows = sql(
        primary.options,
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'",
    )
    offset = len(primary.emitter.emitted)

    os.kill(rows[0][0], signal.SIGKILL)

    primary.emitter.wait_for(
        PostgresObserved,
        lambda entry: (
            isinstance(entry.message, PostgresObserved)
            and entry.message.status.process in ("starting", "unresponsive")
        ),
        "observation that it does not accept connections",
        offset,
    )
    primary.emitter.wait_for(
        PostgresObserved,
        lambda entry: (
            isinstance(entry.message, PostgresObserved)
            and entry.message.status.is_primary
            and entry.message.status.is_accepting
        ),
        "observation that it accepts connections again",
        offset,
    )


@pytest.mark.slow
@pytest.mark.server
def test_the_loss_of_a_standby_is_seen_by_its_primary(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    assert primary.observe().senders
    offset = len(primary.emitter.emitted)
    started_at = now()

    os.kill(standby.postmaster_pid(), signal.SIGKILL)

    _, entry = primary.emitter.wait_for(
        PostgresObserved,
        lambda entry: (
            isinstance(entry.message, PostgresObserved)
            and not entry.message.status.senders
        ),
        "observation without senders",
        offset,
    )
    figures.info(
        f"loss of a standby seen after {(entry.at - started_at) * 1000:.1f} ms"
    )


@pytest.mark.server
def test_monitor_does_not_wait_for_a_running_operation(
    new_member: MemberFactory,
) -> None:
    member = new_member.make(pre_promote="sleep 600")
    member.do(START_PRIMARY, PostgresStarted)
    member.send(RunPrePromote())

    assert member.observe().is_accepting


@pytest.mark.server
def test_server_is_observed_automatically_after_an_operation(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    offset = len(member.emitter.emitted)

    member.do(START_PRIMARY, PostgresStarted)

    observed, _ = member.emitter.wait_for(
        PostgresObserved,
        lambda entry: (
            isinstance(entry.message, PostgresObserved)
            and entry.message.status.is_primary
        ),
        "observation of the started server",
        offset,
    )
    assert observed.status.server_version >= 100000


@pytest.mark.slow
@pytest.mark.server
def test_status_from_before_a_promotion_is_not_reported_after_it(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A primary that appeared to be a standby would lose its guard and be promoted
    again.
    """
    _, standby = pair
    monitor = standby.bridge._monitor
    observe, stale = monitor.observe, standby.observe()

    def observe_slowly() -> PostgresStatus:
        monkeypatch.setattr(monitor, "observe", observe)
        standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
        return stale

    monkeypatch.setattr(monitor, "observe", observe_slowly)

    assert stale.is_standby
    assert standby.observe().is_primary


@pytest.mark.server
def test_status_from_before_a_stop_or_a_start_is_not_reported_after_it(
    primary: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monitor = primary.bridge._monitor
    observe = monitor.observe

    def observe_across(command, outcome):
        def observe_slowly():
            monkeypatch.setattr(monitor, "observe", observe)
            stale = observe()
            primary.do(command, outcome)
            return stale

        monkeypatch.setattr(monitor, "observe", observe_slowly)
        return primary.observe()

    assert observe_across(STOP_FAST, PostgresStopped).process == "absent"
    assert observe_across(START_PRIMARY, PostgresStarted).is_primary


@pytest.mark.slow
@pytest.mark.server
def test_a_cascading_standby_shows_the_timeline_that_it_replays(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(standby), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    assert third.observe().timeline == 1

    primary.do(STOP_FAST, PostgresStopped)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)

    third.observe_until(
        lambda status: status.timeline == 2 and is_streaming(status),
        "was on timeline 2",
    )


@pytest.mark.server
def test_pending_restart_is_reported_with_its_reasons(primary: MemberHarness) -> None:
    options = primary.with_parameters(shared_buffers="32MB", max_connections="42")
    primary.bridge.reconfigure(options)
    status = primary.observe_after_reload()

    assert status.pending_restart
    reason = json.loads(status.pending_restart_reason or "{}")
    assert reason["max_connections"] == {"old_value": "100", "new_value": "42"}
    assert reason["shared_buffers"]["old_value"] == "16MB"
    assert reason["shared_buffers"]["new_value"] == "32MB"
    primary.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    assert not primary.observe().pending_restart


@pytest.mark.server
def test_minor_update_is_pending_until_the_restart(primary: MemberHarness) -> None:
    programs = link_programs(primary.options.data_dir.parent / "programs")
    primary.bridge.reconfigure(dataclasses.replace(primary.options, bin_dir=programs))
    assert not primary.observe_after_reload().pending_restart

    old, new = install_minor_update(programs)
    assert json.loads(primary.observe().pending_restart_reason or "{}") == {
        "server_version": {"old_value": old, "new_value": new}
    }
    primary.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    assert not primary.observe().pending_restart


@pytest.mark.server
def test_parameter_that_is_removed_again_needs_no_restart(
    primary: MemberHarness,
) -> None:
    original = primary.options
    primary.bridge.reconfigure(primary.with_parameters(huge_pages="off"))
    assert primary.observe_after_reload().pending_restart

    primary.bridge.reconfigure(original)
    assert not primary.observe_after_reload().pending_restart


@pytest.mark.server
def test_pending_value_is_published_without_its_secret(primary: MemberHarness) -> None:
    primary.bridge.reconfigure(primary.with_parameters(bonjour_name="a password=x"))
    reason = json.loads(primary.observe_after_reload().pending_restart_reason or "{}")
    assert reason == {"bonjour_name": {"old_value": "", "new_value": "a password=***"}}


@pytest.mark.server
def test_the_size_that_the_server_chose_for_wal_buffers_is_no_change(
    primary: MemberHarness,
) -> None:
    """CFG-27: -1 is a 32nd of shared_buffers, which are 16 MB here."""
    pending = {}
    for value in ("-1", "512kB", "1MB"):
        options = primary.with_parameters(wal_buffers=value, max_connections="42")
        primary.bridge.reconfigure(options)
        reason = json.loads(
            primary.observe_after_reload().pending_restart_reason or "{}"
        )
        pending[value] = set(reason)
    assert pending == {
        "-1": {"max_connections"},
        "512kB": {"max_connections"},
        "1MB": {"max_connections", "wal_buffers"},
    }


@pytest.mark.slow
@pytest.mark.server
def test_a_standby_that_starts_with_more_than_configured_is_pending(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    primary.bridge.reconfigure(primary.with_parameters(max_connections="150"))
    standby.do(STOP_FAST, PostgresStopped)
    primary.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    # Before PostgreSQL 14, the standby exits at the change, possibly during its start.
    standby.outcome_of(standby.send(start_standby(primary)))
    sql(primary.options, "CHECKPOINT")
    # After replaying the change, the standby cannot start with a lower value.
    standby.observe_until(
        lambda status: status.replay_paused or not status.is_accepting, "noticed"
    )
    standby.do(STOP_FAST, PostgresStopped)

    standby.do(start_standby(primary), PostgresStarted)

    status = standby.observe()
    assert json.loads(status.pending_restart_reason or "{}") == {
        "max_connections": {"old_value": "150", "new_value": "100"}
    }


@pytest.mark.slow
@pytest.mark.server
def test_status_poll_uses_little_cpu(pair: tuple[MemberHarness, MemberHarness]) -> None:
    for member in pair:
        member.observe()
        times = []
        cpu_before = time.process_time()
        for _ in range(50):
            started_at = now()
            member.observe()
            times.append((now() - started_at) * 1000)
        cpu = (time.process_time() - cpu_before) / 50 * 1000
        figures.info(
            f"{member.options.name}: observation {sorted(times)[25]:.1f} ms,"
            f" including {cpu:.1f} ms of daemon CPU time"
        )
        assert cpu < 50


@pytest.mark.slow
@pytest.mark.server
def test_server_that_rejects_the_login_is_not_considered_dead(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    wrong_credentials = dataclasses.replace(member.options.superuser, password="wrong")
    member.bridge.reconfigure(
        dataclasses.replace(member.options, superuser=wrong_credentials)
    )

    started = member.do(START_PRIMARY, PostgresStarted)

    assert started.role == "primary"
    status = member.observe()
    assert status.process == "unresponsive"
    assert status.postmaster_pid == started.postmaster_pid
    assert status.in_recovery is None


@pytest.mark.server
def test_a_standby_without_upstream_accepts_connections(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()

    member.do(
        StartPostgres(role="standby", upstream=None, timeout=60.0), PostgresStarted
    )

    status = member.observe()
    assert status.is_standby
    assert status.timeline == 1
    assert status.replication_state is None  # it has no archive either
    assert status.primary_conninfo_host is None


@pytest.mark.server
def test_first_standby_of_a_primary_with_blocked_commits_is_reported_unasked(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    standby = new_member.copy(primary, "pg2")
    block = SetSynchronousStandbys(value=PLACEHOLDER, timeout=10.0)
    primary.do(block, SynchronousStandbysSet)
    primary.observe()
    offset = len(primary.emitter.emitted)
    standby.do(start_standby(primary), PostgresStarted)

    observed, _ = primary.emitter.wait_for(
        PostgresObserved,
        lambda entry: any(
            sender.state == "streaming" for sender in entry.message.status.senders
        ),
        "observation of the standby",
        offset,
    )
    assert observed.status.synchronous_standby_names == PLACEHOLDER
