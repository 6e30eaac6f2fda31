"""The checks that query a real server (CHECK-01, CHECK-04)."""

import re
import subprocess
from contextlib import closing

import psycopg2
import pytest

from regnal.bridges.checks import bridge as checks_bridge
from regnal.bridges.checks import (
    collations,
    databases,
    huge_pages,
    multixacts,
    server,
    transaction_ids,
)
from regnal.bridges.checks.bridge import ChecksBridge
from regnal.bridges.checks.server import ServerChecks
from regnal.bridges.postgres.process.run import CancelToken, find_binary
from regnal.messages.postgres import PostgresStarted, PostgresStopped
from regnal.messages.risks import RisksChecked
from tests.bridges.postgres.recorder import START_PRIMARY, STOP_FAST, MemberHarness
from tests.bridges.postgres.servers import connect, sql
from tests.waiting import wait_for

pytestmark = pytest.mark.server

OLD_COLLATION = "CREATE COLLATION old (provider = icu, locale = 'de', version = '1.0')"


@pytest.fixture
def checks(primary):
    with CancelToken() as cancel:
        yield ServerChecks(primary.bridge.server, cancel)


def find_risks(checks: ServerChecks) -> dict[str, str]:
    checks.check_transaction_ids()
    checks.check_installation()
    return {risk.code: risk.text for risk in checks.risks}


def run_in(member: MemberHarness, database: str, *statements: str) -> None:
    with closing(connect(member.options, database)) as session:
        for statement in statements:
            session.cursor().execute(statement)


def leave_transaction_ids(member: MemberHarness, count: int) -> None:
    """Restart the server with about `count` IDs left until it refuses writes."""
    ((oldest, version),) = sql(
        member.options,
        "SELECT min(datfrozenxid::text::int), current_setting('server_version_num')::int"
        " FROM pg_database",
    )
    xid = oldest + 2**31 - (3 if version >= 140000 else 1) * 10**6 - count
    member.do(STOP_FAST, PostgresStopped)
    data = member.options.data_dir
    program = find_binary(member.options, "pg_resetwal")
    subprocess.run([program, "-x", str(xid), data], check=True, capture_output=True)
    (data / "pg_xact" / f"{xid >> 20:04X}").write_bytes(bytes(256 << 10))
    member.do(START_PRIMARY, PostgresStarted)
    # Before 12.8, pg_resetwal also moves the oldest ID. This computes it again.
    sql(member.options, "VACUUM pg_am")


def test_collation_counts_while_an_index_uses_it(primary, checks):
    if not sql(
        primary.options, "SELECT 1 FROM pg_collation WHERE collname = 'de-x-icu'"
    ):
        pytest.skip("this build of PostgreSQL has no ICU")
    sql(primary.options, "CREATE DATABASE app")
    run_in(primary, "app", OLD_COLLATION, "CREATE TABLE t (a text COLLATE old)")
    assert find_risks(checks) == {}

    run_in(primary, "app", "CREATE INDEX ON t (a)")
    assert "instead of 1.0" in find_risks(checks)["OTHER_COLLATIONS"]
    assert checks.other_collations.startswith("old ")

    run_in(primary, "app", "ALTER COLLATION old REFRESH VERSION")
    assert (find_risks(checks), checks.other_collations) == ({}, None)


def test_imported_collation_stands_in_for_an_unrecorded_default(
    primary, checks, monkeypatch
):
    monkeypatch.setattr(collations, "DEFAULT_VERSION_SINCE", 99)
    assert find_risks(checks) == {}
    sql(
        primary.options,
        "UPDATE pg_collation SET collversion = '1.0' FROM pg_database"
        " WHERE datname = 'postgres' AND lower(collname) ="
        " lower(replace(datcollate, '-', ''))",
    )
    assert "OTHER_COLLATIONS" in find_risks(checks)


def test_later_rounds_visit_the_remaining_databases(primary, checks, monkeypatch):
    monkeypatch.setattr(server, "MAX_DATABASES", 1)
    sql(primary.options, "CREATE DATABASE z")
    run_in(primary, "z", "UPDATE pg_extension SET extname = 'gone'")
    assert find_risks(checks) == {}
    for _ in range(2):
        assert "(gone)" in find_risks(checks)["EXTENSION_MISSING"]
    sql(primary.options, "DROP DATABASE z")
    assert find_risks(checks) == {}


