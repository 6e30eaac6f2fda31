"""Data, WAL and tablespace directories that contain lost+found, on real servers."""

import contextlib
import dataclasses
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.pgdata import staging
from regnal.bridges.postgres.pgdata.data_directory import examine
from regnal.bridges.postgres.provision import clone
from regnal.bridges.postgres.provision.clone_cleanup import CloneLeftovers
from regnal.messages.postgres import (
    CheckClone,
    CheckpointDone,
    CloneChecked,
    ClonePostgres,
    DatabaseInitialised,
    DataDirectoryRemoved,
    InitialiseDatabase,
    OperationFailed,
    PostgresCloned,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    RemoveDataDirectory,
)
from tests.bridges.postgres.provision.test_bootstrap import INITDB, write_script
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    diverge,
    rewind_command,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import BIN_DIR, options_for, sql
from tests.pages import blocks_under

pytestmark = pytest.mark.server


class Volumes:
    """Directories in a read-only parent, each with a recovered file in lost+found."""

    def __init__(self, sandbox: Path, mode: int) -> None:
        self._sandbox = sandbox
        self.parent = sandbox / "mnt"
        self.data, self.wal, self.space = (
            self.parent / name for name in ("data", "wal", "space")
        )
        self._found = [one / "lost+found" for one in (self.data, self.wal, self.space)]
        self.members: list[MemberHarness] = []
        for found in self._found:
            found.mkdir(parents=True)
            (found / "#12").write_text("recovered")
            found.chmod(mode)
        self.parent.chmod(0o555)

    def member(self, name: str, **changes: Any) -> MemberHarness:
        options = options_for(
            self._sandbox, name, data_dir=self.data, config_dir=self.data, **changes
        )
        self.members.append(MemberHarness(options))
        return self.members[-1]

    def unlock(self) -> None:
        for path in (self.parent, *self._found):
            path.chmod(0o700)

    def assert_intact(self) -> None:
        self.unlock()
        assert [(one / "#12").read_text() for one in self._found] == ["recovered"] * 3
        assert not list(self.parent.glob("*/regnal.staging"))


@pytest.fixture(params=[0, pytest.param(0o700, marks=pytest.mark.slow)])
def volumes(sandbox: Path, request: pytest.FixtureRequest) -> Iterator[Volumes]:
    result = Volumes(sandbox, request.param)
    yield result
    for member in result.members:
        member.close()
    result.unlock()


def test_bootstrap_rewind_and_reinit_keep_lost_and_found(
    volumes: Volumes, sandbox: Path
) -> None:
    elsewhere = sandbox / "space"
    first = volumes.member(
        "pg1",
        bootstrap={"initdb": [*INITDB, {"waldir": str(volumes.wal)}]},
        replica_methods={
            "basebackup": {
                "waldir": str(volumes.wal),
                "tablespace-mapping": f"{elsewhere}={volumes.space}",
            }
        },
    )
    first.do(InitialiseDatabase(), DatabaseInitialised)
    sql(first.options, f"CREATE TABLESPACE s LOCATION '{volumes.space}'")
    sql(first.options, "CREATE TABLE in_space TABLESPACE s AS SELECT 1 AS one")
    mapping = {"tablespace-mapping": f"{volumes.space}={elsewhere}"}
    second = MemberHarness(
        options_for(sandbox, "pg2", replica_methods={"basebackup": mapping})
    )
    volumes.members.append(second)
    found = volumes.data / "lost+found"
    mode = found.stat().st_mode & 0o777
    if mode == 0:
        failed = second.do(CheckClone(source=upstream_of(first)), OperationFailed)
        assert failed.reason.code == "SOURCE_UNREADABLE"
    found.chmod(0o700)
    second.do(ClonePostgres(source=upstream_of(first)), PostgresCloned)
    found.chmod(mode)
    second.do(start_standby(first), PostgresStarted)
    second.observe_until(is_streaming, "streamed")
    diverge(first, second)
    second.do(CHECKPOINT, CheckpointDone)

    def assert_follows() -> None:
        first.do(start_standby(second), PostgresStarted)
        first.observe_until(is_streaming, "streamed")
        first.wait_until(lambda: sql(first.options, "SELECT a FROM t") == [(42,)])
        assert sql(first.options, "SELECT one FROM in_space") == [(1,)]
        assert (volumes.data / "pg_wal").readlink() == volumes.wal
        (link,) = (volumes.data / "pg_tblspc").iterdir()
        assert link.readlink() == volumes.space

    first.do(rewind_command(second), PostgresRewound)
    assert_follows()

    first.do(CheckClone(source=upstream_of(second)), CloneChecked)
    first.do(STOP_FAST, PostgresStopped)
    first.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    first.do(ClonePostgres(source=upstream_of(second)), PostgresCloned)
    assert_follows()
    volumes.assert_intact()


