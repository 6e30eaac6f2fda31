"""Tests for counting commits that exist only in the local WAL, with pg_waldump output
and real servers.
"""

import dataclasses
import os
import signal
from pathlib import Path
from types import SimpleNamespace

import pytest

from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication import lost_commits
from regnal.bridges.postgres.replication.lost_commits import (
    end_of_segments,
    ends_at_segment_boundary,
    is_commit,
    parse_record_end,
    parse_wal_end,
    reports_no_valid_record,
)
from regnal.bridges.postgres.server import health_probe
from regnal.messages.base import format_lsn
from regnal.messages.postgres import (
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    CrashRecovered,
    DivergenceChecked,
    OperationCancelled,
    PostgresPromoted,
    PostgresStarted,
    PostgresStopped,
    PromotePostgres,
    RecoverCrashed,
    StartPostgres,
)
from tests.bridges.postgres.recorder import (
    CANCEL,
    STOP_FAST,
    MemberHarness,
    upstream_of,
)
from tests.bridges.postgres.servers import options_for, sql

DATA = Path(__file__).parents[3] / "data" / "postgres"


@pytest.fixture(autouse=True)
def without_probe_commits(monkeypatch):
    """The health probe commits when it sees a wait for WAL, which would change the counts."""
    monkeypatch.setattr(health_probe, "PROBE_COMMIT", "SELECT")


@pytest.mark.parametrize("version", ["15", "16", "17", "18"])
def test_commits_are_counted_in_pg_waldump_output(version: str) -> None:
    """The sample has five ordinary commits, one prepared commit and two rollbacks.

    The name of one prepared transaction also contains the word COMMIT.
    """
    lines = (DATA / f"{version}-waldump.txt").read_text().splitlines()
    assert len(lines) == 10
    assert sum(map(is_commit, lines)) == 6


@pytest.mark.parametrize(
    ("line", "counts"),
    [
        pytest.param(
            "rmgr: Transaction len (rec/tot):     34/    34, tx:        565, lsn: "
            "0/01636418, prev 0/016363E0, desc: COMMIT 2017-10-05 10:00:00.123456 CEST",
            True,
            id="10",
        ),
        pytest.param(
            "rmgr: Transaction len (rec/tot):      8/    34, tx:       1010, lsn: "
            "0/0DBA1A30, prev 0/0DBA19F0, desc: COMMIT 2016-01-01 10:00:00.123456 CET",
            True,
            id="9.5",
        ),
        pytest.param(
            "rmgr: Transaction len (rec/tot):     12/    44, tx:        689, lsn: "
            "0/0301F3D8, prev 0/0301F370, bkp: 0000, desc: commit: 2014-05-01 10:00:00",
            True,
            id="9.3",
        ),
        pytest.param(
            "rmgr: Heap        len (rec/tot):     59/    59, tx:        725, lsn: "
            "0/01516808, prev 0/015167D0, desc: COMMIT off 1 flags 0x08",
            False,
            id="another resource manager",
        ),
        pytest.param(
            "rmgr: Transaction len (rec/tot):    250/   250, tx:        730, lsn: "
            "0/0152C5A0, prev 0/0152C560, desc: PREPARE gid x, desc: COMMIT 1: 2026-11",
            False,
            id="misleading transaction name",
        ),
        pytest.param("", False, id="nothing"),
    ],
)
def test_commit_lines_of_other_versions_are_recognized(line: str, counts: bool) -> None:
    assert is_commit(line) is counts


@pytest.mark.parametrize("version", ["15", "16", "17", "18"])
def test_end_of_the_last_transaction_is_parsed(version: str) -> None:
    lines = (DATA / f"{version}-waldump.txt").read_text().splitlines()
    ends = [parse_record_end(line) for line in lines]
    end = parse_wal_end((DATA / f"{version}-waldump-end.txt").read_text())
    assert end is not None
    assert ends[-1] is not None
    assert 0 <= end - ends[-1] < 8
    assert (
        parse_record_end("rmgr: Heap len (rec/tot): 59/ 59, lsn: 0/1, prev 0/0") is None
    )


@pytest.mark.parametrize("version", ["15", "16", "17", "18"])
def test_end_of_wal_is_parsed(version: str) -> None:
    """The WAL ends just after the last record that pg_waldump shows."""
    stderr = (DATA / f"{version}-waldump-end.txt").read_text()
    last = (DATA / f"{version}-waldump.txt").read_text().splitlines()[-1]
    start = parse_lsn(last.partition("lsn: ")[2].partition(",")[0])
    end = parse_wal_end(stderr)
    assert end is not None
    assert start < end <= start + 48, format_lsn(end)


@pytest.mark.parametrize(
    "stderr",
    [
        "",
        "pg_waldump: fatal: error in WAL record at 0/152C878: unexpected pageaddr 0/A5",
        'pg_waldump: error: could not find file "000000010000000000000003"',
    ],
)
def test_end_of_wal_is_unknown_for_other_errors(stderr: str) -> None:
    assert parse_wal_end(stderr) is None