def test_database_name_in_another_encoding_is_skipped(primary, checks):
    name = "decode('636166e9', 'hex')::text"
    run_in(
        primary,
        "postgres",
        "CREATE DATABASE plain",
        "CREATE CAST (bytea AS text) WITHOUT FUNCTION",
    )
    run_in(
        primary,
        "postgres",
        f"UPDATE pg_database SET datname = {name} WHERE datname = 'plain'",
    )
    assert find_risks(checks) == {}


def test_files_that_the_next_start_or_an_extension_needs_are_missed(primary, checks):
    sql(
        primary.options,
        "ALTER SYSTEM SET shared_preload_libraries = plpgsql, '$libdir/plpgsql', absent",
        "UPDATE pg_proc SET probin = '$libdir/gone' WHERE proname = 'plpgsql_validator'",
    )
    assert find_risks(checks) == {
        "LIBRARY_MISSING": "its host lacks absent of shared_preload_libraries",
        "EXTENSION_MISSING": "its host lacks the files of an installed extension (plpgsql)",
    }


def test_wraparound_is_announced_and_then_reported_exactly(new_member):
    member = new_member.make()
    member.bridge.reconfigure(member.with_parameters(wal_level="logical"))
    member.do(START_PRIMARY, PostgresStarted)
    # With a prepared transaction of this age, the start would write 8 GB to pg_subtrans.
    sql(member.options, "SELECT pg_create_logical_replication_slot('old', 'pgoutput')")
    leave_transaction_ids(member, 20)
    with CancelToken() as cancel:
        checks = ServerChecks(member.bridge.server, cancel)
        texts = set()
        while risks := find_risks(checks):
            texts.add(risks["TRANSACTION_IDS_LOW"])
            try:
                sql(member.options, "SELECT txid_current()")
            except psycopg2.errors.ProgramLimitExceeded:  # Autovacuum took the last ID.
                assert find_risks(checks) == {}

    (text,) = texts
    assert "fewer than 1 million" in text
    assert "replication slot old prevents" in text
    assert "replication slot old prevents" in str(checks.transaction_ids.wraparound)
    with pytest.raises(psycopg2.Error, match="wraparound"):
        sql(member.options, "SELECT txid_current()")


def test_prepared_transaction_is_named_if_it_prevents_freezing(
    primary, checks, monkeypatch
):
    monkeypatch.setattr(transaction_ids, "WRAPAROUND_AGE", 4_000_000)
    primary.bridge.reconfigure(primary.with_parameters(max_prepared_transactions="1"))
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "BEGIN", "CREATE TABLE t ()", "PREPARE TRANSACTION 'left'")
    assert "have not been frozen" in find_risks(checks)["TRANSACTION_IDS_LOW"]

    run_in(primary, "postgres", *["SELECT txid_current()"] * 1000)
    assert "prepared transaction 'left'" in find_risks(checks)["TRANSACTION_IDS_LOW"]


def test_invalid_database_has_no_age_and_no_collation(primary, checks):
    sql(
        primary.options,
        "CREATE DATABASE dropped",
        "UPDATE pg_database SET datconnlimit = -2, datfrozenxid = '2148483648',"
        " datminmxid = '2148483648' WHERE datname = 'dropped'",
    )
    if sql(primary.options, "SELECT 1 FROM pg_settings WHERE name = 'archive_library'"):
        sql(
            primary.options,
            "UPDATE pg_database SET datcollversion = '1' WHERE datname = 'dropped'",
        )
    assert (find_risks(checks), checks.transaction_ids.wraparound) == ({}, None)


