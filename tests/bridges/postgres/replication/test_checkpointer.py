"""Tests that a standby predicts before promotion whether commits will wait (TAKE-13)."""

import contextlib
import os
import signal
from collections.abc import Iterator

import pytest

from regnal.messages.postgres import (
    PostgresPromoted,
    PromotePostgres,
    SetSynchronousStandbys,
    SynchronousStandbysSet,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import sql
from tests.servers.postgres import needs_postgres, postgres_major
from tests.waiting import wait_for

pytestmark = pytest.mark.server

SET_STANDBYS = SetSynchronousStandbys(value="pg3", timeout=10.0, before_promotion=True)


def checkpointer_column(member: MemberHarness, column: str) -> object:
    where = "FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
    return sql(member.options, f"SELECT {column} {where}")[0][0]


@contextlib.contextmanager
def frozen_checkpointer(member: MemberHarness) -> Iterator[None]:
    pid = checkpointer_column(member, "pid")
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def promote_with_frozen_checkpointer(standby: MemberHarness) -> bool | None:
    """Return whether the standby reports that commits wait after its promotion."""
    with frozen_checkpointer(standby):
        promoting = standby.send(PromotePostgres(timeout=30.0))
        if postgres_major() < 19:
            assert isinstance(standby.outcome_of(promoting), PostgresPromoted)
            return standby.do(SET_STANDBYS, SynchronousStandbysSet).commits_wait
        # The promotion waits for a response from every process.
        barrier = (
            "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'ProcSignalBarrier'"
        )
        wait_for("the barrier", lambda: sql(standby.options, barrier))
    assert isinstance(standby.outcome_of(promoting), PostgresPromoted)
    return standby.do(SET_STANDBYS, SynchronousStandbysSet).commits_wait


def assert_commits_wait_after_promotion(standby: MemberHarness) -> None:
    """Promote with the checkpointer frozen once the standby reports that commits will
    wait.
    """
    wait_for(
        "the report that commits will wait",
        lambda: standby.do(SET_STANDBYS, SynchronousStandbysSet).commits_wait,
    )
    assert promote_with_frozen_checkpointer(standby)


def test_first_commit_after_a_promotion_waits(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    assert_commits_wait_after_promotion(pair[1])


@pytest.mark.slow
@needs_postgres(14, "takeovers and this wait event need PostgreSQL 14")
def test_first_commit_waits_after_a_promotion_during_a_restartpoint(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    sql(
        standby.options,
        "ALTER SYSTEM SET max_wal_size = '32MB'",
        "ALTER SYSTEM SET min_wal_size = '32MB'",
        "ALTER SYSTEM SET bgwriter_lru_maxpages = 0",
        "SELECT pg_reload_conf()",
    )

    def is_in_restartpoint() -> bool:
        if checkpointer_column(standby, "wait_event") == "CheckpointWriteDelay":
            return True
        sql(
            primary.options,
            "DROP TABLE IF EXISTS t",
            "CREATE TABLE t AS SELECT generate_series(1, 100000)",
            "CHECKPOINT",
            "SELECT pg_switch_wal()",
        )
        return False

    wait_for("a restartpoint", is_in_restartpoint)
    assert_commits_wait_after_promotion(standby)


@pytest.mark.slow
@pytest.mark.skipif(
    postgres_major() >= 19,
    reason="applies up to PostgreSQL 18: later promotions wait for the checkpointer",
)
def test_frozen_checkpointer_gives_no_guarantee_that_commits_wait(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    with frozen_checkpointer(standby):
        assert standby.do(SET_STANDBYS, SynchronousStandbysSet).commits_wait is None
        standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
        assert standby.do(SET_STANDBYS, SynchronousStandbysSet).commits_wait is False
