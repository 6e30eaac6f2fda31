"""The daemon's use of connections on a server that is full, locked or refuses logins."""

import os
import re
import signal
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import psycopg2
import pytest

from regnal.bridges.postgres.executor.monitor import Monitor
from regnal.bridges.postgres.lifecycle.apply_config import reload_files
from regnal.bridges.postgres.pgdata.config_paths import base_file
from regnal.bridges.postgres.process.processes import child_pids
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import SessionFailed, SessionTimeout
from regnal.bridges.postgres.server.exit_watcher import ExitWatcher
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.availability import (
    LoginChecked,
    ReloadChecked,
    UpstreamLoginChecked,
    probe_interval_factor,
)
from regnal.messages.postgres import (
    CheckpointDone,
    CheckpointPostgres,
    CreateSlot,
    OperationFailed,
    PostgresPromoted,
    PostgresStarted,
    PromotePostgres,
    SetSynchronousStandbys,
    SlotChanged,
    SynchronousStandbysSet,
)
from regnal.messages.takeover import ReceivingStopped, StopReceiving
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory, MemberHarness
from tests.bridges.postgres.servers import connect, sql, suspended
from tests.servers.postgres import needs_postgres
from tests.waiting import wait_for

pytestmark = pytest.mark.server

DAEMON_BACKENDS = (
    "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'"
    " AND application_name ~ '^(Patroni|Regnal)' ORDER BY 1"
)


@pytest.fixture
def primary(new_member: MemberFactory) -> MemberHarness:
    """A primary that is checked at the shortest intervals."""
    member = new_member.make(pace=probe_interval_factor(2))
    member.bridge.reconfigure(member.with_parameters(max_connections="25"))
    member.do(START_PRIMARY, PostgresStarted)
    return member


@contextmanager
def filled(member: MemberHarness) -> Iterator[None]:
    """Take every connection that the daemon does not hold, including the reserved ones."""
    member.observe()
    wait_for("two sessions", lambda: len(sql(member.options, DAEMON_BACKENDS)) == 2)
    with ExitStack() as sessions:
        for _ in range(3):  # A backend that is exiting frees its connection later.
            with suppress(psycopg2.OperationalError):
                while True:
                    sessions.enter_context(closing(connect(member.options)))
        yield


def set_standbys(member: MemberHarness, value: str) -> SynchronousStandbysSet:
    command = SetSynchronousStandbys(value=value, timeout=30)
    return member.do(command, SynchronousStandbysSet)


def login_report(member: MemberHarness, after: int = 0) -> LoginChecked:
    report, _ = member.emitter.wait_for(
        LoginChecked, lambda _: True, "result of the login check", after
    )
    return report


def test_the_daemon_keeps_two_sessions_after_all_kinds_of_work(
    primary: MemberHarness,
) -> None:
    """CONN-01: a test commit that waits for an absent standby leaves no backend either."""
    primary.do(CreateSlot(name="pg2"), SlotChanged)
    primary.do(CheckpointPostgres(timeout=30), CheckpointDone)
    assert set_standbys(primary, "absent").commits_wait
    primary.observe()
    wait_for("two sessions", lambda: len(sql(primary.options, DAEMON_BACKENDS)) == 2)


@needs_postgres(14, "older versions lack the parameter")
def test_the_shared_session_has_no_idle_timeout(primary: MemberHarness) -> None:
    """CONN-01."""
    sql(primary.options, "ALTER ROLE postgres SET idle_session_timeout = '1h'")
    shared = LocalServer(primary.options).shared_session
    with (
        closing(CancelToken()) as cancel,
        closing(shared),
        shared.borrow(cancel) as session,
    ):
        assert session.query("SHOW idle_session_timeout", timeout=30) == [("0",)]


def test_a_full_primary_changes_its_synchronous_standbys(
    primary: MemberHarness,
) -> None:
    """CONN-01."""
    with filled(primary):
        set_standbys(primary, "absent")
        primary.do(CheckpointPostgres(timeout=30), CheckpointDone)
        set_standbys(primary, "")
        assert primary.observe().synchronous_standby_names == ""


@pytest.mark.slow
def test_both_sessions_survive_a_stall_of_a_server_that_refuses_logins(
    primary: MemberHarness,
) -> None:
    """CONN-01."""
    primary.observe()
    wait_for("two sessions", lambda: len(sql(primary.options, DAEMON_BACKENDS)) == 2)
    with closing(connect(primary.options)) as session, session.cursor() as cursor:
        cursor.execute("ALTER ROLE postgres NOLOGIN")
        cursor.execute(DAEMON_BACKENDS)
        with ExitStack() as frozen:
            for (pid,) in cursor.fetchall():
                frozen.enter_context(suspended(pid))
            assert primary.observe().process == "unresponsive"
        wait_for("a response", lambda: primary.observe().process == "accepting")
        set_standbys(primary, "absent")
        cursor.execute("SET synchronous_commit = local; ALTER ROLE postgres LOGIN")