@pytest.mark.slow
@pytest.mark.parametrize("is_volume", [False, True])
def test_rewind_keeps_the_files_of_others_in_a_tablespace_directory(
    primary: MemberHarness, sandbox: Path, is_volume: bool
) -> None:
    source, mapped = sandbox / "ours", sandbox / "theirs"
    source.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{source}'")
    sql(primary.options, "CREATE TABLE in_space TABLESPACE s AS SELECT 1 AS one")
    methods = {"basebackup": {"tablespace-mapping": f"{source}={mapped}"}}
    options = options_for(sandbox, "pg2", replica_methods=methods)
    with contextlib.closing(MemberHarness(options)) as second:
        second.do(ClonePostgres(source=upstream_of(primary)), PostgresCloned)
        second.do(start_standby(primary), PostgresStarted)
        second.observe_until(is_streaming, "streamed")
        diverge(primary, second)
        second.do(CHECKPOINT, CheckpointDone)
        older = Path("PG_9.6_201608131/1/16400")
        for location in (source, mapped):
            (location / older).parent.mkdir(parents=True)
            (location / older).write_text(location.name)
        (source / "db.dump").write_text("dump")
        if is_volume:
            (source / "lost+found").mkdir()

        primary.do(rewind_command(second), PostgresRewound)

        assert (source / older).read_text() == "ours"
        assert (source / "db.dump").read_text() == "dump"
        primary.do(start_standby(second), PostgresStarted)
        assert sql(primary.options, "SELECT one FROM in_space") == [(1,)]


def test_bootstrap_does_not_overwrite_existing_wal(volumes: Volumes) -> None:
    segment = volumes.wal / "000000010000000000000001"
    segment.write_text("in use")
    member = volumes.member("pg1", bootstrap={"initdb": [{"waldir": str(volumes.wal)}]})

    failed = member.do(InitialiseDatabase(), OperationFailed)
    member.do(RemoveDataDirectory(move_aside=True), DataDirectoryRemoved)

    assert failed.reason.code == "COPY_TARGET_FULL"
    assert segment.read_text() == "in use"


def test_primary_removes_an_unreadable_lost_and_found_only_if_it_is_empty(
    primary: MemberHarness,
) -> None:
    empty, full = (
        primary.options.data_dir / one / "lost+found" for one in (".", "pg_wal")
    )
    empty.mkdir(mode=0)
    (full / "#12").mkdir(parents=True)
    full.chmod(0)

    primary.do(START_PRIMARY, PostgresStarted)

    full.chmod(0o700)
    assert not empty.exists()
    assert (full / "#12").exists()