def test_end_of_wal_is_parsed_for_versions_10_to_14() -> None:
    for level in ("FATAL: ", "fatal:"):
        text = (
            f"pg_waldump: {level} error in WAL record at 0/1653C08: invalid record "
            "length at 0/1653C40: wanted 24, got 0"
        )
        assert parse_wal_end(text) == 0x1653C40


NEXT_SEGMENT_MISSING = (
    'pg_waldump: error: could not find file "000000010000000000000003": No such file'
)


@pytest.mark.parametrize(
    ("files", "since", "is_end"),
    [
        pytest.param([2], 0x2000028, True, id="WAL ends with its file"),
        pytest.param([1, 2], 0x1000028, True, id="after several files"),
        pytest.param([2, 4], 0x2000028, False, id="one is missing in between"),
        pytest.param([2], 0x3000028, False, id="the first is missing"),
        pytest.param([], 0x2000028, False, id="all are missing"),
    ],
)
def test_missing_segment_ends_the_wal_only_if_no_later_one_exists(
    tmp_path: Path, files: list[int], since: int, is_end: bool
) -> None:
    for number in files:
        with (tmp_path / f"0000000100000000{number:08X}").open("wb") as file:
            file.truncate(16 << 20)
    (tmp_path / "000000020000000000000009").touch()
    (tmp_path / "00000002.history").touch()
    assert ends_at_segment_boundary(tmp_path, since, NEXT_SEGMENT_MISSING) is is_end


@pytest.mark.parametrize(
    ("files", "position", "end"),
    [
        pytest.param([2], 0x2000028, 0x3000000, id="one"),
        pytest.param([1, 2, 3], 0x2000028, 0x4000000, id="several"),
        pytest.param([2, 4], 0x2000028, None, id="a gap before others"),
        pytest.param([2], 0x3000000, None, id="its own is missing"),
        pytest.param([], 0x2000028, None, id="none"),
    ],
)
def test_end_of_a_timeline_s_segments_is_found(
    tmp_path: Path, files: list[int], position: int, end: int | None
) -> None:
    for number in files:
        with (tmp_path / f"0000000100000000{number:08X}").open("wb") as file:
            file.truncate(16 << 20)
    (tmp_path / "000000020000000000000009").touch()
    (tmp_path / "00000001.history").touch()
    assert end_of_segments(tmp_path, 1, position) == end


def check_command(upstream: MemberHarness) -> CheckDivergence:
    return CheckDivergence(upstream=upstream_of(upstream), timeout=10.0)


def replicate_table_and_stop_standby(
    primary: MemberHarness, standby: MemberHarness
) -> None:
    """Stop the standby once it has all WAL. Afterward only the test commits."""
    sql(primary.options, "CREATE TABLE t (a int)")
    (end,) = sql(primary.options, "SELECT pg_current_wal_flush_lsn()::text")[0]
    written = parse_lsn(end)
    standby.observe_until(lambda s: (s.received_lsn or 0) >= written, "received")
    standby.do(STOP_FAST, PostgresStopped)


def diverge(primary: MemberHarness, standby: MemberHarness) -> None:
    """Let the primary commit without the standby and crash, then promote the standby."""
    replicate_table_and_stop_standby(primary, standby)
    sql(
        primary.options,
        "INSERT INTO t VALUES (1)",
        "INSERT INTO t SELECT generate_series(1, 10000)",
        "BEGIN; INSERT INTO t VALUES (2); ROLLBACK",
        "CREATE TABLE u (a int)",
        "SELECT pg_switch_wal()",
        "DROP TABLE u",
    )
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    without_upstream = StartPostgres(role="standby", upstream=None, timeout=60.0)
    standby.do(without_upstream, PostgresStarted)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    standby.do(CheckpointPostgres(timeout=30.0), CheckpointDone)


def explanation_without_pg_waldump(
    member: MemberHarness, upstream: MemberHarness
) -> str:
    missing = {"pg_waldump": "is-not-installed"}
    member.bridge.reconfigure(dataclasses.replace(member.options, bin_names=missing))
    return member.do(check_command(upstream), DivergenceChecked).explanation