def test_multixact_exhaustion_is_announced_and_then_reported_exactly(primary, checks):
    primary.bridge.reconfigure(primary.with_parameters(max_prepared_transactions="1"))
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "CREATE TABLE t AS SELECT 1", "CREATE TABLE held AS SELECT 1")
    sql(primary.options, "BEGIN", "TABLE held FOR SHARE", "PREPARE TRANSACTION 'left'")
    ((version,),) = sql(primary.options, "SHOW server_version_num")
    multixact = 2**31 - (3_000_000 if int(version) >= 140000 else 100) - 3
    primary.do(STOP_FAST, PostgresStopped)
    data = primary.options.data_dir
    program = find_binary(primary.options, "pg_resetwal")
    subprocess.run([program, "-m", f"{multixact},1", data], check=True)
    segment = multixact >> (15 if int(version) >= 190000 else 16)
    (data / f"pg_multixact/offsets/{segment:04X}").write_bytes(bytes(256 << 10))
    primary.do(START_PRIMARY, PostgresStarted)
    lock_twice = ("BEGIN", "TABLE t FOR SHARE", "SAVEPOINT s", "TABLE t FOR UPDATE")

    for _ in range(3):
        assert "fewer than 1 million" in find_risks(checks)["MULTIXACTS_LOW"]
        run_in(primary, "postgres", *lock_twice, "COMMIT")

    assert list(find_risks(checks)) == ["MULTIXACTS_EXHAUSTED"]
    with pytest.raises(psycopg2.Error, match="wraparound"):
        run_in(primary, "postgres", *lock_twice)
    sql(primary.options, "INSERT INTO t VALUES (2)")
    assert checks.transaction_ids.wraparound is None


def test_multixact_members_are_counted_by_their_files(primary, checks, monkeypatch):
    monkeypatch.setattr(multixacts, "MAX_MEMBERS", 1_000_100_000)
    assert find_risks(checks) == {}
    (primary.options.data_dir / "pg_multixact/members/0001").touch()
    is_limited = sql(primary.options, "SHOW server_version_num") < [("190000",)]
    text = find_risks(checks).get("MULTIXACTS_LOW", "")
    assert ("1000 million multixact members" in text) == is_limited


def test_database_whose_locale_is_missing_is_a_risk_until_it_is_dropped(
    primary, checks
):
    sql(
        primary.options,
        "CREATE DATABASE app",
        "UPDATE pg_database SET datctype = 'xx_XX.UTF-8' WHERE datname = 'app'",
    )
    assert find_risks(checks) == {
        "DATABASE_REFUSED": "its PostgreSQL refuses connections to a database (app): "
        "database locale is incompatible with operating system"
    }
    sql(primary.options, "DROP DATABASE app")
    assert find_risks(checks) == {}


def test_database_without_its_files_does_not_count_as_dropped(primary, checks):
    sql(primary.options, "CREATE DATABASE app")
    ((oid,),) = sql(
        primary.options, "SELECT oid FROM pg_database WHERE datname = 'app'"
    )
    directory = primary.options.data_dir / "base" / str(oid)
    sql(primary.options, "CHECKPOINT")
    moved = directory.rename(directory.with_name("moved"))
    assert list(find_risks(checks)) == ["DATABASE_REFUSED"]
    moved.rename(directory)
    assert find_risks(checks) == {}


def test_database_that_is_dropped_during_a_round_is_ignored(
    primary, checks, monkeypatch
):
    sql(primary.options, "CREATE DATABASE app")
    connect_as_daemon = primary.bridge.server.connect

    def drop_first(*arguments, database, **options):
        if database == "app":
            sql(primary.options, "DROP DATABASE app")
        return connect_as_daemon(*arguments, database=database, **options)

    monkeypatch.setattr(primary.bridge.server, "connect", drop_first)
    assert find_risks(checks) == {}


def test_database_that_does_not_admit_the_daemon_is_ignored(primary, checks):
    sql(primary.options, "CREATE DATABASE app")
    rules = primary.options.data_dir / "pg_hba.conf"
    rules.write_text(
        f"local app all reject\nhost app all all reject\n{rules.read_text()}"
    )
    sql(primary.options, "SELECT pg_reload_conf()")

    def is_rejected() -> bool:
        try:
            connect(primary.options, "app").close()
        except psycopg2.OperationalError:
            return True
        return False

    wait_for("the reload", is_rejected)
    assert (find_risks(checks), find_risks(checks)) == ({}, {})


