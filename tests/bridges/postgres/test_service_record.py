"""The record of a real primary names what keeps its clients waiting or out."""

import os
import resource
import shutil
import signal
from contextlib import ExitStack, closing, contextmanager, suppress

import psycopg2
import pytest

from regnal.bridges.postgres.executor.monitor import Monitor
from regnal.messages.availability import LoginChecked
from regnal.messages.postgres import (
    PostgresStarted,
    PostgresStopped,
    PostmasterExited,
    SetSynchronousStandbys,
    SynchronousStandbysSet,
)
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from tests.bridges.postgres.recorder import START_PRIMARY, STOP_FAST
from tests.bridges.postgres.servers import connect, sql, suspended
from tests.bridges.postgres.test_service import commits_blocked
from tests.waiting import wait_for

pytestmark = pytest.mark.server


def wait_for_record(member, state, obstacle=None, *, kind=ServiceChanged):
    """Wait until that is the latest record, and return it."""

    def latest():
        messages = (one.message for one in reversed(member.emitter.emitted))
        return next((one for one in messages if isinstance(one, kind)), None)

    def matches():
        found = latest()
        return found and (found.state, getattr(found, "obstacle", None)) == expected

    expected = state, obstacle
    wait_for(f"the record {expected}", matches)
    return latest()


@contextmanager
def unreadable_data_directory(member, part=""):
    # The server panics if it must open a WAL file for pending records.
    sql(member.options, "CHECKPOINT")
    (member.options.data_dir / part).chmod(0)
    try:
        yield
    finally:
        (member.options.data_dir / part).chmod(0o700)


@contextmanager
def missing_shared_catalog(member):
    file = member.options.data_dir / "global" / "pg_filenode.map"
    moved = shutil.move(file, member.options.data_dir.parent)
    try:
        yield
    finally:
        shutil.move(moved, file)


@contextmanager
def no_connection_left(member):
    """Ordinary users are refused, while the superuser can still log in."""
    sql(member.options, "CREATE ROLE app LOGIN PASSWORD 'app'")
    with closing(connect(member.options)) as session:
        login = {**session.info.dsn_parameters, "user": "app", "password": "app"}
    with ExitStack() as sessions:

        def is_full():
            with suppress(psycopg2.OperationalError):
                while True:
                    sessions.enter_context(closing(psycopg2.connect(**login)))
            return member.bridge._monitor.record._tracker.recorded.state == "refusing"

        wait_for("a full server", is_full)
        yield


def unreadable_databases(member):
    return unreadable_data_directory(member, "base")


@contextmanager
def read_only_by_default(member):
    setting = "ALTER SYSTEM SET default_transaction_read_only = "
    sql(member.options, setting + "on", "SELECT pg_reload_conf()")
    yield
    sql(member.options, setting + "off", "SELECT pg_reload_conf()")


@contextmanager
def no_process_left(member):
    postmaster = member.postmaster_pid()
    limits = resource.prlimit(postmaster, resource.RLIMIT_NPROC)
    resource.prlimit(postmaster, resource.RLIMIT_NPROC, (1, limits[1]))
    try:
        yield
    finally:
        resource.prlimit(postmaster, resource.RLIMIT_NPROC, limits)


def locked_catalog(member):
    return closing(member.open_transaction("LOCK pg_authid"))


def suspended_postmaster(member):
    return suspended(member.postmaster_pid())


@pytest.mark.parametrize(
    ("fault", "state", "obstacle"),
    [
        (missing_shared_catalog, "refusing", "server_files"),
        (no_connection_left, "refusing", "connection_limit"),
        (read_only_by_default, "stalled", "read_only"),
        pytest.param(locked_catalog, "refusing", "login_lock", marks=pytest.mark.slow),
        pytest.param(
            no_process_left, "refusing", "connection_limit", marks=pytest.mark.slow
        ),
        pytest.param(
            unreadable_databases, "refusing", "data_directory", marks=pytest.mark.slow
        ),
        pytest.param(suspended_postmaster, "refusing", "hang", marks=pytest.mark.slow),
        pytest.param(commits_blocked, "stalled", "hang", marks=pytest.mark.slow),
    ],
)
def test_a_fault_and_its_end_are_recorded(primary, fault, state, obstacle):
    wait_for_record(primary, "serving")
    with fault(primary):
        assert wait_for_record(primary, state, obstacle).former_seen_ago is not None
    wait_for_record(primary, "serving")


