"""Tests for bootstrapping on real servers: initdb, custom methods, roles and hooks."""

import os
import shutil
import stat
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from regnal.bridges.postgres.options import AccountCredentials
from regnal.bridges.postgres.pgdata.data_directory import examine
from regnal.bridges.postgres.provision import bootstrap
from regnal.messages.postgres import (
    CancelOperation,
    CustomBootstrapProgressed,
    DatabaseInitialised,
    InitialiseDatabase,
    OperationCancelled,
    OperationFailed,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import (
    BIN_DIR,
    REPLICATION,
    REWIND,
    SUPERUSER,
    options_for,
    sql,
)
from tests.servers.ports import free_port
from tests.servers.postgres import needs_postgres, postgres_major

pytestmark = pytest.mark.server

CREATE = InitialiseDatabase()
INITDB = [{"encoding": "UTF8"}, {"locale": "C"}, "no-sync", "data-checksums"]
HAS_CONTRIB = (BIN_DIR.parent / "lib" / "pg_stat_statements.so").exists()
NewCluster = Callable[..., MemberHarness]


@pytest.fixture
def new_cluster(sandbox: Path) -> Iterator[NewCluster]:
    """A factory for members without data that takes their `bootstrap` section."""
    members: list[MemberHarness] = []

    def make(
        bootstrap: dict[str, Any], name: str = "pg1", **changes: Any
    ) -> MemberHarness:
        options = options_for(
            sandbox, name, bootstrap={"initdb": INITDB, **bootstrap}, **changes
        )
        members.append(MemberHarness(options))
        return members[-1]

    yield make
    for member in members:
        member.close()


def write_script(folder: Path, name: str, text: str) -> str:
    path = folder / name
    path.write_text(f"#!/bin/sh\nset -eu\n{text}\n")
    path.chmod(0o755)
    return str(path)


def show_settings(member: MemberHarness, *names: str) -> list[str]:
    return [sql(member.options, f"SHOW {name}")[0][0] for name in names]


def server_log(capfd: pytest.CaptureFixture[str]) -> str:
    return capfd.readouterr().err


def test_new_cluster_runs_as_primary_with_the_configured_settings(
    new_cluster: NewCluster,
) -> None:
    member = new_cluster({}, parameters={"work_mem": "7MB", "max_connections": "60"})

    done = member.do(CREATE, DatabaseInitialised)

    status = member.observe()
    assert status.is_primary
    assert status.system_identifier == done.system_identifier
    assert not status.pending_restart
    assert show_settings(
        member, "data_checksums", "work_mem", "max_connections", "wal_log_hints"
    ) == ["on", "7MB", "60", "on"]
    assert show_settings(member, "cluster_name", "server_encoding") == ["demo", "UTF8"]


def test_accounts_exist_and_need_their_passwords(new_cluster: NewCluster) -> None:
    """BOOT-16: the superuser, replication and rewind roles use SCRAM over TCP.

    Before PostgreSQL 11 the rewind role would be useless, so it is not created.
    """
    member = new_cluster({})

    member.do(CREATE, DatabaseInitialised)

    roles = sql(
        member.options,
        "SELECT rolname, rolsuper, rolreplication, rolcanlogin FROM pg_roles"
        " WHERE rolname !~ '^pg_' ORDER BY rolname",
    )
    assert roles[:2] == [
        (SUPERUSER.username, True, True, True),
        (REPLICATION.username, False, True, True),
    ]
    if postgres_major() >= 11:
        assert roles[2:] == [(REWIND.username, False, False, True)]
        granted = sql(
            member.options,
            "SELECT count(*) FROM pg_proc WHERE proname IN ('pg_ls_dir', 'pg_stat_file',"
            f" 'pg_read_binary_file') AND has_function_privilege('{REWIND.username}',"
            " oid, 'EXECUTE')",
        )
        assert granted == [(4,)]
    with pytest.raises(psycopg2.OperationalError, match="password"):
        psycopg2.connect(
            host="127.0.0.1",
            port=member.options.port,
            user=REPLICATION.username,
            password="wrong",
            dbname="postgres",
        )


@pytest.mark.parametrize(
    ("section", "changes"),
    [
        ({}, {"superuser": AccountCredentials("postgres", "#FIXME")}),
        ({}, {"replication": AccountCredentials("replicator", "#FIXME")}),
        ({}, {"replication": AccountCredentials("#FIXME", "secret")}),
        ({}, {"rewind": AccountCredentials("rewinder", "#FIXME")}),
        ({"users": {"legacy": {"password": "#FIXME"}}}, {}),
        (
            {"method": "mine", "mine": {"command": "false"}},
            {"superuser": AccountCredentials("postgres", "#FIXME")},
        ),
    ],
)
def test_no_cluster_is_created_with_a_placeholder(
    new_cluster: NewCluster, section: dict[str, Any], changes: dict[str, Any]
) -> None:
    member = new_cluster(section, **changes)

    outcome = member.do(CREATE, OperationFailed)

    assert "placeholder #FIXME; replace it" in str(outcome.reason)
    assert member.observe().process == "absent"


def test_no_password_reaches_the_servers_log(
    new_cluster: NewCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    """BOOT-17, P-PG-02, P-PG-03: this holds even if every statement is logged."""
    member = new_cluster(
        {"users": {"legacy": {"password": "50% of a'b\\c", "options": ["CREATEDB"]}}},
        parameters={
            "log_statement": "all",
            "log_min_duration_statement": 0,
            "log_min_messages": "debug1",
            "shared_preload_libraries": "pg_stat_statements" if HAS_CONTRIB else "",
        },
    )

    member.do(CREATE, DatabaseInitialised)

    log = server_log(capfd)
    assert "SHOW" in log or "statement:" in log
    for secret in (SUPERUSER, REPLICATION, REWIND):
        assert str(secret.password) not in log
    assert "50%" not in log
    session = psycopg2.connect(
        host="127.0.0.1",
        port=member.options.port,
        user="legacy",
        password="50% of a'b\\c",
        dbname="postgres",
    )
    session.close()


def test_lines_of_bootstrap_pg_hba_are_added_to_the_file_of_initdb(
    new_cluster: NewCluster,
) -> None:
    """BOOT-02, docs/wire-contract.md 6.6: this applies only if postgresql.pg_hba is not
    set.
    """
    line = "host all guest 192.0.2.1/32 reject"
    member = new_cluster({"pg_hba": [line]}, pg_hba=None)

    member.do(CREATE, DatabaseInitialised)

    text = (member.options.data_dir / "pg_hba.conf").read_text()
    assert text.endswith(f"{line}\n")
    assert "127.0.0.1/32" in text


def test_postgresql_pg_hba_overrides_bootstrap_pg_hba(new_cluster: NewCluster) -> None:
    member = new_cluster({"pg_hba": ["host all other 192.0.2.1/32 reject"]})

    member.do(CREATE, DatabaseInitialised)

    text = (member.options.data_dir / "pg_hba.conf").read_text()
    assert "192.0.2.1" not in text
    assert "scram-sha-256" in text


@pytest.mark.parametrize(
    ("chosen", "expected"),
    [([], "on"), (["no-data-checksums"], "off"), ([{"data-checksums": False}], "off")],
)
@pytest.mark.parametrize("is_mount_point", [False, True])
def test_new_database_has_checksums_unless_the_file_decides_otherwise(
    new_cluster: NewCluster, chosen: list[Any], expected: str, is_mount_point: bool
) -> None:
    member = new_cluster({"initdb": ["no-sync", *chosen]})
    if is_mount_point:
        (member.options.data_dir / "lost+found" / "#12").mkdir(parents=True)

    member.do(CREATE, DatabaseInitialised)

    assert show_settings(member, "data_checksums") == [expected]


def test_option_that_would_break_initdb_is_rejected(new_cluster: NewCluster) -> None:
    """P-CFG-23, docs/wire-contract.md 6.4: in every notation."""
    member = new_cluster({"initdb": {"pgdata": "/tmp/elsewhere"}})

    outcome = member.do(CREATE, OperationFailed)

    assert "pgdata" in str(outcome.reason)
    assert examine(member.options) in ("missing", "empty")


@pytest.mark.slow
def test_the_hook_gets_a_connection_string_without_a_password(
    new_cluster: NewCluster, sandbox: Path
) -> None:
    """BOOT-13, BOOT-14, docs/contracts.md#post_bootstrap: the hook can connect with that string."""
    hook = write_script(
        sandbox,
        "hook",
        f'echo "$#|$1|$PGOPTIONS" > {sandbox}/said\n'
        f'{BIN_DIR}/psql "$1" -Atc "SHOW synchronous_commit" >> {sandbox}/said\n'
        f'{BIN_DIR}/psql "$1" -c "CREATE TABLE made_by_hook()"',
    )
    member = new_cluster({"post_bootstrap": hook})

    member.do(CREATE, DatabaseInitialised)

    first, second = (sandbox / "said").read_text().splitlines()
    count, dsn, environment = first.split("|")
    assert count == "1"
    assert str(SUPERUSER.password) not in dsn
    assert f"user={SUPERUSER.username}" in dsn
    assert environment == "-c synchronous_commit=local -c statement_timeout=0"
    assert second == "local"
    assert sql(member.options, "SELECT to_regclass('made_by_hook') IS NOT NULL") == [
        (True,)
    ]
    mode = stat.S_IMODE(member.options.pgpass.stat().st_mode)
    assert mode == 0o600


def test_missing_synchronous_standby_does_not_block_the_bootstrap(
    new_cluster: NewCluster,
) -> None:
    """SYNC-14: the bootstrap commits everything locally."""
    member = new_cluster({}, parameters={"synchronous_standby_names": "nobody"})

    member.do(CREATE, DatabaseInitialised)

    assert show_settings(member, "synchronous_standby_names") == ["nobody"]


def test_partially_restored_data_directory_is_not_inspected(
    new_cluster: NewCluster, sandbox: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """BOOT-18: a restore has written the first bytes of pg_control."""
    marker, proceed = sandbox / "pg_control_is_there", sandbox / "go_on"
    os.mkfifo(proceed)
    proceed.chmod(0o666)
    restore = write_script(
        sandbox,
        "restore",
        f"data=${{2#--datadir=}}; mkdir -p $data/global\n"
        f"printf 1234567890123456 > $data/global/pg_control\n"
        f"touch {marker}; read line < {proceed}; exit 1",
    )
    member = new_cluster({"method": "restore", "restore": {"command": restore}})
    command_id = member.send(CREATE)
    member.wait_until(marker.exists)

    status, logged = member.observe(), list(caplog.records)
    proceed.write_text("now\n")

    assert (status.process, status.system_identifier) == ("absent", None)
    assert [record for record in logged if "pg_controldata" in record.msg] == []
    assert isinstance(member.outcome_of(command_id), OperationFailed)


def test_a_failing_hook_fails_the_bootstrap_and_stops_the_server(
    new_cluster: NewCluster, sandbox: Path
) -> None:
    """BOOT-13, BOOT-19: the older option name `post_init` also works."""
    hook = write_script(sandbox, "hook", "echo went wrong; exit 3")
    member = new_cluster({"post_init": hook})

    outcome = member.do(CREATE, OperationFailed)

    assert "status 3" in str(outcome.reason)
    assert "went wrong" in outcome.output
    assert member.observe().process == "absent"


@pytest.mark.slow
@needs_postgres(14, "the daemon's roles are trusted until they have passwords")
def test_bootstrap_fails_if_the_server_rejects_all_connections(
    new_cluster: NewCluster, sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BOOT-19: an external pg_hba.conf rejects the daemon, which reports that and gives
    up.
    """
    monkeypatch.setattr(bootstrap, "LOGIN_TIMEOUT", 0.5)
    lines = sandbox / "lines"
    lines.write_text("host all all all reject\n")
    sockets = {"unix_socket_directories": str(sandbox)}
    member = new_cluster({}, parameters={**sockets, "hba_file": str(lines)})

    failed = member.do(CREATE, OperationFailed)

    assert failed.reason.code == "CONNECTION_FAILED"
    assert "pg_hba.conf" in str(failed.reason)


def test_a_bootstrap_can_be_cancelled_at_any_time(
    new_cluster: NewCluster, sandbox: Path
) -> None:
    """BOOT-30: the hook hangs, and the server is stopped along with it."""
    hook = write_script(sandbox, "hook", f"touch {sandbox}/began; exec sleep 600")
    member = new_cluster({"post_bootstrap": hook})
    command_id = member.send(CREATE)
    member.wait_until((sandbox / "began").exists)

    member.send(CancelOperation(reason="stop requested"))

    assert isinstance(member.outcome_of(command_id), OperationCancelled)
    assert member.observe().process == "absent"
    assert member.observe().data_directory == "missing"


def test_existing_data_is_never_overwritten(
    new_cluster: NewCluster, template: Path
) -> None:
    """BOOT-22: this applies to valid and invalid data directories."""
    member = new_cluster({})
    shutil.copytree(template, member.options.data_dir)

    member.do(CREATE, OperationFailed)

    assert (member.options.data_dir / "global" / "pg_control").exists()


# Custom methods. These tests restore a cold copy of another cluster, whose superuser
# password differs from the configured one.


@pytest.fixture
def backup(sandbox: Path) -> Path:
    """A cold copy of another cluster, with its WAL archived elsewhere."""
    data_dir, archive = sandbox / "backup", sandbox / "archive"
    archive.mkdir()
    run(f"{BIN_DIR}/initdb", "-D", str(data_dir), "-U", "postgres", "-A", "trust", "-N")
    port = str(free_port())
    (data_dir / "postgresql.auto.conf").write_text(
        f"archive_mode = on\narchive_command = 'cp %p {archive}/%f'\n"
        f"unix_socket_directories = '{sandbox}'\nport = {port}\n"
        "listen_addresses = ''\nmax_connections = 300\nfsync = off\n"
    )
    pg_ctl = (f"{BIN_DIR}/pg_ctl", "-D", str(data_dir), "-w")
    run(*pg_ctl, "-l", str(sandbox / "backup.log"), "start")
    psql = (f"{BIN_DIR}/psql", "-h", str(sandbox), "-p", port, "-U", "postgres")
    run(*psql, "-c", "CREATE USER postgres_friend")
    copy = sandbox / "base"
    run(
        f"{BIN_DIR}/pg_basebackup",
        *("-D", str(copy), "-h", str(sandbox), "-p", port, "-U", "postgres"),
        *("-X", "none", "-c", "fast"),
    )
    run(*psql, "-c", "CREATE TABLE restored AS SELECT 42 AS answer")
    run(*psql, "-c", "SELECT pg_switch_wal()")
    run(*pg_ctl, "-m", "fast", "stop")
    (copy / "postgresql.auto.conf").write_text("")
    return copy


def run(*argv: str) -> None:
    subprocess.run(argv, check=True, capture_output=True, timeout=120)


def test_a_custom_method_replaces_initdb(
    new_cluster: NewCluster, sandbox: Path, template: Path
) -> None:
    """BOOT-03, BOOT-09, BOOT-10, PG-11, P-CFG-21: arguments, unknown passwords, hba."""
    method = write_script(
        sandbox,
        "restore",
        f'echo "$*" > {sandbox}/said\ncp -a {template}/. "${{2#--datadir=}}"',
    )
    line = "host all guest 192.0.2.1/32 reject"
    member = new_cluster(
        {
            "method": "mine",
            "mine": {"command": method, "level": "5"},
            "pg_hba": [line],
        },
        pg_hba=None,
    )

    member.do(CREATE, DatabaseInitialised)

    stages = [
        entry.message.stage
        for entry in member.emitter.emitted
        if isinstance(entry.message, CustomBootstrapProgressed)
    ]
    assert stages == ["running", "starting"]
    assert (sandbox / "said").read_text().split() == [
        "--scope=demo",
        f"--datadir={member.options.data_dir}",
        "--level=5",
    ]
    text = (member.options.data_dir / "pg_hba.conf").read_text()
    assert text.endswith(f"{line}\n")
    assert "samehost trust" not in text
    status = member.observe()
    assert status.is_primary
    assert not status.pending_restart


def test_no_restart_is_pending_during_a_custom_bootstrap(
    new_cluster: NewCluster, sandbox: Path, template: Path
) -> None:
    """P-CFG-14: this includes changes by another client to parameters that Regnal
    controls.
    """
    started, proceed = sandbox / "began", sandbox / "go-on"
    method = write_script(sandbox, "restore", f"cp -a {template}/. {sandbox}/pg1")
    hook = write_script(
        sandbox,
        "hook",
        f"touch {started}\nwhile [ ! -e {proceed} ]; do sleep 0.01; done",
    )
    member = new_cluster(
        {"method": "mine", "mine": {"command": method}, "post_bootstrap": hook}
    )
    command_id = member.send(CREATE)
    member.wait_until(started.exists)
    sql(
        member.options,
        "ALTER SYSTEM SET hot_standby = off",
        "ALTER SYSTEM SET max_connections = 77",
        "SELECT pg_reload_conf()",
    )
    assert not member.observe().pending_restart
    proceed.touch()
    assert isinstance(member.outcome_of(command_id), DatabaseInitialised)
    assert not member.observe().pending_restart


def test_a_custom_method_may_take_no_arguments(
    new_cluster: NewCluster, sandbox: Path, template: Path
) -> None:
    """BOOT-04, BOOT-11, BOOT-12: it may also omit pg_hba.conf and pg_ident.conf."""
    target = sandbox / "pg1"
    method = write_script(
        sandbox,
        "restore",
        f'echo "$#" > {sandbox}/said\ncp -a {template}/. {target}\n'
        f"rm {target}/pg_hba.conf {target}/pg_ident.conf",
    )
    member = new_cluster(
        {"method": "mine", "mine": {"command": method, "no_params": True}}, pg_hba=None
    )

    member.do(CREATE, DatabaseInitialised)

    assert (sandbox / "said").read_text() == "0\n"
    assert (target / "pg_ident.conf").exists()
    assert "trust" not in (target / "pg_hba.conf").read_text()


def test_a_custom_method_that_fails_fails_the_bootstrap(
    new_cluster: NewCluster, sandbox: Path
) -> None:
    method = write_script(sandbox, "restore", "echo no backup; exit 7")
    member = new_cluster({"method": "mine", "mine": {"command": method}})

    outcome = member.do(CREATE, OperationFailed)

    assert "status 7" in str(outcome.reason)
    assert "no backup" in outcome.output


def test_a_custom_method_must_leave_a_data_directory(new_cluster: NewCluster) -> None:
    member = new_cluster({"method": "mine", "mine": {"command": "true"}})

    outcome = member.do(CREATE, OperationFailed)

    assert outcome.reason.code == "DATA_DIRECTORY_INVALID"


@pytest.mark.slow
def test_a_cluster_is_recovered_from_a_backup_and_its_archive(
    new_cluster: NewCluster, sandbox: Path, backup: Path
) -> None:
    """BOOT-05, BOOT-07, BOOT-08, P-CFG-24: the backup has a higher max_connections.

    Afterward the configured settings are in effect and no restart is pending.
    """
    archive = sandbox / "own-archive"
    archive.mkdir()
    hook = write_script(sandbox, "hook", f"ls {archive} | wc -l > {sandbox}/archived")
    method = write_script(sandbox, "restore", f"cp -a {backup}/. {sandbox}/pg1")
    member = new_cluster(
        {
            "method": "pitr",
            "pitr": {
                "command": method,
                "recovery_conf": {
                    "restore_command": f"cp {sandbox}/archive/%f %p",
                    "recovery_target_timeline": "latest",
                },
            },
            "post_bootstrap": hook,
        },
        parameters={
            "unix_socket_directories": str(sandbox),
            "max_connections": 50,
            "archive_mode": "on",
            "archive_command": f"cp %p {archive}/%f",
        },
    )

    member.do(CREATE, DatabaseInitialised)

    assert sql(member.options, "SELECT answer FROM restored") == [(42,)]
    assert show_settings(member, "hot_standby", "max_connections") == ["on", "50"]
    status = member.observe()
    assert status.timeline == 2
    assert not status.pending_restart
    assert not (member.options.data_dir / "recovery.signal").exists()
    # Archiving starts only after the bootstrap is complete.
    assert (sandbox / "archived").read_text().strip() == "0"
    # After a reload, the archiver of PostgreSQL 12 sleeps until the next segment or minute.
    sql(member.options, "SELECT pg_switch_wal()")
    member.wait_until((archive / "00000002.history").exists)
    assert (
        "restore_command"
        not in (member.options.data_dir / "postgresql.conf").read_text()
    )


@pytest.mark.slow
def test_a_recovery_ends_at_the_target_that_was_given(
    new_cluster: NewCluster, sandbox: Path, backup: Path
) -> None:
    """BOOT-05: the target is before the creation of the table."""
    method = write_script(sandbox, "restore", f"cp -a {backup}/. {sandbox}/pg1")
    recovery_conf = {
        "restore_command": f"cp {sandbox}/archive/%f %p",
        "recovery_target": "immediate",
    }
    member = new_cluster(
        {"method": "pitr", "pitr": {"command": method, "recovery_conf": recovery_conf}}
    )

    member.do(CREATE, DatabaseInitialised)

    assert sql(member.options, "SELECT to_regclass('restored')") == [(None,)]
    assert member.observe().is_primary


@pytest.mark.slow
def test_recovery_settings_of_a_custom_method_can_be_kept(
    new_cluster: NewCluster, sandbox: Path, backup: Path
) -> None:
    """BOOT-06: settings in postgresql.auto.conf, as pgBackRest writes them."""
    target = sandbox / "pg1"
    method = write_script(
        sandbox,
        "restore",
        f"cp -a {backup}/. {target}\ntouch {target}/recovery.signal\n"
        f"echo \"restore_command = 'cp {sandbox}/archive/%f %p'\""
        f" >> {target}/postgresql.auto.conf",
    )
    member = new_cluster(
        {
            "method": "mine",
            "mine": {"command": method, "keep_existing_recovery_conf": True},
        }
    )

    member.do(CREATE, DatabaseInitialised)

    assert sql(member.options, "SELECT answer FROM restored") == [(42,)]
    assert show_settings(member, "hot_standby") == ["on"]
    assert "restore_command" not in (target / "postgresql.auto.conf").read_text()


def test_recovery_settings_of_a_custom_method_are_removed_by_default(
    new_cluster: NewCluster, sandbox: Path, template: Path
) -> None:
    """BOOT-06: by default the server starts once, without recovery."""
    target = sandbox / "pg1"
    method = write_script(
        sandbox,
        "restore",
        f"cp -a {template}/. {target}\ntouch {target}/standby.signal",
    )
    member = new_cluster({"method": "mine", "mine": {"command": method}})

    member.do(CREATE, DatabaseInitialised)

    status = member.observe()
    assert status.is_primary
    assert status.timeline == 1


def test_the_superuser_may_be_configured_without_name_and_password(
    sandbox: Path, new_cluster: NewCluster
) -> None:
    """CFG-38, BOOT-15: libpq's defaults are used, and the hook is called."""
    if os.environ.get("HOME") != "/var/lib/postgresql":
        pytest.skip("libpq's default must be the user postgres")
    hook = write_script(sandbox, "hook", f"touch {sandbox}/called")
    no_credentials = type(SUPERUSER)()
    member = new_cluster(
        {"post_bootstrap": hook},
        superuser=no_credentials,
        rewind=no_credentials,
        replication=type(SUPERUSER)("replicator"),
        use_unix_socket=True,
        pg_hba=("local all all trust", "host all all 127.0.0.1/32 trust"),
    )

    member.do(CREATE, DatabaseInitialised)

    assert (sandbox / "called").exists()
    assert not member.options.pgpass.exists()
