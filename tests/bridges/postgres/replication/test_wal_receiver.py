"""Tests that a standby receives no WAL while its replication fence is set (TAKE-02).

Stored names call this fence a promise.
"""

import contextlib
import dataclasses
import os
import signal
from collections.abc import Iterator

import pytest

from regnal.bridges.postgres.executor.bridge import PostgresBridge
from regnal.bridges.postgres.pgdata.replication_fence import (
    StoredPromise,
    promise_file,
    read_promise,
)
from regnal.bridges.postgres.process.processes import children_of
from regnal.bridges.postgres.replication.wal_receiver import RECEIVER
from regnal.messages.postgres import (
    FollowUpstream,
    PostgresStarted,
    PostgresStatus,
    RestartPostgres,
    UpstreamFollowed,
)
from regnal.messages.takeover import (
    PromiseFound,
    ReceiveAgain,
    ReceivingGoesOn,
    ReceivingStopped,
    StopReceiving,
)
from tests.bridges.postgres.recorder import (
    MemberHarness,
    RecordingEmitter,
    is_streaming,
    now,
    upstream_of,
)
from tests.bridges.postgres.servers import sql
from tests.servers.postgres import needs_postgres

pytestmark = [
    pytest.mark.server,
    needs_postgres(14, "the replay pause state is not reported before"),
]

STOP = StopReceiving(leader="pg1", revision=7, timeout=30.0)
AGAIN = ReceiveAgain(revision=7)


def receives_nothing(status: PostgresStatus) -> bool:
    return status.receiver is None and status.primary_conninfo_host is None


def flushed(driven: MemberHarness) -> int:
    return driven.observe().received_lsn or 0


def test_standby_receives_nothing_until_the_fence_is_lifted(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    primary, standby = pair
    stopped = standby.do(STOP, ReceivingStopped)
    sql(primary.options, "CREATE TABLE late (number int)")
    standby.do(
        FollowUpstream(upstream=upstream_of(primary), timeout=30.0), UpstreamFollowed
    )
    assert receives_nothing(standby.observe())
    standby.do(
        RestartPostgres(role="standby", upstream=upstream_of(primary), timeout=60.0),
        PostgresStarted,
    )
    status = standby.observe()
    assert receives_nothing(status)
    assert status.replayed_lsn is not None
    assert status.replayed_lsn <= stopped.lsn

    standby.send(AGAIN)
    standby.observe_until(is_streaming, "streamed again")
    assert not promise_file(standby.options).exists()


def test_fence_survives_a_daemon_restart(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    stopped = standby.do(STOP, ReceivingStopped)
    emitter = RecordingEmitter()
    restarted = PostgresBridge(standby.options, emitter, now)
    restarted.start()
    try:
        found, _ = emitter.wait_for(
            PromiseFound, lambda entry: True, "PromiseFound message"
        )
    finally:
        restarted.stop()
    assert found == PromiseFound(leader="pg1", revision=7, lsn=stopped.lsn)
    standby.send(ReceiveAgain(revision=6))  # belongs to an earlier fence
    assert receives_nothing(standby.observe())
    assert read_promise(standby.options) == StoredPromise("pg1", 7, stopped.lsn)


@contextlib.contextmanager
def replay_blocked(primary: MemberHarness, standby: MemberHarness) -> Iterator[None]:
    """Block replay with a reader whose table the primary drops."""
    sql(primary.options, "CREATE TABLE wanted ()")
    standby.wait_until(
        lambda: bool(
            sql(standby.options, "SELECT to_regclass('wanted') IS NOT NULL")[0][0]
        )
    )
    reader = standby.open_transaction("SELECT * FROM wanted")
    sql(primary.options, "DROP TABLE wanted")
    standby.wait_until(
        lambda: bool(
            sql(
                standby.options,
                "SELECT pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()",
            )[0][0]
        )
    )
    try:
        yield
    finally:
        reader.close()


@pytest.mark.slow
def test_standby_with_blocked_replay_sets_no_fence(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """It cannot be verified which upstream the blocked startup process would connect
    to.
    """
    primary, standby = pair
    blocking_options = dataclasses.replace(
        standby.options,
        parameters={
            **standby.options.parameters,
            "max_standby_streaming_delay": "-1",
        },
    )
    standby.bridge.reconfigure(blocking_options)
    standby.do(
        RestartPostgres(role="standby", upstream=upstream_of(primary), timeout=60.0),
        PostgresStarted,
    )
    standby.observe_until(is_streaming, "streamed")
    with replay_blocked(primary, standby):
        short_stop = STOP.model_copy(update={"timeout": 0.5})
        standby.do(short_stop, ReceivingGoesOn)
        assert read_promise(standby.options) is None
    standby.observe_until(is_streaming, "kept streaming")


@pytest.mark.slow
def test_redirected_standby_leaves_its_upstream_while_replay_is_blocked(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """PostgreSQL itself keeps the old WAL receiver until replay needs more WAL."""
    primary, standby = pair
    sql(standby.options, "ALTER SYSTEM SET max_standby_streaming_delay = -1")
    sql(standby.options, "SELECT pg_reload_conf()")
    with replay_blocked(primary, standby):
        standby.do(FollowUpstream(upstream=None, timeout=30.0), UpstreamFollowed)
        standby.observe_until(receives_nothing, "left its upstream")
    standby.do(
        FollowUpstream(upstream=upstream_of(primary), timeout=30.0), UpstreamFollowed
    )
    standby.observe_until(is_streaming, "streamed again")


@pytest.mark.slow
def test_redirected_standby_ends_a_connecting_receiver_while_replay_is_paused(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """pg_stat_wal_receiver does not show that receiver, and PostgreSQL does not stop it."""
    primary, standby = pair
    upstream_pid = primary.observe().postmaster_pid
    standby_pid = standby.observe().postmaster_pid
    assert upstream_pid is not None
    assert standby_pid is not None

    def receivers() -> set[int]:
        children = children_of(standby_pid)
        return {one.pid for one in children if RECEIVER.search(one.command_line)}

    ((streaming,),) = sql(standby.options, "SELECT pid FROM pg_stat_wal_receiver")
    os.kill(upstream_pid, signal.SIGSTOP)
    try:
        os.kill(streaming, signal.SIGTERM)
        standby.wait_until(lambda: bool(receivers() - {streaming}))
        sql(standby.options, "SELECT pg_wal_replay_pause()")
        standby.wait_until(
            lambda: (
                sql(standby.options, "SELECT pg_get_wal_replay_pause_state()")
                == [("paused",)]
            )
        )
        standby.do(FollowUpstream(upstream=None, timeout=30.0), UpstreamFollowed)
        standby.wait_until(lambda: not receivers())
    finally:
        os.kill(upstream_pid, signal.SIGCONT)


def test_primary_sets_no_fence(primary: MemberHarness) -> None:
    primary.do(STOP, ReceivingGoesOn)
    assert read_promise(primary.options) is None


def test_unreadable_fence_file_counts_as_a_fence(
    primary: MemberHarness,
) -> None:
    promise_file(primary.options).write_text("{")
    assert read_promise(primary.options) == StoredPromise("", "")
