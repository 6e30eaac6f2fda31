"""A primary that crashes during an exclusive backup returns, and backups keep their label."""

import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from regnal.bridges.postgres.lifecycle.exclusive_backup import (
    cancel_interrupted_backup,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.postgres import (
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    CrashRecovered,
    DivergenceChecked,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PromotePostgres,
    RecoverCrashed,
    RewindPostgres,
    StartPostgres,
)
from tests.bridges.postgres.recorder import (
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import sql
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server

needs_exclusive_backups = pytest.mark.skipif(
    postgres_major() >= 15, reason="applies up to PostgreSQL 14: exclusive backups"
)


def start_backup(primary: MemberHarness) -> Path:
    """Start an exclusive backup and return its label. From version 15, only write the label."""
    options = primary.options
    label = options.data_dir / "backup_label"
    created = (options.data_dir / "PG_VERSION").stat().st_ctime
    sql(options, "ALTER SYSTEM SET log_timezone = 'Asia/Kolkata'")
    sql(options, "SELECT pg_reload_conf()")
    primary.wait_until(lambda: sql(options, "SHOW log_timezone") == [("Asia/Kolkata",)])
    primary.wait_until(lambda: time.time() > created + 1.1)
    if postgres_major() < 15:
        sql(options, "SELECT pg_start_backup('snapshot', true)")
    else:
        start = time.strftime("%F %T IST", time.gmtime(time.time() + 5.5 * 3600))
        label.write_text(f"BACKUP METHOD: pg_start_backup\nSTART TIME: {start}\n")
    sql(options, "CREATE TABLE t AS SELECT 42 AS a")
    return label


def crash(primary: MemberHarness) -> None:
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")


def fail_over(primary: MemberHarness, standby: MemberHarness) -> CheckDivergence:
    flushed = primary.observe().write_lsn or 0
    standby.observe_until(lambda now: (now.replayed_lsn or 0) >= flushed, "replayed")
    crash(primary)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    standby.do(CheckpointPostgres(timeout=30.0), CheckpointDone)
    return CheckDivergence(upstream=upstream_of(standby), timeout=10.0)


def keeps_label(member: MemberHarness) -> bool:
    with CancelToken() as cancel:
        cancel_interrupted_backup(member.options, cancel)
    return (member.options.data_dir / "backup_label").exists()


@needs_exclusive_backups
@pytest.mark.parametrize("is_touched", [False, True])
def test_former_primary_is_recovered_and_rewound(
    pair: tuple[MemberHarness, MemberHarness], is_touched: bool
) -> None:
    """PG-30: as a standby, it would wait for the end of the backup forever."""
    primary, standby = pair
    label = start_backup(primary)
    check = fail_over(primary, standby)
    if is_touched:
        label.chmod(0o600)

    checked = primary.do(check, DivergenceChecked)
    assert checked.recovery_is_due or checked.verdict == "diverged"
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    assert primary.do(check, DivergenceChecked).verdict == "diverged"
    primary.do(RewindPostgres(upstream=check.upstream, timeout=120.0), PostgresRewound)
    assert keeps_label(primary)
    primary.do(start_standby(standby), PostgresStarted)

    primary.observe_until(is_streaming, "streamed")
    assert sql(primary.options, "SELECT a FROM t") == [(42,)]


@needs_exclusive_backups
def test_restored_backup_follows_the_new_leader_without_recovery(
    pair: tuple[MemberHarness, MemberHarness], sandbox: Path
) -> None:
    primary, standby = pair
    data = start_backup(primary).parent
    shutil.copytree(data, sandbox / "copy", ignore=shutil.ignore_patterns("*.tmp"))
    sql(primary.options, "SELECT pg_stop_backup()")
    check = fail_over(primary, standby)
    data.rename(sandbox / "lost")
    (sandbox / "copy").rename(data)

    assert keeps_label(primary)
    assert primary.do(check, DivergenceChecked).verdict == "can_follow"
    primary.do(start_standby(standby), PostgresStarted)


def test_recovery_does_not_need_the_first_segment_of_the_backup(
    primary: MemberHarness,
) -> None:
    label = start_backup(primary)
    ((first,),) = sql(primary.options, "SELECT pg_walfile_name(pg_switch_wal())")
    sql(primary.options, "CHECKPOINT")
    crash(primary)
    (label.parent / "pg_wal" / first).unlink(missing_ok=True)

    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    assert label.with_suffix(".old").exists()


def test_label_is_kept_while_the_data_may_be_a_restored_snapshot(
    primary: MemberHarness,
) -> None:
    data = start_backup(primary).parent
    crash(primary)

    (data / "recovery.signal").touch()
    assert keeps_label(primary)
    (data / "recovery.signal").unlink()

    (data / "pg_wal").rename(data / "wal")
    (data / "pg_wal").mkdir()
    assert keeps_label(primary)
    (data / "wal").replace(data / "pg_wal")

    (data / "pg_tblspc" / "16999").symlink_to("/dev")  # another file system
    assert keeps_label(primary)
    (data / "pg_tblspc" / "16999").unlink()

    assert not keeps_label(primary)


def copy_later(source: Path, target: Path) -> None:
    target.write_text(source.read_text().replace("START TIME: 20", "START TIME: 19"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "copy"),
    [
        ("backup_label", shutil.copy2),
        ("backup_label", copy_later),
        ("PG_VERSION", shutil.copy),
    ],
)
def test_label_is_kept_if_files_were_copied(
    primary: MemberHarness, name: str, copy: Callable[[Path, Path], object]
) -> None:
    data = start_backup(primary).parent
    crash(primary)
    copy(data / name, data / "copy")
    (data / "copy").replace(data / name)

    assert keeps_label(primary)


def test_crashed_primary_starts_as_a_standby_without_a_leader(
    primary: MemberHarness,
) -> None:
    start_backup(primary)
    crash(primary)

    start = StartPostgres(role="standby", upstream=None, timeout=60.0)
    primary.do(start, PostgresStarted)

    assert sql(primary.options, "SELECT a FROM t") == [(42,)]
