"""A former primary rejoins although its archive does not respond, and loses no WAL (P-RWD-07)."""

from pathlib import Path

import pytest

from regnal.bridges.checks.unarchived_wal import check_unarchived_wal
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    keep_ready_files,
    ready_markers,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.archiving import archive_kept_files
from regnal.messages.availability import OperationDelayed
from regnal.messages.postgres import (
    CheckpointDone,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
)
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    PROMOTE,
    rewind_command,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_NOW,
    MemberFactory,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import sql


@pytest.mark.server
def test_former_primary_rejoins_while_the_archive_is_silent_and_archives_its_wal_later(
    new_member: MemberFactory, sandbox: Path
) -> None:
    archive = sandbox / "archive"
    archive.mkdir()
    archive.chmod(0o777)
    responds = sandbox / "responds"
    wait = f"until test -d {responds} || ! test -d {sandbox}; do sleep 0.1; done"
    # It stalls within a file, and refuses to replace one, like the command in PostgreSQL's manual.
    slowly = f"dd bs=10 count=1 status=none; {wait}; cat"
    common = {"unix_socket_directories": str(sandbox), "wal_keep_size": "1GB"}
    primary = new_member.make(
        parameters={
            **common,
            "wal_keep_size": "16MB",
            "archive_mode": "on",
            "archive_command": f"test ! -f {archive}/%f && {{ {slowly}; }} <%p >{archive}/%f",
        }
    )
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2", parameters=common)
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    standby.do(PROMOTE, PostgresPromoted)
    standby.do(CHECKPOINT, CheckpointDone)
    # The rewind needs segments that the checkpoint of the crash recovery would remove.
    for table in "abc":
        sql(primary.options, f"CREATE TABLE {table} ()", "SELECT pg_switch_wal()")
    primary.do(STOP_NOW, PostgresStopped)
    for partial in archive.iterdir():  # that of the server's own archiver
        partial.unlink()
    wal = primary.options.data_dir / "pg_wal"
    unarchived = {
        marker.stem: (wal / marker.stem).read_bytes()
        for marker in wal.glob("archive_status/*.ready")
    }
    assert len(unarchived) > 1

    primary.do(rewind_command(standby), PostgresRewound)
    primary.do(start_standby(standby), PostgresStarted)

    primary.observe_until(is_streaming, "streamed")
    primary.emitter.wait_for(
        OperationDelayed,
        lambda emitted: "waiting for the WAL archive" in str(emitted.message.reason),
        "the reason for the wait",
    )
    (finding,) = check_unarchived_wal(primary.options.data_dir)
    assert min(unarchived) in finding.text
    (kept,) = sandbox.rglob("*.unarchived")
    responds.mkdir()
    primary.wait_until(lambda: not kept.exists())
    for name, content in unarchived.items():
        assert (archive / name).read_bytes() == content


@pytest.mark.server
@pytest.mark.parametrize("is_link", [False, True])
def test_path_of_a_kept_file_is_relative_to_the_data_directory(
    new_member: MemberFactory, sandbox: Path, is_link: bool
) -> None:
    options = new_member.make().options
    data, name = options.data_dir, "00000002.history"
    if is_link:
        (sandbox / "volume" / "deeper").mkdir(parents=True)
        data.symlink_to(data.rename(sandbox / "volume" / "deeper" / "real"))
    (archive := sandbox / "archive").mkdir()
    archive.chmod(0o777)
    with (data / "postgresql.conf").open("a") as file:
        command = f"test -f %p && cp {data}/%p {archive}/%f"
        file.write(f"archive_mode = on\narchive_command = '{command}'\n")
    (data / "pg_wal" / name).write_text("history")
    (data / "pg_wal" / "archive_status" / f"{name}.ready").touch()

    with CancelToken() as cancel:
        archive_kept_files(options, keep_ready_files(data, cancel), cancel)

    assert (archive / name).read_text() == "history"


def test_kept_file_is_not_replaced_by_another_with_its_name(tmp_path: Path) -> None:
    data, name = tmp_path / "data", "00000002.history"
    wal = data / "pg_wal"
    (wal / "archive_status").mkdir(parents=True)

    def keep(content: str) -> Path:
        (wal / name).write_text(content)
        (wal / "archive_status" / f"{name}.ready").touch()
        with CancelToken() as cancel:
            return keep_ready_files(data, cancel)

    kept = keep("first")
    assert not ready_markers(wal)
    with pytest.raises(FileExistsError):
        keep("second")
    assert (kept / name).read_text() == "first"
    assert ready_markers(wal)
