"""KNOW-09: a standby ignores a timeline that a promoted copy has left in the archive."""

import shutil
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import RemoteSource
from regnal.messages.availability import UpstreamLoginChecked
from regnal.messages.postgres import (
    FollowUpstream,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    PromotePostgres,
    RewindPostgres,
    StartPostgres,
    UpstreamFollowed,
)
from tests.bridges.postgres.recorder import (
    STOP_FAST,
    STOP_NOW,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import sql

pytestmark = pytest.mark.server

PROMOTE = PromotePostgres(timeout=30.0)
START_DETACHED = StartPostgres(role="standby", upstream=None, timeout=60.0)
TARGET_TIMELINE_IN_FILES = (
    "SELECT setting FROM pg_file_settings"
    " WHERE name = 'recovery_target_timeline' AND setting <> 'latest'"
)


def replay_all(standby: MemberHarness, primary: MemberHarness) -> None:
    end = primary.observe().write_lsn or 0
    standby.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")


def copy_with_archive(
    new_member: MemberFactory, primary: MemberHarness, name: str, archive: Path
) -> MemberHarness:
    command = f"cp {archive}/%f %p"
    return new_member.copy(primary, name, recovery_conf={"restore_command": command})


def archive_timeline_of_a_copy(
    new_member: MemberFactory, primary: MemberHarness, archive: Path
) -> None:
    """Promote a copy of the primary, insert a row there, and archive its timeline 2."""
    copy = new_member.copy(primary, "drill")
    copy.do(START_DETACHED, PostgresStarted)
    copy.do(PROMOTE, PostgresPromoted)
    sql(copy.options, "INSERT INTO t VALUES ('copy')")
    copy.do(STOP_NOW, PostgresStopped)
    for file in (copy.options.data_dir / "pg_wal").glob("00000002*"):
        shutil.copy(file, archive)


@pytest.fixture
def archive(primary: MemberHarness, sandbox: Path) -> Path:
    """An empty archive of a primary that has the empty table `t`."""
    sql(primary.options, "CREATE TABLE t (origin text)")
    (sandbox / "archive").mkdir()
    return sandbox / "archive"


def test_crashed_standby_keeps_its_commits_and_is_followed_after_its_promotion(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    successor = copy_with_archive(new_member, primary, "pg2", archive)
    third = copy_with_archive(new_member, primary, "pg3", archive)
    successor.do(start_standby(primary), PostgresStarted)
    archive_timeline_of_a_copy(new_member, primary, archive)
    sql(primary.options, "INSERT INTO t VALUES ('cluster')")

    # Only the upstream shows that timeline 2 is foreign to this standby.
    third.do(start_standby(primary), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    replay_all(third, primary)
    third.do(FollowUpstream(upstream=None, timeout=30.0), UpstreamFollowed)
    third.observe_until(lambda status: status.receiver is None, "stopped receiving")
    replay_all(successor, primary)
    primary.do(STOP_NOW, PostgresStopped)
    successor.do(STOP_NOW, PostgresStopped)

    successor.do(START_DETACHED, PostgresStarted)
    assert successor.do(PROMOTE, PostgresPromoted).timeline == 3
    assert sql(successor.options, "SELECT * FROM t") == [("cluster",)]

    # A backup contains these files, and must be able to recover beyond timeline 1.
    for member in (successor, third):
        assert not member.observe_after_reload().pending_restart
        assert not sql(member.options, TARGET_TIMELINE_IN_FILES)

    assert (successor.options.data_dir / "pg_wal" / "00000002.history").exists()
    follow = FollowUpstream(upstream=upstream_of(successor), timeout=60.0)
    assert third.do(follow, UpstreamFollowed).restarted
    replay_all(third, successor)
    assert sql(third.options, "SELECT * FROM t") == [("cluster",)]
    assert not third.do(follow, UpstreamFollowed).restarted


@pytest.mark.slow
def test_standby_that_is_rewound_from_the_foreign_timeline_stays_off_it(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    member = copy_with_archive(new_member, primary, "pg2", archive)
    member.do(START_DETACHED, PostgresStarted)
    member.do(PROMOTE, PostgresPromoted)
    sql(member.options, "INSERT INTO t VALUES ('copy')")
    member.do(STOP_FAST, PostgresStopped)
    wal = member.options.data_dir / "pg_wal"
    for file in wal.glob("00000002*"):
        shutil.copy(file, archive)
    sql(primary.options, "INSERT INTO t VALUES ('cluster')")

    rewind = RewindPostgres(upstream=upstream_of(primary), timeout=60.0)
    member.do(rewind, PostgresRewound)

    assert not list(wal.glob("00000002*"))
    # A manual rewind would leave such files.
    shutil.copytree(archive, wal, dirs_exist_ok=True)
    member.do(start_standby(primary), PostgresStarted)
    replay_all(member, primary)
    assert sql(member.options, "SELECT * FROM t") == [("cluster",)]


@pytest.mark.slow
def test_former_primary_starts_as_a_standby_after_a_clean_stop(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    member = copy_with_archive(new_member, primary, "pg2", archive)
    archive_timeline_of_a_copy(new_member, primary, archive)
    member.do(start_standby(primary), PostgresStarted)
    sql(primary.options, "INSERT INTO t VALUES ('cluster')")
    replay_all(member, primary)
    member.do(PROMOTE, PostgresPromoted)
    member.do(STOP_FAST, PostgresStopped)
    (archive / "00000004.history").write_text("1\t0/1000000\tno recovery target\n")

    member.do(START_DETACHED, PostgresStarted)

    assert sql(member.options, "SELECT * FROM t") == [("cluster",)]


@pytest.mark.slow
def test_former_primary_follows_a_timeline_that_is_not_archived_yet(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    former = copy_with_archive(new_member, primary, "pg2", archive)
    primary.do(STOP_NOW, PostgresStopped)
    former.do(START_DETACHED, PostgresStarted)
    former.do(PROMOTE, PostgresPromoted)
    successor = copy_with_archive(new_member, former, "pg3", archive)
    successor.do(start_standby(former), PostgresStarted)
    successor.observe_until(is_streaming, "streamed")
    (archive / "00000003.history").write_text("1\t0/1000000\tno recovery target\n")
    former.do(STOP_FAST, PostgresStopped)
    assert successor.do(PROMOTE, PostgresPromoted).timeline == 4
    sql(successor.options, "INSERT INTO t VALUES ('cluster')")

    former.do(start_standby(successor), PostgresStarted)
    fetched = former.options.data_dir / "pg_wal" / "00000004.history"
    former.wait_until(fetched.exists)
    follow = FollowUpstream(upstream=upstream_of(successor), timeout=60.0)
    former.do(follow, UpstreamFollowed)

    replay_all(former, successor)
    assert sql(former.options, "SELECT * FROM t") == [("cluster",)]


@pytest.mark.slow
def test_standby_without_later_wal_follows_the_archive_without_an_upstream(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    """The archive can be the only place where the commits of a lost leader remain."""
    member = copy_with_archive(new_member, primary, "pg2", archive)
    archive_timeline_of_a_copy(new_member, primary, archive)
    for file in (primary.options.data_dir / "pg_wal").glob("00000001" + "?" * 16):
        shutil.copy(file, archive)

    member.do(START_DETACHED, PostgresStarted)

    member.observe_until(lambda status: status.timeline == 2, "reached timeline 2")


@pytest.mark.slow
def test_old_data_do_not_continue_the_timeline_of_an_undone_upgrade(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    member = copy_with_archive(new_member, primary, "pg2", archive)
    (archive / "00000002.history").write_text("1\t1/0\tupgrade to PostgreSQL 18\n")

    member.do(START_DETACHED, PostgresStarted)
    promoted = member.do(PROMOTE, PostgresPromoted)

    assert (promoted.timeline, [line.timeline for line in promoted.history]) == (3, [1])


def test_standby_cluster_stays_on_the_old_version_of_its_upgraded_source(
    primary: MemberHarness, new_member: MemberFactory, archive: Path
) -> None:
    """UPG-13. It has replayed WAL that pg_upgrade archived after the fork."""
    command = f"cp {archive}/%f %p"
    member = new_member.copy(
        primary,
        "pg2",
        remote=RemoteSource(restore_command=command),
        recovery_conf={"restore_command": command},
    )
    (archive / "00000002.history").write_text("1\t0/28\tupgrade to PostgreSQL 18\n")

    member.do(START_DETACHED, PostgresStarted)
    member.observe_until(lambda status: status.is_standby, "ran as a standby")
    report, _ = member.emitter.wait_for(
        UpstreamLoginChecked, lambda _: True, "the report"
    )

    assert report.code == "UPSTREAM_OTHER_SYSTEM"
    assert member.do(PROMOTE, PostgresPromoted).timeline == 3
