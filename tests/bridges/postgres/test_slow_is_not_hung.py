"""A server is reported as hung only on evidence, never because a probe is unanswered."""

import os
import signal
from contextlib import closing, suppress
from pathlib import Path

import pytest

from regnal.bridges.postgres.process import process_waits
from regnal.bridges.postgres.process.processes import ticks_since_boot
from regnal.bridges.postgres.server.hang_evidence import sample_server
from regnal.messages.availability import ServiceObserved, probe_interval_factor
from regnal.messages.postgres import PostgresStarted
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory, MemberHarness
from tests.bridges.postgres.servers import connect, sql, suspended
from tests.bridges.postgres.test_service import WRITE_FOREVER, run_in_thread
from tests.waiting import wait_for

pytestmark = pytest.mark.server

PACED_COMMIT = "COMMIT; PERFORM pg_sleep(0.01);"


@pytest.fixture
def primary(new_member: MemberFactory) -> MemberHarness:
    """A primary with the shortest `frozen_after`."""
    member = new_member.make(pace=probe_interval_factor(2))
    member.do(START_PRIMARY, PostgresStarted)
    return member


def reports(member: MemberHarness) -> list[ServiceObserved]:
    messages = (entry.message for entry in list(member.emitter.emitted))
    return [message for message in messages if isinstance(message, ServiceObserved)]


def assert_only_slow(member: MemberHarness, caplog: pytest.LogCaptureFixture) -> None:
    """Wait until the unanswered probe has been judged."""
    wait_for("a verdict", lambda: "slow to respond" in caplog.text or reports(member))
    assert reports(member) == []


def postmaster_of(member: MemberHarness) -> int:
    pid = member.observe().postmaster_pid
    assert pid is not None
    return pid


def test_slow_logins_are_not_a_hang(
    primary: MemberHarness, caplog: pytest.LogCaptureFixture
) -> None:
    """WAIT-05: the delay comes before the server's first byte, as a slow name lookup does."""
    with closing(connect(primary.options)) as session, session.cursor() as cursor:
        cursor.execute("ALTER SYSTEM SET pre_auth_delay = 5")
        cursor.execute("SELECT pg_reload_conf()")
        assert_only_slow(primary, caplog)


@pytest.mark.slow
def test_a_lock_that_blocks_only_the_probe_is_not_a_hang(
    primary: MemberHarness, caplog: pytest.LogCaptureFixture
) -> None:
    """WAIT-05: a locked catalog blocks logins to one database."""
    with closing(connect(primary.options)) as session, session.cursor() as cursor:
        cursor.execute("BEGIN; LOCK pg_class")
        # Without this cache, a login reads the catalog before it applies its lock_timeout.
        # One that is under way can write the file again, but cannot replace a directory.
        for cache in list(primary.options.data_dir.glob("base/*/pg_internal.init")):
            while not cache.is_dir():
                cache.unlink()
                with suppress(FileExistsError):
                    cache.mkdir()
        cursor.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
            " WHERE application_name IN ('Patroni', 'Regnal client')"
        )
        assert_only_slow(primary, caplog)


def test_an_older_session_without_a_title_is_not_taken_for_the_probe(
    primary: MemberHarness,
) -> None:
    """WAIT-05: it is idle, and would suggest that the probe's login is not blocked."""
    sql(primary.options, "ALTER SYSTEM SET update_process_title = off")
    sql(primary.options, "SELECT pg_reload_conf()")
    wait_for(
        "the reload",
        lambda: sql(primary.options, "SHOW update_process_title") == [("off",)],
    )
    with closing(connect(primary.options)) as older:
        start_ticks = ticks_since_boot() + 1
        wait_for("the next clock tick", lambda: ticks_since_boot() >= start_ticks)
        with closing(connect(primary.options)) as newer:
            sample = sample_server(postmaster_of(primary), (), logins_since=start_ticks)
            assert newer.info.backend_pid in sample.awaited
            assert older.info.backend_pid not in sample.awaited


@pytest.mark.slow
def test_a_server_that_cannot_be_inspected_is_not_reported(
    primary: MemberHarness,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    sandbox: Path,
) -> None:
    monkeypatch.setattr(process_waits, "PROC", sandbox / "no proc")
    with suspended(postmaster_of(primary)):
        assert_only_slow(primary, caplog)


@pytest.mark.slow
def test_a_stopped_postmaster_is_hung_only_once_commits_have_stopped(
    primary: MemberHarness,
) -> None:
    """WAIT-05: new clients are locked out, but a kill would lose the commits of the others."""
    sql(primary.options, "CREATE TABLE t (i int)")
    with closing(connect(primary.options)) as writer:
        backend = writer.info.backend_pid
        writing = run_in_thread(writer, WRITE_FOREVER.replace("COMMIT;", PACED_COMMIT))
        with suspended(postmaster_of(primary)):
            wait_for("several reports", lambda: len(reports(primary)) >= 3)
            assert {report.hung_for for report in reports(primary)} == {0}
            os.kill(backend, signal.SIGINT)
            writing.join()
            wait_for("a hang", lambda: reports(primary)[-1].hung_for >= 2)
