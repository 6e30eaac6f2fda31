"""KNOW-09: timelines with the same number are identical only if their records match."""

import contextlib
import dataclasses
import os
import shutil
import time
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.pgdata.divergence_marker import read_divergence_marker
from regnal.bridges.postgres.pgdata.restore_marker import (
    MARKER_NAME,
    MAX_AGE,
    write_restore_marker,
)
from regnal.bridges.postgres.pgdata.wal import segment_name, segment_size
from regnal.bridges.postgres.provision import record_comparison
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.messages.postgres import (
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    DivergenceChecked,
    FollowUpstream,
    OperationFailed,
    PostgresPromoted,
    PostgresStarted,
    PostgresStopped,
    PromotePostgres,
    RewindPostgres,
    StartPostgres,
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
from tests.bridges.postgres.servers import sql
from tests.servers.postgres import needs_postgres
from tests.waiting import wait_for

pytestmark = pytest.mark.server

START_WITHOUT_UPSTREAM = StartPostgres(role="standby", upstream=None, timeout=60.0)
PROMOTE = PromotePostgres(timeout=30.0)
CURRENT_LSN = "SELECT (pg_current_wal_lsn() - '0/0')::bigint"
CHECKPOINT = CheckpointPostgres(timeout=30.0)


def check_command(upstream: MemberHarness) -> CheckDivergence:
    return CheckDivergence(upstream=upstream_of(upstream), timeout=10.0)


def promote_and_write(member: MemberHarness, rows: int) -> None:
    """Promote the member in isolation and write rows."""
    member.do(PROMOTE, PostgresPromoted)
    sql(member.options, f"INSERT INTO t SELECT generate_series(1, {rows})")
    member.do(CHECKPOINT, CheckpointDone)


def keep_wal_since(member: MemberHarness, lsn: int) -> None:
    """Write WAL past this position and remove all earlier segments."""
    while (member.observe().write_lsn or 0) <= lsn:
        sql(member.options, "SELECT pg_switch_wal()", "INSERT INTO t VALUES (1)")
    wal = member.options.data_dir / "pg_wal"
    first = segment_name(2, lsn, segment_size(wal) or 0)
    for file in wal.glob("0*"):
        if len(file.name) == len(first) and file.name < first:
            file.unlink()


def switch_segment(member: MemberHarness) -> int:
    """Complete the current WAL segment and return the position of its end."""
    ((lsn,),) = sql(member.options, "SELECT (pg_switch_wal() - '0/0')::bigint")
    return lsn + -lsn % segment_size(member.options.data_dir / "pg_wal")


@pytest.fixture
def diverged_pair(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> tuple[MemberHarness, MemberHarness]:
    """Two members that were both promoted to timeline 2 at the same LSN.

    The second has written more since then, and the first is stopped.
    """
    primary, first = pair
    sql(primary.options, "CREATE TABLE t (a int)")
    second = new_member.copy(primary, "pg3")
    second.do(start_standby(primary), PostgresStarted)
    second.observe_until(is_streaming, "streamed")
    primary.do(STOP_FAST, PostgresStopped)
    promote_and_write(first, rows=10)
    promote_and_write(second, rows=10_000)
    first.do(STOP_FAST, PostgresStopped)
    return first, second


@pytest.mark.slow
def test_independently_promoted_member_has_diverged_even_if_it_is_behind(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    first, second = diverged_pair

    checked = first.do(check_command(second), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert checked.local_timeline == checked.upstream_timeline == 2
    assert checked.local_lsn < (second.observe().write_lsn or 0)
    assert not checked.rewind_sees_it
    assert (checked.lost_commits or 0) > 0


@pytest.mark.slow
def test_divergence_is_found_after_the_upstream_moves_to_a_newer_timeline(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    first, second = diverged_pair
    second.do(STOP_FAST, PostgresStopped)
    second.do(START_WITHOUT_UPSTREAM, PostgresStarted)
    second.do(PROMOTE, PostgresPromoted)
    second.do(CHECKPOINT, CheckpointDone)

    checked = first.do(check_command(second), DivergenceChecked)

    assert (checked.local_timeline, checked.upstream_timeline) == (2, 3)
    assert checked.verdict == "diverged"
    assert not checked.rewind_sees_it


@pytest.mark.slow
def test_divergence_is_found_where_the_upstream_has_only_the_padding_of_a_wal_switch(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    upstream, member = diverged_pair
    member.do(STOP_FAST, PostgresStopped)
    upstream.do(START_PRIMARY, PostgresStarted)
    sql(upstream.options, "SELECT pg_switch_wal()", "INSERT INTO t VALUES (1)")

    checked = member.do(check_command(upstream), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert "differ from the upstream's" in checked.explanation


@pytest.mark.slow
def test_no_rewind_to_a_fork_that_follows_the_real_divergence(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """The history files show only that timeline 3 left the other timeline 2."""
    behind, ahead = diverged_pair
    ahead.do(STOP_FAST, PostgresStopped)
    behind.do(START_WITHOUT_UPSTREAM, PostgresStarted)
    behind.do(PROMOTE, PostgresPromoted)
    behind.do(CHECKPOINT, CheckpointDone)

    checked = ahead.do(check_command(behind), DivergenceChecked)

    assert (checked.local_timeline, checked.upstream_timeline) == (2, 3)
    assert "is beyond the timeline switch" in checked.explanation
    assert checked.verdict == "diverged"
    assert not checked.rewind_sees_it


@pytest.mark.slow
def test_rewind_waits_until_the_wal_before_the_fork_was_compared(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    former, leader = pair
    leader.do(PROMOTE, PostgresPromoted)
    leader.do(CHECKPOINT, CheckpointDone)
    former.do(STOP_FAST, PostgresStopped)

    def fail(*_: object) -> bytes:
        raise SessionFailed("too many WAL senders")

    with monkeypatch.context() as patch:
        patch.setattr(record_comparison, "fetch_wal", fail)
        unanswered = former.do(check_command(leader), DivergenceChecked)
    checked = former.do(check_command(leader), DivergenceChecked)

    assert (unanswered.verdict, unanswered.is_certain) == ("unknown", True)
    assert (checked.verdict, checked.rewind_sees_it) == ("diverged", True)


@pytest.mark.slow
def test_divergence_verdict_persists_after_the_evidence_is_gone(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """The verdict survives a daemon restart and a run of PostgreSQL."""
    first, second = diverged_pair
    assert first.do(check_command(second), DivergenceChecked).verdict == "diverged"
    first.do(START_WITHOUT_UPSTREAM, PostgresStarted)
    first.do(STOP_FAST, PostgresStopped)
    second.remove_old_wal()

    with restarted_daemon(first) as restarted:
        assert restarted.observe().has_diverged
        checked = restarted.do(check_command(second), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert "an earlier check found" in checked.explanation


@contextlib.contextmanager
def restarted_daemon(member: MemberHarness, **changes: Any) -> Iterator[MemberHarness]:
    """Run another daemon on the same data directory."""
    restarted = MemberHarness(dataclasses.replace(member.options, **changes))
    yield restarted
    restarted.close()


@pytest.mark.slow
def test_two_primaries_on_one_timeline_have_diverged_even_without_old_wal(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    first, second = diverged_pair
    second.remove_old_wal()

    checked = first.do(check_command(second), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert "both servers were primaries on timeline 2" in checked.explanation


@pytest.mark.slow
def test_segment_with_the_local_end_of_wal_proves_divergence(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """With archiving, both servers switch segments early, so their positions line up.

    PostgreSQL would then replay the other server's records on the local data.
    """
    first, second = diverged_pair
    first.do(START_PRIMARY, PostgresStarted)
    sql(first.options, "SELECT pg_switch_wal()")
    end = first.do(STOP_FAST, PostgresStopped).control
    keep_wal_since(second, end.checkpoint_lsn)

    checked = first.do(check_command(second), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert "differ from the upstream's" in checked.explanation


@pytest.mark.slow
def test_records_before_a_wal_switch_are_compared_without_its_padding(
    pair, monkeypatch
):
    primary, standby = pair
    sql(primary.options, "CREATE TABLE t (a int)", "SELECT pg_switch_wal()")
    sql(primary.options, "INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()")
    ((lsn,),) = sql(primary.options, "INSERT INTO t VALUES (2)", CURRENT_LSN)
    standby.observe_until(lambda status: status.replayed_lsn >= lsn, "replayed")
    fetch_wal, lengths = record_comparison.fetch_wal, []

    def record_length(*arguments):
        lengths.append(arguments[4])
        return fetch_wal(*arguments)

    monkeypatch.setattr(record_comparison, "fetch_wal", record_length)
    tracemalloc.start()
    try:
        checked = standby.do(check_command(primary), DivergenceChecked)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert checked.verdict == "can_follow"
    assert "are the same" in checked.explanation
    assert len(lengths) > 1
    assert sum(lengths) < 4 << 20
    assert peak < 16 << 20


@pytest.mark.slow
@pytest.mark.parametrize("started_at", ["at the same place", "elsewhere"])
def test_archive_of_another_history_is_not_used(
    diverged_pair: tuple[MemberHarness, MemberHarness],
    sandbox: Path,
    started_at: str,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """PostgreSQL would treat the archived segments as its own."""
    first, second = diverged_pair
    archive = sandbox / "archive"
    shutil.copytree(second.options.data_dir / "pg_wal", archive)
    if started_at == "elsewhere":
        (archive / "00000002.history").write_text("1\t0/2000000\tno recovery target\n")
    history = first.options.data_dir / "pg_wal" / "00000002.history"
    before = history.read_text()
    recovery_conf = {"restore_command": f"cp {archive}/%f %p"}

    with restarted_daemon(first, recovery_conf=recovery_conf) as restarted:
        restarted.do(START_WITHOUT_UPSTREAM, PostgresStarted)

        assert sql(restarted.options, "SELECT count(*) FROM t") == [(10,)]
        assert sql(restarted.options, "SHOW restore_command") == [("",)]
        restarted.do(PROMOTE, PostgresPromoted)
        assert sql(restarted.options, "SELECT count(*) FROM t") == [(10,)]
    assert history.read_text() == before
    assert "the archive has a different history" in caplog.text


@pytest.mark.slow
def test_standby_has_diverged_if_the_next_record_does_not_link(
    diverged_pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """The upstream has no older records, and its next record does not link to the local
    one.
    """
    first, second = diverged_pair
    last = new_member.copy(second, "pg4")
    last.do(start_standby(second), PostgresStarted)
    last.observe_until(is_streaming, "streamed")
    end = switch_segment(second)
    last.observe_until(lambda status: status.replayed_lsn == end, "replayed")
    # Its background processes would write more WAL.
    second.do(STOP_NOW, PostgresStopped)
    first.do(START_PRIMARY, PostgresStarted)
    keep_wal_since(first, end)

    checked = last.do(check_command(first), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert "does not link to the last local record" in checked.explanation


@pytest.mark.slow
def test_standby_follows_only_the_primary_that_shares_its_history(
    diverged_pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """This includes cascading standbys.

    A running standby does not switch to the other primary, whose WAL would overwrite
    its own records. The error is the one after which the supervisor compares the histories.
    """
    first, second = diverged_pair
    middle = new_member.copy(second, "pg4")
    middle.do(start_standby(second), PostgresStarted)
    middle.observe_until(is_streaming, "streamed")
    last = new_member.copy(second, "pg5")
    last.do(start_standby(middle), PostgresStarted)
    last.observe_until(is_streaming, "streamed")

    assert last.do(check_command(middle), DivergenceChecked).verdict == "can_follow"
    assert last.do(check_command(second), DivergenceChecked).verdict == "can_follow"
    first.do(
        StartPostgres(role="primary", upstream=None, timeout=60.0), PostgresStarted
    )
    follow = FollowUpstream(upstream=upstream_of(first), timeout=30.0)
    assert last.do(follow, OperationFailed).reason.code == "HISTORY_NOT_VERIFIED"
    for _ in range(6):
        sql(first.options, "INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()")
    assert (first.observe().write_lsn or 0) > (last.observe().replayed_lsn or 0)
    assert last.do(follow, OperationFailed).reason.code == "HISTORY_NOT_VERIFIED"
    assert last.observe().primary_conninfo_host is None
    assert last.do(check_command(first), DivergenceChecked).verdict == "diverged"


@pytest.mark.slow
def test_no_op_rewind_does_not_clear_the_divergence(
    diverged_pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """pg_rewind reports `no rewind required` if both timelines have the same number."""
    first, second = diverged_pair
    assert first.do(check_command(second), DivergenceChecked).verdict == "diverged"

    rewind = RewindPostgres(upstream=upstream_of(second), timeout=60.0)
    failed = first.do(rewind, OperationFailed)

    assert "no rewind required" in failed.output
    assert read_divergence_marker(first.options) is not None


@pytest.mark.slow
def test_snapshot_of_the_primary_has_not_diverged(
    new_member: MemberFactory, sandbox: Path
) -> None:
    archive = sandbox / "archive"
    archive.mkdir()
    archiving = {"archive_mode": "on", "archive_command": f"cp %p {archive}/%f"}
    primary = new_member.make(fallback_parameters=archiving)
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "CREATE TABLE t (a int)")
    primary.do(STOP_NOW, PostgresStopped)
    snapshot = new_member.make("pg2")
    shutil.rmtree(snapshot.options.data_dir)
    shutil.copytree(primary.options.data_dir, snapshot.options.data_dir)
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "SELECT pg_switch_wal()", "INSERT INTO t VALUES (1)")

    def verdict(restore_command: str) -> str:
        recovery = {"restore_command": restore_command}
        options = dataclasses.replace(snapshot.options, recovery_conf=recovery)
        snapshot.bridge.reconfigure(options)
        return snapshot.do(check_command(primary), DivergenceChecked).verdict

    assert verdict("") == "can_follow"

    primary.remove_old_wal()
    assert verdict("exit 255") == "unknown"
    assert verdict(f"cp {archive}/%f %p") == "can_follow"
    snapshot.do(start_standby(primary), PostgresStarted)
    snapshot.observe_until(is_streaming, "streamed")


@pytest.mark.slow
@pytest.mark.parametrize("age", [0, 2 * MAX_AGE])
@needs_postgres(14, "restore_command cannot be reloaded")
def test_restored_data_are_promoted_without_the_archive_only_after_a_recent_check(
    pair: tuple[MemberHarness, MemberHarness], sandbox: Path, age: float
) -> None:
    primary, _ = pair
    primary.do(STOP_FAST, PostgresStopped)
    calls, data = sandbox / "calls", primary.options.data_dir
    command = f"echo %f >> {calls}; false"
    write_restore_marker(data)
    os.utime(data / MARKER_NAME, (time.time() - age,) * 2)

    with restarted_daemon(primary, recovery_conf={"restore_command": command}) as new:
        new.do(START_WITHOUT_UPSTREAM, PostgresStarted)
        assert new.do(PROMOTE, PostgresPromoted).timeline == 2
        assert calls.exists() == (age > MAX_AGE)
        assert not (data / MARKER_NAME).exists()
        wait_for(
            "restore_command",
            lambda: sql(new.options, "SHOW restore_command") == [(command,)],
        )