def test_late_result_is_not_mistaken_for_that_of_the_next_statement(
    primary: MemberHarness,
) -> None:
    """CONN-01."""
    shared = LocalServer(primary.options).shared_session
    with CancelToken() as cancel, closing(shared):
        for late in ("SELECT 1", "SELECT 1 / 0"):
            first = shared.take(cancel)
            with suspended(first.backend_pid):
                with pytest.raises(SessionTimeout):
                    first.query(late, timeout=0.01)
                shared.give_back(first)
                assert shared.take_open() is None
            wait_for("the late result", lambda: not shared.is_missing)
            with shared.borrow(cancel) as second:
                assert second is first
                assert second.query("SELECT 2", timeout=60) == [(2,)]


@pytest.mark.slow
@needs_postgres(14, "early takeover needs version 14")
def test_a_full_standby_takes_over(pair: tuple[MemberHarness, MemberHarness]) -> None:
    """CONN-01."""
    _, standby = pair
    with filled(standby):
        standby.do(
            StopReceiving(leader="pg1", revision=7, timeout=30), ReceivingStopped
        )
        standby.do(PromotePostgres(timeout=30), PostgresPromoted)


@pytest.mark.slow
@needs_postgres(14, "early takeover needs version 14")
def test_a_standby_that_refuses_logins_in_another_language_takes_over(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    """CONN-01."""
    _, standby = pair
    standby.do(CheckpointPostgres(timeout=30), CheckpointDone)

    def refuse(*_: object, **__: object) -> None:
        raise SessionFailed("FATALE:  spiacente, troppi client già connessi", "53300")

    monkeypatch.setattr(LocalServer, "connect", refuse)
    standby.do(StopReceiving(leader="pg1", revision=7, timeout=30), ReceivingStopped)


def test_a_login_that_does_not_reach_the_server_is_reported_as_such(
    primary: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CONN-03."""

    def fail(*_: object, **__: object) -> None:
        raise SessionFailed("No such file or directory")

    monkeypatch.setattr(LocalServer, "connect", fail)
    assert login_report(primary).lacks_server_error


def test_a_thread_waits_for_the_shared_session_if_it_cannot_open_another(
    primary: MemberHarness,
) -> None:
    """CONN-01."""
    shared = LocalServer(primary.options).shared_session
    with CancelToken() as cancel, closing(shared):
        first = shared.take(cancel)
        with closing(connect(primary.options)) as session, session.cursor() as cursor:
            cursor.execute("ALTER ROLE postgres NOLOGIN")
            with pytest.raises(SessionFailed):
                shared.take(cancel, 0.2)
            returning = threading.Timer(0.2, shared.give_back, [first])
            returning.start()
            with shared.borrow(cancel, 60) as second:
                assert second is first
            returning.join()


def test_blocked_logins_do_not_accumulate(primary: MemberHarness) -> None:
    """CONN-02: a locked catalog blocks logins, and their backends outlive the client."""
    server = LocalServer(primary.options)

    def log_in(timeout: float) -> None:
        server.connect("blocked", statement_timeout=0, timeout=timeout).close()

    primary.stop_bridge()
    with closing(connect(primary.options)) as session, session.cursor() as cursor:
        cursor.execute("BEGIN; LOCK pg_class")
        for cache in primary.options.data_dir.glob("base/*/pg_internal.init"):
            cache.unlink()
        for _ in range(5):
            with pytest.raises(SessionTimeout):
                log_in(0.2)
        cursor.execute("SELECT count(*) FROM pg_locks WHERE NOT granted")
        assert cursor.fetchone()[0] <= 1
    log_in(60)
    MemberHarness(primary.options).close()


def test_blocked_statements_do_not_accumulate(primary: MemberHarness) -> None:
    """CONN-02."""
    server = LocalServer(primary.options)
    with ExitStack() as frozen:
        for _ in range(2):
            session = server.connect("blocked", statement_timeout=0, timeout=60)
            frozen.enter_context(suspended(session.backend_pid))
            with pytest.raises(SessionTimeout):
                session.query("SELECT 1", timeout=0.01)
        with pytest.raises(SessionTimeout, match="earlier session"):
            server.connect("blocked", statement_timeout=0, timeout=0.1)
    server.connect("blocked", statement_timeout=0, timeout=60).close()


@pytest.mark.slow
def test_a_changed_password_is_reported_until_it_is_corrected(
    primary: MemberHarness,
) -> None:
    """CONN-03: the open sessions hide the fault until the next restart."""
    options = primary.options
    with closing(connect(options)) as session, session.cursor() as cursor:
        cursor.execute("ALTER ROLE postgres PASSWORD 'new'")
        report = login_report(primary)
        assert "password authentication failed" in (report.error or "")
        assert not report.affects_every_client
        seen = len(primary.emitter.emitted)
        cursor.execute("ALTER ROLE postgres PASSWORD %s", [options.superuser.password])
        assert login_report(primary, seen).error is None


@needs_postgres(15, "older versions do without the files")
def test_removed_shared_memory_is_reported_to_affect_every_client(
    primary: MemberHarness,
) -> None:
    """CONN-03: systemd-logind does this with RemoveIPC."""
    postmaster = primary.postmaster_pid()
    files: set[str] = set()
    for pid in (postmaster, *child_pids(postmaster)):
        with suppress(OSError):
            maps = Path(f"/proc/{pid}/maps").read_text()
            files.update(re.findall(r"/dev/shm/PostgreSQL\.\d+", maps))
    for file in files:
        Path(file).unlink()
    report = login_report(primary)
    assert report.affects_every_client, report


def test_a_smart_shutdown_by_another_program_is_reported(
    primary: MemberHarness,
) -> None:
    """CONN-03: open sessions keep working, so the monitor notices nothing."""
    with closing(connect(primary.options)):
        os.kill(primary.postmaster_pid(), signal.SIGTERM)
        report = login_report(primary)
    assert report.affects_every_client
    assert "pg_ctl stop -m fast" in str(report.reason)


@pytest.mark.parametrize(
    ("scope", "affects_every_client"), [("SYSTEM", True), ("ROLE postgres", False)]
)
def test_a_missing_session_library_is_reported(
    primary: MemberHarness, scope: str, affects_every_client: bool
) -> None:
    """CONN-03."""
    sql(
        primary.options,
        f"ALTER {scope} SET session_preload_libraries = extra",
        "SELECT pg_reload_conf()",
    )
    report = login_report(primary)
    assert '"extra"' in (report.error or "")
    assert report.affects_every_client == affects_every_client


@pytest.mark.slow
def test_a_server_with_slow_logins_is_monitored(primary: MemberHarness) -> None:
    """CONN-03."""
    sql(
        primary.options,
        "ALTER SYSTEM SET post_auth_delay = 3",
        "SELECT pg_reload_conf()",
    )
    wait_for(
        "the delay", lambda: sql(primary.options, "SHOW post_auth_delay") == [("3s",)]
    )
    server = LocalServer(primary.options)
    monitor = Monitor(
        server, primary.emitter, ExitWatcher(server, primary.emitter, lambda: None)
    )
    assert monitor.observe().process == "unresponsive"
    wait_for("a session", lambda: monitor.observe().process == "accepting")


@pytest.mark.slow
@pytest.mark.parametrize("line", ["work_mem = 64 MB oops", "no_such_parameter = 1"])
def test_an_error_that_defeats_a_reload_is_reported_until_it_is_corrected(
    primary: MemberHarness, line: str
) -> None:
    """CONN-03."""
    file = base_file(primary.options)
    text = file.read_text()
    file.write_text(f"{text}{line}\n")
    report, _ = primary.emitter.wait_for(ReloadChecked, lambda _: True, "the error")
    assert f"{file}, line " in report.error
    file.write_text(f"{text}work_mem = invalid\n")
    primary.emitter.wait_for(
        ReloadChecked, lambda entry: entry.message.error is None, "its end"
    )


@pytest.mark.slow
def test_an_ignored_reload_is_repeated_until_the_file_is_corrected(
    primary: MemberHarness,
) -> None:
    """CONN-03."""
    file = base_file(primary.options)
    text = file.read_text()
    file.write_text(f"{text}work_mem = 64 MB oops\n")
    server, cancel = LocalServer(primary.options), CancelToken()
    session = server.connect("test", statement_timeout=5, timeout=5)
    with closing(session), ThreadPoolExecutor() as pool:
        reload = pool.submit(reload_files, server.postmaster(), session, cancel, 30)
        primary.emitter.wait_for(ReloadChecked, lambda _: True, "the error")
        assert not reload.done()
        corrected = file.with_suffix(".new")  # A reload must not read a truncated file.
        corrected.write_text(f"{text}work_mem = '77MB'\n")
        corrected.replace(file)
        reload.result()
    assert sql(primary.options, "SHOW work_mem") == [("77MB",)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("databases", "affects_every_client"), [("%", True), ("postgres", False)]
)
def test_a_missing_locale_affects_every_client_if_all_databases_have_it(
    primary: MemberHarness, databases: str, affects_every_client: bool
) -> None:
    """CONN-03."""
    primary.observe()
    wait_for("two sessions", lambda: len(sql(primary.options, DAEMON_BACKENDS)) == 2)
    sql(
        primary.options,
        f"UPDATE pg_database SET datcollate = 'gone' WHERE datname LIKE '{databases}'",
    )
    assert login_report(primary).affects_every_client == affects_every_client


def test_a_session_library_is_found_in_an_included_directory(
    primary: MemberHarness,
) -> None:
    """CONN-03."""
    directory = primary.options.config_dir / "conf.d"
    directory.mkdir()
    (directory / "x.conf").write_text("session_preload_libraries = 'extra'\n")
    with base_file(primary.options).open("a") as file:
        file.write("include_dir = 'conf.d'\n")
    sql(primary.options, "SELECT pg_reload_conf()")
    assert login_report(primary).affects_every_client


def test_the_role_of_a_server_that_refuses_the_daemon_is_read_from_disk(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """CONN-03: a restarted daemon has no open session."""
    for member, role in zip(pair, ("primary", "standby"), strict=True):
        server = LocalServer(replace(member.options, database="missing"))
        watcher = ExitWatcher(server, member.emitter, lambda: None)
        status = Monitor(server, member.emitter, watcher).observe()
        assert (status.process, status.role_on_disk) == ("unresponsive", role)
        assert status.timeline == 1


def test_a_failed_start_quotes_the_server(new_member: MemberFactory) -> None:
    """CONN-04."""
    member = new_member.make()
    auto_file = member.options.data_dir / "postgresql.auto.conf"
    auto_file.write_text("shared_preload_libraries = 'extra'\n")
    failed = member.do(START_PRIMARY, OperationFailed)
    assert 'FATAL: could not access file "extra"' in str(failed.reason)


def test_a_failed_start_names_a_port_in_use(new_member: MemberFactory) -> None:
    """CONN-04."""
    member = new_member.make()
    with socket.create_server(("127.0.0.1", int(member.options.port))):
        failed = member.do(START_PRIMARY, OperationFailed)
    assert "Address already in use" in str(failed.reason)
    member.do(START_PRIMARY, PostgresStarted)


def test_a_failure_during_recovery_is_not_blamed_on_the_trial_start(
    new_member: MemberFactory,
) -> None:
    """CONN-04."""
    member = new_member.make()
    member.bridge.reconfigure(member.with_parameters(log_line_prefix="no pid "))
    for segment in member.options.data_dir.glob("pg_wal/0*"):
        segment.unlink()
    assert member.do(START_PRIMARY, OperationFailed).reason.code == "START_FAILED"
    assert member.observe().process == "absent"


def test_a_failure_during_recovery_is_quoted_from_the_log(
    new_member: MemberFactory,
) -> None:
    """CONN-04."""
    member = new_member.make()
    member.bridge.reconfigure(
        member.with_parameters(logging_collector="on", log_line_prefix="%m [%p] ")
    )
    for segment in member.options.data_dir.glob("pg_wal/0*"):
        segment.unlink()
    reason = member.do(START_PRIMARY, OperationFailed).reason
    assert "could not locate a valid checkpoint record" in str(reason)


@pytest.mark.slow
def test_a_refused_replication_login_is_reported_until_the_standby_streams(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """CONN-05."""
    upstream, standby = pair
    user = standby.options.replication.username
    sql(
        upstream.options,
        f'ALTER ROLE "{user}" NOLOGIN',
        "SELECT pg_terminate_backend(pid) FROM pg_stat_replication",
    )
    report, _ = standby.emitter.wait_for(
        UpstreamLoginChecked, lambda _: True, "refusal"
    )
    assert "not permitted to log in" in (report.error or "")
    sql(upstream.options, f'ALTER ROLE "{user}" LOGIN')
    ended = report.model_copy(update={"error": None})
    standby.emitter.wait_for(
        UpstreamLoginChecked, lambda entry: entry.message == ended, "end of the refusal"
    )


@pytest.mark.slow
def test_a_standby_restores_its_password_file(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """WAIT-07."""
    _, standby = pair
    file = standby.options.pgpass
    entries = file.read_text()
    file.unlink()
    wait_for("the password file", file.exists)
    assert file.read_text() == entries
    file.chmod(0o640)
    wait_for("a private file", lambda: file.stat().st_mode & 0o777 == 0o600)
    file.write_text("other:*:*:ann:secret\n")
    wait_for("the entries", lambda: file.read_text().startswith(entries))
    assert file.read_text().endswith("other:*:*:ann:secret\n")
