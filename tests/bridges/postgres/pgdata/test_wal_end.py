"""Tests for finding the end of the WAL on disk when PostgreSQL does not report it.

KNOW-01, KNOW-10: the result is the same with and without pg_waldump.
"""

import contextlib
import dataclasses
import os
import signal
from collections.abc import Iterator

import pytest

from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.wal import segment_name, wal_directory
from regnal.bridges.postgres.pgdata.wal_end import WalEnd, find_wal_end
from regnal.bridges.postgres.process.run import CancelToken
from regnal.messages.postgres import (
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PromotePostgres,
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
)
from tests.bridges.postgres.servers import sql
from tests.servers.postgres import needs_postgres
from tests.waiting import wait_for

pytestmark = pytest.mark.server

START_WITHOUT_UPSTREAM = StartPostgres(role="standby", upstream=None, timeout=60.0)
DELAYED = {"recovery_min_apply_delay": "1h"}
"""Recovery settings that keep all received WAL from being replayed."""


PAGE = 8192
"""The WAL page size. A page may be written with only the start of its last record."""

WITHOUT_PG_WALDUMP = {"pg_waldump": "is-not-installed"}


def end_of(member: MemberHarness) -> WalEnd | None:
    without_waldump = dataclasses.replace(member.options, bin_names=WITHOUT_PG_WALDUMP)
    with CancelToken() as cancel:
        found = find_wal_end(member.options, cancel)
        assert find_wal_end(without_waldump, cancel) == found
    return found


def is_end_known(status: PostgresStatus) -> bool:
    return not status.end_is_unknown


def write_lsn_of(member: MemberHarness) -> int:
    return member.observe().write_lsn or 0


@pytest.fixture
def delayed(primary: MemberHarness, new_member: MemberFactory) -> MemberHarness:
    """A standby that has received a row, and not replayed it."""
    standby = new_member.copy(primary, "pg2", recovery_conf=DELAYED)
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, "CREATE TABLE t (i int)", "SELECT pg_switch_wal()")
    sql(primary.options, "INSERT INTO t SELECT generate_series(1, 1000)")
    end = write_lsn_of(primary)
    standby.observe_until(
        lambda current: (current.received_lsn or 0) >= end, "received all"
    )
    return standby


def test_wal_ends_at_the_shutdown_checkpoint_after_a_clean_stop(
    primary: MemberHarness,
) -> None:
    primary.do(STOP_FAST, PostgresStopped)
    control = read_control_data(primary.options)
    assert control is not None
    assert end_of(primary) == WalEnd(1, control.checkpoint_end_lsn)


@pytest.mark.parametrize("fault", ["no directory", "empty mount point", "segment"])
def test_end_of_wal_that_cannot_be_read_is_unknown(
    primary: MemberHarness, fault: str
) -> None:
    """The position of the last checkpoint would let a standby with fewer commits be elected."""
    ((first,),) = sql(primary.options, "SELECT pg_walfile_name(pg_switch_wal())")
    sql(primary.options, "CREATE TABLE t ()")
    ((last,),) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    primary.do(STOP_NOW, PostgresStopped)
    wal = wal_directory(primary.options.data_dir)
    assert first != last
    assert end_of(primary) is not None
    if fault == "segment":
        (wal / last).unlink()
        (wal / last).mkdir()  # Even root cannot read this.
    else:
        wal.rename(wal.with_name("unmounted"))
    if fault == "empty mount point":
        wal.mkdir()
    assert end_of(primary) is None


def test_end_of_wal_is_found_beside_preallocated_segments(
    primary: MemberHarness,
) -> None:
    """pg_waldump takes the segment size from the first file that the directory lists."""
    primary.do(STOP_FAST, PostgresStopped)
    control = read_control_data(primary.options)
    assert control is not None
    wal, size = wal_directory(primary.options.data_dir), 1 << 24
    for number in range(1, 200):
        file = wal / segment_name(1, control.checkpoint_lsn + number * size, size)
        with file.open("wb") as opened:
            opened.truncate(size)
    assert end_of(primary) == WalEnd(1, control.checkpoint_end_lsn)


@pytest.mark.slow_cases
@pytest.mark.parametrize("switches", [0, 1, 5])
def test_wal_ends_at_the_last_record_after_a_crash(
    primary: MemberHarness, switches: int
) -> None:
    """This also holds after segments that were switched before they were full."""
    sql(primary.options, "CREATE TABLE t (i int)")
    for _ in range(switches):
        sql(primary.options, "INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()")
    sql(primary.options, "INSERT INTO t VALUES (2)")
    end = write_lsn_of(primary)
    primary.do(STOP_NOW, PostgresStopped)
    found = end_of(primary)
    assert found is not None
    assert found.lsn > end - PAGE
    assert found.lsn - end < 1 << 16, "a checkpoint may have followed"


@needs_postgres(14, "aborted records are not marked before")
def test_end_of_wal_is_found_after_an_aborted_record(primary: MemberHarness) -> None:
    """PostgreSQL continues on the page where the rest of the record would have started."""
    sql(
        primary.options,
        "SELECT pg_logical_emit_message(false, 'long', repeat('x', 20000000))",
    )
    primary.do(STOP_NOW, PostgresStopped)
    *_, last = sorted(wal_directory(primary.options.data_dir).glob("0" * 7 + "1*"))
    last.unlink()
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "CREATE TABLE t ()")
    end = write_lsn_of(primary)
    primary.do(STOP_NOW, PostgresStopped)
    found = end_of(primary)
    assert found is not None
    assert found.lsn > end - PAGE


