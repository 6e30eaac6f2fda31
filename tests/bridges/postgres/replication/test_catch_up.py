"""The wait for the standbys' WAL replay before a switchover."""

import pytest

from regnal.bridges.postgres.replication import catch_up
from regnal.messages.postgres import CheckpointDone, CheckpointPostgres
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import sql
from tests.waiting import FOREVER, wait_for

pytestmark = pytest.mark.server


def checkpoint_for(successor: str, within: float = FOREVER) -> CheckpointPostgres:
    return CheckpointPostgres(timeout=30.0, successor=successor, catch_up_within=within)


def test_a_switchover_waits_for_replay_only_while_that_helps(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    primary, standby = pair
    backlogs, measure = [], catch_up._largest_backlog

    def record(*arguments):
        backlogs.append(measure(*arguments))
        return backlogs[-1]

    def write_wal(size: int) -> None:
        message = f"pg_logical_emit_message(true, '', repeat('x', {size}))"
        sql(primary.options, f"SET synchronous_commit = local; SELECT {message}")

    def start_waiting(successor: str):
        backlogs.clear()
        sent = primary.send(checkpoint_for(successor))
        wait_for("the polling", lambda: len(backlogs) > 2)
        return sent

    monkeypatch.setattr(catch_up, "_largest_backlog", record)
    sql(standby.options, "SELECT pg_wal_replay_pause()")
    write_wal(1)
    write_wal(2 * catch_up.NEGLIGIBLE_BACKLOG)

    primary.do(checkpoint_for("pg3"), CheckpointDone)  # pg2 is not needed
    primary.do(checkpoint_for("pg2", within=0.1), CheckpointDone)

    falling_behind = start_waiting("pg2")
    write_wal(catch_up.MAX_GROWTH)
    assert isinstance(primary.outcome_of(falling_behind), CheckpointDone)

    sql(primary.options, "ALTER SYSTEM SET synchronous_standby_names = 'pg2'")
    sql(primary.options, "SELECT pg_reload_conf()")
    synchronous = "SELECT 1 FROM pg_stat_replication WHERE sync_priority > 0"
    wait_for("the reload", lambda: sql(primary.options, synchronous))
    catching_up = start_waiting("pg3")
    sql(standby.options, "SELECT pg_wal_replay_resume()")
    assert isinstance(primary.outcome_of(catching_up), CheckpointDone)
    assert backlogs[-1] <= catch_up.NEGLIGIBLE_BACKLOG