@pytest.mark.slow
@pytest.mark.parametrize("method", ["basebackup", "custom", "keep_data"])
def test_links_survive_a_rebuild(
    primary: MemberHarness, new_member: MemberFactory, sandbox: Path, method: str
) -> None:
    member = new_member.copy(primary, "pg2")
    data_dir, volume = member.options.data_dir, sandbox / "wal"
    backup = shutil.copytree(data_dir, sandbox / "backups" / "last")
    (data_dir / "pg_wal").rename(volume)
    (data_dir / "pg_wal").symlink_to(volume)
    (volume / "notes").write_text("kept")
    old_segment = volume / "000000070000000000000042"
    old_segment.touch()
    (sandbox / "own.crt").write_text("own")
    for name, target in (("server.crt", sandbox / "own.crt"), ("root.crt", "gone.crt")):
        (data_dir / name).symlink_to(target)
        for source in (primary.options.data_dir, backup):
            (source / name).write_text("copied")
    (data_dir / "log").symlink_to(sandbox / "unmounted")
    (data_dir / "ssl").mkdir()
    (data_dir / "ssl" / "server.key").symlink_to(sandbox / "own.crt")

    def use(name: str, script: str) -> None:
        section = {
            "command": write_script(sandbox, "restore", script),
            "keep_data": method == "keep_data",
        }
        member.bridge.reconfigure(
            dataclasses.replace(
                member.options,
                create_replica_methods=(name,),
                replica_methods={"custom": section, "keep_data": section},
            )
        )

    if method != "keep_data":
        member.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    command = ClonePostgres(source=upstream_of(primary), replace_data=True)
    use("custom", "exit 1")
    member.do(command, OperationFailed)
    use(method, f"rm -rf {data_dir}; cp -a {backup} {data_dir}")
    member.do(command, PostgresCloned)

    assert (data_dir / "pg_wal").readlink() == volume
    assert (volume / "notes").read_text() == "kept"
    assert not old_segment.exists()
    assert (data_dir / "server.crt").readlink() == sandbox / "own.crt"
    assert (data_dir / "server.crt").read_text() == "own"
    assert (data_dir / "root.crt").read_text() == "copied"
    assert (data_dir / "ssl" / "server.key").read_text() == "own"
    assert (data_dir / "log").readlink() == sandbox / "unmounted"
    member.do(start_standby(primary), PostgresStarted)
    member.observe_until(is_streaming, "streamed")


@pytest.mark.parametrize("daemon_was_killed", [False, True])
def test_failed_clone_keeps_a_wal_volume_that_was_mounted_meanwhile(
    primary: MemberHarness,
    sandbox: Path,
    volume: Path,
    monkeypatch: pytest.MonkeyPatch,
    daemon_was_killed: bool,
) -> None:
    monkeypatch.setattr(clone, "RETRY_DELAY", 0)
    wal, data_dir = sandbox / "wal", sandbox / "pg2"
    segment = volume / "000000010000000000000042"
    segment.touch()
    script = f"ln -s {wal} {data_dir}/pg_wal; ln -s {volume} {wal}; exit 1"
    program = write_script(sandbox, "pg_basebackup", script)
    options = options_for(
        sandbox,
        "pg2",
        bin_names={"pg_basebackup": program},
        replica_methods={"basebackup": {"waldir": str(wal)}},
    )
    if daemon_was_killed:
        data_dir.mkdir()
        CloneLeftovers(options).write_marker((wal,))
        subprocess.run([program], check=False)
    with contextlib.closing(MemberHarness(options)) as member:
        command = ClonePostgres(source=upstream_of(primary))
        failures = [member.do(command, OperationFailed) for _ in range(2)]

    assert segment.exists()
    assert {one.reason.code for one in failures} == {"COPY_TARGET_FULL"}


