"""A data directory is neither removed nor rewound without evidence, on real servers."""

import contextlib
import dataclasses
import os
import pickle
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from psycopg2.extras import PhysicalReplicationConnection

from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.pgdata.data_directory import clone_marker_path, examine
from regnal.bridges.postgres.pgdata.rewind_marker import (
    MARKER_PIPE,
    has_rewind_marker,
    recover_from_interruption,
    write_rewind_marker,
)
from regnal.bridges.postgres.pgdata.staging import stage_cluster
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.process.run import ProgramResult
from regnal.bridges.postgres.provision.clone_cleanup import CloneLeftovers
from regnal.bridges.postgres.provision.rewind import is_final_failure
from regnal.messages.base import Command
from regnal.messages.postgres import (
    CheckClone,
    CheckpointDone,
    CloneChecked,
    ClonePostgres,
    DataDirectoryRemoved,
    DivergenceChecked,
    FollowUpstream,
    InitialiseDatabase,
    OperationFailed,
    PostgresCloned,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    RemoveDataDirectory,
    StartPostgres,
    UpstreamFollowed,
)
from tests.bridges.postgres.provision.test_bootstrap import INITDB, write_script
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    PROMOTE,
    check_command,
    diverge,
    rewind_command,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    STOP_NOW,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import (
    BIN_DIR,
    REPLICATION,
    REWIND,
    SUPERUSER,
    connect,
    options_for,
    sql,
)
from tests.servers.postgres import postgres_major


def rejection_code(member: MemberHarness, command: Command, **changes: Any) -> str:
    """Return the reason code with these options; the data directory must stay valid."""
    member.bridge.reconfigure(dataclasses.replace(member.options, **changes))
    failed = member.do(command, OperationFailed)
    member.bridge.reconfigure(member.options)
    assert member.observe().data_directory == "valid"
    return failed.reason.code


def wrong_password(credentials: AccountCredentials) -> AccountCredentials:
    return dataclasses.replace(credentials, password="wrong")


@contextlib.contextmanager
def unreadable_file(
    member: MemberHarness, name: str = "postgresql.conf.bak", text: str = "# by root"
) -> Iterator[None]:
    path = member.options.data_dir / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0)
    yield
    path.unlink()


@pytest.mark.server
def test_rewind_is_impossible_only_on_a_verdict_about_the_data(
    pair: tuple[MemberHarness, MemberHarness], sandbox: Path
) -> None:
    old, new = pair
    diverge(old, new)
    new.do(CHECKPOINT, CheckpointDone)
    command, wal = rewind_command(new), old.options.data_dir / "pg_wal"

    def code_with_script(text: str) -> str:
        program = write_script(sandbox, "pg_rewind", text)
        return rejection_code(old, command, bin_names={"pg_rewind": program})

    assert (
        rejection_code(old, command, bin_names={"pg_rewind": "none"})
        == "PROGRAM_MISSING"
    )
    accounts = {
        "rewind": wrong_password(REWIND),
        "superuser": wrong_password(SUPERUSER),
    }
    assert rejection_code(old, command, **accounts) == "SOURCE_REFUSES"
    assert code_with_script("kill -KILL $$") == "PROGRAM_FAILED"
    full = "FATAL:  tut mir leid, schon zu viele Verbindungen"
    assert (
        code_with_script(f"echo 'pg_rewind: error: {full}' >&2; exit 1")
        == "PROGRAM_SAID"
    )

    for name, text in (("saved", "text"), ("empty", ""), ("log/rotated.gz", "text")):
        with unreadable_file(new, name, text):
            assert rejection_code(old, command) == "SOURCE_UNREADABLE"

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path := new.options.data_dir / "socket"))
        assert rejection_code(old, command) == "SOURCE_UNREADABLE"
        path.unlink()

    wal.rename(sandbox / "unmounted")
    wal.mkdir()
    assert rejection_code(old, command) == "DIRECTORY_MISSING"
    wal.rmdir()
    wal.symlink_to(new.options.data_dir / "pg_wal")
    assert rejection_code(old, command) == "DIRECTORY_OF_OTHER_CLUSTER"
    wal.unlink()
    (sandbox / "unmounted").rename(wal)

    for segment in wal.glob("0" * 7 + "?" * 17):
        segment.unlink()
    broken = {"restore_command": "no-such-program %f %p"}
    assert rejection_code(old, command, recovery_conf=broken) != "REWIND_IMPOSSIBLE"
    base = old.options.data_dir / "postgresql.base.conf"
    text = base.read_text()
    base.write_text(f"{text}include 'missing.conf'\n")
    assert rejection_code(old, command) == "ARCHIVE_NOT_READ"
    base.write_text(text)
    for status, code in ((103, "ARCHIVE_NOT_READ"), (1, "REWIND_IMPOSSIBLE")):
        tool = write_script(sandbox, "pgbackrest", f"exit {status}")
        archive = {"restore_command": f"{tool} archive-get %f %p"}
        assert rejection_code(old, command, recovery_conf=archive) == code
    assert rejection_code(old, command) == "REWIND_IMPOSSIBLE"

    silent = write_script(
        sandbox, "pg_rewind", ': > "$2/base/1/pg_filenode.map"; exit 1'
    )
    old.bridge.reconfigure(
        dataclasses.replace(old.options, bin_names={"pg_rewind": silent})
    )
    assert old.do(command, OperationFailed).reason.code == "REWIND_BROKE_DIRECTORY"
    unreachable = ClonePostgres(source=upstream_of(old))
    assert old.do(unreachable, OperationFailed).reason.code == "SOURCE_REFUSES"
    assert old.observe().is_half_rewound