def test_wal_ends_at_a_hole(primary: MemberHarness) -> None:
    """A power failure can leave old content in blocks of 4 kB or more."""
    sql(primary.options, "SELECT pg_switch_wal()")
    start = write_lsn_of(primary)
    sql(primary.options, "CREATE TABLE t AS SELECT generate_series(1, 1000)")
    primary.do(STOP_NOW, PostgresStopped)
    wal = wal_directory(primary.options.data_dir)
    for hole in (9000, 5000, 3000):
        with (wal / segment_name(1, start, 16 << 20)).open("r+b") as file:
            file.seek(start % (16 << 20) + hole)
            file.write(b"\xa5" * 4096)
        found = end_of(primary)
        assert found is not None
        assert start <= found.lsn <= start + hole


@pytest.mark.slow
def test_end_of_wal_is_found_on_a_timeline_newer_than_the_last_checkpoint(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    promoted = standby.do(PromotePostgres(timeout=60.0), PostgresPromoted)
    sql(standby.options, "CREATE TABLE t (i int)")
    end = write_lsn_of(standby)
    standby.do(STOP_NOW, PostgresStopped)
    found = end_of(standby)
    assert found is not None
    assert found.timeline == promoted.timeline == 2
    assert found.lsn > end - PAGE


@pytest.mark.slow
def test_history_file_of_a_foreign_timeline_does_not_hide_local_wal(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """KNOW-09: a standby keeps the history files that it finds in the archive."""
    primary, successor = pair
    member = new_member.copy(primary, "pg3")
    copied = write_lsn_of(primary)
    successor.observe_until(lambda one: (one.replayed_lsn or 0) >= copied, "replayed")
    successor.do(PromotePostgres(timeout=60.0), PostgresPromoted)
    sql(successor.options, "CREATE TABLE t (i int)")
    end = write_lsn_of(successor)
    primary.do(STOP_NOW, PostgresStopped)
    member.do(start_standby(successor), PostgresStarted)
    member.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")
    member.do(STOP_NOW, PostgresStopped)
    history = wal_directory(member.options.data_dir) / "00000003.history"
    history.write_text("1\t0/1000000\tno recovery target specified\n")

    found = end_of(member)

    assert found is not None
    assert (found.timeline, found.lsn >= end) == (2, True)


@pytest.mark.slow
def test_restarted_standby_reports_wal_that_it_has_not_replayed(
    delayed: MemberHarness,
) -> None:
    """Reporting only the replayed LSN would let a standby with less WAL win an
    election.
    """
    received = delayed.observe().received_lsn or 0
    delayed.do(STOP_NOW, PostgresStopped)
    stopped = delayed.observe_until(is_end_known, "found the end of WAL on disk")
    assert stopped.process == "absent"
    assert received - 8 <= stopped.position <= received

    delayed.do(START_WITHOUT_UPSTREAM, PostgresStarted)
    status = delayed.observe_until(is_end_known, "found the end of WAL on disk")
    assert status.is_standby
    assert status.received_lsn is None
    assert (status.replayed_lsn or 0) < stopped.position == status.position


@pytest.mark.slow
def test_standby_reports_unreplayed_wal_after_a_backend_crash(
    delayed: MemberHarness,
) -> None:
    """A backend was killed, so the postmaster restarted all other processes."""
    received = delayed.observe().received_lsn or 0
    postmaster = delayed.observe().postmaster_pid
    session = delayed.open_transaction("SELECT pg_backend_pid()")
    backend = session.info.backend_pid
    os.kill(backend, signal.SIGKILL)
    status = delayed.observe_until(
        lambda current: (
            current.is_accepting
            and current.received_lsn is None
            and is_end_known(current)
        ),
        "restarted its processes",
    )
    assert status.postmaster_pid == postmaster
    assert status.position >= received - 8


@pytest.mark.slow
def test_unresponsive_standby_does_not_report_an_outdated_scan_as_its_end(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """KNOW-01: its WAL receiver keeps confirming commits."""
    primary, standby = pair
    standby.observe_until(is_streaming, "streamed")
    with allowing_no_sessions(standby):
        standby.observe_until(
            lambda current: current.process == "unresponsive" and is_end_known(current),
            "found the end of WAL on disk",
        )
        sql(primary.options, "CREATE TABLE t AS SELECT generate_series(1, 1000)")
        end = write_lsn_of(primary)
        confirmed = f"SELECT flush_lsn - '0/0' >= {end} FROM pg_stat_replication"
        wait_for("the flush", lambda: sql(primary.options, confirmed) == [(True,)])
        status = standby.observe()
        assert status.end_is_unknown or status.position > end - PAGE
        status = standby.observe_until(is_end_known, "scanned the WAL again")
        assert status.position > end - PAGE


@contextlib.contextmanager
def allowing_no_sessions(member: MemberHarness) -> Iterator[None]:
    """Suspend the postmaster and end the sessions. Replication continues."""
    postmaster = member.observe().postmaster_pid
    assert postmaster is not None
    clients = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend'"
    backends = sql(member.options, clients)
    os.kill(postmaster, signal.SIGSTOP)
    try:
        for (pid,) in backends:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        yield
    finally:
        os.kill(postmaster, signal.SIGCONT)


def test_wal_on_disk_is_not_scanned_while_the_standby_streams(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    status = standby.observe_until(is_streaming, "streamed")
    assert status.disk_lsn is None
    assert not status.end_is_unknown