def test_database_that_cannot_be_checked_twice_in_a_row_is_a_risk(primary, checks):
    sql(primary.options, "CREATE DATABASE app")
    rename = "UPDATE pg_class SET relname = '{}' WHERE relname = '{}'"
    run_in(primary, "app", rename.format("hidden", "pg_available_extensions"))
    assert find_risks(checks) == {}
    assert "(app)" in find_risks(checks)["DATABASE_UNCHECKED"]
    run_in(primary, "app", rename.format("pg_available_extensions", "hidden"))
    assert find_risks(checks) == {}


def test_huge_pages_are_counted_for_the_pending_shared_buffers(
    primary, checks, monkeypatch
):
    monkeypatch.setattr(huge_pages, "_read_default_size_kb", lambda: 2048)
    monkeypatch.setattr(huge_pages, "_count_pages", lambda pool: 500)
    sql(primary.options, "ALTER SYSTEM SET huge_pages = on")
    assert find_risks(checks) == {}
    sql(primary.options, "ALTER SYSTEM SET shared_buffers = '2GB'")
    text = find_risks(checks)["HUGE_PAGES_MISSING"]
    (needed,) = re.findall(r"at least (\d+) huge pages", text)
    assert 1024 < int(needed) < 1100  # 2 GB of buffers, and their overhead


def test_checks_that_keep_failing_are_a_risk(primary, monkeypatch):
    monkeypatch.setattr(checks_bridge, "RETRY_INTERVAL", 0.05)
    monkeypatch.setattr(checks_bridge, "SETTLE_TIME", 0.05)
    monkeypatch.setattr(databases, "DATABASES_QUERY", "TABLE databases")
    bridge = ChecksBridge(primary.bridge.server, (), primary.emitter, lambda: None)
    bridge.note_status(primary.observe())
    bridge.start()

    def is_unchecked(one):
        return checks_bridge.UNCHECKED in one.message.risks

    try:
        primary.emitter.wait_for(RisksChecked, is_unchecked, "the risk")
        before = len(primary.emitter.emitted)
        monkeypatch.setattr(databases, "DATABASES_QUERY", "SELECT WHERE false")
        primary.emitter.wait_for(
            RisksChecked, lambda one: not is_unchecked(one), "its end", before
        )
    finally:
        bridge.stop()


@pytest.mark.slow
def test_reload_starts_a_round_whose_result_is_reported(primary):
    bridge = ChecksBridge(primary.bridge.server, (), primary.emitter, lambda: None)
    sql(primary.options, "ALTER SYSTEM SET shared_preload_libraries = absent")
    bridge.note_status(primary.observe())
    bridge.start()
    try:
        primary.emitter.wait_for(RisksChecked, lambda one: one.message.risks, "a risk")
        sql(primary.options, "ALTER SYSTEM RESET shared_preload_libraries")
        bridge.reconfigure(())
        primary.emitter.wait_for(
            RisksChecked, lambda one: not one.message.risks, "its end"
        )
    finally:
        bridge.stop()


@pytest.mark.slow
def test_journal_failure_is_a_risk_while_it_lasts(primary):
    failures = ["[Errno 28] No space left on device"]
    server, emitter = primary.bridge.server, primary.emitter
    bridge = ChecksBridge(server, (), emitter, lambda: failures[-1])

    def is_reported(one):
        return any(risk.code == "JOURNAL_NOT_WRITTEN" for risk in one.message.risks)

    bridge.start()
    try:
        emitter.wait_for(RisksChecked, is_reported, "the risk")
        failures.append(None)
        bridge.note_journal_change()
        emitter.wait_for(RisksChecked, lambda one: not is_reported(one), "its end")
    finally:
        bridge.stop()


@pytest.mark.parametrize(
    ("settings", "codes"),
    [
        (("fsync = off",), ["FSYNC_OFF"]),
        (("synchronous_commit = remote_write",), []),
        (
            ("synchronous_commit = remote_write", "synchronous_standby_names = pg2"),
            ["REMOTE_WRITE"],
        ),
    ],
)
def test_weak_durability_is_read_from_the_server(primary, checks, settings, codes):
    for setting in settings:
        sql(primary.options, f"ALTER SYSTEM SET {setting}")
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(START_PRIMARY, PostgresStarted)
    assert list(find_risks(checks)) == codes
