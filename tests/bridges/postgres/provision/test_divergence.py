"""Tests for timeline divergence: detection, rewind and crash recovery."""

import contextlib
import dataclasses
import logging
import os
import signal
import threading
from pathlib import Path

import psycopg2
import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.crash_recovery import parse_postmaster_options
from regnal.bridges.postgres.options import AccountCredentials
from regnal.bridges.postgres.pgdata.timeline_history import parse_history
from regnal.bridges.postgres.provision.divergence import (
    compare,
    find_recorded_fork,
    format_history,
)
from regnal.bridges.postgres.provision.local_wal_end import (
    LocalWalEnd,
    wal_end_from_control_data,
)
from regnal.bridges.postgres.provision.rewind import (
    check_free_space,
    configured_arguments,
    missing_file,
)
from regnal.bridges.postgres.replication.upstream_history import UpstreamHistory
from regnal.messages.cluster import HistoryLine
from regnal.messages.postgres import (
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    ControlData,
    CrashRecovered,
    DataDirectoryRemoved,
    DivergenceChecked,
    FollowUpstream,
    OperationFailed,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PromotePostgres,
    RecoverCrashed,
    RemoveDataDirectory,
    RewindPostgres,
    StartPostgres,
    UpstreamFollowed,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    now,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import (
    BIN_DIR,
    REWIND,
    SUPERUSER,
    options_for,
    sql,
)
from tests.servers.postgres import needs_postgres, postgres_major
from tests.waiting import TIMEOUT

figures = logging.getLogger("figures")
OWN = LocalWalEnd("7", timeline=1, lsn=0x5000)
LINES = (HistoryLine(timeline=1, lsn=0x5000, reason=""),)
UPSTREAM = UpstreamHistory(
    "7",
    timeline=2,
    lsn=0x9000,
    lines=LINES,
    in_recovery=False,
    checkpoint_timeline=2,
)
SAME = dataclasses.replace(UPSTREAM, timeline=1, lines=(), checkpoint_timeline=1)
PROMOTE = PromotePostgres(timeout=30.0)
CHECKPOINT = CheckpointPostgres(timeout=30.0)
BULK = "SELECT pg_logical_emit_message(false, 'x', repeat('x', 10000000))"


@pytest.mark.parametrize(
    ("own", "upstream", "verdict"),
    [
        pytest.param(OWN, UPSTREAM, "can_follow", id="ends at the fork point"),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x4000),
            UPSTREAM,
            "can_follow",
            id="ends before the fork point",
        ),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x5008),
            UPSTREAM,
            "diverged",
            id="continues past the fork point",
        ),
        pytest.param(
            dataclasses.replace(OWN, timeline=2, lsn=0x6000, history=LINES),
            UPSTREAM,
            "can_follow",
            id="is behind on the same timeline",
        ),
        pytest.param(
            dataclasses.replace(
                OWN,
                timeline=2,
                lsn=0x6000,
                history=(HistoryLine(timeline=1, lsn=0x4000, reason=""),),
            ),
            UPSTREAM,
            "diverged",
            id="SBY-10: promoted independently to a timeline with the same number",
        ),
        pytest.param(
            dataclasses.replace(OWN, timeline=3),
            dataclasses.replace(UPSTREAM, timeline=4, checkpoint_timeline=4),
            "diverged",
            id="timeline is not in the history",
        ),
        pytest.param(
            dataclasses.replace(OWN, timeline=3, lsn=0x4000),
            UPSTREAM,
            "diverged",
            id="timeline is newer than the upstream's",
        ),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x5008),
            dataclasses.replace(UPSTREAM, checkpoint_timeline=1),
            "upstream_not_ready",
            id="diverged, upstream has not checkpointed",
        ),
        pytest.param(
            OWN,
            dataclasses.replace(UPSTREAM, checkpoint_timeline=1),
            "can_follow",
            id="no need to wait for a checkpoint to follow",
        ),
        pytest.param(OWN, SAME, "can_follow", id="same timeline"),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x9001),
            SAME,
            "diverged",
            id="same timeline, but ahead of the primary",
        ),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x9001),
            dataclasses.replace(SAME, in_recovery=True),
            "upstream_not_ready",
            id="ahead of an upstream in recovery",
        ),
        pytest.param(
            OWN,
            dataclasses.replace(SAME, in_recovery=True),
            "can_follow",
            id="upstream in recovery has all local WAL",
        ),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x5008),
            dataclasses.replace(UPSTREAM, in_recovery=True),
            "diverged",
            id="cascading upstream has left the local timeline",
        ),
        pytest.param(
            dataclasses.replace(OWN, is_final=False),
            UPSTREAM,
            "unknown",
            id="end of WAL unknown after a crash",
        ),
        pytest.param(
            dataclasses.replace(OWN, lsn=0x6000, is_final=False),
            UPSTREAM,
            "diverged",
            id="crashed, with a checkpoint past the fork point",
        ),
        pytest.param(
            dataclasses.replace(OWN, system_identifier="8"),
            UPSTREAM,
            "unknown",
            id="another cluster",
        ),
    ],
)
def test_history_comparison_gives_the_right_verdict(
    own: LocalWalEnd, upstream: UpstreamHistory, verdict: str
) -> None:
    assert compare(own, upstream).verdict == verdict


