"""Tests for the probe that checks whether a server is usable by acting as a client."""

import re
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
import psycopg2
import pytest

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.bridges.postgres.server.health_probe import (
    PROBE_QUERY,
    HealthProbe,
    probe_wal_disk,
)
from regnal.bridges.postgres.server.monitor_query import WAL_WAIT_EVENTS
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.availability import (
    REPORT_AFTER,
    ClientOperation,
    ServiceObserved,
    probe_interval_factor,
)
from regnal.messages.postgres import PostgresStarted
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory, MemberHarness
from tests.bridges.postgres.servers import (
    SUPERUSER,
    connect,
    options_for,
    sql,
    suspended,
)
from tests.servers.postgres import needs_postgres
from tests.waiting import wait_for


@pytest.fixture
def primary(new_member: MemberFactory) -> MemberHarness:
    """A primary with the shortest `frozen_after`."""
    member = new_member.make(pace=probe_interval_factor(2))
    member.do(START_PRIMARY, PostgresStarted)
    return member


@pytest.mark.parametrize(
    ("frozen_after", "reported_after"), [(0, 10), (1, 2), (3, 3), (10, 10), (20, 10)]
)
def test_stall_is_reported_no_later_than_frozen_after(
    frozen_after: int, reported_after: int
) -> None:
    assert REPORT_AFTER * probe_interval_factor(frozen_after) == pytest.approx(
        reported_after
    )


def stalled_step(member: MemberHarness, after: int = 0) -> ClientOperation | None:
    observed, _ = member.emitter.wait_for(
        ServiceObserved, lambda entry: True, "ServiceObserved message", after
    )
    return observed.waits_for


def wait_for_recovery(member: MemberHarness) -> None:
    member.emitter.wait_for(
        ServiceObserved,
        lambda entry: entry.message.silent_for == 0,  # type: ignore[attr-defined]  # always ServiceObserved
        "report that clients are served",
    )


@pytest.mark.slow
@pytest.mark.server
def test_a_postmaster_that_hangs_is_seen_by_a_new_connection(
    primary: MemberHarness,
) -> None:
    """WAIT-05: existing sessions, including the monitor's, keep working."""
    postmaster = primary.observe().postmaster_pid
    assert postmaster is not None
    with suspended(postmaster):
        assert stalled_step(primary) == "connection"
        assert primary.observe().is_accepting
    wait_for_recovery(primary)


WRITE_FOREVER = "DO $$ BEGIN LOOP INSERT INTO t VALUES (1); COMMIT; END LOOP; END $$"


@contextmanager
def commits_blocked(member: MemberHarness) -> Iterator[None]:
    """Simulate a hung disk by suspending the backend that holds the WAL write lock.

    The writer holds that lock, and no other, while it sleeps for commit_delay. If it was
    suspended at another moment, it may block no commit, or block logins too. Retry in that case.
    """
    sql(member.options, "CREATE TABLE t (i int)")
    writer, committer = connect(member.options), connect(member.options)
    writer.cursor().execute("SET commit_delay = 100000; SET commit_siblings = 0")
    writing = run_in_thread(writer, WRITE_FOREVER)
    wait_for("a commit", lambda: sql(member.options, "SELECT 1 FROM t LIMIT 1"))
    backend = psutil.Process(writer.info.backend_pid)
    is_blocked = False
    while not is_blocked:
        wait_for("the delay", lambda: backend.status() == psutil.STATUS_SLEEPING)
        with suspended(backend.pid):
            committing = run_in_thread(committer, "INSERT INTO t VALUES (2)")
            committing.join(0.5)
            is_blocked = waits_for_the_wal(committer)
            if is_blocked:
                yield
        committing.join()
    writer.cancel()
    writing.join()


def run_in_thread(session: Any, statement: str) -> threading.Thread:
    def run() -> None:
        with suppress(psycopg2.Error):
            session.cursor().execute(statement)

    thread = threading.Thread(target=run)
    thread.start()
    return thread


def waits_for_the_wal(session: Any) -> bool:
    """Return True if a new session can log in, and sees `session` wait for the WAL write lock."""
    login = {"password": SUPERUSER.password, "connect_timeout": 2}
    try:
        watcher = psycopg2.connect(**{**session.info.dsn_parameters, **login})
    except psycopg2.OperationalError:
        return False
    with closing(watcher), watcher.cursor() as cursor:
        cursor.execute(
            "SELECT wait_event LIKE 'WALWrite%%' FROM pg_stat_activity WHERE pid = %s",
            [session.info.backend_pid],
        )
        ((waits,),) = cursor.fetchall()
    return bool(waits)