def test_second_attempt_does_not_write_to_a_volume_that_was_mounted_meanwhile(
    primary: MemberHarness, sandbox: Path, volume: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data_dir, attempts = sandbox / "pg2", sandbox / "attempts"
    program = write_script(sandbox, "pg_basebackup", f"echo one >> {attempts}; exit 1")
    options = options_for(sandbox, "pg2", bin_names={"pg_basebackup": program})

    def mount(_: object) -> None:
        data_dir.rmdir()
        data_dir.symlink_to(volume)

    monkeypatch.setattr(clone, "_pause", mount)
    with contextlib.closing(MemberHarness(options)) as member:
        failed = member.do(ClonePostgres(source=upstream_of(primary)), OperationFailed)

    assert failed.reason.code == "DATA_DIRECTORY_OCCUPIED"
    assert attempts.read_text() == "one\n"


def test_pg_basebackup_does_not_touch_a_volume_that_is_mounted_while_it_runs(
    primary: MemberHarness, sandbox: Path, volume: Path
) -> None:
    """pg_basebackup empties the directory that it was given when it fails."""
    data_dir = sandbox / "pg2"
    (volume / "rows").touch()
    script = f"""
        {BIN_DIR}/pg_basebackup "$@" --max-rate=1M &
        until [ -d "${{1#--pgdata=}}/base" ] || ! kill -0 $!; do sleep 0.05; done
        mv {data_dir} {sandbox}/covered; ln -s {volume} {data_dir}
        wait $!
    """
    program = write_script(sandbox, "pg_basebackup", script)
    options = options_for(sandbox, "pg2", bin_names={"pg_basebackup": program})

    with contextlib.closing(MemberHarness(options)) as member:
        member.do(ClonePostgres(source=upstream_of(primary)), OperationFailed)

    assert list(volume.iterdir()) == [volume / "rows"]
    assert examine(options) == "invalid"  # so it is not cloned automatically


@pytest.mark.slow
def test_rewind_waits_for_tablespace_directories_and_leaves_the_data_valid(
    primary: MemberHarness, sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, mapped, later = sandbox / "ours", sandbox / "theirs", sandbox / "new" / "ts"
    source.mkdir()
    later.mkdir(parents=True)
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{source}'")
    sql(primary.options, "CREATE TABLE in_space TABLESPACE s AS SELECT 1 AS one")
    methods = {"basebackup": {"tablespace-mapping": f"{source}={mapped}"}}
    options = options_for(sandbox, "pg2", replica_methods=methods)
    with contextlib.closing(MemberHarness(options)) as second:
        second.do(ClonePostgres(source=upstream_of(primary)), PostgresCloned)
        second.do(start_standby(primary), PostgresStarted)
        second.observe_until(is_streaming, "streamed")
        diverge(primary, second)
        second.do(CHECKPOINT, CheckpointDone)

        def rejection() -> str:
            failed = primary.do(rewind_command(second), OperationFailed)
            assert primary.observe().data_directory == "valid"
            return failed.reason.code

        # Only the empty mount point is left while the volume is not mounted.
        volume = source.rename(sandbox / "unmounted")
        source.mkdir()
        assert rejection() == "DIRECTORY_MISSING"
        volume.rename(source)

        # On one host, the location of a new tablespace holds the source's own files.
        sql(second.options, f"CREATE TABLESPACE later LOCATION '{later}'")
        assert rejection() == "DIRECTORY_OF_OTHER_CLUSTER"

        fstab = sandbox / "fstab"
        fstab.write_text(f"LABEL=new {later.parent} ext4 nofail 0 2\n")
        monkeypatch.setattr("regnal.bridges.postgres.pgdata.volumes.FSTAB", fstab)
        assert rejection() == "VOLUME_NOT_MOUNTED"

        sql(second.options, "DROP TABLESPACE later")
        primary.do(rewind_command(second), PostgresRewound)


@pytest.mark.slow
def test_rewind_on_a_volume_keeps_a_tablespace_inside_the_data_directory(
    primary: MemberHarness, sandbox: Path
) -> None:
    inside = primary.options.data_dir / "space"
    inside.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{inside}'")
    sql(primary.options, "CREATE TABLE in_space TABLESPACE s AS SELECT 1 AS one")
    methods = {"basebackup": {"tablespace-mapping": f"{inside}={sandbox}/pg2/space"}}
    options = options_for(sandbox, "pg2", replica_methods=methods)
    with contextlib.closing(MemberHarness(options)) as second:
        second.do(ClonePostgres(source=upstream_of(primary)), PostgresCloned)
        second.do(start_standby(primary), PostgresStarted)
        second.observe_until(is_streaming, "streamed")
        diverge(primary, second)
        second.do(CHECKPOINT, CheckpointDone)
        (primary.options.data_dir / "lost+found").mkdir()

        primary.do(rewind_command(second), PostgresRewound)

        (link,) = (primary.options.data_dir / "pg_tblspc").iterdir()
        assert link.readlink() == inside
        primary.do(start_standby(second), PostgresStarted)
        assert sql(primary.options, "SELECT one FROM in_space") == [(1,)]


@pytest.mark.slow
def test_rewind_keeps_symbolic_links_and_what_they_lead_to(
    pair: tuple[MemberHarness, MemberHarness], sandbox: Path
) -> None:
    first, second = pair
    diverge(first, second)
    second.do(CHECKPOINT, CheckpointDone)
    local, remote = first.options.data_dir, second.options.data_dir
    (sandbox / "logs").mkdir()
    (remote / "log").mkdir()
    for directory in (sandbox / "logs", remote / "log"):
        (directory / "today.log").write_text(directory.name)
    (local / "postgresql.base.conf").rename(sandbox / "shared.conf")
    targets = {"log": "logs", "postgresql.base.conf": "shared.conf", "only": "logs"}
    for name, target in targets.items():
        (local / name).symlink_to(sandbox / target)
    recovery = {"restore_command": "false"}
    first.bridge.reconfigure(dataclasses.replace(first.options, recovery_conf=recovery))

    first.do(rewind_command(second), PostgresRewound)

    assert {name: (local / name).readlink().name for name in targets} == targets
    assert (local / "log" / "today.log").read_text() == "logs"
    first.do(start_standby(second), PostgresStarted)
    first.observe_until(is_streaming, "streamed")


@pytest.mark.slow
def test_rewind_keeps_a_volume_that_is_mounted_in_the_data_directory(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = pair
    diverge(first, second)
    second.do(CHECKPOINT, CheckpointDone)
    mounted = first.options.data_dir.resolve() / "exports" / "dumps"
    mounted.mkdir(parents=True)
    (mounted / "app.dump").write_text("rows")
    (second.options.data_dir / "exports").mkdir()
    monkeypatch.setattr(staging, "mount_points", lambda: {mounted})

    first.do(rewind_command(second), PostgresRewound)

    assert (mounted / "app.dump").read_text() == "rows"
    first.do(start_standby(second), PostgresStarted)
    first.observe_until(is_streaming, "streamed")


def test_clone_that_lacks_a_linked_database_is_rejected(
    volumes: Volumes, sandbox: Path
) -> None:
    first = volumes.member("pg1")
    first.do(InitialiseDatabase(), DatabaseInitialised)
    template = first.options.data_dir / "base" / "1"
    shutil.move(template, sandbox / "moved")
    template.symlink_to(sandbox / "moved")
    second = MemberHarness(options_for(sandbox, "pg2"))
    volumes.members.append(second)
    (volumes.data / "lost+found").chmod(0o700)
    failed = second.do(ClonePostgres(source=upstream_of(first)), OperationFailed)
    assert "has skipped ./base/1 on" in str(failed.reason)
    assert not (second.options.data_dir / "PG_VERSION").exists()


def test_member_is_cloned_after_its_data_was_moved_aside_as_the_manual_says(
    primary: MemberHarness, sandbox: Path
) -> None:
    wal = sandbox / "wal" / "main"
    methods = {"basebackup": {"waldir": str(wal)}}
    options = options_for(sandbox, "pg2", replica_methods=methods)
    data, command = options.data_dir, ClonePostgres(source=upstream_of(primary))

    def follow_the_manual(step: int) -> None:
        script = blocks_under("operate.md", "Move a data directory aside")[step]
        script = script.replace("/wal/main", str(wal))
        script = script.replace("/var/lib/postgresql/15/main", str(data))
        subprocess.run(["sh", "-ec", script], check=True)

    with contextlib.closing(MemberHarness(options)) as member:
        member.do(command, PostgresCloned)
        saved = sorted(one.name for one in wal.iterdir())
        follow_the_manual(0)
        refusal = member.do(command, OperationFailed).reason
        assert "docs/operate.md#move-a-data-directory-aside" in str(refusal)
        follow_the_manual(1)
        member.do(command, PostgresCloned)

    assert (data / "pg_wal").resolve() == wal
    assert sorted(one.name for one in Path(f"{data}.other/pg_wal").iterdir()) == saved