CONTROL = ControlData(
    system_identifier="7",
    state="shut down",
    timeline=2,
    checkpoint_lsn=0x3000,
    redo_lsn=0x3000,
    wal_log_hints=True,
    checksums=False,
    min_recovery_end_lsn=0x4000,
    min_recovery_end_timeline=3,
    checkpoint_end_lsn=0x3078,
)


NO_RECOVERY = {"min_recovery_end_lsn": 0, "min_recovery_end_timeline": 0}


@pytest.mark.parametrize(
    ("state", "known", "end"),
    [
        ("shut down", NO_RECOVERY, LocalWalEnd("7", 2, 0x3078, was_primary=True)),
        (
            "in production",
            NO_RECOVERY,
            LocalWalEnd("7", 2, 0x3078, is_final=False, was_primary=True),
        ),
        (
            "shutting down",
            NO_RECOVERY,
            LocalWalEnd("7", 2, 0x3078, is_final=False, was_primary=True),
        ),
        pytest.param(
            "in production",
            {},
            LocalWalEnd("7", 3, 0x4000, is_final=False, was_primary=True),
            id="KNOW-09: crashed before its first checkpoint on timeline 3",
        ),
        ("shut down in recovery", {}, LocalWalEnd("7", 3, 0x4000)),
        ("in archive recovery", {}, LocalWalEnd("7", 3, 0x4000)),
    ],
)
def test_end_of_wal_is_derived_from_the_control_data(
    state: str, known: dict[str, int], end: LocalWalEnd
) -> None:
    assert (
        wal_end_from_control_data(CONTROL.model_copy(update={"state": state, **known}))
        == end
    )


def test_long_history_is_shown_only_around_the_local_timeline() -> None:
    lines = tuple(HistoryLine(timeline=t, lsn=t, reason="") for t in range(1, 21))

    shown = [line.split("\t")[0] for line in format_history(lines, 10)]

    assert shown == ["7", "8", "9", "10", "11", "12", "...", "20"]


def test_the_options_of_the_last_start_are_used_again() -> None:
    text = (
        '/usr/lib/postgresql/15/bin/postgres "-D" "/data" '
        '"--config-file=/data/postgresql.conf" "--cluster_name=two words" "-c" '
        '"wal_level=replica"\n'
    )

    assert parse_postmaster_options(text) == {
        "config_file": "/data/postgresql.conf",
        "cluster_name": "two words",
        "wal_level": "replica",
    }


def test_the_file_that_a_rewind_misses_is_found_in_its_output() -> None:
    output = (
        'pg_rewind: error: could not open file "/data/pg_wal/000000010000000000000007": '
        "No such file or directory\npg_rewind: fatal: could not find previous WAL record"
    )

    assert missing_file(output) == "000000010000000000000007"
    assert missing_file("pg_rewind: fatal: could not connect") is None


