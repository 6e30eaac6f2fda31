"""Tests for starting, stopping, crashing, promoting and following, on real servers.

The duration of each operation is logged (pytest --log-cli-level=INFO).
"""

import dataclasses
import logging
import os
import signal
import subprocess
import threading
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import RoleSettings
from regnal.bridges.postgres.pgdata.wal import segment_name
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.process.processes import find_postmaster_by_directory
from regnal.bridges.postgres.replication import synchronous
from regnal.bridges.postgres.server import start_progress
from regnal.bridges.postgres.server.lost_lock_file import stop_server_without_lock_file
from regnal.bridges.postgres.server.postmaster import find_orphans
from regnal.messages.availability import StartDelayed
from regnal.messages.postgres import (
    CancelOperation,
    CheckpointDone,
    CheckpointPostgres,
    FollowUpstream,
    OperationCancelled,
    OperationFailed,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    PostmasterExited,
    PrePromoteEnded,
    PromotePostgres,
    ReloadPostgres,
    ReplicationEnded,
    RestartPostgres,
    RunPrePromote,
    SetSynchronousStandbys,
    ShutdownCheckpointed,
    StartPostgres,
    StopPostgres,
    SynchronousStandbysSet,
    UpstreamFollowed,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    now,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER, sql
from tests.servers.postgres import postgres_major
from tests.waiting import FOREVER, TIMEOUT, wait_for

pytestmark = pytest.mark.server
figures = logging.getLogger("figures")
PROMOTE = PromotePostgres(timeout=30.0)
SEGMENT_SIZE = 16 << 20


def milliseconds_since(started_at: float) -> float:
    return (now() - started_at) * 1000


def test_a_started_primary_accepts_writes(new_member: MemberFactory) -> None:
    member = new_member.make()
    started_at = now()

    started = member.do(START_PRIMARY, PostgresStarted)

    figures.info(f"start: {milliseconds_since(started_at):.0f} ms")
    assert started.role == "primary"
    assert os.getsid(started.postmaster_pid) == started.postmaster_pid
    sql(member.options, "CREATE TABLE t ()")


def test_server_inherits_the_log_and_locale_and_has_no_stdin(
    new_member: MemberFactory,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("LC_TIME", "C.UTF-8")
    member = new_member.make()

    started = member.do(START_PRIMARY, PostgresStarted)

    process = Path("/proc") / str(started.postmaster_pid)
    assert (process / "fd" / "0").readlink() == Path("/dev/null")
    assert b"LC_TIME=C.UTF-8" in (process / "environ").read_bytes().split(b"\0")
    assert "ready to accept connections" in capfd.readouterr().err


def test_a_server_that_runs_is_not_started_again(primary: MemberHarness) -> None:
    before = primary.postmaster_pid()

    again = primary.do(START_PRIMARY, PostgresStarted)

    assert again.postmaster_pid == before


def test_a_running_standby_is_not_reported_as_the_requested_primary(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    roles = [member.do(START_PRIMARY, PostgresStarted).role for member in pair]
    assert roles == ["primary", "standby"]


def test_failed_start_is_reported_immediately(new_member: MemberFactory) -> None:
    member = new_member.make()
    (member.options.data_dir / "global" / "pg_control").write_bytes(b"x" * 8192)

    start = START_PRIMARY.model_copy(update={"timeout": FOREVER})
    failed = member.do(start, OperationFailed)

    assert "exited during startup" in str(failed.reason)


def test_postmaster_exit_is_reported_automatically(
    primary: MemberHarness,
) -> None:
    """PG-14: the signal is reported, and no child process remains."""
    pid = primary.postmaster_pid()
    busy = threading.Thread(target=run_until_killed, args=(primary,))
    busy.start()
    primary.observe()
    offset = len(primary.emitter.emitted)
    started_at = now()

    os.kill(pid, signal.SIGKILL)
    exited, entry = primary.emitter.wait_for(
        PostmasterExited, lambda _: True, "exit of the postmaster", offset
    )

    figures.info(
        f"SIGKILL to PostmasterExited: {(entry.at - started_at) * 1000:.1f} ms"
    )
    assert exited.pid == pid
    assert exited.signal == signal.SIGKILL
    assert not exited.expected
    assert exited.control is not None
    assert exited.control.state == "in production"
    assert find_orphans(primary.options.data_dir) == ()
    assert primary.observe().process == "absent"
    busy.join()


@pytest.mark.slow
def test_the_exit_of_a_single_user_backend_is_expected(primary: MemberHarness) -> None:
    """Crash recovery and pg_rewind run one, and it also writes postmaster.pid."""
    data_dir = primary.options.data_dir
    primary.do(STOP_FAST, PostgresStopped)
    argv = [str(BIN_DIR / "postgres"), "--single", "-D", str(data_dir), "template1"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as backend:
        wait_for("the backend", lambda: primary.observe().postmaster_pid == backend.pid)
    exited, _ = primary.emitter.wait_for(
        PostmasterExited,
        lambda one: getattr(one.message, "pid", None) == backend.pid,
        "exit of the backend",
    )
    assert exited.expected


def run_until_killed(member: MemberHarness) -> None:
    with pytest.raises(Exception, match=r"connection|terminat"):
        sql(member.options, "SELECT sum(a) FROM generate_series(1, 1000000000) AS a")


def test_server_starts_again_after_a_crash(primary: MemberHarness) -> None:
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    # Like the supervisor, wait for the exit before sending a command.
    primary.emitter.wait_for(PostmasterExited, lambda _: True, "exit of the postmaster")

    primary.do(START_PRIMARY, PostgresStarted)

    assert primary.observe().is_primary


def test_sessions_are_reopened_after_a_server_restart(primary: MemberHarness) -> None:
    """PG-20: nothing cached from the killed server is reused."""
    before = primary.observe()
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.emitter.wait_for(PostmasterExited, lambda _: True, "exit of the postmaster")

    primary.do(START_PRIMARY, PostgresStarted)
    after = primary.observe()

    assert after.postmaster_pid != before.postmaster_pid
    assert after.postmaster_started_at != before.postmaster_started_at
    # The login check reopens the shared session in the background.
    expected = [("Patroni",), ("Patroni heartbeat",)]
    wait_for("both sessions", lambda: sql(primary.options, DAEMON_SESSIONS) == expected)


DAEMON_SESSIONS = (
    "SELECT DISTINCT application_name FROM pg_stat_activity"
    " WHERE application_name LIKE 'Patroni%' ORDER BY 1"
)


def test_recycled_pid_does_not_prevent_a_start(new_member: MemberFactory) -> None:
    """PG-02, PG-03: the file names a live process, the test process itself."""
    member = new_member.make()
    pid_file = member.options.data_dir / "postmaster.pid"
    pid_file.write_text(
        f"{os.getpid()}\n{member.options.data_dir}\n1234567890\n5432\n\n\n  1  2\n"
    )
    pid_file.chmod(0o600)

    assert member.observe().process == "absent"
    member.do(START_PRIMARY, PostgresStarted)


def test_a_running_server_is_adopted_and_not_restarted(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    """PG-02: restarting the daemon does not restart PostgreSQL."""
    pid = primary.postmaster_pid()
    second = MemberHarness(primary.options)
    try:
        status = second.observe()
        assert status.is_primary
        assert status.postmaster_pid == pid

        second.do(STOP_FAST, PostgresStopped)
        primary.emitter.wait_for(
            PostmasterExited, lambda _: True, "exit of the postmaster"
        )
        exited, _ = second.emitter.wait_for(
            PostmasterExited, lambda _: True, "exit of the postmaster"
        )
        assert exited.pid == pid
        assert exited.expected
        assert exited.exit_status is None
    finally:
        second.bridge.stop()


def test_postgresql_keeps_running_when_the_daemon_stops(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    started = member.do(START_PRIMARY, PostgresStarted)

    member.stop_bridge()

    assert sql(member.options, "SELECT 1") == [(1,)]
    os.kill(started.postmaster_pid, signal.SIGQUIT)
    os.waitpid(started.postmaster_pid, 0)


@pytest.mark.slow
def test_fast_stop_reports_the_end_of_the_shutdown_checkpoint(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """P-ELEC-03: the standby has received all WAL up to that position."""
    primary, standby = pair
    primary.observe()
    started_at = now()

    control = primary.do(STOP_FAST, PostgresStopped).control

    figures.info(f"fast stop of a primary: {milliseconds_since(started_at):.0f} ms")
    assert control.state == "shut down"
    received = standby.observe().received_lsn
    assert received is not None
    assert received == control.checkpoint_end_lsn > control.checkpoint_lsn


@pytest.mark.slow
@pytest.mark.parametrize("duration", [0.5, 600])
def test_stop_for_a_restore_does_not_wait_for_the_archive(
    new_member: MemberFactory, sandbox: Path, duration: float
) -> None:
    """A slow command finishes its file. Only one that hangs is interrupted."""
    log = sandbox / "archived"
    member = new_member.make(
        parameters={
            "unix_socket_directories": str(sandbox),
            "archive_mode": "on",
            "archive_command": f"echo begin >> {log}; sleep {duration}; echo end >> {log}",
            "wal_init_zero": "off",
        }
    )
    member.do(START_PRIMARY, PostgresStarted)
    sql(member.options, *["SELECT txid_current()", "SELECT pg_switch_wal()"] * 12)

    command = STOP_FAST.model_copy(update={"leaves_wal_unarchived": True})
    stopped = member.do(command, PostgresStopped)

    assert stopped.control.state == "shut down"
    assert list(member.options.data_dir.glob("pg_wal/archive_status/*.ready"))
    assert log.read_text().split()[-1] == ("end" if duration < 1 else "begin")


def test_archiving_does_not_delay_the_shutdown_checkpoint_report(
    new_member: MemberFactory, sandbox: Path
) -> None:
    gate = sandbox / "gate"
    os.mkfifo(gate)
    member = new_member.make(
        parameters={
            "unix_socket_directories": str(sandbox),
            "archive_mode": "on",
            "archive_command": f"cat {gate}",
        }
    )
    member.do(START_PRIMARY, PostgresStarted)
    sql(member.options, "CREATE TABLE t ()", "SELECT pg_switch_wal()")

    stop = member.send(STOP_FAST)
    checkpointed, _ = member.emitter.wait_for(
        ShutdownCheckpointed, lambda _: True, "shutdown checkpoint"
    )

    assert checkpointed.control.state == "shut down"
    assert checkpointed.control.checkpoint_end_lsn > checkpointed.control.checkpoint_lsn
    assert read_pid_file(member.options.data_dir) is not None
    member.send(CancelOperation(reason="the archive is stuck"))
    assert isinstance(member.outcome_of(stop), OperationCancelled)


def test_shutdown_checkpoint_is_archived_for_archive_only_standbys(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """P-SBY-05: PostgreSQL would archive that segment only after the next start."""
    archive = sandbox / "archive"
    archive.mkdir()
    member = new_member.make(
        parameters={
            "unix_socket_directories": str(sandbox),
            "archive_mode": "on",
            "archive_command": f"test ! -e {archive}/%f && cp %p {archive}/%f",
        }
    )
    member.do(START_PRIMARY, PostgresStarted)

    command = STOP_FAST.model_copy(update={"archive_the_end": True})
    end = member.do(command, PostgresStopped).control

    assert end is not None
    assert end.state == "shut down"
    segment = segment_name(end.timeline, end.checkpoint_lsn, SEGMENT_SIZE)
    assert (archive / segment).stat().st_size == SEGMENT_SIZE
    assert not list(member.options.data_dir.glob("pg_wal/archive_status/*.ready"))


def test_a_stop_that_takes_too_long_kills_what_is_left(primary: MemberHarness) -> None:
    pid = primary.postmaster_pid()
    os.kill(pid, signal.SIGSTOP)

    primary.do(
        StopPostgres(
            mode="fast", checkpoint_first=False, timeout=FOREVER, kill_after=0.2
        ),
        PostgresStopped,
    )

    assert find_orphans(primary.options.data_dir) == ()


def test_hung_backend_does_not_block_a_stop(primary: MemberHarness) -> None:
    """P-PG-05: PostgreSQL waits for its backends, so `kill_after` must apply."""
    stuck = primary.open_transaction("SELECT 1")
    os.kill(stuck.info.backend_pid, signal.SIGSTOP)

    primary.do(
        StopPostgres(mode="fast", checkpoint_first=False, timeout=30.0, kill_after=0.2),
        PostgresStopped,
    )

    assert find_orphans(primary.options.data_dir) == ()


def test_stopping_a_stopped_server_succeeds(new_member: MemberFactory) -> None:
    stopped = new_member.make().do(STOP_FAST, PostgresStopped)

    assert stopped.control is not None
    assert stopped.control.was_shut_down_cleanly


def test_a_promoted_standby_accepts_writes_on_a_new_timeline(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    primary.do(STOP_FAST, PostgresStopped)
    started_at = now()

    promoted = standby.do(PROMOTE, PostgresPromoted)

    figures.info(f"promotion: {milliseconds_since(started_at):.1f} ms")
    assert promoted.timeline == 2
    assert [line.timeline for line in promoted.history] == [1]
    assert promoted.history[0].lsn <= promoted.lsn
    status = standby.observe()
    assert status.is_primary
    assert status.timeline == 2
    sql(standby.options, "CREATE TABLE t ()")
    done = standby.do(CheckpointPostgres(timeout=30.0), CheckpointDone)
    assert done.timeline == 2


def test_no_promotion_in_strict_mode_unless_commits_will_wait(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    """SYNC-03: a server with a syntax error in its files ignores every reload."""
    monkeypatch.setattr(synchronous, "QUERY_TIMEOUT", 1.0)
    standby = pair[1]
    base = standby.options.data_dir / "postgresql.base.conf"
    text = base.read_text()
    base.write_text(text + "work_mem = 4 MB\n")
    standby.bridge.reconfigure(
        dataclasses.replace(standby.options, synchronous_mode=True, is_strict=True)
    )

    failed = standby.do(PROMOTE, OperationFailed)

    assert failed.reason.code == "STANDBY_NAMES_NOT_SET"
    assert sql(standby.options, "SELECT pg_is_in_recovery()") == [(True,)]
    base.write_text(text)
    standby.do(PROMOTE, PostgresPromoted)
    assert sql(standby.options, "SHOW synchronous_standby_names") != [("",)]


@pytest.mark.slow
def test_a_promoted_server_gets_the_settings_of_its_role(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    by_role = {
        role: RoleSettings({"work_mem": size}, None, None)
        for role, size in (("primary", "2MB"), ("replica", "3MB"))
    }
    standby = new_member.copy(primary, "pg2", by_role=by_role)
    standby.do(start_standby(primary), PostgresStarted)
    assert sql(standby.options, "SHOW work_mem") == [("3MB",)]

    standby.do(PROMOTE, PostgresPromoted)

    standby.wait_until(lambda: sql(standby.options, "SHOW work_mem") == [("2MB",)])


@pytest.mark.slow
def test_promoted_server_stays_primary_after_a_configuration_write(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """Neither the next start nor a crash makes it a standby again."""
    primary, standby = pair
    primary.do(STOP_FAST, PostgresStopped)
    standby.do(PROMOTE, PostgresPromoted)
    standby.do(
        SetSynchronousStandbys(value="pg1", timeout=10.0), SynchronousStandbysSet
    )
    status = standby.observe_after_reload()

    assert not (standby.options.data_dir / "standby.signal").exists()
    assert status.synchronous_standby_names == "pg1"
    # Before version 13, primary_conninfo stays in effect until a restart.
    assert not status.pending_restart


@pytest.mark.slow
def test_manually_promoted_server_is_not_made_a_standby_again(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    promote = [BIN_DIR / "pg_ctl", "promote", "--wait", "-D", standby.options.data_dir]
    subprocess.run(promote, check=True, capture_output=True)

    standby.do(ReloadPostgres(), PostgresReloaded)

    assert not (standby.options.data_dir / "standby.signal").exists()


def test_promoting_a_primary_does_nothing(primary: MemberHarness) -> None:
    promoted = primary.do(PROMOTE, PostgresPromoted)

    assert promoted.timeline == 1
    assert promoted.history == ()


def test_standby_reports_the_loss_of_its_upstream_immediately(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    received = standby.observe().received_lsn
    offset = len(standby.emitter.emitted)
    started_at = now()

    os.kill(primary.postmaster_pid(), signal.SIGKILL)

    ended, entry = standby.emitter.wait_for(
        ReplicationEnded, lambda _: True, "end of replication", offset
    )
    figures.info(
        f"SIGKILL of the primary to ReplicationEnded: {(entry.at - started_at) * 1e3:.1f} ms"
    )
    assert ended.received_lsn is not None
    assert ended.received_lsn >= (received or 0)


@pytest.mark.parametrize("within", [TIMEOUT, pytest.param(3.0, marks=pytest.mark.slow)])
def test_a_standby_follows_another_upstream(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory, within: float
) -> None:
    """REPL-19: there is no restart if PostgreSQL supports a reload.

    The standby also does not wait for the WAL receiver's retry interval of 5 s.
    """
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(primary), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    pid = third.postmaster_pid()
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    third.observe_until(lambda status: status.receiver is None, "lost its upstream")
    standby.do(PROMOTE, PostgresPromoted)
    started_at = now()

    followed = third.do(
        FollowUpstream(upstream=upstream_of(standby), timeout=30.0), UpstreamFollowed
    )
    third.observe_until(
        lambda status: is_streaming(status) and status.timeline == 2, "followed"
    )

    figures.info(f"follow until streaming: {milliseconds_since(started_at):.0f} ms")
    assert followed.restarted is (postgres_major() < 13)
    # The shutdown of PostgreSQL 12 itself sometimes lasts for that interval.
    assert now() - started_at < (TIMEOUT if followed.restarted else within)
    assert (third.postmaster_pid() == pid) is not followed.restarted
    assert third.observe().primary_conninfo_port == standby.options.port


@pytest.mark.slow
def test_following_the_current_upstream_needs_no_restart(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """REPL-16, REPL-19: a restarted daemon does not restart PostgreSQL on any version."""
    primary, standby = pair
    pid = standby.postmaster_pid()
    again = MemberHarness(standby.options)
    try:
        followed = again.do(
            FollowUpstream(upstream=upstream_of(primary), timeout=30.0),
            UpstreamFollowed,
        )
        assert not followed.restarted
        assert again.postmaster_pid() == pid
        again.observe_until(is_streaming, "streamed")
    finally:
        again.bridge.stop()


def test_the_former_primary_becomes_a_standby(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    primary.do(STOP_FAST, PostgresStopped)
    standby.do(PROMOTE, PostgresPromoted)

    started = primary.do(start_standby(standby), PostgresStarted)

    assert started.role == "standby"
    primary.observe_until(
        lambda status: is_streaming(status) and status.timeline == 2, "followed"
    )


@pytest.mark.slow
def test_standbys_reconnect_soon_after_a_restart_of_their_upstream(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    restart = RestartPostgres(role="primary", upstream=None, timeout=60.0)
    started_at = now()

    primary.do(restart, PostgresStarted)
    figures.info(f"restart: {milliseconds_since(started_at):.0f} ms")
    standby.observe_until(is_streaming, "streamed again")

    figures.info(f"restart until streaming: {milliseconds_since(started_at):.0f} ms")
    assert milliseconds_since(started_at) < 4000


def test_restarted_standby_keeps_its_upstream(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """REPL-10: the restart command need not name the upstream."""
    _, standby = pair
    restart = RestartPostgres(role="standby", upstream=None, timeout=60.0)

    standby.do(restart, PostgresStarted)

    standby.observe_until(is_streaming, "streamed again")


@pytest.mark.slow
def test_standby_that_rejects_logins_keeps_its_upstream_across_a_restart(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """P-PG-08: the server cannot be queried, so the bridge uses the stored upstream."""
    primary, standby = pair
    wrong_credentials = dataclasses.replace(SUPERUSER, password="wrong")
    standby.do(STOP_FAST, PostgresStopped)
    standby.bridge.reconfigure(
        dataclasses.replace(standby.options, superuser=wrong_credentials)
    )
    standby.do(start_standby(primary), PostgresStarted)

    standby.do(
        RestartPostgres(role="standby", upstream=None, timeout=60.0), PostgresStarted
    )

    standby.bridge.reconfigure(standby.options)
    standby.observe_until(is_streaming, "streamed")


def test_reload_applies_new_parameters(primary: MemberHarness) -> None:
    changed = {**primary.options.parameters, "work_mem": "7MB", "max_connections": 55}
    options = dataclasses.replace(primary.options, parameters=changed)

    primary.bridge.reconfigure(options)
    status = primary.observe_after_reload()

    assert sql(options, "SHOW work_mem") == [("7MB",)]
    assert status.pending_restart
    assert '"max_connections"' in (status.pending_restart_reason or "")


def test_changed_recovery_settings_reach_a_standby(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """REPL-18, REPL-20: a reload applies them if possible; otherwise a restart is
    pending.

    REPL-21: settings in other files are left unchanged.
    """
    _, standby = pair
    elsewhere = standby.options.data_dir / "postgresql.base.conf"
    if postgres_major() >= 12:
        with elsewhere.open("a") as file:
            file.write("archive_cleanup_command = 'true'\n")
    given = {"recovery_min_apply_delay": "2min", "restore_command": "false"}
    standby.bridge.reconfigure(
        dataclasses.replace(standby.options, recovery_conf=given)
    )
    restart = RestartPostgres(role="standby", upstream=None, timeout=60.0)

    status = standby.observe_after_reload()
    assert status.pending_restart is (postgres_major() < 14)
    assert ("min_apply" in str(status.pending_restart_reason)) is (
        postgres_major() < 12
    )
    standby.do(restart, PostgresStarted)
    assert not standby.observe_until(is_streaming, "streamed").pending_restart
    assert not standby.observe_after_reload().pending_restart
    if postgres_major() >= 12:
        assert sql(standby.options, "SHOW recovery_min_apply_delay") == [("2min",)]
        assert sql(standby.options, "SHOW archive_cleanup_command") == [("true",)]


def test_adopted_standby_keeps_its_upstream_after_a_reload(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    second = MemberHarness(standby.options)
    try:
        status = second.observe_after_reload()
        assert status.primary_conninfo_port == primary.options.port
        assert status.is_standby
    finally:
        second.bridge.stop()


def test_running_and_queued_operations_are_canceled_immediately(
    new_member: MemberFactory,
) -> None:
    member = new_member.make(pre_promote="sleep 600")
    hook = member.send(RunPrePromote())
    queued = member.send(ReloadPostgres())

    member.send(CancelOperation(reason="superseded by another operation"))

    assert isinstance(member.outcome_of(hook), OperationCancelled)
    assert isinstance(member.outcome_of(queued), OperationCancelled)


@pytest.mark.parametrize(("hook", "status"), [(None, 0), ("sh -c 'exit 7'", 7)])
def test_exit_status_of_pre_promote_is_reported(
    new_member: MemberFactory, hook: str | None, status: int
) -> None:
    member = new_member.make(pre_promote=hook)

    ended = member.do(RunPrePromote(), PrePromoteEnded)

    assert ended.exit_status == status


def test_before_stop_runs_before_each_stop_and_may_fail(
    new_member: MemberFactory, sandbox: Path
) -> None:
    proof = sandbox / "proof"
    member = new_member.make(before_stop=f"sh -c 'touch {proof}; exit 1'")
    member.do(START_PRIMARY, PostgresStarted)

    member.do(STOP_FAST, PostgresStopped)

    assert proof.exists()


def test_missing_socket_directories_are_made(
    new_member: MemberFactory, sandbox: Path
) -> None:
    directory = sandbox / "deep" / "sockets"
    member = new_member.make(parameters={"unix_socket_directories": str(directory)})

    member.do(START_PRIMARY, PostgresStarted)

    assert directory.is_dir()


@pytest.mark.slow
def test_standby_with_an_emptied_pg_wal_names_the_file_that_it_waits_for(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start_progress, "REPORT_INTERVAL", 0.0)
    _, standby = pair
    standby.do(STOP_FAST, PostgresStopped)
    segments = list((standby.options.data_dir / "pg_wal").glob("0*"))
    for segment in segments:
        segment.unlink()

    standby.send(StartPostgres(role="standby", upstream=None, timeout=FOREVER))

    delayed, _ = standby.emitter.wait_for(
        StartDelayed, lambda entry: "pg_wal" in str(entry.message.reason), "the reason"
    )
    standby.send(CancelOperation(reason="the test is over"))
    assert any(segment.name in str(delayed.reason) for segment in segments)


def test_start_timeout_is_reported_and_the_start_continues(
    new_member: MemberFactory,
) -> None:
    """PG-12: a timeout is not reported as a successful start."""
    member = new_member.make()

    failed = member.do(
        StartPostgres(role="primary", upstream=None, timeout=0.0), OperationFailed
    )

    assert failed.reason.code == "START_TIMEOUT"
    member.observe_until(lambda status: status.is_accepting, "accepted connections")


@pytest.mark.parametrize(
    "lose", [Path.unlink, lambda file: file.chmod(0)], ids=["removed", "unreadable"]
)
def test_server_is_stopped_at_the_daemons_start_only_if_it_lacks_its_lock_file(
    primary: MemberHarness, lose
) -> None:
    data_dir = primary.options.data_dir
    stop_server_without_lock_file(data_dir)
    assert sql(primary.options, "SELECT 1") == [(1,)]
    lose(data_dir / "postmaster.pid")
    stop_server_without_lock_file(data_dir)
    assert find_postmaster_by_directory(data_dir) is None
