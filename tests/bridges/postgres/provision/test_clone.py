"""Tests for creating replicas on real servers, with pg_basebackup and custom methods."""

import dataclasses
import logging
import os
import stat
import subprocess
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.backups.interface import Backup
from regnal.bridges.backups.pgbackrest import PgBackRest, PgBackRestRepository
from regnal.bridges.backups.running import NewestBackups
from regnal.bridges.postgres.options import AccountCredentials, RemoteSource
from regnal.bridges.postgres.pgdata.data_directory import clone_marker_path, examine
from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.timeline_history import read_history
from regnal.bridges.postgres.pgdata.wal import segment_name
from regnal.bridges.postgres.provision.clone_cleanup import CloneLeftovers
from regnal.bridges.postgres.provision.replica_methods import usable_methods
from regnal.messages.base import format_lsn
from regnal.messages.postgres import (
    CancelOperation,
    ClonePostgres,
    DataDirectoryRemoved,
    OperationCancelled,
    OperationFailed,
    OperationProgressed,
    PostgresCloned,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    ReloadPostgres,
    RemoveDataDirectory,
    StartPostgres,
    Upstream,
)
from tests.bridges.postgres.provision.test_bootstrap import write_script
from tests.bridges.postgres.provision.test_divergence import PROMOTE
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import BIN_DIR, REPLICATION, options_for, sql
from tests.regnal.cli.scripts.test_wale_restore import backup_list
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server

NewReplica = Callable[..., MemberHarness]


@pytest.fixture
def new_replica(sandbox: Path) -> Iterator[NewReplica]:
    """A factory for members without data. `methods` maps each method to its section."""
    members: list[MemberHarness] = []

    def make(methods: dict[str, Any] | None = None, **changes: Any) -> MemberHarness:
        methods = methods or {"basebackup": {}}
        options = options_for(
            sandbox,
            "pg2",
            **{
                "create_replica_methods": tuple(methods),
                "replica_methods": methods,
                **changes,
            },
        )
        members.append(MemberHarness(options))
        return members[-1]

    yield make
    for member in members:
        member.close()


def from_primary(primary: MemberHarness, *, remote: bool = False) -> ClonePostgres:
    return ClonePostgres(source=upstream_of(primary), remote=remote)


def over_data(source: MemberHarness | None) -> ClonePostgres:
    """Return the command that `reinit` sends for a directory with other files."""
    return ClonePostgres(source=source and upstream_of(source), replace_data=True)


def copying_method(sandbox: Path, primary: MemberHarness) -> str:
    """Write a script that records its arguments and creates a replica."""
    return write_script(
        sandbox,
        "method",
        f'for word; do echo "$word" >> {sandbox}/said; done\n'
        f"{BIN_DIR}/pg_basebackup -D {sandbox}/pg2 -X stream -c fast"
        f" -h 127.0.0.1 -p {primary.options.port} -U {REPLICATION.username} -w",
    )


def test_a_replica_is_cloned_and_streams(
    primary: MemberHarness, new_replica: NewReplica, caplog: pytest.LogCaptureFixture
) -> None:
    """REPL-01, REPL-06, REPL-14, REPL-15, SEC-05, P-PG-21: it uses a passfile and TCP."""
    caplog.set_level(logging.DEBUG, "regnal.bridges.postgres.provision.clone")
    sql(primary.options, "CREATE TABLE before AS SELECT 1 AS one")
    replica = new_replica()

    done = replica.do(from_primary(primary), PostgresCloned)
    replica.do(start_standby(primary), PostgresStarted)
    replica.observe_until(is_streaming, "streamed")

    assert done.method == "basebackup"
    assert "/pg_basebackup --pgdata=" in caplog.text
    assert str(REPLICATION.password) not in caplog.text
    sql(primary.options, "CREATE TABLE later AS SELECT 2 AS two")
    replica.wait_until(
        lambda: (
            sql(replica.options, "SELECT to_regclass('later') IS NOT NULL") == [(True,)]
        )
    )
    senders = primary.observe().senders
    assert [sender.application_name for sender in senders] == ["pg2"]
    name = "postgresql.conf" if postgres_major() >= 12 else "recovery.conf"
    conf = (replica.options.data_dir / name).read_text()
    assert str(REPLICATION.password) not in conf
    assert f"passfile={replica.options.pgpass}" in conf


