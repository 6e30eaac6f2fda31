"""No automatic step discards commits without a copy of their WAL (RWD-23)."""

import dataclasses
import shutil
from pathlib import Path

import pytest

from regnal.bridges.checks.unarchived_wal import check_unarchived_wal
from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    diverged_directories,
    keep_diverged_files,
    unarchived_directory,
)
from regnal.bridges.postgres.pgdata.wal_records import read_complete_records
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.archiving import archive_kept_files
from regnal.messages.diverged_wal import DivergedWalKept
from regnal.messages.postgres import (
    CheckClone,
    CheckpointDone,
    CloneChecked,
    ClonePostgres,
    DataDirectoryRemoved,
    DivergenceChecked,
    OperationFailed,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    RemoveDataDirectory,
    RewindPostgres,
)
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    PROMOTE,
    check_command,
    rewind_command,
)
from tests.bridges.postgres.recorder import (
    STOP_FAST,
    STOP_NOW,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import sql

Pair = tuple[MemberHarness, MemberHarness]


@dataclasses.dataclass
class Divergence:
    member: MemberHarness
    leader: MemberHarness
    checked: DivergenceChecked

    @property
    def kept(self) -> Path:
        return Path(self.checked.kept_wal_directory or "")

    @property
    def rewind(self) -> RewindPostgres:
        update = {"diverged_wal": self.checked.diverged_wal}
        return rewind_command(self.leader).model_copy(update=update)

    @property
    def check_clone(self) -> CheckClone:
        source = upstream_of(self.leader)
        return CheckClone(source=source, diverged_wal=self.checked.diverged_wal)

    def count_kept_commits(self) -> int:
        records = read_complete_records(self.kept, 1, self.checked.switch_lsn or 0)
        return sum(record.is_commit for record in records)


@pytest.fixture
def diverged(pair: Pair) -> Divergence:
    """A crashed primary with commits in three segments that the leader lacks."""
    member, leader = pair
    leader.do(PROMOTE, PostgresPromoted)
    leader.do(CHECKPOINT, CheckpointDone)
    for table in "abc":
        sql(member.options, "SELECT pg_switch_wal()", f"CREATE TABLE {table} ()")
    member.do(STOP_NOW, PostgresStopped)
    checked = member.do(check_command(leader), DivergenceChecked)
    assert (checked.lost_commits or 0) >= 3  # The daemon may commit too.
    return Divergence(member, leader, checked)


@pytest.mark.server
def test_rewind_keeps_the_diverged_wal_and_never_archives_it(
    diverged: Divergence, sandbox: Path
) -> None:
    member, options = diverged.member, diverged.member.options

    member.do(diverged.rewind, PostgresRewound)
    member.do(start_standby(diverged.leader), PostgresStarted)

    member.observe_until(is_streaming, "streamed")
    report, _ = member.emitter.wait_for(DivergedWalKept, lambda _: True, "the report")
    assert report.directory == str(diverged.kept)
    assert report.commits == diverged.checked.lost_commits
    assert report.is_complete
    with (options.data_dir / "postgresql.conf").open("a") as file:
        file.write(f"archive_mode = on\narchive_command = 'cp %p {sandbox}/%f'\n")
    top = unarchived_directory(options.data_dir)
    (top / "archive_status").mkdir()
    with CancelToken() as cancel:
        archive_kept_files(options, top, cancel)
    assert not list(sandbox.glob("0*"))
    assert diverged.count_kept_commits() == diverged.checked.lost_commits
    assert not list(check_unarchived_wal(options.data_dir))


@pytest.mark.server
@pytest.mark.slow
@pytest.mark.parametrize("is_inside", [False, True])
def test_rebuild_keeps_the_diverged_wal(diverged: Divergence, is_inside: bool) -> None:
    member, data = diverged.member, diverged.member.options.data_dir
    if is_inside:  # as in a data directory that is a mount point
        (data / WORKSPACE / f"{data.name}.unarchived").mkdir(parents=True)
        diverged.checked = member.do(check_command(diverged.leader), DivergenceChecked)

    for _ in range(2):
        member.do(diverged.check_clone, CloneChecked)
    member.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)

    assert diverged.kept.is_relative_to(data) == is_inside
    assert diverged.count_kept_commits() == diverged.checked.lost_commits
    assert not list(diverged.kept.glob("*.1")), "an unchanged file was copied again"


@pytest.mark.server
@pytest.mark.slow
def test_no_automatic_rebuild_with_a_method_that_could_delete_the_copy(
    diverged: Divergence,
) -> None:
    member, data = diverged.member, diverged.member.options.data_dir
    (data / WORKSPACE / f"{data.name}.unarchived").mkdir(parents=True)
    member.bridge.reconfigure(
        dataclasses.replace(
            member.options,
            create_replica_methods=("delta",),
            replica_methods={"delta": {"command": "true", "keep_data": True}},
        )
    )

    checked = member.do(diverged.check_clone, OperationFailed)
    # After an interrupted rewind, the clone starts without a check.
    clone = ClonePostgres(source=upstream_of(diverged.leader), replace_data=True)
    cloned = member.do(clone, OperationFailed)

    assert checked.reason.code == cloned.reason.code == "WAL_NOT_KEPT"
    member.do(CheckClone(source=clone.source, is_requested=True), CloneChecked)


@pytest.mark.server
@pytest.mark.slow
def test_member_waits_while_earlier_copies_leave_no_room(diverged: Divergence) -> None:
    member, data = diverged.member, diverged.member.options.data_dir
    earlier = diverged.kept.with_name("diverged-9-0-01000000") / "sparse"
    earlier.parent.mkdir(parents=True)
    with earlier.open("wb") as file:
        file.truncate(2 * shutil.disk_usage(data).total)
    control = (data / "global" / "pg_control").read_bytes()

    for command in (diverged.rewind, diverged.check_clone):
        failed = member.do(command, OperationFailed)
        assert failed.reason.code == "NO_ROOM_FOR_WAL"

    assert (data / "global" / "pg_control").read_bytes() == control
    assert [one.code for one in check_unarchived_wal(data)] == ["DIVERGED_WAL_LARGE"]
    earlier.unlink()
    member.do(diverged.rewind, PostgresRewound)
    assert diverged.count_kept_commits() == diverged.checked.lost_commits


@pytest.mark.server
@pytest.mark.slow
def test_wal_without_commits_is_not_kept(pair: Pair) -> None:
    member, leader = pair
    leader.do(PROMOTE, PostgresPromoted)
    leader.do(CHECKPOINT, CheckpointDone)
    member.do(STOP_FAST, PostgresStopped)
    checked = member.do(check_command(leader), DivergenceChecked)
    assert (checked.verdict, checked.kept_wal_directory) == ("diverged", None)

    member.do(Divergence(member, leader, checked).rewind, PostgresRewound)

    assert not diverged_directories(member.options.data_dir)


def test_kept_segment_is_not_replaced_by_another_with_its_name(tmp_path: Path) -> None:
    file, kept = tmp_path / ("0" * 24), tmp_path / "kept"
    for content in ("first", "second", "third"):
        file.write_text(content)
        with CancelToken() as cancel:
            keep_diverged_files([file], kept, cancel)

    found = {one.suffix: one.read_text() for one in kept.iterdir()}
    assert found == {"": "third", ".1": "first", ".2": "second"}
