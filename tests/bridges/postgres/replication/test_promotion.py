"""Tests that a promotion waits while replay advances and removes what blocks replay
(WAIT-02, WAIT-03).
"""

import os
import signal
import subprocess
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from regnal.bridges.postgres.replication import promotion
from regnal.bridges.postgres.server.recovery_target import RESUME_REPLAY
from regnal.messages.blockers import HoldUpEnded
from regnal.messages.postgres import (
    OperationFailed,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PromotePostgres,
    ReloadPostgres,
    RestartPostgres,
)
from tests.bridges.postgres.recorder import (
    STOP_NOW,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.replication.test_slot_copies import major_version
from tests.bridges.postgres.servers import BIN_DIR, sql
from tests.servers.postgres import needs_postgres

pytestmark = pytest.mark.server

PROMOTE = PromotePostgres(timeout=1.0)
"""A promotion that fails only if replay stays stalled despite all remedies."""

UNLIMITED_DELAY = {
    "max_standby_streaming_delay": "-1",
    "max_standby_archive_delay": "-1",
}
"""Parameters that make replay wait indefinitely for conflicting queries."""


@pytest.fixture
def long_timeout_client(
    primary: MemberHarness, new_member: MemberFactory
) -> MemberHarness:
    """A standby that is configured for long-running queries."""
    parameters = {**primary.options.parameters, **UNLIMITED_DELAY}
    standby = new_member.copy(primary, "pg2", parameters=parameters)
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, "CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    wait_for_replay(standby, write_lsn_of(primary))
    return standby


def write_lsn_of(member: MemberHarness) -> int:
    return member.observe().write_lsn or 0


def wait_for_replay(member: MemberHarness, end: int) -> None:
    member.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")


def is_replay_behind(status: PostgresStatus) -> bool:
    return (status.replayed_lsn or 0) < (status.received_lsn or 0)


def is_closed(session: Any) -> bool:
    """Return True if the server has closed the session."""
    try:
        with session.cursor() as cursor:
            cursor.execute("SELECT 1")
    except psycopg2.Error:
        return bool(session.closed)
    return False


def drop_table_in_use(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> int:
    """Drop table t, which a session on the standby reads, so that replay blocks.

    Return the end of the WAL that the standby has received.
    """
    sql(primary.options, "DROP TABLE t", "CREATE TABLE later AS SELECT 1 AS i")
    end = write_lsn_of(primary)
    long_timeout_client.observe_until(
        lambda status: (status.received_lsn or 0) >= end, "received all"
    )
    assert is_replay_behind(long_timeout_client.observe())
    return end


def blocker_of(member: MemberHarness) -> str:
    """Return what blocked the promotion, as recorded in the journal."""
    message, _ = member.emitter.wait_for(
        HoldUpEnded, lambda _: True, "HoldUpEnded message"
    )
    assert message.command == "promote_postgres"
    return message.by


def startup_pid(member: MemberHarness) -> int:
    (row,) = sql(
        member.options,
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'",
    )
    return int(row[0])


@pytest.mark.slow
def test_standby_stalled_for_an_unknown_reason_is_not_promoted(
    primary: MemberHarness,
    long_timeout_client: MemberHarness,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The promotion was never triggered, so the server keeps running and serves reads."""
    monkeypatch.setattr(promotion, "MIN_STALL_TIMEOUT", 2.0)
    report = long_timeout_client.open_transaction("SELECT count(*) FROM t")
    end = drop_table_in_use(primary, long_timeout_client)
    startup = startup_pid(long_timeout_client)
    os.kill(startup, signal.SIGSTOP)
    try:
        failed = long_timeout_client.do(PROMOTE, OperationFailed)
    finally:
        os.kill(startup, signal.SIGCONT)
    assert failed.reason.code == "REPLAY_HELD_UP"
    wait_for_replay(long_timeout_client, end)
    assert sql(long_timeout_client.options, "SELECT i FROM later") == [(1,)]
    assert long_timeout_client.observe().is_standby
    assert is_closed(report)


@pytest.mark.slow
def test_backend_crash_does_not_abort_the_promotion(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    """PostgreSQL then terminates all sessions and restarts by itself."""
    report = long_timeout_client.open_transaction("SELECT count(*) FROM t")
    drop_table_in_use(primary, long_timeout_client)
    startup = startup_pid(long_timeout_client)
    os.kill(startup, signal.SIGSTOP)
    promoting = long_timeout_client.send(PROMOTE)
    os.kill(report.info.backend_pid, signal.SIGKILL)
    assert isinstance(long_timeout_client.outcome_of(promoting), PostgresPromoted)
    assert sql(long_timeout_client.options, "SELECT i FROM later") == [(1,)]


@pytest.mark.slow
def test_query_with_a_conflicting_lock_is_terminated(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    report = long_timeout_client.open_transaction("SELECT count(*) FROM t")
    drop_table_in_use(primary, long_timeout_client)
    long_timeout_client.do(PROMOTE, PostgresPromoted)
    assert sql(long_timeout_client.options, "SELECT i FROM later") == [(1,)]
    assert is_closed(report)
    assert blocker_of(long_timeout_client) == "query"


@pytest.mark.slow
def test_query_with_a_conflicting_snapshot_is_terminated(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    report = long_timeout_client.open_transaction(
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t"
    )
    sql(primary.options, "DELETE FROM t")
    sql(primary.options, "VACUUM t")
    sql(primary.options, "CREATE TABLE later AS SELECT 1 AS i")
    end = write_lsn_of(primary)
    long_timeout_client.observe_until(
        lambda status: (status.received_lsn or 0) >= end, "received all"
    )
    assert is_replay_behind(long_timeout_client.observe())
    long_timeout_client.do(PROMOTE, PostgresPromoted)
    assert sql(long_timeout_client.options, "SELECT i FROM later") == [(1,)]
    assert is_closed(report)


@pytest.mark.slow
def test_promotion_proceeds_without_a_hung_archive(
    primary: MemberHarness, new_member: MemberFactory, sandbox: Path
) -> None:
    hangs = sandbox / "hangs"
    command = f"test ! -e {hangs} || sleep 600; false"
    standby = new_member.copy(
        primary, "pg2", recovery_conf={"restore_command": command}
    )
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, "CREATE TABLE t AS SELECT 1 AS i")
    end = write_lsn_of(primary)
    standby.observe_until(
        lambda status: (status.received_lsn or 0) >= end, "received all"
    )
    hangs.touch()
    primary.do(STOP_NOW, PostgresStopped)
    standby.do(PROMOTE, PostgresPromoted)
    assert sql(standby.options, "SELECT i FROM t") == [(1,)]
    assert blocker_of(standby) == "archive"
    standby.do(ReloadPostgres(), PostgresReloaded)
    configuration = (standby.options.data_dir / "postgresql.conf").read_text()
    assert (str(hangs) in configuration) == (major_version() >= 12)


@pytest.mark.slow
def test_hung_archive_is_used_again_at_the_next_start(
    primary: MemberHarness, new_member: MemberFactory, sandbox: Path
) -> None:
    """By then the data may be a new clone whose WAL is only in the archive."""
    hangs = sandbox / "hangs"
    hangs.touch()
    command = f"test ! -e {hangs} || sleep 600; false"
    standby = new_member.copy(
        primary, "pg2", recovery_conf={"restore_command": command}
    )
    standby.do(start_standby(primary), PostgresStarted)
    assert sql(standby.options, "SHOW restore_command") == [("",)]
    hangs.unlink()
    standby.do(STOP_NOW, PostgresStopped)
    standby.do(start_standby(primary), PostgresStarted)
    assert sql(standby.options, "SHOW restore_command") == [(command,)]


@pytest.mark.slow
@needs_postgres(12, "the target would be in recovery.conf")
def test_standby_is_not_promoted_at_a_recovery_target(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    """REPL-29: the administrator has started it with a target, to look at old rows."""
    standby = long_timeout_client
    sql(standby.options, "ALTER SYSTEM SET recovery_target_name = 'look'")
    data_dir = standby.options.data_dir
    restart = [
        BIN_DIR / "pg_ctl",
        "restart",
        "-D",
        data_dir,
        "-l",
        data_dir / "manual.log",
    ]
    subprocess.run(restart, check=True)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, "SELECT pg_create_restore_point('look')")
    sql(primary.options, "CREATE TABLE later AS SELECT 1 AS i")
    end = write_lsn_of(primary)
    standby.observe_until(
        lambda status: (
            status.replay_needs_restart and (status.received_lsn or 0) >= end
        ),
        "paused at the target",
    )
    assert sql(standby.options, RESUME_REPLAY) == []

    standby.do(PROMOTE, PostgresPromoted)
    assert sql(standby.options, "SELECT i FROM later") == [(1,)]


@pytest.mark.slow
def test_promotion_resumes_paused_replay(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    sql(long_timeout_client.options, "SELECT pg_wal_replay_pause()")
    sql(primary.options, "CREATE TABLE later AS SELECT 1 AS i")
    end = write_lsn_of(primary)
    long_timeout_client.observe_until(
        lambda status: (status.received_lsn or 0) >= end, "received all"
    )
    long_timeout_client.do(PROMOTE, PostgresPromoted)
    assert sql(long_timeout_client.options, "SELECT i FROM later") == [(1,)]
    assert blocker_of(long_timeout_client) == "pause"


@pytest.mark.slow
@needs_postgres(14, "before version 14 the server shuts down instead")
def test_a_parameter_that_is_too_low_is_raised(
    primary: MemberHarness, long_timeout_client: MemberHarness
) -> None:
    primary.bridge.reconfigure(primary.with_parameters(max_connections="150"))
    primary.do(
        RestartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    long_timeout_client.observe_until(
        lambda status: status.replay_needs_restart, "paused"
    )
    long_timeout_client.do(PROMOTE, PostgresPromoted)
    assert sql(long_timeout_client.options, "SHOW max_connections") == [("150",)]
