"""A former primary rejoins although its archive does not respond, and loses no WAL (P-RWD-07)."""

from pathlib import Path

import pytest

from regnal.cli.doctor.backups import check_unarchived_wal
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
from tests.servers.postgres import needs_every_program


@needs_every_program
@pytest.mark.server
def test_former_primary_rejoins_while_the_archive_is_silent_and_archives_its_wal_later(
    new_member: MemberFactory, sandbox: Path
) -> None:
    archive = sandbox / "archive"
    wait = f"until test -d {archive} || ! test -d {sandbox}; do sleep 0.1; done"
    common = {"unix_socket_directories": str(sandbox), "wal_keep_size": "1GB"}
    primary = new_member.make(
        parameters={
            **common,
            "archive_mode": "on",
            "archive_command": f"{wait}; cp %p {archive}/%f",
        }
    )
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2", parameters=common)
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    standby.do(PROMOTE, PostgresPromoted)
    standby.do(CHECKPOINT, CheckpointDone)
    sql(primary.options, "CREATE TABLE t ()", "SELECT pg_switch_wal()")
    primary.do(STOP_NOW, PostgresStopped)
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
    archive.mkdir()
    primary.wait_until(lambda: not kept.exists())
    for name, content in unarchived.items():
        assert (archive / name).read_bytes() == content