@pytest.mark.parametrize(
    ("written", "used", "error_text"),
    [
        (None, [], ""),
        (["no-sync", {"debug": True}], ["--no-sync", "--debug"], ""),
        (
            {"no-sync": True, "source-server": "x"},
            ["--no-sync"],
            "option source-server",
        ),
        (["dry"], [], "option dry"),  # pg_rewind would read it as dry-run
        ([5], [], "Ignoring postgresql.rewind"),
    ],
)
def test_options_that_would_break_a_rewind_are_ignored(
    written: object,
    used: list[str],
    error_text: str,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    options = options_for(tmp_path, rewind_options=written)
    assert list(configured_arguments(options)) == used
    assert error_text in caplog.text
    assert bool(caplog.records) is bool(error_text)


def test_rewind_does_not_start_on_a_full_disk(tmp_path: Path) -> None:
    """The rewind would fail midway and leave the data directory unusable."""
    check_free_space(tmp_path, needed=1)
    with pytest.raises(OperationError) as refused:
        check_free_space(tmp_path, needed=1 << 60)
    assert refused.value.reason.code == "NO_ROOM"
    assert "MB are needed" in str(refused.value)


def check_command(upstream: MemberHarness) -> CheckDivergence:
    return CheckDivergence(upstream=upstream_of(upstream), timeout=10.0)


def rewind_command(upstream: MemberHarness) -> RewindPostgres:
    return RewindPostgres(upstream=upstream_of(upstream), timeout=120.0)


WAL_FILE = 16 << 20
WRITER_AND_FLUSHED = (
    "SELECT (SELECT pid FROM pg_stat_activity WHERE query LIKE 'SELECT pg_logical%'), "
    "pg_current_wal_flush_lsn() - '0/0'"
)


@pytest.mark.slow
@pytest.mark.server
def test_after_a_clean_switchover_nothing_has_diverged(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """RWD-03: the shutdown checkpoint ends where the new timeline begins."""
    primary, standby = pair
    primary.do(STOP_FAST, PostgresStopped)

    before = primary.do(check_command(standby), DivergenceChecked)
    promoted = standby.do(PROMOTE, PostgresPromoted)
    after = primary.do(check_command(standby), DivergenceChecked)

    assert before.verdict == "can_follow"
    assert after.verdict == "can_follow"
    assert after.local_lsn == after.switch_lsn == promoted.history[0].lsn
    assert (after.local_timeline, after.upstream_timeline) == (1, 2)


@pytest.mark.server
def test_writability_can_be_checked_as_the_replication_user(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair

    def is_writable(server: MemberHarness) -> bool | None:
        url = f"postgres://127.0.0.1:{server.options.port}/postgres"
        return standby.bridge.accepts_writes(url, 5.0)

    assert is_writable(primary) is True
    assert is_writable(standby) is False
    primary.do(STOP_FAST, PostgresStopped)
    assert is_writable(primary) is None
    assert standby.bridge.accepts_writes("no address", 5.0) is None


@pytest.mark.server
def test_a_standby_that_streams_has_not_diverged(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair

    checked = standby.do(check_command(primary), DivergenceChecked)

    assert checked.verdict == "can_follow"
    assert checked.local_timeline == 1


def diverge(primary: MemberHarness, standby: MemberHarness) -> None:
    """Let the primary write and crash while the standby is stopped, then promote the
    standby.
    """
    sql(primary.options, "CREATE TABLE t (a int)")
    standby.do(STOP_FAST, PostgresStopped)
    sql(primary.options, "INSERT INTO t SELECT generate_series(1, 10000)")
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    without_upstream = StartPostgres(role="standby", upstream=None, timeout=60.0)
    standby.do(without_upstream, PostgresStarted)
    standby.do(PROMOTE, PostgresPromoted)
    sql(
        standby.options,
        "CREATE TABLE IF NOT EXISTS t (a int)",
        "INSERT INTO t VALUES (42)",
    )


@pytest.mark.server
def test_a_crashed_primary_is_found_diverged_recovered_and_rewound(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)

    checked = primary.do(check_command(standby), DivergenceChecked)
    assert checked.verdict == "diverged"
    assert checked.switch_lsn is not None
    assert checked.local_lsn > checked.switch_lsn
    recovered = primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    assert recovered.control is not None
    assert recovered.control.state == "shut down"
    assert primary.do(check_command(standby), DivergenceChecked).verdict == "diverged"

    started_at = now()
    primary.do(rewind_command(standby), PostgresRewound)
    figures.info(f"rewind: {(now() - started_at) * 1000:.0f} ms")
    primary.do(start_standby(standby), PostgresStarted)
    primary.observe_until(is_streaming, "streamed")
    primary.wait_until(lambda: sql(primary.options, "SELECT a FROM t") == [(42,)])


@pytest.mark.slow
@pytest.mark.server
def test_crashed_primary_without_extra_wal_follows_without_a_rewind(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """RWD-02, RWD-03: it needs neither a rewind nor crash recovery.

    Crash recovery would write new WAL records, which only a rewind could undo.
    """
    primary, standby = pair
    sql(primary.options, "CREATE TABLE t AS SELECT 42 AS a")
    flushed = primary.observe().write_lsn or 0
    standby.observe_until(
        lambda status: (status.replayed_lsn or 0) >= flushed, "replayed"
    )
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    standby.do(PROMOTE, PostgresPromoted)
    standby.do(CHECKPOINT, CheckpointDone)

    assert primary.do(check_command(standby), DivergenceChecked).verdict == "can_follow"

    primary.do(start_standby(standby), PostgresStarted)
    followed = primary.observe_until(is_streaming, "streamed")
    assert followed.in_recovery
    primary.wait_until(lambda: sql(primary.options, "SELECT a FROM t") == [(42,)])


@pytest.mark.slow
@pytest.mark.server
def test_rewind_is_rejected_if_the_source_lacks_the_needed_wal(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """The server would replay its own records again and never become consistent."""
    primary, standby = pair
    diverge(primary, standby)
    standby.remove_old_wal()

    failed = primary.do(rewind_command(standby), OperationFailed)

    assert failed.reason.code == "REWIND_LACKS_WAL"
    assert primary.observe().data_directory == "valid"


@pytest.mark.slow
@pytest.mark.server
def test_records_are_compared_with_an_upstream_in_recovery(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """Before version 15, a standby sends WAL only after IDENTIFY_SYSTEM."""
    primary, middle = pair
    member = new_member.copy(primary, "pg3")
    member.do(start_standby(middle), PostgresStarted)
    sql(primary.options, "CREATE TABLE cascaded (a int)")
    end = primary.observe().write_lsn or 0
    member.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")
    member.do(STOP_FAST, PostgresStopped)

    checked = member.do(check_command(middle), DivergenceChecked)

    assert checked.verdict == "can_follow", checked.explanation


@pytest.mark.slow
@pytest.mark.server
@needs_postgres(14, "pg_rewind cannot use a standby as its source")
def test_cascading_replica_is_rewound_from_a_standby(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """With `replicatefrom` the source stays in recovery, so its promotion is not
    awaited.
    """
    primary, standby = pair
    middle = new_member.copy(primary, "pg3")
    diverge(primary, standby)
    middle.do(start_standby(standby), PostgresStarted)
    middle.observe_until(is_streaming, "streamed")
    standby.do(CHECKPOINT, CheckpointDone)
    ((end,),) = sql(standby.options, "SELECT pg_current_wal_flush_lsn()::text")
    has_replayed = f"SELECT pg_last_wal_replay_lsn() >= '{end}'"
    middle.wait_until(lambda: sql(middle.options, has_replayed) == [(True,)])
    middle.do(CHECKPOINT, CheckpointDone)

    assert primary.do(check_command(middle), DivergenceChecked).verdict == "diverged"
    primary.do(rewind_command(middle), PostgresRewound)

    started = primary.send(start_standby(middle))
    sql(standby.options, "INSERT INTO t VALUES (43)")  # lets it reach consistency
    assert isinstance(primary.outcome_of(started), PostgresStarted)
    primary.observe_until(is_streaming, "streamed")


@pytest.mark.slow
@pytest.mark.server
def test_a_rewind_recovers_a_crashed_server_itself(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """RWD-08, P-CFG-29: user-supplied options are accepted.

    RWD-10, RWD-11: pg_rewind uses the configured database and no statement timeout.
    """
    primary, standby = pair
    written = ["debug", {"dry-run": True}]
    arguments_file = primary.options.data_dir.parent / "said"
    program = arguments_file.with_name("pg_rewind")
    program.write_text(
        f'#!/bin/sh\necho "$PGOPTIONS $*" > {arguments_file}\nexec {BIN_DIR}/pg_rewind "$@"\n'
    )
    program.chmod(0o755)
    primary.bridge.reconfigure(
        dataclasses.replace(
            primary.options,
            rewind_options=written,
            bin_names={"pg_rewind": str(program)},
        )
    )
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)

    primary.do(rewind_command(standby), PostgresRewound)

    assert arguments_file.read_text().startswith("-c statement_timeout=0 ")
    assert "dbname=postgres" in arguments_file.read_text()
    assert ("jit=off" in arguments_file.read_text()) == (postgres_major() >= 11)
    primary.do(start_standby(standby), PostgresStarted)
    primary.observe_until(is_streaming, "streamed")


@pytest.mark.server
@pytest.mark.slow
def test_primary_that_crashed_before_its_first_checkpoint_is_rewound(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """RWD-08: it has since run as a standby, and its control file names two timelines."""
    first, second = pair
    sql(first.options, "CREATE TABLE t (a int)")
    third = new_member.copy(first, "pg3")
    third.do(start_standby(first), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    first.do(STOP_FAST, PostgresStopped)
    third.do(STOP_FAST, PostgresStopped)
    ((checkpointer,),) = sql(
        second.options,
        "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'",
    )
    os.kill(checkpointer, signal.SIGSTOP)
    try:
        second.do(PROMOTE, PostgresPromoted)
        sql(second.options, "INSERT INTO t VALUES (42)")
        third.do(start_standby(second), PostgresStarted)
        third.wait_until(lambda: sql(third.options, "TABLE t") == [(42,)])
        third.do(PROMOTE, PostgresPromoted)
        sql(second.options, "INSERT INTO t VALUES (43)")
        os.kill(second.observe().postmaster_pid, signal.SIGQUIT)
    finally:
        os.kill(checkpointer, signal.SIGKILL)
    second.observe_until(lambda status: status.process == "absent", "ended")
    second.do(
        StartPostgres(role="standby", upstream=None, timeout=60.0), PostgresStarted
    )
    second.do(STOP_FAST, PostgresStopped)
    third.do(CHECKPOINT, CheckpointDone)

    second.do(rewind_command(third), PostgresRewound)

    second.do(start_standby(third), PostgresStarted)
    second.observe_until(is_streaming, "streamed")
    assert sql(second.options, "TABLE t") == [(42,)]


@pytest.mark.slow
@pytest.mark.server
def test_rewind_fetches_missing_wal_from_the_archive(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """RWD-14, P-RWD-05: this also works with a configuration outside the data
    directory, and after a failed fetch that has left an empty file.
    """
    archive, elsewhere = sandbox / "archive", sandbox / "configuration"
    archive.mkdir()
    elsewhere.mkdir()
    outage = sandbox / "outage"
    fetch = f"if test -e {outage}; then : > %p; exit 255; fi; cp {archive}/%f %p"
    changes = {
        "config_dir": elsewhere,
        "recovery_conf": {"restore_command": fetch},
        "parameters": {
            "unix_socket_directories": str(sandbox),
            "archive_mode": "on",
            "archive_command": f"cp %p {archive}/%f",
        },
    }
    primary = new_member.make(**changes)
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2", parameters=changes["parameters"])
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    standby.do(STOP_FAST, PostgresStopped)
    (before,) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    sql(primary.options, "CREATE TABLE t ()", "SELECT pg_switch_wal()", "CHECKPOINT")
    primary.do(STOP_FAST, PostgresStopped)
    without_upstream = StartPostgres(role="standby", upstream=None, timeout=60.0)
    standby.do(without_upstream, PostgresStarted)
    standby.do(PROMOTE, PostgresPromoted)
    standby.do(CHECKPOINT, CheckpointDone)
    assert (archive / before[0]).exists()
    (primary.options.data_dir / "pg_wal" / before[0]).unlink()
    standby.remove_old_wal()
    outage.touch()
    failed = primary.do(rewind_command(standby), OperationFailed)
    assert failed.reason.code == "ARCHIVE_NOT_READ"
    outage.unlink()

    primary.do(rewind_command(standby), PostgresRewound)

    primary.do(start_standby(standby), PostgresStarted)
    primary.observe_until(is_streaming, "streamed")


@pytest.mark.server
def test_a_server_that_starts_is_compared_by_its_control_file(
    pair: tuple[MemberHarness, MemberHarness], caplog: pytest.LogCaptureFixture
) -> None:
    """P-RWD-11: the server rejects connections. P-RWD-13: the comparison is logged."""
    primary, standby = pair
    # The control file lags behind the received WAL, because this record changes no page.
    ((end,),) = sql(
        primary.options, "SELECT pg_logical_emit_message(true, 'x', 'x') - '0/0'"
    )
    standby.observe_until(lambda status: (status.received_lsn or 0) >= end, "received")
    file = standby.options.data_dir / "postmaster.pid"
    file.write_text(file.read_text().replace("ready   ", "starting"))
    caplog.set_level(logging.INFO)

    checked = standby.do(check_command(primary), DivergenceChecked)

    assert checked.verdict == "can_follow"
    assert checked.local_lsn < end
    assert f"Compared timeline histories: {checked.explanation}." in caplog.text


@pytest.mark.slow
@pytest.mark.server
def test_histories_are_compared_with_only_replication_access(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """P-RWD-04: there is no rewind role, and the superuser cannot connect remotely."""
    primary, standby = pair
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)
    refused = dataclasses.replace(SUPERUSER, password="wrong")
    primary.bridge.reconfigure(
        dataclasses.replace(
            primary.options,
            superuser=refused,
            rewind=AccountCredentials(),
            use_pg_rewind=False,
        )
    )

    assert primary.do(check_command(standby), DivergenceChecked).verdict == "diverged"


REWIND_FUNCTIONS = "pg_read_binary_file(text), pg_ls_dir(text, boolean, boolean)"


@pytest.mark.slow
@pytest.mark.server
def test_missing_rewind_privileges_are_reported_and_the_superuser_is_used(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """RWD-09: a role that was configured later has no privileges until they are
    granted.
    """
    primary, standby = pair
    sql(
        primary.options,
        f"REVOKE ALL ON FUNCTION {REWIND_FUNCTIONS} FROM {REWIND.username}",
    )
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)
    unprivileged = dataclasses.replace(primary.options, superuser=REWIND)
    primary.bridge.reconfigure(unprivileged)

    refused = primary.do(rewind_command(standby), OperationFailed)

    assert refused.reason.code == "REWIND_DENIED"
    assert f"TO {REWIND.username}" in str(refused.reason)
    primary.bridge.reconfigure(dataclasses.replace(unprivileged, superuser=SUPERUSER))
    primary.do(rewind_command(standby), PostgresRewound)


@pytest.mark.slow
@pytest.mark.server
def test_rewind_makes_an_idle_source_write_a_record(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """The source's WAL may end at a page boundary, before the required recovery point."""
    primary, standby = pair
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    sql(standby.options, "SELECT pg_switch_wal()")
    insert_lsn_query = "SELECT pg_current_wal_insert_lsn()"
    before = sql(standby.options, insert_lsn_query)

    primary.do(rewind_command(standby), PostgresRewound)

    assert sql(standby.options, insert_lsn_query) > before


@pytest.mark.slow
@pytest.mark.server
def test_running_standby_past_the_fork_point_has_diverged(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(primary), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)

    checked = third.do(check_command(standby), DivergenceChecked)

    assert checked.verdict == "diverged"
    assert third.observe().timeline == 1


@pytest.mark.slow
@pytest.mark.server
def test_standby_with_an_incomplete_record_past_the_fork_can_follow(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """An incomplete record from a crashed primary contains no committed data.

    A standby that received it must be neither stopped nor rewound.
    """
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(primary), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    crash_within_a_record(primary, third, standby)
    promoted = standby.do(PROMOTE, PostgresPromoted)
    standby.do(CHECKPOINT, CheckpointDone)
    # pg_waldump retries a missing file for five seconds.
    short_check = check_command(standby).model_copy(update={"timeout": 4.0})

    checked = third.do(short_check, DivergenceChecked)

    received = third.observe().received_lsn or 0
    assert received > promoted.history[0].lsn
    assert checked.verdict == "can_follow"


@pytest.mark.slow
@pytest.mark.server
def test_long_incomplete_record_does_not_delay_the_promotion(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """Replay rereads the record repeatedly and never appears to wait for more WAL."""
    primary, standby = pair
    crash_within_a_record(primary, standby, files=12)

    standby.do(PROMOTE, PostgresPromoted)


@pytest.mark.server
@pytest.mark.slow
def test_standby_with_an_incomplete_record_eventually_follows(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """The standby requests the rest of the record from a segment that does not exist
    yet.

    Once the new primary has started that segment, PostgreSQL 15 panics. It follows the
    new primary after a restart.
    """
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(primary), PostgresStarted)
    third.observe_until(is_streaming, "streamed")
    crash_within_a_record(primary, third, standby)
    standby.do(PROMOTE, PostgresPromoted)
    # PostgreSQL 12 restarts to follow, and then has no receive position until it connects.
    received = third.observe().received_lsn
    assert received is not None
    # A standby that has an upstream gets too little time to read a record of this size.
    for upstream in (None, upstream_of(standby)):
        third.do(FollowUpstream(upstream=upstream, timeout=30.0), UpstreamFollowed)
    while (standby.observe().write_lsn or 0) < received + WAL_FILE:
        sql(standby.options, BULK)

    def has_moved(status: PostgresStatus) -> bool:
        # The receiver shows the new timeline already while it waits for that segment.
        return status.process == "absent" or (status.replayed_lsn or 0) > received

    if third.observe_until(has_moved, "followed or exited").process == "absent":
        assert (
            third.do(check_command(standby), DivergenceChecked).verdict == "can_follow"
        )
        third.do(start_standby(standby), PostgresStarted)
    third.observe_until(
        lambda status: is_streaming(status) and status.timeline == 2, "streamed"
    )


def crash_within_a_record(
    primary: MemberHarness, *standbys: MemberHarness, files: int = 1
) -> None:
    """Kill the primary while it writes a record that spans many segments.

    The standbys have received the first `files` segments of it.
    """
    start_lsn = primary.observe().write_lsn or 0
    writing = threading.Thread(target=write_a_long_record, args=(primary,))
    writing.start()
    writer, flushed = 0, 0
    while not writer or flushed < start_lsn + (files + 1) * WAL_FILE:
        assert writing.is_alive()
        (row,) = sql(primary.options, WRITER_AND_FLUSHED)
        writer, flushed = row[0] or 0, int(row[1])
    os.kill(writer, signal.SIGSTOP)
    for each in standbys:
        each.observe_until(
            lambda status: (status.received_lsn or 0) > start_lsn + files * WAL_FILE,
            "received part of the record",
        )
    os.kill(primary.postmaster_pid(), signal.SIGKILL)
    os.kill(writer, signal.SIGKILL)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    writing.join(timeout=TIMEOUT)


def write_a_long_record(primary: MemberHarness) -> None:
    with contextlib.suppress(psycopg2.Error):
        sql(
            primary.options,
            "SELECT pg_logical_emit_message(true, 'x', repeat('x', 300000000))",
        )


@pytest.mark.server
def test_verdict_is_unknown_if_the_upstream_is_unreachable(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    stopped = new_member.make("pg2")

    checked = primary.do(check_command(stopped), DivergenceChecked)

    assert checked.verdict == "unknown"
    assert "upstream" in checked.explanation


def primary_with_unarchived_wal(
    new_member: MemberFactory, archive: Path
) -> MemberHarness:
    """Start a primary with one complete segment, which it cannot archive until `archive` exists."""
    member = new_member.make(
        parameters={
            "unix_socket_directories": str(archive.parent),
            "archive_mode": "on",
            "archive_command": f"test -d {archive} && cp %p {archive}/%f",
        }
    )
    member.do(START_PRIMARY, PostgresStarted)
    sql(member.options, "CREATE TABLE t ()", "SELECT pg_switch_wal()")
    return member


@pytest.mark.server
def test_wal_that_was_ready_is_archived_before_recovery(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """P-RWD-07, PG-25: the server itself could not archive the segment."""
    archive = sandbox / "archive"
    member = primary_with_unarchived_wal(new_member, archive)
    os.kill(member.postmaster_pid(), signal.SIGKILL)
    member.observe_until(lambda status: status.process == "absent", "ended")
    archive.mkdir()

    member.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    assert [file.name for file in archive.iterdir()] == ["000000010000000000000001"]


@pytest.mark.server
def test_wal_that_a_clean_shutdown_left_is_archived_before_the_server_follows(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """P-RWD-07: a standby would remove it."""
    archive = sandbox / "archive"
    member = primary_with_unarchived_wal(new_member, archive)
    member.do(STOP_FAST, PostgresStopped)
    archive.mkdir()

    member.do(start_standby(new_member.make("pg2")), PostgresStarted)

    assert (archive / "000000010000000000000001").exists()


@pytest.mark.server
def test_crash_recovery_works_despite_a_standby_signal_file(
    new_member: MemberFactory,
) -> None:
    """PG-31, PG-33: a start that failed in recovery mode can be recovered, too."""
    member = new_member.make()
    member.do(START_PRIMARY, PostgresStarted)
    os.kill(member.postmaster_pid(), signal.SIGKILL)
    member.observe_until(lambda status: status.process == "absent", "ended")
    (member.options.data_dir / "standby.signal").touch()

    recovered = member.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    assert recovered.control is not None
    assert recovered.control.was_shut_down_cleanly
    assert not (member.options.data_dir / "standby.signal").exists()


@pytest.mark.server
def test_failed_recovery_reports_the_server_output(new_member: MemberFactory) -> None:
    member = new_member.make()
    (member.options.data_dir / "global" / "pg_control").write_bytes(b"x" * 8192)

    failed = member.do(RecoverCrashed(timeout=60.0), OperationFailed)

    assert str(failed.reason).startswith("crash recovery failed: FATAL: ")
    assert "FATAL" in failed.output or "PANIC" in failed.output


@pytest.mark.server
@needs_postgres(15, "a primary also has a backup label during an exclusive backup")
def test_a_backup_that_was_never_started_is_not_recovered(
    new_member: MemberFactory,
) -> None:
    member = new_member.make()
    (member.options.data_dir / "backup_label").touch()

    failed = member.do(RecoverCrashed(timeout=60.0), OperationFailed)

    assert failed.reason.code == "BACKUP_LABEL"


@pytest.mark.server
def test_a_backup_that_was_never_started_can_follow(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    """The crash state in the copied pg_control describes the source, not the copy."""
    copied = new_member.copy(primary, "pg2")

    checked = copied.do(check_command(primary), DivergenceChecked)

    assert checked.verdict == "can_follow"


@pytest.mark.slow
@pytest.mark.server
def test_server_is_never_started_after_an_interrupted_rewind(
    pair: tuple[MemberHarness, MemberHarness], sandbox: Path
) -> None:
    """P-RWD-06: this holds until the data directory is removed."""
    primary, standby = pair
    diverge(primary, standby)
    standby.do(CHECKPOINT, CheckpointDone)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    breaking = sandbox / "pg_rewind"
    breaking.write_text("#!/bin/sh\necho 'need to copy 5 MB' >&2\nexit 1\n")
    breaking.chmod(0o755)
    primary.bridge.reconfigure(
        dataclasses.replace(primary.options, bin_names={"pg_rewind": str(breaking)})
    )

    failed = primary.do(rewind_command(standby), OperationFailed)

    assert failed.reason.code == "REWIND_BROKE_DIRECTORY"
    status = primary.observe()
    assert (status.data_directory, status.is_half_rewound) == ("invalid", True)
    refused = primary.do(start_standby(standby), OperationFailed)
    assert refused.reason.code == "REWIND_BROKE_DIRECTORY"
    primary.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    assert primary.observe().data_directory == "empty"


@pytest.mark.slow
@pytest.mark.server
def test_rewind_that_could_not_start_leaves_the_data_valid(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    diverge(primary, standby)
    primary.do(RecoverCrashed(timeout=60.0), CrashRecovered)
    standby.do(STOP_FAST, PostgresStopped)

    failed = primary.do(rewind_command(standby), OperationFailed)

    assert failed.reason.code == "SOURCE_REFUSES"
    assert "secret" not in str(failed.reason)
    assert primary.observe().data_directory == "valid"


def test_fork_that_the_history_records_too_late_is_detected_and_not_rewound() -> None:
    """A recovery toward timeline 2 stopped on timeline 1, before the fork (BACK-13)."""
    lines = parse_history("1\t0/5000\tpromoted\n2\t0/3000\tbefore the target\n")
    upstream = UpstreamHistory(
        system_identifier="7",
        timeline=3,
        lsn=0x9000,
        lines=lines,
        in_recovery=False,
        checkpoint_timeline=3,
    )
    checked = compare(LocalWalEnd("7", 1, 0x4000), upstream)
    assert (checked.verdict, checked.switch_lsn) == ("diverged", 0x3000)
    assert not checked.rewind_sees_it
    assert compare(LocalWalEnd("7", 1, 0x3000), upstream).verdict == "can_follow"
    assert compare(LocalWalEnd("7", 2, 0x6000), upstream).rewind_sees_it


@pytest.mark.parametrize(
    ("history", "timeline", "fork"),
    [
        pytest.param("", 1, (1, 0x1000), id="the first timeline"),
        pytest.param("1\t0/1000", 2, (2, 0x3000), id="a later timeline"),
        pytest.param("1\t0/800", 2, (1, 0x800), id="same ID, different start"),
        pytest.param("1\t0/1000\n2\t0/2000", 4, (2, 0x2000), id="both have left it"),
        pytest.param("1\t0/1000", 4, (1, 0x1000), id="same start, different ID"),
    ],
)
def test_recorded_fork_is_the_one_that_pg_rewind_uses(
    history: str, timeline: int, fork: tuple[int, int]
) -> None:
    upstream = dataclasses.replace(
        UPSTREAM, timeline=3, lines=parse_history("1\t0/1000\n2\t0/3000")
    )
    local_end = LocalWalEnd("7", timeline, 0x5000, history=parse_history(history))
    assert find_recorded_fork(local_end, upstream) == fork