def test_a_clone_has_the_group_access_of_its_source(
    new_member: MemberFactory, new_replica: NewReplica
) -> None:
    primary, replica = new_member.make(), new_replica()
    primary.options.data_dir.chmod(0o750)
    primary.do(START_PRIMARY, PostgresStarted)

    replica.do(from_primary(primary), PostgresCloned)

    assert replica.options.data_dir.stat().st_mode & 0o777 == 0o750


@pytest.mark.slow
def test_changed_accounts_are_used_without_a_restart(
    primary: MemberHarness, new_replica: NewReplica
) -> None:
    """CFG-37: for cloning, for streaming, and for the daemon's own sessions."""
    sql(
        primary.options,
        "CREATE USER boss SUPERUSER PASSWORD 'first'",
        "CREATE USER copier REPLICATION PASSWORD 'first'",
        f"ALTER USER {REPLICATION.username} NOLOGIN",
    )
    replica = new_replica()

    def change(password: str) -> None:
        for member in (primary, replica):
            options = dataclasses.replace(
                member.options,
                superuser=AccountCredentials("boss", password),
                replication=AccountCredentials("copier", password),
            )
            member.bridge.reconfigure(options)

    def users(member: MemberHarness, view: str) -> set[str]:
        return {name for (name,) in sql(member.options, f"SELECT usename FROM {view}")}

    change("first")
    replica.do(from_primary(primary), PostgresCloned)
    replica.do(start_standby(primary), PostgresStarted)
    replica.observe_until(is_streaming, "streamed")
    assert users(primary, "pg_stat_replication") == {"copier"}

    sql(
        primary.options,
        "ALTER USER boss PASSWORD 'second'",
        "ALTER USER copier PASSWORD 'second'",
    )
    change("second")
    replica.do(ReloadPostgres(), PostgresReloaded)
    daemon_sessions = (
        "pg_stat_activity WHERE application_name IN ('pg2', 'Patroni heartbeat')"
    )
    sql(primary.options, f"SELECT pg_terminate_backend(pid) FROM {daemon_sessions}")
    primary.observe_until(lambda status: status.is_primary, "observed again")
    replica.wait_until(lambda: users(primary, daemon_sessions) == {"boss", "copier"})


@pytest.mark.slow
def test_clone_reports_its_progress(
    primary: MemberHarness, new_replica: NewReplica
) -> None:
    replica = new_replica()

    replica.do(from_primary(primary), PostgresCloned)

    progress = [
        entry.message
        for entry in replica.emitter.emitted
        if isinstance(entry.message, OperationProgressed)
    ]
    assert progress
    assert progress[-1].total is not None
    assert 0 < progress[-1].done <= progress[-1].total * 1.1


@pytest.mark.slow
def test_a_clone_replaces_what_is_in_the_data_directory(
    primary: MemberHarness, new_replica: NewReplica
) -> None:
    """REPL-06: the directory gets the permissions that the server requires."""
    replica = new_replica()
    data_dir = replica.options.data_dir
    data_dir.mkdir(mode=0o755)
    (data_dir / "rubbish").write_text("rubbish")

    replica.do(over_data(primary), PostgresCloned)

    assert not (data_dir / "rubbish").exists()
    assert stat.S_IMODE(data_dir.stat().st_mode) == 0o700