def test_an_unreadable_data_directory_is_recorded(primary):
    wait_for_record(primary, "serving")
    with unreadable_data_directory(primary):
        record = wait_for_record(primary, "refusing", "data_directory")
        assert "Permission denied" in str(record.reason)
        assert not primary.observe().is_accepting
    wait_for_record(primary, "serving")


def test_the_exit_of_a_server_with_an_unreadable_data_directory_is_reported(primary):
    wait_for_record(primary, "serving")
    postmaster = primary.postmaster_pid()
    with unreadable_data_directory(primary):
        os.kill(postmaster, signal.SIGKILL)
        primary.emitter.wait_for(PostmasterExited, lambda _: True, "the exit")
        wait_for_record(primary, "absent")


def test_a_standby_that_cannot_read_its_databases_refuses_every_client(pair):
    _, standby = pair
    with unreadable_data_directory(standby, "base"):
        standby.emitter.wait_for(
            LoginChecked, lambda one: one.message.affects_every_client, "the refusal"
        )


def test_a_rejection_of_the_daemon_says_nothing_about_clients(primary):
    wait_for_record(primary, "serving")
    sql(primary.options, "ALTER ROLE postgres NOLOGIN")
    wait_for_record(primary, "unknown", "daemon_login")


def test_a_smart_shutdown_is_a_refusal(primary):
    wait_for_record(primary, "serving")
    os.kill(primary.postmaster_pid(), signal.SIGTERM)
    wait_for_record(primary, "refusing", "shutdown")


def test_a_silent_standby_stalls_commits_until_it_confirms(pair):
    primary, standby = pair
    name = standby.options.name
    primary.do(SetSynchronousStandbys(value=name, timeout=30), SynchronousStandbysSet)
    wait_for_record(primary, "confirming", kind=ConfirmationChanged)
    ((receiver,),) = sql(standby.options, "SELECT pid FROM pg_stat_wal_receiver")
    with suspended(receiver):
        sql(primary.options, "SET synchronous_commit = local", "CREATE TABLE t ()")
        assert wait_for_record(primary, "stalled", "standbys").standbys == (name,)
        assert (
            wait_for_record(primary, "silent", kind=ConfirmationChanged).standby == name
        )
    wait_for_record(primary, "serving")
    wait_for_record(primary, "confirming", kind=ConfirmationChanged)
    standby.do(STOP_FAST, PostgresStopped)
    wait_for_record(primary, "disconnected", kind=ConfirmationChanged)
    wait_for_record(primary, "stalled", "standbys")
    primary.do(STOP_FAST, PostgresStopped)
    wait_for_record(primary, "absent")
    assert not [
        one
        for one in standby.emitter.emitted
        if isinstance(one.message, ServiceChanged)
    ]


def test_the_probes_write_nothing_to_an_idle_database(primary):
    state = "SELECT txid_snapshot_xmax(txid_current_snapshot())"
    before, record = sql(primary.options, state), primary.bridge._monitor.record
    for _ in range(3):
        last = record._sampled_at
        wait_for("a sample", lambda last=last: record._sampled_at > last)
    assert sql(primary.options, state) == before


def test_the_probes_stay_out_of_the_statement_log(new_member, capfd):
    member = new_member.make()
    member.bridge.reconfigure(member.with_parameters(log_statement="all"))
    member.do(START_PRIMARY, PostgresStarted)
    wait_for_record(member, "serving")
    log = capfd.readouterr().err
    assert "statement:" in log
    assert "wal_sender_timeout" not in log


def test_a_failed_observation_is_not_the_last_healthy_one(primary, monkeypatch):
    def fail(*_):
        raise OSError("unexpected")

    assert primary.observe().is_accepting
    with monkeypatch.context() as patched:
        patched.setattr(Monitor, "_complete", fail)
        primary.bridge._monitor.request_observation()
        wait_for(
            "an unknown status",
            lambda: not primary.bridge._monitor.last_status().is_accepting,
        )
    primary.observe_until(lambda status: status.is_accepting, "observed again")
