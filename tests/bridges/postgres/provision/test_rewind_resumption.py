"""A rewind whose source crashes continues when that server returns (P-RWD-06)."""

from pathlib import Path

import pytest

from regnal.messages.base import Command
from regnal.messages.envelope import Envelope
from regnal.messages.postgres import (
    CheckpointDone,
    OperationFailed,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    StartPostgres,
)
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    PROMOTE,
    rewind_command,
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

pytestmark = pytest.mark.server

START_DETACHED = StartPostgres(role="standby", upstream=None, timeout=60.0)
CONTENT = "SELECT count(*), sum(a), (SELECT count(*) FROM later) FROM t"


def interrupt_rewind(
    new_member: MemberFactory, sandbox: Path, before: str
) -> tuple[MemberHarness, MemberHarness, Envelope[Command]]:
    """Crash the source while pg_rewind copies a large file that precedes the entry `before`."""
    parameters = {"unix_socket_directories": str(sandbox), "wal_keep_size": "1GB"}
    member = new_member.make(parameters=parameters)
    member.do(START_PRIMARY, PostgresStarted)
    source = new_member.copy(member, "pg2", parameters=parameters)
    source.do(start_standby(member), PostgresStarted)
    ((lsn,),) = sql(
        member.options,
        "CREATE TABLE t AS SELECT generate_series(1, 20000) AS a",
        "SELECT pg_switch_wal()",
        "INSERT INTO t VALUES (0)",
        "SELECT (pg_current_wal_lsn() - '0/0')::bigint",
    )
    source.observe_until(lambda status: (status.replayed_lsn or 0) >= lsn, "replayed")
    source.do(PROMOTE, PostgresPromoted)
    sql(member.options, "UPDATE t SET a = -a", "SELECT pg_switch_wal()")
    sql(member.options, "CREATE TABLE lost AS TABLE t")
    member.do(STOP_FAST, PostgresStopped)
    sql(
        source.options, "DELETE FROM t WHERE a % 3 = 0", "CREATE TABLE later AS TABLE t"
    )
    source.do(CHECKPOINT, CheckpointDone)
    large, copy = (one.options.data_dir / before[:-1] for one in (source, member))
    with large.open("wb") as file:
        file.truncate(900 << 20)
    rewinding = member.send(rewind_command(source))
    member.wait_until(lambda: copy.exists() and copy.stat().st_size > 0)
    source.do(STOP_NOW, PostgresStopped)
    assert copy.stat().st_size < large.stat().st_size
    large.unlink()
    return member, source, rewinding


@pytest.mark.parametrize(
    "before",
    ["pg_wal", *(pytest.param(one, marks=pytest.mark.slow) for one in ("base", "zz"))],
)
def test_rewind_is_resumed_when_its_source_returns(
    new_member: MemberFactory, sandbox: Path, before: str
) -> None:
    member, source, rewinding = interrupt_rewind(new_member, sandbox, before)

    source.do(START_PRIMARY, PostgresStarted)
    sql(source.options, "UPDATE t SET a = a + 1 WHERE a % 5 = 0")

    outcome = member.outcome_of(rewinding)
    if source.observe().server_version < 140000:
        # That pg_rewind has overwritten pg_control, like any other file.
        assert outcome.reason.code == "REWIND_BROKE_DIRECTORY"
        assert member.observe().is_half_rewound
        return
    assert outcome == PostgresRewound()
    member.do(start_standby(source), PostgresStarted)
    member.observe_until(is_streaming, "streamed")
    expected = sql(source.options, CONTENT)
    member.wait_until(lambda: sql(member.options, CONTENT) == expected)
    assert sql(member.options, "SELECT to_regclass('lost')") == [(None,)]


@pytest.mark.slow
def test_rewind_is_not_resumed_from_another_timeline(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """The copied pages could have changes that this timeline lacks."""
    member, source, rewinding = interrupt_rewind(new_member, sandbox, "pg_wal")

    source.do(START_DETACHED, PostgresStarted)
    source.do(PROMOTE, PostgresPromoted)

    failed = member.outcome_of(rewinding)
    assert isinstance(failed, OperationFailed)
    assert failed.reason.code == "REWIND_BROKE_DIRECTORY"
    assert member.observe().is_half_rewound
