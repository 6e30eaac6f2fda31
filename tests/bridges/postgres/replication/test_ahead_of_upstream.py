"""A standby does not connect with, or replay, WAL that its upstream does not have."""

import contextlib
import dataclasses
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.sync_standby_manager.selection import is_on_current_timeline
from regnal.bridges.postgres.executor import follow as follow_module
from regnal.bridges.postgres.pgdata.conninfo import replication_parameters
from regnal.bridges.postgres.pgdata.unarchived_wal import diverged_directories
from regnal.bridges.postgres.provision.divergence import check_upstream_history
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    connect,
    libpq_version,
)
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.postgres import (
    CheckDivergence,
    DivergenceChecked,
    FollowUpstream,
    OperationFailed,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PromotePostgres,
    SetSynchronousStandbys,
    StartPostgres,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
    UpstreamFollowed,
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
from tests.servers.postgres import needs_postgres, postgres_major

pytestmark = pytest.mark.server

PROMOTE = PromotePostgres(timeout=30.0)
DETACH = FollowUpstream(upstream=None, timeout=30.0)
START_DETACHED = StartPostgres(role="standby", upstream=None, timeout=60.0)


def follow(upstream: MemberHarness) -> FollowUpstream:
    return FollowUpstream(upstream=upstream_of(upstream), timeout=30.0)


def replay_all(standby: MemberHarness, primary: MemberHarness) -> None:
    end = primary.observe().write_lsn or 0
    standby.observe_until(lambda status: (status.replayed_lsn or 0) >= end, "replayed")


def detach(standby: MemberHarness) -> None:
    standby.do(DETACH, UpstreamFollowed)
    standby.observe_until(lambda status: status.receiver is None, "stopped receiving")


def assert_does_not_follow(standby: MemberHarness, upstream: MemberHarness) -> None:
    failure = standby.do(follow(upstream), OperationFailed)
    assert failure.reason.code == "HISTORY_NOT_VERIFIED"
    assert standby.observe().primary_conninfo_host is None


@pytest.fixture
def trio(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> tuple[MemberHarness, MemberHarness, MemberHarness]:
    """A primary and two standbys that have replayed the creation of an empty table."""
    primary, successor = pair
    third = new_member.copy(primary, "pg3")
    third.do(start_standby(primary), PostgresStarted)
    sql(primary.options, "CREATE TABLE t (origin text)")
    replay_all(successor, primary)
    replay_all(third, primary)
    return primary, successor, third


def test_a_standby_that_is_ahead_does_not_connect(
    trio: tuple[MemberHarness, MemberHarness, MemberHarness],
) -> None:
    primary, successor, third = trio
    detach(successor)
    sql(primary.options, "INSERT INTO t VALUES ('old timeline')")
    replay_all(third, primary)
    primary.do(STOP_NOW, PostgresStopped)

    assert_does_not_follow(third, successor)
    successor.do(PROMOTE, PostgresPromoted)
    assert_does_not_follow(third, successor)
    third.do(STOP_FAST, PostgresStopped)
    third.do(start_standby(successor), PostgresStarted)
    assert third.observe().primary_conninfo_host is None

    check = CheckDivergence(upstream=upstream_of(successor), timeout=10.0)
    checked = third.do(check, DivergenceChecked)
    assert checked.verdict == "diverged" or checked.is_certain
    assert third.observe().has_diverged


@pytest.mark.slow
@needs_postgres(13, "the standby is restarted, and checked again while it is stopped")
def test_a_standby_receives_nothing_between_its_check_and_the_change_of_upstream(
    trio: tuple[MemberHarness, MemberHarness, MemberHarness],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The old primary still runs, and commits just after the standby has passed the check."""
    primary, successor, third = trio
    successor.do(PROMOTE, PostgresPromoted)
    receivers = []

    def check_then_commit(*arguments: Any) -> None:
        check_upstream_history(*arguments)
        receivers.extend(sql(third.options, "SELECT pid FROM pg_stat_wal_receiver"))
        sql(primary.options, "INSERT INTO t VALUES ('old timeline')")

    monkeypatch.setattr(follow_module, "check_upstream_history", check_then_commit)
    third.do(follow(successor), UpstreamFollowed)

    assert receivers == []
    sql(successor.options, "INSERT INTO t VALUES ('new timeline')")
    replay_all(third, successor)
    assert sql(third.options, "SELECT origin FROM t") == [("new timeline",)]


@pytest.mark.slow
def test_a_standby_that_must_restart_to_leave_its_upstream_does_not_reconnect(
    pair: tuple[MemberHarness, MemberHarness], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before version 13, the running server still reports the previous upstream."""
    _, standby = pair
    monkeypatch.setattr(follow_module, "RELOADABLE_CONNINFO_SINCE", sys.maxsize)

    assert standby.do(DETACH, UpstreamFollowed).restarted

    status = standby.observe()
    assert (status.primary_conninfo_host, status.receiver) == (None, None)


@contextlib.contextmanager
def all_wal_senders_in_use(member: MemberHarness) -> Iterator[None]:
    ((count,),) = sql(member.options, "SHOW max_wal_senders")
    parameters = replication_parameters(member.options, libpq_version=libpq_version())
    with contextlib.ExitStack() as sessions:

        def take_one() -> bool:
            with contextlib.suppress(SessionFailed):
                sessions.callback(connect(parameters, application_name="other").close)
                return True
            return False

        for _ in range(int(count)):
            member.wait_until(take_one)
        yield


@pytest.mark.slow
def test_a_standby_without_a_free_wal_sender_knows_its_position(
    trio: tuple[MemberHarness, MemberHarness, MemberHarness],
) -> None:
    """pg_control has neither the current timeline nor the current position."""
    first, second, third = trio
    first.do(STOP_FAST, PostgresStopped)
    second.do(PROMOTE, PostgresPromoted)
    first.do(start_standby(second), PostgresStarted)
    with all_wal_senders_in_use(third):
        third.do(follow(second), UpstreamFollowed)
        replay_all(first, second)
        detach(first)
        sql(second.options, "INSERT INTO t VALUES ('timeline 2')")
        replay_all(third, second)
        third.do(follow(second), UpstreamFollowed)
        second.do(STOP_NOW, PostgresStopped)
        first.do(PROMOTE, PostgresPromoted)

        assert_does_not_follow(third, first)
        check = CheckDivergence(upstream=upstream_of(first), timeout=10.0)
        checked = third.do(check, DivergenceChecked)

    assert checked.local_timeline == 2
    assert checked.verdict == "diverged" or checked.is_certain


@pytest.mark.slow
def test_a_standby_does_not_connect_to_an_upstream_that_it_could_not_check(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    _, standby = pair
    assert_does_not_follow(standby, new_member.make("stopped"))


@pytest.mark.slow
@pytest.mark.parametrize("source", ["archive", "pg_wal"])
def test_a_starting_standby_does_not_replay_the_old_timeline_beyond_the_fork(
    trio: tuple[MemberHarness, MemberHarness, MemberHarness], sandbox: Path, source: str
) -> None:
    primary, successor, third = trio
    third.do(STOP_FAST, PostgresStopped)
    detach(successor)
    sql(primary.options, "INSERT INTO t VALUES ('old timeline')")
    ((segment,),) = sql(primary.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    primary.do(STOP_NOW, PostgresStopped)
    fork = successor.do(PROMOTE, PostgresPromoted).history[-1].lsn
    sql(successor.options, "INSERT INTO t VALUES ('new timeline')")
    options, directory = third.options, third.options.data_dir / "pg_wal"
    if source == "archive":
        directory = sandbox / "archive"
        directory.mkdir()
        shutil.copy(successor.options.data_dir / "pg_wal/00000002.history", directory)
        restore = {"restore_command": f"cp {directory}/%f %p"}
        options = dataclasses.replace(options, recovery_conf=restore)
    shutil.copy(primary.options.data_dir / "pg_wal" / segment, directory)

    def is_beyond_the_fork(status: PostgresStatus) -> bool:
        return (status.replayed_lsn or 0) > fork

    restarted = MemberHarness(options)
    try:
        restarted.do(start_standby(successor), PostgresStarted)
        restarted.observe_until(is_beyond_the_fork, "passed the fork")
        restarted.wait_until(lambda: bool(sql(options, "SELECT origin FROM t")))
        assert sql(options, "SELECT origin FROM t") == [("new timeline",)]
        restarted.observe_until(is_streaming, "streamed")
        leader = successor.observe_until(
            lambda status: any(
                is_on_current_timeline(s, status) for s in status.senders
            ),
            "saw the standby on its timeline",
        )
        assert leader.timeline_start == fork
        assert (leader.senders[0].sent_lsn or 0) > fork
    finally:
        restarted.close()


@pytest.mark.slow
def test_a_delayed_standby_with_unreplayed_wal_beyond_the_fork_takes_the_new_timeline(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    """After a restore, it can start before it knows the new leader."""
    primary, successor = pair
    delay = {"recovery_min_apply_delay": "1h"}
    delayed = new_member.copy(primary, "pg3", recovery_conf=delay)
    delayed.do(start_standby(primary), PostgresStarted)
    delayed.observe_until(is_streaming, "streamed")
    sql(primary.options, "CREATE TABLE t (origin text)")
    replay_all(successor, primary)
    detach(successor)
    sql(primary.options, "INSERT INTO t VALUES ('old timeline')")
    end = primary.observe().write_lsn or 0
    received = "SELECT pg_last_wal_receive_lsn() - '0/0'"
    delayed.wait_until(lambda: sql(delayed.options, received)[0][0] >= end)
    delayed.do(STOP_FAST, PostgresStopped)
    primary.do(STOP_NOW, PostgresStopped)
    successor.do(PROMOTE, PostgresPromoted)
    sql(successor.options, "INSERT INTO t VALUES ('new timeline')")
    delayed.do(START_DETACHED, PostgresStarted)

    assert delayed.do(follow(successor), UpstreamFollowed).restarted
    # The daemon repeats this for as long as the standby does not stream.
    assert not delayed.do(follow(successor), UpstreamFollowed).restarted

    (kept,) = diverged_directories(delayed.options.data_dir)
    assert any(b"old timeline" in file.read_bytes() for file in kept.iterdir())
    assert delayed.observe().primary_conninfo_host is not None
    if postgres_major() < 14:
        return  # Before 12.9 and 13.5, a reload does not end a delay that has begun.
    sql(
        delayed.options,
        "ALTER SYSTEM SET recovery_min_apply_delay = 0",
        "SELECT pg_reload_conf()",
    )
    replay_all(delayed, successor)
    assert sql(delayed.options, "SELECT origin FROM t") == [("new timeline",)]


def test_standby_names_do_not_carry_over_to_another_timeline(
    new_member: MemberFactory,
) -> None:
    """After a restore, the standbys of the old timeline are ahead of the primary."""
    primary = new_member.make(synchronous_mode=True)
    primary.do(START_PRIMARY, PostgresStarted)
    names = SetSynchronousStandbys(value="pg2", timeout=30.0)
    primary.do(names, SynchronousStandbysSet)
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(START_PRIMARY, PostgresStarted)
    assert primary.observe().synchronous_standby_names == "pg2"
    primary.do(STOP_FAST, PostgresStopped)
    restoring = MemberHarness(primary.options)
    try:
        restoring.do(START_DETACHED, PostgresStarted)
        restoring.do(PROMOTE, PostgresPromoted)
        restoring.do(STOP_FAST, PostgresStopped)
    finally:
        restoring.stop_bridge()

    primary.do(START_PRIMARY, PostgresStarted)

    assert primary.observe().synchronous_standby_names == PLACEHOLDER


def test_no_server_starts_in_strict_mode_with_commits_that_do_not_wait(
    new_member: MemberFactory,
) -> None:
    """SYNC-03: strict mode was enabled while the member was down."""
    lenient = new_member.make(synchronous_mode=True)
    lenient.do(START_PRIMARY, PostgresStarted)
    assert lenient.observe().synchronous_standby_names == ""
    lenient.do(STOP_FAST, PostgresStopped)

    def names_at(start: StartPostgres, then: str) -> str | None:
        strict = MemberHarness(dataclasses.replace(lenient.options, is_strict=True))
        try:
            strict.do(start, PostgresStarted)
            names = strict.observe().synchronous_standby_names
            change = SetSynchronousStandbys(value=then, timeout=30.0)
            strict.do(change, SynchronousStandbysSet)
            strict.do(STOP_FAST, PostgresStopped)
        finally:
            strict.stop_bridge()
        return names

    assert names_at(START_PRIMARY, then="pg2") == PLACEHOLDER
    assert names_at(START_PRIMARY, then="") == "pg2"
    assert names_at(START_DETACHED, then="") == PLACEHOLDER


@pytest.mark.slow
def test_upgraded_primary_holds_commits_if_it_starts_as_a_standby(
    new_member: MemberFactory,
) -> None:
    """UPG-11: after a restart of its daemon, it may be promoted at once."""
    member = new_member.make(synchronous_mode=True, awaits_upgraded_standby=True)
    member.do(START_DETACHED, PostgresStarted)
    assert member.observe().synchronous_standby_names == PLACEHOLDER


@pytest.mark.slow
def test_standby_names_that_alter_system_overrides_are_reported_as_such(
    new_member: MemberFactory,
) -> None:
    primary = new_member.make(synchronous_mode=True)
    primary.do(START_PRIMARY, PostgresStarted)
    sql(primary.options, "ALTER SYSTEM SET synchronous_standby_names = ''")
    primary.do(STOP_FAST, PostgresStopped)
    primary.do(START_PRIMARY, PostgresStarted)

    names = SetSynchronousStandbys(value="pg2", timeout=2.0)
    refused = primary.do(names, SynchronousStandbysRefused)

    assert "ALTER SYSTEM RESET synchronous_standby_names" in refused.error
    sql(primary.options, "ALTER SYSTEM RESET synchronous_standby_names")
    primary.do(names.model_copy(update={"timeout": 30.0}), SynchronousStandbysSet)


@pytest.mark.slow
def test_a_standby_ahead_of_a_lagging_standby_has_not_diverged(
    trio: tuple[MemberHarness, MemberHarness, MemberHarness],
) -> None:
    """Without an ordinary session, nothing shows whether the upstream is in recovery."""
    primary, lagging, third = trio
    revoke = "REVOKE ALL ON FUNCTION pg_control_checkpoint() FROM PUBLIC"
    sql(primary.options, revoke)
    replay_all(lagging, primary)
    detach(lagging)
    sql(primary.options, "INSERT INTO t VALUES ('not on the lagging standby')")
    replay_all(third, primary)

    def verdict(upstream: MemberHarness) -> str:
        check = CheckDivergence(upstream=upstream_of(upstream), timeout=10.0)
        return third.do(check, DivergenceChecked).verdict

    assert verdict(lagging) == "upstream_not_ready"
    assert not third.observe().has_diverged
    lagging.do(follow(primary), UpstreamFollowed)
    third.wait_until(lambda: verdict(lagging) == "can_follow")


@pytest.mark.slow
def test_a_backup_without_wal_streams_from_a_standby(
    pair: tuple[MemberHarness, MemberHarness], new_member: MemberFactory
) -> None:
    primary, standby = pair
    third = new_member.copy(primary, "pg3")
    for segment in (third.options.data_dir / "pg_wal").glob("0*"):
        segment.unlink()
    replay_all(standby, primary)

    third.do(start_standby(standby), PostgresStarted)

    third.observe_until(is_streaming, "streamed")
