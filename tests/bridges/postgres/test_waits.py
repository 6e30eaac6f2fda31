"""The bridge reports what a slow command or a standby without WAL waits for."""

import pytest

from regnal.bridges.postgres.executor import slow_operations
from regnal.bridges.postgres.replication import upstream_login_check
from regnal.messages.availability import OperationDelayed, UpstreamLoginChecked
from regnal.messages.postgres import (
    PostgresStarted,
    PostgresStopped,
    RunPrePromote,
)
from tests.bridges.postgres.recorder import (
    CANCEL,
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import sql

pytestmark = pytest.mark.server


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slow_operations, "TICK", 0.05)
    monkeypatch.setattr(slow_operations, "REPORT_AFTER", 0.1)
    for name in ("TICK", "FIRST_CHECK_AFTER", "CHECK_INTERVAL"):
        monkeypatch.setattr(upstream_login_check, name, 0.1)


def test_a_hanging_pre_promote_is_reported_until_it_ends(
    new_member: MemberFactory,
) -> None:
    member = new_member.make(pre_promote="sleep 600")
    member.send(RunPrePromote())
    report, _ = member.emitter.wait_for(OperationDelayed, lambda _: True, "the delay")
    assert "pre_promote" in str(report.reason)
    member.send(CANCEL)
    ended = OperationDelayed(reason=None)
    member.emitter.wait_for(
        OperationDelayed, lambda entry: entry.message == ended, "end of the delay"
    )


@pytest.mark.slow
def test_removed_wal_and_an_unreachable_upstream_are_reported(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    standby = new_member.copy(primary, "pg2")
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    standby.do(STOP_FAST, PostgresStopped)
    sql(
        primary.options,
        "CREATE TABLE t ()",
        "SELECT pg_switch_wal()",
        "CREATE TABLE u ()",
        "SELECT pg_switch_wal()",
        "CHECKPOINT",
    )
    ((current,),) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    for segment in primary.options.data_dir.glob("pg_wal/0*"):
        if segment.name < current:
            segment.unlink()
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(lambda status: status.is_standby, "ran as a standby")
    wait_for_report(standby, "UPSTREAM_LACKS_WAL")
    primary.do(STOP_FAST, PostgresStopped)
    wait_for_report(standby, "UPSTREAM_UNREACHABLE")


@pytest.mark.slow
@pytest.mark.parametrize(
    "zeroed", [slice(0, 8192), slice(8192, None)], ids=["header", "records"]
)
def test_zeroed_wal_on_the_upstream_is_reported(
    pair: tuple[MemberHarness, MemberHarness], zeroed: slice
) -> None:
    primary, standby = pair
    ((lsn,),) = sql(
        primary.options,
        "CREATE TABLE u AS SELECT generate_series(1, 5000)",
        "SELECT (pg_current_wal_lsn() - '0/0')::bigint",
    )
    standby.observe_until(lambda status: status.replayed_lsn >= lsn, "replayed")
    standby.do(STOP_FAST, PostgresStopped)
    # From PostgreSQL 17, the sender does not read the file while wal_buffers has the records.
    sql(primary.options, "CREATE TABLE t AS SELECT generate_series(1, 30000)")
    ((current,),) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    segment = primary.options.data_dir / "pg_wal" / current
    content = bytearray(segment.read_bytes())
    content[zeroed] = bytes(len(content[zeroed]))
    segment.write_bytes(content)

    standby.do(start_standby(primary), PostgresStarted)

    wait_for_report(standby, "UPSTREAM_LACKS_WAL")


def wait_for_report(standby: MemberHarness, code: str) -> None:
    standby.emitter.wait_for(
        UpstreamLoginChecked, lambda entry: entry.message.code == code, code
    )