@pytest.mark.slow
def test_options_that_would_break_a_base_backup_are_ignored(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-07, P-CFG-23: this also applies to options given as a list."""
    section = [{"pgdata": f"{sandbox}/elsewhere"}, {"max-rate": "100M"}, "gzip"]
    replica = new_replica({"basebackup": section})

    replica.do(from_primary(primary), PostgresCloned)

    assert not (sandbox / "elsewhere").exists()


@pytest.mark.slow
def test_a_base_backup_is_tried_twice_then_the_next_method(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-01, REPL-06: the attempts are five seconds apart."""
    counting = write_script(
        sandbox, "pg_basebackup", f"echo again >> {sandbox}/attempts; exit 1"
    )
    method = copying_method(sandbox, primary)
    replica = new_replica(
        {"basebackup": {}, "mine": {"command": method}},
        bin_names={"pg_basebackup": counting},
    )

    done = replica.do(from_primary(primary), PostgresCloned)

    assert done.method == "mine"
    assert (sandbox / "attempts").read_text().count("again") == 2


@pytest.mark.slow
def test_base_backup_error_is_reported(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """WAIT-13: `regnalctl list` shows the error message instead of an exit status."""
    error = "FATAL:  password authentication failed"
    failing = write_script(
        sandbox, "pg_basebackup", f'echo "pg_basebackup: error: {error}" >&2; exit 1'
    )
    replica = new_replica(bin_names={"pg_basebackup": failing})
    failed = replica.do(from_primary(primary), OperationFailed)
    assert str(failed.reason) == f"pg_basebackup failed: {error}"


@pytest.mark.slow
def test_base_backup_error_is_reported_on_a_host_with_another_language(
    primary: MemberHarness,
    new_replica: NewReplica,
    sandbox: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("LC_ALL", "de_DE.UTF-8")
    script = """[ "$LC_ALL" = C ] && text="error: no space" || text="Fehler: kein Platz"
    echo "pg_basebackup: $text" >&2; exit 1"""
    failing = write_script(sandbox, "pg_basebackup", script)
    replica = new_replica(bin_names={"pg_basebackup": failing})
    failed = replica.do(from_primary(primary), OperationFailed)
    assert str(failed.reason) == "pg_basebackup failed: no space"


def test_custom_method_receives_source_and_destination(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-02, REPL-08, docs/contracts.md#replica-creation-create_replica_methods: the password is passed through
    PGPASSFILE.
    """
    method = copying_method(sandbox, primary)
    credentials = dataclasses.replace(
        REPLICATION, connection_parameters={"sslmode": "disable"}
    )
    replica = new_replica(
        {"mine": {"command": method, "level": 5, "no_leader": 1}},
        replication=credentials,
    )

    replica.do(from_primary(primary), PostgresCloned)

    lines = (sandbox / "said").read_text().splitlines()
    assert lines[:2] == ["--level=5", "--no_leader=1"]
    assert lines[2:5] == [
        "--scope=demo",
        "--role=replica",
        f"--datadir={replica.options.data_dir}",
    ]
    connstring = lines[5].removeprefix("--connstring=")
    assert f"port={primary.options.port}" in connstring
    assert "sslmode=disable" in connstring
    assert str(REPLICATION.password) not in connstring


@pytest.mark.slow
def test_replica_is_restored_from_a_wal_e_archive(
    monkeypatch: pytest.MonkeyPatch,
    primary: MemberHarness,
    new_replica: NewReplica,
    sandbox: Path,
) -> None:
    """REPL-13: `regnal wale-restore` accepts the arguments that the daemon passes."""
    backup = sandbox / "backup"
    command = (str(BIN_DIR / "pg_basebackup"), "-D", str(backup), "-X", "none")
    server_arguments = ("-h", "127.0.0.1", "-p", str(primary.options.port))
    subprocess.run(
        [*command, *server_arguments, "-U", REPLICATION.username, "-w", "-c", "fast"],
        env={"PGPASSWORD": REPLICATION.password or ""},
        capture_output=True,
        check=True,
    )
    segment = (backup / "backup_label").read_text().split("(file ")[1][:24]
    (sandbox / "list").write_text(backup_list(segment))
    write_script(sandbox, "envdir", 'shift; exec "$@"')
    write_script(
        sandbox,
        "wal-e",
        f'case "$1" in backup-list) cat {sandbox}/list ;; *) cp -a {backup} "$2" ;; esac',
    )
    monkeypatch.setenv("PATH", f"{sandbox}:{os.environ['PATH']}")
    replica = new_replica(
        {"wal_e": {"command": "regnal wale-restore", "envdir": "/etc/wal-e.d/env"}}
    )

    cloned = replica.do(from_primary(primary), PostgresCloned)

    assert cloned.method == "wal_e"
    replica.do(start_standby(primary), PostgresStarted)
    replica.observe_until(is_streaming, "streamed")


def test_a_method_may_take_its_own_arguments_only_and_keep_data(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-04, REPL-05: this is how pgBackRest with --delta is called."""
    target = sandbox / "pg2"
    method = write_script(
        sandbox,
        "method",
        f'echo "$*" > {sandbox}/said\nls {target} > {sandbox}/found; exit 1',
    )
    replica = new_replica(
        {
            "pgbackrest": {
                "command": f"{method} --stanza=demo --delta restore",
                "keep_data": True,
                "no_params": True,
            }
        }
    )
    target.mkdir(mode=0o700)
    (target / "kept").write_text("kept")

    replica.do(over_data(primary), OperationFailed)

    assert (sandbox / "said").read_text() == "--stanza=demo --delta restore\n"
    assert (sandbox / "found").read_text() == "kept\n"
    assert (target / "kept").exists()  # also after the failure


@pytest.mark.parametrize(
    "place", ["data directory", "tablespace", "lost+found", "elsewhere"]
)
def test_custom_method_is_skipped_if_it_could_delete_kept_data(
    sandbox: Path, place: str
) -> None:
    """BACK-12: pgBackRest and Barman delete the files that their backup lacks."""
    options = options_for(
        sandbox, "pg2", create_replica_methods=("pgbackrest", "basebackup")
    )
    name = "pg2.before-20261224T021300"
    home = options.data_dir / WORKSPACE if place == "data directory" else sandbox
    (home / name / "pg_tblspc").mkdir(parents=True)
    if place == "lost+found":
        (options.data_dir / place / "#12").mkdir(parents=True)
    if place == "tablespace":
        (home / name / "pg_tblspc" / "1").symlink_to(sandbox / "ts" / WORKSPACE / name)
    source = Upstream(
        member=None, host="127.0.0.1", port="5432", slot=None, is_leader=True
    )
    first = next(usable_methods(options, ClonePostgres(source=source, remote=False)))
    assert first.name == ("pgbackrest" if place == "elsewhere" else "basebackup")


def test_without_a_source_only_methods_that_need_none_are_used(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-03: --connstring is empty in that case."""
    method = copying_method(sandbox, primary)
    # Without a source, the method must supply its own password.
    passfile = sandbox / "own"
    passfile.write_text(f"*:*:*:*:{REPLICATION.password}\n")
    passfile.chmod(0o600)
    section = {"command": f"env PGPASSFILE={passfile} {method}", "no_master": True}
    replica = new_replica({"basebackup": {}, "mine": section})

    done = replica.do(ClonePostgres(source=None), PostgresCloned)

    assert done.method == "mine"
    assert "--connstring=" in (sandbox / "said").read_text().splitlines()


def test_data_is_untouched_if_no_method_works_without_a_source(
    new_replica: NewReplica,
) -> None:
    replica = new_replica()
    replica.options.data_dir.mkdir(mode=0o700)
    (replica.options.data_dir / "kept").write_text("kept")

    outcome = replica.do(over_data(None), OperationFailed)

    assert outcome.reason.code == "NO_REPLICA_METHOD"
    assert (replica.options.data_dir / "kept").exists()


def test_leftovers_of_a_failed_method_are_removed(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-01: a partial copy must not be mistaken for valid data."""
    target = sandbox / "pg2"
    method = write_script(
        sandbox, "method", f"mkdir {target}; touch {target}/PG_VERSION; exit 1"
    )
    replica = new_replica({"mine": {"command": method}})

    replica.do(from_primary(primary), OperationFailed)

    assert examine(replica.options) == "empty"


def test_a_method_makes_the_data_directory_itself(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-02: this also holds on a retry and for a reinitialization.

    A directory that the administrator created for the method is kept.
    """
    target = sandbox / "pg2"
    method = write_script(
        sandbox,
        "method",
        f"stat -c %a {target} >> {sandbox}/said 2>&1 || echo none >> {sandbox}/said\n"
        f"mkdir -p {target}; touch {target}/PG_VERSION; exit 1",
    )
    replica = new_replica({"mine": {"command": method}})

    target.mkdir(mode=0o700)
    replica.do(from_primary(primary), OperationFailed)
    replica.do(from_primary(primary), OperationFailed)
    (target / "old").touch()
    replica.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    replica.do(from_primary(primary), OperationFailed)

    lines = (sandbox / "said").read_text().splitlines()
    assert [line for line in lines if "cannot" not in line] == ["700", "none", "none"]


def test_leftovers_of_an_interrupted_clone_do_not_block_the_next(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-06, BOOT-32: this includes a tablespace directory that is not linked yet."""
    source_dir, target_dir = sandbox / "space1", sandbox / "space2"
    source_dir.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{source_dir}'")
    sql(primary.options, "CREATE TABLE in_space TABLESPACE s AS SELECT 1 AS one")
    options = {"tablespace-mapping": f"{source_dir}={target_dir}"}
    replica = new_replica({"basebackup": options})
    CloneLeftovers(replica.options).write_marker((target_dir,))
    for directory in (
        replica.options.data_dir / "base",
        target_dir / "PG_15_202209061",
    ):
        directory.mkdir(parents=True)
    assert examine(replica.options) == "empty"

    replica.do(from_primary(primary), PostgresCloned)

    (link,) = (replica.options.data_dir / "pg_tblspc").iterdir()
    assert link.resolve() == target_dir
    assert not clone_marker_path(replica.options).exists()


def test_files_that_existed_before_a_clone_are_not_removed(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """REPL-06: a tablespace of another cluster is reported and left untouched."""
    source_dir, target_dir = sandbox / "space1", sandbox / "space2"
    source_dir.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{source_dir}'")
    (version,) = (one.name for one in source_dir.iterdir())
    (target_dir / version).mkdir(parents=True)
    options = {"tablespace-mapping": f"{source_dir}={target_dir}"}
    replica = new_replica({"basebackup": options})

    failed = replica.do(from_primary(primary), OperationFailed)

    assert str(failed.reason).startswith(f"{target_dir} must be empty for a clone")
    assert (target_dir / version).is_dir()


def test_a_clone_can_be_cancelled(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """BOOT-30: the program is killed and the partial copy is removed."""
    target = sandbox / "pg2"
    copying = f"mkdir -p {target}; touch {target}/PG_VERSION; exec sleep 600"
    method = write_script(sandbox, "method", copying)
    replica = new_replica({"mine": {"command": method}})
    command_id = replica.send(from_primary(primary))
    replica.wait_until((target / "PG_VERSION").exists)

    replica.send(CancelOperation(reason="stop requested"))

    assert isinstance(replica.outcome_of(command_id), OperationCancelled)
    assert examine(replica.options) == "empty"


def test_a_standby_cluster_has_methods_of_its_own(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """SBY-05: the dynamic configuration of the remote cluster is not kept."""
    (primary.options.data_dir / "patroni.dynamic.json").write_text("{}")
    replica = new_replica(
        {"mine": {"command": "false"}}, remote=RemoteSource(host="127.0.0.1")
    )

    done = replica.do(from_primary(primary, remote=True), PostgresCloned)

    assert done.method == "basebackup"
    assert not (replica.options.data_dir / "patroni.dynamic.json").exists()


def test_the_remote_cluster_may_have_several_hosts(
    primary: MemberHarness, new_replica: NewReplica
) -> None:
    """P-SBY-01: the writable host is selected, and each host has a passfile entry."""
    port = primary.options.port
    source = Upstream(
        member=None, host="127.0.0.1,127.0.0.1", port=port, slot=None, is_leader=True
    )
    replica = new_replica(remote=RemoteSource(host=source.host, port=port))

    replica.do(ClonePostgres(source=source, remote=True), PostgresCloned)

    conninfo = "target_session_attrs=read-write"
    replica.do(
        StartPostgres(role="standby", upstream=source, timeout=60.0), PostgresStarted
    )
    replica.observe_until(is_streaming, "streamed")
    assert conninfo in (replica.options.data_dir / "postgresql.conf").read_text()


@pytest.mark.slow
def test_backup_of_another_database_system_is_replaced_by_a_base_backup(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """BACK-20: the cluster was created again, and the newest backup predates that."""
    script = write_script(sandbox, "old", f"{BIN_DIR}/initdb -N -D {sandbox}/pg2")
    old = {"command": script, "keep_data": True}
    replica = new_replica({"old": old, "basebackup": {"checkpoint": "fast"}})

    assert replica.do(from_primary(primary), PostgresCloned).method == "basebackup"


@pytest.mark.slow
def test_backup_of_an_abandoned_history_is_replaced_by_a_base_backup(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """BACK-06: a point-in-time recovery went back to before the end of the newest backup."""
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(
        StartPostgres(role="standby", upstream=None, timeout=60.0), PostgresStarted
    )
    primary.do(PROMOTE, PostgresPromoted)
    fork = read_history(primary.options, 2)[0].lsn
    data, label = sandbox / "pg2", sandbox / "label"
    script = (
        f"mkdir -p {data}/global {data}/pg_wal; cd {primary.options.data_dir};"
        f"cp PG_VERSION {data}; cp global/pg_control {data}/global; cp {label} {data}/backup_label"
    )
    newest = {"command": write_script(sandbox, "newest", script)}
    replica = new_replica(
        {"newest": newest, "basebackup": {"checkpoint": "fast"}},
        recovery_conf={"restore_command": f"cp {sandbox}/%f %p"},
    )

    def method_for(start: int, stop: int | None) -> str:
        def line(word: str, lsn: int) -> str:
            name = segment_name(1, lsn, 16 << 20)
            return f"{word} WAL LOCATION: {format_lsn(lsn)} (file {name})\n"

        label.write_text(line("START", start))
        if stop is not None:
            name = f"{segment_name(1, start, 16 << 20)}.{start % (16 << 20):08X}.backup"
            (sandbox / name).write_text(line("START", start) + line("STOP", stop))
        return replica.do(over_data(primary), PostgresCloned).method

    assert method_for(fork - 8, None) == "newest"
    assert method_for(fork - 8, fork) == "newest"
    assert method_for(fork - 8, fork + 8) == "basebackup"
    assert method_for(fork + 8, None) == "basebackup"


def test_archive_command_that_barman_disabled_applies_again(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    """BACK-06: the replica would otherwise archive nothing after a failover."""
    own, auto = "archive_command = 'true'\n", sandbox / "pg2" / "postgresql.auto.conf"
    (sandbox / "edited").write_text(f"#BARMAN#{own}archive_command = false\n")
    script = f'{copying_method(sandbox, primary)} "$@"; cp {sandbox}/edited {auto}'
    replica = new_replica({"own": {"command": write_script(sandbox, "edit", script)}})

    replica.do(from_primary(primary), PostgresCloned)

    assert auto.read_text() == own


def test_custom_method_gets_the_configured_wal_directory(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    own = {"command": copying_method(sandbox, primary)}
    replica = new_replica({"own": own, "basebackup": {"waldir": str(sandbox / "wal")}})

    assert replica.do(from_primary(primary), PostgresCloned).method == "own"
    assert (replica.options.data_dir / "pg_wal").readlink() == sandbox / "wal"


@pytest.mark.slow
@pytest.mark.parametrize("status", [0, 1])
def test_wal_directory_is_reused_after_a_method_has_replaced_another_system(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path, status: int
) -> None:
    """BACK-20: like pgBackRest, the method replaces the link with a directory."""
    data, wal = sandbox / "pg2", sandbox / "wal"
    subprocess.run([BIN_DIR / "initdb", "-N", "-D", data, "-X", wal], check=True)
    script = f"rm -r {data}; {copying_method(sandbox, primary)}; exit {status}"
    delta = {"command": write_script(sandbox, "delta", script), "keep_data": True}
    replica = new_replica(
        {"delta": delta, "basebackup": {"waldir": str(wal), "checkpoint": "fast"}}
    )

    replica.do(over_data(primary), PostgresCloned)
    assert (data / "pg_wal").readlink() == wal


@pytest.mark.slow
def test_method_of_the_backup_tool_gets_the_present_pg_hba(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path
) -> None:
    hba = sandbox / "pg2" / "pg_hba.conf"
    script = (
        f"{copying_method(sandbox, primary)}; echo 'host all all all trust' > {hba}"
    )
    tool = {"command": write_script(sandbox, "tool", script), "backup_tool": True}
    replica = new_replica({"tool": tool})

    replica.do(from_primary(primary), PostgresCloned)
    assert hba.read_text() == (primary.options.data_dir / "pg_hba.conf").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    "listing", ["echo ' tablespaces:'; echo ' s (9) => /old'", "exit 1"]
)
def test_method_of_the_backup_tool_needs_a_backup_without_other_tablespaces(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path, listing: str
) -> None:
    class Tool(PgBackRest):
        def backups(self):
            return (Backup("newest", "full", datetime.now(UTC), 0),)

    class Repository(PgBackRestRepository):
        def tool(self, run, return_host):
            return Tool(self, run)

    ran = sandbox / "ran"
    tool = {
        "command": write_script(sandbox, "tool", f"touch {ran}"),
        "backup_tool": True,
    }
    backups = NewestBackups(Repository((write_script(sandbox, "info", listing),)))
    replica = new_replica({"tool": tool, "basebackup": {}}, replica_backups=backups)

    assert replica.do(from_primary(primary), PostgresCloned).method == "basebackup"
    assert not ran.exists()


@pytest.mark.slow
@pytest.mark.parametrize("is_mapped", [True, False])
def test_method_of_the_backup_tool_spares_the_tablespace_of_another_server(
    primary: MemberHarness, new_replica: NewReplica, sandbox: Path, is_mapped: bool
) -> None:
    location, ran = sandbox / "space", sandbox / "ran"
    location.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{location}'")
    mapping = (
        {"tablespace-mapping": f"{location}={sandbox / 'own'}"} if is_mapped else {}
    )
    tool = {
        "command": write_script(sandbox, "tool", f"touch {ran}"),
        "backup_tool": True,
    }
    replica = new_replica({"tool": tool, "basebackup": mapping})

    replica.do(from_primary(primary), PostgresCloned if is_mapped else OperationFailed)
    assert not ran.exists()