@pytest.mark.slow
@pytest.mark.server
def test_blocked_commits_are_detected_by_a_probe_commit(primary: MemberHarness) -> None:
    """WAIT-05: with a hung disk, logins and reads still work."""
    with commits_blocked(primary):
        assert stalled_step(primary) == "commit"
        assert primary.observe().is_accepting
    wait_for_recovery(primary)


@pytest.mark.server
@needs_postgres(17, "pg_wait_events is new")
def test_expected_wait_event_names_exist(primary: MemberHarness) -> None:
    """WAIT-05: PostgreSQL occasionally renames wait events."""
    waits = sql(primary.options, "SELECT name FROM pg_wait_events")
    lowercase = {name.lower() for (name,) in waits}
    (listed,) = re.findall(r"wait_event\) IN\s+\((.*?)\)", PROBE_QUERY)
    names = set(re.findall(r"\w+", listed))
    assert names - lowercase == {"walwritelock"}  # the name up to version 12
    assert set(WAL_WAIT_EVENTS) - {name for (name,) in waits} == {"RecoveryWalAll"}


@pytest.mark.server
def test_one_hung_backend_is_not_a_server_hang(primary: MemberHarness) -> None:
    """WAIT-05: the next session is served."""
    server = LocalServer(primary.options)
    client = HealthProbe(server, CancelToken())
    with server.shared_session.borrow(CancelToken()) as session:
        backend = session.backend_pid
    assert client.is_served()
    with suspended(backend):
        assert not client.is_served()
        assert client.is_served()


@pytest.mark.slow
@pytest.mark.server
def test_server_at_its_connection_limit_is_not_hung(primary: MemberHarness) -> None:
    """A rejected connection is a response."""
    client = HealthProbe(LocalServer(primary.options), CancelToken())
    sessions = []
    with suppress(psycopg2.OperationalError):
        while True:
            sessions.append(connect(primary.options))
    assert len(sessions) > 10
    assert client.is_served()
    for session in sessions:
        session.close()


@pytest.mark.server
def test_probe_retries_soon_after_a_rejected_login(
    primary: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WAIT-05: a starting server rejects logins, and commits go unmonitored until a
    retry.
    """
    server = LocalServer(primary.options)
    client = HealthProbe(server, CancelToken())
    with monkeypatch.context() as patched:
        patched.setattr(
            LocalServer, "connect", Mock(side_effect=SessionFailed("starting up"))
        )
        assert client.is_served()
    assert client._next_login_at <= time.monotonic() + 1
    wait_for(
        "a session", lambda: client.is_served() and client.pending_step == "statement"
    )


def test_wal_disk_probe_leaves_no_files(tmp_path: Path) -> None:
    options = options_for(tmp_path)
    wal = options.data_dir / "pg_wal"
    wal.mkdir(parents=True)
    assert probe_wal_disk(LocalServer(options))
    assert list(wal.iterdir()) == []


@pytest.mark.slow
def test_hang_that_ends_before_it_is_reported_is_recorded_afterward(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    member.do(START_PRIMARY, PostgresStarted)
    with suspended(member.observe().postmaster_pid):
        time.sleep(8)  # The duration of the hang is the subject of the test.
    observed, _ = member.emitter.wait_for(
        ServiceObserved, lambda entry: True, "ServiceObserved message"
    )
    assert observed.silent_for == 0
    assert 3 <= observed.lasted <= 10


@pytest.mark.slow
@pytest.mark.server
def test_clients_that_wait_for_the_reader_of_the_log_are_reported(new_member):
    member = new_member.make(pace=probe_interval_factor(2))
    with (member.options.data_dir / "postgresql.auto.conf").open("a") as file:
        file.write("logging_collector = on\n")
    postmaster = psutil.Process(
        member.do(START_PRIMARY, PostgresStarted).postmaster_pid
    )
    (reader,) = (
        one for one in postmaster.children() if "logger" in " ".join(one.cmdline())
    )
    with closing(connect(member.options)) as client:
        with suspended(reader.pid):
            logging = run_in_thread(
                client, "DO $$BEGIN RAISE LOG '%', repeat('x', 999999); END$$"
            )
            member.emitter.wait_for(
                ServiceObserved,
                lambda entry: entry.message.waits_for == "log",
                "a hang",
            )
        logging.join()
    wait_for_recovery(member)