@pytest.mark.server
def test_unreplicated_commits_of_a_crashed_primary_are_counted(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    diverge(primary, standby)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    checked = primary.do(check_command(standby), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert checked.lost_commits == 4, checked.explanation
    assert "4 later commits exist only locally" in checked.explanation
    assert explanation_without_pg_waldump(primary, standby) == checked.explanation


@pytest.mark.slow
@pytest.mark.server
def test_crashed_primary_reports_the_actual_end_of_its_wal(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """pg_control records only the last checkpoint, which here follows the fork point."""
    primary, standby = pair
    replicate_table_and_stop_standby(primary, standby)
    sql(primary.options, "INSERT INTO t VALUES (1)", "CHECKPOINT")
    sql(primary.options, "INSERT INTO t VALUES (2)")
    (end,) = sql(primary.options, "SELECT pg_current_wal_flush_lsn()::text")[0]
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    without_upstream = StartPostgres(role="standby", upstream=None, timeout=60.0)
    standby.do(without_upstream, PostgresStarted)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    standby.do(CheckpointPostgres(timeout=30.0), CheckpointDone)

    checked = primary.do(check_command(standby), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert checked.lost_commits == 2
    assert checked.lost_wal is not None
    assert checked.switch_lsn is not None
    # Checkpoints and the unused rest of the segment do not count as lost data.
    assert 0 < checked.lost_wal <= parse_lsn(end) - checked.switch_lsn
    assert checked.local_lsn < parse_lsn(end), (
        "local_lsn must remain the value from pg_control"
    )
    # PostgreSQL 19 writes 0/0152C878 where others write 0/152C878.
    assert f"local WAL extends to {format_lsn(parse_lsn(end))}" in checked.explanation
    assert explanation_without_pg_waldump(primary, standby) == checked.explanation


@pytest.mark.slow
@pytest.mark.server
def test_commits_are_not_counted_beyond_the_size_limit(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    primary, standby = pair
    diverge(primary, standby)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    monkeypatch.setattr(lost_commits, "MAX_SCAN_BYTES", 8192)

    checked = primary.do(check_command(standby), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert checked.lost_commits is None


HANGING_PG_WALDUMP = """#!/bin/sh
case "$*" in *--rmgr*) ;; *) exit 1 ;; esac  # fail calls that only find the end of WAL
echo $$ > {pid_file}
echo 'rmgr: Transaction len 34, lsn: 0/1, prev 0/1, desc: COMMIT 2026-11-28'
exec sleep 600
"""


@pytest.mark.slow
@pytest.mark.server
def test_slow_count_can_be_canceled_and_times_out(
    pair: tuple[MemberHarness, MemberHarness],
    sandbox: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    primary, standby = pair
    diverge(primary, standby)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    program, pid_file = sandbox / "pg_waldump", sandbox / "pid"
    program.write_text(HANGING_PG_WALDUMP.format(pid_file=pid_file))
    program.chmod(0o755)
    slow = dataclasses.replace(primary.options, bin_names={"pg_waldump": str(program)})
    primary.bridge.reconfigure(slow)

    command = primary.send(check_command(standby))
    primary.wait_until(lambda: pid_file.exists() and pid_file.read_text() != "")
    primary.send(CANCEL)
    assert isinstance(primary.outcome_of(command), OperationCancelled)
    assert has_exited(pid_file)

    monkeypatch.setattr(lost_commits, "COUNT_TIMEOUT", 0.3)
    checked = primary.do(check_command(standby), DivergenceChecked)
    assert checked.verdict == "diverged"
    assert checked.lost_commits is None, "a partial count must be discarded"
    assert has_exited(pid_file)


def has_exited(pid_file: Path) -> bool:
    return not Path(f"/proc/{pid_file.read_text().strip()}").exists()


@pytest.mark.parametrize(
    "stderr",
    [
        "pg_waldump: error: could not find a valid record after 0/8F33C50",
        "pg_waldump: fatal: could not find a valid record after 0/8F33C50",
        "pg_xlogdump: FATAL:  could not find a valid record after 0/8F33C50",
    ],
)
def test_no_valid_record_error_means_the_end_of_wal(stderr: str) -> None:
    assert reports_no_valid_record(stderr)


@pytest.mark.parametrize(
    "stderr",
    [
        "",
        'pg_waldump: error: could not find file "000000010000000000000009": No such file',
        "pg_waldump: error: error in WAL record at 0/152C878: invalid record length",
    ],
)
def test_other_errors_do_not_mean_the_end_of_wal(stderr: str) -> None:
    assert not reports_no_valid_record(stderr)


@pytest.mark.server
@pytest.mark.parametrize(
    ("first_bytes", "offset", "is_known"),
    [(b"", 0, True), (b"", 0x2000, False), (b"damaged", 0, False)],
    ids=["at its start", "within it", "damaged"],
)
def test_wal_ends_where_a_preallocated_segment_begins(
    sandbox: Path, first_bytes: bytes, offset: int, is_known: bool
) -> None:
    """pg_waldump fails if the first file that it finds in the directory is such a segment."""
    options = options_for(sandbox)
    wal = options.data_dir / "pg_wal"
    wal.mkdir(parents=True)
    (wal / "000000010000000000000004").write_bytes(first_bytes.ljust(2**24, b"\0"))
    operation = SimpleNamespace(options=options, cancel=CancelToken())
    position = parse_lsn("0/4000000") + offset

    end = lost_commits.find_record_end_after(operation, 1, position, timeout=30)

    assert end == (position if is_known else None)