def give_to_root(path: Path) -> None:
    """The fixture `sandbox` keeps root as the saved user ID."""
    user = os.geteuid()
    os.seteuid(0)
    try:
        os.chown(path, 0, 0)
    finally:
        os.seteuid(user)


@pytest.mark.slow
@pytest.mark.server
def test_read_only_files_do_not_make_a_rewind_fail_halfway(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    old, new = pair
    diverge(old, new)
    new.do(CHECKPOINT, CheckpointDone)
    for member in pair:
        (member.options.data_dir / "server.key").touch(mode=0o400)
    if os.getresuid()[2] == 0:
        local, remote = (member.options.data_dir / "root.crt" for member in pair)
        local.touch(mode=0o644)
        give_to_root(local)
        remote.touch()
        assert rejection_code(old, rewind_command(new)) == "DIRECTORY_NOT_WRITABLE"
        remote.unlink()

    old.do(rewind_command(new), PostgresRewound)

    assert (old.options.data_dir / "server.key").stat().st_mode & 0o777 == 0o400


@pytest.mark.parametrize(
    ("status", "cause", "is_final"),
    [
        (1, "No such file or directory", True),
        (1, "Permission denied", False),
        (1, "Input/output error", False),
        (-9, "No such file or directory", False),
    ],
)
def test_unreadable_wal_is_not_missing_wal(
    status: int, cause: str, is_final: bool
) -> None:
    output = (
        f'pg_rewind: error: could not open file "pg_wal/x": {cause}\n'
        "pg_rewind: error: could not find previous WAL record at 0/3000000"
    )
    assert is_final_failure(ProgramResult(status, "", output)) == is_final


@pytest.mark.server
@pytest.mark.parametrize("was_modified", [False, True])
def test_interrupted_rewind_is_broken_only_if_files_changed(
    new_member: MemberFactory, was_modified: bool
) -> None:
    """P-RWD-06: the daemon was killed while the directory was staged."""
    options = new_member.make().options
    (options.data_dir / "lost+found").mkdir()
    write_rewind_marker(options)
    staged = stage_cluster(
        options.data_dir, postgres_major() * 10000, [options.data_dir / MARKER_PIPE]
    )
    if was_modified:
        (staged / "base" / "1" / "pg_filenode.map").write_text("")

    recover_from_interruption(options)

    assert examine(options) == "valid"
    assert has_rewind_marker(options) == was_modified


@pytest.mark.server
def test_rewind_that_has_emptied_pg_control_is_followed_by_a_clone(primary, new_member):
    """pg_rewind does that up to PostgreSQL 13."""
    member = new_member.copy(primary, "pg2")
    write_rewind_marker(member.options)
    (member.options.data_dir / "global" / "pg_control").write_bytes(b"")

    assert member.observe().is_half_rewound
    member.do(ClonePostgres(source=upstream_of(primary)), PostgresCloned)
    assert member.observe().data_directory == "valid"


@pytest.mark.slow
@pytest.mark.server
def test_standby_without_full_page_writes_is_no_clone_source(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    primary, standby = pair
    member, check = new_member.make("pg3"), CheckClone(source=upstream_of(standby))
    member.do(check, CloneChecked)
    sql(primary.options, "ALTER SYSTEM SET full_page_writes = off")
    sql(primary.options, "SELECT pg_reload_conf()")

    def is_off_on_standby(_: object) -> bool:
        for one in pair:
            sql(one.options, "CHECKPOINT")
        query = "SELECT full_page_writes FROM pg_control_checkpoint()"
        return sql(standby.options, query) == [(False,)]

    standby.observe_until(is_off_on_standby, "replayed the setting")
    assert rejection_code(member, check) == "SOURCE_LACKS_FULL_PAGES"
    member.do(CheckClone(source=upstream_of(primary)), CloneChecked)


@pytest.mark.slow
@pytest.mark.server
def test_clone_check_names_each_obstacle(
    new_member: MemberFactory, sandbox: Path
) -> None:
    primary, member = new_member.make(), new_member.make("pg2")
    primary.bridge.reconfigure(primary.with_parameters(max_wal_senders="3"))
    primary.do(START_PRIMARY, PostgresStarted)
    check = CheckClone(source=upstream_of(primary))
    member.do(check, CloneChecked)

    assert rejection_code(member, CheckClone(source=None)) == "NO_REPLICA_METHOD"
    other = check.model_copy(update={"system_identifier": "7000000000000000001"})
    assert rejection_code(member, other) == "SOURCE_OF_OTHER_CLUSTER"
    wrong = wrong_password(REPLICATION)
    assert rejection_code(member, check, replication=wrong) == "SOURCE_REFUSES"
    assert (
        rejection_code(member, check, bin_names={"pg_basebackup": "no"})
        == "PROGRAM_MISSING"
    )
    assert (
        rejection_code(member, check, create_replica_methods=("no",))
        == "PROGRAM_NOT_STARTED"
    )
    newer = write_script(sandbox, "postgres", "echo 'postgres (PostgreSQL) 99.1'")
    assert (
        rejection_code(member, check, bin_names={"postgres": newer})
        == "SOURCE_VERSION_DIFFERS"
    )

    inside = {"command": write_script(member.options.data_dir, "restore", "")}
    custom = {"create_replica_methods": ("own",), "replica_methods": {"own": inside}}
    assert rejection_code(member, check, **custom) == "OPTION_INVALID"

    passfile = sandbox / "home" / "pgpass"
    assert rejection_code(member, check, pgpass=passfile) == "IO_ERROR"
    with unreadable_file(member, "../home/pgpass"):
        assert rejection_code(member, check, pgpass=passfile) == "IO_ERROR"
    passfile.touch(mode=0o600)
    passfile.parent.chmod(0o500)
    assert rejection_code(member, check, pgpass=passfile) == "IO_ERROR"
    passfile.parent.chmod(0o700)

    locked = member.options.data_dir / "base" / "1"
    locked.chmod(0o500)
    assert rejection_code(member, check) == "DIRECTORY_NOT_WRITABLE"
    assert (
        rejection_code(member, RemoveDataDirectory(move_aside=False))
        == "DIRECTORY_NOT_WRITABLE"
    )
    locked.chmod(0o700)

    with unreadable_file(primary):
        assert rejection_code(member, check) == "SOURCE_UNREADABLE"

    create_slot = "SELECT pg_create_physical_replication_slot('s' || n)"
    limit = "current_setting('max_replication_slots')::int"
    sql(primary.options, f"{create_slot} FROM generate_series(2, {limit}) AS n")
    member.do(check, CloneChecked)
    sql(primary.options, f"{create_slot} FROM (VALUES (1)) AS last (n)")
    assert rejection_code(member, check) == "SOURCE_LACKS_SLOTS"
    no_slot = {"basebackup": ["no-slot"]}
    member.bridge.reconfigure(
        dataclasses.replace(member.options, replica_methods=no_slot)
    )
    member.do(check, CloneChecked)
    sql(primary.options, "SELECT pg_drop_replication_slot('s1')")

    (sandbox / "space").mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{sandbox / 'space'}'")
    assert rejection_code(member, check) == "DIRECTORY_OF_OTHER_CLUSTER"

    senders = [
        psycopg2.connect(
            host="127.0.0.1",
            port=primary.options.port,
            user=REPLICATION.username,
            password=REPLICATION.password,
            connection_factory=PhysicalReplicationConnection,
        )
        for _ in range(2)
    ]
    assert rejection_code(member, check) == "SOURCE_LACKS_WAL_SENDERS"
    for sender in senders:
        sender.close()


@pytest.mark.server
def test_clone_and_bootstrap_keep_data_that_appeared_after_the_decision(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    clone = ClonePostgres(source=upstream_of(member))
    assert rejection_code(member, clone) == "DATA_DIRECTORY_OCCUPIED"
    assert rejection_code(member, InitialiseDatabase()) == "DATA_DIRECTORY_OCCUPIED"

    control = member.options.data_dir / "global" / "pg_control"
    control.chmod(0)
    assert member.do(clone, OperationFailed).reason.code == "DATA_DIRECTORY_OCCUPIED"
    assert control.exists()


@pytest.mark.server
def test_failed_keep_data_method_leaves_only_untouched_data_usable(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """REPL-04.  The source is down, so the fallback to basebackup must delete nothing."""
    member = new_member.make()
    data_dir, source = member.options.data_dir, upstream_of(member)
    clone = ClonePostgres(source=source, replace_data=True)

    def configure(text: str) -> None:
        command = write_script(sandbox, "delta", text)
        section = {"command": command, "keep_data": True, "no_leader": True}
        member.bridge.reconfigure(
            dataclasses.replace(
                member.options,
                create_replica_methods=("delta", "basebackup"),
                replica_methods={"delta": section},
            )
        )

    configure("exit 1")
    assert member.do(CheckClone(source=source), CloneChecked).keeps_data
    assert member.do(clone, OperationFailed).reason.code == "SOURCE_REFUSES"
    assert member.observe().data_directory == "valid"

    control, moved = data_dir / "global" / "pg_control", sandbox / "pg_control"
    control.rename(moved)
    assert member.do(clone, OperationFailed).reason.code == "SOURCE_REFUSES"
    assert (data_dir / "base" / "1").exists()
    moved.rename(control)

    configure(f": > {data_dir}/base/1/pg_filenode.map; exit 1")
    member.do(ClonePostgres(source=None, replace_data=True), OperationFailed)
    assert member.observe().data_directory == "empty"
    assert (data_dir / "PG_VERSION").exists()


CLONING_DAEMON = f"""
import pickle, sys
from regnal.messages.postgres import ClonePostgres, PostgresCloned
from {MemberHarness.__module__} import {MemberHarness.__name__} as Harness
member = Harness(pickle.load(sys.stdin.buffer))
member.do(ClonePostgres(source=None, replace_data=True), PostgresCloned)
"""


@pytest.mark.slow
@pytest.mark.server
def test_clone_of_a_killed_daemon_is_terminated_and_never_started(
    new_member: MemberFactory, sandbox: Path
) -> None:
    member = new_member.make()
    data_dir, pid_file = member.options.data_dir, sandbox / "method.pid"

    def with_method(text: str) -> PostgresOptions:
        command = write_script(sandbox, "delta", text)
        section = {"command": command, "keep_data": True, "no_leader": True}
        return dataclasses.replace(
            member.options,
            create_replica_methods=("delta",),
            replica_methods={"delta": section},
        )

    def restart_after(text: str) -> MemberHarness:
        options = with_method(
            f"{text}; echo $$ > {pid_file}; kill -KILL $PPID; exec sleep 1000"
        )
        subprocess.run(
            [sys.executable, "-c", CLONING_DAEMON],
            input=pickle.dumps(options),
            cwd=Path(__file__).parents[4],
            check=False,
        )
        return MemberHarness(options)

    with contextlib.closing(restart_after("true")) as untouched:
        assert untouched.observe().data_directory == "valid"
        method = inspect_process(int(pid_file.read_text()))
        assert method is None or method.is_zombie

    with contextlib.closing(restart_after(f"touch {data_dir}/base/1/1259")) as partial:
        assert partial.observe().is_half_rewound
        partial.do(START_PRIMARY, OperationFailed)

        with_method("exit 1")
        partial.do(ClonePostgres(source=None), OperationFailed)
        assert partial.observe().is_half_rewound

        started = data_dir / "postmaster.opts"
        started.touch()  # as if an administrator had started a server
        assert partial.observe().data_directory == "valid"
        started.unlink()

        with_method("true")
        partial.do(ClonePostgres(source=None), PostgresCloned)
        assert partial.observe().data_directory == "valid"


@pytest.mark.server
def test_keep_data_method_finds_an_empty_volume_empty(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """pgBackRest refuses a directory that has entries but is not a data directory."""
    member = new_member.make()
    data_dir, saved = member.options.data_dir, sandbox / "saved"
    data_dir.rename(saved)
    (data_dir / "lost+found").mkdir(parents=True)
    (data_dir / ".copying").write_text("[]")
    command = write_script(sandbox, "delta", f"rmdir {data_dir}; mv {saved} {data_dir}")
    section = {"command": command, "keep_data": True, "no_leader": True}
    member.bridge.reconfigure(
        dataclasses.replace(
            member.options,
            create_replica_methods=("delta",),
            replica_methods={"delta": section},
        )
    )

    assert member.do(ClonePostgres(source=None), PostgresCloned).method == "delta"


@pytest.mark.server
def test_stale_clone_note_permits_no_deletion(
    new_member: MemberFactory, sandbox: Path
) -> None:
    member, space = new_member.make(), sandbox / "space"
    space.mkdir()
    leftovers = CloneLeftovers(member.options)
    leftovers.write_marker((space,))
    other = new_member.make("pg2")
    other.do(START_PRIMARY, PostgresStarted)
    sql(other.options, f"CREATE TABLESPACE s LOCATION '{space}'")

    leftovers.clear()
    member.do(START_PRIMARY, PostgresStarted)

    assert any(space.iterdir())
    assert not clone_marker_path(member.options).exists()


@pytest.mark.server
def test_failed_clone_keeps_a_volume_that_was_mounted_meanwhile(
    sandbox: Path, volume: Path
) -> None:
    """The method stands in for the mount: it links the data directory to another device."""
    data_dir = sandbox / "pg1"
    (volume / "rows").touch()
    method = write_script(sandbox, "method", f"ln -s {volume} {data_dir}; exit 1")
    options = options_for(
        sandbox,
        create_replica_methods=("mine", "mine"),
        replica_methods={"mine": {"command": method, "no_leader": True}},
    )
    with contextlib.closing(MemberHarness(options)) as member:
        failed = member.do(ClonePostgres(source=None), OperationFailed)

    assert (volume / "rows").exists()
    assert failed.reason.code == "DATA_DIRECTORY_OCCUPIED"


BOOTSTRAPPING_DAEMON = """
import pickle, sys
from regnal.messages.postgres import DatabaseInitialised, InitialiseDatabase
from tests.bridges.postgres.recorder import MemberHarness
MemberHarness(pickle.load(sys.stdin.buffer)).do(InitialiseDatabase(), DatabaseInitialised)
"""


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("server_survives", [False, True])
def test_bootstrap_of_a_killed_daemon_is_not_started(
    sandbox: Path, server_survives: bool
) -> None:
    """A server that survives is adopted, so its data must not count as a partial copy."""
    hook = write_script(sandbox, "hook", "kill -KILL $PPID")
    bootstrap = {"initdb": INITDB, "post_bootstrap": hook}
    options = options_for(sandbox, "pg1", bootstrap=bootstrap)
    subprocess.run(
        [sys.executable, "-c", BOOTSTRAPPING_DAEMON],
        input=pickle.dumps(options),
        cwd=Path(__file__).parents[4],
        check=False,
    )
    stop = [BIN_DIR / "pg_ctl", "stop", "-m", "immediate", "-D", options.data_dir]
    if server_survives:
        with contextlib.closing(MemberHarness(options)) as adopting:
            adopting.do(STOP_FAST, PostgresStopped)
    else:
        subprocess.run(stop, check=True)

    with contextlib.closing(MemberHarness(options)) as member:
        expected = "valid" if server_survives else "invalid"
        assert member.observe().data_directory == expected


@pytest.mark.server
def test_reinit_is_refused_if_data_dir_names_the_parent_of_a_cluster(
    primary: MemberHarness, sandbox: Path
) -> None:
    options = options_for(sandbox, "pg2")
    nested = options.data_dir / "15" / "main" / "global"
    nested.mkdir(parents=True)
    (nested / "pg_control").touch()

    with contextlib.closing(MemberHarness(options)) as member:
        failed = member.do(CheckClone(source=upstream_of(primary)), OperationFailed)

    assert str(nested.parent) in str(failed.reason)


@pytest.mark.server
@pytest.mark.parametrize("keep_data", [False, True])
def test_files_that_appear_after_a_failed_clone_are_not_its_leftovers(
    sandbox: Path, keep_data: bool
) -> None:
    section = {"command": "false", "no_leader": True, "keep_data": keep_data}
    options = options_for(
        sandbox, create_replica_methods=("broken",), replica_methods={"broken": section}
    )
    options.data_dir.mkdir()
    dump, command = options.data_dir / "base.tar", ClonePostgres(source=None)
    with contextlib.closing(MemberHarness(options)) as member:
        assert member.do(command, OperationFailed).reason.code == "PROGRAM_FAILED"
        dump.touch()

        assert member.observe().data_directory == "invalid"
        failed = member.do(command, OperationFailed)

    assert failed.reason.code == "DATA_DIRECTORY_OCCUPIED"
    assert dump.exists()


@pytest.mark.server
def test_cluster_moved_into_an_interrupted_clone_is_kept(
    new_member: MemberFactory, sandbox: Path
) -> None:
    other, options = new_member.make(), options_for(sandbox, "pg2")
    options.data_dir.mkdir()
    CloneLeftovers(options).write_marker()
    moved = other.options.data_dir.rename(options.data_dir / "data")
    with contextlib.closing(MemberHarness(options)) as member:
        failed = member.do(ClonePostgres(source=upstream_of(other)), OperationFailed)

    assert failed.reason.code == "OPTION_INVALID"
    assert (moved / "global" / "pg_control").exists()


@pytest.mark.slow
@pytest.mark.server
def test_archived_wal_is_found_after_two_promotions_within_one_segment(
    primary: MemberHarness, new_member: MemberFactory, sandbox: Path
) -> None:
    archive = sandbox / "archive"
    archive.mkdir()
    archiving = {"archive_mode": "on", "archive_command": f"cp %p {archive}/%f"}
    second = new_member.copy(primary, "pg2", fallback_parameters=archiving)
    second.do(start_standby(primary), PostgresStarted)
    second.observe_until(is_streaming, "streamed")
    diverge(primary, second)
    second.do(STOP_NOW, PostgresStopped)
    second.do(StartPostgres(role="standby", upstream=None, timeout=60), PostgresStarted)
    second.do(PROMOTE, PostgresPromoted)
    second.remove_old_wal()
    recovery = {"restore_command": f"cp {archive}/%f %p"}
    options = dataclasses.replace(primary.options, recovery_conf=recovery)
    primary.bridge.reconfigure(options)

    primary.do(rewind_command(second), PostgresRewound)

    primary.do(start_standby(second), PostgresStarted)
    primary.observe_until(is_streaming, "streamed")


@pytest.mark.server
def test_data_that_reappeared_is_not_removed(new_member: MemberFactory) -> None:
    member = new_member.make()
    remove = RemoveDataDirectory(move_aside=False, only_remains=True)
    assert rejection_code(member, remove) == "DATA_DIRECTORY_OCCUPIED"
    (member.options.data_dir / "global" / "pg_control").unlink()
    member.do(remove, DataDirectoryRemoved)


@pytest.mark.slow
@pytest.mark.server
def test_wal_that_the_upstream_could_not_read_is_not_taken_for_removed(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    standby.do(FollowUpstream(upstream=None, timeout=30.0), UpstreamFollowed)
    sql(primary.options, "SELECT pg_switch_wal()", "CREATE TABLE t ()")
    ((current,),) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    for segment in (primary.options.data_dir / "pg_wal").glob("0" * 7 + "1*"):
        if segment.name < current:
            segment.chmod(0o200)
    follow = FollowUpstream(upstream=upstream_of(primary), timeout=30.0)
    assert standby.do(check_command(primary), DivergenceChecked).verdict == "unknown"
    assert standby.do(follow, OperationFailed).reason.code == "HISTORY_NOT_VERIFIED"


@pytest.mark.slow
def test_clone_check_fails_while_the_source_has_no_free_connection(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """The checks that need SQL would be skipped, and the data deleted."""
    primary, standby = pair
    with contextlib.ExitStack() as sessions:
        with contextlib.suppress(psycopg2.OperationalError):
            while True:
                sessions.enter_context(contextlib.closing(connect(primary.options)))
        failed = standby.do(CheckClone(source=upstream_of(primary)), OperationFailed)
    assert "too many clients" in str(failed.reason)


@pytest.mark.slow
def test_backup_of_pg_hba_follows_an_edit(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """A clone with an empty config_dir gets its rules from that backup."""
    (sandbox / "etc").mkdir()
    member = new_member.make(config_dir=sandbox / "etc", pg_hba=None)
    member.do(START_PRIMARY, PostgresStarted)
    with (sandbox / "etc" / "pg_hba.conf").open("a") as file:
        file.write("host all intruder all reject\n")
    member.observe()
    assert "intruder" in (member.options.data_dir / "pg_hba.conf.backup").read_text()
